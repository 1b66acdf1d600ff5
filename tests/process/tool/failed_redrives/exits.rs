//! A handler whose process exits on one record.

use super::*;
use crate::processes::{final_output, secs};

const NUMBERS: [u64; 4] = [1, 2, 3, 4];
const STATUS_1: &str = "with error: exit status 1";

/// The handler applies the records before a wrong one, and then exits with this `ending` of Lambda's message.
fn exit_at_wrong_record(incident: &Incident, ending: &str) {
    let message = format!("RequestId: 1 Error: Runtime exited {ending}");
    // The numbers of a call end before its wrong record, which is the third.
    incident.fail_calls(move |numbers| {
        matches!(numbers.last(), None | Some(2))
            .then(|| (numbers.len(), Reply::function_error("Runtime.ExitError", &message)))
    });
}

fn first_help(error: &str) -> &str {
    error.lines().find(|line| line.starts_with("  help: ")).unwrap()
}

#[tokio::test]
async fn first_help_after_an_exit_corrects_the_record() {
    for ending in [STATUS_1, "without providing a reason"] {
        let incident = Incident::start(1).await;
        incident.store(&incident.batch(0, &NUMBERS, &[3]));
        exit_at_wrong_record(&incident, ending);
        let error =
            incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 1).await.error();
        assert!(first_help(&error).contains("if a record is wrong"), "{error}");
        assert!(advised(&error, "too much time").ends_with("--batch-size 2"));

        incident.scripted_in_shell(advised(&error, ""), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn first_help_after_a_kill_halves_the_batch() {
    for ending in ["with error: exit status 137", "with error: signal: killed"] {
        let incident = Incident::start(1).await;
        incident.store(&incident.batch(0, &NUMBERS, &[3]));
        exit_at_wrong_record(&incident, ending);
        let error =
            incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 1).await.error();
        assert!(first_help(&error).contains("too much time or memory"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn programs_own_exit_puts_the_record_first() {
    let root = env!("CARGO_MANIFEST_DIR");
    let line = format!(
        "leasehold redrive --apply --out-of-order --runtime -- '{root}/.venv/bin/python' \
         '{root}/examples/bootstrap/bootstrap.py' app.handler"
    );
    for (ending, is_own_exit) in [
        ("os._exit(1)", true),
        ("os._exit(0)", true),
        ("os._exit(137)", false),
        ("os.kill(os.getpid(), 9)", false),
    ] {
        let incident = Incident::start(1).await.with("LEASEHOLD_HANDLER", "count");
        incident.store(&incident.batch(0, &NUMBERS, &[3]));
        let app = format!(
            "import base64, os
def handler(event, context):
    for record in event['Records']:
        if not base64.b64decode(record['kinesis']['data']).isdigit():
            {ending}
"
        );
        std::fs::write(incident.path("app.py"), app).unwrap();
        let error = incident.scripted_in_shell(&line, 1).await.error();
        assert_eq!(first_help(&error).contains("if a record is wrong"), is_own_exit, "{error}");
        if is_own_exit {
            incident.scripted_in_shell(advised(&error, ""), 0).await;
            assert!(incident.storage().documents.is_empty());
        }
    }
}

#[tokio::test]
async fn first_note_of_inspect_finds_the_record() {
    let mut incident = Incident::start(1)
        .await
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_BATCH_SIZE", "4");
    incident.unset("LEASEHOLD_ON_FAILURE");
    let message = format!("RequestId: 1 Error: Runtime exited {STATUS_1}");
    incident.fail_calls(move |numbers| {
        numbers.contains(&3).then(|| (0, Reply::function_error("Runtime.ExitError", &message)))
    });
    for number in NUMBERS {
        crate::processes::put(&incident.world, number.to_string().as_bytes()).await;
    }
    let inspect_once_blocked = async |incident: &Incident, heading: &str| {
        let reader = incident.reader_of_whole_batches().await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        let is_blocked = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            incident.scripted("inspect 0", 0).await.stdout.contains(heading)
        };
        wait::until(heading, is_blocked).await;
        final_output(&reader).await;
        incident.scripted("inspect 0", 0).await
    };

    let notes = inspect_once_blocked(&incident, "fails on 4 records").await.stderr;
    let first = notes.lines().next().unwrap();
    assert!(first.contains("set --wait BisectBatchOnFunctionError=true`"), "{notes}");
    assert!(notes.contains("BatchSize=2`") && !notes.contains("run out of time"), "{notes}");

    let incident = incident.with("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true");
    let Finished { stdout: records, stderr: notes, .. } =
        inspect_once_blocked(&incident, "fails on 1 record.").await;
    assert!(records.ends_with("  3\n") && notes.contains("skip 0"), "{records}{notes}");
}
