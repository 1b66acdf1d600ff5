//! A `run` that is killed after it has given up a batch.

use serde_json::json;

use super::*;

#[tokio::test]
async fn a_file_of_a_killed_run_counts_no_record_twice() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.world.dynamo.create_table("totals", "id", None).await;
    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "totals")]);

    let failing = "echo > called; until test -e fail; do sleep 0.05; done; exit 2";
    let mut killed = laptop.start(&format!("{DRAIN} --retries 0 --on-failure f.jsonl"), failing);
    laptop.written("called").await;
    // The batch reaches the file, but the checkpoint cannot pass it.
    laptop.world.dynamo_proxy.outage(true);
    std::fs::write(laptop.path("fail"), "").unwrap();
    laptop.written("f.jsonl").await;
    killed.child.kill().await.unwrap();
    laptop.world.dynamo_proxy.outage(false);

    let add_one = json!({ "TransactItems": [{ "Update": {
        "TableName": "totals", "Key": { "id": { "S": "all" } },
        "UpdateExpression": "ADD records :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
    }}]});
    let mended = format!("cat >/dev/null; echo '{add_one}'");
    let total = async || {
        let items = laptop.world.dynamo.items("totals").await;
        items[0]["records"].as_n().unwrap().clone()
    };
    // It has to follow the stream, since the killed run's lease must expire first.
    let second = laptop.start(FOLLOW, &mended);
    until("the total", async || !laptop.world.dynamo.items("totals").await.is_empty()).await;
    kill("INT", second.pid());
    second.ends(0).await;
    assert_eq!(total().await, "1");

    let mut redrive = laptop.start("redrive --from f.jsonl --apply", &mended);
    let status = within("the redrive's end", redrive.child.wait()).await.unwrap();
    assert_eq!(total().await, "1", "{}", redrive.texts()[1]);
    assert_eq!(status.code(), Some(5));
    assert_has(&redrive.texts()[1], "0 records applied, 1 in doubt");

    laptop.start("redrive --from f.jsonl --unconfirmed delete --apply", &mended).ends(0).await;
    assert_eq!(total().await, "1");
}
