//! `tail` on a stream in memory and the paused clock.

mod cost;
mod ended;
mod starts;

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::cli::commands::{Arguments, Command};
use crate::cli::output::payload::fixtures::{gzip, zlib};
use crate::record::Aggregate;
use crate::source::MemoryStream;
use crate::time::TestClock;

const SECOND: Duration = Duration::from_secs(1);
const ALL: &str = "--since trim_horizon --no-follow";

struct TailScene {
    stream: MemoryStream,
    clock: Arc<TestClock>,
    shards: Vec<String>,
}

impl TailScene {
    fn new(shards: usize) -> Self {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = MemoryStream::new("orders".parse().unwrap(), shards, clock.clone());
        Self { shards: stream.shards(), stream, clock }
    }

    fn put(&self, shard: &str, data: impl Into<bytes::Bytes>) {
        self.stream.put(shard, "key", data).unwrap();
    }

    async fn write(&self, line: &str, output: impl Write) -> Result<(), ToolError> {
        let words = ["leasehold", "tail"].into_iter().chain(line.split_whitespace());
        let Command::Tail(options) = Arguments::parse_from(words).command else { panic!() };
        let name = "orders".parse().unwrap();
        let tailing = tail(Arc::new(self.stream.clone()), &name, &options, &*self.clock, output);
        timeout(SECOND * 3600, tailing).await.expect("tail ends")
    }

    async fn output(&self, line: &str) -> String {
        let mut output = Vec::new();
        self.write(line, &mut output).await.unwrap();
        String::from_utf8(output).unwrap()
    }

    async fn payloads(&self, line: &str) -> Vec<String> {
        let output = self.output(line).await;
        output.lines().map(|line| line.rsplit('\t').next().unwrap().to_owned()).collect()
    }
}

#[seeded::test]
async fn since_until_and_limit_select_records() {
    let scene = TailScene::new(2);
    for text in ["a", "b", "c"] {
        scene.put(&scene.shards[0], text);
        sleep(SECOND * 10).await;
    }
    assert_eq!(scene.payloads(ALL).await, ["a", "b", "c"]);
    assert_eq!(scene.payloads("--since 1800000010 --until 1800000020").await, ["b"]);
    assert_eq!(scene.payloads("--since earliest --limit 2").await, ["a", "b"]);
    assert!(scene.payloads("--no-follow").await.is_empty());
    let empty = scene.write("--until 1800000020", io::sink()).await.unwrap_err();
    assert_eq!((empty.exit, empty.to_string().contains("later than --since")), (Exit::Usage, true));
}

#[seeded::test]
async fn ages_count_from_the_streams_clock() {
    for skew_ms in [-1_200_000, 0, 1_200_000] {
        let mut scene = TailScene::new(1);
        for text in ["a", "b", "c"] {
            scene.put(&scene.shards[0], text);
            sleep(SECOND * 240).await;
        }
        scene.clock = TestClock::starting_at(scene.clock.wall().shifted(skew_ms));
        assert_eq!(scene.payloads("--since 10m --no-follow").await, ["b", "c"], "{skew_ms}");
        assert_eq!(scene.payloads("--since 1h --until 5m").await, ["a", "b"], "{skew_ms}");
    }
}

#[seeded::test]
async fn a_start_in_the_future_waits_for_its_records() {
    let scene = TailScene::new(1);
    let producing = async {
        for text in ["early", "wanted"] {
            sleep(SECOND * 40).await;
            scene.put(&scene.shards[0], text);
        }
    };
    let (payloads, ()) = tokio::join!(scene.payloads("--since 1800000060 -n 1"), producing);
    assert_eq!(payloads, ["wanted"]);
}

#[seeded::test]
async fn reshards_and_expired_iterators_lose_and_repeat_nothing() {
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], "old");
    sleep(SECOND * 5).await;
    let producing = async {
        sleep(SECOND).await;
        scene.put(&scene.shards[0], "1");
        sleep(SECOND * 3).await;
        scene.stream.expire_iterators();
        scene.put(&scene.shards[0], "2");
        let [left, right] = scene.stream.split(&scene.shards[0]);
        (0..30).for_each(|_| scene.put(&right, "3"));
        scene.put(&scene.stream.merge(&left, &right), "4");
    };
    let (payloads, ()) = tokio::join!(scene.payloads("--limit 33"), producing);
    assert_eq!(payloads.concat(), format!("12{}4", "3".repeat(30)));
}

#[seeded::test]
async fn a_shard_is_read_with_its_descendants_and_a_missing_one_is_named() {
    let scene = TailScene::new(3);
    scene.shards.iter().zip(["0", "1", "2"]).for_each(|(shard, text)| scene.put(shard, text));
    scene.put(&scene.stream.merge(&scene.shards[0], &scene.shards[1]), "child");
    assert_eq!(scene.payloads(&format!("{ALL} --shard 1")).await, ["1", "child"]);
    let error = scene.write("--shard 1,9", io::sink()).await.unwrap_err();
    assert_eq!((error.exit, error.to_string().contains("no shard 9")), (Exit::NotFound, true));
}

#[seeded::test]
async fn keys_and_filters_apply_inside_aggregates() {
    let scene = TailScene::new(1);
    let aggregate = Aggregate::default().user("a", r#"{"n":1}"#).user("b", gzip(br#"{"n":2}"#));
    scene.put(&scene.shards[0], aggregate.seal());
    scene.put(&scene.shards[0], "not JSON");
    let second = "2027-01-15T08:00:00.000Z\t0\t1.1\tb\t{\"n\":2}\n";
    assert_eq!(scene.output(&format!("{ALL} --key b")).await, second);
    // A reader's filter does not decompress either.
    let filtered = scene.payloads(&format!(r#"{ALL} --filter {{"data.n":[1,2]}}"#)).await;
    assert_eq!(filtered, [r#"{"n":1}"#]);
    assert_eq!(scene.payloads(&format!("{ALL} -n 1")).await, [r#"{"n":1}"#]);
    let line: Value =
        serde_json::from_str(&scene.output(&format!("{ALL} --key b --json")).await).unwrap();
    let expected = json!({
        "stream": "orders", "shard": scene.shards[0], "sequence": "1", "sub_sequence": 1, "partition_key": "b",
        "arrived_at": 1_800_000_000_000_i64, "gzip": true, "text": r#"{"n":2}"#, "data": null, "unpacked": null,
    });
    assert_eq!(line, expected);
}

#[seeded::test]
async fn zlib_is_decompressed_and_json_keeps_the_stored_bytes() {
    let scene = TailScene::new(1);
    let stored = zlib(b"plain");
    scene.put(&scene.shards[0], stored.clone());
    assert_eq!(scene.payloads(ALL).await, ["plain"]);
    let line: Value = serde_json::from_str(&scene.output(&format!("{ALL} --json")).await).unwrap();
    assert_eq!(
        (&line["gzip"], &line["data"]),
        (&json!(false), &json!(crate::esm::Base64(&stored)))
    );
    assert_eq!(line["unpacked"][0]["text"], "plain");
}

#[seeded::test]
async fn gzip_that_is_too_large_or_corrupt_is_shown_as_stored() {
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], gzip(&[0; 1 << 20]).repeat(17));
    scene.put(&scene.shards[0], gzip(b"truncated")[..15].to_vec());
    let output = scene.output(&format!("{ALL} --json")).await;
    assert_eq!(output.matches(r#""gzip":false,"text":null,"data":"H4sI"#).count(), 2);
}

#[seeded::test]
async fn keys_and_payloads_cannot_control_a_terminal() {
    let scene = TailScene::new(1);
    let text = "é\u{1b}[2J\n\t\u{9b}\u{202e}";
    scene.stream.put(&scene.shards[0], text, [text.as_bytes(), b"\xff"].concat()).unwrap();
    let escaped = r"é\u{1b}[2J\n\t\u{9b}\u{202e}";
    assert!(scene.output(ALL).await.ends_with(&format!("\t{escaped}\t{escaped}\\xff\n")));
    let json = scene.output(&format!("{ALL} --json")).await;
    assert!(!json.trim_end().contains(crate::cli::output::escape::is_control), "{json:?}");
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["partition_key"], text);
}

#[seeded::test]
async fn a_quarter_of_the_quota_is_used_and_truncated_pages_lose_nothing() {
    let scene = TailScene::new(1);
    let sizes = [[10; 15], [300_000; 15]].concat();
    for (index, size) in sizes.iter().enumerate() {
        scene.put(&scene.shards[0], format!("{index:02}") + &"x".repeat(*size));
    }
    let began = Instant::now();
    let payloads = scene.payloads(ALL).await;
    let order: Vec<usize> = payloads.iter().map(|text| text[..2].parse().unwrap()).collect();
    assert_eq!(order, (0..30).collect::<Vec<_>>());
    let seconds = began.elapsed().as_secs_f64();
    assert!(sizes.iter().sum::<usize>() as f64 / seconds <= 512.0 * 1024.0, "{seconds}");
    assert!((scene.stream.calls()["records"] - 1) as f64 / seconds <= 1.25, "{seconds}");
}

#[seeded::test]
async fn a_closed_pipe_ends_it_quietly_and_other_write_errors_do_not() {
    struct FailingOutput(io::ErrorKind);
    impl Write for FailingOutput {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let scene = TailScene::new(1);
    scene.put(&scene.shards[0], "a");
    assert_eq!(scene.write("", FailingOutput(io::ErrorKind::BrokenPipe)).await, Ok(()));
    let error = scene.write("", FailingOutput(io::ErrorKind::StorageFull)).await.unwrap_err();
    assert!(error.to_string().starts_with("cannot write the output"), "{error}");
}
