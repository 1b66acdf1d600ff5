//! A file that is redriven again without transactions, and which targets share its marks (§risks-need-consent).
//!
//! `failed_redrives/marks.rs` follows the commands that a refusal prints.

mod exports;

use std::os::unix::fs::symlink;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Record;
use leasehold::destination::{FailedBatch, Fit};
use leasehold::time::Timestamp;
use leasehold_testkit::target::Reply;
use serde_json::json;

use super::fixture::{Fixture, wraps_fixture};
use super::redrive::failed;
use super::*;

const APPLY: &str = "redrive --from skipped --apply";
const REFUSAL: &str = " marked record";
const EDITOR_OPENS: &str = "Waiting for the editor";

#[derive(Default)]
struct Handler {
    applied: Vec<u64>,
    /// The number at which a call stops.
    fails_at: Option<u64>,
}

impl Handler {
    fn call(&mut self, event: &Value) -> Reply {
        for record in event["Records"].as_array().unwrap() {
            let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
            let number = String::from_utf8(data).unwrap().parse().unwrap();
            if self.fails_at == Some(number) {
                return Reply::failed_items(&[record["kinesis"]["sequenceNumber"]
                    .as_str()
                    .unwrap()]);
            }
            self.applied.push(number);
        }
        Reply::ok(if event["transactional"] == true {
            json!({ "TransactItems": [] })
        } else {
            json!({})
        })
    }
}

/// A folder whose file `skipped` has the batches `[1, 2]` and `[3, 4]` of two shards. The editor changes 1 to 10.
struct Desk {
    fixture: Fixture,
    handler: Arc<Mutex<Handler>>,
}

wraps_fixture!(Desk);

impl Desk {
    async fn start() -> Self {
        let handler = Arc::<Mutex<Handler>>::default();
        let called = handler.clone();
        let call = move |event: Value| called.lock().unwrap().call(&event);
        let mut fixture = Fixture::with_handler(2, call).await;
        fixture.unset("LEASEHOLD_START_AT");
        fixture.edit_with("s/: 1$/: 10/");

        let desk = Self { fixture, handler };
        desk.save(&[(0, [1, 2]), (1, [3, 4])]);
        desk
    }

    /// Replaces the file `skipped` by these shards' batches.
    fn save(&self, batches: &[(u32, [u64; 2])]) {
        let line = |(shard, numbers): &(u32, [u64; 2])| {
            let batch = failed(&self.world, *shard, numbers);
            let with_payload = |record: &Record| Record {
                data: record.sequence.to_string().into(),
                ..record.clone()
            };
            let batch =
                FailedBatch { records: batch.records.iter().map(with_payload).collect(), ..batch };
            batch.documents(Fit::within(200_000)).next().unwrap().unwrap().json + "\n"
        };
        std::fs::write(self.path("skipped"), String::from_iter(batches.iter().map(line))).unwrap();
    }

    /// The names of the files that the tool has saved with this `prefix`.
    fn saved(&self, prefix: &str) -> Vec<String> {
        let entries = self.folder().read_dir().unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with(prefix) && name.ends_with(".jsonl")).collect()
    }

    /// Asserts that a script is refused before it delivers or edits anything, and returns its standard error.
    async fn refuses_a_script(&self, line: &str) -> String {
        let before = self.applied();
        let printed = self.scripted(line, 5).await.stderr;
        assert!(printed.contains(REFUSAL) && !printed.contains(EDITOR_OPENS), "{line}\n{printed}");
        assert_eq!(self.applied(), before, "{line}");
        printed
    }

    fn fail_at(&self, number: Option<u64>) {
        self.handler.lock().unwrap().fails_at = number;
    }

    fn applied(&self) -> Vec<u64> {
        self.handler.lock().unwrap().applied.clone()
    }
}

#[tokio::test]
async fn second_redrive_stops_under_any_name() {
    let desk = Desk::start().await;
    let original = desk.read("skipped");
    desk.scripted(APPLY, 0).await;
    let printed = desk.refuses_a_script(APPLY).await;
    assert!(printed.contains("found 4 marked records in 2 batches"), "{printed}");
    let row = desk.world.dynamo.rows(TABLE).await.into_values().next().unwrap();
    let marked_at = Timestamp::from_millis(row["marked_at"].as_n().unwrap().parse().unwrap());
    assert!(printed.contains(&format!(" {marked_at}")), "{printed}");

    symlink(desk.path("skipped"), desk.path("link")).unwrap();
    desk.refuses_a_script("redrive --from link --apply").await;
    desk.refuses_a_script(&format!("{APPLY} --handler lambda:worker:live")).await;
    desk.refuses_a_script(&format!("{APPLY} --yes --keep-going")).await;
    let typed = desk.agreeing(APPLY, 5).await;
    assert!(typed.questions.is_empty(), "{typed}");
    assert_eq!(desk.applied(), [1, 2, 3, 4]);

    desk.scripted(&format!("{APPLY} --unconfirmed apply"), 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4, 1, 2, 3, 4]);
    assert_eq!(desk.read("skipped"), original);
    assert!(!desk.path("skipped.redriven").exists());
}

#[tokio::test]
async fn dry_run_shows_the_marks() {
    let desk = Desk::start().await;
    desk.scripted(&format!("{APPLY} --shard 1"), 0).await;
    let dry_run = format!("redrive --from {}", desk.path("skipped").display());
    for options in ["", "--unconfirmed apply"] {
        let plan = desk.scripted(&format!("{dry_run} {options}"), 0).await.stdout;
        let doubts = Vec::from_iter(plan.lines().filter(|line| line.starts_with("in doubt: ")));
        assert!(doubts.len() == 1 && doubts[0].contains("2 records from 3 to 4"), "{plan}");
    }
    let report = desk.scripted(&format!("{dry_run} --json"), 0).await.json();
    assert_eq!(report["batches"][1]["states"][0]["cause"], "marked");
}

#[tokio::test]
async fn edit_marks_both_files_and_stops_before_the_editor_opens() {
    let desk = Desk::start().await;
    desk.scripted(&format!("{APPLY} --edit"), 0).await;
    let edited = desk.saved("edited-");
    for file in ["skipped", &edited[0]] {
        for options in ["--apply", "--edit --apply", "--edit"] {
            desk.refuses_a_script(&format!("redrive --from {file} {options}")).await;
        }
    }
    assert_eq!((desk.applied(), desk.saved("edited-")), (vec![10, 2, 3, 4], edited));
}

#[tokio::test]
async fn edited_file_of_a_dry_run_shares_the_marks() {
    let desk = Desk::start().await;
    desk.scripted(&format!("{APPLY} --shard 1"), 0).await;
    desk.scripted("redrive --from skipped --edit --unconfirmed delete", 0).await;

    let apply = format!("redrive --from {} --apply", desk.saved("edited-")[0]);
    assert!(
        desk.refuses_a_script(&format!("{apply} --shard 1"))
            .await
            .contains("2 marked records in 1")
    );
    desk.scripted(&format!("{apply} --unconfirmed delete"), 0).await;
    assert_eq!(desk.applied(), [3, 4, 10, 2]);
}

#[tokio::test]
async fn all_targets_share_the_marks_if_the_reader_has_no_function() {
    let mut desk = Desk::start().await;
    desk.unset("LEASEHOLD_HANDLER");
    desk.scripted(&format!("{APPLY} -- tee -a events"), 0).await;
    desk.refuses_a_script("redrive --from skipped --edit").await;
    desk.refuses_a_script(&format!("{APPLY} --handler lambda:worker")).await;
    assert_eq!(desk.read("events").lines().count(), 2);
}

#[tokio::test]
async fn edit_of_a_selection_marks_only_its_batches() {
    let desk = Desk::start().await;
    desk.save(&[(1, [3, 4]), (0, [1, 2])]);
    desk.scripted(&format!("{APPLY} --edit --shard 0"), 0).await;
    assert!(desk.refuses_a_script(APPLY).await.contains("2 marked records in 1 batch"));

    desk.scripted(&format!("{APPLY} --skip 2"), 0).await;
    assert_eq!(desk.applied(), [10, 2, 3, 4]);
}

#[tokio::test]
async fn after_a_failure_only_applied_records_are_marked() {
    let desk = Desk::start().await;
    desk.fail_at(Some(1));
    desk.scripted(APPLY, 1).await;
    assert!(desk.world.dynamo.rows(TABLE).await.is_empty());

    desk.fail_at(Some(2));
    desk.scripted(APPLY, 1).await;
    desk.fail_at(None);
    assert!(desk.refuses_a_script(APPLY).await.contains("found 1 marked record in"));

    desk.scripted(&format!("redrive --from {} --apply", desk.saved("kept-")[0]), 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn other_targets_and_other_batches_have_their_own_marks() {
    let desk = Desk::start().await;
    let trials = ["-- tee -a secret", "--handler lambda:first", "--handler lambda:second"];
    for target in trials {
        desk.scripted(&format!("{APPLY} {target}"), 0).await;
    }
    desk.scripted(&format!("{APPLY} --shard 0"), 0).await;
    desk.scripted(&format!("{APPLY} --shard 1"), 0).await;
    desk.refuses_a_script(&format!("{APPLY} -- tee -a other")).await;
    desk.refuses_a_script(&format!("{APPLY} --handler lambda:first:live")).await;
    assert_eq!(desk.read("secret").lines().count(), 2);

    desk.save(&[(0, [5, 6])]);
    desk.scripted(APPLY, 0).await;
    assert_eq!(desk.applied(), [&[1, 2, 3, 4].repeat(3)[..], &[5, 6]].concat());
    assert!(!format!("{:?}", desk.world.dynamo.rows(TABLE).await).contains("secret"));
}

#[tokio::test]
async fn jsonl_neither_writes_nor_reads_marks() {
    let desk = Desk::start().await;
    let copy = format!("{APPLY} --handler jsonl:copy");
    for line in [&copy, APPLY, &copy] {
        desk.scripted(line, 0).await;
    }
    assert_eq!((desk.applied(), desk.read("copy").lines().count()), (vec![1, 2, 3, 4], 8));
}

#[tokio::test]
async fn without_a_lease_table_a_redrive_warns_that_nothing_stops_the_next() {
    let mut desk = Desk::start().await;
    desk.unset("LEASEHOLD_TABLE");
    for _ in 0..2 {
        let printed = desk.scripted(&format!("{APPLY} -- tee -a events"), 0).await.stderr;
        assert!(printed.contains("again would apply 4 records twice"), "{printed}");
    }
    assert_eq!(desk.read("events").lines().count(), 4);
}

#[tokio::test]
async fn transactions_need_no_marks() {
    let mut desk = Desk::start().await;
    desk.set("LEASEHOLD_TRANSACTION_TABLES", "totals");
    // The batches have no receipts, which is a risk of its own.
    let line = format!("{APPLY} --yes");
    desk.scripted(&line, 0).await;
    desk.scripted(&line, 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
    assert!(desk.world.dynamo.rows(TABLE).await.values().all(|row| !row.contains_key("marked")));

    let printed = desk.scripted(&format!("{APPLY} --edit --unconfirmed apply"), 2).await.stderr;
    assert!(printed.contains("with transactions, --edit cannot"), "{printed}");
}

#[tokio::test]
async fn note_of_an_earlier_release_asks_unless_all_batches_are_newer() {
    const WARNING: &str = "may get records TWICE";
    let desk = Desk::start().await;
    let note = desk.path("skipped.redriven");
    let asks = async |line: &str| {
        let printed = desk.scripted(line, 5).await.stderr;
        assert!(printed.contains(WARNING) && !printed.contains(EDITOR_OPENS), "{line}\n{printed}");
    };
    // A note that cannot be read, or that has no time, may be about any batch.
    std::fs::create_dir(&note).unwrap();
    asks(APPLY).await;
    std::fs::remove_dir(&note).unwrap();
    std::fs::write(&note, "cut off").unwrap();
    asks(APPLY).await;

    std::fs::write(&note, "2026-01-31T12:00:00.000Z 0123\n").unwrap();
    symlink(desk.path("skipped"), desk.path("link")).unwrap();
    for line in [APPLY, "redrive --from link --apply", "redrive --from skipped --edit"] {
        asks(line).await;
    }
    assert!(desk.scripted("redrive --from skipped", 0).await.stderr.contains(WARNING));
    assert!(desk.applied().is_empty());

    let one_is_newer = desk.read("skipped").replacen("1970-01-01", "2026-02-01", 1);
    std::fs::write(desk.path("skipped"), one_is_newer).unwrap();
    asks(APPLY).await;
    desk.scripted(&format!("{APPLY} --shard 0"), 0).await;
    desk.scripted(&format!("{APPLY} --shard 1 --yes"), 0).await;
    assert_eq!(desk.applied(), [1, 2, 3, 4]);
}
