//! What kept a run from its work, told once for each cause: hundreds of shards fail alike.

use std::collections::HashMap;

use super::Failure;
use crate::words::{ONE_NAME, cut};

/// How many causes are told in full.
const MAX_CAUSES: usize = 12;

/// How many of the shards or streams that have one cause are named.
const NAMED: usize = 3;

/// Digits in a row that are no more than a place in a shard: two failures that differ only in that are alike.
const SEQUENCE: usize = 15;

/// What stands for them.
const LEFT_OUT: &str = "…";

/// Texts of the causes, at most a dozen and one that tells of the rest.
pub(crate) fn texts(failures: &[Failure]) -> Vec<String> {
    let mut causes: Vec<Alike<'_>> = Vec::new();
    let mut known = HashMap::new();
    for failed in failures {
        let index = *known.entry(kind(failed)).or_insert(causes.len());
        match causes.get_mut(index) {
            Some(cause) => cause.add(failed),
            None => causes.push(Alike { first: failed, named: vec![failed], count: 1 }),
        }
    }
    let (shown, others) = causes.split_at(causes.len().min(MAX_CAUSES));
    let mut texts: Vec<String> = shown.iter().map(Alike::text).collect();
    if !others.is_empty() {
        let count: usize = others.iter().map(|cause| cause.count).sum();
        texts.push(format!("and {count} more failures, of {} other causes", others.len()));
    }
    texts
}

/// Failures with one cause.
struct Alike<'a> {
    first: &'a Failure,
    named: Vec<&'a Failure>,
    count: usize,
}

impl<'a> Alike<'a> {
    fn add(&mut self, failed: &'a Failure) {
        self.count += 1;
        if self.named.len() < NAMED {
            self.named.push(failed);
        }
    }

    fn text(&self) -> String {
        let names = self.named.iter().map(|failed| name(failed)).collect::<Vec<_>>().join(", ");
        let more = self.count - self.named.len();
        let problem = &self.first.problem;
        match (&self.first.shard, self.count) {
            // It names the stream itself.
            (None, 1) => problem.to_string(),
            (None, _) if more == 0 => format!("{names} failed with the same error: {problem}"),
            (None, _) => {
                format!("{names} and {more} more streams failed with the same error: {problem}")
            }
            (Some(_), _) if more == 0 => format!("{names} failed: {problem}"),
            (Some(_), _) => format!("{names} and {more} more shards failed: {problem}"),
        }
    }
}

fn name(failed: &Failure) -> String {
    match &failed.shard {
        Some(shard) => cut(format!("{}:{shard}", failed.stream), ONE_NAME),
        None => cut(failed.stream.as_str(), ONE_NAME),
    }
}

/// The same for failures that are alike: what is said but for where it is.
fn kind(failed: &Failure) -> (bool, String) {
    let mut said = failed.problem.to_string();
    for name in [failed.shard.as_ref(), Some(&failed.stream)].into_iter().flatten() {
        if !name.is_empty() {
            said = said.replace(name.as_str(), LEFT_OUT);
        }
    }
    (failed.shard.is_some(), without_places(&said))
}

/// What stands before the number of a record.
const RECORDS: [&str; 3] = ["the record ", " records from ", "… to "];

/// What stands before a duration, which differs for each shard.
const TIMES: [&str; 3] = ["failing for the last ", " had no answer for ", " was cancelled after "];

/// Whether a number between these texts says which records of a shard it is about, how many, or for how long.
fn is_counted(before: &str, after: &str) -> bool {
    let mut words = RECORDS.iter().chain(&TIMES);
    words.any(|words| before.ends_with(words)) || after.starts_with(" records from ")
}

/// A text without its sequence numbers, and without times.
fn without_places(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, digits) = rest.split_at(at);
        let len = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
        let (digits, after) = digits.split_at(len);
        kept.push_str(before);
        let is_place = len >= SEQUENCE || is_counted(&kept, after);
        kept.push_str(if is_place { LEFT_OUT } else { digits });
        rest = after;
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use super::super::{Cause, Problem};
    use super::*;

    fn texts_of(failed: &[(&str, Option<&str>, &str)]) -> Vec<String> {
        let failure = |&(stream, shard, error): &(&str, Option<&str>, &str)| {
            Failure::new(stream, shard, Problem::new(Cause::NoTime, error))
        };
        texts(&failed.iter().map(failure).collect::<Vec<_>>())
    }

    #[test]
    fn one_failure_is_told_as_it_is() {
        assert_eq!(
            texts_of(&[
                ("orders", Some("shard-1"), "GetRecords on shard-1 is not allowed"),
                ("payments", None, "stream payments does not exist"),
            ]),
            [
                "orders:shard-1 failed: GetRecords on shard-1 is not allowed",
                "stream payments does not exist"
            ]
        );
    }

    #[test]
    fn failures_that_differ_only_in_their_place_are_told_once_with_their_count() {
        let names: Vec<String> = (0..600).map(|index| format!("shardId-{index:012}")).collect();
        let errors: Vec<String> = names
            .iter()
            .enumerate()
            .map(|(index, name)| {
                format!("the batch from {}{index:010} of {name} failed: 42", "4".repeat(46))
            })
            .collect();
        let failed: Vec<_> = names
            .iter()
            .zip(&errors)
            .map(|(name, error)| ("orders", Some(name.as_str()), error.as_str()))
            .collect();
        let texts = texts_of(&failed);
        assert_eq!(texts.len(), 1, "{texts:?}");
        assert!(
            texts[0].starts_with(
                "orders:shardId-000000000000, orders:shardId-000000000001, \
                 orders:shardId-000000000002 and 597 more shards failed: the batch from 4444"
            ),
            "{texts:?}"
        );
    }

    #[test]
    fn the_records_of_a_batch_make_no_difference() {
        let texts = texts_of(&[
            ("orders", Some("a-1"), "the handler failed on the record 7 of a-1: status 500"),
            ("orders", Some("a-2"), "the handler failed on the record 12 of a-2: status 500"),
            ("orders", Some("a-1"), "the handler failed on 3 records from 7 to 9 of a-1: no"),
            ("orders", Some("a-2"), "the handler failed on 25 records from 1 to 77 of a-2: no"),
        ]);
        assert_eq!(texts.len(), 2, "{texts:?}");
    }

    #[test]
    fn how_long_it_lasted_makes_no_difference() {
        for told_of in [
            |time| format!("failing for the last {time} s of the run: it was throttled"),
            |time| format!("GetRecords had no answer for {time} ms when the run ended"),
            |time| format!("the handler did not finish and was cancelled after {time} ms"),
        ] {
            let (one, other) = (told_of(889), told_of(1_200));
            let texts = texts_of(&[("orders", Some("a-1"), &one), ("orders", Some("a-2"), &other)]);
            assert_eq!(texts.len(), 1, "{texts:?}");
        }
    }

    #[test]
    fn streams_that_fail_alike_are_told_once() {
        let names: Vec<String> = (0..100).map(|index| format!("stream-{index:03}")).collect();
        let errors: Vec<String> =
            names.iter().map(|name| format!("stream {name} does not exist")).collect();
        let failed: Vec<_> =
            names.iter().zip(&errors).map(|(n, e)| (n.as_str(), None, e.as_str())).collect();
        assert_eq!(
            texts_of(&failed),
            [
                "stream-000, stream-001, stream-002 and 97 more streams failed with the same error: stream \
              stream-000 does not exist"
            ]
        );
    }

    #[test]
    fn errors_that_differ_are_told_apart() {
        let texts = texts_of(&[
            ("orders", Some("a-1"), "status 500"),
            ("orders", Some("a-2"), "status 503"),
            ("orders", None, "status 500"),
        ]);
        assert_eq!(texts.len(), 3, "{texts:?}");
    }

    #[test]
    fn no_more_than_a_dozen_causes_are_told_and_none_at_length() {
        let errors: Vec<String> =
            (0..600).map(|index| format!("{index} {}", "é".repeat(100_000))).collect();
        let name = "n".repeat(1_000_000);
        let failed: Vec<_> = errors
            .iter()
            .map(|error| (name.as_str(), Some(name.as_str()), error.as_str()))
            .collect();
        let texts = texts_of(&failed);
        assert_eq!(texts.len(), MAX_CAUSES + 1);
        assert_eq!(texts[MAX_CAUSES], "and 588 more failures, of 588 other causes");
        assert!(texts.iter().all(|text| text.len() < 3_000), "{}", texts[0].len());
    }
}
