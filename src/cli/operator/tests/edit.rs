//! Edits of stored batches (§edit-keeps-identity). The handler adds 1 to the item of each record's text.

use std::path::{Path, PathBuf};

use aws_config::SdkConfig;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::timeout;

use super::bank::{Bank, COUNTS, Fault, text};
use super::receipts::{failing_on, fixed, paying};
use super::redrive::settings;
use super::*;
use crate::cli::operator::failures::failed_batch;
use crate::cli::operator::files::NewFile;
use crate::cli::operator::redrive::{
    Edit, Editable, HandlingSettings, KeepGoing, Redrive, RedriveSource, Selection, StoreAccess,
};
use crate::destination::Fit;
use crate::handler::{HandlerError, Writes};
use crate::record::{Aggregate, Record};

/// One shard, whose records were given up together into the file `original`.
struct Repair {
    site: Site,
    bank: Bank,
    original: PathBuf,
    directory: TempDir,
}

impl Repair {
    /// With transactions and a receipt.
    async fn of<D: AsRef<[u8]>>(payloads: impl IntoIterator<Item = D>) -> Self {
        let mut site = Site::new(1);
        let bank = Bank::over(&site.table);
        site.context.store = Arc::new(bank.clone());
        site.context.is_transactional = true;
        for payload in payloads {
            site.stream.put(&id(0), "key", payload.as_ref().to_vec()).unwrap();
        }
        let subscription = Subscription::new("orders")
            .start_at(Position::TrimHorizon)
            .deaggregate(false)
            .transaction_tables([COUNTS])
            .maximum_retry_attempts(0)
            .on_failure(bank.clone());
        let failing = |_: Batch| async { Err::<Writes, _>(HandlerError::new("a bug")) };
        site.pay(&bank, subscription, failing).await;
        let directory = tempfile::tempdir().unwrap();
        let original = directory.path().join("original");
        std::fs::copy(bank.documents(), &original).unwrap();
        Self { site, bank, original, directory }
    }

    /// Replaces each document of the original file by those that `change` makes of it.
    fn rewrite(&self, change: impl Fn(Value) -> Vec<Value>) {
        let changed = documents(&self.original).into_iter().flat_map(change);
        let lines: Vec<_> = changed.map(|document| document.to_string()).collect();
        std::fs::write(&self.original, lines.join("\n")).unwrap();
    }

    fn remove_receipts(&self) {
        self.rewrite(|mut document| {
            document["leasehold"].as_object_mut().unwrap().remove("receipt");
            vec![document]
        });
    }

    async fn open(&self, path: &Path) -> Redrive<'_> {
        let aws = &SdkConfig::builder().build();
        let from = &RedriveSource::File(path.into());
        let access = StoreAccess::new(aws, from);
        let selection = Selection { includes_mapping: true, ..Selection::default() };
        let survey = self.site.survey().await;
        let mut redrive =
            Redrive::open(&self.site.context, &survey, access, selection, Default::default())
                .unwrap();
        redrive.collect().await.unwrap();
        redrive
    }

    /// The payloads that an editor would get.
    async fn offered(&self, path: &Path) -> Result<Vec<String>, ToolError> {
        let records = self.open(path).await.editable().await?;
        Ok(records.iter().map(|it| text(&it.record)).collect())
    }

    /// Replaces or drops the records with these payloads, and returns the new file.
    async fn edit(&self, path: &Path, changes: &[(&str, Option<&str>)]) -> PathBuf {
        let mut redrive = self.open(path).await;
        let records = redrive.editable().await.unwrap();
        let edit = |(old, new): &(&str, Option<&str>)| {
            let of: &Editable = records.iter().find(|it| text(&it.record) == *old).unwrap();
            Edit { of, corrected: new.map(|new| of.with_data(new.into()).unwrap()) }
        };
        let edited = PathBuf::from(format!("{}-edited", path.display()));
        let edits: Vec<_> = changes.iter().map(edit).collect();
        redrive.save_edited(&edits, NewFile::create(&edited).unwrap()).await.unwrap();
        edited
    }

    /// Each item with its count.
    fn counts(&self) -> String {
        let counts = self.bank.counts().into_iter().map(|(id, count)| format!("{id}={count}"));
        counts.collect::<Vec<_>>().join(" ")
    }
}

fn documents(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

const PAYLOADS: [&str; 4] = ["a", "typo", "junk", "d"];
const CHANGES: [(&str, Option<&str>); 2] = [("typo", Some("b")), ("junk", None)];

#[seeded::test]
async fn after_the_edited_file_the_original_applies_nothing() {
    for has_receipt in [true, false] {
        let repair = Repair::of(PAYLOADS).await;
        if !has_receipt {
            repair.remove_receipts();
        }
        let edited = repair.edit(&repair.original, &CHANGES).await;
        assert_eq!((repair.counts(), repair.site.owed().await.records()), (String::new(), 4));

        assert_eq!(repair.site.repay(&edited, paying(fixed())).await, [3, 1, 0]);
        for file in [&edited, &repair.original] {
            assert_eq!(repair.site.repay(file, paying(fixed())).await, [0, 4, 0]);
            assert_eq!(repair.offered(file).await, Ok(vec![]));
        }
        assert_eq!(repair.counts(), "a=1 b=1 d=1");
        assert_eq!(repair.site.owed().await.records(), if has_receipt { 0 } else { 4 });
    }
}

#[seeded::test]
async fn a_killed_redrive_is_finished_from_either_file() {
    for millis in [5, 15, 25, 35] {
        for edits_again in [false, true] {
            let repair = Repair::of(PAYLOADS).await;
            let mut edited = repair.edit(&repair.original, &CHANGES).await;
            let slowly = HandlingSettings { batch_size: 1, ..paying(fixed()) };
            let killed = timeout(Duration::from_millis(millis), repair.site.repay(&edited, slowly));
            killed.await.unwrap_err();

            if edits_again {
                let left = repair.offered(&repair.original).await.unwrap();
                let is_left = |(old, _): &(&str, _)| left.iter().any(|it| it == old);
                let changes: Vec<_> = CHANGES.into_iter().filter(is_left).collect();
                std::fs::remove_file(&edited).unwrap();
                edited = repair.edit(&repair.original, &changes).await;
            }
            repair.bank.inject(|_| Fault::LostReply);
            repair.site.repay(&edited, paying(fixed())).await;
            assert_eq!(repair.counts(), "a=1 b=1 d=1", "{millis} ms");
            assert_eq!(repair.site.owed().await.records(), 0, "{millis} ms");
        }
    }
}

#[seeded::test]
async fn an_edit_changes_only_the_data() {
    let repair = Repair::of(PAYLOADS).await;
    let edited = repair.edit(&repair.original, &[("typo", Some("b"))]).await;
    let mut expected = documents(&repair.original);
    let payload = expected[0]["payload"].as_str().unwrap();
    expected[0]["payload"] = payload.replace(r#""dHlwbw==""#, r#""Yg==""#).into();
    assert_eq!(documents(&edited), expected);
}

#[seeded::test]
async fn without_transactions_every_copy_is_edited_and_one_is_delivered() {
    let mut repair = Repair::of(PAYLOADS).await;
    repair.site.context.is_transactional = false;
    repair.remove_receipts();
    repair.rewrite(|document| {
        let mut of_mapping = document.clone();
        of_mapping.as_object_mut().unwrap().remove("leasehold");
        vec![of_mapping, document]
    });
    assert_eq!(repair.offered(&repair.original).await.unwrap(), PAYLOADS);
    let edited = repair.edit(&repair.original, &CHANGES).await;

    let delivered = Arc::new(Mutex::new(Vec::new()));
    let noted = delivered.clone();
    let handler = move |batch: Batch| {
        noted.lock().unwrap().extend(batch.iter().map(text));
        std::future::ready(())
    };
    assert_eq!(repair.site.repay(&edited, settings(handler)).await, [3, 5, 0]);
    assert_eq!(*delivered.lock().unwrap(), ["a", "b", "d"]);
}

#[seeded::test]
async fn a_correction_that_fails_is_edited_again_and_the_drop_stays() {
    let repair = Repair::of(PAYLOADS).await;
    let first = repair.edit(&repair.original, &[("typo", Some("worse")), ("junk", None)]).await;
    assert_eq!(repair.offered(&first).await.unwrap(), ["a", "worse", "d"]);

    let keep_going = Some(KeepGoing { max_failures: 5, holds_keys: false });
    let failing = HandlingSettings { keep_going, ..paying(failing_on("worse")) };
    let kept = repair.directory.path().join("kept");
    repair.site.outcomes(&first, failing, Some(&kept)).await.unwrap();
    assert_eq!(repair.offered(&kept).await.unwrap(), ["worse"]);
    assert_eq!(repair.site.owed().await.records(), 1);

    let second = repair.edit(&first, &[("worse", Some("b"))]).await;
    repair.site.repay(second, paying(fixed())).await;
    assert_eq!((&*repair.counts(), repair.site.owed().await.records()), ("a=1 b=1 d=1", 0));
}

#[seeded::test]
async fn a_payload_that_the_document_lacks_is_read_from_the_stream() {
    let repair = Repair::of(["typo"]).await;
    repair.rewrite(|mut document| {
        document.as_object_mut().unwrap().remove("payload");
        vec![document]
    });
    let edited = repair.edit(&repair.original, &[("typo", Some("b"))]).await;
    repair.site.repay(edited, paying(fixed())).await;
    assert_eq!((&*repair.counts(), repair.site.owed().await.records()), ("b=1", 0));
}

#[seeded::test]
async fn user_records_of_one_aggregate_are_edited_one_by_one() {
    let repair = Repair::of(["unused"]).await;
    let user = |(number, data): (u64, &'static str)| Record {
        sub_sequence: Some(number),
        data: data.into(),
        ..crate::handler::testing::plain(1)
    };
    let users = (0..).zip(PAYLOADS).map(user).collect();
    let arn = repair.site.survey().await.description.arn;
    let batch = failed_batch(&repair.site.context, &arn, &id(0), users);
    let document = batch.documents(Fit::within(16_000)).next().unwrap().unwrap();
    std::fs::write(&repair.original, document.json).unwrap();

    let edited = repair.edit(&repair.original, &CHANGES).await;
    repair.site.repay(edited, paying(fixed())).await;
    assert_eq!(repair.counts(), "a=1 b=1 d=1");
}

fn aggregate() -> Vec<u8> {
    Aggregate::default().user("key", "text").seal().to_vec()
}

#[seeded::test]
async fn a_whole_aggregate_is_refused_with_the_reason() {
    let repair = Repair::of([b"text".to_vec(), aggregate()]).await;
    assert_fails(repair.offered(&repair.original).await, Exit::Refused, "KPL aggregate");
}

#[seeded::test]
async fn a_refusal_names_the_batch_to_skip_if_there_are_others() {
    let repair = Repair::of([aggregate()]).await;
    assert!(!repair.offered(&repair.original).await.unwrap_err().to_string().contains("--skip"));
    repair.rewrite(|document| vec![document; 2]);
    assert_fails(repair.offered(&repair.original).await, Exit::Refused, "--skip 1 leaves");
}

#[seeded::test]
async fn a_hundred_records_are_the_most() {
    let numbers = |count| (0..count).map(|number: u32| number.to_string());
    let repair = Repair::of(numbers(100)).await;
    assert_eq!(repair.offered(&repair.original).await.unwrap().len(), 100);
    let repair = Repair::of(numbers(101)).await;
    let refusal = "more than 100 records; `--apply --keep-going` without --edit";
    assert_fails(repair.offered(&repair.original).await, Exit::Refused, refusal);
}

#[seeded::test]
async fn a_rewind_puts_edited_records_in_doubt_too() {
    let repair = Repair::of(PAYLOADS).await;
    let edited = repair.edit(&repair.original, &CHANGES).await;
    repair.site.reset(&[], HORIZON).await.unwrap();
    assert_fails(repair.offered(&repair.original).await, Exit::Refused, "in doubt");
    assert_eq!(repair.site.repay(edited, paying(fixed())).await, [0, 1, 3]);
}
