//! The JSON lines handler, on real files.

mod children;
mod moved;

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::handler::FailureKind;
use crate::handler::testing::{batch, plain};
use crate::time::{TestClock, Timestamp};

/// A bound for waits, long enough for a very busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A temporary directory, deleted on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Self {
        let name = format!("leasehold-jsonl-{}", uuid::Uuid::new_v4());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path).unwrap();
        Self(path)
    }

    fn file(&self) -> PathBuf {
        self.0.join("records.jsonl")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn open(path: &Path) -> Jsonl {
    let clock = TestClock::starting_at(Timestamp::from_millis(1_700_000_000_123));
    Jsonl::new(JsonlOutput::File(path.to_owned())).clock(clock)
}

fn lines(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    assert!(text.ends_with('\n'), "{text:?}");
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[seeded::test]
async fn a_line_has_every_field_of_its_record() {
    let scratch = Scratch::new();
    let mut full = plain(1);
    full.partition_key = Some("a \"key\"\n".to_owned());
    full.data = vec![0, 159, 146, 150].into();
    full.arrived_at = Some(Timestamp::from_millis(1_699_999_999_999));
    full.sub_sequence = Some(3);
    let mut bare = plain(2);
    bare.partition_key = None;
    bare.arrived_at = None;
    bare.data = Default::default();

    let jsonl = open(&scratch.file());
    let context = crate::handler::BatchContext { fencing_token: Some(7), ..Default::default() };
    let batch = batch([full, bare]).with_context(context);
    assert_eq!(jsonl.handle(batch).await.unwrap(), Handled::All);
    let expected = json!([
        {
            "invocation": "invocation-1", "stream": "orders", "shard": "shardId-000000000000",
            "sequence": "1", "sub_sequence": 3, "partition_key": "a \"key\"\n",
            "arrived_at": 1_699_999_999_999_i64, "data": "AJ+Slg==", "at": 1_700_000_000_123_i64,
            "id": "shardId-000000000000:1:3", "fencing_token": 7,
        },
        {
            "invocation": "invocation-1", "stream": "orders", "shard": "shardId-000000000000",
            "sequence": "2", "sub_sequence": null, "partition_key": null,
            "arrived_at": null, "data": "", "at": 1_700_000_000_123_i64,
            "id": "shardId-000000000000:2", "fencing_token": 7,
        },
    ]);
    assert_eq!(Value::from(lines(&scratch.file())), expected);
}

#[tokio::test]
async fn an_existing_file_is_appended_to_after_its_torn_line() {
    let scratch = Scratch::new();
    std::fs::write(scratch.file(), "{\"whole\":true}\n{\"torn").unwrap();
    assert_eq!(open(&scratch.file()).handle(batch([plain(1)])).await.unwrap(), Handled::All);
    assert_eq!(open(&scratch.file()).handle(batch([plain(2)])).await.unwrap(), Handled::All);
    let text = std::fs::read_to_string(scratch.file()).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[..2], ["{\"whole\":true}", "{\"torn"]);
    assert!(lines[2].contains("\"sequence\":\"1\"") && lines[3].contains("\"sequence\":\"2\""));
}

/// Another writer may be killed at any time.
#[tokio::test]
async fn a_line_that_was_torn_since_the_last_batch_is_ended() {
    let scratch = Scratch::new();
    let jsonl = open(&scratch.file());
    for number in 1..4 {
        assert_eq!(jsonl.handle(batch([plain(number)])).await.unwrap(), Handled::All);
        append(&scratch.file(), "{\"torn");
    }
    assert_eq!(jsonl.handle(batch([plain(4), plain(5)])).await.unwrap(), Handled::All);
    let text = std::fs::read_to_string(scratch.file()).unwrap();
    let whole: Vec<Value> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let found: Vec<_> = whole.iter().map(|line| line["sequence"].as_str().unwrap()).collect();
    assert_eq!(found, ["1", "2", "3", "4", "5"]);
    assert_eq!(text.lines().count(), 5 + 3, "{text}");
}

fn append(path: &Path, text: &str) {
    use std::io::Write;

    let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

/// A process that is frozen while it writes keeps the lock.
#[seeded::test]
async fn the_wait_for_a_lock_times_out() {
    let scratch = Scratch::new();
    std::fs::write(scratch.file(), "").unwrap();
    let other = std::fs::File::open(scratch.file()).unwrap();
    other.lock().unwrap();
    let jsonl = open(&scratch.file());
    let began = Instant::now();
    let error = jsonl.handle(batch([plain(1)])).await.unwrap_err();
    assert_eq!(error.kind(), FailureKind::Throttled, "it is not an attempt");
    assert!(error.text().contains(scratch.file().to_str().unwrap()), "{error:?}");
    assert!(began.elapsed() >= LOCK_TIMEOUT && began.elapsed() < LOCK_TIMEOUT * 2);
    assert_eq!(std::fs::metadata(scratch.file()).unwrap().len(), 0);

    let batch = batch([plain(2)]);
    let waiting = tokio::spawn({
        let jsonl = jsonl.clone();
        let batch = batch.clone();
        async move { jsonl.handle(batch).await }
    });
    sleep(LOCK_TIMEOUT / 2).await;
    assert_eq!(batch.done(), 0);
    // A child process of another test may briefly inherit the file, so dropping it would not unlock it.
    other.unlock().unwrap();
    assert_eq!(waiting.await.unwrap(), Ok(Handled::All));
    assert_eq!(lines(&scratch.file()).len(), 1);
}

/// §what-is-an-attempt
#[seeded::test]
async fn waiting_for_the_output_is_not_working_time() {
    let scratch = Scratch::new();
    std::fs::write(scratch.file(), "").unwrap();
    let other = std::fs::File::open(scratch.file()).unwrap();
    let jsonl = open(&scratch.file());
    let batch = batch([plain(1)]);
    let waiting = async || {
        batch.begins();
        let waiting = tokio::time::timeout(LOCK_TIMEOUT / 2, jsonl.handle(batch.clone()));
        assert!(waiting.await.is_err());
        batch.at_work()
    };
    let busy = jsonl.sink.clone().lock_owned().await;
    assert_eq!(waiting().await, Duration::ZERO, "for another batch");
    drop(busy);
    other.lock().unwrap();
    assert_eq!(waiting().await, Duration::ZERO, "for another process");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_of_many_writers_stay_whole() {
    let scratch = Scratch::new();
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..4 {
        // Each has its own file handle, like separate processes.
        let jsonl = open(&scratch.file());
        for shard in 0..2 {
            let jsonl = jsonl.clone();
            writers.spawn(async move {
                for number in 0..20 {
                    let mut record = plain(1 + writer * 1000 + shard * 100 + number);
                    record.data = vec![7; 20_000].into();
                    // On a busy machine, the wait for the lock may time out.
                    let batch = batch([record.clone(), record]);
                    for tries_left in (0..20).rev() {
                        let Err(error) = jsonl.handle(batch.clone()).await else { break };
                        assert!(tries_left > 0 && error.text().contains("is locked"), "{error:?}");
                    }
                }
            });
        }
    }
    writers.join_all().await;
    assert_eq!(lines(&scratch.file()).len(), 4 * 2 * 20 * 2);
}

#[tokio::test]
async fn a_dropped_future_leaves_no_half_line() {
    let scratch = Scratch::new();
    let jsonl = open(&scratch.file());
    let mut large = plain(1);
    large.data = vec![7; 3_000_000].into();
    for polls in 0..20 {
        let handling = jsonl.handle(batch([large.clone(), large.clone()]));
        let limit = Duration::from_micros(polls * 500);
        let _ = tokio::time::timeout(limit, handling).await;
    }
    // On a busy machine, the dropped write may still be running.
    let began = Instant::now();
    while let Err(error) = jsonl.handle(batch([plain(2)])).await {
        assert!(
            began.elapsed() < TIMEOUT && error.text().contains("an earlier write"),
            "{error:?}"
        );
    }
    let lines = lines(&scratch.file());
    assert_eq!(lines.last().unwrap()["sequence"], "2");
}

#[tokio::test]
async fn a_call_dropped_while_waiting_writes_nothing() {
    let scratch = Scratch::new();
    let jsonl = open(&scratch.file());
    let busy = jsonl.sink.clone().lock_owned().await;
    let waiting = jsonl.handle(batch([plain(1)]));
    assert!(tokio::time::timeout(Duration::from_millis(1), waiting).await.is_err());
    drop(busy);
    assert_eq!(jsonl.handle(batch([plain(2)])).await.unwrap(), Handled::All);
    let lines = lines(&scratch.file());
    assert_eq!(lines.len(), 1);
    assert_eq!(lines[0]["sequence"], "2");
}

#[tokio::test]
async fn errors_name_the_path_and_what_to_do() {
    let scratch = Scratch::new();
    let missing = scratch.0.join("missing/records.jsonl");
    for (path, remedy) in
        [(missing, "create its directory first"), (scratch.0.clone(), "name a file")]
    {
        let error = open(&path).handle(batch([plain(1)])).await.unwrap_err().text().to_owned();
        assert!(error.contains(path.to_str().unwrap()), "{error}");
        assert!(error.contains(remedy), "{error}");
    }
}

/// §what-is-an-attempt: an output that refuses every line says nothing of the records.
#[tokio::test]
async fn an_unwritable_output_is_not_an_attempt() {
    let scratch = Scratch::new();
    let mut paths = vec![scratch.0.join("missing/records.jsonl"), scratch.0.clone()];
    if cfg!(target_os = "linux") {
        paths.push("/dev/full".into());
    }
    for path in paths {
        let error = open(&path).handle(batch([plain(1)])).await.unwrap_err();
        assert_eq!(error.kind(), FailureKind::NotTried, "{error:?}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /dev/full")]
async fn a_full_disk_fails_the_batch() {
    let full = Jsonl::new(JsonlOutput::File("/dev/full".into()));
    let batch = batch([plain(1)]);
    let error = full.handle(batch.clone()).await.unwrap_err().text().to_owned();
    assert!(error.contains("/dev/full cannot be appended to (No space left"), "{error}");
    assert!(error.contains("free up disk space"), "{error}");
    assert_eq!(batch.done(), 0);
}

#[seeded::test]
async fn an_abandoned_write_fails_other_calls_but_a_slow_one_does_not() {
    let scratch = Scratch::new();
    let jsonl = open(&scratch.file());
    let hanging = jsonl.sink.clone().lock_owned().await;
    jsonl.is_abandoned.store(true, Ordering::Relaxed);
    let error = jsonl.handle(batch([plain(1)])).await.unwrap_err();
    assert_eq!(error.kind(), FailureKind::NotTried);
    drop(hanging);
    assert_eq!(jsonl.handle(batch([plain(1)])).await.unwrap(), Handled::All);
    let _slow = jsonl.sink.clone().lock_owned().await;
    assert!(timeout(10 * LOCK_TIMEOUT, jsonl.handle(batch([plain(2)]))).await.is_err());
}
