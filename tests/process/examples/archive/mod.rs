//! `examples/archive` against moto, which enforces the least size of an upload's chunks. DuckDB reads the result.
#![cfg(feature = "cli")]

mod deletion;
mod formats;
mod invalid;
#[path = "../../../../examples/archive/src/main.rs"]
#[allow(dead_code, reason = "its `main` runs as the example")]
mod program;
mod queries;
mod redrive;
mod releases;
mod site;

use leasehold::time::Timestamp;
use leasehold_testkit::proxy::{Error, Gate, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::{until, within};

use self::site::{Site, run};
use crate::moto_destinations::queue;
use crate::processes::{STREAM, TABLE, count, frozen, now_ms, secs, text};

/// Any counted attempt sets records aside.
const NO_RETRIES: (&str, &str) = ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0");

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_exact_after_a_kill_during_a_join() {
    let mut site = Site::open("kill").await;
    // About 13 MB in gzip. Even if a window ends among them, one object needs several chunks.
    site.put(90, 200_000).await;
    site.split().await;
    let small_parts = ("LEASEHOLD_BATCH_SIZE", "5");

    // An upload's first POST starts it, and its second completes it.
    let gate = Gate::new();
    let completion = site.s3_proxy.rule(Rule::on("POST").nth(2).hold_request(&gate));
    let killed = site.reader().envs([small_parts]).spawn().await;
    let _ticket = killed.runtime().queue(Invocation::default().within(secs(600)));
    within("the end of a join", completion.hit(1)).await;
    killed.kill();
    killed.wait().await;

    site.until_leases_expire().await;
    run(&site.reader().envs([small_parts]).spawn().await).await;
    site.assert_exact().await;
    // A multipart object's ETag ends in its number of chunks.
    let objects = site.objects("data/").await;
    let chunks = objects.iter().filter_map(|it| it.e_tag()?.trim_matches('"').split_once('-'));
    assert!(chunks.map(|(_, count)| count.parse::<u32>().unwrap()).max() >= Some(2), "{objects:?}");

    // The killed run's request arrives after all.
    gate.open();
    let unfinished = site.s3.list_multipart_uploads().bucket(&site.bucket);
    until("the late completion", async || {
        unfinished.clone().send().await.unwrap().uploads().is_empty()
    })
    .await;
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_reads_ahead_in_a_join_of_many_parts() {
    let mut site = Site::open("many-parts").await;
    site.until_a_window_has_time().await;
    site.put(101, 10).await;
    site.split().await;
    let gate = Gate::new();
    site.s3_proxy.rule(Rule::on("GET").once().hold_request(&gate));
    let reader = site.reader().env("LEASEHOLD_BATCH_SIZE", "1").spawn().await;
    let next_read = async {
        within("a read beside the held one", site.s3_proxy.reached("GET", 2)).await;
        gate.open();
    };
    tokio::join!(run(&reader), next_read);
    site.assert_exact().await;
}

/// `tests/mutants/archive.txt` numbers the parts, and expects this test to fail.
#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_exact_after_a_frozen_owners_late_write() {
    let mut site = Site::open("frozen").await;
    site.put(3, 10).await;
    let gate = Gate::new();
    let late_write = site.s3_proxy.rule(Rule::on("PUT").once().hold_request(&gate));
    site.s3_proxy.record(true);
    let owner = site.reader().spawn().await;
    let _ticket = owner.runtime().queue(Invocation::default().within(secs(600)));
    within("the owner's first part", late_write.hit(1)).await;
    frozen(&owner).await;

    // The successor's first part has more records than the owner's.
    site.put(3, 10).await;
    site.until_leases_expire().await;
    let successor = site.reader().spawn().await;
    run(&successor).await;
    gate.open();
    until("the late write", async || site.s3_proxy.log()[0].status == Some(200)).await;
    owner.thaw();

    site.split().await;
    until("a finished shard", async || {
        run(&successor).await;
        site.world
            .dynamo
            .rows(TABLE)
            .await
            .values()
            .any(|row| text(row, "checkpoint") == Some("SHARD_END"))
    })
    .await;
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_exact_across_splits() {
    let mut site = Site::open("split").await;
    let reader = site.reader().env("LEASEHOLD_BATCH_SIZE", "4").spawn().await;
    for _ in 0..2 {
        site.put(20, 10).await;
        run(&reader).await;
        site.put(20, 10).await;
        site.split().await;
    }
    run(&reader).await;

    site.assert_exact().await;
    let keys = site.keys("data/").await;
    for shard in 0..3 {
        let name = format!("Z_orders_shardId-{shard:012}-");
        assert!(keys.iter().any(|key| key.contains(&name)), "{keys:?}");
    }
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_uses_no_attempt_in_an_outage_of_s3() {
    let mut site = Site::open("outage").await;
    site.put(10, 10).await;
    site.split().await;
    // Each fault outlasts the SDK's three attempts.
    let faults = [
        Rule::on("PUT").times(3).drop_request(),
        Rule::on("PUT").times(3).answer(Error::new(503, "SlowDown", "Reduce your request rate.")),
        Rule::on("PUT").times(3).drop_reply(),
        Rule::on("GET").times(3).answer(Error::new(500, "InternalError", "Try again.")),
    ];
    let faults = faults.map(|fault| site.s3_proxy.rule(fault));

    let summary = run(&site.reader().envs([NO_RETRIES]).spawn().await).await;
    assert!(faults.iter().all(|fault| fault.hits() == 3));
    assert_eq!(count(&summary, "given_up"), 0);
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_takes_invalid_records_from_a_repeated_redrive_once() {
    let mut site = Site::open("redrive").await;
    // A queue in place of the project's bucket.
    site.on_failure = queue("archive-redrive").await.arn;
    for _ in 0..2 {
        site.put_invalid().await;
        site.put(3, 10).await;
    }
    site.split().await;
    assert_eq!(count(&run(&site.reader().spawn().await).await, "given_up"), 2);
    assert_eq!(site.archived().await, [1, 2, 3, 5, 6, 7]);

    site.tool(&["redrive", "--export", "failed.jsonl"]).await;
    for batch_size in ["100", "1"] {
        site.redrive("failed.jsonl", batch_size).await;
        site.assert_exact().await;
    }
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_rebuilt_from_a_windows_start() {
    let mut site = Site::open("rebuild").await;
    site.window = 2;
    site.put(3, 10).await;
    let start = Timestamp::from_secs((now_ms() / 2000 + 1) * 2);
    until("the next window", async || now_ms() > start.as_millis()).await;
    site.put(3, 10).await;
    site.put_invalid().await;
    site.split().await;
    // A valid and an invalid record follow the window's first, but arrive before its start.
    let late = (start.as_millis() - 2) as f64 / 1000.0;
    site.world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(move |page| {
        for record in page["Records"].as_array_mut().into_iter().flatten() {
            if record["PartitionKey"] == "4" || record["PartitionKey"] == "6" {
                record["ApproximateArrivalTimestamp"] = late.into();
            }
        }
    }));
    // The bug drops the window's first record, so the fix changes its object's name.
    let bug = r#"{"partitionKey":[{"anything-but":["3"]}]}"#;
    run(&site.reader().env("LEASEHOLD_FILTER", bug).spawn().await).await;
    site.tool(&["redrive", "--export", "before.jsonl"]).await;
    site.redrive("before.jsonl", "100").await;
    assert_eq!(site.archived().await, [0, 1, 2, 4, 5, 6]);

    site.tool(&["pause", "--wait"]).await;
    let keys = site.keys("data/").await;
    for (time, reason) in [(start + secs(1), "not the start"), (start - secs(86_400), "expired")] {
        let printed = site.delete_from(&time.to_string(), 1).await;
        assert!(printed.contains(reason), "{printed}");
        assert_eq!(site.keys("data/").await, keys);
    }
    // An object whose first record the stream lacks, as after the retention was raised too late. No record of the
    // stand-in has its shard's starting number.
    let shard = site.world.kinesis.shards(STREAM).await.remove(0);
    let lacking = shard.sequence_number_range().unwrap().starting_sequence_number();
    let (window, _) = keys.last().unwrap().rsplit_once("shardId-").unwrap();
    let expired = format!("{window}{}-{lacking}.json.gz", shard.shard_id());
    site.s3.put_object().bucket(&site.bucket).key(&expired).send().await.unwrap();
    let printed = site.delete_from(&start.to_string(), 1).await;
    assert!(printed.contains(&format!("no longer has the record {lacking}")), "{printed}");
    site.s3.delete_object().bucket(&site.bucket).key(expired).send().await.unwrap();
    assert_eq!(site.keys("data/").await, keys);

    site.delete_from(&start.to_string(), 0).await;
    // A repeat finds no object at the start, so only the earlier object's own end shows that the time is safe.
    site.delete_from(&start.to_string(), 0).await;
    assert_eq!(site.archived().await, [0, 1, 2]);
    site.tool(&["reset", "--to", &start.to_string(), "--rewind-only", "--apply"]).await;
    site.tool(&["resume"]).await;

    // The replay sets the invalid record aside again.
    assert_eq!(count(&run(&site.reader().spawn().await).await, "given_up"), 1);
    site.tool(&["redrive", "--export", "after.jsonl"]).await;
    site.redrive("after.jsonl", "100").await;
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_is_not_rebuilt_from_inside_a_longer_window() {
    let mut site = Site::open("shorter").await;
    site.until_a_window_has_time().await;
    let start = Timestamp::from_secs(now_ms() / 900_000 * 900);
    site.put(3, 10).await;
    site.split().await;
    run(&site.reader().spawn().await).await;
    site.tool(&["pause", "--wait"]).await;

    site.window = 300;
    let keys = site.keys("data/").await;
    for has_metadata in [true, false] {
        if !has_metadata {
            // A stored object may have no metadata.
            let copy = site.s3.copy_object().copy_source(format!("{}/{}", site.bucket, keys[0]));
            let copy = copy.bucket(&site.bucket).key(&keys[0]);
            copy.metadata_directive("REPLACE".into()).send().await.unwrap();
        }
        let printed = site.delete_from(&(start + secs(300)).to_string(), 1).await;
        assert!(printed.contains(&format!("Rebuild from {start}.")), "{printed}");
        // The object's end is a safe time, and leaves it alone.
        site.delete_from(&(start + secs(900)).to_string(), 0).await;
        assert_eq!(site.keys("data/").await, keys);
    }

    site.delete_from(&start.to_string(), 0).await;
    site.tool(&["reset", "--to", &start.to_string(), "--rewind-only", "--apply"]).await;
    site.tool(&["resume"]).await;
    run(&site.reader().spawn().await).await;
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_blocks_on_a_missing_part_until_it_is_rebuilt() {
    let mut site = Site::open("missing").await;
    site.put(3, 10).await;
    let reader = site.reader().envs([NO_RETRIES]).spawn().await;
    run(&reader).await;
    for key in site.keys("parts/").await {
        site.s3.delete_object().bucket(&site.bucket).key(key).send().await.unwrap();
    }
    site.split().await;

    let blocked = reader.runtime().queue(Invocation::default().within(secs(600)));
    assert!(reader.printed("is missing").await, "{}", reader.output());
    until("a blocked shard", async || {
        site.tool(&["status", "--json"]).await.contains("is missing")
    })
    .await;
    let log = reader.output();
    let start = log.split_once("the records from ").unwrap().1.split_once(' ').unwrap().0;

    site.tool(&["pause", "--wait"]).await;
    let _ = within("the end of the blocked run", blocked.outcome).await;
    // The time suits another length too.
    site.window = 720;
    site.delete_from(start, 0).await;
    site.tool(&["reset", "--to", start, "--rewind-only", "--apply"]).await;
    site.tool(&["resume"]).await;
    run(&site.reader().spawn().await).await;
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn archive_writes_nothing_without_windows() {
    let mut site = Site::open("no-windows").await;
    site.window = 0;
    site.put(1, 10).await;
    let reader = site.reader().envs([NO_RETRIES]).spawn().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(600)));

    assert!(reader.printed("set TumblingWindowInSeconds").await, "{}", reader.output());
    assert!(site.keys("").await.is_empty());
}
