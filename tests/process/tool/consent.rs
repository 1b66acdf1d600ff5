//! A command that may lose, double or reorder records asks first, and refuses a script. A harmless one runs in a script
//! (§risks-need-consent).

use std::io::Write;

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};
use leasehold::Aggregate;
use leasehold_testkit::proxy::{Error, Rule};
use serde_json::json;
use tempfile::NamedTempFile;

use super::reader_settings::for_function_at;
use super::typed::block;
use super::*;

const TABLES: &str = "LEASEHOLD_TRANSACTION_TABLES";
const WINDOW: &str = "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS";
const DEAGGREGATE: &str = "LEASEHOLD_DEAGGREGATE";

const REWIND: &str = "reset --to trim_horizon --apply";

impl Tool {
    /// Asserts that a script gets the exit code 5, and changes no row. Returns its standard error.
    async fn refuses_a_script(&self, world: &World, line: &str) -> String {
        let before = world.dynamo.rows(TABLE).await;
        let [_, error] = self.run(line, 5).await;
        assert!(error.contains("warning: ") && error.contains("needs --yes"), "{line}: {error}");
        assert_eq!(world.dynamo.rows(TABLE).await, before, "{line}");
        error
    }

    async fn positions(&self) -> Value {
        serde_json::from_str(&self.ok("positions").await).unwrap()
    }
}

/// A file of positions, and the command that restores it.
fn restoring(positions: &Value) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, positions.to_string()).unwrap();
    let line = format!("reset --restore {} --apply", file.path().display());
    (file, line)
}

/// A deployed reader has handled three records. Returns the three that wait.
async fn half_handled(world: &World) -> Vec<String> {
    assert_eq!(put(world, 3).await, handled(world).await);
    put(world, 3).await
}

#[tokio::test]
async fn scripted_reset_keeps_the_records_and_says_that_the_pause_stays() {
    let world = world(1).await;
    let (tool, waiting) = (Tool::of(&world), half_handled(&world).await);
    let skip = format!("reset --shard 0 --after {}", waiting[1]);
    tool.ok("pause").await;
    assert!(tool.run(&skip, 0).await[1].contains("SKIPS 2 unhandled records"));

    let skip = format!("{skip} --apply");
    let error = tool.refuses_a_script(&world, &skip).await;
    assert!(error.contains("the stream stays PAUSED until `leasehold resume`"), "{error}");
    assert!(tool.declining(&skip).await.screen.contains("stays PAUSED"));

    // A pipe may hold data that happens to look like an answer.
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"y\n").unwrap();
    let mut piped = tokio::process::Command::from(tool.command(&skip));
    let output = within("its end", piped.stdin(reader).kill_on_drop(true).output()).await.unwrap();
    assert_eq!(output.status.code(), Some(5), "{output:?}");

    tool.ok("resume").await;
    assert_eq!(handled(&world).await, waiting);

    // The option is global, so it may come before the command.
    let more = put(&world, 2).await;
    tool.ok(&format!("--yes reset --shard 0 --after {} --apply", more[0])).await;
    assert_eq!(handled(&world).await, more[1..]);
}

#[tokio::test]
async fn script_may_replay_only_without_transactions_or_windows() {
    let world = world(1).await;
    let (tool, all) = (Tool::of(&world), put(&world, 3).await);
    handled(&world).await;
    tool.clone().with(TABLES, "totals").refuses_a_script(&world, REWIND).await;
    tool.clone().with(WINDOW, 60).refuses_a_script(&world, REWIND).await;
    assert!(handled(&world).await.is_empty());

    assert_eq!(tool.run(REWIND, 0).await[1], "");
    assert_eq!(handled(&world).await, all);
}

#[tokio::test]
async fn script_may_undo_a_rewind_only_while_nothing_can_be_lost() {
    let world = world(1).await;
    let (tool, waiting) = (Tool::of(&world), half_handled(&world).await);
    let (_file, undo) = restoring(&tool.positions().await);
    tool.ok(REWIND).await;
    // A run may begin the replay at any moment.
    tool.refuses_a_script(&world, &undo).await;

    tool.ok("pause").await;
    // The operator may have deleted results, or restored tables, for the replay.
    tool.clone().with(WINDOW, 60).refuses_a_script(&world, &undo).await;
    tool.clone().with(TABLES, "totals").refuses_a_script(&world, &undo).await;
    assert_eq!(tool.run(&undo, 0).await[1], "");
    tool.ok("resume").await;
    assert_eq!(handled(&world).await, waiting);

    // A rewind to a record is as harmless to undo.
    tool.ok("pause").await;
    let (_file, undo) = restoring(&tool.positions().await);
    tool.ok(&format!("reset --shard 0 --after {} --apply", waiting[0])).await;
    assert_eq!(tool.run(&undo, 0).await[1], "");

    // A second rewind must not hide that a replay has begun since the positions were saved.
    put(&world, 1).await;
    let (_file, undo) = restoring(&tool.positions().await);
    tool.ok(REWIND).await;
    tool.ok("resume").await;
    assert_eq!(handled(&world).await.len(), 7);
    tool.ok("pause").await;
    tool.ok(REWIND).await;
    assert!(tool.refuses_a_script(&world, &undo).await.contains("CANCELS the replay"));
}

#[tokio::test]
async fn script_may_skip_unless_a_redrive_cannot_repair_that() {
    let (world, folder) = (world(1).await, tempfile::tempdir().unwrap());
    block(&world, b"poison").await;
    let tool = Tool::of(&world);
    let later = put(&world, 1).await;
    let file = folder.path().join("skipped").display().to_string();
    let skip = format!("skip 0 --output {file}");

    let error = tool.clone().with(WINDOW, 60).refuses_a_script(&world, &skip).await;
    assert!(error.contains("the window's result will LACK"), "{error}");

    // The reader sets its filter in code, so the tool cannot apply it.
    let entry = M([("aggregates".to_owned(), S("whole".into()))].into());
    let row = [("consumption".to_owned(), entry), ("filtered".to_owned(), N("1".into()))];
    world.dynamo.put_row(TABLE, STREAM, row.into()).await;
    let variables = json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE });
    let arn = "arn:aws:lambda:us-east-1:123456789012:function:reader";
    let of_function = for_function_at(&world, arn, variables).await;
    let error = of_function.refuses_a_script(&world, &format!("--function reader {skip}")).await;
    assert!(error.contains("the stream is read with a filter"), "{error}");
    world.dynamo.delete_row(TABLE, STREAM).await;

    tool.declining(&skip).await;
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    tool.ok(&skip).await;
    assert_eq!(handled(&world).await, later);
    assert!(tool.ok(&format!("redrive --from {file} --records")).await.contains("poison"));
}

#[tokio::test]
async fn run_leaves_a_deployed_readers_records_unless_it_is_confirmed() {
    const RUN: &str = "run --since trim_horizon --no-follow";
    let world = world(1).await;
    let (tool, waiting) = (Tool::of(&world), half_handled(&world).await);
    let mut by_options = tool.clone();
    by_options.0.retain(|(name, _)| !name.starts_with("LEASEHOLD_"));
    let named = format!("{RUN} --stream {STREAM} --table {TABLE} -- cat");
    for (tool, line) in [
        (&tool, format!("{RUN} -- cat")),
        (&by_options, named),
        // After `--`, both options are the program's.
        (&tool, format!("{RUN} -- sh -c cat --yes --in-memory")),
    ] {
        let error = tool.refuses_a_script(&world, &line).await;
        assert!(error.contains("will not get the records"), "{error}");
        assert!(error.contains("--in-memory before --"), "{error}");
    }

    // Neither a failed look at the row, nor an entry that cannot be understood, is a permission.
    let denial = Rule::on("GetItem").once().answer(Error::denied_dynamo("GetItem"));
    world.dynamo_proxy.rule(denial);
    assert_eq!(tool.run(&format!("{RUN} -- cat"), 4).await[0], "");
    let row = world.dynamo.row(TABLE, STREAM).await.unwrap();
    let mut malformed = row.clone();
    malformed.insert("consumption".to_owned(), S("from a later release".into()));
    world.dynamo.put_row(TABLE, STREAM, malformed).await;
    tool.refuses_a_script(&world, &format!("{RUN} -- cat")).await;
    world.dynamo.put_row(TABLE, STREAM, row).await;

    assert!(tool.ok(&format!("{RUN} --in-memory -- cat")).await.contains(&waiting[2]));
    assert_eq!(handled(&world).await, waiting);

    let taken = put(&world, 1).await;
    assert!(tool.agreeing(&format!("{RUN} -- cat"), 0).await.stdout.contains(&taken[0]));
    assert!(handled(&world).await.is_empty());
}

#[tokio::test]
async fn run_leaves_the_records_of_a_reader_that_is_yet_to_start() {
    const RUN: &str = "run --since trim_horizon --no-follow";
    let play = async |preparation: &str, passed: usize| {
        let world = world(1).await;
        let (tool, all) = (Tool::of(&world), put(&world, 3).await);
        world.dynamo.create_table("kcl", "leaseKey", None).await;
        let lease = [("leaseKey", S(SHARD.into())), ("checkpoint", S(all[0].clone()))];
        let lease = lease.map(|(name, value)| (name.to_owned(), value));
        world.dynamo.put_items("kcl", &[lease.into()]).await;
        tool.ok(&format!("{} --apply --yes", preparation.replace("FIRST", &all[0]))).await;

        let error = tool.refuses_a_script(&world, &format!("{RUN} -- cat")).await;
        assert!(error.contains("the reader that is to start there will not get"), "{error}");
        assert!(tool.ok(&format!("{RUN} --in-memory -- cat")).await.contains(&all[2]));
        assert!(tool.ok(&format!("{RUN} --namespace trial -- cat")).await.contains(&all[2]));
        assert_eq!(handled(&world).await, all[passed..], "{preparation}");
    };
    tokio::join!(
        play("import --from kcl", 1),
        play("reset --shard 0 --after FIRST", 1),
        play("reset --to trim_horizon", 0),
        play("reset --to 2h", 0)
    );
}

#[tokio::test]
async fn run_asks_nothing_about_new_rows_or_its_own() {
    let world = world(1).await;
    let (tool, all) = (Tool::of(&world), put(&world, 1).await);
    let run = "run --since trim_horizon --no-follow -- cat";
    tool.ok("pause").await;
    tool.ok("resume").await;
    assert!(tool.ok(run).await.contains(&all[0]));
    tool.ok(REWIND).await;
    assert!(tool.ok(run).await.contains(&all[0]));
}

#[tokio::test]
async fn run_asks_before_it_commits_beside_a_deployed_reader() {
    let world = world(1).await;
    let tool = Tool::of(&world).with(TABLES, "totals");
    let beside = "run --namespace trial --no-follow -- true";
    assert!(!tool.run(beside, 0).await[1].contains("warning"));

    half_handled(&world).await;
    let error = tool.refuses_a_script(&world, beside).await;
    assert!(error.contains("writes are committed to totals, even for records"), "{error}");
    // Without transactions, another namespace touches nothing of the reader's.
    Tool::of(&world).ok(beside).await;
}

#[tokio::test]
async fn restore_asks_about_an_unknown_field() {
    let world = world(1).await;
    let (tool, waiting) = (Tool::of(&world), half_handled(&world).await);
    let saved = tool.positions().await;
    let mut misspelt = saved.clone();
    let position = misspelt["shards"][SHARD].as_object_mut().unwrap();
    let checkpoint = position.remove("checkpoint").unwrap();
    position.insert("chekpoint".to_owned(), checkpoint);

    let (_file, restore) = restoring(&misspelt);
    let error = tool.refuses_a_script(&world, &restore).await;
    assert!(error.contains("\"chekpoint\"") && error.contains("Correct the field"), "{error}");

    let (_file, restore) = restoring(&saved);
    tool.ok(&restore).await;
    assert_eq!(handled(&world).await, waiting);
}

#[tokio::test]
async fn restore_asks_before_an_aggregate_is_repeated_whole() {
    let world = world(1).await;
    let users = Aggregate::default().user("a", "1").user("b", "2").user("c", "3");
    let aggregate = crate::processes::put(&world, &users.seal()).await;
    let unpacking = Tool::of(&world).with(DEAGGREGATE, true);
    unpacking.ok(&format!("reset --shard 0 --after {aggregate}.0 --apply --yes")).await;
    let (_file, restore) = restoring(&unpacking.positions().await);
    assert_eq!(handled(&world).await.len(), 2);

    let error = Tool::of(&world).with(DEAGGREGATE, false).refuses_a_script(&world, &restore).await;
    assert!(error.contains("delivered whole") && error.contains(DEAGGREGATE), "{error}");

    unpacking.ok(&restore).await;
    assert_eq!(handled(&world).await.len(), 2, "the first user record is not repeated");
}

#[tokio::test]
async fn restore_of_another_tables_file_says_that_it_skips() {
    let world = world(1).await;
    let (tool, all) = (Tool::of(&world), put(&world, 3).await);
    world.dynamo.create_table("other", "lease_key", None).await;
    let other = tool.clone().with("LEASEHOLD_TABLE", "other");
    other.ok("run --since trim_horizon --no-follow -- true").await;
    let mut saved = other.positions().await;
    // This table now looks as it does before the harmless undo of a rewind.
    tool.ok("pause").await;
    tool.ok(REWIND).await;

    let (_file, restore) = restoring(&saved);
    let error = tool.refuses_a_script(&world, &restore).await;
    assert!(error.contains("SKIPS 3 unhandled records") && !error.contains("replay"), "{error}");
    assert!(error.contains("ANOTHER lease table, \"other\""), "{error}");
    other.ok(&restore).await;

    // The file of an earlier release may be from either table.
    assert_eq!(saved.as_object_mut().unwrap().remove("table").unwrap(), "other");
    let (_file, restore) = restoring(&saved);
    let error = tool.refuses_a_script(&world, &restore).await;
    assert!(error.contains("SKIPS 3") && error.contains("does not name its lease"), "{error}");
    other.ok(&restore).await;

    tool.ok("resume").await;
    assert_eq!(handled(&world).await, all);
}

#[tokio::test]
async fn restore_shortens_the_texts_of_a_file() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    half_handled(&world).await;
    let saved = tool.positions().await;
    let long = "x".repeat(1 << 20);
    let changes: [fn(&mut Value, &str); 5] = [
        |file, long| file["table"] = long.into(),
        |file, long| file["stream"] = long.into(),
        |file, long| file["version"] = long.into(),
        |file, long| file["shards"][SHARD][long] = 1.into(),
        |file, long| file["shards"][long] = file["shards"][SHARD].clone(),
    ];
    for change in changes {
        let mut changed = saved.clone();
        change(&mut changed, &long);
        let (_file, restore) = restoring(&changed);
        let printed = wait::output(tool.command(&restore)).await.stderr;
        assert!(printed.len() < 5_000, "{} bytes", printed.len());
        assert!(String::from_utf8(printed).unwrap().contains("xxx"));
    }
}
