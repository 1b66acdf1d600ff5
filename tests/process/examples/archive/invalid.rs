//! The page's steps for invalid records.

use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::within;
use serde_json::json;

use super::formats::logs;
use super::site::{Site, example, run};
use crate::processes::{count, secs};

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_keeps_a_large_invalid_record_in_its_bucket() {
    let mut site = Site::open("large-invalid").await;
    let document = |id| json!({ "id": id, "text": "x".repeat(2_000) }).to_string();
    let mut documents = Vec::from_iter((0..500).map(document));
    documents[250].insert_str(0, "oops");
    site.put_with_ids(documents.concat(), 500).await;
    site.split().await;
    assert_eq!(count(&run(&site.reader().spawn().await).await, "given_up"), 1);

    let reads = site.world.kinesis_proxy.count("GetRecords");
    site.tool(&["redrive", "--export", "failed.jsonl"]).await;
    site.redrive("failed.jsonl", "100").await;
    site.assert_exact().await;
    assert_eq!(site.world.kinesis_proxy.count("GetRecords"), reads, "it needs no stream");

    site.tool(&["redrive", "--apply", "--handler", "jsonl:originals.jsonl"]).await;
    assert!(site.keys("leasehold/").await.is_empty());
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn many_invalid_records_are_archived_once_by_a_converting_deployment() {
    let mut site = Site::open("many-invalid").await;
    for id in 0..15 {
        site.put_with_ids(logs("DATA_MESSAGE", [id], "text"), 1).await;
    }
    site.split().await;
    let reader = site.reader().spawn().await;
    let blocked = reader.runtime().queue(Invocation::default().within(secs(600)));
    assert!(reader.printed("10 records in a row were invalid").await, "{}", reader.output());
    reader.terminate();
    let _ = within("the end of the blocked run", blocked.outcome).await;
    site.until_leases_expire().await;

    let converting = example("archive-logs");
    assert_eq!(count(&run(&site.reader_of(&converting).spawn().await).await, "given_up"), 0);
    assert_eq!(site.archived().await, Vec::from_iter(10..15));
    site.tool(&["redrive", "--apply", "--out-of-order", "--runtime", "--", &converting]).await;
    site.assert_exact().await;
    assert!(site.keys("leasehold/").await.is_empty());
}
