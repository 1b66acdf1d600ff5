//! Seeded histories in which an operator repairs at random, beside runs that crash and a table that loses and delays
//! requests. The oracle is the totals: no payment ever counts twice, and in the end each counts once (§redrive-once).
//! Whenever the stream is at rest, the receipts must owe exactly the payments that are passed and not counted.
//! In a third of the histories, every batch also writes an item on a version, which another application writes too.
//! The handler has outages, and in two fifths of the histories its replies to large batches are oversized.
//! In three of seven, it declares its bad payments invalid. Some of its calls in runs hang until their timeout.
//!
//! `SEED=17` replays one history, and `FROM=1000 SEEDS=5000` plays a range.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicI64;

use fastrand::Rng;
use tokio::time::{Instant, timeout};

use super::bank::{Bank, COUNTS, Fault, increments, text};
use super::redrive::{settings, totals};
use super::*;
use crate::cli::operator::next_records::blocking_records;
use crate::cli::operator::redrive::{HandlingSettings, KeepGoing, Unconfirmed};
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::{clean, leases, pause, receipts, skip};
use crate::destination::AnyDestination;
use crate::handler::{HandlerError, WritesFault};
use crate::lease::Checkpoint;
use crate::lineage::Rows;
use crate::record::Aggregate;
use crate::subscription::transactions::TransactionSettings;

const SHARDS: usize = 2;
const ACTIONS: usize = 12;

/// Longer than any request is delayed.
const SETTLED: Duration = Duration::from_secs(6);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// What a set of histories must have seen, so that the oracle is known to have had work.
const SIGHTS: [&str; 18] = [
    "skipped",
    "redriven",
    "redrive killed",
    "repeats dropped",
    "records kept",
    "released",
    "cleaned",
    "rewound",
    "rewound within a second",
    "rewound past an expired batch",
    "deleted in doubt",
    "owed exactly",
    "conflict",
    "lost race",
    "outage",
    "oversized reply",
    "given up as invalid",
    "hanging call",
];

/// A record, and the ids of its payments.
#[derive(Clone)]
struct Put {
    shard: usize,
    sequence: SequenceNumber,
    arrived_at: Timestamp,
    is_expired: bool,
    payments: Vec<String>,
}

struct History {
    site: Site,
    bank: Bank,
    random: Mutex<Rng>,
    subscription: Subscription,
    shares_item: bool,
    /// A call with more records exceeds a limit.
    most_records: usize,
    declares_invalid: bool,
    /// Until this is set, the handler fails on payments whose id begins with `bad`, and sometimes on others.
    is_fixed: Arc<AtomicBool>,
    puts: Mutex<Vec<Put>>,
    /// How far the clock has jumped.
    days: AtomicI64,
    sights: Arc<Mutex<BTreeSet<&'static str>>>,
}

/// How many of a record's payments its shard's position has passed.
fn passed_payments(survey: &Survey, put: &Put) -> usize {
    let Some(row) = survey.row(&id(put.shard)) else { return 0 };
    let is_passed = match &row.checkpoint {
        Some(checkpoint) => Checkpoint::At(put.sequence.clone()) <= *checkpoint,
        None => row.start_at.is_some_and(|start| put.arrived_at < start),
    };
    let partial = row.progress().partial.filter(|partial| partial.sequence == put.sequence);
    match is_passed || put.is_expired {
        true => put.payments.len(),
        false => partial.map_or(0, |partial| partial.done as usize),
    }
}

impl History {
    fn new(seed: u64) -> Self {
        crate::seed_thread(seed);
        let stream = if seed.is_multiple_of(2) { "orders" } else { "dynamodb:orders" };
        let mut site = Site::named(stream, SHARDS);
        let mut random = Rng::with_seed(seed);
        let bank = Bank::over(&site.table);
        let mut faults = random.fork();
        site.context.store = Arc::new(bank.clone());
        bank.inject(move |_| match faults.u8(0..40) {
            0..4 => Fault::LostReply,
            4 => Fault::Hang,
            5..7 => Fault::Late(Duration::from_millis(faults.u64(0..5_500))),
            _ => Fault::None,
        });
        let subscription =
            Subscription::new(stream).start_at(Position::TrimHorizon).transaction_tables([COUNTS]);
        let subscription =
            subscription.batch_size(random.usize(1..8)).bisect_batch_on_error(random.bool());
        let mut subscription = match random.u8(0..3) {
            0 => subscription,
            retries => {
                subscription.maximum_retry_attempts((retries - 1).into()).on_failure(bank.clone())
            }
        };
        subscription.read.call_timeout = Some(CALL_TIMEOUT);
        let (is_fixed, puts, days, sights) = Default::default();
        let shares_item = seed % 3 == 1;
        Self {
            site,
            bank,
            random: random.into(),
            subscription,
            shares_item,
            most_records: if seed % 5 < 2 { 2 } else { usize::MAX },
            declares_invalid: seed % 7 % 2 == 1,
            is_fixed,
            puts,
            days,
            sights,
        }
    }

    fn below(&self, end: u64) -> u64 {
        self.random.lock().unwrap().u64(0..end)
    }

    fn see(&self, sight: &'static str, has_happened: bool) {
        self.sights.lock().unwrap().extend(has_happened.then_some(sight));
    }

    fn handler(&self) -> impl Handler + use<> {
        let is_fixed = self.is_fixed.clone();
        let random = Mutex::new(self.random.lock().unwrap().fork());
        let shared = self.shares_item.then(|| self.bank.clone());
        let most_records = self.most_records;
        let declares_invalid = self.declares_invalid;
        let sights = self.sights.clone();
        let down_until = Mutex::new(Instant::now());
        move |batch: Batch| {
            let writes = match &shared {
                Some(bank) => bank.versioned_increments(&batch),
                None => increments(&batch),
            };
            let mut random = random.lock().unwrap();
            let luck = random.u8(0..20);
            let takes = random.u64(0..400);
            let is_bad = batch.iter().any(|record| text(record).starts_with("bad"));
            let is_fixed = is_fixed.load(Ordering::SeqCst);
            let mut down_until = down_until.lock().unwrap();
            if luck == 1 && !is_fixed {
                *down_until = Instant::now() + Duration::from_millis(20 * takes);
            }
            let result = if Instant::now() < *down_until {
                sights.lock().unwrap().insert("outage");
                Err(HandlerError::unavailable("the database is down"))
            } else if batch.len() > most_records {
                sights.lock().unwrap().insert("oversized reply");
                Err(HandlerError::new("too large").with_fault(WritesFault::Oversized))
            } else if is_bad && declares_invalid && !is_fixed {
                Err(HandlerError::invalid("bad"))
            } else if (is_bad || luck == 0) && !is_fixed {
                Err(HandlerError::new("bad"))
            } else {
                Ok(writes)
            };
            // A redrive drops no call, because its handlers are functions and programs with timeouts of their own.
            let hangs = luck == 2 && !is_fixed && !batch.is_redrive();
            sights.lock().unwrap().extend(hangs.then_some("hanging call"));
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                sleep(Duration::from_millis(takes)).await;
                result
            }
        }
    }

    fn is_table(&self) -> bool {
        self.site.context.stream.table().is_some()
    }

    fn puts_of(&self, shard: usize) -> Vec<Put> {
        self.puts.lock().unwrap().iter().filter(|put| put.shard == shard).cloned().collect()
    }

    fn put(&self, shard: usize) {
        let number = self.puts.lock().unwrap().len();
        let payment =
            |user| format!("{}-{number}-{user}", if self.below(10) == 0 { "bad" } else { "good" });
        let users = if self.below(5) == 0 && !self.is_table() { 4 } else { 1 };
        let payments: Vec<_> = (0..users).map(payment).collect();
        let data = match &payments[..] {
            [one] => one.clone().into(),
            all => {
                all.iter().fold(Aggregate::default(), |all, it| all.user("key", it.clone())).seal()
            }
        };
        let sequence = self.site.stream.put(&id(shard), "key", data).unwrap();
        let now = self.site.clock.wall();
        let arrived_at =
            if self.is_table() { Timestamp::from_secs(now.as_millis() / 1_000) } else { now };
        self.puts.lock().unwrap().push(Put {
            shard,
            sequence,
            arrived_at,
            is_expired: false,
            payments,
        });
    }

    async fn produce(&self) {
        for _ in 0..self.below(6) {
            self.put(self.below(SHARDS as u64) as usize);
            sleep(Duration::from_millis(self.below(700))).await;
        }
    }

    async fn run_once(&self, length: Duration) {
        let broker =
            Broker::new(self.site.stream.clone(), self.bank.clone()).clock(self.site.clock.clone());
        let run = Run::lasting(length).seed(self.below(u64::MAX));
        let _ = broker.subscribe(self.subscription.clone(), self.handler()).run(run).await;
    }

    /// Starts run after run, and kills half of them.
    async fn schedule(&self) {
        loop {
            let lifetime = Duration::from_millis(self.below(40_000));
            let _ = timeout(lifetime, self.run_once(secs(20))).await;
            sleep(Duration::from_millis(self.below(6_000))).await;
        }
    }

    async fn interfere(&self) {
        if !self.shares_item {
            return;
        }
        loop {
            sleep(Duration::from_millis(self.below(2_000))).await;
            self.bank.interfere(Duration::from_millis(self.below(300))).await;
        }
    }

    async fn skip(&self, shard: &str) -> Result<(), ToolError> {
        let context = &self.site.context;
        let survey = self.site.survey().await;
        let Some(blockage) = survey.blockage(shard)? else { return Ok(()) };
        blockage.require_bad_records(shard)?;
        let limit = (self.below(2) == 0).then(|| 1 + self.below(5) as usize);
        let next = blocking_records(context, &survey, shard, &blockage, limit, true).await?;
        let store = SkipStore::Destination(AnyDestination::new(self.bank.clone()));
        skip::skip(context, &survey, &blockage, &next, None, store, secs(30)).await?;
        self.see("skipped", true);
        Ok(())
    }

    /// Every replay here completes, so records in doubt may be deleted.
    async fn redrive(&self) -> Result<(), ToolError> {
        let settings = HandlingSettings {
            unconfirmed: if self.below(2) == 0 { Unconfirmed::Delete } else { Unconfirmed::Keep },
            batch_size: 1 + self.below(6) as usize,
            transactions: TransactionSettings { tables: Some(vec![COUNTS.to_owned()]) },
            keep_going: (self.below(2) == 0)
                .then_some(KeepGoing { max_failures: 20, holds_keys: false }),
            ..settings(self.handler())
        };
        let outcomes = self.site.outcomes(self.bank.documents().path(), settings, None).await?;
        for (sight, count) in
            ["redriven", "repeats dropped", "records kept"].into_iter().zip(totals(&outcomes))
        {
            self.see(sight, count > 0);
        }
        self.see("deleted in doubt", outcomes.iter().any(|outcome| outcome.deleted > 0));
        Ok(())
    }

    async fn release(&self, shard: &str) -> Result<(), ToolError> {
        let context = &self.site.context;
        let Some(seized) =
            leases::seize(context, &self.site.survey().await, shard, Some(Duration::ZERO)).await?
        else {
            return Ok(());
        };
        self.see("released", true);
        leases::free(context, seized).await
    }

    /// Cleans as it would a month later.
    async fn clean(&self) -> Result<(), ToolError> {
        let mut later = self.bank.clone();
        later.ahead = 30 * DAY;
        let context = StreamContext { store: Arc::new(later), ..self.site.context.clone() };
        for key in receipts::spent(&context, &self.site.table.keys()).await? {
            clean::delete_row(&context, &key).await?;
            self.see("cleaned", true);
        }
        Ok(())
    }

    /// Pauses the stream, waits for all requests, and compares the owed records with the payments that are missing.
    async fn rest(&self) -> Result<(), ToolError> {
        pause::pause(&self.site.context).await?;
        pause::wait_for_release(&self.site.context, secs(60), drop).await?;
        sleep(SETTLED).await;
        self.assert_none_twice();
        let survey = self.site.survey().await;
        let puts = self.puts.lock().unwrap().clone();
        let passed = puts.iter().flat_map(|put| &put.payments[..passed_payments(&survey, put)]);
        let missing = passed.filter(|payment| !self.bank.has(payment)).count();
        let owed = self.site.owed().await;
        let certain = owed.records() - owed.in_doubt();
        assert!((certain..=owed.records()).contains(&missing), "{missing} missing: {owed:?}");
        self.see("owed exactly", missing > 0 && owed.in_doubt() == 0);
        Ok(())
    }

    /// Lets all records expire, if all are passed. Each shard then gets a new one, which shows a reset that they have.
    async fn expire(&self) -> Result<(), ToolError> {
        self.rest().await?;
        let survey = self.site.survey().await;
        let is_passed = |put: &Put| passed_payments(&survey, put) == put.payments.len();
        if self.puts.lock().unwrap().iter().all(is_passed) {
            let days = self.days.fetch_add(2, Ordering::SeqCst) + 2;
            self.site.clock.skew(days * DAY.as_millis() as i64);
            self.puts.lock().unwrap().iter_mut().for_each(|put| put.is_expired = true);
            (0..SHARDS).for_each(|shard| self.put(shard));
        }
        pause::resume(&self.site.context, false).await
    }

    /// Restores the table to an earlier position of the shard, and rewinds to it.
    async fn rewind(&self, shard: usize) -> Result<(), ToolError> {
        self.rest().await?;
        let survey = self.site.survey().await;
        let (expired, retained): (Vec<_>, Vec<_>) =
            self.puts_of(shard).into_iter().partition(|put| put.is_expired);
        let done =
            retained.iter().filter(|put| passed_payments(&survey, put) == put.payments.len());
        let done: Vec<_> = done.collect();
        let (to, first_replayed) = match done.get(self.below(done.len() as u64 + 1) as usize) {
            None => {
                let is_owed =
                    expired.iter().flat_map(|put| &put.payments).any(|it| !self.bank.has(it));
                self.see("rewound past an expired batch", is_owed);
                (HORIZON, 0)
            }
            Some(put) if self.below(2) == 0 => {
                let next = retained.partition_point(|other| other.sequence <= put.sequence);
                (ResetTo::After(put.sequence.clone()), next)
            }
            Some(put) => {
                let within = if self.is_table() { self.below(1_000) } else { 0 };
                self.see("rewound within a second", within > 0);
                let time = put.arrived_at + Duration::from_millis(within);
                let first = retained.partition_point(|other| other.arrived_at < put.arrived_at);
                (ResetTo::Position(Position::AtTimestamp(time)), first)
            }
        };
        self.bank.forget(retained[first_replayed..].iter().flat_map(|put| put.payments.clone()));
        self.site.reset(&[shard], to).await.unwrap();
        self.see("rewound", true);
        pause::resume(&self.site.context, false).await
    }

    /// A command may be refused, or fail. The operator then goes on to the next.
    async fn act(&self) -> Result<(), ToolError> {
        let shard = self.below(SHARDS as u64) as usize;
        match self.below(15) {
            0..3 => self.skip(&id(shard)).await,
            3..5 => self.redrive().await,
            5..7 => {
                let ended = timeout(Duration::from_millis(self.below(1_000)), self.redrive()).await;
                self.see("redrive killed", ended.is_err());
                Ok(())
            }
            7 => tokio::try_join!(biased; self.redrive(), self.redrive()).map(drop),
            8 => self.release(&id(shard)).await,
            9 => self.clean().await,
            10..12 => self.rewind(shard).await,
            12..14 => self.expire().await,
            _ => {
                pause::pause(&self.site.context).await?;
                sleep(secs(self.below(10))).await;
                pause::resume(&self.site.context, false).await
            }
        }
    }

    fn assert_none_twice(&self) {
        assert!(
            self.bank.histogram().iter().all(|(count, _)| *count == 1),
            "{:?}",
            self.bank.histogram()
        );
    }

    async fn play(self) -> BTreeSet<&'static str> {
        let operate = async {
            for _ in 0..ACTIONS {
                self.produce().await;
                sleep(Duration::from_millis(self.below(12_000))).await;
                let _ = self.act().await;
            }
        };
        tokio::select! {
            biased;
            () = operate => {}
            _ = async { tokio::join!(biased; self.schedule(), self.schedule(), self.interfere()) } => {}
        }
        self.is_fixed.store(true, Ordering::SeqCst);
        self.bank.inject(|_| Fault::None);
        pause::resume(&self.site.context, false).await.unwrap();
        // Long enough for every lease to expire and every delay after a crash to end.
        let payments = self.puts.lock().unwrap().iter().map(|put| put.payments.len()).sum();
        for _ in 0..10 {
            sleep(secs(60)).await;
            self.run_once(secs(30)).await;
            // A file without batches is an error.
            self.redrive()
                .await
                .or_else(|error| (error.exit == Exit::NotFound).then_some(()).ok_or(error))
                .unwrap();
            if self.bank.histogram() == [(1, payments)] {
                break;
            }
        }
        // Another run and redrive must find nothing more to apply. Few receipts are spent before the handler is fixed,
        // so half of the histories clean first.
        if self.below(2) == 0 {
            self.clean().await.unwrap();
        }
        self.run_once(secs(10)).await;
        let transactions = TransactionSettings { tables: Some(vec![COUNTS.to_owned()]) };
        let unconfirmed = Unconfirmed::Delete;
        let last = HandlingSettings { transactions, unconfirmed, ..settings(self.handler()) };
        let _ = self.site.outcomes(self.bank.documents().path(), last, None).await;
        assert_eq!(self.bank.histogram(), [(1, payments)]);
        assert_eq!(self.site.owed().await.records(), 0);
        let documents = std::fs::read_to_string(self.bank.documents()).unwrap();
        self.see("given up as invalid", documents.contains("RecordInvalid"));
        self.see("conflict", self.bank.conflicts.bill().conflicts > 0);
        self.see("lost race", self.bank.lost_races() > 0);
        self.sights.lock().unwrap().clone()
    }
}

#[test]
fn no_history_of_repairs_counts_a_payment_twice_or_loses_one() {
    play_seeds(&SIGHTS, |seed| async move { History::new(seed).play().await });
}
