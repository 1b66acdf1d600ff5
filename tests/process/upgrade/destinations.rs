//! An earlier release works on a table that has earlier destinations (§earlier-destination-counts), and an export's note.

use leasehold_testkit::{child, wait};

use super::*;
use crate::processes::{LONG_MARGIN, put};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function and the tool of an earlier release: make upgrade"]
async fn earlier_release_reads_on_and_keeps_the_destinations_and_the_note() {
    let world = processes::world(1).await;
    let target = Target::start(|_| Reply::function_error("KeyError", "'total'")).await;
    let first = queue("upgrade-first-destination").await;
    let second = queue("upgrade-second-destination").await;
    let settings = |queue: &Queue| {
        [
            ("LEASEHOLD_HANDLER", "lambda:target".to_owned()),
            ("LEASEHOLD_START_AT", "trim_horizon".to_owned()),
            ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0".to_owned()),
            ("LEASEHOLD_ON_FAILURE", queue.arn.clone()),
            ("AWS_ENDPOINT_URL_LAMBDA", target.url()),
            ("AWS_ENDPOINT_URL_SQS", Moto::shared().url().to_owned()),
        ]
    };
    let give_up = async |binary: &str, queue: &Queue| {
        let sequence = put(&world, b"record").await;
        let function = world.function(binary, STREAM, TABLE).envs(settings(queue));
        let function = function.envs([LONG_MARGIN]).spawn().await;
        let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
        function.invoke(once).await.expect("the run succeeds");
        sequence
    };
    let run_tool = async |binary: &str, arguments: &[&str]| {
        let mut tool = child::command(binary);
        tool.envs(world.env(STREAM, TABLE)).envs(settings(&second)).args(arguments);
        let output = wait::output(tool).await;
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    };
    let new_attributes = async || {
        let rows = world.dynamo.rows(TABLE).await.into_values();
        let is_new = |name: &str| name.ends_with("on_failure") || name == "exported_at";
        BTreeMap::from_iter(rows.flatten().filter(|(name, _)| is_new(name)))
    };

    give_up(&processes::binary(), &first).await;
    give_up(&processes::binary(), &second).await;
    run_tool(env!("CARGO_BIN_EXE_leasehold"), &["redrive", "--export", "-"]).await;
    let before = new_attributes().await;
    assert_eq!(before.len(), 3, "{before:?}");

    let sequence = give_up(&old_binary("OLD_PROCESSOR"), &second).await;
    run_tool(&old_binary("OLD_TOOL"), &["status"]).await;
    run_tool(&old_binary("OLD_TOOL"), &["clean", "--apply"]).await;
    assert_eq!(new_attributes().await, before);
    assert!(second.bodies().await.concat().contains(&sequence));
}
