//! A signal that arrives twice, as under `npm run` or make, and a second signal.

use std::time::{Duration, Instant};

use super::*;

const REPEAT_WINDOW: Duration = Duration::from_millis(100);

/// Sends two signals with a `gap` during the first of two batches. Returns the exit code, and at most how far apart the
/// signals were.
async fn signal_twice(first: &str, gap: Duration, second: &str) -> (Option<i32>, Duration) {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    incident.store(&incident.batch(0, &[2], &[]));
    let gate = Gate::new();
    let held = incident.lambda.rule(Rule::on("Invoke").hold_reply(&gate));
    let mut command = tokio::process::Command::from(incident.tool.command("redrive --apply"));
    let mut process = command.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    held.hit(1).await;

    let began = Instant::now();
    assert!(child::kill(first, process.id().unwrap()));
    tokio::time::sleep(gap).await;
    assert!(child::kill(second, process.id().unwrap()));
    let apart = began.elapsed();
    gate.open();
    (within("the command's end", process.wait()).await.unwrap().code(), apart)
}

#[tokio::test]
async fn repeated_signal_stops_the_redrive_gracefully() {
    for signal in ["INT", "TERM"] {
        // Without a gap, the system may merge the two. A busy machine can stretch it, and that trial shows nothing.
        let trial = async || {
            let (code, apart) = signal_twice(signal, REPEAT_WINDOW / 5, signal).await;
            let is_repeat = apart < REPEAT_WINDOW;
            assert!(!is_repeat || code == Some(1), "{signal}: {code:?}");
            is_repeat
        };
        wait::until("two signals in quick succession", trial).await;
    }
}

#[tokio::test]
async fn later_or_different_signal_kills_the_redrive() {
    assert_eq!(signal_twice("INT", REPEAT_WINDOW * 10, "INT").await.0, Some(130));
    // If both are waiting, either may be noticed first.
    let (code, _) = signal_twice("INT", Duration::ZERO, "TERM").await;
    assert!(matches!(code, Some(130 | 143)), "{code:?}");
}
