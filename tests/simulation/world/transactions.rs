//! Transactions, and the invariant `applied-once` (§exactly-once). A record is done only when its write is committed, so
//! `nothing-skipped` and `nothing-lost` show that none is missing.

use std::assert_matches;

use aws_sdk_dynamodb::types::{AttributeValue, Delete, Put, TransactWriteItem};
use leasehold::Writes;
use leasehold::lease::{CancelReason, Cancellation, Condition, Transacted, Transaction, Update};

use super::{ItemId, World};
use crate::plan::{Control, Oversize, Sharing};

/// The only table that handlers write to.
pub const EFFECTS: &str = "effects";

/// The item that shards share, if any do.
const SHARED: &str = "shared";

/// The writes of a larger batch are oversized, if the storm has that fault.
const MOST_RECORDS: usize = 3;

impl World {
    /// The writes of so many `records`, if that is too many in this history. Only these have a `Delete`.
    pub(super) fn oversized_writes(&mut self, run: usize, records: usize) -> Option<Writes> {
        let actions = match self.plan.storm()?.oversize? {
            _ if records <= MOST_RECORDS => return None,
            Oversize::TooManyActions => 30 * records,
            Oversize::Invalid => 1,
        };
        self.log(format!("run {run}: an oversized reply to {records} records"));
        let delete =
            Delete::builder().table_name(EFFECTS).key("id", AttributeValue::S("any".into()));
        let action = TransactWriteItem::builder().delete(delete.build().unwrap()).build();
        Some(vec![action; actions].into())
    }

    /// One write per record, and one to the shared item as it is now.
    pub(super) fn writes_of(&self, items: &[ItemId]) -> Writes {
        let put = |item: &ItemId| {
            let put =
                Put::builder().table_name(EFFECTS).item("id", AttributeValue::S(item.to_string()));
            TransactWriteItem::builder().put(put.build().unwrap()).build()
        };
        let mut writes: Writes = items.iter().map(put).collect();
        let shared = aws_sdk_dynamodb::types::Update::builder()
            .table_name(EFFECTS)
            .key("id", AttributeValue::S(SHARED.to_owned()))
            .update_expression("ADD version :one");
        let shared = match self.plan.workload.sharing {
            Sharing::None => return writes,
            Sharing::Sum => shared,
            Sharing::Versioned => shared.condition_expression(self.is_unchanged()),
        };
        writes.push(TransactWriteItem::builder().update(shared.build().unwrap()).build());
        writes
    }

    fn is_unchanged(&self) -> String {
        format!("version = {}", self.version)
    }

    /// Lets another application write the shared item, and keep it busy for up to so long.
    pub fn interfere(&mut self, longest_ms: u64) {
        if let Ok(hold) = self.conflicts.hold(vec![SHARED.to_owned()]) {
            self.version += 1;
            let for_ms = self.rng.u64(5..longest_ms);
            self.later(for_ms, move |_| drop(hold));
        }
    }

    /// Holds a transaction's row and the shared item for half its duration, or tells why it is cancelled.
    fn admit(&mut self, run: usize, transaction: &Transaction) -> Result<(), Cancellation> {
        let shared = transaction.writes.actions().iter().find_map(|action| action.update());
        let Some(shared) = shared else { return Ok(()) };
        let key = &transaction.key;
        let Ok(hold) = self.conflicts.hold(vec![SHARED.to_owned(), key.to_string()]) else {
            self.log(format!("run {run}: {key} meets a held item"));
            return Err(Cancellation::new(CancelReason::Conflict, "conflict"));
        };
        self.later(self.conflicts.duration().as_millis() as u64 / 2, move |_| drop(hold));
        // A failed condition of the row takes precedence, as in the store.
        let is_owner = self.holds(&transaction.condition, key);
        if is_owner && shared.condition_expression().is_some_and(|it| it != self.is_unchanged()) {
            self.log(format!("run {run}: {key} loses a race"));
            return Err(Cancellation::new(CancelReason::ConditionFailed, "stale"));
        }
        Ok(())
    }

    pub fn transact(&mut self, run: usize, transaction: &Transaction) -> Transacted {
        let Transaction { key, change, writes, token, .. } = transaction;
        let knows_tokens = !self.faults.network.terse;
        if knows_tokens && self.tokens.contains(token) {
            return Transacted::Committed;
        }
        if writes.actions().iter().any(|action| action.delete().is_some()) {
            return Transacted::Cancelled(Cancellation::new(CancelReason::Invalid, "invalid"));
        }
        if let Err(cancellation) = self.admit(run, transaction) {
            return Transacted::Cancelled(cancellation);
        }
        let shard = Self::shard_of_key(key).unwrap();
        let mut condition = transaction.condition.clone();
        if self.plan.has(Control::IgnoresPosition)
            && let Condition::Held { counter, checkpoint, .. } = &mut condition
        {
            let row = &self.shards[shard].row;
            (*counter, *checkpoint) = (row.counter, row.checkpoint.clone());
        }
        if !self.holds(&condition, key) {
            return Transacted::Refused;
        }

        self.tokens.insert(token.clone());
        for action in writes.actions() {
            let Some(put) = action.put() else {
                self.version += 1;
                continue;
            };
            let id: ItemId = put.item["id"].as_s().unwrap().parse().unwrap();
            if std::mem::replace(&mut self.items[id].is_applied, true) {
                self.violated("applied-once", format!("run {run}, {}", self.items[id]));
            }
            self.take_effect(id, self.shards[shard].lease);
        }
        assert_matches!(self.update(run, key, &condition, change, &[]), Update::Applied(_));
        Transacted::Committed
    }
}
