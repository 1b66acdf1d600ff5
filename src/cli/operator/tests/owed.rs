//! Rewinds while given-up batches are stored (§redrive-once, §owed-is-shown). Every count must end as 1.

use std::assert_matches;
use std::ops::Range;

use super::bank::{Bank, COUNTS};
use super::receipts::{fixed, kept_reasons, paying};
use super::*;
use crate::cli::operator::redrive::{HandlingSettings, KeptBecause, Uncertainty, Unconfirmed};
use crate::cli::operator::snapshot::Snapshot;
use crate::cli::operator::{clean, pause, receipts};
use crate::handler::{HandlerError, Writes};
use crate::lease::receipt::rewinds::{Coverage, ReplayStart};
use crate::lease::rows;

const SOURCES: [&str; 2] = ["orders", "dynamodb:orders"];
const HOUR: Duration = Duration::from_secs(3_600);

/// One shard of payments.
struct Payments {
    site: Site,
    bank: Bank,
}

impl Payments {
    fn of(stream: &str) -> Self {
        let mut site = Site::named(stream, 1);
        let bank = Bank::over(&site.table);
        site.context.store = Arc::new(bank.clone());
        Self { site, bank }
    }

    /// Puts one payment a second.
    async fn put(&self, payments: Range<usize>) {
        for payment in payments {
            let shard = self.site.stream.shards().pop().unwrap();
            self.site.stream.put(&shard, "key", payment.to_string()).unwrap();
            sleep(secs(1)).await;
        }
    }

    async fn run(&self, handler: impl Handler) {
        let subscription = Subscription::new(self.site.context.stream.clone())
            .start_at(Position::TrimHorizon)
            .transaction_tables([COUNTS])
            .maximum_retry_attempts(0)
            .on_failure(self.bank.clone());
        self.site.pay(&self.bank, subscription, handler).await;
    }

    async fn give_up(&self, payments: Range<usize>) {
        self.put(payments).await;
        self.run(|_: Batch| async { Err::<Writes, _>(HandlerError::new("a bug")) }).await;
    }

    /// The numbers of delivered, dropped and kept records.
    async fn redrive(&self, unconfirmed: Unconfirmed) -> [usize; 3] {
        let settings = HandlingSettings { unconfirmed, ..paying(fixed()) };
        self.site.repay(self.bank.documents(), settings).await
    }

    async fn doubts(&self) -> Vec<KeptBecause> {
        let documents = self.bank.documents();
        kept_reasons(&self.site.outcomes(documents.path(), paying(fixed()), None).await.unwrap())
    }

    /// The owed records, and those of them that are in doubt.
    async fn owed(&self) -> [usize; 2] {
        let owed = self.site.owed().await;
        [owed.records(), owed.in_doubt()]
    }

    async fn assert_exact(&self, payments: usize) {
        assert_eq!((self.bank.histogram(), self.owed().await), (vec![(1, payments)], [0, 0]));
    }
}

#[seeded::test]
async fn a_rewind_within_a_second_covers_what_the_run_replays() {
    for (stream, replayed) in SOURCES.into_iter().zip([5, 6]) {
        let payments = Payments::of(stream);
        let time = payments.site.clock.wall() + Duration::from_millis(4_100);
        payments.give_up(0..10).await;
        assert_eq!(payments.owed().await, [10, 0]);
        payments.site.reset(&[], ResetTo::Position(Position::AtTimestamp(time))).await.unwrap();
        payments.run(fixed()).await;
        assert_eq!(payments.owed().await, [10, 10]);
        assert_eq!(payments.redrive(Unconfirmed::Keep).await, [10 - replayed, 0, replayed]);
        assert_eq!(payments.redrive(Unconfirmed::Delete).await, [0, 10, 0]);
        payments.assert_exact(10).await;
    }
}

#[seeded::test]
async fn times_that_were_logged_as_typed_are_rounded_too() {
    let payments = Payments::of("dynamodb:orders");
    let context = &payments.site.context;
    let start = ReplayStart::Since(payments.site.clock.wall() + Duration::from_millis(4_100));
    payments.give_up(0..10).await;
    let row = payments.site.survey().await.editable(&id(0)).unwrap();
    receipts::log_rewind(context, &id(0), start, None, &row).await.unwrap();
    assert_eq!(payments.redrive(Unconfirmed::Keep).await, [4, 0, 6]);
}

#[seeded::test]
async fn records_that_expired_before_a_rewind_stay_pending() {
    for stream in SOURCES {
        let payments = Payments::of(stream);
        payments.give_up(0..10).await;
        sleep(30 * HOUR).await;
        payments.give_up(10..20).await;
        payments.site.reset(&[], HORIZON).await.unwrap();
        payments.run(fixed()).await;
        assert_eq!(payments.owed().await, [20, 10]);
        assert_eq!(payments.redrive(Unconfirmed::Delete).await, [10, 10, 0]);
        payments.assert_exact(20).await;
    }
}

#[seeded::test]
async fn records_that_expired_before_a_raised_retention_stay_pending() {
    let payments = Payments::of("orders");
    let start = Position::AtTimestamp(payments.site.clock.wall());
    payments.give_up(0..10).await;
    sleep(30 * HOUR).await;
    payments.give_up(10..20).await;
    payments.site.stream.retain(7 * DAY, false);
    payments.site.reset(&[], ResetTo::Position(start)).await.unwrap();
    payments.run(fixed()).await;
    assert_eq!(payments.redrive(Unconfirmed::Delete).await, [10, 10, 0]);
    payments.assert_exact(20).await;
}

#[seeded::test]
async fn records_that_outlive_the_retention_are_in_doubt() {
    let mut payments = Payments::of("orders");
    // It reports no retention, so the tool assumes a day.
    let Site { stream, context, clock, .. } = &mut payments.site;
    *stream = MemoryStream::new(context.stream.clone(), 1, clock.clone());
    context.source = Arc::new(stream.clone());
    payments.give_up(0..10).await;
    sleep(30 * HOUR).await;
    payments.site.reset(&[], HORIZON).await.unwrap();
    payments.run(fixed()).await;
    assert_eq!(payments.redrive(Unconfirmed::Keep).await, [0, 0, 10]);
    assert_eq!(payments.bank.histogram(), [(1, 10)]);
}

#[seeded::test]
async fn unconfirmed_applies_once_the_shard_has_lost_the_records() {
    for (stream, is_removed) in SOURCES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let payments = Payments::of(stream);
        payments.give_up(0..10).await;
        payments.site.reset(&[], HORIZON).await.unwrap();
        assert_eq!(payments.doubts().await, [KeptBecause::Unconfirmed(Uncertainty::Unread)]);
        assert_eq!(payments.redrive(Unconfirmed::Apply).await, [0, 0, 10]);
        if is_removed {
            payments.site.stream.split(&id(0));
            payments.site.stream.forget(&id(0));
        }
        sleep(30 * HOUR).await;
        let doubts = payments.doubts().await;
        assert_matches!(doubts[..], [KeptBecause::Unconfirmed(Uncertainty::Rewound(_))]);
        assert_eq!(payments.redrive(Unconfirmed::Apply).await, [10, 0, 0]);
        payments.run(fixed()).await;
        payments.assert_exact(10).await;
    }
}

#[seeded::test]
async fn an_expired_record_that_a_blocked_run_holds_is_not_applied() {
    let payments = Payments::of("orders");
    payments.give_up(0..10).await;
    sleep(DAY - secs(55)).await;
    payments.site.reset(&[], HORIZON).await.unwrap();
    let blocked =
        payments.run(|_: Batch| async { Err::<Writes, _>(HandlerError::unavailable("down")) });
    let redrive = async {
        sleep(secs(20)).await;
        payments.redrive(Unconfirmed::Apply).await
    };
    assert_eq!(tokio::join!(blocked, redrive).1, [0, 0, 10]);
}

#[seeded::test]
async fn a_batch_that_a_replay_stored_again_is_applied_once_from_separate_files() {
    for order in [[0, 1], [1, 0]] {
        let payments = Payments::of("orders");
        payments.give_up(0..10).await;
        let first = payments.bank.take_documents();
        payments.site.reset(&[], HORIZON).await.unwrap();
        payments.give_up(10..12).await;
        let files = [first, payments.bank.take_documents()];
        for file in order {
            let settings = HandlingSettings { unconfirmed: Unconfirmed::Apply, ..paying(fixed()) };
            assert_eq!(payments.site.repay(&files[file], settings).await[2], 0);
        }
        payments.assert_exact(12).await;
    }
}

#[seeded::test]
async fn a_plan_finds_the_owed_batches_that_it_covers() {
    let payments = Payments::of("orders");
    let Payments { site, .. } = &payments;
    payments.give_up(0..10).await;
    let coverage = async |after: u64| {
        let to = ResetTo::After(after.into());
        let moves =
            super::super::reset::plan(&site.context, &site.survey().await, &[id(0)], &to).await;
        let owed = site.owed().await;
        Vec::from_iter(owed.covered_by(&moves.unwrap().moves).iter().map(|(_, coverage)| *coverage))
    };
    assert_eq!((coverage(4).await, coverage(10).await), (vec![Coverage::PartOrUnknown], vec![]));

    // A receipt without `range`.
    let keys = site.context.all_keys().await.unwrap();
    let (_, key) = receipts::keys_in(&site.context, &keys).remove(0);
    let removal = [("range", Edit::Remove)];
    rows::update(&*site.table, &key, &Condition::Always, &Change::default(), &removal)
        .await
        .unwrap();
    assert_eq!(coverage(10).await, [Coverage::PartOrUnknown]);
}

#[seeded::test]
async fn clean_keeps_incomplete_receipts_and_rewind_logs() {
    let payments = Payments::of("orders");
    let Payments { site, .. } = &payments;
    payments.give_up(0..10).await;
    site.reset(&[], HORIZON).await.unwrap();
    site.stream.split(&id(0));
    payments.run(fixed()).await;
    site.stream.forget(&id(0));
    sleep(30 * DAY).await;
    let keys = site.table.keys();
    let leftovers = clean::plan(&site.context, &site.survey().await, &keys).await.unwrap();
    assert_eq!(Vec::from_iter(leftovers.into_iter().map(|it| it.key)), [site.key(0)]);
    assert_eq!(receipts::spent(&site.context, &keys).await.unwrap(), []);
    assert_eq!(payments.redrive(Unconfirmed::Delete).await, [0, 10, 0]);
    assert_eq!(receipts::spent(&site.context, &keys).await.unwrap().len(), 1);
}

/// Documents that outlive their redrive add nothing afterwards. tests/process/tool/procedures/backups.rs follows the manual.
#[seeded::test]
async fn a_backup_taken_during_a_pause_is_restored_exactly() {
    for stream in SOURCES {
        let payments = Payments::of(stream);
        let Payments { site, bank } = &payments;
        payments.give_up(0..10).await;
        pause::pause(&site.context).await.unwrap();
        payments.redrive(Unconfirmed::Keep).await;
        // These have arrived, and are not in the backup.
        payments.put(10..20).await;
        let positions = Snapshot::of(&site.context, &site.survey().await, false).unwrap();
        pause::resume(&site.context, false).await.unwrap();
        payments.run(fixed()).await;
        payments.give_up(20..30).await;

        pause::pause(&site.context).await.unwrap();
        payments.redrive(Unconfirmed::Keep).await;
        bank.forget((10..30).map(|payment| payment.to_string()));
        let survey = site.survey().await;
        moves::apply(
            &site.context,
            &survey,
            &positions.moves(&survey).unwrap(),
            Unwritten::default(),
        )
        .await
        .unwrap();
        pause::resume(&site.context, false).await.unwrap();
        payments.run(fixed()).await;
        assert_eq!(payments.redrive(Unconfirmed::Keep).await, [0, 20, 0]);
        payments.assert_exact(30).await;
    }
}
