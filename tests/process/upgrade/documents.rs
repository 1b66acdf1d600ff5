//! An earlier release's tool redrives the failure documents that this release writes.

use leasehold_testkit::{child, wait};

use super::*;
use crate::moto_destinations::bucket;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tool of an earlier release: make upgrade"]
async fn an_older_tool_redrives_new_documents() {
    let (queue, bucket) = tokio::join!(queue("newer-documents"), bucket("newer-documents"));
    for destination in [&queue.arn, &bucket.arn] {
        let world = processes::world(1).await;
        Producer::new(world.kinesis.client(), STREAM).put(3).await;
        let target = Target::start(|_| Reply::function_error("KeyError", "quantity")).await;
        let settings = [
            ("LEASEHOLD_ON_FAILURE", destination.clone()),
            ("AWS_ENDPOINT_URL", Moto::shared().url().to_owned()),
        ];
        let reader =
            world.function(processes::binary(), STREAM, TABLE).envs(settings.clone()).envs([
                ("LEASEHOLD_HANDLER", "lambda:target"),
                ("LEASEHOLD_START_AT", "trim_horizon"),
                ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
                ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
                ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
                processes::LONG_MARGIN,
            ]);
        reader.spawn().await.invoke(Invocation::default().within(secs(900))).await.unwrap();

        let mut redrive = child::command(old_binary("OLD_TOOL"));
        redrive.envs(world.env(STREAM, TABLE)).envs(settings);
        redrive.args(["redrive", "--apply", "--json", "--", "true"]);
        let output = wait::output(redrive).await;
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(report["delivered"], 3, "{report}");
    }
    assert!(queue.bodies().await.is_empty() && bucket.objects().await.is_empty());
}
