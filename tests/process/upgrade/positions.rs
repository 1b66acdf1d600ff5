//! Each release's tool restores the positions that the other saves while a window is open.

use leasehold_testkit::{child, wait};

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tool of an earlier release: make upgrade"]
async fn either_tool_restores_the_others_positions() {
    let old_tool = old_binary("OLD_TOOL");
    let new_tool = env!("CARGO_BIN_EXE_leasehold").into();
    for (saving, restoring) in [(&new_tool, &old_tool), (&old_tool, &new_tool)] {
        let world = processes::world(1).await;
        processes::put(&world, b"one").await;
        let target = Target::start(|_| Reply::ok(json!({ "state": {} }))).await;
        let reader = world.function(processes::binary(), STREAM, TABLE).envs([
            ("LEASEHOLD_HANDLER", "lambda:target"),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900"),
            ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
            ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
            processes::LONG_MARGIN,
        ]);
        reader.spawn().await.invoke(Invocation::default().within(secs(900))).await.unwrap();

        let folder = tempfile::tempdir().unwrap();
        let run = async |tool, line: &str| {
            let mut command = child::command(tool);
            command.envs(world.env(STREAM, TABLE)).current_dir(&folder).args(line.split(' '));
            let output = wait::output(command).await;
            assert!(output.status.success(), "{output:?}");
            output.stdout
        };
        run(saving, "positions --output saved").await;
        let outcome = run(restoring, "reset --restore saved --apply --json").await;
        assert_eq!(serde_json::from_slice::<Value>(&outcome).unwrap()["applied"], true);
    }
}
