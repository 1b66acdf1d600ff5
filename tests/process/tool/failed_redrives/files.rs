//! The file in which a redrive saves the rest of another.

use leasehold::Aggregate;

use super::*;

const APPLY: &str = "leasehold redrive --from skipped --apply --out-of-order";

impl Incident {
    fn kept_files(&self) -> Vec<String> {
        let names = self.folder().read_dir().unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("kept-")).collect()
    }

    pub(super) fn store_aggregate(&self, sequence: u64, users: &[&'static str]) {
        let batch = self.batch(0, &[sequence], &[]);
        let data =
            users.iter().fold(Aggregate::default(), |all, user| all.user("key", *user)).seal();
        self.store(&FailedBatch {
            records: [Record { data, ..batch.records[0].clone() }].into(),
            ..batch
        });
    }
}

#[tokio::test]
async fn second_wrong_record_doubles_nothing() {
    let incident = Incident::start(1).await.editing_with("s/: 2?/: 2/");
    let all = Vec::from_iter(1..=82);
    incident.store(&incident.batch(0, &all, &[2, 42]));
    let original = incident.read("skipped");
    let error = incident.scripted_in_shell(&format!("{APPLY} --edit"), 1).await.error();
    println!("{error}");
    assert!(error.contains("41 records applied, and 41 left in"), "{error}");

    let incident = incident.editing_with("s/?$//");
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!((incident.applied().await, incident.read("skipped")), (all, original));
}

#[tokio::test]
async fn rest_has_the_edits_and_drops_of_the_selected_batches() {
    let incident = Incident::start(2).await.editing_with("s/: 4?/: 4/; /: 3$/d; /: 6$/d");
    for (shard, numbers) in [(0, &[90][..]), (0, &[1, 2, 3, 4]), (1, &[91]), (0, &[5, 6])] {
        incident.store(&incident.batch(shard, numbers, &[2, 4]));
    }
    let error = incident
        .scripted_in_shell(&format!("{APPLY} --edit --yes --skip 1 --shard 0 --json >report"), 1)
        .await
        .error();
    let [kept] = &incident.kept_files()[..] else { panic!("one new file") };
    assert_eq!(
        serde_json::from_str::<Value>(&incident.read("report")).unwrap()["kept_file"],
        *kept
    );
    assert!(incident.read(kept).contains(r#""dropped":["3"]"#));

    let incident = incident.editing_with("s/: 2?/: 2/");
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 4, 5]);
}

#[tokio::test]
async fn rest_keeps_the_order_of_overlapping_batches() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[2, 6], &[]));
    incident.store(&incident.batch(0, &[1, 3, 4], &[3]));
    let error = incident.scripted_in_shell(APPLY, 1).await.error();
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, [1, 3, 4, 2, 6]);
}

#[tokio::test]
async fn rest_of_aggregates_is_unpacked_and_keeps_the_options() {
    let incident = Incident::start(1).await;
    for (sequence, users) in [(1, ["1", "2?"]), (1, ["1", "2?"]), (2, ["3", "4"])] {
        incident.store_aggregate(sequence, &users);
    }
    let error = incident
        .scripted_in_shell(&format!("{APPLY} --deaggregate --batch-size 1"), 1)
        .await
        .error();
    assert!(advised(&error, "correct it").ends_with("--deaggregate --batch-size 1"), "{error}");
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn whole_aggregate_is_unpacked_before_the_editor_is_advised() {
    let incident = Incident::start(1).await;
    incident.store_aggregate(1, &["1?"]);
    let error = incident.scripted_in_shell(APPLY, 1).await.error();
    assert!(!error.contains("--edit"), "{error}");
    let error = incident.scripted_in_shell(advised(&error, "aside"), 1).await.error();
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn pipe_is_continued_from_standard_input() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    incident.handler.lock().unwrap().is_broken = true;
    let error = incident
        .scripted_in_shell(
            "cat skipped | leasehold redrive --from /dev/stdin --apply --out-of-order",
            1,
        )
        .await
        .error();
    assert!(error.contains("pipe the same input") && !error.contains("--edit"), "{error}");
    incident.end_faults();
    incident.scripted_in_shell(&format!("cat skipped | {}", advised(&error, "continue")), 0).await;
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn expired_batch_is_saved_apart_from_the_applied_ones() {
    let incident = Incident::start(1).await;
    let oversized = incident.batch(0, &[1], &[]);
    incident.store_text(without_payload(&oversized));
    incident.store(&incident.batch(0, &[2], &[]));
    let error = incident.scripted_in_shell(&format!("{APPLY} --keep-going"), 1).await.error();
    let error = incident
        .scripted_in_shell(&advised(&error, "continue").replace("--keep-going", ""), 3)
        .await
        .error();
    assert!(error.contains("no other batch is left"), "{error}");
    assert_eq!(incident.applied().await, [2]);
}

#[tokio::test]
async fn keep_going_saves_no_copy_of_an_applied_record() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 2, 3], &[3]));
    incident.store(&incident.batch(0, &[2, 3, 4], &[3]));
    let error = incident
        .scripted_in_shell(&format!("{APPLY} --keep-going --max-failures 1 --kept bad"), 1)
        .await
        .error();
    let command = advised(&error, "continue");
    assert_eq!(
        command,
        "leasehold redrive --from bad --apply --out-of-order --keep-going --max-failures 1"
    );
    incident.scripted_in_shell(&format!("{command} --edit"), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn rest_that_is_too_long_to_edit_is_narrowed_first() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &Vec::from_iter(1..=120), &[2]));
    let error = incident.scripted_in_shell(APPLY, 1).await.error();
    let error = incident.scripted_in_shell(advised(&error, "aside"), 1).await.error();
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, Vec::from_iter([1].into_iter().chain(3..=120).chain([2])));
}

#[tokio::test]
async fn no_file_is_saved_before_the_first_record_or_after_the_last() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[1]));
    incident.store(&incident.batch(0, &[2], &[]));
    let last = format!("{APPLY} --skip 1");
    let error = incident.scripted_until_call(&last, 1, 1, incident.press_ctrl_c()).await.error();
    assert!(error.contains("no record is left") && !error.contains("help:"), "{error}");

    let first = format!("{APPLY} --skip 2");
    assert_eq!(advised(&incident.scripted_in_shell(&first, 1).await.error(), "continue"), first);
    assert!(incident.kept_files().is_empty());
}

#[tokio::test]
async fn rest_that_cannot_be_saved_counts_the_doubles() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 2, 3], &[3]));
    // Even root cannot write to a folder that was removed.
    let line = "sh -c 'mkdir gone && cd gone && rmdir ../gone && leasehold redrive --from - --apply --out-of-order' <skipped";
    let error = incident.scripted_in_shell(line, 1).await.error();
    assert!(error.contains("cannot write") && error.contains("marks of the 2 records"), "{error}");
    assert!(incident.scripted_in_shell(APPLY, 5).await.error().contains("found 2 marked records"));

    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 2, 3], &[3]));
    incident.deny_marks();
    let error = incident.scripted_in_shell(line, 1).await.error();
    assert!(error.contains("cannot write") && error.contains("apply 2 records twice"), "{error}");
    assert!(!error.contains("help:"), "{error}");
}

#[tokio::test]
async fn closed_pipe_is_reported_only_after_records_were_applied() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    let into_closed_pipe = async |options| {
        let mut command = incident.command(&format!("redrive {FILE} {options}"));
        command.stderr(Stdio::piped());
        command.stdout(std::io::pipe().unwrap().1);
        let process = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
        let output = within("its end", process.wait_with_output()).await.unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    };
    let notices = into_closed_pipe("--json").await;
    assert!(!notices.contains("leasehold: "), "{notices}");

    let error = into_closed_pipe("--json --apply --out-of-order").await;
    assert!(error.contains("leasehold: standard output was closed"), "{error}");
    assert!(error.contains("do not repeat this command"), "{error}");
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn success_warns_of_a_second_redrive_that_nothing_would_stop() {
    let warning = "The file is unchanged, so redriving it again would apply 2 records twice.\n";
    for (tables, options, ending) in [
        ("", "--unconfirmed apply", warning),
        ("", "", "The file is unchanged.\n"),
        ("lists", "--unconfirmed apply", "The file is unchanged.\n"),
    ] {
        let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", tables);
        incident.store(&incident.batch(0, &[1, 2], &[]));
        incident.scripted_in_shell(&format!("{APPLY} --yes {options}"), 0).await;
        assert!(incident.printed().ends_with(ending), "{}", incident.printed());
    }
}

#[tokio::test]
async fn success_after_an_edit_warns_of_both_files_if_nothing_would_stop_them() {
    let warning =
        "Redriving either the original or the edited file again would apply 2 records twice.";
    for (tables, is_unprotected) in [("", true), ("", false), ("lists", false)] {
        let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", tables);
        incident.store(&incident.batch(0, &[1, 2], &[2]));
        if is_unprotected {
            incident.deny_marks();
        }
        incident.scripted_in_shell(&format!("{APPLY} --edit --yes"), 0).await;
        let printed = incident.printed();
        assert_eq!(printed.contains(warning), is_unprotected, "{printed}");
    }
}
