//! Shows that each check can fail: a deliberate mistake around the engine must violate it. `make mutants` does the same
//! with mistakes in the engine.

use crate::history::{Findings, History, assert_holds};
use crate::plan::{Control, Fault, Flaw, OnFailure, Plan, Trouble};

/// A short history on the template's defaults.
fn plan_with(control: Control, trouble: Trouble) -> Plan {
    let mut plan =
        Plan { control: Some(control), trouble, trouble_at: 5_000, ..Plan::default_stack() };
    plan.settings.run_ms = 130_000;
    plan.settings.poll_ms = 5_000;
    plan
}

fn assert_violates(check: &'static str, plan: Plan) {
    assert!(History::of(plan).seeking(check).play().violation.is_some(), "{check} has held");
}

#[test]
fn skipped_record_is_found() {
    for check in ["nothing-skipped", "nothing-lost"] {
        assert_violates(check, plan_with(Control::SkipsRecords, Trouble::None));
    }
}

#[test]
fn good_record_in_the_destination_is_found() {
    let mut plan = plan_with(Control::HidesOutage, Trouble::Outage { is_throttled: false });
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(1);
    assert_violates("only-bad-set-aside", plan);
}

#[test]
fn delayed_or_blamed_healthy_shard_is_found() {
    assert_violates("keeps-up", plan_with(Control::SharesLock, Trouble::Record(Flaw::Hangs)));
    assert_violates(
        "never-blamed",
        plan_with(Control::FailsEverywhere, Trouble::Record(Flaw::Fails)),
    );
}

#[test]
fn troubled_shard_that_stands_still_is_found() {
    assert_violates(
        "moves-on",
        plan_with(Control::FailsEverywhere, Trouble::Record(Flaw::FailsOnce)),
    );
    for flaw in [Flaw::Fails, Flaw::Kills] {
        assert_violates("says-why", plan_with(Control::HidesSigns, Trouble::Record(flaw)));
    }
}

#[test]
fn second_effect_is_found() {
    let mut plan = plan_with(Control::WritesBeforeFailing, Trouble::Record(Flaw::FailsOnce));
    plan.trouble_at = 7_000;
    assert_violates("effect-once", plan);
}

#[test]
fn key_out_of_order_after_a_reshard_is_found() {
    let mut plan = plan_with(Control::OmitsParents, Trouble::Record(Flaw::Fails));
    plan.workload.shards = 1;
    plan.settings.run_ms = 900_000;
    plan.operations.reshards = true;
    assert_violates("in-order", plan);
}

#[test]
fn record_in_no_window_is_found() {
    let mut plan = plan_with(Control::ForgetsState, Trouble::None);
    plan.settings.tumbling_window_ms = 20_000;
    assert_violates("one-window", plan);
}

#[test]
fn record_in_two_windows_is_found() {
    let mut plan = plan_with(Control::KeepsState, Trouble::None);
    plan.settings.tumbling_window_ms = 20_000;
    plan.workload.shards = 1;
    assert_violates("one-window", plan);
}

#[test]
fn delivery_of_a_filtered_record_is_found() {
    let mut plan = plan_with(Control::OmitsFilter, Trouble::None);
    plan.settings.filtered_percent = 50;
    assert_violates("filtered-is-done", plan);
}

#[test]
fn overlapping_runs_of_a_relay_are_found() {
    for (check, shards) in [("one-run-at-a-time", 2), ("no-crowd", 8), ("no-churn", 8)] {
        let mut plan = plan_with(Control::BalancesRuns, Trouble::None);
        plan.settings.run_ms = 900_000;
        plan.workload.shards = shards;
        plan.workload.interval_ms = 60_000;
        assert_violates(check, plan);
    }
}

#[test]
fn failed_run_without_trouble_is_found() {
    assert_violates("calm-runs-succeed", plan_with(Control::FailsEverywhere, Trouble::None));
}

#[test]
fn pause_without_a_deleted_row_is_found() {
    let deletion = Trouble::Faults(vec![(Fault::RowDeleted, 0)]);
    let plan = Plan { trouble_at: 60_000, ..plan_with(Control::HidesDeletion, deletion) };
    assert_violates("deleted-row-pauses", plan.clone());

    // The same history holds if the deletion counts, and then has a pause.
    assert!(assert_holds(Plan { control: None, ..plan }).count("pauses stream 0") > 0);
}

#[test]
fn missed_deadline_is_found() {
    assert_violates("back-in-time", plan_with(Control::MisreadsDeadline, Trouble::None));
}

#[test]
fn call_that_outlasts_its_declared_timeout_is_found() {
    let control = Some(Control::UnderstatesTimeout);
    let storms = (1..500).map(|seed| Plan { control, ..Plan::of_storm(seed) });
    let mut with_function = storms.filter(|plan| plan.settings.left_call_ms() > Some(5_000));
    let overlaps =
        |plan| History::of(plan).seeking("calls-never-overlap").play().violation.is_some();
    assert!(with_function.any(overlaps));
}

/// A storm tolerates failed runs, and its later runs would finish every record.
#[test]
fn failed_self_check_is_found_in_a_storm() {
    for control in [Control::FailsAssertion, Control::LogsUnhandled] {
        assert_violates("self-checks-hold", Plan { control: Some(control), ..Plan::of_storm(1) });
    }
}

#[test]
fn only_a_missed_time_bound_is_tolerated() {
    let mut findings = Findings::default();
    let mut late = plan_with(Control::BalancesRuns, Trouble::None);
    late.settings.run_ms = 300_000;
    late.workload.interval_ms = 60_000;
    let played = History::of(late).play();
    assert!(played.count("the trouble is mended") > 0, "the history must go on after a miss");
    findings.add(1, &played);
    assert!(findings.is_acceptable(1) && !findings.is_acceptable(0));

    findings.add(2, &History::of(plan_with(Control::SkipsRecords, Trouble::None)).play());
    assert!(!findings.is_acceptable(5));
}

/// Each search starts at a seed that is known to show the violation, and goes on if the histories have changed.
#[test]
fn weakened_conditions_cause_a_violation() {
    for (control, from) in [
        (Control::IgnoresCounter, 2),
        (Control::IgnoresOwner, 312),
        (Control::IgnoresCheckpoint, 7),
        (Control::IgnoresPosition, 41),
    ] {
        let found = (from..20_000).find_map(|seed| {
            let history = History::of(Plan { control: Some(control), ..Plan::of_storm(seed) });
            let history = if control == Control::IgnoresPosition {
                history.seeking("applied-once")
            } else {
                history
            };
            Some((seed, history.play().violation?))
        });
        println!("{control:?}: {found:?}");
        assert!(found.is_some(), "{control:?}");
    }
}
