//! `redrive --unpark` on a bucket with the batches of several shards. Its rules are tested in
//! `src/cli/operator/tests/unpark`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use axum::http::{Method, Uri};
use leasehold_testkit::function::Function;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::redrive::{failed, given_up};
use super::*;
use crate::moto_destinations::bucket;
use crate::processes::{binary, final_output, millis, secs};

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn program_with_a_lock_gets_all_shards_and_json_lists_them_in_order() {
    let (by_default, _) = tokio::join!(
        redrive_to_a_lock("one-script", ""),
        redrive_to_a_lock("four-scripts", "--concurrency 4")
    );
    assert_eq!(by_default, 0);
}

/// Returns how many calls found the lock taken.
async fn redrive_to_a_lock(name: &str, options: &str) -> usize {
    let world = world(4).await;
    let bucket = bucket(name).await;
    let batches =
        Vec::from_iter((0..12).map(|number| failed(&world, number / 3, &[u64::from(number) + 10])));
    let tool = given_up(&world, &bucket.arn, &batches).await.with("PATH", "/usr/bin:/bin");
    let keys = Vec::from_iter(bucket.objects().await.into_iter().map(|object| object.key));

    let folder = tempfile::tempdir().unwrap();
    let mut command =
        tool.command(&format!("redrive --apply --unpark --json {options} -- /bin/sh -c"));
    command
        .arg("mkdir lock && cat >>events && sleep 0.1 && rmdir lock || ! echo >>refused")
        .current_dir(&folder);
    let output = wait::output(command).await;
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let ids =
        report["batches"].as_array().unwrap().iter().map(|batch| batch["id"].as_str().unwrap());
    assert_eq!(Vec::from_iter(ids), keys);
    assert_eq!(std::fs::read_to_string(folder.path().join("events")).unwrap().lines().count(), 12);
    let refused = std::fs::read(folder.path().join("refused")).unwrap_or_default().len();
    assert_eq!(String::from_utf8_lossy(&output.stderr).matches("repeated alone").count(), refused);
    refused
}

type Objects = Arc<Mutex<BTreeMap<String, String>>>;

/// A bucket whose requests take 6 ms, as a single one does in moto. moto serves only about 100 a second in all, so it
/// would measure itself.
async fn serve_bucket(objects: Objects) -> String {
    let answer = move |method: Method, uri: Uri, body: String| async move {
        tokio::time::sleep(millis(6)).await;
        let mut objects = objects.lock().unwrap();
        match (method, uri.path().trim_start_matches("/failed/")) {
            (Method::GET, "") => {
                let keys =
                    objects.keys().map(|key| format!("<Contents><Key>{key}</Key></Contents>"));
                return format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(keys));
            }
            (Method::GET, key) => return objects[key].clone(),
            (Method::PUT, key) => objects.insert(key.to_owned(), body),
            (Method::DELETE, key) => objects.remove(key),
            (method, _) => panic!("an unexpected {method}"),
        };
        String::new()
    };
    serve(axum::Router::new().fallback(answer)).await
}

/// The settings of a stack that parks a key at its first failure, and stores its batches in `objects`.
async fn parking_tool(world: &World, objects: &Objects, target: &Target) -> Tool {
    Tool::of(world)
        .with("AWS_ENDPOINT_URL", serve_bucket(objects.clone()).await)
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:handler")
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::failed")
        .with(BUCKET_OWNER, ACCOUNT)
        .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0)
        .with("LEASEHOLD_PARK_FAILING_KEYS", true)
}

/// A parked key gets a batch a second, and each call takes two.
#[tokio::test]
async fn advised_window_lets_the_repair_catch_up() {
    let world = world(1).await;
    let objects = Objects::default();
    let is_mended = Arc::new(AtomicBool::new(false));
    let handled = Arc::new(Mutex::new(Vec::new()));
    let shared = (is_mended.clone(), handled.clone());
    let target = Target::start(move |event: Value| {
        let (is_mended, handled) = &shared;
        if !is_mended.load(Ordering::SeqCst) {
            return Reply::function_error("ValueError", "a bad release");
        }
        let records = event["Records"].as_array().unwrap().iter();
        let sequences =
            records.map(|it| it["kinesis"]["sequenceNumber"].as_str().unwrap().to_owned());
        handled.lock().unwrap().extend(sequences);
        Reply::ok(json!(null)).after(secs(2))
    })
    .await;
    let tool = parking_tool(&world, &objects, &target).await.with("LEASEHOLD_POLL_MS", 1_000);
    let deploy = async |tool: &Tool| {
        let reader = Function::builder(binary()).envs(tool.0.clone()).spawn().await;
        let ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        (reader, ticket)
    };
    let start_repair = |tool: &Tool| {
        let mut command = tokio::process::Command::from(tool.command("redrive --apply --unpark"));
        command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    };

    let mut written = Vec::new();
    let produce = async {
        for _ in 0..600 {
            written.push(crate::processes::put(&world, b"{}").await);
            tokio::time::sleep(millis(500)).await;
        }
    };
    let repair = async {
        let (reader, _ticket) = deploy(&tool).await;
        wait::until("a backlog", async || objects.lock().unwrap().len() >= 3).await;
        is_mended.store(true, Ordering::SeqCst);
        let mut process = start_repair(&tool);
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let warning = loop {
            let line = within("the warning", lines.next_line()).await.unwrap().unwrap();
            if line.contains("cannot catch up") {
                break line;
            }
        };
        let advice = "press Ctrl-C, run `leasehold --function STACK set --wait MaximumBatchingWindowInSeconds=5` \
                      (without a stack, set LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS), repeat this command, \
                      and then set the window back to 0";
        assert!(warning.ends_with(advice), "{warning}");
        assert!(child::kill("INT", process.id().unwrap()));
        assert_eq!(within("its end", process.wait()).await.unwrap().code(), Some(1));

        final_output(&reader).await;
        let tool = tool
            .clone()
            .with("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", 5)
            .with("LEASEHOLD_TARGET_TIMEOUT_MS", 3_000);
        let _reader = deploy(&tool).await;
        let mut process = start_repair(&tool);
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut printed = Vec::new();
        while let Some(line) = within("a line", lines.next_line()).await.unwrap() {
            printed.push(line);
        }
        assert!(within("its end", process.wait()).await.unwrap().success(), "{printed:#?}");
        printed.join("\n")
    };
    let printed = tokio::select! {
        printed = repair => printed,
        () = produce => panic!("the repair has not ended"),
    };
    println!("{printed}");
    assert!(printed.contains("Released 1 parked key") && !printed.contains("press Ctrl-C"));
    assert!(objects.lock().unwrap().is_empty());
    // A lost lease may store a record twice.
    let mut seen = BTreeSet::new();
    let mut handled = handled.lock().unwrap().clone();
    handled.retain(|sequence| seen.insert(sequence.clone()));
    assert!(written.starts_with(&handled), "{handled:?}");
}

/// Parks so many `keys`, each of which gets a record a second, and repairs them after 10 s.
async fn measure_pause(shards: usize, lanes: usize, keys: usize, call_ms: u64) {
    let world = world(shards).await;
    let objects = Objects::default();
    let is_mended = Arc::new(AtomicBool::new(false));
    let handled = Arc::new(Mutex::new(BTreeMap::<String, Vec<String>>::new()));
    let shared = (is_mended.clone(), handled.clone());
    let target = Target::start(move |event: Value| {
        let (is_mended, handled) = &shared;
        if !is_mended.load(Ordering::SeqCst) {
            return Reply::function_error("ValueError", "a bad release");
        }
        for record in event["Records"].as_array().unwrap() {
            let [key, sequence] = ["partitionKey", "sequenceNumber"]
                .map(|it| record["kinesis"][it].as_str().unwrap().to_owned());
            handled.lock().unwrap().entry(key).or_default().push(sequence);
        }
        Reply::ok(json!(null)).after(millis(call_ms))
    })
    .await;
    let tool = parking_tool(&world, &objects, &target)
        .await
        .with("LEASEHOLD_PARALLELIZATION_FACTOR", lanes);
    let reader = Function::builder(binary()).envs(tool.0.clone()).spawn().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));

    let mut written = BTreeMap::<String, Vec<String>>::new();
    let produce = async {
        let client = world.kinesis.client();
        let entry = |key: usize| {
            PutRecordsRequestEntry::builder()
                .partition_key(key.to_string())
                .data(b"{}".to_vec().into())
                .build()
                .unwrap()
        };
        let mut seconds = tokio::time::interval(secs(1));
        for _ in 0..600 {
            seconds.tick().await;
            let request = client
                .put_records()
                .stream_name(STREAM)
                .set_records(Some((0..keys).map(entry).collect()));
            for (key, put) in request.send().await.unwrap().records.into_iter().enumerate() {
                written.entry(key.to_string()).or_default().push(put.sequence_number.unwrap());
            }
        }
    };
    let repair = async {
        tokio::time::sleep(secs(10)).await;
        is_mended.store(true, Ordering::SeqCst);
        let mut command = tokio::process::Command::from(tool.command("redrive --apply --unpark"));
        let mut process = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let began = Instant::now();
        let mut paused_at = None;
        while let Some(line) = lines.next_line().await.unwrap() {
            paused_at = paused_at.or(line.starts_with("Pausing").then(Instant::now));
            if !line.starts_with("shardId") {
                println!("{:.1?} {line}", began.elapsed());
            }
        }
        assert!(process.wait().await.unwrap().success());
        paused_at.unwrap().elapsed()
    };
    let pause = tokio::select! {
        pause = repair => pause,
        () = produce => panic!("the repair has not ended"),
    };
    println!(
        "{shards} shards, {lanes} lanes, {keys} keys, calls of {call_ms} ms: paused for {pause:.1?}"
    );
    assert!(objects.lock().unwrap().is_empty());
    let handled = handled.lock().unwrap();
    assert!(written.iter().all(|(key, records)| records.starts_with(&handled[key])));
}

#[tokio::test]
#[ignore = "takes a minute: see docs/internals/measurements.md"]
async fn pause_of_the_real_tool() {
    for (shards, lanes, keys, call_ms) in [(1, 1, 8, 50), (8, 1, 32, 150), (4, 10, 80, 50)] {
        Box::pin(measure_pause(shards, lanes, keys, call_ms)).await;
    }
}
