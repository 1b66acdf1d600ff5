//! Leases: who reads which shard, and how far they have got.
//!
//! [`LeaseStore`] is the table, reduced to what the protocol needs: a strongly consistent read and
//! one conditional write, of [`Value`]s by name. What an attribute means is said once, in the table of
//! `attributes`; what each write requires and what a refusal means, in [`protocol`], over plain data
//! ([`Row`], [`Condition`], [`Change`]). So every store has both, and nothing of it needs a network to be
//! tested. The rules are those of "Lease" in docs/rules.md.

mod attributes;
mod claim;
mod condition;
#[cfg(any(test, feature = "test-util"))]
pub mod conformance;
#[cfg(feature = "dynamodb-lease")]
mod dynamo;
mod edit;
mod error;
mod guarded;
mod ids;
#[cfg(feature = "dynamodb-lease")]
pub(crate) mod load;
mod memory;
mod progress;
pub mod protocol;
mod row;
pub(crate) mod rows;
mod stream;
mod value;

#[cfg(feature = "cli")]
pub(crate) use attributes::PAUSED;
pub use attributes::{Change, Progress, Row, StreamRow};
pub use claim::{Claim, ReleasePlan};
pub use condition::{Condition, Test};
#[cfg(feature = "dynamodb-lease")]
pub use dynamo::DynamoLeaseStore;
pub use edit::Edit;
pub use error::{StoreError, StoreErrorKind};
pub(crate) use guarded::Guarded;
pub use ids::{Checkpoint, LeaseKey, OwnerId};
pub use memory::MemoryLeaseStore;
pub use progress::{Attempts, Behind, IssuedIterator, Partial, Resume, ShardFailure};
pub use protocol::{Acquire, Hold, Lease, Taken};
pub use row::Standing;
pub use stream::{Paused, Retention};
pub use value::{Attributes, Odd, Value};

use std::time::Duration;

use async_trait::async_trait;

use crate::time::Timestamp;

/// How long a lease lasts, counted from when its last renewal was sent (§lease-times).
pub const LEASE_DURATION: Duration = Duration::from_secs(10);

/// How often an owner renews (§lease-times).
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// An owner stops by itself this long after it sent the last renewal that was applied (§fenced-before-taken):
/// the rest of the lease is for clocks that disagree.
pub const FENCE_AFTER: Duration = Duration::from_millis(7_500);

// Whoever changes one of these has to keep them apart.
const _: () = assert!(
    RENEWAL_INTERVAL.as_millis() < FENCE_AFTER.as_millis()
        && FENCE_AFTER.as_millis() < LEASE_DURATION.as_millis(),
    "an owner renews before its fence falls, and that falls before its lease runs out"
);

/// How long a claim on a busy owner's shard holds (§claims-never-force).
pub const CLAIM_DURATION: Duration = Duration::from_secs(10);

/// A shard that has failed is tried again after this long, by one run: what was wrong may have been
/// mended. A run that a schedule starts a minute after the one that failed finds it due.
pub const FAILED_AGAIN: Duration = Duration::from_secs(55);

/// What a conditional write did.
///
/// Exhaustive on purpose: a write is applied or it is not.
#[derive(Clone, Debug, PartialEq)]
pub enum Update<R = Attributes> {
    /// It was applied; the row as it is now.
    Applied(R),
    /// Its condition did not hold; the row as it is, if there is one. A store that cannot tell the row
    /// with a refusal says `None`: the protocol reads it then.
    Refused(Option<R>),
}

/// A lease table.
///
/// A store belongs to one broker (§shared-by-table): it is moved into it. A store of your own implements
/// three methods, and keeps whatever attributes it is given: [`Condition::holds`] and [`Change::apply`] say
/// what a write means, for a store that can do both in one transaction; [`Condition::tests`] and
/// [`Change::edits`] say the same for one that must put it to a service. What rows mean, and the operations on
/// leases (`acquire`, `renew`, `checkpoint`, `release`), are provided, for whoever calls a store by itself: a
/// broker calls [`name`](Self::name), [`now`](Self::now), [`read`](Self::read) and [`update`](Self::update) alone,
/// so a store's own versions of the others are never called. The [`conformance`] suite (feature `test-util`) says
/// whether a store is right.
#[async_trait]
pub trait LeaseStore: Send + Sync + 'static {
    /// What the table is called in errors.
    fn name(&self) -> String {
        "the lease table".to_owned()
    }

    /// The time by which expiries are written and judged. Expiry is judged between machines, so a
    /// store that knows its service's clock corrects the host's by it.
    fn now(&self) -> Timestamp;

    /// Reads rows, strongly consistently, in the order of `keys`: `None` where there is no row, an
    /// error where one could not be read though others could: whether there is one is not known then.
    ///
    /// # Errors
    /// If the store could not be read; nothing is known then.
    async fn read(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Attributes>, StoreError>>, StoreError>;

    /// Applies `change` to the row at `key` if `condition` holds, atomically, leaving every
    /// attribute alone that `change` does not name. A row that is not there is created, if the
    /// condition holds for it.
    ///
    /// # Errors
    /// If the outcome is not known (the write may have been applied), or the store cannot be used.
    async fn update(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
    ) -> Result<Update, StoreError>;

    /// Reads shards' rows as [`read`](Self::read) does: an error of kind [`StoreErrorKind::Row`] stands where a
    /// row makes no sense.
    ///
    /// # Errors
    /// If the store could not be read; nothing is known then.
    async fn rows(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Row>, StoreError>>, StoreError> {
        rows::read(self, keys).await
    }

    /// Writes to a shard's row as [`update`](Self::update) does, and shows it. A refusal without a row is no
    /// word about who holds it: it is read then.
    ///
    /// # Errors
    /// If the outcome is not known, the store cannot be used, or the row makes no sense.
    async fn write(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
    ) -> Result<Update<Row>, StoreError> {
        rows::write(self, key, condition, change).await
    }

    /// Reads a stream's own row; an empty one where there is none.
    ///
    /// # Errors
    /// If the store could not be read, or the row makes no sense.
    async fn read_stream(&self, key: &LeaseKey) -> Result<StreamRow, StoreError> {
        rows::read_stream(self, key).await
    }

    /// Fills in what a stream's own row does not have yet, and returns it as it is then: whoever
    /// comes first decides (`opened_at` is the durable meaning of `LATEST`, §durable-latest).
    ///
    /// # Errors
    /// If the outcome is not known, or the store cannot be used.
    async fn open_stream(
        &self,
        key: &LeaseKey,
        offered: &StreamRow,
    ) -> Result<StreamRow, StoreError> {
        rows::open_stream(self, key, offered).await
    }

    /// Takes a shard for `owner`, if the row has no owner, if the owner is this one, or if the lease
    /// has expired. `seen` is the row as the last look showed it: see [`protocol::acquire`].
    ///
    /// # Errors
    /// If the outcome is not known, or the store cannot be used.
    async fn acquire(
        &self,
        key: &LeaseKey,
        owner: &OwnerId,
        seen: Option<&Row>,
        releases_at: Option<Timestamp>,
    ) -> Result<Acquire, StoreError> {
        protocol::acquire(self, key, owner, seen, releases_at).await
    }

    /// Renews a lease and stores `standing` with it, in one write: see [`protocol::renew`].
    ///
    /// # Errors
    /// If the outcome is not known, or the store cannot be used.
    async fn renew(&self, lease: &mut Lease, standing: &Standing) -> Result<Hold, StoreError> {
        protocol::renew(self, lease, standing).await
    }

    /// Stores `standing` and leaves the expiry as it is: see [`protocol::checkpoint`].
    ///
    /// # Errors
    /// If the outcome is not known, or the store cannot be used.
    async fn checkpoint(&self, lease: &mut Lease, standing: &Standing) -> Result<Hold, StoreError> {
        protocol::checkpoint(self, lease, standing).await
    }

    /// Stores the last `standing` and gives the shard back, in one write: see [`protocol::release`].
    ///
    /// # Errors
    /// If the outcome is not known, or the store cannot be used.
    async fn release(&self, lease: &mut Lease, standing: &Standing) -> Result<Hold, StoreError> {
        protocol::release(self, lease, standing).await
    }
}

/// A store whose type was chosen while the program ran.
#[async_trait]
impl<S: LeaseStore + ?Sized> LeaseStore for Box<S> {
    fn name(&self) -> String {
        (**self).name()
    }

    fn now(&self) -> Timestamp {
        (**self).now()
    }

    async fn read(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Attributes>, StoreError>>, StoreError> {
        (**self).read(keys).await
    }

    async fn update(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
    ) -> Result<Update, StoreError> {
        (**self).update(key, condition, change).await
    }
}
