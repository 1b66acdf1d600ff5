//! Whole broker runs, in process and on a paused clock.

mod account_quota;
mod aggregates;
mod batching_windows;
mod blocking_handlers;
mod changed_namespace;
mod deleted_rows;
mod dynamodb;
mod early_exit;
mod emptied_table;
mod error_size;
mod errors;
mod failure_causes;
mod failure_policy;
mod fairness;
mod fan_out;
mod faults;
mod hand_overs;
mod learnt_size;
mod left_calls;
mod limits;
mod lineage;
mod long_calls;
mod metrics;
mod migration;
mod no_warnings;
mod opening_errors;
mod operator;
mod other_table;
mod panics;
mod positions;
mod replies;
mod reporting;
mod service;
mod settings;
mod sharing_rules;
mod summaries;
mod throttled_writes;
mod transactions;
mod tumbling;

#[path = "../support/scripted_dynamodb.rs"]
mod scripted_dynamodb;
#[path = "../support/scripted_function.rs"]
mod scripted_function;
#[path = "../support/mod.rs"]
mod support;
