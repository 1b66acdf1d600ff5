//! Histories in which a seed once found a fault. Their plans are written out, so that a change to the draw leaves them as
//! they are. The seed still decides the ticks and the latencies.

use crate::history::assert_holds;
use crate::plan::{
    Aggregates, Flaw, Form, Keys, Mode, OnFailure, Plan, Sharing, Spread, Storm, Trouble,
};

fn plan_of(seed: u64, trouble: Trouble, trouble_at: i64) -> Plan {
    Plan { seed, trouble, trouble_at, ..Plan::default_stack() }
}

/// A storm on a table that throttles, so that leases are lost with their latest progress.
fn throttled_storm(seed: u64) -> Plan {
    let mut plan = plan_of(seed, Trouble::Storm(Storm { throttles: true, ..Storm::default() }), 0);
    plan.settings.mode = Mode::Balanced;
    plan.settings.poll_ms = 300;
    plan
}

/// §calls-never-overlap
#[test]
fn left_call_overlaps_no_later_one() {
    let mut plan = throttled_storm(4);
    plan.settings.form = Form::Function;
    plan.settings.timeout_ms = Some(12_000);
    plan.settings.batch_size = 7;
    assert!(assert_holds(plan).count("goes on without its caller") > 0);
}

/// §calls-never-overlap
#[test]
fn late_call_overlaps_no_later_one() {
    let mut plan = throttled_storm(5);
    plan.settings.form = Form::Function;
    plan.settings.timeout_ms = Some(3_000);
    plan.settings.batch_size = 7;
    assert!(assert_holds(plan).count("a function starts late") > 0);
}

/// §parked-keys
#[test]
fn parked_key_outlasts_a_lost_lease() {
    let mut plan = throttled_storm(2);
    plan.settings.batch_size = 2;
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(0);
    plan.settings.parks = true;
    assert!(assert_holds(plan).count("the repair writes") > 0);
}

/// A replay has larger batches, so it ends the windows at other records.
#[test]
fn early_window_end_counts_once_after_a_lost_lease() {
    let mut plan = throttled_storm(1);
    plan.settings.tumbling_window_ms = 10_000;
    plan.workload.shards = 1;
    plan.workload.early_end_records = Some(10);
    assert!(assert_holds(plan).count("ends early") > 1);
}

/// Each run has a minute with the shard, which is less than half of its time.
#[test]
fn hanging_call_in_short_runs_is_named() {
    let mut plan = plan_of(928, Trouble::Record(Flaw::Hangs), 100_000);
    plan.settings.run_ms = 130_000;
    plan.settings.poll_ms = 2_000;
    plan.settings.batch_size = 1;
    plan.settings.has_transactions = true;
    plan.settings.on_failure = OnFailure::Discard;
    plan.settings.retries = Some(3);
    plan.settings.max_age_ms = Some(900_000);
    plan.workload.has_second_stream = true;
    plan.workload.interval_ms = 5_000;
    plan.workload.call_ms = 500;
    plan.workload.sharing = Sharing::Sum;
    plan.operations.reshards = true;
    assert!(assert_holds(plan).count("did not finish") > 0);
}

/// The function's timeout leaves each run time for a single call.
#[test]
fn final_call_that_times_out_once_in_each_run_is_named() {
    let mut plan = plan_of(102_638, Trouble::FinalCall(Flaw::Hangs), 94_387);
    plan.settings.run_ms = 130_000;
    plan.settings.tick_delay_ms = 59_000;
    plan.settings.read_share = 0.5;
    plan.settings.batch_size = 1;
    plan.settings.tumbling_window_ms = 300_000;
    plan.settings.on_failure = OnFailure::Discard;
    plan.settings.retries = Some(0);
    plan.settings.bisects = true;
    plan.settings.timeout_ms = Some(60_000);
    plan.settings.form = Form::Function;
    plan.workload.has_quiet_shard = true;
    plan.workload.keys = Keys::Few;
    plan.workload.interval_ms = 3_920;
    plan.workload.call_ms = 500;
    plan.workload.has_large_state = true;
    assert!(assert_holds(plan).count("failed on the final call") > 0);
}

/// A run has time for one timeout, and its deadline cuts off the retry.
#[test]
fn final_call_that_times_out_and_is_then_cut_off_is_named() {
    let mut plan = plan_of(206_259, Trouble::FinalCall(Flaw::Hangs), 110_536);
    plan.settings.mode = Mode::ExitsWhenIdle;
    plan.settings.run_ms = 130_000;
    plan.settings.fails_on_gap = true;
    plan.settings.read_share = 0.5;
    plan.settings.batch_size = 1_000;
    plan.settings.tumbling_window_ms = 900_000;
    plan.settings.aggregates = Aggregates::Unpacked;
    plan.settings.timeout_ms = Some(60_000);
    plan.settings.reports_failures = true;
    plan.workload.keys = Keys::Few;
    plan.workload.backlog = 300;
    plan.workload.call_ms = 2_000;
    plan.operations.reshards = true;
    assert!(assert_holds(plan).count("did not finish the final call") > 0);
}

/// Each run has time for a single timeout, which halves the batch and counts no attempt.
#[test]
fn batch_that_is_halved_once_in_each_run_is_named() {
    let mut plan = plan_of(190_836, Trouble::Record(Flaw::Hangs), 136_415);
    plan.settings.run_ms = 130_000;
    plan.settings.has_recovery_runs = false;
    plan.settings.fails_on_gap = true;
    plan.settings.batching_window_ms = 300_000;
    plan.settings.aggregates = Aggregates::Unpacked;
    plan.settings.bisects = true;
    plan.settings.timeout_ms = Some(60_000);
    plan.settings.form = Form::Steps;
    plan.settings.reports_failures = true;
    plan.workload.keys = Keys::Bursts;
    plan.workload.interval_ms = 680;
    plan.workload.call_ms = 500;
    assert!(assert_holds(plan).count("the call timed out") > 0);
}

/// A function's timeouts on one shard raise the time that a call of the quiet shard needs.
#[test]
fn quiet_shards_batch_is_flushed_in_time_beside_long_calls() {
    let mut plan = plan_of(2_387, Trouble::Record(Flaw::Hangs), 158_527);
    plan.settings.run_ms = 130_000;
    plan.settings.starts_at_latest = true;
    plan.settings.poll_ms = 2_000;
    plan.settings.batch_size = 90;
    plan.settings.batching_window_ms = 300_000;
    plan.settings.has_transactions = true;
    plan.settings.redacts_errors = true;
    plan.settings.timeout_ms = Some(60_000);
    plan.settings.form = Form::Function;
    plan.workload.is_table = true;
    plan.workload.has_quiet_shard = true;
    plan.workload.keys = Keys::Hot;
    plan.workload.interval_ms = 2_000;
    plan.workload.call_ms = 10_000;
    plan.workload.has_uneven_calls = true;
    plan.workload.sharing = Sharing::Sum;
    assert_holds(plan);
}

/// A deployment leaves a failed record, which the next owner retries first.
#[test]
fn first_batching_window_may_follow_other_batches() {
    let mut plan = plan_of(134_720, Trouble::Invalid(Spread::OneKey), 657_372);
    plan.settings.margin_ms = 2_000;
    plan.settings.tick_delay_ms = 59_000;
    plan.settings.starts_at_latest = true;
    plan.settings.poll_ms = 5_000;
    plan.settings.lanes = 10;
    plan.settings.batching_window_ms = 300_000;
    plan.settings.on_failure = OnFailure::Queue;
    plan.workload.shards = 1;
    plan.workload.keys = Keys::Few;
    plan.workload.has_uneven_calls = true;
    plan.operations.deployments = true;
    assert_holds(plan);
}

/// A function without a declared timeout makes calls of 10 s, and one shard is quiet.
#[test]
fn relay_keeps_one_run_if_long_calls_end_runs_early() {
    let mut plan = plan_of(132_277, Trouble::None, 49_177);
    plan.settings.run_ms = 130_000;
    plan.settings.starts_at_latest = true;
    plan.settings.poll_ms = 2_000;
    plan.settings.batching_window_ms = 60_000;
    plan.settings.tumbling_window_ms = 60_000;
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(1);
    plan.settings.bisects = true;
    plan.settings.max_age_ms = Some(300_000);
    plan.settings.redacts_errors = true;
    plan.settings.form = Form::Function;
    plan.settings.reports_failures = true;
    plan.workload.shards = 3;
    plan.workload.has_quiet_shard = true;
    plan.workload.keys = Keys::Bursts;
    plan.workload.interval_ms = 5_000;
    plan.workload.call_ms = 10_000;
    assert_holds(plan);
}

/// A function's timeout ends a run before its announced release, and the standby has seen one before.
#[test]
fn standby_that_remembers_a_long_call_keeps_waiting() {
    let mut plan = plan_of(159_508, Trouble::Record(Flaw::Hangs), 63_754);
    plan.settings.run_ms = 147_000;
    plan.settings.fails_on_gap = true;
    plan.settings.poll_ms = 2_000;
    plan.settings.batch_size = 1;
    plan.settings.batching_window_ms = 1_000;
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(10);
    plan.settings.bisects = true;
    plan.settings.form = Form::Function;
    plan.settings.reports_failures = true;
    plan.workload.is_table = true;
    plan.workload.shards = 3;
    plan.workload.keys = Keys::Bursts;
    plan.workload.interval_ms = 3_120;
    plan.workload.backlog = 769;
    plan.workload.call_ms = 500;
    assert_holds(plan);
}
