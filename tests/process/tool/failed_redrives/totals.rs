//! The one refusal for all marked records: what it counts, and which risks it names (§risks-need-consent).

use std::collections::BTreeSet;

use leasehold_testkit::moto::Moto;

use super::mappings::EDITOR_OPENS;
use super::marks::{DELIVER, PASS_OVER};
use super::*;
use crate::moto_destinations::queue;
use crate::processes::number;
use crate::tool::redrive::given_up;

const APPLY: &str = "leasehold redrive --from skipped --apply";
const NOTHING_LEFT: &str = "nothing is left to do";
const RISK: &str = "given up with transactions on";

impl Incident {
    /// Stores a batch for each of these `numbers`.
    fn store_each(&self, numbers: impl IntoIterator<Item = u64>) {
        numbers.into_iter().for_each(|number| self.store(&self.own_batch(0, &[number], &[])));
    }

    /// The first and the last time of a mark.
    async fn times_of_marks(&self) -> [Timestamp; 2] {
        let rows = self.world.dynamo.rows(TABLE).await;
        let times = BTreeSet::from_iter(rows.values().filter_map(|row| number(row, "marked_at")));
        [times.first(), times.last()].map(|time| Timestamp::from_millis(*time.unwrap()))
    }
}

fn helps(error: &str) -> Vec<&str> {
    error.lines().filter(|line| line.starts_with("  help: ")).collect()
}

#[tokio::test]
async fn refusal_counts_the_marked_records_of_all_batches() {
    for from in [QUEUE, BUCKET, UNPARK] {
        let incident = Incident::at_rest(1).await;
        incident.store_each(1..=12);
        incident.scripted_in_shell("leasehold redrive --export exported", 0).await;
        incident.scripted_in_shell("leasehold redrive --from exported --apply", 0).await;
        incident.store_each([13]);

        let [first, last] = incident.times_of_marks().await;
        let redrive = format!("leasehold redrive {from} --apply");
        for line in [&format!("{redrive} --edit"), &redrive] {
            let refusal = incident.stops(line).await;
            assert!(refusal.contains("found 12 marked records in 12 batches,"), "{refusal}");
            assert!(refusal.contains(&format!("between {first} and {last}\n")), "{refusal}");
            assert!(!incident.printed().contains(EDITOR_OPENS), "{}", incident.printed());
        }

        let refusal = incident.stops(&redrive).await;
        let advice = helps(&refusal)[0];
        assert!(advice.contains(DELIVER) && advice.contains("OLD values"), "{refusal}");
        incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
        assert_eq!(incident.applied().await, Vec::from_iter(1..=13), "{from}");
        assert!(incident.storage().documents.is_empty(), "{from}");
    }
}

#[tokio::test]
async fn refusal_comes_before_the_unmarked_batches_are_delivered() {
    let incident = Incident::at_rest(1).await;
    incident.store_each(1..=3);
    incident.scripted_in_shell(&format!("{APPLY} --skip 1 --skip 2"), 0).await;

    let refusal = incident.stops(&format!("leasehold redrive {BUCKET} --apply")).await;
    assert!(refusal.contains("found 1 marked record in 1 batch,"), "{refusal}");
    incident.scripted_in_shell(advised(&refusal, DELIVER), 0).await;
    assert_eq!(incident.applied().await, [3, 1, 2, 3]);
}

#[tokio::test]
async fn file_has_nothing_left_only_once_its_kept_file_is_redriven() {
    let incident = Incident::at_rest(1).await;
    // Both batches and the kept file share one row.
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.store(&incident.batch(0, &[3, 4], &[4]));
    let error = incident.scripted_in_shell(APPLY, 1).await.error();
    let refusal = incident.stops(APPLY).await;
    assert!(refusal.contains("found 3 marked records in 2 batches,"), "{refusal}");
    assert!(!refusal.contains(NOTHING_LEFT), "{refusal}");

    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    let refusal = incident.stops(APPLY).await;
    assert!(refusal.contains("found 4 marked records in 2 batches,"), "{refusal}");
    assert!(helps(&refusal)[0].contains(NOTHING_LEFT), "{refusal}");
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn total_of_a_partly_received_queue_is_a_minimum() {
    let incident = Incident::at_rest(1).await;
    incident.store_each(1..=3);
    incident.scripted_in_shell(APPLY, 0).await;
    incident.store_each([4]);
    incident.storage().expiring.insert(1);
    incident.storage().expired = 4;

    let refusal =
        incident.scripted_in_shell(&format!("leasehold redrive {QUEUE} --apply"), 5).await.error();
    assert!(refusal.contains("found at least 3 marked records in 3 batches,"), "{refusal}");
    incident.storage().expired = 0;
    incident.storage().hidden.clear();
    incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

/// The queue shows ten batches at first. Only the last of its twelve has a receipt.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn fifo_queue_stops_at_first_and_at_late_marks_with_a_minimum() {
    let play = async |marked: &[usize], total: &str, delivered: u64| {
        let incident = Incident::at_rest(1).await;
        let mut batches = Vec::new();
        for number in 1..=12 {
            let mut batch = incident.own_batch(0, &[number], &[]);
            if number == 12 {
                batch = incident.with_receipt(batch).await;
            }
            incident.store(&batch);
            batches.push(batch);
        }
        let others = (1..=12).filter(|line| !marked.contains(line));
        let skips = String::from_iter(others.map(|line| format!(" --skip {line}")));
        incident.scripted_in_shell(&format!("{APPLY} --unconfirmed apply{skips}"), 0).await;
        incident.handler.lock().unwrap().applied.clear();

        let queue = queue(&format!("marked-{delivered}.fifo")).await;
        given_up(&incident.world, &queue.arn, &batches).await;
        let incident = incident.with("AWS_ENDPOINT_URL_SQS", Moto::shared().url());
        let refusal = incident
            .scripted_in_shell(&format!("leasehold redrive --from {} --apply", queue.arn), 5)
            .await
            .error();
        assert!(refusal.contains(total), "{refusal}");
        assert_eq!(refusal.contains(RISK), delivered > 0, "{refusal}");
        assert_eq!(incident.applied().await, Vec::from_iter(1..=delivered));

        incident.scripted_in_shell(advised(&refusal, PASS_OVER), 0).await;
        let unmarked = (1..=12).filter(|number| !marked.contains(&(*number as usize)));
        assert_eq!(incident.applied().await, Vec::from_iter(unmarked));
        assert!(queue.bodies().await.is_empty());
    };
    tokio::join!(
        Box::pin(play(&[2, 3, 12], "found at least 2 marked records in 2 batches,", 0)),
        Box::pin(play(&[12], "found at least 1 marked record in 1 batch,", 11))
    );
}

/// In the order of a redrive, an unmarked batch of the first shard comes before the marked batch of the second.
#[tokio::test]
async fn unmarked_batches_with_receipts_can_be_delivered_alone_without_transactions() {
    let play = async |from: &str, tables_of_export: &str| {
        let incident = Incident::at_rest(2).await.with(TABLES, tables_of_export);
        let store = async |shard, number| {
            incident.store(&incident.with_receipt(incident.own_batch(shard, &[number], &[])).await);
        };
        store(0, 1).await;
        store(1, 2).await;
        incident.scripted_in_shell(&format!("{APPLY} --unconfirmed apply"), 0).await;
        store(0, 3).await;
        store(1, 4).await;

        let incident = incident.with(TABLES, "");
        let refusal = incident.stops(&format!("leasehold redrive {from} --apply")).await;
        assert!(refusal.contains("found 2 marked records in 2 batches,"), "{refusal}");
        assert!(refusal.contains(RISK) && refusal.contains("add --function"), "{refusal}");

        let refusal = incident.scripted_in_shell(advised(&refusal, PASS_OVER), 5).await.error();
        assert!(refusal.contains(RISK) && refusal.contains("--unconfirmed apply"), "{refusal}");
        assert_eq!(incident.applied().await, [1, 2]);
        let rest = match from {
            FILE => advised(&refusal, "continue with").replace("delete", "apply"),
            _ => format!("leasehold redrive {from} --apply --unconfirmed apply"),
        };
        incident.scripted_in_shell(&rest, 0).await;
        assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2, 3, 4]));
    };
    for (from, tables) in [(QUEUE, ""), (BUCKET, ""), (FILE, ""), (BUCKET, "lists")] {
        Box::pin(play(from, tables)).await;
    }
}
