//! Seeded histories in which an operator repairs at random, beside runs that crash and a table that loses and delays
//! requests. The oracle is the totals: no payment ever counts twice, and in the end each counts once (§redrive-once).
//!
//! `SEED=17` replays one history, and `FROM=1000 SEEDS=5000` plays a range.

use std::collections::BTreeSet;

use fastrand::Rng;
use tokio::time::timeout;

use super::bank::{Bank, COUNTS, Fault, increments, text};
use super::redrive::{settings, totals};
use super::*;
use crate::cli::operator::blockage::blocking_records;
use crate::cli::operator::redrive::{HandlingSettings, KeepGoing};
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::{clean, leases, pause, receipts, skip};
use crate::destination::AnyDestination;
use crate::handler::HandlerError;
use crate::lease::Checkpoint;
use crate::lineage::Rows;
use crate::record::Aggregate;
use crate::subscription::transactions::TransactionSettings;

const SHARDS: usize = 2;
const ACTIONS: usize = 12;

/// Longer than any request is delayed.
const SETTLED: Duration = Duration::from_secs(6);

/// What a set of histories must have seen, so that the oracle is known to have had work.
const SIGHTS: [&str; 8] = [
    "skipped",
    "redriven",
    "redrive killed",
    "repeats dropped",
    "records kept",
    "released",
    "cleaned",
    "rewound",
];

/// A Kinesis record, and the ids of its payments.
struct Put {
    shard: usize,
    sequence: SequenceNumber,
    payments: Vec<String>,
}

struct History {
    site: Site,
    bank: Bank,
    random: Mutex<Rng>,
    subscription: Subscription,
    /// Until this is set, the handler fails on payments whose id begins with `bad`, and sometimes on others.
    is_fixed: Arc<AtomicBool>,
    puts: Mutex<Vec<Put>>,
    sights: Mutex<BTreeSet<&'static str>>,
}

impl History {
    fn new(seed: u64) -> Self {
        crate::seed_thread(seed);
        let mut site = Site::new(SHARDS);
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
        let subscription = Subscription::new("orders")
            .start_at(Position::TrimHorizon)
            .transaction_tables([COUNTS]);
        let subscription =
            subscription.batch_size(random.usize(1..8)).bisect_batch_on_error(random.bool());
        let subscription = match random.u8(0..3) {
            0 => subscription,
            retries => {
                subscription.maximum_retry_attempts((retries - 1).into()).on_failure(bank.clone())
            }
        };
        let (is_fixed, puts, sights) = Default::default();
        Self { site, bank, random: random.into(), subscription, is_fixed, puts, sights }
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
        move |batch: Batch| {
            let mut random = random.lock().unwrap();
            let luck = random.u8(0..20);
            let takes = random.u64(0..400);
            let is_bad = luck == 0 || batch.iter().any(|record| text(record).starts_with("bad"));
            let fails = is_bad && !is_fixed.load(Ordering::SeqCst);
            async move {
                sleep(Duration::from_millis(takes)).await;
                if fails { Err(HandlerError::new("bad")) } else { Ok(increments(&batch)) }
            }
        }
    }

    fn produce(&self) {
        for _ in 0..self.below(6) {
            let shard = self.below(SHARDS as u64) as usize;
            let number = self.puts.lock().unwrap().len();
            let payment = |user| {
                format!("{}-{number}-{user}", if self.below(10) == 0 { "bad" } else { "good" })
            };
            let payments: Vec<_> =
                (0..if self.below(5) == 0 { 4 } else { 1 }).map(payment).collect();
            let data = match &payments[..] {
                [one] => one.clone().into(),
                all => all
                    .iter()
                    .fold(Aggregate::default(), |all, it| all.user("key", it.clone()))
                    .seal(),
            };
            let sequence = self.site.stream.put(&id(shard), "key", data).unwrap();
            self.puts.lock().unwrap().push(Put { shard, sequence, payments });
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

    async fn skip(&self, shard: &str) -> Result<(), ToolError> {
        let context = &self.site.context;
        let survey = self.site.survey().await;
        let Some(blockage) = survey.blockage(shard)? else { return Ok(()) };
        blockage.require_bad_records(shard)?;
        let limit = (self.below(2) == 0).then(|| 1 + self.below(5) as usize);
        let next = blocking_records(context, &survey, shard, &blockage, limit, true).await?;
        let store = SkipStore::Destination(AnyDestination::new(self.bank.clone()));
        skip::skip(context, &survey, &blockage, &next, store, secs(30)).await?;
        self.see("skipped", true);
        Ok(())
    }

    async fn redrive(&self) -> Result<(), ToolError> {
        let settings = HandlingSettings {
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
        let StreamContext { source, stream, .. } = &self.site.context;
        let store = Arc::new(later);
        let source = source.clone();
        let stream = stream.clone();
        let context =
            StreamContext { store, source, stream, namespace: None, is_transactional: true };
        for key in receipts::spent(&context, &self.site.table.keys()).await? {
            clean::delete_row(&context, &key).await?;
            self.see("cleaned", true);
        }
        Ok(())
    }

    /// Pauses, restores the table to an earlier record of the shard, and rewinds to that record.
    async fn rewind(&self, shard: usize) -> Result<(), ToolError> {
        pause::pause(&self.site.context).await?;
        pause::wait_for_release(&self.site.context, secs(60)).await?;
        sleep(SETTLED).await;
        self.assert_none_twice();
        let checkpoint =
            self.site.survey().await.row(&id(shard)).and_then(|row| row.checkpoint.clone());
        let is_done = |put: &&Put| {
            put.shard == shard && Some(Checkpoint::At(put.sequence.clone())) <= checkpoint
        };
        let done: Vec<_> = self
            .puts
            .lock()
            .unwrap()
            .iter()
            .filter(is_done)
            .map(|it| it.sequence.clone())
            .collect();
        let after = done.get(self.below(done.len() as u64 + 1) as usize).cloned();
        let puts = self
            .puts
            .lock()
            .unwrap()
            .iter()
            .filter(|put| put.shard == shard)
            .map(|put| (put.sequence.clone(), put.payments.clone()))
            .collect::<Vec<_>>();
        self.bank.forget(
            puts.into_iter().filter(|(at, _)| Some(at) > after.as_ref()).flat_map(|(_, ids)| ids),
        );
        self.site.reset(&[shard], after.map_or(HORIZON, ResetTo::After)).await.unwrap();
        self.see("rewound", true);
        pause::resume(&self.site.context, false).await
    }

    /// A command may be refused, or fail. The operator then goes on to the next.
    async fn act(&self) -> Result<(), ToolError> {
        let shard = self.below(SHARDS as u64) as usize;
        match self.below(12) {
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
            10 => self.rewind(shard).await,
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
                self.produce();
                sleep(Duration::from_millis(self.below(12_000))).await;
                let _ = self.act().await;
            }
        };
        tokio::select! {
            biased;
            () = operate => {}
            _ = async { tokio::join!(biased; self.schedule(), self.schedule()) } => {}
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
        // Another run and redrive must find nothing more to apply.
        self.run_once(secs(10)).await;
        let _ = self.redrive().await;
        assert_eq!(self.bank.histogram(), [(1, payments)]);
        self.sights.into_inner().unwrap()
    }
}

#[test]
fn no_history_of_repairs_counts_a_payment_twice_or_loses_one() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let from = number("SEED").or(number("FROM")).unwrap_or(0);
    let count = number("SEED").map(|_| 1).or(number("SEEDS")).unwrap_or(40);
    let mut sights = BTreeSet::new();
    for seed in from..from + count {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let play = std::panic::AssertUnwindSafe(|| {
            runtime.block_on(async { History::new(seed).play().await })
        });
        sights
            .extend(std::panic::catch_unwind(play).unwrap_or_else(|_| panic!("SEED={seed} fails")));
    }
    println!("{count} histories from {from}: every payment counts once");
    assert!(count < 40 || sights == SIGHTS.into(), "{sights:?}");
}
