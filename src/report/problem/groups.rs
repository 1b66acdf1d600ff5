//! Describes a run's failures, with one message for each cause, because hundreds of shards can fail in the same way.

use std::collections::HashMap;

use super::Failure;
use super::signature::GroupKey;
use crate::util::truncate::{ONE_NAME, cut};

/// How many groups are described. The others are only counted.
const MAX_GROUPS: usize = 12;

/// How many of a group's shards or streams are named.
const MAX_NAMED: usize = 3;

/// One message for each group of equal failures, in the order of their first occurrence.
pub(crate) fn describe(failures: &[Failure]) -> Vec<String> {
    let mut groups: Vec<Vec<&Failure>> = Vec::new();
    let mut indexes = HashMap::new();
    for failure in failures {
        // The shard's group takes the stream's place, so that the limit of groups cannot hide it.
        let origin = shard_that_stopped_the_stream(failure, failures);
        let index = *indexes.entry(GroupKey::of(origin.unwrap_or(failure))).or_insert(groups.len());
        if index == groups.len() {
            groups.push(Vec::new());
        }
        if origin.is_none() {
            groups[index].push(failure);
        }
    }
    let (shown, others) = groups.split_at(groups.len().min(MAX_GROUPS));
    let mut messages: Vec<String> = shown.iter().map(|group| describe_group(group)).collect();
    if !others.is_empty() {
        let count: usize = others.iter().map(Vec::len).sum();
        messages.push(format!("and {count} more failures, of {} other causes", others.len()));
    }
    messages
}

/// If `failure` is a stream's, returns a shard's failure that has the same message. Some errors of a shard, such as a
/// deleted row, stop its whole stream, and so are among the `failures` twice.
fn shard_that_stopped_the_stream<'a>(
    failure: &Failure,
    failures: &'a [Failure],
) -> Option<&'a Failure> {
    if failure.shard.is_some() {
        return None;
    }
    let mut of_shards =
        failures.iter().filter(|it| it.shard.is_some() && it.stream == failure.stream);
    of_shards.find(|it| it.problem.text().contains(failure.problem.text()))
}

/// `group` is not empty.
fn describe_group(group: &[&Failure]) -> String {
    let names: Vec<_> = group.iter().take(MAX_NAMED).map(|failure| name(failure)).collect();
    let more = group.len() - names.len();
    let names = names.join(", ");
    let Failure { shard, problem, .. } = group[0];
    match (shard, more) {
        // The problem's message names the stream.
        (None, _) if group.len() == 1 => problem.to_string(),
        (None, 0) => format!("{names} failed with the same error: {problem}"),
        (None, _) => {
            format!("{names} and {more} more streams failed with the same error: {problem}")
        }
        (Some(_), 0) => format!("{names} failed: {problem}"),
        (Some(_), _) => format!("{names} and {more} more shards failed: {problem}"),
    }
}

fn name(failure: &Failure) -> String {
    match &failure.shard {
        Some(shard) => cut(format!("{}:{shard}", failure.stream), ONE_NAME),
        None => cut(failure.stream.as_str(), ONE_NAME),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Cause, Problem, Signature};
    use super::*;
    use crate::aws::{CallErrorKey, Meaning, SdkFailure};
    use crate::handler::HandlerError;
    use crate::handler::testing::plain;
    use crate::source::{SourceError, SourceErrorKind};

    fn source(message: impl Into<String>) -> Problem {
        SourceError::new(SourceErrorKind::Shard, message).into()
    }

    fn shard_id(index: usize) -> String {
        format!("shardId-{index:012}")
    }

    /// Gives each problem a shard of its own.
    fn of_shards(problems: impl IntoIterator<Item = Problem>) -> Vec<String> {
        let failure = |(index, problem)| Failure::new("orders", Some(&shard_id(index)), problem);
        describe(&problems.into_iter().enumerate().map(failure).collect::<Vec<_>>())
    }

    #[test]
    fn a_single_failure_keeps_its_message() {
        let failures = [
            Failure::new("orders", Some("shard-1"), source("denied")),
            Failure::new("payments", None, source("denied")),
        ];
        assert_eq!(describe(&failures), ["orders:shard-1 failed: denied", "denied"]);
    }

    #[test]
    fn error_that_stops_its_stream_is_described_once_and_first() {
        let mut failures = vec![Failure::new("orders", None, source("the row was deleted"))];
        let other =
            |index| Failure::new("orders", Some(&shard_id(index)), source("x".repeat(index)));
        failures.extend((1..=MAX_GROUPS).map(other));
        failures.push(Failure::new("orders", Some("shard-0"), source("the row was deleted")));

        let messages = describe(&failures);
        assert_eq!(messages[0], "orders:shard-0 failed: the row was deleted");
        assert_eq!(messages.concat().matches("deleted").count(), 1);
    }

    #[test]
    fn messages_that_differ_only_in_their_own_shard_are_grouped() {
        assert_eq!(
            of_shards((0..600).map(|index| source(format!("{} is stuck", shard_id(index))))),
            [
                "orders:shardId-000000000000, orders:shardId-000000000001, orders:shardId-000000000002 \
              and 597 more shards failed: shardId-000000000000 is stuck"
            ]
        );
    }

    #[test]
    fn messages_that_differ_only_in_their_own_stream_are_grouped() {
        let failure = |index| {
            let stream = format!("stream-{index:03}");
            Failure::new(&stream, None, source(format!("{stream} does not exist")))
        };
        assert_eq!(
            describe(&(0..100).map(failure).collect::<Vec<_>>()),
            ["stream-000, stream-001, stream-002 and 97 more streams failed with the same error: \
              stream-000 does not exist"]
        );
    }

    #[test]
    fn the_wording_around_a_cause_does_not_matter() {
        let problem = source("throttled");
        let reworded = problem.with_text("failing for 7 s, in any words: throttled");
        assert_eq!(of_shards([problem, reworded]).len(), 1);
        let late = ["had 889 ms", "had 1200 ms"].map(|text| Problem::new(Cause::NoTime, text));
        assert_eq!(of_shards(late).len(), 1);
        let unanswered = |text| source(text).with_signature(Signature::Unanswered("GetRecords"));
        assert_eq!(of_shards(["for 889 ms", "for 1200 ms"].map(unanswered)).len(), 1);
    }

    #[test]
    fn only_the_failed_records_own_numbers_are_ignored() {
        let groups = |failures: [(u64, &str); 2]| {
            let problem = |(sequence, text): (u64, &str)| {
                Problem::new(Cause::Handler(HandlerError::new(text)), text)
                    .about(&[plain(sequence)])
            };
            of_shards(failures.map(problem)).len()
        };
        assert_eq!(groups([(7, "é7: status 500"), (12, "é12: status 500")]), 1);
        assert_eq!(groups([(7, "7: status 500"), (12, "12: status 503")]), 2);
        assert_eq!(groups([(7, "status 507"), (12, "status 5012")]), 2);
    }

    #[test]
    fn aws_errors_are_grouped_by_action_and_code() {
        let failed = |(action, code, message): (&'static str, &str, &str)| {
            let code = Some(code.to_owned());
            let message = message.to_owned();
            let failure = SdkFailure { meaning: Meaning::Denied, code, message };
            let mut error = SourceError::new(SourceErrorKind::Stream, failure.to_string());
            error.call = CallErrorKey::of(action, &failure);
            Problem::from(error)
        };
        let first = ("GetRecords", "AccessDenied", "request 1");
        for (second, groups) in [
            (("GetRecords", "AccessDenied", "request 2"), 1),
            (("GetShardIterator", "AccessDenied", "request 1"), 2),
            (("GetRecords", "OptInRequired", "request 1"), 2),
        ] {
            assert_eq!(of_shards([first, second].map(failed)).len(), groups, "{second:?}");
        }
    }

    #[test]
    fn different_causes_are_not_grouped() {
        let handler = Problem::new(Cause::Handler(HandlerError::new("status 500")), "status 500");
        let others = [Cause::NoTime, Cause::NoMemory].map(|it| Problem::new(it, "status 500"));
        let problems = [source("status 500"), source("status 503"), handler];
        assert_eq!(of_shards(problems.into_iter().chain(others)).len(), 5);
    }

    #[test]
    fn the_number_and_length_of_messages_are_bounded() {
        let name = "n".repeat(100_000);
        let failure = |index| {
            Failure::new(&name, Some(&name), source(format!("{index} {}", "é".repeat(100_000))))
        };
        let messages = describe(&(0..600).map(failure).collect::<Vec<_>>());
        assert_eq!(messages.len(), MAX_GROUPS + 1);
        assert_eq!(messages[MAX_GROUPS], "and 588 more failures, of 588 other causes");
        assert!(messages.iter().all(|text| text.len() < 3_000), "{}", messages[0].len());
    }
}
