//! An earlier release works on a table that has a function's row (§namespace-change-refused), and on a stream's row that
//! has `feeds` (§other-table-refused).

use leasehold_testkit::{child, wait};

use super::*;
use crate::processes::{LONG_MARGIN, put};

/// Puts one record, which a run of this `binary` must read.
async fn run(world: &World, binary: &str) {
    put(world, b"record").await;
    let function = world
        .function(binary, STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .envs([LONG_MARGIN]);
    let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
    let summary = function.spawn().await.invoke(once).await.expect("the run succeeds");
    processes::assert_read(&summary, 1);
}

/// Runs the earlier tool, which must succeed without a warning.
async fn run_old_tool(world: &World, line: &str) {
    let mut tool = child::command(old_binary("OLD_TOOL"));
    tool.envs(world.env(STREAM, TABLE)).args(line.split(' '));
    let output = wait::output(tool).await;
    let has_warned = String::from_utf8_lossy(&output.stderr).contains("warning");
    assert!(output.status.success() && !has_warned, "{line}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function and the tool of an earlier release: make upgrade"]
async fn earlier_release_reads_on_and_keeps_the_functions_row() {
    let world = processes::world(1).await;
    let functions_rows = async || {
        let mut rows = world.dynamo.rows(TABLE).await;
        rows.retain(|key, _| key.starts_with("@function:"));
        rows
    };
    run(&world, &processes::binary()).await;
    let before = functions_rows().await;
    assert_eq!(before.len(), 1);

    run(&world, &old_binary("OLD_PROCESSOR")).await;
    for line in ["status --exit-code", "clean --apply"] {
        run_old_tool(&world, line).await;
    }
    assert_eq!(functions_rows().await, before);

    run(&world, &processes::binary()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function and the tool of an earlier release: make upgrade"]
async fn earlier_release_reads_on_and_keeps_feeds() {
    let world = processes::world(1).await;
    let feeds = async || world.dynamo.row(TABLE, STREAM).await.unwrap().remove("feeds");
    run(&world, &processes::binary()).await;
    let before = feeds().await;
    assert!(before.is_some());

    for line in ["status --exit-code", "pause --wait", "positions", "resume", "clean --apply"] {
        run_old_tool(&world, line).await;
    }
    run(&world, &old_binary("OLD_PROCESSOR")).await;
    assert_eq!(feeds().await, before);

    run(&world, &processes::binary()).await;
}
