//! What to do about a blocked shard, and what happens to its records meanwhile. Pure.

use super::reader::Reader;
use super::runbook;
use crate::cli::operator::status::BlockedStatus;
use crate::filter::is_undecided_error;
use crate::lease::blocked::{BlockedBy, INVALID_STREAK};

/// The fix for the blockage's cause, and then the outlook for its records.
pub(super) fn blockage_remedy(blocked: &BlockedStatus, reader: &Reader) -> Vec<String> {
    let mut lines = fixes(blocked);
    lines.extend(outlook(blocked, reader));
    lines
}

fn follows_invalid_records(blocked: &BlockedStatus) -> bool {
    blocked.error.contains(INVALID_STREAK)
}

/// Whether the filter cannot read the record, which then never reaches the handler.
fn is_unreadable(blocked: &BlockedStatus) -> bool {
    blocked.cause == BlockedBy::Records && is_undecided_error(&blocked.error)
}

fn fixes(blocked: &BlockedStatus) -> Vec<String> {
    use runbook::{BLOCKED_SHARD, BROKEN_HANDLER, INVALID_RECORDS, POISON_RECORD};
    let (fix, section) = match blocked.cause {
        BlockedBy::Table => {
            ("Let the reader write to the table that the error names", BLOCKED_SHARD)
        }
        BlockedBy::Destination if blocked.is_at_parking_limit => {
            ("Fix the handler or its database, and then repair the parked keys", BLOCKED_SHARD)
        }
        BlockedBy::Destination => {
            ("Let the reader write to the destination in OnFailure", BLOCKED_SHARD)
        }
        BlockedBy::FinalCall => ("Fix the handler's final call of a window", BLOCKED_SHARD),
        BlockedBy::Throttled => ("Raise the limit that throttles the handler", BROKEN_HANDLER),
        BlockedBy::Unreachable => {
            ("Restore the handler, or the database or API that it calls", BROKEN_HANDLER)
        }
        BlockedBy::Records if is_unreadable(blocked) => {
            ("The filter cannot read a record, so do what the error says", BLOCKED_SHARD)
        }
        // Only the operator can tell whether the record or the handler is at fault.
        BlockedBy::Records => {
            let section =
                if follows_invalid_records(blocked) { INVALID_RECORDS } else { POISON_RECORD };
            return vec![
                format!("If a record is malformed, see {section}"),
                format!(
                    "If the records are valid, fix the handler or its database: see {BROKEN_HANDLER}"
                ),
            ];
        }
    };
    vec![format!("{fix}: see {section}")]
}

/// Says that a limit gives up valid records, or that the records wait. `None` if neither is certain.
fn outlook(blocked: &BlockedStatus, reader: &Reader) -> Option<String> {
    if is_unreadable(blocked) {
        return None;
    }

    // A throttle, a reported outage, a table's failure and a final call use up no retry.
    let uses_retries = matches!(blocked.cause, BlockedBy::Records | BlockedBy::Destination);
    let limit = match (reader.has_retry_limit && uses_retries, reader.age_limit) {
        (true, _) => Some("retry"),
        (false, Some(_)) => Some("age"),
        (false, None) => None,
    };
    if let Some(limit) = limit {
        let section = runbook::OUTAGE_WITH_LIMITS;
        return Some(format!("The {limit} limit gives up valid records too: see {section}"));
    }

    // Unknown settings may have a limit. After invalid records, each new run gives up ten more.
    if reader.deployed.is_none() || follows_invalid_records(blocked) {
        return None;
    }
    let what = match blocked.cause {
        // These records are already being given up.
        BlockedBy::Destination => return None,
        BlockedBy::Table => "table",
        BlockedBy::Records
        | BlockedBy::Throttled
        | BlockedBy::Unreachable
        | BlockedBy::FinalCall => "handler",
    };
    Some(format!(
        "These records are not given up, and reading continues by itself once the {what} works"
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cli::commands::status::reader::DeployedSettings;
    use crate::cli::commands::status::tests::blocked;
    use crate::lease::blocked::BlockedBy::{
        Destination, FinalCall, Records, Table, Throttled, Unreachable,
    };

    const PROMISE: &str = "These records are not given up, and reading continues by itself";
    const RETRY_LIMIT: &str = "The retry limit gives up valid records too";
    const AGE_LIMIT: &str = "The age limit gives up valid records too";

    fn without_limits() -> Reader {
        let deployed = DeployedSettings { lanes: 1, batch_size: 100 };
        Reader { deployed: Some(deployed), ..Reader::default() }
    }

    fn text(cause: BlockedBy, error: &str, reader: &Reader) -> String {
        blockage_remedy(&blocked(0, cause, error).blocked.unwrap(), reader).join("\n")
    }

    fn outlooks(text: &str) -> Vec<&'static str> {
        [PROMISE, RETRY_LIMIT, AGE_LIMIT].into_iter().filter(|it| text.contains(it)).collect()
    }

    #[test]
    fn each_cause_has_its_fix_and_its_outlook() {
        let retrying = Reader { has_retry_limit: true, ..without_limits() };
        let ageing = Reader { age_limit: Some(Duration::from_secs(60)), ..without_limits() };
        for (cause, fix, without_limit, with_retry_limit) in [
            (Records, "fix the handler or its database", Some(PROMISE), RETRY_LIMIT),
            (Throttled, "Raise the limit", Some(PROMISE), PROMISE),
            (Unreachable, "Restore the handler", Some(PROMISE), PROMISE),
            (Table, "write to the table", Some(PROMISE), PROMISE),
            (FinalCall, "final call", Some(PROMISE), PROMISE),
            (Destination, "write to the destination", None, RETRY_LIMIT),
        ] {
            let plain = text(cause, "error", &without_limits());
            assert!(plain.contains(fix), "{plain}");
            assert_eq!(outlooks(&plain), without_limit.as_slice(), "{cause:?}");
            assert_eq!(outlooks(&text(cause, "error", &retrying)), [with_retry_limit], "{cause:?}");
            assert_eq!(outlooks(&text(cause, "error", &ageing)), [AGE_LIMIT], "{cause:?}");
        }
    }

    #[test]
    fn nothing_is_promised_without_the_settings() {
        for cause in [Records, Throttled, Unreachable, Table, FinalCall, Destination] {
            let text = text(cause, "error", &Reader::default());
            assert!(outlooks(&text).is_empty(), "{text}");
        }
    }

    #[test]
    fn nothing_is_promised_after_invalid_records_or_for_an_unreadable_one() {
        let streak = text(Records, &format!("10 {INVALID_STREAK}"), &without_limits());
        assert!(streak.contains(runbook::INVALID_RECORDS), "{streak}");
        assert!(outlooks(&streak).is_empty(), "{streak}");

        let unreadable = text(Records, "the filter cannot read its payload", &without_limits());
        assert!(unreadable.starts_with("The filter cannot read a record"), "{unreadable}");
        assert!(outlooks(&unreadable).is_empty(), "{unreadable}");
    }
}
