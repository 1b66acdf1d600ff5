//! The manual's procedures, with a handler that both adds to totals and keeps a copy. Each test ends by comparing the
//! two with what the producer wrote. Where one of them is wrong by design, it asserts the warning.
//!
//! The scenarios mostly wait for pauses, so those of one kind run side by side in one test.

mod backfill;
mod backups;
mod counter;
mod dead_letters;
mod deleted_rows;
mod deployment_log;
mod emptied;
mod filters;
mod history;
mod incomplete;
mod late_records;
mod leaving;
mod ledger;
mod listing;
mod new_stream;
mod operator;
mod outage;
mod oversized;
mod overtaken;
pub(super) mod page;
mod parked;
mod production;
mod python;
mod rebuilds;
mod redrives;
mod renamed;
mod replays;
mod restored;
mod restored_database;
mod resumes;
mod shop;
mod site;
mod stored_ids;
mod views;
mod windows;
mod wrong_deployments;

/// How the tool refers to the rule in docs/handlers.md.
const RULE: &str = "\"A handler that overwrites\"";

/// How a dry run begins to say that the redrive would stop.
const WOULD_STOP: &str = "--apply would be refused";
