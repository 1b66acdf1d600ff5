//! A redrive of only some batches while keys are parked, which can deliver a key's records out of order.

use super::mappings::{EDITOR_OPENS, answer};
use super::*;

const APPLY: &str = "leasehold redrive --apply";
const WARNING: &str = "warning: keys are parked. If --skip or --shard leaves";
const CHILD: &str = "shardId-000000000001";

/// One key's record 2 was given up in shard 0, and its record 3 in a child of that shard.
async fn given_up_across_a_split() -> Incident {
    let incident = Incident::start(1).await;
    incident.world.kinesis.split(STREAM, SHARD).await;
    incident.store(&incident.batch(0, &[2], &[]));
    incident.store(&incident.batch(1, &[3], &[]));
    incident
}

async fn parked_in(shard: &str) -> Incident {
    let incident = given_up_across_a_split().await;
    let parked = [("parked".to_owned(), AttributeValue::Ss(vec!["key".into()]))];
    incident.world.dynamo.put_row(TABLE, &format!("{STREAM}:{shard}"), parked.into()).await;
    incident
}

#[tokio::test]
async fn selection_warns_once_and_a_script_needs_yes() {
    for (shard, options) in [
        (SHARD, format!("{FILE} --skip 1")),
        (SHARD, format!("{QUEUE} --skip 1")),
        (SHARD, format!("{QUEUE} --skip 1 --keep-going")),
        (SHARD, format!("{BUCKET} --shard 1,2")),
        (CHILD, format!("{BUCKET} --shard 1,2")),
    ] {
        let incident = parked_in(shard).await;
        incident.scripted_in_shell(&format!("{APPLY} {options}"), 5).await;
        assert!(incident.applied().await.is_empty());
        incident.scripted_in_shell(&format!("{APPLY} {options} --yes"), 0).await;
        let printed = incident.printed();
        assert_eq!(printed.matches(WARNING).count(), 1, "{options}: {printed}");
        assert!(printed.contains("in that case, leave these options out"), "{printed}");
        assert_eq!(incident.applied().await, [3], "{options}");
    }
}

#[tokio::test]
async fn warning_comes_before_the_editor_opens() {
    let incident = parked_in(SHARD).await.editing_with("s/: 3$/: 30/");
    incident.scripted_in_shell(&format!("{APPLY} {FILE} --skip 1 --edit --yes"), 0).await;
    let printed = incident.printed();
    let (before, after) = printed.split_once(EDITOR_OPENS).unwrap();
    assert!(before.contains(WARNING) && !after.contains(WARNING), "{printed}");
}

#[tokio::test]
async fn export_or_edit_of_a_part_asks() {
    for (command, part) in [("--export copy", "--shard 1"), ("--from skipped --edit", "--skip 1")] {
        let incident = parked_in(SHARD).await.editing_with("s/: 3$/: 30/");
        let files = || std::fs::read_dir(incident.folder()).unwrap().count();
        incident.scripted_in_shell(&format!("leasehold redrive {command} {part}"), 5).await;
        assert!(incident.printed().contains(WARNING), "{}", incident.printed());
        assert_eq!(files(), 1, "only the file of the batches");

        incident.scripted_in_shell(&format!("leasehold redrive {command}"), 0).await;
        let is_edit = command.contains("--edit");
        let file = if is_edit { "edited-*" } else { "copy" };
        incident.scripted_in_shell(&format!("{APPLY} --from {file}"), 0).await;
        assert_eq!(incident.applied().await, [2, if is_edit { 30 } else { 3 }]);
    }
}

#[tokio::test]
async fn unknown_shard_is_refused_and_an_expired_one_is_not() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    incident.store(&incident.batch(5, &[2], &[]));
    let row = [("checkpoint".to_owned(), AttributeValue::S("SHARD_END".into()))];
    incident
        .world
        .dynamo
        .put_row(TABLE, &format!("{STREAM}:shardId-000000000006"), row.into())
        .await;
    for options in ["--apply", "--export copy", QUEUE, FILE] {
        let error = incident
            .scripted_in_shell(&format!("leasehold redrive --shard 0,7 {options}"), 3)
            .await
            .error();
        assert!(error.contains("has no shard shardId-000000000007"), "{error}");
    }
    assert!(incident.applied().await.is_empty() && incident.storage().hidden.is_empty());

    incident.scripted_in_shell(&format!("{APPLY} --out-of-order --shard 0,5,6"), 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
}

#[tokio::test]
async fn whole_redrive_or_dry_run_gives_no_warning() {
    let incident = parked_in(SHARD).await;
    for options in ["--shard 1", "--export copy", "--apply --keep-going"] {
        incident.scripted_in_shell(&format!("leasehold redrive {options}"), 0).await;
        assert!(!incident.printed().contains(WARNING), "{options}: {}", incident.printed());
    }
    assert_eq!(incident.applied().await, [2, 3]);
}

#[tokio::test]
async fn selection_without_parked_keys_gives_no_warning() {
    for options in ["--skip 1", "--shard 1"] {
        let incident = given_up_across_a_split().await;
        incident.scripted_in_shell(&format!("{APPLY} --out-of-order {QUEUE} {options}"), 0).await;
        assert!(!incident.printed().contains(WARNING), "{options}: {}", incident.printed());
        assert_eq!(incident.applied().await, [3]);
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn terminal_asks_before_a_selection() {
    for options in ["--skip 1", "--shard 1,2"] {
        let incident = parked_in(SHARD).await;
        let line = format!("{APPLY} {QUEUE} {options}");
        assert_eq!(answer(&incident, &line, "n\n", async {}).await, Some(5));
        assert!(incident.applied().await.is_empty());
        assert_eq!(incident.storage().documents.len(), 2);

        assert_eq!(answer(&incident, &line, "y\n", async {}).await, Some(0));
        assert_eq!(incident.applied().await, [3]);
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: script")]
async fn yes_answers_the_question() {
    let incident = parked_in(SHARD).await;
    let line = format!("redrive --apply {QUEUE} --skip 1 --yes");
    assert_eq!(incident.tool.typing(&line, "keys are parked", "").await, Some(0));
    assert_eq!(incident.applied().await, [3]);
}

#[tokio::test]
async fn unpark_of_a_standard_queue_advises_a_repair_only_if_keys_are_parked() {
    let refusal = async |incident: Incident| {
        let incident = incident.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
        let refusal = incident.scripted_in_shell(&format!("{APPLY} --unpark"), 2).await.error();
        assert!(incident.applied().await.is_empty());
        refusal
    };
    let parked = refusal(parked_in(SHARD).await).await;
    assert!(parked.contains(&format!("run `leasehold pause --wait`, `{APPLY}`")), "{parked}");

    let unparked = refusal(given_up_across_a_split().await).await;
    let advice = format!("no key is parked, so run `{APPLY}`");
    assert!(unparked.contains(&advice) && !unparked.contains("--release"), "{unparked}");
}
