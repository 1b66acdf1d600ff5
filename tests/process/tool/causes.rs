//! The cause of a failure is the same in `status`, `inspect`, the saved documents and a dry `redrive`.

use std::assert_matches;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_testkit::function::Builder;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;

use super::*;
use crate::moto_destinations::queue;
use crate::processes::{LONG_MARGIN, binary, final_output, secs, set_page_size};

fn reader(world: &World, target: &Target) -> Builder {
    world.function(binary(), STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_BATCH_SIZE", "1"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        LONG_MARGIN,
    ])
}

async fn run_until_blocked(world: &World, reader: Builder) {
    let function = reader.spawn().await;
    let _ticket = function.runtime().queue(Invocation::default().within(secs(900)));
    let is_blocked = async || {
        let row = world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
        row.is_some_and(|row| row.contains_key("blocked"))
    };
    until("a blocked shard", is_blocked).await;
    final_output(&function).await;
}

/// Powertools' batch processor puts the cause after a traceback, and pydantic ends it with a link.
#[tokio::test]
async fn inspect_and_skip_have_the_cause_that_status_has() {
    const CAUSE: &str = "1 validation error for Order quantity   Field required";
    let message = format!(
        "All records failed processing. 1 individual errors logged separately below.\n\nTraceback (most recent \
         call last):\n{}ValidationError: {CAUSE} [type=missing, input_value={{'product': 'tea'}}, input_type=dict]\n    \
         For further information visit https://errors.pydantic.dev/2.12/v/missing",
        "  File \"/var/task/aws_lambda_powertools/utilities/batch/base.py\", line 645, in _process\n".repeat(5)
    );
    let world = world(1).await;
    put(&world, 1).await;
    let target =
        Target::start(move |_: Value| Reply::function_error("BatchProcessingError", &message))
            .await;
    run_until_blocked(&world, reader(&world, &target)).await;

    let tool = Tool::of(&world);
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("skipped.jsonl");
    let skip = format!("skip 0 --output {}", saved.display());
    for line in ["status", "status --json", "inspect 0", &skip] {
        let text = tool.ok(line).await;
        assert!(text.contains(CAUSE), "{line}: {text}");
    }
    let document: Value = serde_json::from_slice(&std::fs::read(saved).unwrap()).unwrap();
    let error = document["leasehold"]["error"].as_str().unwrap();
    assert!(error.contains(CAUSE) && error.contains("the function orders-handler"), "{error}");
}

/// The first batch has used its attempts before the limit is deployed, and gets no further call.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn each_document_has_the_error_and_a_redrive_lists_it_once() {
    let (world, failures) = (world(1).await, queue("one-cause").await);
    put(&world, 30).await;
    let requests = AtomicU64::new(0);
    let target = Target::start(move |_: Value| {
        let message = format!(
            "{}(Service: DynamoDb, Status Code: 400, Request ID: 4KBNVRGD25RG{:040})",
            "The role may not write. ".repeat(12),
            requests.fetch_add(1, Ordering::SeqCst)
        );
        Reply::function_error("software.amazon.awssdk.DynamoDbException", &message)
    });
    let target = target.await;
    run_until_blocked(&world, reader(&world, &target)).await;

    let settings = [
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_ON_FAILURE", &failures.arn),
        ("AWS_ENDPOINT_URL_SQS", Moto::shared().url()),
    ];
    let limited = reader(&world, &target).envs(settings).spawn().await;
    limited.invoke(Invocation::default().within(secs(900))).await.unwrap();

    let tool = settings.into_iter().fold(Tool::of(&world), |tool, (name, it)| tool.with(name, it));
    let plan = tool.ok("redrive").await;
    let errors = Vec::from_iter(plan.lines().filter(|line| line.starts_with("Error of ")));
    assert_matches!(errors[..], [one] if one.starts_with("Error of 30 batches"), "{plan}");
}

/// §parked-keys
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn status_and_inspect_name_the_limit_of_parked_keys() {
    let world = world(1).await;
    let failures = queue("parking-limit").await;
    for key in 0..101 {
        let put = world.kinesis.client().put_record().stream_name(STREAM);
        put.partition_key(key.to_string()).data(b"{}".as_slice().into()).send().await.unwrap();
    }
    set_page_size(&world, 1_000);
    let target = Target::start(|_: Value| Reply::function_error("OSError", "no database")).await;
    let parking = reader(&world, &target).envs([
        ("LEASEHOLD_BATCH_SIZE", "50"),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_PARK_FAILING_KEYS", "true"),
        ("LEASEHOLD_ON_FAILURE", &failures.arn),
        ("AWS_ENDPOINT_URL_SQS", Moto::shared().url()),
    ]);
    run_until_blocked(&world, parking).await;

    let tool = Tool::of(&world);
    for line in ["status", "inspect 0"] {
        let text = tool.run(line, 0).await.concat();
        println!("{text}");
        assert!(text.contains("the limit of 100 parked keys"), "{text}");
        let blames_destination =
            text.replace("no on-failure destination was", "").contains("destination");
        assert!(text.contains("OSError: no database") && !blames_destination, "{text}");
    }
    tool.fails("skip 0 --yes", 5, "no room for more parked keys").await;
}

#[tokio::test]
async fn inspect_names_the_record_that_the_handler_reports() {
    let world = world(1).await;
    let sequences = put(&world, 100).await;
    set_page_size(&world, 1_000);
    let second = sequences[1].clone();
    let target = Target::start(move |_: Value| Reply::failed_items(&[&second])).await;
    run_until_blocked(&world, reader(&world, &target).env("LEASEHOLD_BATCH_SIZE", "100")).await;

    let tool = Tool::of(&world);
    let [shown, note] = tool.run("inspect 0", 0).await;
    assert!(note.contains(&sequences[1]) && note.contains("skip 0 --records 1`"), "{note}");
    assert!(!note.contains("may be the cause"), "{note}");

    let folder = tempfile::tempdir().unwrap();
    let skip = format!("skip 0 --output {}", folder.path().join("skipped.jsonl").display());
    let plan = tool.ok(&format!("{skip} --dry-run")).await;
    assert!(plan.contains(&format!("skips {} records", shown.lines().count() - 2)), "{plan}");
    let text = tool.run(&format!("{skip} --records 1"), 0).await.concat();
    assert!(text.contains("Skipped 1 record") && !text.contains("may be the cause"), "{text}");
    assert_eq!(handled(&world).await, sequences[2..]);
}
