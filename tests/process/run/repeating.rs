//! A command that is run again, and the last line's advice to do so.

use std::time::Duration;

use leasehold::time::Timestamp;
use tokio::time::sleep;

use super::*;

const RECENT: &str = "run --since 2s --no-follow";

/// Long enough for a record to be older than the age in `RECENT`, by a clock that has whole seconds.
const AGEING: Duration = Duration::from_secs(4);

#[tokio::test]
async fn an_age_does_not_pass_records_that_failed() {
    let (laptop, _) = Laptop::with_records(&["a", "b", "c"]).await;
    let failing = laptop.start("run --since 10m", "cat >/dev/null; echo >called; exit 1");
    laptop.written("called").await;
    kill("TERM", failing.pid());
    within("the tool's end", { failing.child }.wait()).await.unwrap();
    sleep(AGEING).await;
    let [_, error] = laptop.start(RECENT, "cat").ends(0).await;
    assert_last_line(&error, "3 records handled");
}

#[tokio::test]
async fn an_age_does_not_pass_a_quiet_shards_new_record() {
    let (laptop, _) = Laptop::with_records(&["too old"]).await;
    sleep(AGEING).await;
    assert_last_line(&laptop.start(RECENT, "cat").ends(0).await[1], "0 records handled");
    processes::put(&laptop.world, b"new").await;
    sleep(AGEING).await;
    assert_last_line(&laptop.start(RECENT, "cat").ends(0).await[1], "1 record handled");
}

#[tokio::test]
async fn an_age_may_reach_further_back_and_a_time_further_on() {
    let (laptop, _) = Laptop::with_records(&["old"]).await;
    sleep(AGEING).await;
    laptop.start(RECENT, "cat").ends(0).await;
    processes::put(&laptop.world, b"new").await;
    sleep(AGEING).await;
    let now = Timestamp::from_millis(processes::now_ms());
    for (since, handled) in [(now.to_string(), "0 records handled"), ("1h".into(), "2 records")] {
        let run = laptop.start(&format!("run --since {since} --no-follow"), "cat");
        assert_last_line(&run.ends(0).await[1], handled);
    }
}

#[tokio::test]
async fn last_line_says_when_an_open_window_can_close() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    let count = r#"cat; echo '{"state": {"seen": 1}}'"#;
    let [_, error] = laptop.start(&format!("{DRAIN} --in-memory"), "cat").ends(0).await;
    assert!(!error.contains("window"), "{error}");

    laptop.set([("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900")]);
    let [out, error] = laptop.start(&format!("{DRAIN} --in-memory"), count).ends(0).await;
    let event = serde_json::Deserializer::from_str(&out).into_iter::<Value>().next();
    let end: Timestamp =
        event.unwrap().unwrap()["window"]["end"].as_str().unwrap().parse().unwrap();
    let closes_at = end + Duration::from_secs(60);
    let advice = format!("1 window is still open, and can close after {closes_at}");
    assert_last_line(&error, &advice);

    // With a table, the second run handles nothing, and finds the first one's window.
    for _ in 0..2 {
        assert_last_line(&laptop.start(DRAIN, count).ends(0).await[1], &advice);
    }
}
