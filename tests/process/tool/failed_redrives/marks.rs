//! Redrives that meet the marks of a file's earlier redrive, and the commands that their refusals print
//! (§risks-need-consent).

use super::*;

const APPLY: &str = "leasehold redrive --from skipped --apply --out-of-order";

/// Words of the two lines of help.
pub(super) const DELIVER: &str = "if you are not sure";
pub(super) const PASS_OVER: &str = "ALL marked records";

impl Incident {
    /// The batches `[1, 2]` and `[3, 4]` of one shard.
    async fn with_four_records(wrong: &[u64]) -> Self {
        let incident = Self::start(1).await;
        for numbers in [[1, 2], [3, 4]] {
            incident.store(&incident.own_batch(0, &numbers, wrong));
        }
        incident
    }

    /// Asserts that a command stops at a mark before it delivers or deletes anything, and returns its error.
    pub(super) async fn stops(&self, line: &str) -> String {
        let applied = self.applied().await;
        let stored = self.storage().documents.clone();
        let error = self.scripted_in_shell(line, 5).await.error();
        assert!(error.contains(" marked record"), "{line}\n{error}");
        assert_eq!(self.applied().await, applied, "{line}");
        assert_eq!(self.storage().documents, stored, "{line}");
        error
    }

    async fn redrive_an_export(&self) {
        self.scripted_in_shell("leasehold redrive --export exported", 0).await;
        self.scripted_in_shell("leasehold redrive --from exported --apply --out-of-order", 0).await;
    }
}

#[tokio::test]
async fn failed_edit_that_was_continued_is_not_repeated() {
    let incident = Incident::with_four_records(&[2]).await;
    let first = format!("{APPLY} --edit");
    incident.handler.lock().unwrap().is_broken = true;
    let error = incident.scripted_in_shell(&first, 1).await.error();
    incident.end_faults();
    incident.scripted_in_shell(advised(&error, "fix it"), 0).await;

    let refusal = incident.stops(&first).await;
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn queue_or_bucket_does_not_repeat_its_export() {
    for from in [QUEUE, BUCKET, UNPARK] {
        let incident = Incident::with_four_records(&[]).await;
        incident.redrive_an_export().await;
        incident.store(&incident.own_batch(0, &[5], &[]));

        let refusal =
            incident.stops(&format!("leasehold redrive {from} --apply --out-of-order")).await;
        incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3, 4, 5], "{from}");
        assert!(incident.storage().documents.is_empty(), "{from}");
    }
}

#[tokio::test]
async fn program_is_not_repeated_under_another_spelling() {
    let incident = Incident::with_four_records(&[]).await;
    std::fs::write(incident.path("h.sh"), "cat >>events").unwrap();
    incident.scripted_in_shell(&format!("{APPLY} -- sh h.sh"), 0).await;

    let refusal = incident.stops(&format!("{APPLY} -- sh ./h.sh")).await;
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    let mut handled = Handler::default();
    for event in incident.read("events").lines() {
        let _reply = handled.call(&serde_json::from_str(event).unwrap());
    }
    assert_eq!(handled.applied, [1, 2, 3, 4]);
}

#[tokio::test]
async fn copy_of_a_file_is_not_repeated() {
    let incident = Incident::with_four_records(&[]).await;
    incident.scripted_in_shell(APPLY, 0).await;
    incident.scripted_in_shell("cp skipped copy", 0).await;

    let refusal = incident.stops("leasehold redrive --from copy --apply --out-of-order").await;
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn piped_file_is_not_repeated() {
    let incident = Incident::with_four_records(&[]).await;
    let piped = "cat skipped | leasehold redrive --from - --apply --out-of-order";
    incident.scripted_in_shell(piped, 0).await;
    incident.stops(APPLY).await;

    let refusal = incident.stops(piped).await;
    assert!(refusal.contains("pipe the same input"), "{refusal}");
    incident.scripted_in_shell(&format!("cat skipped | {}", advised(&refusal, PASS_OVER)), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn trial_that_swallowed_an_export_loses_nothing() {
    for from in [QUEUE, BUCKET] {
        let incident = Incident::with_four_records(&[]).await;
        incident.fail_calls(|_| Some((0, Reply::ok(json!({})))));
        incident.redrive_an_export().await;
        incident.end_faults();
        assert!(incident.applied().await.is_empty());

        let redrive = format!("leasehold redrive {from} --apply --out-of-order");
        for options in ["--yes", "--yes --keep-going", "--yes --edit"] {
            incident.stops(&format!("{redrive} {options}")).await;
        }
        let refusal = incident.stops(&redrive).await;
        // An empty text matches the first line of help, which users follow.
        incident.scripted_in_shell(advised(&refusal, ""), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3, 4], "{from}");
        assert!(incident.storage().documents.is_empty(), "{from}");
    }
}

#[tokio::test]
async fn dropped_record_can_be_corrected_later() {
    for from in [FILE, QUEUE] {
        let incident = Incident::with_four_records(&[2]).await.editing_with("/?$/d");
        incident.scripted_in_shell(&format!("{APPLY} --edit --yes"), 0).await;
        assert_eq!(incident.applied().await, [1, 3, 4]);

        let incident = incident.editing_with("/: [134]$/d; s/?$//");
        let refusal = incident
            .stops(&format!("leasehold redrive {from} --edit --apply --out-of-order --yes"))
            .await;
        incident.scripted_in_shell(advised(&refusal, DELIVER), 0).await;
        assert_eq!(incident.applied().await, [1, 3, 4, 2], "{from}");
    }
}

#[tokio::test]
async fn batch_that_failed_before_any_delivery_can_be_edited_again() {
    let incident = Incident::with_four_records(&[1]).await.editing_with("/: 2$/d");
    let edit = format!("{APPLY} --edit --yes");
    incident.scripted_in_shell(&edit, 1).await;

    let incident = incident.editing_with("s/?$//");
    incident.scripted_in_shell(&edit, 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn advice_does_not_repeat_the_batches_before_the_mark() {
    let incident = Incident::with_four_records(&[]).await;
    incident.fail_calls(|_| Some((0, Reply::ok(json!({})))));
    incident.scripted_in_shell(&format!("{APPLY} --skip 1"), 0).await;
    incident.end_faults();

    let refusal = incident.stops(APPLY).await;
    incident.scripted_in_shell(advised(&refusal, DELIVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

/// An owner's crash has left the records 2 and 3 in both batches, and the first redrive never reached the second.
#[tokio::test]
async fn unmarked_copies_of_marked_records_are_passed_over_too() {
    for from in [FILE, BUCKET] {
        let incident = Incident::start(1).await;
        for numbers in [[1, 2, 3], [2, 3, 4]] {
            incident.store(&incident.own_batch(0, &numbers, &[]));
        }
        incident.scripted_until_call(APPLY, 1, 1, incident.press_ctrl_c()).await;

        let refusal =
            incident.stops(&format!("leasehold redrive {from} --apply --out-of-order")).await;
        incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3, 4], "{from}");
    }
}

#[tokio::test]
async fn kill_before_a_mark_repeats_only_that_batch() {
    let incident = Incident::with_four_records(&[]).await;
    let second_mark = incident.world.dynamo_proxy.rule(Rule::on("UpdateItem").nth(2).hang());
    let kill = async {
        second_mark.hit(1).await;
        child::kill("KILL", incident.read("pid").trim().parse::<u32>().unwrap());
    };
    // The outer shell turns the signal into an exit code.
    let line = format!(r#"sh -c 'sh -c "echo \$\$ >pid; exec {APPLY}"; exit $?'"#);
    tokio::join!(incident.scripted_in_shell(&line, 137), kill);
    incident.end_faults();

    let refusal = incident.stops(APPLY).await;
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4, 3, 4]);
}

#[tokio::test]
async fn partly_marked_aggregate_delivers_only_its_other_user_records() {
    let incident = Incident::start(1).await;
    incident.store_aggregate(1, &["1", "2", "3"]);
    incident.fail_calls(|numbers| {
        numbers.contains(&2).then(|| (0, Reply::function_error("ValueError", "not yet")))
    });
    incident.scripted_in_shell(&format!("{APPLY} --deaggregate --batch-size 1"), 1).await;
    incident.end_faults();

    let refusal = incident.stops(APPLY).await;
    assert!(refusal.contains("found 1 marked record in"), "{refusal}");
    let unseen = incident
        .scripted_in_shell(&format!("{APPLY} --edit --unconfirmed delete"), 5)
        .await
        .error();
    assert!(unseen.contains("it is a KPL aggregate"), "{unseen}");
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3]);
    assert!(incident.stops(&format!("{APPLY} --deaggregate")).await.contains("found 3 marked"));
}

#[tokio::test]
async fn turning_transactions_on_or_off_repeats_nothing() {
    for (before, after) in [("", "lists"), ("lists", "")] {
        let incident = Incident::with_four_records(&[]).await.with(TABLES, before);
        incident.scripted_in_shell(&format!("{APPLY} --yes --skip 2"), 0).await;

        let incident = incident.with(TABLES, after);
        let refusal = incident.stops(&format!("{APPLY} --yes")).await;
        incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
        let mut applied = incident.applied().await;
        applied.sort_unstable();
        assert_eq!(applied, [1, 2, 3, 4], "from {before:?} to {after:?}");
    }
}

#[tokio::test]
async fn half_finished_batch_of_a_queue_or_bucket_repeats() {
    for from in [QUEUE, BUCKET] {
        let incident = Incident::with_four_records(&[4]).await;
        let error = incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply --out-of-order"), 1)
            .await
            .error();
        incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3, 3, 4], "{from}");
        assert!(incident.world.dynamo.rows(TABLE).await.is_empty(), "{from}");
    }
}

#[tokio::test]
async fn denied_mark_warns_once_and_stops_nothing() {
    let incident = Incident::with_four_records(&[]).await;
    incident.deny_marks();
    incident.scripted_in_shell(APPLY, 0).await;
    let printed = incident.printed();
    assert_eq!(printed.matches("warning: cannot mark").count(), 1, "{printed}");
    assert!(printed.contains("dynamodb:UpdateItem"), "{printed}");
    assert!(printed.contains("again would apply 4 records twice"), "{printed}");
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn mark_survives_a_lost_reply_and_a_shared_row() {
    let incident = Incident::start(1).await;
    for numbers in [[1, 2], [3, 4]] {
        incident.store(&incident.batch(0, &numbers, &[]));
    }
    incident.world.dynamo_proxy.rule(Rule::on("UpdateItem").once().drop_reply());
    incident.scripted_in_shell(APPLY, 0).await;
    assert!(!incident.printed().contains("warning"), "{}", incident.printed());
    assert_eq!(incident.world.dynamo.rows(TABLE).await.len(), 1);
    for line in [1, 2] {
        assert!(incident.stops(&format!("{APPLY} --skip {line}")).await.contains("found 2 marked"));
    }
}
