//! Formats an event, and the fields of its spans, as one flat JSON object.

use std::fmt;

use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormattedFields};
use tracing_subscriber::registry::{LookupSpan, SpanRef};

use super::profile_files;
use crate::lambda::outcome;
use crate::report::spans;

/// The fields that every line has. A program's fields with these names get the prefix `fields.`.
const RESERVED: [&str; 3] = ["timestamp", "level", "target"];

/// Writes an event's fields, followed by those of its spans from the innermost outwards. So any code's lines can be
/// found by `invocation` and `shard` (§lines-say-where).
///
/// The layer must format fields as JSON.
pub(super) struct Flat;

#[derive(Serialize)]
struct Line<'a> {
    timestamp: String,
    level: &'a str,
    #[serde(flatten)]
    fields: Map<String, Value>,
    target: &'a str,
}

impl<S, N> FormatEvent<S, N> for Flat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut timestamp = String::new();
        let mut event_fields = String::new();
        SystemTime.format_time(&mut Writer::new(&mut timestamp))?;
        context.format_fields(Writer::new(&mut event_fields), event)?;
        let target = event.metadata().target();
        let mut fields = Map::new();
        add(&mut fields, target, &event_fields);
        // A batch span exists only for the OTLP export, and adds nothing to a line.
        let is_logged = |span: &SpanRef<'_, S>| {
            (span.metadata().target(), span.name()) != (spans::TARGET, "batch")
        };
        for span in context.event_scope().into_iter().flatten().filter(is_logged) {
            if let Some(span_fields) = span.extensions().get::<FormattedFields<N>>() {
                add(&mut fields, span.metadata().target(), span_fields);
            }
        }
        let level = event.metadata().level().as_str();
        // A field of `tracing` cannot hold an object, and no query reads JSON inside a string.
        if target == outcome::TARGET
            && let Some(summary) = fields.get_mut("summary")
            && let Some(Ok(object)) = summary.as_str().map(serde_json::from_str)
        {
            *summary = object;
        }
        let line = serde_json::to_string(&Line { timestamp, level, fields, target });
        writeln!(writer, "{}", line.map_err(|_| fmt::Error)?)
    }
}

/// Adds the members of the JSON `object` that `fields` does not have yet. `target` is that of their event or span.
fn add(fields: &mut Map<String, Value>, target: &str, object: &str) {
    let mut members = serde_json::from_str(object).unwrap_or_default();
    profile_files::withhold_contents(target, &mut members);
    for (name, value) in members {
        let name = if RESERVED.contains(&name.as_str()) { format!("fields.{name}") } else { name };
        fields.entry(name).or_insert(value);
    }
}
