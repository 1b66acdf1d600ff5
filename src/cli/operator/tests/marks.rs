//! The rows that `skip` and a file's redrive write without transactions, and when `clean` deletes them
//! (§owed-is-shown). `tests/process/tool` has the commands that meet marks.

use std::path::PathBuf;

use aws_config::SdkConfig;

use super::bank::Bank;
use super::receipts::{fixed, paying};
use super::redrive::settings;
use super::*;
use crate::cli::operator::files::NewFile;
use crate::cli::operator::next_records::blocking_records;
use crate::cli::operator::redrive::{
    HandlingSettings, Marking, Mode, Redrive, RedriveSource, Selection, StoreAccess,
};
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::{receipts, skip};
use crate::handler::HandlerError;

const SOURCES: [&str; 2] = ["orders", "dynamodb:orders"];

/// The records a, b and c of one shard, which were skipped to a file.
struct Skipped {
    site: Site,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Skipped {
    async fn of(stream: &str) -> Self {
        let mut site = Site::named(stream, 1);
        // `skip` moves the shard and issues the receipt in one transaction, whatever the reader's settings are.
        site.context.store = Arc::new(Bank::over(&site.table));
        let shard = site.stream.shards().pop().unwrap();
        for letter in ["a", "b", "c"] {
            site.stream.put(&shard, letter, letter).unwrap();
        }
        let subscription =
            Subscription::new(site.context.stream.clone()).start_at(Position::TrimHorizon);
        let failing = |_: Batch| async { Err::<(), _>(HandlerError::new("a bug")) };
        let broker = Broker::new(site.stream.clone(), TableLink::to(&site.table));
        let broker = broker.clock(site.clock.clone()).subscribe(subscription, failing);
        let _ = broker.run(Run::lasting(secs(60))).await;

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("skipped");
        let context = &site.context;
        let survey = site.survey().await;
        let blockage = survey.blockage(&shard).unwrap().unwrap();
        let next = blocking_records(context, &survey, &shard, &blockage, None, true).await.unwrap();
        let store = SkipStore::CountedFile(NewFile::create(&file).unwrap());
        skip::skip(context, &survey, &blockage, &next, None, store, secs(60)).await.unwrap();
        Self { site, file, _folder: folder }
    }

    async fn redrive(&self, marking: Marking, settings: HandlingSettings) -> Result<(), ToolError> {
        let aws = SdkConfig::builder().build();
        let from = RedriveSource::File(self.file.clone());
        let mut redrive = Redrive::open(
            &self.site.context,
            &self.site.survey().await,
            StoreAccess::new(&aws, &from),
            Selection::default(),
            Mode { marking: Some(marking), ..Mode::default() },
        )?;
        redrive.collect().await?;
        let result = redrive.deliver_all(settings, &mut |_, _| {}).await;
        redrive.close_after(result).await
    }

    /// How many records are owed, and how many rows `clean` would delete.
    async fn owed_and_spent(&self) -> (usize, usize) {
        let spent = receipts::spent(&self.site.context, &self.site.table.keys()).await.unwrap();
        (self.site.owed().await.records(), spent.len())
    }
}

fn accepting() -> HandlingSettings {
    settings(|_: Batch| async {})
}

#[seeded::test]
async fn row_is_spent_14_days_after_its_last_mark() {
    for stream in SOURCES {
        let skipped = Skipped::of(stream).await;
        sleep(20 * DAY).await;
        assert_eq!(skipped.owed_and_spent().await, (3, 0));

        skipped.redrive(Marking::default(), accepting()).await.unwrap();
        sleep(14 * DAY - secs(60)).await;
        assert_eq!(skipped.owed_and_spent().await, (0, 0));
        let again = skipped.redrive(Marking::default(), accepting()).await;
        assert_fails(again, Exit::Refused, "3 marked records in 1 batch");
        sleep(secs(120)).await;
        assert_eq!(skipped.owed_and_spent().await, (0, 1));
    }
}

#[seeded::test]
async fn row_with_marks_stays_while_it_counts_waiting_records() {
    let skipped = Skipped::of("orders").await;
    let only_a = |batch: Batch| async move {
        if batch[0].data == "a" { Ok(()) } else { Err(HandlerError::new("a bug")) }
    };
    let one_by_one = HandlingSettings { batch_size: 1, ..settings(only_a) };
    assert_fails(skipped.redrive(Marking::default(), one_by_one).await, Exit::Failed, "a bug");
    sleep(30 * DAY).await;
    assert_eq!(skipped.owed_and_spent().await, (2, 0));
}

#[seeded::test]
async fn marks_of_a_trial_settle_nothing_and_are_spent_alone() {
    let skipped = Skipped::of("orders").await;
    let trial = Marking { other: Some("a program".into()), ..Marking::default() };
    skipped.redrive(trial, accepting()).await.unwrap();
    assert_eq!(skipped.owed_and_spent().await, (3, 0));
    sleep(15 * DAY).await;
    assert_eq!(skipped.owed_and_spent().await, (3, 1));
}

#[seeded::test]
async fn replay_does_not_settle_a_skipped_file() {
    let skipped = Skipped::of("orders").await;
    skipped.site.reset(&[], HORIZON).await.unwrap();
    assert_eq!(skipped.site.run(Position::TrimHorizon).await, "abc");
    assert_eq!(skipped.owed_and_spent().await, (3, 0));
}

/// The file names no receipt, so a redrive would not be in doubt without the row, and would commit the writes again.
#[seeded::test]
async fn row_stays_if_transactions_have_applied_the_skipped_records() {
    let mut skipped = Skipped::of("orders").await;
    let bank = Bank::over(&skipped.site.table);
    skipped.site.context.store = Arc::new(bank.clone());
    skipped.site.context.is_transactional = true;
    skipped.redrive(Marking::default(), paying(fixed())).await.unwrap();
    sleep(30 * DAY).await;
    assert_eq!(skipped.owed_and_spent().await, (0, 0));

    skipped.redrive(Marking::default(), paying(fixed())).await.unwrap();
    assert_eq!(bank.histogram(), [(1, 3)]);
}
