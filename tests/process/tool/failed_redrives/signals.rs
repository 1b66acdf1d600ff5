//! A signal that arrives twice, as under `npm run` or make, and further signals (§calls-never-overlap).

use std::assert_matches;
use std::time::{Duration, Instant};

use super::*;

const REPEAT_WINDOW: Duration = Duration::from_millis(100);
const WAITING: &str = "SIGINT: waiting for the handler function";

impl Incident {
    async fn of_two_batches() -> Self {
        let incident = Self::start(1).await;
        incident.store(&incident.batch(0, &[1], &[]));
        incident.store(&incident.batch(0, &[2], &[]));
        incident
    }

    /// Presses Ctrl-C after an earlier one, and waits until the tool has printed `notice`.
    async fn press_again(&self, notice: &str) {
        tokio::time::sleep(REPEAT_WINDOW * 10).await;
        self.watch.signal("INT");
        wait::until(notice, async || self.printed().contains(notice)).await;
    }
}

/// Sends two signals with a `gap` during the first of two batches. Returns the exit code, and at most how far apart the
/// signals were. Transactions are on, so that a second signal need not wait for the call.
///
/// The tool is stalled when the second signal arrives, as on a busy machine, and notices it late.
async fn signal_twice(first: &str, gap: Duration, second: &str) -> (Option<i32>, Duration) {
    let incident = Incident::of_two_batches().await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let gate = Gate::new();
    let held = incident.lambda.rule(Rule::on("Invoke").hold_reply(&gate));
    let mut command = tokio::process::Command::from(
        incident.tool.command("redrive --apply --out-of-order --yes"),
    );
    let mut process = command.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    held.hit(1).await;

    let began = Instant::now();
    let id = process.id().unwrap();
    assert!(child::kill(first, id));
    tokio::time::sleep(gap).await;
    assert!(child::kill("STOP", id) && child::kill(second, id));
    let apart = began.elapsed();
    tokio::time::sleep(REPEAT_WINDOW * 2).await;
    assert!(child::kill("CONT", id));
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
async fn later_or_different_signal_kills_a_transactional_redrive() {
    assert_eq!(signal_twice("INT", REPEAT_WINDOW * 10, "INT").await.0, Some(130));
    // If both are waiting, either may be noticed first.
    let (code, _) = signal_twice("INT", Duration::ZERO, "TERM").await;
    assert_matches!(code, Some(130 | 143));
}

#[tokio::test]
async fn second_signal_during_a_functions_call_lets_the_batch_end() {
    let trial = async |from: &str| {
        let incident = Incident::of_two_batches().await;
        let line = format!("leasehold redrive {from} --apply --out-of-order");
        let press_twice = async {
            incident.press_ctrl_c().await;
            incident.press_again(WAITING).await;
        };
        incident.scripted_until_call(&line, 1, 1, press_twice).await;
        assert!(!incident.printed().contains("quit at once"), "{}", incident.printed());
        assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [2]);

        incident.scripted_in_shell(&line, 0).await;
        assert_eq!(incident.applied().await, [1, 2]);
    };
    tokio::join!(trial(QUEUE), trial(BUCKET));
}

#[tokio::test]
async fn third_signal_quits_with_a_warning() {
    let incident = Incident::of_two_batches().await;
    let press_three_times = async {
        incident.press_ctrl_c().await;
        incident.press_again(WAITING).await;
        incident.press_again("wait for the function's timeout plus 10 s").await;
    };
    incident
        .scripted_until_call("leasehold redrive --apply --out-of-order", 130, 1, press_three_times)
        .await;
    assert_eq!(incident.storage().documents.len(), 2);
}

#[tokio::test]
async fn second_signal_quits_while_no_call_is_running() {
    let incident = Incident::of_two_batches().await;
    let storage = FaultProxy::start(&serve_storage(incident.storage.clone()).await).await;
    let incident = incident.with("AWS_ENDPOINT_URL_SQS", &storage.url());
    let gate = Gate::new();
    let deletion = storage.rule(Rule::on("DeleteMessage").hold_reply(&gate));
    let press_twice = async {
        deletion.hit(1).await;
        incident.press_ctrl_c().await;
        incident.press_again("repeat it to quit at once").await;
    };
    let line = format!("leasehold redrive {QUEUE} --apply --out-of-order");
    tokio::join!(incident.scripted_in_shell(&line, 130), press_twice);
    assert!(!incident.printed().contains(WAITING), "{}", incident.printed());
}
