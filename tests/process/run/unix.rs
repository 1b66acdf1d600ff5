//! How `run` treats output, signals, child processes and file descriptors.

use std::collections::BTreeSet;

use leasehold_testkit::producer::Producer;

use super::*;
use crate::processes::{assert_unowned, lost_leases};

async fn with_busy_shards(shards: usize, records: u64) -> Laptop {
    let laptop = Laptop::new(shards).await;
    Producer::new(laptop.world.kinesis.client(), STREAM).keys(10_000).put(records).await;
    laptop
}

/// Each call writes 2 MB, more than is held in memory, and waits halfway until all four have got that far.
#[tokio::test]
async fn each_calls_output_stays_in_one_piece_and_leaves_no_file() {
    let mut laptop = with_busy_shards(4, 80).await;
    std::fs::create_dir(laptop.path("tmp")).unwrap();
    laptop.set([("TMPDIR", "tmp")]);
    let script = r#"cat >/dev/null; half() { yes "$$ $(printf %0100d 0)" | head -n 10000; }
        half; half; echo >> halfway; until [ $(wc -l < halfway) -ge 4 ]; do sleep 0.05; done; ls tmp >> listed; half"#;
    let [out, _] = laptop.start(&format!("{DRAIN} --in-memory"), script).ends(0).await;
    let mut writers: Vec<_> = out.lines().collect();
    assert_eq!(writers.len(), 120_000);
    writers.dedup();
    assert_eq!(writers.len(), 4);
    assert_eq!(laptop.read("listed"), "", "a spool with a name would outlast an interruption");
}

#[tokio::test]
async fn output_that_cannot_be_spooled_stops_the_run_and_loses_nothing() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set(NO_RETRIES.into_iter().chain([("TMPDIR", "missing")]));
    assert_last_line(&laptop.start(DRAIN, "yes | head -c 2000000").ends(1).await[1], "TMPDIR");
    assert_eq!(laptop.checkpoint().await, None);
}

#[tokio::test]
async fn a_signal_to_the_tool_and_its_program_is_no_attempt() {
    let report = r#"echo "{\"batchItemFailures\":[{\"itemIdentifier\":\"$FIRST\"}]}"; exit"#;
    for (on_signal, is_tool_first) in [("-", false), ("-", true), ("exit 1", true), (report, true)]
    {
        let (mut laptop, all) = Laptop::with_records(&["a"]).await;
        laptop.set(NO_RETRIES.into_iter().chain([("FIRST", all[0].as_str())]));
        let tool = laptop.start(
            FOLLOW,
            &format!("cat >/dev/null; trap '{on_signal}' TERM; sleep 300 & echo $$ > pid; wait"),
        );
        let (program, pid) = (laptop.written("pid").await, tool.pid());
        kill(
            "TERM",
            if is_tool_first { format!("{pid} -{program}") } else { format!("-{program} {pid}") },
        );
        assert_last_line(&tool.ends(0).await[1], "0 given up: interrupted by SIGTERM");
        let row = laptop.world.dynamo.row(TABLE, "orders:shardId-000000000000").await.unwrap();
        let tries =
            row.get("attempts").and_then(|it| processes::number(it.as_m().unwrap(), "tries"));
        assert!(!row.contains_key("checkpoint") && tries.unwrap_or(0) == 0, "{row:?}");
    }
}

#[tokio::test]
async fn a_program_that_alone_is_terminated_has_failed() {
    let (mut laptop, _) = Laptop::with_records(&["a", "b"]).await;
    laptop.set(NO_RETRIES);
    let [_, error] = laptop.start(DRAIN, "kill $$").ends(0).await;
    assert_last_line(&error, "stopped after 0 records handled, 2 given up: caught up");
}

#[tokio::test]
async fn an_interrupted_drain_exits_with_1() {
    let (laptop, all) = Laptop::with_records(&["a", "b", "c"]).await;
    let script = "cat >/dev/null; echo > started; until [ -e go ]; do sleep 0.05; done";
    let tool = laptop.start(&format!("{DRAIN} --batch-size 1"), script);
    laptop.written("started").await;
    kill("INT", tool.pid());
    tool.prints("SIGINT").await;
    std::fs::write(laptop.path("go"), "").unwrap();
    assert_last_line(
        &tool.ends(1).await[1],
        "1 record handled, 0 given up: interrupted by SIGINT before the end",
    );
    assert_eq!(laptop.checkpoint().await.as_ref(), all.first());
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: hangups without a terminal")]
async fn hangups_finish_the_batch_and_release_the_lease() {
    let (laptop, all) = Laptop::with_records(&["a"]).await;
    let tool = laptop
        .start(FOLLOW, "cat >/dev/null; echo > started; until [ -e go ]; do sleep 0.05; done");
    laptop.written("started").await;
    kill("HUP", tool.pid());
    tool.prints("SIGHUP").await;
    kill("HUP", tool.pid());
    std::fs::write(laptop.path("go"), "").unwrap();
    assert_last_line(&tool.ends(0).await[1], "1 record handled, 0 given up: interrupted by SIGHUP");
    assert_eq!(laptop.checkpoint().await.as_ref(), all.first());
    assert_unowned(&laptop.world).await;
}

#[tokio::test]
async fn nohup_still_protects_the_run() {
    let (laptop, _) = Laptop::with_records(&["a", "b"]).await;
    let mut command = laptop.command("nohup");
    command.arg(TOOL).args(DRAIN.split(' ')).args([
        "--batch-size",
        "1",
        "--",
        "sh",
        "-c",
        "cat; kill -s HUP $PPID",
    ]);
    assert_last_line(
        &Running::start(command).ends(0).await[1],
        "2 records handled, 0 given up: caught up",
    );
}

#[tokio::test]
async fn a_child_that_keeps_the_output_open_is_explained_and_awaited() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let tool =
        laptop.start(DRAIN, "cat >/dev/null; (until [ -e go ]; do sleep 0.05; done; echo late) &");
    tool.prints("a process that it started keeps its output open").await;
    std::fs::write(laptop.path("go"), "").unwrap();
    assert_eq!(tool.ends(0).await[0], "late\n");
}

#[tokio::test]
async fn a_hundred_shards_fit_in_256_file_descriptors() {
    let laptop = with_busy_shards(100, 1_000).await;
    let mut command = laptop.command("sh");
    command.args(["-c", r#"ulimit -n 256 && exec "$@""#, "sh", TOOL]).args(DRAIN.split(' '));
    command.args(["--in-memory", "--", "sh", "-c", "cat > event-$$; sleep 0.5"]);
    let [_, error] = Running::start(command).ends(0).await;
    assert!(!error.contains("open files"), "{error}");
    assert_last_line(&error, " 0 given up: caught up");
    if lost_leases(&error) == 0 {
        assert_last_line(&error, "after 1000 records handled");
    }

    let mut handled = BTreeSet::new();
    for file in std::fs::read_dir(&laptop.directory).unwrap() {
        let event = std::fs::read(file.unwrap().path()).unwrap();
        // The loss of a lease kills its program, which may then have saved only a part.
        if let Ok(event) = serde_json::from_slice(&event) {
            handled.extend(sequences(&event).into_iter().map(str::to_owned));
        }
    }
    assert_eq!(handled.len(), 1_000, "{error}");
}

#[tokio::test]
async fn concurrency_caps_the_programs() {
    let laptop = with_busy_shards(4, 80).await;
    // The first call waits for the second. The pause gives a third the chance to start too.
    let script =
        "cat >/dev/null; echo 1 >> log; until [ $(wc -l < log) -ge 2 ]; do sleep 0.05; done
        sleep 0.3; echo -1 >> log";
    laptop.start(&format!("{DRAIN} --in-memory --concurrency 2"), script).ends(0).await;
    let mut running = 0;
    let log = laptop.read("log");
    let most = log.lines().map(|change| {
        running += change.parse::<i32>().unwrap();
        running
    });
    assert_eq!(most.max(), Some(2), "{log}");
}

#[tokio::test]
async fn script_with_windows_line_endings_is_explained() {
    use std::os::unix::fs::PermissionsExt;

    let (laptop, _) = Laptop::with_records(&["a"]).await;
    std::fs::write(laptop.path("handle"), "#!/bin/sh\r\ncat\r\n").unwrap();
    std::fs::set_permissions(laptop.path("handle"), PermissionsExt::from_mode(0o755)).unwrap();
    let tool = Running::start(laptop.tool(&format!("{DRAIN} --in-memory -- ./handle")));
    tool.prints("os error 2").await;
    assert_has(&tool.texts()[1], "check its #! line");
}
