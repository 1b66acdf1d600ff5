//! Starts at a record or at the last N, and the payload alone.

use super::*;

fn options(line: &str) -> TailArguments {
    let words = ["leasehold", "tail"].into_iter().chain(line.split_whitespace());
    let Command::Tail(options) = Arguments::parse_from(words).command else { panic!() };
    *options
}

fn sorted(mut payloads: Vec<String>) -> String {
    payloads.sort();
    payloads.concat()
}

#[seeded::test]
async fn last_records_are_found_across_shards_however_old() {
    let scene = TailScene::new(2);
    assert!(scene.payloads("--last 3 --no-follow").await.is_empty());
    for (index, text) in ["a", "b", "c", "d", "e"].into_iter().enumerate() {
        scene.stream.put(&scene.shards[index % 2], text, text).unwrap();
        sleep(SECOND * 1_000).await;
    }
    for (line, expected) in [
        ("--last 1", "e"),
        ("--last 3", "cde"),
        ("--last 9", "abcde"),
        ("--last 1 --shard 1", "d"),
        ("--last 1 --key a --key b", "b"),
        ("--last 2 --until 1800002500", "bc"),
    ] {
        assert_eq!(
            sorted(scene.payloads(&format!("{line} --no-follow")).await),
            expected,
            "{line}"
        );
    }
}

#[seeded::test]
async fn last_counts_user_records_and_then_follows() {
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], "a");
    scene.put(&scene.shards[0], Aggregate::default().user("k", "b").user("k", "c").seal());
    scene.put(&scene.shards[0], "d");
    let producing = async {
        sleep(SECOND * 60).await;
        let [left, _] = scene.stream.split(&scene.shards[0]);
        scene.put(&left, "e");
    };
    let (payloads, ()) = tokio::join!(scene.payloads("--last 2 -f -n 3"), producing);
    assert_eq!(payloads.concat(), "cde");
}

#[seeded::test]
async fn at_and_after_start_at_a_record_or_inside_an_aggregate() {
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], "a");
    let aggregate = Aggregate::default().user("k", "b").user("k", "c").seal();
    let sequence = scene.stream.put(&scene.shards[0], "k", aggregate).unwrap();
    scene.put(&scene.stream.split(&scene.shards[0])[0], "d");
    sleep(SECOND * 10).await;
    for (flag, user, expected) in
        [("at", "", "bcd"), ("at", ".1", "cd"), ("after", ".0", "cd"), ("after", "", "d")]
    {
        let line = format!("--no-follow --shard 0 --{flag} {sequence}{user}");
        assert_eq!(scene.payloads(&line).await.concat(), expected, "{line}");
    }
    let error = scene.write("--shard 0,1 --at 1", io::sink()).await.unwrap_err();
    assert!(error.to_string().contains("--shard exactly once"), "{error}");
}

#[seeded::test]
async fn payload_is_exact_except_on_a_terminal() {
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], gzip(b"a\tb\x1b"));
    let line = format!("{ALL} --payload");
    assert_eq!(scene.output(&line).await, "a\tb\x1b\n");

    let options = TailArguments { is_terminal: true, ..options(&line) };
    let mut output = Vec::new();
    let stream = Arc::new(scene.stream.clone());
    let name = "orders".parse().unwrap();
    tail(stream, &name, &options, &*scene.clock, &mut output).await.unwrap();
    assert_eq!(output, b"a\\tb\\u{1b}\n");
}

#[test]
fn no_follow_without_a_start_gets_a_note() {
    assert!(options("--no-follow").start_note().unwrap().contains("--since"));
    assert!(options("-n 5").start_note().unwrap().contains("--last"));
    for line in
        ["", ALL, "--no-follow --last 1", "--no-follow --follow", "-f --no-follow --since 1m"]
    {
        assert_eq!(options(line).start_note(), None, "{line}");
    }
}
