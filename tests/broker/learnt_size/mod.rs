//! A lane learns how many records fit in the handler's timeout (§size-is-no-fault).

mod catching_up;
mod giving_up;
mod learning;

use std::collections::BTreeMap;
use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::destination::{DestinationError, FailedBatch};
use leasehold::{Batch, Broker, Destination, Handled, HandlerError, Record, Run, Subscription};
use tokio::time::{Instant, sleep};

use crate::support::{Scene, with_timeout};
use crate::transactions::service::COUNTS;
use crate::transactions::shared_table::{SharedTable, add};

const TIMEOUT: Duration = Duration::from_secs(3);
const TOTAL: &str = "total";

/// Why a reader halves a batch that times out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Bisecting,
    /// Bisecting is off.
    Transactions,
}

const MODES: [Mode; 2] = [Mode::Bisecting, Mode::Transactions];

impl Mode {
    fn subscription(self, timeout: Duration) -> Subscription {
        match self {
            Self::Bisecting => with_timeout(timeout).bisect_batch_on_error(true),
            Self::Transactions => with_timeout(timeout).transaction_tables([COUNTS]),
        }
    }
}

/// How a call ends, unless it times out first.
#[derive(Clone, Copy)]
enum Ending {
    SucceedsAfter(Duration),
    FailsAfter(Duration),
    Hangs,
}

/// Needs 50 ms for each record, so that 60 records fit in the [`TIMEOUT`].
fn steadily(batch: &[Record]) -> Ending {
    Ending::SucceedsAfter(Duration::from_millis(50) * batch.len() as u32)
}

fn number(record: &Record) -> usize {
    str::from_utf8(&record.data).unwrap().parse().unwrap()
}

fn in_lanes(subscription: Subscription, lanes: usize) -> Subscription {
    subscription.parallelization_factor(NonZeroUsize::new(lanes).unwrap())
}

#[derive(Default)]
struct Log {
    /// The size of each call.
    calls: Vec<usize>,
    /// How often each record was in a call that succeeded.
    successes: BTreeMap<usize, usize>,
    last_success_at: Option<Instant>,
    given_up: Vec<usize>,
}

#[derive(Clone, Default)]
struct SharedLog(Arc<Mutex<Log>>);

impl Destination for SharedLog {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        self.0.lock().unwrap().given_up.extend(batch.records.iter().map(number));
        Ok(())
    }
}

/// One shard, whose records are numbers.
struct Site {
    scene: Scene,
    table: SharedTable,
    log: SharedLog,
}

impl Site {
    fn with_backlog(records: usize) -> Self {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 0..records);
        let table = SharedTable::new(scene.clock.clone());
        Self { scene, table, log: SharedLog::default() }
    }

    /// A reader whose calls end as `ending` says. With transactions, each call adds its records to the [`TOTAL`].
    fn reader(
        &self,
        subscription: Subscription,
        ending: impl Fn(&[Record]) -> Ending + Send + Sync + 'static,
    ) -> Broker {
        let log = self.log.0.clone();
        let handler = move |batch: Batch| {
            log.lock().unwrap().calls.push(batch.len());
            call(ending(&batch), batch, log.clone())
        };
        let broker = Broker::new(self.scene.stream.clone(), self.table.clone());
        broker.clock(self.scene.clock.clone()).subscribe(subscription, handler)
    }

    fn calls(&self) -> Vec<usize> {
        self.log.0.lock().unwrap().calls.clone()
    }

    /// The records that a call has succeeded on, in order.
    fn handled(&self) -> Vec<usize> {
        self.log.0.lock().unwrap().successes.keys().copied().collect()
    }

    /// Asserts that so many `records` are done, each by one call.
    fn assert_done_once(&self, mode: Mode, records: usize) {
        let successes = &self.log.0.lock().unwrap().successes;
        assert_eq!((successes.len(), successes.values().sum()), (records, records), "{mode:?}");
        if mode == Mode::Transactions {
            assert_eq!(self.table.count(TOTAL), records);
        }
    }
}

async fn call(ending: Ending, batch: Batch, log: Arc<Mutex<Log>>) -> Result<Handled, HandlerError> {
    match ending {
        Ending::SucceedsAfter(time) => sleep(time).await,
        Ending::FailsAfter(time) => {
            sleep(time).await;
            return Err(HandlerError::new("an ordinary error"));
        }
        Ending::Hangs => pending().await,
    }

    let mut log = log.lock().unwrap();
    log.last_success_at = Some(Instant::now());
    for record in batch.iter() {
        *log.successes.entry(number(record)).or_default() += 1;
    }
    if batch.is_transactional() {
        return Ok(Handled::Commit(vec![add(TOTAL, batch.len(), None)].into()));
    }
    Ok(Handled::All)
}

/// A run that is long enough for any backlog of these tests.
fn until_caught_up() -> Run {
    Run::lasting(Duration::from_hours(4)).stop_when_caught_up(true)
}
