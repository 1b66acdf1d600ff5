//! An earlier release works on a table that has a function's row (§namespace-change-refused).

use leasehold_testkit::{child, wait};

use super::*;
use crate::processes::{LONG_MARGIN, put};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function and the tool of an earlier release: make upgrade"]
async fn earlier_release_reads_on_and_keeps_the_functions_row() {
    let world = processes::world(1).await;
    let run = async |binary: &str| {
        put(&world, b"record").await;
        let function = world
            .function(binary, STREAM, TABLE)
            .env("LEASEHOLD_HANDLER", "count")
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .envs([LONG_MARGIN]);
        let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
        let summary = function.spawn().await.invoke(once).await.expect("the run succeeds");
        processes::assert_read(&summary, 1);
    };
    let functions_rows = async || {
        let mut rows = world.dynamo.rows(TABLE).await;
        rows.retain(|key, _| key.starts_with("@function:"));
        rows
    };
    run(&processes::binary()).await;
    let before = functions_rows().await;
    assert_eq!(before.len(), 1);

    run(&old_binary("OLD_PROCESSOR")).await;
    for arguments in [["status", "--exit-code"], ["clean", "--apply"]] {
        let mut tool = child::command(old_binary("OLD_TOOL"));
        tool.envs(world.env(STREAM, TABLE)).args(arguments);
        let output = wait::output(tool).await;
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
    assert_eq!(functions_rows().await, before);

    run(&processes::binary()).await;
}
