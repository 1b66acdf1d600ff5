//! The variables for exactly-once writes to DynamoDB.

#[cfg(test)]
use super::reference::{Preset, SettingDoc, text};
use crate::subscription::ReadSettings;
use crate::subscription::transactions::{TABLES, TransactionSettings};
use crate::util::variables::EnvReader;

pub(super) fn read(vars: &mut EnvReader, read: &mut ReadSettings) {
    read.transactions.tables = vars.optional(TABLES, |list| Ok(TransactionSettings::names(list)));
}

#[cfg(test)]
pub(super) const DOCS: &[SettingDoc] = &[text(
    TABLES,
    "table names, separated by commas",
    Preset::Unset,
    "Turns on [exactly-once writes](exactly-once.md), and names the DynamoDB tables that the handler may write to. \
     Writes to any other table are refused. A stack accepts up to five tables.",
)];
