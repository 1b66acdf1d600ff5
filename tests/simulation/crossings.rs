//! Named histories in which features cross. Each starts from the template's defaults, and must keep every promise.

use crate::bounds::Bounds;
use crate::history::{Played, assert_holds};
use crate::plan::{Fault, Flaw, OnFailure, Plan, Sharing, Trouble, situations};

fn situation(set_up: fn(&mut Plan)) -> Plan {
    let mut plan = Plan::default_stack();
    set_up(&mut plan);
    plan
}

/// The crashes before a shard's row first says why it stands still.
fn crashes_until_named(played: &Played) -> usize {
    assert!(played.count("is named") > 0);
    let before = played.events.iter().take_while(|event| !event.contains("is named"));
    before.filter(|event| event.contains("is killed")).count()
}

/// The retry limit would give up the next window's records if the crashes counted against them.
#[test]
fn crashing_final_call_is_isolated_delayed_and_shown() {
    let mut plan = situation(situations::crashing_final_call);
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(1);
    plan.settings.run_ms = 300_000;
    let played = assert_holds(plan);

    assert_eq!(crashes_until_named(&played), 3);
    assert!(played.count(r#""cause": Text("final_call")"#) > 0);
    assert_eq!(played.count("aside"), 0);
}

#[test]
fn filtered_records_do_not_hide_a_crashing_record() {
    let mut plan = situation(situations::crash_among_filtered_records);
    plan.settings.run_ms = 300_000;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

/// In recovery a page has one batch, of which the filter leaves a few records.
#[test]
fn suspect_batch_keeps_its_records_under_a_filter_with_lanes() {
    let mut plan = situation(situations::crash_among_filtered_records);
    plan.settings.lanes = 10;
    plan.settings.run_ms = 300_000;
    plan.workload.backlog = 2_000;
    plan.workload.interval_ms = 1_000;
    plan.trouble_at = -1_000;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

/// The bad record is the 25th, so once its batch has 25 records, four halves in a row succeed.
#[test]
fn bisecting_a_crashing_batch_does_not_start_again() {
    let mut plan = Plan { trouble: Trouble::Record(Flaw::Kills), ..Plan::default_stack() };
    plan.settings.bisects = true;
    plan.settings.run_ms = 300_000;
    plan.workload.shards = 1;
    plan.workload.backlog = 1_000;
    plan.trouble_at = -48_800;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

#[test]
fn crashes_do_not_restart_a_quiet_shards_batching_window() {
    for tumbling_window_ms in [0, 60_000] {
        let mut plan = situation(situations::quiet_shard_beside_crashes);
        plan.settings.tumbling_window_ms = tumbling_window_ms;
        plan.settings.poll_ms = 5_000;
        assert_holds(plan);
    }
}

#[test]
fn invalid_key_does_not_block_its_lane() {
    let mut plan = situation(situations::invalid_key_with_lanes);
    plan.settings.run_ms = 300_000;
    let played = assert_holds(plan);
    assert!(played.count("RecordInvalid") > 50);
    assert_eq!(played.count("is named"), 0);
}

#[test]
fn lanes_repeat_nothing_despite_invalid_records() {
    assert_holds(situation(situations::invalid_records_with_a_hot_key));
}

#[test]
fn batching_window_lets_no_record_reach_its_maximum_age() {
    let mut plan = Plan::default_stack();
    plan.settings.run_ms = 300_000;
    plan.settings.poll_ms = 5_000;
    plan.settings.batching_window_ms = 300_000;
    plan.settings.max_age_ms = Some(60_000);
    plan.settings.on_failure = OnFailure::Queue;
    plan.workload.interval_ms = 5_000;
    assert!(!Bounds(&plan).may_reach_max_age());
    assert_holds(plan);
}

#[test]
fn conflicts_use_no_attempt() {
    let mut plan = Plan::default_stack();
    plan.settings.run_ms = 300_000;
    plan.settings.has_transactions = true;
    plan.settings.retries = Some(0);
    plan.settings.on_failure = OnFailure::Queue;
    plan.workload.interval_ms = 5_000;
    plan.workload.sharing = Sharing::Sum;
    assert!(assert_holds(plan).count("meets a held item") > 10);
}

#[test]
fn long_rust_call_starts_only_if_it_can_finish() {
    let mut plan = Plan::default_stack();
    plan.settings.run_ms = 130_000;
    plan.settings.poll_ms = 5_000;
    plan.workload.call_ms = 20_000;
    plan.workload.interval_ms = 2_000;
    assert_holds(plan);
}

#[test]
fn shard_is_not_shown_as_blocked_once_it_has_moved_on() {
    let mut plan = Plan { trouble: Trouble::Record(Flaw::Fails), ..Plan::default_stack() };
    plan.settings.run_ms = 300_000;
    plan.settings.poll_ms = 5_000;
    plan.workload.interval_ms = 5_000;
    assert!(assert_holds(plan).count("is named") > 0);
}

#[test]
fn new_deployment_takes_over_from_a_long_run() {
    let mut plan = Plan::default_stack();
    plan.settings.poll_ms = 5_000;
    plan.workload.interval_ms = 60_000;
    plan.operations.deployments = true;
    assert!(assert_holds(plan).count("a new version is deployed") > 0);
}

/// Each fault lasts longer than a lease, and than the time between two ticks.
#[test]
fn scheduled_runs_recover_from_each_fault_of_the_services() {
    const HISTORIES: usize = 3;
    for first in 0..HISTORIES {
        let mut faults: Vec<_> = Fault::ALL.into_iter().skip(first).step_by(HISTORIES).collect();
        // An edit changes nothing while another fault holds the checkpoints back.
        faults.sort_by_key(|fault| !fault.is_instant());
        let trouble = Trouble::Faults(faults.into_iter().map(|fault| (fault, 90_000)).collect());
        let mut plan = Plan { trouble, ..Plan::default_stack() };
        plan.settings.run_ms = 300_000;
        plan.settings.poll_ms = 5_000;
        plan.workload.interval_ms = 5_000;
        plan.workload.has_second_stream = true;
        assert!(assert_holds(plan).count("an operator") > 0);
    }
}
