//! Builds a plan's broker and its runs, as the function does from its variables.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use leasehold::config::Config;
use leasehold::{Broker, Filter, OnGap, Position, Record, Run, Subscription, each};

use super::handler::SimulatedHandler;
use super::link::Link;
use super::services::Services;
use crate::bounds::{IDLE_EXIT, RELAY, TICK};
use crate::plan::{Aggregates, Build, Control, Form, Mode, OnFailure, Plan};
use crate::world::{EFFECTS, Invocation, NAMESPACE, World};

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub fn build(plan: &Arc<Plan>, build: Build, link: &Arc<Link>) -> Broker {
    let services = Services(link.clone());
    let streams = 0..=usize::from(plan.workload.has_second_stream);
    let lanes = NonZeroUsize::new(build.lanes).unwrap();
    let subscribe = |stream| subscription(plan, stream, &services).parallelization_factor(lanes);
    let subscriptions: Vec<_> = streams.map(subscribe).collect();
    let broker = Broker::new(services.clone(), services).clock(link.clone());

    let handler = SimulatedHandler { plan: plan.clone(), link: link.clone() };
    if plan.settings.form != Form::Each {
        return broker.subscribe_all(subscriptions, handler);
    }
    let per_record = each(move |record: Record| {
        let handler = handler.clone();
        async move { handler.handle_record(record).await }
    });
    broker.subscribe_all(subscriptions, per_record)
}

fn subscription(plan: &Plan, stream: usize, services: &Services) -> Subscription {
    let settings = &plan.settings;
    // The call timeout has a variable, but no builder method.
    let timeout = settings.timeout_ms.map(|timeout| timeout.to_string()).unwrap_or_default();
    let variables = [
        ("LEASEHOLD_STREAMS".to_owned(), World::stream_name(plan, stream).to_owned()),
        ("LEASEHOLD_TARGET_TIMEOUT_MS".to_owned(), timeout),
    ];
    let mut subscription = Config::from_vars(variables).unwrap().subscriptions.remove(0);
    subscription = subscription
        .start_at(if settings.starts_at_latest { Position::Latest } else { Position::TrimHorizon })
        .on_gap(if settings.fails_on_gap { OnGap::Fail } else { OnGap::Continue })
        .poll(millis(settings.poll_ms))
        .read_share(settings.read_share)
        .batch_size(settings.batch_size)
        .batching_window(millis(settings.batching_window_ms))
        .tumbling_window(millis(settings.tumbling_window_ms))
        .deaggregate(settings.aggregates != Aggregates::Whole)
        .bisect_batch_on_error(settings.bisects)
        .park_failing_keys(settings.parks)
        .redact_errors(settings.redacts_errors);

    if settings.has_namespace {
        subscription = subscription.namespace(NAMESPACE);
    }
    if settings.has_transactions {
        subscription = subscription.transaction_tables([EFFECTS]);
    }
    if settings.filtered_percent > 0 && !plan.has(Control::OmitsFilter) {
        let pattern = match plan.workload.is_table {
            true => r#"{"eventName":["INSERT"]}"#,
            false => r#"{"data":{"eventName":["INSERT"]}}"#,
        };
        subscription = subscription.filter(Filter::parse(pattern).unwrap());
    }
    if settings.on_failure != OnFailure::None {
        subscription = subscription.on_failure(services.clone());
    }
    if let Some(retries) = settings.retries {
        subscription = subscription.maximum_retry_attempts(retries);
    }
    if let Some(age) = settings.max_age_ms {
        subscription = subscription.maximum_record_age(millis(age));
    }
    subscription
}

/// Must be called within the process's runtime.
pub fn run(plan: &Plan, number: usize, invocation: &Invocation) -> Run {
    let settings = &plan.settings;
    let excess = if plan.has(Control::MisreadsDeadline) { TICK } else { 0 };
    let mut run = Run::lasting(millis(invocation.lasting_ms + excess))
        .margin(millis(settings.margin_ms))
        .owner(invocation.owner(number))
        .seed(plan.seed.wrapping_mul(31).wrapping_add(number as u64))
        .recover(invocation.is_recovery)
        .standby(settings.has_standby)
        .max_runs(NonZeroUsize::new(5).unwrap())
        .stop_when_caught_up(invocation.stops_when_caught_up);

    if settings.mode != Mode::Balanced && !plan.has(Control::BalancesRuns) {
        run = run.relay(millis(RELAY));
    }
    if settings.mode == Mode::ExitsWhenIdle {
        run = run.idle_exit(millis(IDLE_EXIT));
    }
    if let Some(most) = settings.max_shards {
        run = run.max_shards(NonZeroUsize::new(most).unwrap());
    }
    run
}
