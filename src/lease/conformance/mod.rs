//! A conformance suite for lease stores (feature `test-util`).
//!
//! Your store conforms if [`run`] returns without panicking:
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
//! use leasehold::lease::{MemoryLeaseStore, conformance};
//!
//! conformance::run(async |clock| MemoryLeaseStore::with_clock(clock)).await;
//! # });
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! Each case is named after the rule that it checks, and uses its own rows, so you can use an existing table. Time
//! comes from a [`HandClock`], which advances only when the case moves it. Expiry is therefore tested to the
//! millisecond, and no case depends on the store's speed.
//!
//! To check your store behind a proxy that omits the row from rejections, also run the cases with the store wrapped in
//! [`BadLine::terse`].

mod claiming;
mod holding;
mod line;
mod rows;
mod taking;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

pub use line::BadLine;

use super::{
    Acquire, Hold, LeaseKey, LeaseStore, OwnerId, OwnerProgress, Row, StoreError, Taken, Update,
};
use crate::time::{Clock, SharedClock, Timestamp};

/// Runs all cases, each on a store created by `make`. The store must use the given clock as its only source of time.
///
/// # Panics
/// If any case fails. The message names each failed case, its rule and the violation.
pub async fn run<S: LeaseStore>(make: impl AsyncFn(SharedClock) -> S) {
    let mut broken = Vec::new();
    for case in cases() {
        if let Err(why) = case.check(&make).await {
            broken.push(format!("{}: {why}", case.name()));
        }
    }
    assert!(broken.is_empty(), "the store breaks {} rules:\n{}", broken.len(), broken.join("\n"));
}

/// Returns all cases, so that each can run as a separate test.
pub fn cases() -> Vec<Case> {
    [taking::CASES, holding::CASES, claiming::CASES, rows::CASES].concat()
}

/// A test of one rule that a store must follow.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    name: &'static str,
    /// The rule as one sentence, with which each failure begins.
    rule: &'static str,
    run: CaseFn,
}

type CaseFn = for<'a> fn(&'a Bench) -> Pin<Box<dyn Future<Output = CaseResult> + Send + 'a>>;

impl Case {
    /// The rule's name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Runs the case on a store created by `make`.
    ///
    /// # Errors
    /// If the store violates the rule. The error states the rule, and then the violation.
    pub async fn check<S: LeaseStore>(
        &self,
        make: &impl AsyncFn(SharedClock) -> S,
    ) -> Result<(), Broken> {
        let clock = Arc::new(HandClock::new());
        let shared: SharedClock = Arc::<HandClock>::clone(&clock);
        let store = Arc::new(make(shared).await);
        let stream = OwnerId::unique("conformance").as_str().replace('/', "-");
        let result = (self.run)(&Bench { store, clock, stream }).await;
        result.map_err(|violation| Broken(format!("{} Found: {violation}", self.rule)))
    }
}

/// A store's violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Broken(String);

impl From<StoreError> for Broken {
    fn from(error: StoreError) -> Self {
        Self(format!("the store failed: {error}"))
    }
}

type CaseResult = Result<(), Broken>;

/// A wall clock that advances only when it is moved explicitly.
#[derive(Debug)]
pub struct HandClock(AtomicI64);

impl HandClock {
    fn new() -> Self {
        Self(AtomicI64::new(1_700_000_000_000))
    }

    fn advance(&self, by: Duration) {
        let millis = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        self.0.fetch_add(millis, Ordering::SeqCst);
    }
}

impl Clock for HandClock {
    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Ordering::SeqCst))
    }
}

/// The store under test, its clock, and a stream whose rows only this case uses.
struct Bench {
    store: Arc<dyn LeaseStore>,
    clock: Arc<HandClock>,
    stream: String,
}

impl Bench {
    /// The key of the shard row that most cases use.
    fn key(&self) -> LeaseKey {
        self.shard("shardId-000000000000")
    }

    fn shard(&self, shard: &str) -> LeaseKey {
        LeaseKey::shard(None, &self.stream, shard)
    }

    async fn row_at(&self, key: &LeaseKey) -> Result<Option<Row>, Broken> {
        let mut rows = self.store.rows(std::slice::from_ref(key)).await?;
        match (rows.pop(), rows.is_empty()) {
            (Some(row), true) => Ok(row?),
            _ => Err(Broken("a read of one key did not answer with one row".into())),
        }
    }

    async fn row(&self) -> Result<Row, Broken> {
        let row = self.row_at(&self.key()).await?;
        row.ok_or_else(|| Broken("the row is not there".into()))
    }

    /// Expects a rejected write, and returns the row that came with the rejection.
    fn refused(&self, update: Update<Row>) -> Result<Option<Row>, Broken> {
        match update {
            Update::Refused(row) => Ok(row),
            Update::Applied(row) => Err(Broken(format!("the write was applied: {row:?}"))),
        }
    }

    /// Reads the row and then tries to acquire it, as a run does.
    async fn acquire(&self, owner: &OwnerId) -> Result<Acquire, Broken> {
        let seen = self.row_at(&self.key()).await?;
        Ok(self.store.acquire(&self.key(), owner, seen.as_ref(), None).await?)
    }

    async fn take(&self, owner: &OwnerId) -> Result<Taken, Broken> {
        taken(self.acquire(owner).await?)
    }
}

fn owner(name: &str) -> OwnerId {
    OwnerId::from(name)
}

fn at(checkpoint: &str) -> Result<OwnerProgress, Broken> {
    let checkpoint = checkpoint.parse().map_err(|odd| Broken(format!("{odd}")))?;
    Ok(OwnerProgress { checkpoint: Some(checkpoint), ..OwnerProgress::default() })
}

fn taken(acquire: Acquire) -> Result<Taken, Broken> {
    match acquire {
        Acquire::Taken(taken) => Ok(*taken),
        Acquire::Held(row) => Err(Broken(format!("it was not taken; the row is {row:?}"))),
    }
}

fn held(acquire: Acquire) -> Result<Option<Row>, Broken> {
    match acquire {
        Acquire::Held(row) => Ok(row.map(|row| *row)),
        Acquire::Taken(taken) => Err(Broken(format!("it was taken; the row was {:?}", taken.row))),
    }
}

fn kept(hold: Hold) -> Result<Row, Broken> {
    match hold {
        Hold::Kept(row) => Ok(*row),
        Hold::Lost(row) => Err(Broken(format!("the lease was lost to {row:?}"))),
    }
}

fn lost(hold: Hold) -> Result<Option<Row>, Broken> {
    match hold {
        Hold::Lost(row) => Ok(row.map(|row| *row)),
        Hold::Kept(row) => Err(Broken(format!("the lease was kept: {row:?}"))),
    }
}

/// Expects the error of a call whose reply was lost.
fn unanswered(answer: Result<Hold, StoreError>) -> CaseResult {
    match answer {
        Err(error) if error.is_transient() => Ok(()),
        result => Err(Broken(format!("a call without a reply came to {result:?}"))),
    }
}

/// Fails the case unless the values are equal.
fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> CaseResult {
    match found == expected {
        true => Ok(()),
        false => Err(Broken(format!("{what} is {found:?}, and should be {expected:?}"))),
    }
}

/// Lists the cases: each one's function, which gives it its name, and its rule.
macro_rules! rules {
    ($($case:ident: $rule:literal),+ $(,)?) => {
        pub(super) const CASES: &[super::Case] = &[$(super::Case {
            name: stringify!($case),
            rule: $rule,
            run: |bench| Box::pin($case(bench)),
        }),+];
    };
}
use rules;
