//! What a script learns of a pause that someone else has set.

use super::*;

/// A reader of the streams `orders` and `clicks`.
async fn with_two_streams(world: &World) -> Tool {
    world.kinesis.create_stream("clicks", 1).await;
    Tool::of(world).with("LEASEHOLD_STREAMS", format!("{STREAM},clicks"))
}

#[tokio::test]
async fn pause_warns_of_each_earlier_pause() {
    let world = world(1).await;
    let tool = with_two_streams(&world).await;
    assert_eq!(tool.run("pause orders", 0).await[1], "");

    let [out, warning] = tool.run("pause --wait", 0).await;
    assert!(out.ends_with("Paused orders.\nPaused clicks.\nNo shard is held.\n"), "{out}");
    assert_eq!(
        warning,
        "warning: orders was already paused: if someone else paused it, ask them before you resume\n"
    );
}

#[tokio::test]
async fn check_notes_each_paused_stream() {
    let world = world(1).await;
    let tool = with_two_streams(&world).await;
    let [before, notes] = tool.run("check", 0).await;
    assert_eq!(notes, "");

    tool.ok("pause clicks").await;
    let note = "note: clicks is paused: see `leasehold status`\n";
    assert_eq!(tool.run("check", 0).await, [&before, note]);
}

/// The tests do not require jq. Without it, this one only finds the guard on the page.
#[tokio::test]
async fn documented_guard_passes_only_without_a_pause() {
    let page = include_str!("../../../docs/reference/tool.md");
    let guard = page.lines().find(|line| line.contains("status --json | jq")).unwrap();
    let guard = guard.strip_prefix("leasehold --function orders-reader").unwrap();
    let exit_code = async |tool: &Tool| {
        let mut shell = child::command("sh");
        shell.envs(tool.0.clone());
        shell.args(["-c", &format!("\"$0\" {guard} true"), env!("CARGO_BIN_EXE_leasehold")]);
        wait::output(shell).await.status.code().unwrap()
    };
    let world = world(1).await;
    let tool = with_two_streams(&world).await;
    match exit_code(&tool).await {
        127 => return,
        code => assert_eq!(code, 0),
    }

    assert_eq!(exit_code(&tool.clone().with("LEASEHOLD_TABLE", "lost")).await, 1);
    let partly_readable = tool.clone().with("LEASEHOLD_STREAMS", "orders,lost");
    assert_eq!(exit_code(&partly_readable).await, 1);
    tool.ok("pause orders").await;
    assert_eq!(exit_code(&tool).await, 1);
}
