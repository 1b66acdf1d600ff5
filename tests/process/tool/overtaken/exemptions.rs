//! The redrives that the guard lets pass, and what it makes of `--unpark` (§redrive-not-overtaken).

use super::*;

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn guard_passes_what_cannot_overtake_the_readers_records_unasked() {
    let mut stack = Stack::with_bucket("exempt").await;
    stack.give_up(&["a=1"]).await;
    stack.handle(&["a=2"]).await;
    stack.export().await;
    let payload = STANDARD.encode("a=1");
    let to_program = |file: &str| format!("redrive --from {file} --apply -- dd of={file}.event");
    assert_has(&stack.scripted(&to_program(EXPORT), 5).await.text(), NOT_PAUSED);

    stack.scripted(&format!("redrive --from {EXPORT} --apply --handler jsonl:moved"), 0).await;
    assert_eq!(stack.read("moved").lines().count(), 1);

    stack.copy_export("trial", |document| {
        document["requestContext"]["requestId"] = json!("local");
        document["leasehold"].as_object_mut().unwrap().remove("table");
    });
    stack.scripted(&to_program("trial"), 0).await;
    assert_has(&stack.read("trial.event"), &payload);

    stack.unset("LEASEHOLD_TABLE");
    stack.scripted(&to_program(EXPORT), 0).await;
    assert_has(&stack.read(&format!("{EXPORT}.event")), &payload);
    stack.assert_values(&["a=2"]);

    stack.set("LEASEHOLD_TABLE", TABLE);
    assert!(!stack.scripted("redrive --out-of-order", 0).await.text().contains("would be refused"));
    stack.scripted("redrive --apply --out-of-order", 0).await;
    stack.assert_values(&["a=1"]);
}

async fn parked_keys_need_no_option(mut stack: Stack) {
    stack.set("LEASEHOLD_PARK_FAILING_KEYS", "true");
    stack.have_outage().await;
    stack.handle(&["healthy=1"]).await;
    assert!(!stack.scripted("redrive --unpark", 0).await.text().contains("would be refused"));
    assert_has(
        &stack.scripted("redrive --apply --unpark", 0).await.text(),
        "Released 3 parked keys",
    );
    stack.assert_values(&[REPAIRED, &["healthy=1"]].concat());
}

async fn batch_that_only_lacks_the_pause_waits_for_it() {
    let stack = Stack::with_bucket("unpark-last").await;
    stack.give_up(&["a=1"]).await;
    assert!(!stack.scripted("redrive --unpark", 0).await.text().contains("would be refused"));

    let gate = Gate::new();
    let call = stack.lambda.rule(Rule::on("Invoke").containing("Records").hold_request(&gate));
    let look_at_the_pause = async {
        within("the redrive's call", call.hit(1)).await;
        assert!(stack.is_paused().await);
        gate.open();
    };
    tokio::join!(stack.scripted("redrive --apply --unpark", 0), look_at_the_pause);
    stack.assert_values(&["a=1"]);
    assert!(!stack.is_paused().await);
}

/// The records were overtaken before parking was turned on.
async fn overtaken_batch_stops_it() {
    let mut stack = Stack::with_bucket("unpark-overtaken").await;
    stack.have_outage().await;
    stack.set("LEASEHOLD_PARK_FAILING_KEYS", "true");
    assert_has(&stack.scripted("redrive --apply --unpark", 5).await.text(), NOT_PAUSED);
    assert!(!stack.is_paused().await);
    stack.scripted("pause", 0).await;
    let refusal = stack.scripted("redrive --apply --unpark", 5).await.text();
    stack.assert_values(UNREPAIRED);

    stack.scripted(advised(help_lines(&refusal)[1]), 0).await;
    stack.resume().await;
    stack.assert_values(REPAIRED);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unpark_stops_only_at_overtaken_records() {
    let fifo = Stack::with_queue("unpark.fifo").await;
    tokio::join!(
        Box::pin(parked_keys_need_no_option(fifo)),
        Box::pin(batch_that_only_lacks_the_pause_waits_for_it()),
        Box::pin(overtaken_batch_stops_it()),
    );
}
