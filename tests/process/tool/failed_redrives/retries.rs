//! Calls that a redrive retries by itself.

use super::*;

const APPLY: &str = "leasehold redrive --from skipped --apply --out-of-order";

impl Incident {
    async fn with_two_batches() -> Self {
        let incident = Self::start(1).await;
        incident.store(&incident.batch(0, &[1, 2, 3, 4], &[]));
        incident.store(&incident.batch(0, &[5], &[]));
        incident
    }

    /// The ids of the batches that may repeat, according to the latest command.
    fn named_batches(&self) -> Vec<String> {
        let id =
            |line: &str| Some(line.split_once(" may repeat: ")?.0.rsplit(' ').next()?.to_owned());
        self.printed().lines().filter_map(id).collect()
    }
}

fn outage() -> Reply {
    Reply::function_error("LeaseholdUnavailable", "the database is down")
}

#[tokio::test]
async fn keep_going_names_the_batch_whose_calls_it_repeats() {
    let incident = Incident::with_two_batches().await;
    incident.fail_calls(|numbers| {
        let before = numbers.iter().position(|number| *number == 4)?;
        Some((before, Reply::function_error("KeyError", "amount")))
    });
    let error = incident.scripted_in_shell(&format!("{APPLY} --keep-going"), 1).await.error();
    println!("{}", incident.printed());
    assert_eq!(incident.named_batches(), ["1"]);
    assert!(error.contains("correct it") && !error.contains("timeout"), "{error}");

    incident.end_faults();
    incident.scripted_in_shell(advised(&error, "if the handler is wrong"), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 1, 2, 3, 3, 5, 4]);
}

#[tokio::test]
async fn retried_call_is_named_only_if_the_handler_ran() {
    for (applied, reply) in [
        (2, outage()),
        (2, Reply::function_error("LeaseholdThrottled", "too many connections")),
        (0, Reply::throttled()),
        (0, Reply::refused(413, "RequestTooLargeException", "too large")),
        (0, Reply::function_error("Runtime.ImportModuleError", "no module")),
    ] {
        let incident = Incident::with_two_batches().await;
        let mut once = Some((applied, reply));
        incident.fail_calls(move |_| once.take());
        incident.scripted_in_shell(APPLY, 0).await;
        assert_eq!(incident.named_batches(), Vec::from_iter((applied > 0).then_some("1")));
        assert_eq!(incident.applied().await[applied..], [1, 2, 3, 4, 5]);
    }
}

#[tokio::test]
async fn call_that_ran_is_named_although_lambda_refuses_its_retries() {
    let incident = Incident::with_two_batches().await;
    let mut once = Some((2, outage()));
    incident.fail_calls(move |_| once.take().or_else(|| Some((0, Reply::throttled()))));
    let error = incident
        .scripted_in_shell(&format!("leasehold redrive {QUEUE} --apply --out-of-order"), 1)
        .await
        .error();
    assert_eq!(incident.named_batches(), ["1"]);

    incident.end_faults();
    incident.scripted_in_shell(advised(&error, "continue"), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn program_that_asks_for_a_retry_has_its_batch_named() {
    let incident = Incident::with_two_batches().await;
    let program = "cat >/dev/null; test -e called || { touch called; exit 75; }";
    incident.scripted_in_shell(&format!("{APPLY} -- sh -c '{program}'"), 0).await;
    assert_eq!(incident.named_batches(), ["1"]);
}

#[tokio::test]
async fn with_transactions_a_retry_names_no_batch() {
    let incident = Incident::with_two_batches().await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let mut once = Some((0, outage()));
    incident.fail_calls(move |_| once.take());
    incident.scripted_in_shell(&format!("{APPLY} --yes"), 0).await;
    assert!(incident.named_batches().is_empty(), "{}", incident.printed());
    assert_eq!(incident.applied().await, [1, 2, 3, 4, 5]);
}
