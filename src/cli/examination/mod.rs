//! Makes the checks, for `check` and `set`. A check must not print what it finds, but return a [`Finding`].
//!
//! | Part | Job |
//! |---|---|
//! | `settings` | The checks of settings that a reader accepts, but that do harm |
//! | `scope` | Which checks a change of settings concerns |
//! | `schedule` | How long records can wait for a tick |

mod schedule;
mod scope;
mod settings;

use std::collections::{HashMap, HashSet};

pub(super) use self::schedule::Schedule;
use self::scope::Check;
pub(super) use self::scope::{SCHEDULE_STATE, Scope, TIMEOUT};
use crate::cli::filter_report::{Counts, FilterReport, Samples};
use crate::cli::finding::{Finding, Severity};
use crate::cli::operator::backfill::DynamoTables;
use crate::cli::operator::check::fan_out::consumer_resource;
use crate::cli::operator::check::settings::SettingProblems;
use crate::cli::operator::check::{self, Access, Probe};
use crate::cli::operator::pause_state::PauseState;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{ErrorKind, Exit, StreamContext, ToolError, clean, recreated};
use crate::cli::output::hint::Hint;
use crate::cli::output::text::count;
use crate::cli::session::variables::{
    BUCKET_OWNER, CONSUMER, FILTER, HANDLER, ON_FAILURE, STREAMS,
};
use crate::cli::session::{DescribedStream, Session};
use crate::config::HandlerSetting;
use crate::destination::{DestinationArn, OnFailure, Service};
use crate::source::{DynamoStreamsSource, StreamName};

/// What to check, and with which knowledge beyond the session's.
pub(super) struct Examiner<'a> {
    pub(super) session: &'a Session,
    pub(super) overrides: &'a Overrides,
    pub(super) scope: &'a Scope,
    pub(super) samples: &'a Samples,
    /// Only `set` knows it.
    pub(super) schedule: Option<&'a Schedule>,
}

/// The settings that were given as options of `check`.
#[derive(Default)]
pub(super) struct Overrides {
    pub(super) handler: Option<String>,
    pub(super) on_failure: Option<OnFailure>,
    pub(super) bucket_owner: Option<String>,
}

/// All that the checks have found.
#[derive(Default)]
pub(super) struct Examination {
    pub(super) probes: Vec<Probe>,
    /// They describe the streams.
    pub(super) sentences: Vec<String>,
    /// What the reader's own parser refuses. `set` looks for that itself, before it makes any call.
    pub(super) problems: SettingProblems,
    pub(super) filter_counts: Vec<(StreamName, Counts)>,
    /// How much of each sample the filter matches.
    pub(super) matches: Vec<String>,
    pub(super) findings: Vec<Finding>,
}

impl Examination {
    /// The findings, and one for each resource's first failed probe. A denial of the operator's credentials says
    /// nothing about the reader's role, so it gets the severity `denial`, or no finding. The resource's later probes may
    /// fail only because of the first.
    pub(super) fn into_findings(
        self,
        session: &Session,
        denial: Option<&Severity>,
    ) -> Vec<Finding> {
        let mut failed_resources = HashSet::new();
        let mut findings = Vec::new();
        for Probe { action, resource, access } in self.probes {
            let (severity, error) = match access {
                Access::Failed(error) => (severity_of(&error).or_else(|| denial.cloned()), error),
                Access::Unusable(error) => (Some(Severity::Warning), error),
                Access::Allowed | Access::Likely | Access::Untried => continue,
            };
            if failed_resources.insert(resource.clone())
                && let Some(severity) = severity
            {
                // The remedy for a wrong name is an option that `set` does not take.
                let cause = error.wrong_name.as_deref().unwrap_or(&error.failure);
                let finding = Finding::new(severity, format!("{action} fails: {cause}"));
                findings.push(finding.about(probe_subject(session, resource)));
            }
        }
        findings.extend(self.findings);
        findings
    }

    fn lacks_lease_table(&self, session: &Session) -> bool {
        self.probes.iter().any(|Probe { resource, access, .. }| {
            matches!(access, Access::Failed(error) if error.exit == Exit::NotFound)
                && session.contexts.iter().any(|context| context.store.name() == *resource)
        })
    }
}

/// The variables that the reader starts with. Flags override this process's variables. They only complete a deployed
/// function's, because no flag changes what its runs see.
fn reader_variables(session: &Session, overrides: &Overrides) -> HashMap<String, String> {
    let streams = session.contexts.iter().map(|context| {
        let stream = &context.stream;
        match (stream.arn(), stream.table()) {
            (Some(arn), _) => arn.to_owned(),
            (None, Some(table)) => format!("dynamodb:{table}"),
            (None, None) => stream.name().to_owned(),
        }
    });
    let on_failure = overrides.on_failure.as_ref().map(|choice| match choice {
        OnFailure::Destination(arn) => arn.as_str().to_owned(),
        OnFailure::Discard => "discard".to_owned(),
    });
    // The runs of a function that has a destination get no owner from a flag.
    let has_deployed_destination =
        session.is_of_function && session.variables.contains_key(ON_FAILURE);
    let bucket_owner = if has_deployed_destination { None } else { overrides.bucket_owner.clone() };
    let chosen = [
        (STREAMS, Some(Vec::from_iter(streams).join(","))),
        ("LEASEHOLD_TABLE", Some(session.lease_table.clone())),
        (HANDLER, overrides.handler.clone()),
        (ON_FAILURE, on_failure),
        (BUCKET_OWNER, bucket_owner),
    ];

    let mut variables = session.variables.clone();
    for (name, value) in chosen {
        let is_deployed = session.is_of_function && variables.contains_key(name);
        if !is_deployed && let Some(value) = value {
            variables.insert(name.to_owned(), value);
        }
    }
    variables
}

/// `None` for a denial.
fn severity_of(failure: &ToolError) -> Option<Severity> {
    match failure.exit {
        Exit::Denied => None,
        Exit::NotFound => Some(Severity::Missing),
        _ if failure.is_transient || failure.kind == ErrorKind::Unavailable => {
            Some(Severity::Unchecked)
        }
        _ => Some(Severity::Warning),
    }
}

/// A probe names only the stream's name, which streams of other regions and accounts can have too. It does not
/// name the consumer at all.
fn probe_subject(session: &Session, resource: String) -> String {
    if session.contexts.iter().any(|context| resource == consumer_resource(&context.stream)) {
        return format!("{resource}: {:?}", session.variables.get(CONSUMER));
    }
    let mut streams = session.contexts.iter().map(|context| &context.stream);
    let stream = streams.find(|stream| resource == format!("stream {stream}"));
    stream.map_or(resource, |stream| format!("stream {stream:?}"))
}

impl<'a> Examiner<'a> {
    pub(super) async fn examine(&self) -> Examination {
        let Self { session, overrides, scope, schedule, .. } = *self;
        let mut found = Examination {
            problems: check::settings::validate(&reader_variables(session, overrides)),
            ..Examination::default()
        };
        let mut streams = Vec::new();
        for context in &session.contexts {
            if scope.includes(Check::StreamProbes) {
                self.probe_stream(context, &mut found).await;
            }
            if scope.includes(Check::LeaseTableProbes) {
                found.probes.extend(check::table(context).await);
                if session.has_windows() {
                    found.probes.push(clean::check_state_deletion(context).await);
                }
            }
            if scope.includes(Check::Rows) {
                streams.extend(self.examine_rows(context, &mut found).await);
            }
        }
        self.probe_other_resources(&mut found).await;
        self.try_sample(&mut found).await;

        let findings = &mut found.findings;
        let missing = session.missing_on_lambda().into_iter();
        findings.extend(missing.map(|text| Finding::new(Severity::Invalid, text)));
        findings.extend(settings::harmful(session, scope).await);
        // With a disabled schedule, no record is doubled or given up. So enabling it makes these findings new.
        if schedule.is_none_or(|schedule| schedule.is_enabled) {
            findings.extend(settings::record_age(session, scope, schedule).await);
            if scope.includes(Check::Rows) {
                findings.extend(session.other_feeders(&streams).await);
            }
        }
        if scope.includes(Check::HandlerConfiguration) {
            findings
                .extend(settings::handler_function(session, overrides.handler.as_deref()).await);
        }
        found
    }

    async fn probe_stream(&self, context: &StreamContext, found: &mut Examination) {
        let Session { aws, aws_for_streams, .. } = self.session;
        let key;
        let (probes, sentence) = if context.stream.table().is_some() {
            let tables = DynamoTables::new(aws, aws_for_streams, &context.stream);
            let source = DynamoStreamsSource::new(aws_for_streams);
            let probed = check::dynamodb::probes(&source, &context.stream).await;
            // A reader that was given the stream's ARN needs no permission for this call.
            key = tables.describe().await.ok().and_then(|table| table.kms_key);
            probed
        } else {
            let kinesis = aws_sdk_kinesis::Client::new(aws_for_streams);
            key = match self.scope {
                Scope::Whole => check::encryption::customer_key(&kinesis, &context.stream).await,
                // The test of a key raises the stream's iterator age, and could find only a denial.
                Scope::Change(_) => None,
            };
            check::stream(context, key.as_deref()).await
        };
        found.probes.extend(probes);
        found.sentences.extend(sentence);
        found.sentences.extend(key.as_deref().map(key_advice));
    }

    /// Looks at the state of the stream's rows. Returns the stream, if its ARN is known.
    async fn examine_rows(
        &self,
        context: &'a StreamContext,
        found: &mut Examination,
    ) -> Option<DescribedStream<'a>> {
        let session = self.session;
        let key = context.stream_key();
        let of_runs = recreated::context_of_runs(context).await;
        let rows = format!("the rows {key} of {:?} in {}", of_runs.stream, session.lease_table);
        let survey = Survey::read(&of_runs).await;

        // The settings may give the ARN of a stream that the operator cannot describe.
        let mut arn = context.stream.arn().map(str::to_owned);
        let mut refusal = None;
        if let Ok(survey) = &survey {
            arn = Some(survey.description.arn.clone());
            let sharing = session.other_function_warning(context, survey).map(Finding::warning);
            found.findings.extend(sharing.map(|it| it.about(format!("the holders of {rows}"))));
            found.findings.extend(state_note(context, survey).map(|it| it.about(&rows)));
            refusal = session.refusal_to_open(context, survey).await.map(|it| it.into_error());
        }

        let is_disabled = refusal.is_none() && survey.as_ref().is_ok_and(|it| it.is_disabled);
        if let Some(error) = refusal.or(recreated::why_runs_fail(&of_runs, survey)) {
            let text = match is_disabled {
                // That error's text includes its remedy.
                true => format!("stream {key} is DISABLED, and runs fail at its end"),
                false => error.failure.clone(),
            };
            let finding = Finding::new(Severity::Stopped(error), text);
            found.findings.push(finding.about(format!("the state of {rows}")));
        }
        Some(DescribedStream { context, arn: arn? })
    }

    /// Tries the fan-out consumers, the transaction tables, the handler function and the destination.
    async fn probe_other_resources(&self, found: &mut Examination) {
        let Self { session, scope, .. } = self;
        let Session { aws, contexts, variables, .. } = session;
        if scope.includes(Check::FanOutProbes) {
            found.probes.extend(check::fan_out::probes(contexts, variables).await);
        }
        if scope.includes(Check::TransactionProbes) {
            let tables = check::tables::describe(aws, contexts, variables).await;
            found.findings.extend(tables.undescribed.into_iter().map(undescribed_table));
            found.probes.extend(tables.probes);
            // Each trial transaction includes the lease table, which a change may be about to create.
            if matches!(scope, Scope::Whole) || !found.lacks_lease_table(session) {
                found.probes.extend(check::transactions::probes(contexts, variables).await);
            }
        }
        if scope.includes(Check::HandlerProbe)
            && let HandlerSetting::Lambda(function) = &session.handler
        {
            found.probes.push(check::target(aws, function).await);
        }
        if scope.includes(Check::DestinationProbe)
            && let Some(arn) = self.destination()
        {
            // Only S3 has a separate location for each stream, so any other destination is checked once.
            let streams = if arn.service() == Service::S3 { usize::MAX } else { 1 };
            for context in contexts.iter().take(streams) {
                let owner = session.bucket_owner(self.overrides.bucket_owner.clone());
                found.probes.push(check::destination(aws, arn, owner, &context.stream_key()).await);
            }
        }
    }

    async fn try_sample(&self, found: &mut Examination) {
        // The session would report a malformed filter a second time.
        let is_malformed = found.problems.fatal.iter().any(|it| it.starts_with(FILTER));
        if is_malformed || !self.scope.includes(Check::Sample) {
            return;
        }
        let report = FilterReport::of(self.session, self.destination(), self.samples).await;
        found.filter_counts = report.counts;
        found.matches = report.sentences;
        found.findings.extend(report.findings);
        // A filter that has worked on these streams so far must not hold up a repair.
        if self.scope.touches(&[FILTER, STREAMS]) {
            found.findings.extend(report.untried);
        }
    }

    fn destination(&self) -> Option<&DestinationArn> {
        match &self.overrides.on_failure {
            Some(OnFailure::Destination(arn)) => Some(arn),
            Some(OnFailure::Discard) => None,
            None => self.session.destination.as_ref(),
        }
    }
}

fn undescribed_table((table, error): (String, ToolError)) -> Finding {
    // The trial transactions on the table have this subject too.
    let subject = format!("table {table}");
    if error.exit == Exit::NotFound {
        return Finding::new(Severity::Missing, error.to_string()).about(subject);
    }
    let text = format!(
        "{error}; runs work without that call, but Puts to the table may then take no turns, so that shards that put \
         the same item cancel each other's transactions"
    );
    Finding::new(Severity::Unchecked, text).about(subject)
}

/// The note for a paused or blocked stream, which passes every check. It gives no remedy: the pause may be someone
/// else's, and a blockage has many causes.
fn state_note(context: &StreamContext, survey: &Survey) -> Option<Finding> {
    let state = match (survey.pause, survey.blocked_shards()) {
        (PauseState::Running, 0) => return None,
        (PauseState::Running, blocked) => format!("has {}", count(blocked, "blocked shard")),
        (_, 0) => "is paused".to_owned(),
        (_, blocked) => format!("is paused, and has {}", count(blocked, "blocked shard")),
    };
    let note = Finding::new(Severity::Note, format!("{} {state}", context.stream_key()));
    Some(note.with_command(format!(": see {}", Hint::new("status"))))
}

/// An operator's credentials often may use a key that the reader's role may not.
fn key_advice(key: &str) -> String {
    format!(
        "The stack needs the ARN of the key {key} in KmsKeyArn, unless AWS manages that key. This check cannot see \
         whether the reader's role may use it."
    )
}
