//! Shows the broker's log on standard error. On a terminal, a failed batch takes one short line.

use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::io::{self, IsTerminal, Write, stderr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::cli::output::hint::{Hint, with_typed_options};
use crate::cli::output::text::{count, progress, short_shard};
use crate::cli::program::LastFailures;
use crate::util::sync::lock;

pub(super) struct LogSettings {
    pub(super) is_verbose: bool,
    pub(super) has_table: bool,
    pub(super) retries_for_ever: bool,
    /// Whether payloads must stay out of all messages.
    pub(super) redacts_errors: bool,
}

/// Logs warnings and errors, or also INFO. Only this crate's lines are shown: the SDK's can contain payloads.
pub(super) fn init(settings: LogSettings, last_failures: LastFailures) {
    let level = if settings.is_verbose { Level::INFO } else { Level::WARN };
    let format = LocalFormat {
        full: Format::default().with_target(false),
        short: (stderr().is_terminal() && !settings.is_verbose).then(Mutex::default),
        is_pointer_pending: settings.has_table.into(),
        is_note_pending: settings.retries_for_ever.into(),
        last_failures: (stderr().is_terminal() && !settings.redacts_errors)
            .then_some(last_failures),
    };
    let lines = tracing_subscriber::fmt::layer().event_format(format).with_writer(|| EscapedStderr);
    let only_ours = Targets::new().with_target("leasehold", level);
    // It fails only if the calling program has a subscriber, which is then used.
    let _ = tracing_subscriber::registry().with(lines).with(only_ours).try_init();
}

struct LocalFormat {
    full: Format,
    /// Set if failures are shortened.
    short: Option<Mutex<Failures>>,
    /// Whether the next blocked shard is the first, and `status` can show it.
    is_pointer_pending: AtomicBool,
    /// Whether the next failure is the first, and no limit ends its retries.
    is_note_pending: AtomicBool,
    /// Set if the note shows the record that has failed. A log that is kept must not hold payloads.
    last_failures: Option<LastFailures>,
}

impl<S, N> FormatEvent<S, N> for LocalFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        match (fields.event.as_str(), &self.short) {
            ("batch_failed" | "final_call_failed", Some(failures)) => {
                lock(failures).line(&fields).iter().for_each(progress);
            }
            ("records_given_up", Some(_)) if !fields.root_error.is_empty() => {
                let failure = fields.short_line(&fields.root_error);
                let records = count(fields.records as usize, "record");
                progress(format!("{failure}; {records} given up"));
            }
            // The failures show the error.
            ("shard_blocked", Some(_)) => {
                if self.is_pointer_pending.swap(false, Ordering::Relaxed) {
                    progress(format!("note: a shard is blocked; see {}", Hint::new("status")));
                }
            }
            _ => self.full.format_event(context, out.by_ref(), event)?,
        }
        if fields.event == "batch_failed"
            && fields.tries > 0
            && self.is_note_pending.swap(false, Ordering::Relaxed)
        {
            progress(
                "note: correct the handler and save it: the batch is retried with the new code.",
            );
            progress("      --retries COUNT gives a batch up instead.");
            let shard = fields.shard.as_deref().unwrap_or_default();
            let record = self.last_failures.iter().flat_map(|it| it.lines(shard));
            record.for_each(|line| progress(format!("      {line}")));
        }
        Ok(())
    }
}

/// The fields of an event that its short form needs.
#[derive(Default)]
struct Fields {
    event: String,
    shard: Option<String>,
    root_error: String,
    tries: u64,
    records: u64,
}

impl Fields {
    /// A failure that does not count as an attempt has no `tries`.
    fn short_line(&self, error: &str) -> String {
        match (&self.shard, self.tries) {
            (Some(shard), 0) => format!("shard {shard}, retrying: {error}"),
            (Some(shard), tries) => format!("shard {shard}, attempt {tries}: {error}"),
            (None, _) => format!("retrying: {error}"),
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "event" => value.clone_into(&mut self.event),
            "shard" => self.shard = Some(short_shard(value)),
            "root_error" => value.clone_into(&mut self.root_error),
            _ => {}
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "tries" => self.tries = value,
            "records" => self.records = value,
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// The last error of each shard, and how often it has come in a row.
#[derive(Default)]
struct Failures(HashMap<Option<String>, (String, u32)>);

impl Failures {
    /// The line for a failure. Of those with the same error, only the first, second, fourth and so on get one.
    fn line(&mut self, failure: &Fields) -> Option<String> {
        let error = failure.root_error.as_str();
        let (last, repeats) = self.0.entry(failure.shard.clone()).or_default();
        // The first attempt is at a new batch.
        *repeats = if last == error && failure.tries != 1 { *repeats + 1 } else { 1 };
        error.clone_into(last);
        let error = if *repeats == 1 { error } else { "the same error" };
        repeats.is_power_of_two().then(|| failure.short_line(error))
    }
}

/// Receives one whole log line in each write.
struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        progress(with_typed_options(String::from_utf8_lossy(line).trim_end()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_of_an_error_are_folded() {
        let mut failures = Failures::default();
        let errors = ["KeyError: 'a'"; 5].into_iter().chain(["TypeError"; 2]);
        let lines = errors.zip((1..=6).chain([1])).filter_map(|(error, tries)| {
            let shard = Some("2".to_owned());
            failures.line(&Fields {
                shard,
                root_error: error.to_owned(),
                tries,
                ..Fields::default()
            })
        });
        let expected = [
            "shard 2, attempt 1: KeyError: 'a'",
            "shard 2, attempt 2: the same error",
            "shard 2, attempt 4: the same error",
            "shard 2, attempt 6: TypeError",
            "shard 2, attempt 1: TypeError",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }
}
