//! Names what a plan has, so that a run of many seeds can show that it met every pair.

use std::collections::BTreeSet;

use super::{Aggregates, Flaw, Form, Keys, Mode, OnFailure, Plan, Trouble};

type Feature = (&'static str, fn(&Plan) -> bool);

const MODES: &[Feature] = &[
    ("relay", |it| it.settings.mode == Mode::Relay),
    ("balanced", |it| it.settings.mode == Mode::Balanced),
    ("stop when caught up", |it| it.settings.mode == Mode::StopsWhenCaughtUp),
    ("idle exit", |it| it.settings.mode == Mode::ExitsWhenIdle),
];

const FORMS: &[Feature] = &[
    ("batch handler", |it| it.settings.form == Form::Batch),
    ("done_to", |it| it.settings.form == Form::Steps),
    ("each", |it| it.settings.form == Form::Each),
    ("handler function", |it| it.settings.form == Form::Function),
];

const ORDERINGS: &[Feature] = &[
    ("lanes", |it| it.settings.lanes > 1),
    ("transactions", |it| it.settings.has_transactions),
    ("tumbling windows", |it| it.settings.tumbling_window_ms > 0),
];

const RECORDS: &[Feature] = &[
    ("table", |it| it.workload.is_table),
    ("unpacked aggregates", |it| it.settings.aggregates == Aggregates::Unpacked),
    ("whole aggregates", |it| it.settings.aggregates == Aggregates::Whole),
];

const STARTS: &[Feature] =
    &[("latest", |it| it.settings.starts_at_latest), ("backlog", |it| it.workload.backlog > 0)];

const DESTINATIONS: &[Feature] = &[
    ("queue", |it| it.settings.on_failure == OnFailure::Queue),
    ("discard", |it| it.settings.on_failure == OnFailure::Discard),
];

const TROUBLES: &[Feature] = &[
    ("no trouble", |it| it.trouble == Trouble::None),
    ("one failure", |it| it.trouble == Trouble::Record(Flaw::FailsOnce)),
    ("failing record", |it| it.trouble == Trouble::Record(Flaw::Fails)),
    ("hanging record", |it| it.trouble == Trouble::Record(Flaw::Hangs)),
    ("killing record", |it| it.trouble == Trouble::Record(Flaw::Kills)),
    ("invalid records", |it| matches!(it.trouble, Trouble::Invalid(_))),
    ("bad final call", |it| matches!(it.trouble, Trouble::FinalCall(_))),
    ("outage", |it| matches!(it.trouble, Trouble::Outage { .. })),
    ("random kills", |it| it.trouble == Trouble::RandomKills),
    ("service faults", |it| matches!(it.trouble, Trouble::Faults(_))),
];

/// A plan has at most one feature of each of these lists.
const ALTERNATIVES: [&[Feature]; 7] =
    [MODES, FORMS, ORDERINGS, RECORDS, STARTS, DESTINATIONS, TROUBLES];

const INDEPENDENT: &[Feature] = &[
    ("no recovery runs", |it| !it.settings.has_recovery_runs),
    ("standby", |it| it.settings.has_standby),
    ("shard limit", |it| it.settings.max_shards.is_some()),
    ("namespace", |it| it.settings.has_namespace),
    ("batching window", |it| it.settings.batching_window_ms > 0),
    ("filter", |it| it.settings.filtered_percent > 0),
    ("retry limit", |it| it.settings.retries.is_some()),
    ("bisecting", |it| it.settings.bisects),
    ("parking", |it| it.settings.parks),
    ("age limit", |it| it.settings.max_age_ms.is_some()),
    ("call timeout", |it| it.settings.timeout_ms.is_some()),
    ("partial replies", |it| it.settings.reports_failures),
    ("second stream", |it| it.workload.has_second_stream),
    ("quiet shard", |it| it.workload.has_quiet_shard),
    ("skewed keys", |it| matches!(it.workload.keys, Keys::Hot | Keys::Bursts)),
    ("reshards", |it| it.operations.reshards),
    ("pauses", |it| it.operations.pauses),
    ("deployments", |it| it.operations.deployments),
    ("signals", |it| it.operations.signals),
];

/// The other pairs that the reader refuses, or that have no meaning.
const IMPOSSIBLE: [[&str; 2]; 10] = [
    ["parking", "discard"],
    ["parking", "age limit"],
    ["done_to", "transactions"],
    ["done_to", "tumbling windows"],
    ["each", "tumbling windows"],
    ["transactions", "partial replies"],
    ["done_to", "bad final call"],
    ["each", "bad final call"],
    ["lanes", "bad final call"],
    ["transactions", "bad final call"],
];

/// The pairs of features that may be combined, but that none of these plans has.
pub fn unmet_pairs(plans: impl IntoIterator<Item = Plan>) -> BTreeSet<[&'static str; 2]> {
    let all: Vec<_> = ALTERNATIVES.into_iter().chain([INDEPENDENT]).flatten().collect();
    let names = |features: &[&Feature]| features.iter().map(|(name, _)| *name).collect::<Vec<_>>();

    let mut unmet = pairs(&names(&all));
    let mut remove = |names: &[&'static str]| {
        for pair in pairs(names) {
            unmet.remove(&pair);
        }
    };
    for alternatives in ALTERNATIVES {
        remove(&names(&alternatives.iter().collect::<Vec<_>>()));
    }
    for pair in IMPOSSIBLE {
        remove(&pair);
    }
    for plan in plans {
        let present: Vec<_> = all.iter().copied().filter(|(_, has)| has(&plan)).collect();
        remove(&names(&present));
    }
    unmet
}

fn pairs(names: &[&'static str]) -> BTreeSet<[&'static str; 2]> {
    let all = names.iter().flat_map(|one| names.iter().map(move |other| [*one, *other]));
    all.filter(|[one, other]| one < other).collect()
}
