//! Reads a stream in sessions (§read-again).
//!
//! A pause or a failure ends a session. While the run continues with other streams, a new session starts when the
//! pause ends, or a minute after the failure. It knows only which shards still have a worker, and what to report.

use std::future::pending;
use std::sync::Arc;

use tokio::time::{Instant, sleep, timeout};

use super::calls::StreamCalls;
use super::claims::Claims;
use super::discovery::Discovery;
use super::outcomes::StreamReport;
use super::planner::Planner;
use super::siblings::{Activity, Membership};
use super::table::ShardTable;
use super::workers::Workers;
use super::{Coordinator, guarded, pause};
use crate::engine::context::Context;
use crate::engine::run_settings::RunSettings;
use crate::engine::timing::{STREAM_RETRY, USEFUL_TIME};
use crate::lease::LEASE_DURATION;
use crate::report::problem::Problem;
use crate::report::summary::Reason;
use crate::time::at;

/// Why a session ended.
type SessionEnd = Result<Reason, Problem>;

/// Reads a stream until the run stops or there is nothing to do. Returns with every lease released and every task
/// joined, except for a handler that blocks its thread.
pub(crate) async fn supervise(run: Arc<Context>, membership: Membership) -> StreamReport {
    for warning in run.read.filter.iter().flat_map(|filter| filter.warnings()) {
        tracing::warn!(event = "filter_cannot_match", "{warning}");
    }
    let mut session = new_session(&run, &membership);
    let mut previous = None;
    loop {
        let end = read(&mut session, previous).await;
        let was_full = session.workers.is_full();
        if !wait_for_restart(&mut session, &run, &end).await {
            session.shut_down().await;
            return report(session, end, was_full);
        }
        membership.take();
        let mut next = new_session(&run, &membership);
        // If the run ends during the reopening, the previous session's end is the more useful report.
        next.calls.end_opening();
        next.shards.inherit(session.shards);
        next.workers.inherit(session.workers);
        membership.works(next.workers.is_working());
        session = next;
        previous = Some(end);
    }
}

fn new_session<'a>(run: &Context, membership: &'a Membership) -> Coordinator<'a> {
    let context = Arc::new(Context { phases: run.phases.child(), ..run.clone() });
    Coordinator {
        calls: Arc::new(StreamCalls::new(&context)),
        membership,
        shards: ShardTable::new(&context),
        workers: Workers::new(context.clone()),
        discovery: Discovery::new(),
        claims: Claims::new(),
        planner: Planner::new(&context, membership),
        entry: None,
        context,
    }
}

/// Runs a session. The `previous` one's end stands until the stream is open again.
async fn read(session: &mut Coordinator<'_>, mut previous: Option<SessionEnd>) -> SessionEnd {
    let context = session.context.clone();
    let calls = session.calls.clone();
    let activity = session.membership.work();
    let stop = &context.phases.stop;
    let stopped = async {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = at(context.run.stop_at) => stop.cancel(),
        }
    };
    let reading = async {
        let Some(stream) = session.open().await? else { return Ok(Reason::Paused) };
        if previous.take().is_some() {
            tracing::info!(event = "stream_resumed", "reading the stream again");
        }
        session.coordinate(&stream).await
    };
    let end = tokio::select! {
        // The stop comes first, so that the shards which workers release are not acquired again.
        biased;
        () = stopped => {
            let is_early = context.run.stop_at.is_none_or(|stop_at| Instant::now() < stop_at);
            calls.failure(&context.run, is_early).map_or(previous.unwrap_or(Ok(Reason::Deadline)), Err)
        }
        paused = guarded(&context, pause::wait_until(true, &context, &calls)) => paused.map(|()| Reason::Paused),
        end = guarded(&context, reading) => end,
        () = idle_timeout(&context.run, activity) => {
            calls.failure(&context.run, false).map_or_else(|| Ok(session.workers.outcomes.reason_to_leave()), Err)
        }
    };
    match &end {
        // Logged now, because other streams may keep the run going.
        Err(error) if !stop.is_cancelled() => {
            tracing::error!(event = "stream_failed", %error, "the stream cannot be read");
        }
        Ok(Reason::Paused) => tracing::info!(event = "stream_paused", "the stream is paused"),
        _ => {}
    }
    stop.cancel();
    end
}

/// Completes when a relay run has had no shard for longer than it could be waiting for a release and an expiry.
/// Whatever it is waiting for, newer runs are too, and they would pile up (§no-crowd).
async fn idle_timeout(run: &RunSettings, mut activity: Activity) {
    let Some(ahead) = run.relay.filter(|_| run.total.is_some()) else { return pending().await };
    while activity.is(false).await {
        if timeout(ahead.saturating_add(2 * LEASE_DURATION), activity.is(true)).await.is_err() {
            return;
        }
    }
    pending().await
}

/// Shuts the session down, and waits until another should start. Returns `false` if none will.
async fn wait_for_restart(session: &mut Coordinator<'_>, run: &Context, end: &SessionEnd) -> bool {
    if run.run.stop_when_caught_up || end.as_ref().is_ok_and(|reason| *reason != Reason::Paused) {
        return false;
    }
    let calls = session.calls.clone();
    let due = async {
        match end {
            // If the row cannot be read, the next session reports that.
            Ok(_) => drop(guarded(run, pause::wait_until(false, run, &calls)).await),
            Err(_) => sleep(STREAM_RETRY).await,
        }
        if run.run.stop_at.is_some_and(|stop_at| stop_at < Instant::now() + USEFUL_TIME) {
            pending::<()>().await;
        }
    };
    let no_other_stream = async {
        session.shut_down().await;
        session.membership.leave();
        session.membership.nobody_is_left().await;
    };
    tokio::select! {
        biased;
        () = run.phases.stop.cancelled() => false,
        () = no_other_stream => false,
        () = due => true,
    }
}

/// A run that `was_full` had stopped scanning, so the shards that it could not acquire or read are left to others.
fn report(session: Coordinator<'_>, end: SessionEnd, was_full: bool) -> StreamReport {
    let Coordinator { context, mut shards, workers, .. } = session;
    let mut outcomes = workers.outcomes;
    let now = context.store.now();
    shards.settle(now);
    outcomes.pass_on(|shard| shards.is_others(shard, now, &context.owner));
    for (shard, problem) in shards.failed_elsewhere(now) {
        outcomes.fail_unless_failed(shard, problem);
    }
    let unavailable = shards.unavailable(&context.run).filter(|_| !was_full);
    for (shard, problem) in unavailable.chain(shards.invalid()) {
        outcomes.fail(&shard, problem);
    }
    for shard in shards.readable() {
        outcomes.add_left(shard, shards.row(shard), context.counters.lags.of(shard));
    }
    outcomes.report(end)
}
