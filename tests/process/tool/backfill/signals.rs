//! A second signal during a function's call (§calls-never-overlap).

use leasehold_testkit::proxy::{FaultProxy, Gate};

use super::*;

#[tokio::test]
async fn second_signal_lets_the_batch_end_and_be_counted() {
    let orders = Orders::start(StreamViewType::NewImage, |_| Reply::ok(json!({}))).await;
    orders.fill(vec![AttributeValue::Null(true); 2]).await;
    let lambda = FaultProxy::start(&orders.target.url()).await;
    let gate = Gate::new();
    let call = lambda.rule(Rule::on("Invoke").containing("Records").hold_reply(&gate));
    let mut tool = orders.tool.clone();
    tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    let tool = tool.with("AWS_ENDPOINT_URL_LAMBDA", lambda.url()).with("LEASEHOLD_BATCH_SIZE", 1);

    let mut command = tokio::process::Command::from(tool.command(APPLY_INEXACT));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
    call.hit(1).await;
    // A signal of another kind never counts as a mere repeat.
    for (signal, notice) in
        [("INT", "stopping after"), ("TERM", "waiting for the handler function")]
    {
        child::kill(signal, process.id().unwrap());
        while !within(notice, lines.next_line()).await.unwrap().expect(notice).contains(notice) {}
    }
    gate.open();

    assert_eq!(within("the command's end", process.wait()).await.unwrap().code(), Some(1));
    let status: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
    let backfill = &status["backfill"];
    assert_eq!((&backfill["delivered"], &backfill["heartbeat"]), (&json!(1), &Value::Null));
}
