//! The settings of a redrive that delivers records.

use std::path::PathBuf;

use super::ledger::Unconfirmed;
use crate::handler::AnyHandler;
use crate::subscription::transactions::TransactionSettings;

/// How a redrive delivers records.
pub(crate) struct HandlingSettings {
    pub(crate) handler: AnyHandler,
    /// The file that the handler writes to, if it does.
    pub(crate) output: Option<PathBuf>,
    pub(crate) batch_size: usize,
    /// Whether aggregates that were stored whole are unpacked.
    pub(crate) deaggregates: bool,
    /// If these are on, the handler returns writes, and the redrive commits them.
    pub(crate) transactions: TransactionSettings,
    pub(crate) unconfirmed: Unconfirmed,
    /// `None`: the redrive stops at the first failure.
    pub(crate) keep_going: Option<KeepGoing>,
}

/// How a redrive goes on after a record that fails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepGoing {
    /// It ends early after so many failed records in a row.
    pub(crate) max_failures: usize,
    /// Whether later records with the partition key of a failed one are kept too.
    pub(crate) holds_keys: bool,
}
