//! The repairs after a wrong filter and after wrong totals, wherever the wrong deployment began.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::time::Timestamp;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::{until, within};
use serde_json::{Value, json};

use super::deployment_log::{
    DeploymentLog, FILTER, FilterRepair, MISTYPED, RIGHT, affected_records,
};
use super::page::Section;
use super::site::Site;
use crate::processes::{STREAM, TABLE, final_output, lost_leases, now_ms, secs};
use crate::tool::SHARD;
use crate::tool::fixture::ANY_CODE;

/// What the wrong deployment has changed.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Filter,
    /// The handler's code. A variable stands for it, which gives the runs another `deployment` just the same.
    Code,
}

/// What the operator finds in the reader's log.
#[derive(Clone, Copy, Default)]
enum Logging {
    #[default]
    Complete,
    /// As 0.2.0 wrote it.
    WithoutAfterAndDeployment,
    Nothing,
}

impl Logging {
    fn show(self, log: &str) -> String {
        let without_fields = |line: &str| {
            let mut line: Value = serde_json::from_str(line).ok()?;
            line.as_object_mut()?.retain(|name, _| name != "after" && name != "deployment");
            Some(format!("{line}\n"))
        };
        match self {
            Self::Complete => log.to_owned(),
            Self::WithoutAfterAndDeployment => log.lines().filter_map(without_fields).collect(),
            Self::Nothing => String::new(),
        }
    }
}

/// A reader that gets a wrong deployment. Each record has a key of its own.
struct Incident {
    site: Site,
    fault: Fault,
    logging: Logging,
    /// The log of all runs so far.
    log: String,
    /// The log's length at the wrong deployment.
    deployed_at: usize,
    /// The log's length at the rollback.
    rolled_back_at: Option<usize>,
    time_less_lag: Option<Timestamp>,
    /// The keys that runs of the wrong deployment have passed to the handler.
    miscounted: BTreeSet<String>,
    /// The keys that were handled after the rollback.
    handled_since: BTreeSet<String>,
    is_wrong: bool,
}

fn sale(key: &str) -> Value {
    json!({ "key": key, "type": "sale" })
}

/// A sale that the wrong filter matches too.
fn matching_sale(key: &str) -> Value {
    json!({ "key": key, "type": "sale", "typ": "sale" })
}

/// Compares only the keys if the `log` shows a lost lease, after which records repeat. A stalled machine loses leases.
#[track_caller]
fn assert_totals(site: &Site, expected: BTreeMap<String, u32>, log: &str) {
    let totals = site.handled().totals;
    if lost_leases(log) > 0 {
        assert!(totals.keys().eq(expected.keys()), "{totals:?}");
    } else {
        assert_eq!(totals, expected);
    }
}

impl Incident {
    /// The right deployment has run once.
    async fn start(fault: Fault, logging: Logging) -> Self {
        let mut site = Site::start().await;
        // Every setting counts for `deployment`, so all runs get the same ones.
        site.set("LEASEHOLD_STOP_WHEN_CAUGHT_UP", true);
        site.set("LEASEHOLD_BATCH_SIZE", 1);
        site.set("LEASEHOLD_DEAGGREGATE", true);
        let mut incident = Self {
            site,
            fault,
            logging,
            log: String::new(),
            deployed_at: 0,
            rolled_back_at: None,
            time_less_lag: None,
            miscounted: BTreeSet::new(),
            handled_since: BTreeSet::new(),
            is_wrong: false,
        };
        incident.choose_runs(false);
        incident.write_and_run("first").await;
        incident
    }

    /// Chooses the deployment to which the next runs belong.
    fn choose_runs(&mut self, is_wrong: bool) {
        self.is_wrong = is_wrong;
        match self.fault {
            Fault::Filter => self.site.set(FILTER, if is_wrong { MISTYPED } else { RIGHT }),
            Fault::Code => self.site.set("HAS_BUG", is_wrong),
        }
    }

    fn deploy(&mut self) {
        self.deployed_at = self.log.len();
        self.choose_runs(true);
    }

    fn roll_back(&mut self) {
        self.rolled_back_at = Some(self.log.len());
        self.choose_runs(false);
    }

    fn handled_keys(&self) -> BTreeSet<String> {
        self.site.handled().totals.into_keys().collect()
    }

    /// Keeps a run's log, and notes the keys that it has added to those `before` it.
    fn note_run(&mut self, log: &str, before: &BTreeSet<String>) {
        self.log += log;
        let handled = &self.handled_keys() - before;
        if self.is_wrong {
            self.miscounted.extend(handled);
        } else if self.rolled_back_at.is_some() {
            self.handled_since.extend(handled);
        }
    }

    /// Writes six records, which spread over the open shards.
    async fn write(&mut self, name: &str) {
        for number in 0..6 {
            self.site.write(sale(&format!("{name}-{number}"))).await;
        }
    }

    async fn write_and_run(&mut self, name: &str) {
        self.write(name).await;
        let before = self.handled_keys();
        let log = self.site.tick().await;
        self.note_run(&log, &before);
    }

    /// Starts a run, and returns it once it has stored that the only shard is blocked at the key `rejected`.
    async fn blocked_run(&self) -> Function {
        self.site.reject(|change| change["key"] == "rejected");
        let reader = self.site.reader(&[]).await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        let is_blocked = async || {
            let row = self.site.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
            row.is_some_and(|row| row.contains_key("blocked"))
        };
        until("a blocked shard", is_blocked).await;
        reader
    }

    /// A run handles more records, and is killed before it can log its checkpoint.
    async fn write_and_crash(&mut self) {
        self.write("before-the-kill").await;
        self.site.write(sale("rejected")).await;
        let reader = self.blocked_run().await;
        reader.kill();
        reader.wait().await;
        self.site.reject(|_| false);
        self.log += &reader.output();

        // This spares the test the lease's time, and the wait for the killed run's call.
        let dynamo = &self.site.world.dynamo;
        let key = format!("{STREAM}:{SHARD}");
        let mut row = dynamo.row(TABLE, &key).await.unwrap();
        row.insert("lease_expiry".into(), AttributeValue::N((now_ms() - 60_000).to_string()));
        dynamo.put_row(TABLE, &key, row).await;
    }

    async fn split(&self, shard: &str) {
        self.site.world.kinesis.split(STREAM, shard).await;
    }

    fn shown_log(&self, deployed_at: usize) -> [String; 2] {
        <[&str; 2]>::from(self.log.split_at(deployed_at)).map(|log| self.logging.show(log))
    }

    /// Follows the page for the fault, while further records wait.
    async fn repair(mut self) {
        self.write("unread").await;
        let [earlier, later] = &self.shown_log(self.deployed_at);
        let log = DeploymentLog { earlier, later, time_less_lag: self.time_less_lag };
        match self.fault {
            Fault::Filter => self.assert_dropped_records_arrive(&log).await,
            Fault::Code => self.assert_miscounted_records_are_found(&log).await,
        }
    }

    async fn assert_dropped_records_arrive(mut self, log: &DeploymentLog<'_>) {
        let repair = FilterRepair::begin(&self.site, MISTYPED).await;
        self.choose_runs(false);
        for rewind in repair.rewinds(&self.site, log).await {
            let notices = self.site.agreeing(&rewind, 0).await.stderr;
            assert!(!notices.contains("warning"), "{rewind}: {notices}");
        }
        repair.resume(&self.site).await;
        self.log += &self.site.tick().await;

        let mut expected = self.site.written().totals;
        for key in &self.handled_since {
            let warning = "before you change the filter.** Otherwise the replay counts the newest records twice.";
            let section = Section::of("alarms", "EverythingFilteredAlarm");
            section.assert_says(warning);
            section.assert_says("Rolling `Filter` back needs the pause of step 1 too");
            Section::of("operations", "Deployments")
                .assert_says("needs a pause, even if you only roll it back");
            expected.insert(key.clone(), 2);
        }
        assert_totals(&self.site, expected, &self.log);
    }

    async fn assert_miscounted_records_are_found(self, log: &DeploymentLog<'_>) {
        let shown = self.rolled_back_at.map(|at| self.shown_log(at));
        let rollback = shown.as_ref().map(|[earlier, later]| DeploymentLog {
            earlier,
            later,
            time_less_lag: None,
        });
        let affected = affected_records(&self.site, log, rollback.as_ref()).await;

        let mut keys = Vec::from_iter(affected.iter().map(|it| it["key"].as_str().unwrap()));
        keys.sort_unstable();
        assert!(!keys.is_empty());
        assert_eq!(keys, Vec::from_iter(&self.miscounted));
    }
}

async fn after_a_kill(fault: Fault, logging: Logging) {
    let mut incident = Incident::start(fault, logging).await;
    incident.write_and_crash().await;
    incident.deploy();
    incident.write_and_run("wrong").await;
    incident.repair().await;
}

async fn inside_an_aggregate(fault: Fault) {
    let mut incident = Incident::start(fault, Logging::Complete).await;
    incident.site.write_aggregate(&["one", "two", "rejected", "four"].map(sale)).await;
    let reader = incident.blocked_run().await;
    incident.log += &final_output(&reader).await;
    incident.site.reject(|_| false);

    incident.deploy();
    incident.write_and_run("wrong").await;
    incident.repair().await;
}

/// The right deployment finishes one parent, and the wrong one another, whose children only it reads.
async fn across_reshards(fault: Fault, logging: Logging) {
    let mut incident = Incident::start(fault, logging).await;
    incident.split(SHARD).await;
    incident.write_and_run("right").await;
    if matches!(logging, Logging::Nothing) {
        incident.time_less_lag = Some(incident.site.next_second().await);
    }

    incident.deploy();
    incident.write("parent").await;
    incident.split("shardId-000000000001").await;
    incident.write_and_run("wrong").await;
    incident.repair().await;
}

/// The old deployment's last run acquires the shard after the operator has deployed. If the wrong deployment is also an
/// upgrade, only the old runs' lines lack the fields.
async fn after_a_late_old_run(fault: Fault, old_logging: Logging) {
    let mut incident = Incident::start(fault, Logging::Complete).await;
    incident.log = old_logging.show(&incident.log);
    incident.deploy();
    incident.choose_runs(false);
    incident.write_and_run("late").await;
    let late = incident.log.split_off(incident.deployed_at);
    incident.log += &old_logging.show(&late);
    incident.choose_runs(true);
    incident.write_and_run("wrong").await;
    incident.repair().await;
}

/// The rollback's runs have the first `deployment` again.
async fn after_a_rollback(fault: Fault, logging: Logging) {
    let mut incident = Incident::start(fault, logging).await;
    incident.deploy();
    incident.write_and_run("wrong").await;
    incident.roll_back();
    if fault == Fault::Code {
        // Only the rollback reads the children.
        incident.write("parent").await;
        incident.split(SHARD).await;
    }
    incident.write_and_run("right").await;
    incident.repair().await;
}

/// The user records after the last match must arrive, and those before it must not repeat.
async fn with_the_last_match_inside_an_aggregate() {
    let mut incident = Incident::start(Fault::Filter, Logging::Complete).await;
    incident.deploy();
    let users = [matching_sale("one"), matching_sale("two"), sale("three"), sale("four")];
    incident.site.write_aggregate(&users).await;
    incident.write_and_run("wrong").await;
    incident.repair().await;
}

/// The parent's `tail` also prints its child's match, which is no position of the parent. That match has overtaken a
/// dropped record of the parent, so the parent's rewind warns of old values.
async fn with_matches_across_a_reshard(only_counts: bool) {
    let mut incident = Incident::start(Fault::Filter, Logging::Complete).await;
    incident.deploy();
    incident.site.write(matching_sale("in-the-parent")).await;
    incident.site.write(json!({ "key": "a", "value": 1, "type": "sale" })).await;
    incident.split(SHARD).await;
    incident.site.write(json!({ "key": "a", "value": 2, "type": "sale", "typ": "sale" })).await;
    incident.write_and_run("wrong").await;

    let repair = FilterRepair::begin(&incident.site, MISTYPED).await;
    incident.choose_runs(false);
    let site = &incident.site;
    let (earlier, later) = incident.log.split_at(incident.deployed_at);
    let log = DeploymentLog { earlier, later, time_less_lag: None };
    let mut notices = String::new();
    for rewind in repair.rewinds(site, &log).await {
        let finished = if only_counts {
            site.agreeing(&rewind, ANY_CODE).await
        } else {
            site.declining(&rewind, ANY_CODE).await
        };
        notices += &finished.stderr;
    }
    assert_eq!(notices.matches("OLD values").count(), 1, "{notices}");

    let step = Section::of("alarms", "EverythingFilteredAlarm").whole_step(5);
    if only_counts {
        step.assert_says("If your handler only counts or appends, confirm the warning.");
        repair.resume(site).await;
        let log = site.tick().await;
        assert_totals(site, site.written().totals, &log);
    } else {
        step.assert_says("only upserts or deletes, answer no. Follow [Replay]");
        site.rewind().await;
        site.tick().await;
        site.assert_replayed();
    }
}

async fn with_a_complete_log(fault: Fault) {
    tokio::join!(
        Box::pin(after_a_kill(fault, Logging::Complete)),
        Box::pin(inside_an_aggregate(fault)),
        Box::pin(across_reshards(fault, Logging::Complete)),
        Box::pin(after_a_late_old_run(fault, Logging::Complete)),
        Box::pin(after_a_rollback(fault, Logging::Complete))
    );
}

async fn with_an_old_log_or_none(fault: Fault) {
    tokio::join!(
        Box::pin(after_a_kill(fault, Logging::WithoutAfterAndDeployment)),
        Box::pin(across_reshards(fault, Logging::WithoutAfterAndDeployment)),
        Box::pin(after_a_rollback(fault, Logging::WithoutAfterAndDeployment)),
        Box::pin(after_a_late_old_run(fault, Logging::WithoutAfterAndDeployment)),
        Box::pin(across_reshards(fault, Logging::Nothing))
    );
}

#[tokio::test]
async fn filters_repair_begins_where_the_deployment_began() {
    with_a_complete_log(Fault::Filter).await;
}

#[tokio::test]
async fn filters_repair_continues_after_each_shards_last_match() {
    tokio::join!(
        Box::pin(with_the_last_match_inside_an_aggregate()),
        Box::pin(with_matches_across_a_reshard(true)),
        Box::pin(with_matches_across_a_reshard(false))
    );
}

/// The wrong filter's run is still reading when the repair begins.
#[tokio::test]
async fn filters_repair_ends_the_run_of_two_streams() {
    const STREAMS: [&str; 2] = [STREAM, "refunds"];
    let mut site = Site::start().await;
    site.world.kinesis.create_stream(STREAMS[1], 1).await;
    site.set("LEASEHOLD_STREAMS", STREAMS.join(","));
    site.set(FILTER, MISTYPED);
    for stream in STREAMS {
        site.write_to_stream(stream, matching_sale(&format!("{stream}-matched"))).await;
        site.write_to_stream(stream, sale(&format!("{stream}-dropped"))).await;
    }

    let old_reader = site.reader(&[]).await;
    let old_run = old_reader.invoke(Invocation::default().within(secs(900)));
    let step_one = async {
        until("both matches", async || site.handled().totals.len() == STREAMS.len()).await;
        let first = FilterRepair::begin_on(&site, MISTYPED, STREAMS[0]).await;
        [first, FilterRepair::begin_on(&site, MISTYPED, STREAMS[1]).await]
    };
    let (outcome, repairs) = tokio::join!(within("the old run's end", old_run), step_one);
    outcome.unwrap();
    let log = final_output(&old_reader).await;

    site.set(FILTER, RIGHT);
    site.tick().await;
    for (stream, repair) in STREAMS.iter().zip(&repairs) {
        let field = format!(r#""stream":"{stream}""#);
        let later = Vec::from_iter(log.lines().filter(|line| line.contains(&field))).join("\n");
        let log = DeploymentLog { earlier: "", later: &later, time_less_lag: None };
        for rewind in repair.rewinds(&site, &log).await {
            site.agreeing(&rewind, 0).await;
        }
    }
    let [repair, _] = repairs;
    repair.resume(&site).await;
    site.tick_and_assert_right().await;
}

#[tokio::test]
async fn filters_repair_works_with_an_old_log_or_none() {
    with_an_old_log_or_none(Fault::Filter).await;
}

#[tokio::test]
async fn wrong_totals_finds_exactly_the_miscounted_records() {
    with_a_complete_log(Fault::Code).await;
}

#[tokio::test]
async fn wrong_totals_works_with_an_old_log_or_none() {
    with_an_old_log_or_none(Fault::Code).await;
}
