//! The tool with tumbling windows. `reset`, `skip` and `clean` are tested in `src/operator`.

use aws_sdk_dynamodb::types::AttributeValue;

use super::*;
use crate::processes::put;

const WINDOW: &str = "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS";

#[tokio::test]
async fn commands_account_for_tumbling_windows() {
    let world = world(1).await;
    let tool = Tool::of(&world).with(WINDOW, 900).with("LEASEHOLD_POLL_MS", 200);
    put(&world, b"one").await;
    let mut run = tool.command("run --start-at trim_horizon --no-follow --");
    run.args(["sh", "-c", r#"cat; echo '{"state": {"seen": 1}}'"#]);
    let output = wait::output(run).await;
    assert!(output.status.success(), "{output:?}");
    assert!(
        String::from_utf8(output.stdout).unwrap().contains(r#""isFinalInvokeForWindow":false"#)
    );

    let key = format!("orders:{SHARD}");
    let mut row = world.dynamo.rows(TABLE).await.remove(&key).unwrap();
    let checkpoint = row["checkpoint"].as_s().unwrap().clone();
    let [_, warnings] = tool.run("reset --to latest", 0).await;
    assert!(warnings.contains("DISCARDS the state of open tumbling windows"), "{warnings}");
    assert!(
        warnings.contains("replay them in full, repeat this command with `--to 2"),
        "{warnings}"
    );
    let [_, warnings] = tool.run(&format!("reset --shard {SHARD} --after {checkpoint}"), 0).await;
    assert!(warnings.contains("INSIDE a tumbling window"), "{warnings}");
    let [_, warnings] = tool.run("reset --to trim_horizon", 0).await;
    assert!(!warnings.contains("tumbling window"), "{warnings}");

    assert!(tool.ok("check").await.contains("dynamodb:DeleteItem"));
    let with_function = tool.clone().with("LEASEHOLD_HANDLER", "lambda:totals");
    let saved = tempfile::NamedTempFile::new().unwrap();
    with_function
        .fails(&format!("redrive --from {} --apply", saved.path().display()), 2, "tumbling windows")
        .await;

    let orphan = format!("orders:window/{SHARD}/1000-ab/0");
    world
        .dynamo
        .put_row(TABLE, &orphan, [("state".to_owned(), AttributeValue::S("{}".into()))].into())
        .await;
    row.insert("checkpoint".to_owned(), AttributeValue::S(format!("{checkpoint}0")));
    world.dynamo.put_row(TABLE, &key, row).await;
    let plan = tool.ok("clean").await;
    assert!(plan.contains(&orphan) && plan.contains("the unused window"), "{plan}");
    assert!(world.dynamo.rows(TABLE).await[&key].contains_key("window"));
    tool.ok("clean --apply").await;
    assert!(!world.dynamo.rows(TABLE).await[&key].contains_key("window"));
    assert_eq!(world.dynamo.rows(TABLE).await.len(), 2, "the stream's row and the shard's");
}
