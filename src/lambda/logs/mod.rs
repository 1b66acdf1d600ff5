//! The function's log: one JSON object per line, of bounded length and without payloads.

mod line;
mod profile_files;

use std::io::{self, Write};

use serde_json::Value;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{EnvFilter, LevelFilter, filter_fn};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::JsonFields;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use self::line::Flat;
use super::telemetry;
use crate::aws::is_from_transport;
use crate::report::spans;
use crate::util::secrets::without_tokens;
use crate::util::truncate::cut;

/// The size limit of a line. CloudWatch Logs truncates events at 256 KiB, which would break their JSON.
const MAX_LINE: usize = 64 * 1024;

/// Installs the subscriber. It writes to standard error, because a handler may use standard output.
pub(super) fn init() {
    let level = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let from_lambda =
        || level("AWS_LAMBDA_LOG_LEVEL").map(|level| lambda_level(&level).to_string());
    let levels = level("RUST_LOG").or_else(from_lambda);
    let has_layer = telemetry::has_layer();
    // A program that has installed its own subscriber keeps it. The result does not show that: it is also an error if
    // this subscriber was installed, but the crate `log` already had a logger, such as env_logger.
    let _ = subscriber(levels.as_deref(), io::stderr).with(telemetry::layer()).try_init();
    telemetry::log_problems(has_layer || is_installed());
}

/// Whether events go to this module's subscriber.
fn is_installed() -> bool {
    tracing::dispatcher::get_default(|dispatcher| dispatcher.is::<Flat>())
}

/// Logs the format that the runbook needs, if the program has its own subscriber. That one's format is unknown and may
/// be right, so this is no warning.
pub(super) fn mention_custom_subscriber() {
    if !is_installed() {
        tracing::info!(
            event = "custom_subscriber",
            "the program has its own tracing subscriber; the runbook's queries and `leasehold timeline` need JSON \
             with top-level fields, a timestamp and a target, as in docs/guides/opentelemetry.md"
        );
    }
}

/// Writes a line to the log unchanged, whatever the log level.
pub(super) fn write(line: String) {
    // One write, so that lines cannot interleave. Errors are ignored, as they are for events.
    let _ = io::stderr().write_all((line + "\n").as_bytes());
}

/// Converts one of Lambda's levels. `EnvFilter` would read an unknown one, such as FATAL, as a module's name, and
/// suppress all errors.
fn lambda_level(level: &str) -> LevelFilter {
    match level {
        _ if level.eq_ignore_ascii_case("fatal") => LevelFilter::ERROR,
        _ => level.parse().unwrap_or(LevelFilter::INFO),
    }
}

/// A subscriber with `levels`, in the syntax of `RUST_LOG`.
fn subscriber<W>(
    levels: Option<&str>,
    writer: W,
) -> impl tracing::Subscriber + for<'a> LookupSpan<'a> + Send + Sync + use<W>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let levels = levels.unwrap_or("info").to_ascii_lowercase();
    let requested = levels.clone();
    // The spans are always enabled, so that every line names its invocation, stream and shard.
    let with_spans = |levels: &str| format!("{levels},{}=error", spans::TARGET);
    let levels = EnvFilter::try_new(with_spans(&levels));
    let levels = levels.unwrap_or_else(|_| EnvFilter::new(with_spans("info")));
    let lines = tracing_subscriber::fmt::layer().fmt_fields(JsonFields::new()).event_format(Flat);
    tracing_subscriber::registry()
        .with(filter_fn(is_without_payload))
        .with(filter_fn(move |event| !is_noise(event, &requested)))
        .with(levels)
        .with(lines.with_writer(Bounded(writer)))
}

/// Whether an event is safe to log. The transport's TRACE events can hold payloads.
fn is_without_payload(event: &Metadata<'_>) -> bool {
    *event.level() < Level::TRACE || !is_from_transport(event)
}

/// Whether this is a DEBUG event of the SDK that `levels` do not request by crate name or with `trace`. There are
/// dozens per call, which would bury all others.
fn is_noise(event: &Metadata<'_>, levels: &str) -> bool {
    let mut names = levels.split(',').filter_map(|directive| directive.split(['=', '[']).next());
    let requests =
        |name: &str| name == "trace" || (!name.is_empty() && event.target().starts_with(name));
    *event.level() == Level::DEBUG && is_from_transport(event) && !names.any(requests)
}

/// Writes lines that are no longer than [`MAX_LINE`].
struct Bounded<W>(W);

impl<'a, W: MakeWriter<'a>> MakeWriter<'a> for Bounded<W> {
    type Writer = BoundedLine<W::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        BoundedLine(self.0.make_writer())
    }
}

struct BoundedLine<W>(W);

impl<W: Write> Write for BoundedLine<W> {
    /// `line` is always a whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The SDK logs the responses that its credentials providers get.
        let redacted = without_tokens(&String::from_utf8_lossy(line)).into_bytes();
        match redacted.len() <= MAX_LINE {
            true => self.0.write_all(&redacted)?,
            false => self.0.write_all(&shortened(&redacted))?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Truncates the line's strings until it fits, and keeps it valid JSON.
fn shortened(line: &[u8]) -> Vec<u8> {
    let Ok(whole) = serde_json::from_slice::<Value>(line) else {
        return cut(String::from_utf8_lossy(line), MAX_LINE - 1).into_bytes();
    };
    let mut max_length = MAX_LINE / 2;
    loop {
        let mut shortened = whole.clone();
        cut_texts(&mut shortened, max_length);
        let mut shortened = shortened.to_string().into_bytes();
        shortened.push(b'\n');
        if shortened.len() <= MAX_LINE {
            return shortened;
        }
        if max_length == 0 {
            // Only a line with thousands of fields gets here.
            return format!("{{\"message\":\"dropped a log line of {} bytes\"}}\n", line.len())
                .into_bytes();
        }
        max_length /= 2;
    }
}

fn cut_texts(value: &mut Value, max_length: usize) {
    match value {
        Value::String(text) => *text = cut(std::mem::take(text), max_length.max(64)),
        Value::Array(values) => values.iter_mut().for_each(|value| cut_texts(value, max_length)),
        Value::Object(fields) => fields.values_mut().for_each(|value| cut_texts(value, max_length)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Collects the output.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The lines that are logged with these levels.
    fn logged(levels: &str, events: impl FnOnce()) -> Vec<String> {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = subscriber(Some(levels), move || writer.clone());
        // With one subscriber only, a test on another thread that reaches a span first would switch it off for all.
        static IDLE: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        IDLE.get_or_init(|| tracing_subscriber::registry().with(LevelFilter::OFF).into());
        tracing::subscriber::with_default(subscriber, events);
        let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn only_a_function_that_aborts_on_a_panic_warns() {
        let lines = |aborts| logged("warn", || crate::lambda::warn_if_panics_abort(aborts));
        assert_eq!(lines(false), [""; 0]);
        let line: Value = serde_json::from_str(&lines(true).concat()).unwrap();
        assert_eq!([&line["level"], &line["event"]], ["WARN", "panics_abort"]);
    }

    #[test]
    fn no_level_lets_a_payload_into_the_log() {
        let variables = [
            "trace",
            "TRACE",
            "aws_smithy_runtime=trace",
            "aws_smithy_runtime::client::orchestrator=trace",
            "info,hyper_util=trace,h2=trace,rustls=trace,aws_sigv4=trace,lambda_runtime=trace",
        ];
        for levels in variables {
            let lines = logged(levels, || {
                tracing::trace!(target: "aws_smithy_runtime::client::orchestrator", "secret");
                tracing::trace!(target: "aws_smithy_runtime::client::orchestrator::http", "secret");
                tracing::trace!(target: "aws_sigv4::http_request::sign", "secret");
                tracing::trace!(target: "aws_sdk_kinesis::operation", "secret");
                tracing::trace!(target: "hyper_util::client", "secret");
                tracing::trace!(target: "h2::codec::framed_read", "secret");
                tracing::trace!(target: "rustls::conn", "secret");
                tracing::trace!(target: "lambda_runtime::layers", "secret");
                tracing::trace!(target: "lambda_runtime_api_client", "secret");
                tracing::trace!(target: "tokio_util::codec", "secret");
            });
            assert_eq!(lines, Vec::<String>::new(), "{levels}");
        }
    }

    #[test]
    fn session_tokens_are_redacted() {
        let lines = logged("info", || {
            let error = "should have been\n'POST\nx-amz-security-token:IQoJb3J/pZ==\nhost:a'";
            tracing::warn!(target: "aws_config::meta::credentials", error, "a provider failed");
        });
        assert!(lines[0].contains("host:a") && !lines[0].contains("IQoJ"), "{}", lines[0]);
        let _: Value = serde_json::from_str(&lines[0]).unwrap();
    }

    /// §lines-say-where, also if this crate's own events are disabled.
    #[test]
    fn a_line_names_its_invocation_stream_and_shard() {
        for levels in ["info", "error", "mine=info"] {
            let lines = logged(levels, || {
                let stream = "orders".parse().unwrap();
                let _run = spans::run("5", Some(&stream)).entered();
                let _shard = spans::shard("shard-1").entered();
                tracing::error!(target: "mine", shard = "another", n = 1, "one");
                tracing::error!(target: "mine", "two");
            });
            let lines: Vec<Value> =
                lines.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
            for (line, message, shard) in
                [(&lines[0], "one", "another"), (&lines[1], "two", "shard-1")]
            {
                let names = ["message", "invocation", "stream", "shard", "level", "target"];
                let found = names.map(|name| line[name].as_str().unwrap());
                assert_eq!(found, [message, "5", "orders", shard, "ERROR", "mine"], "{levels}");
            }
            assert_eq!(lines[0]["n"], 1);
        }
    }

    #[test]
    fn a_field_with_a_reserved_name_gets_a_prefix() {
        let lines = logged("info", || {
            let _span = tracing::info_span!("tank", target = "span").entered();
            tracing::info!(target: "mine", level = 7, timestamp = "then", "full");
        });
        let line: Value = serde_json::from_str(&lines[0]).unwrap();
        assert_eq!((&line["level"], &line["fields.level"]), (&"INFO".into(), &7.into()));
        assert_eq!((&line["target"], &line["fields.target"]), (&"mine".into(), &"span".into()));
        assert_eq!(line["fields.timestamp"], "then");
    }

    #[test]
    fn sdk_debug_events_are_logged_only_on_request() {
        let events = || {
            tracing::trace!(target: "logic_of_mine", "one");
            tracing::debug!(target: "aws_config", "two");
            tracing::info!(target: "leasehold", "three");
        };
        assert_eq!(logged("trace", events).len(), 3);
        assert_eq!(logged("debug", events).len(), 1, "the SDK is not meant");
        assert_eq!(logged("debug,hyper=debug,", events).len(), 1);
        for named in ["debug,aws_config=debug", "info,aws=debug", "info,aws_config"] {
            assert_eq!(logged(named, events).len(), 2, "{named}");
        }
        assert_eq!(logged("info", events).len(), 1);
        assert_eq!(logged("warn,logic_of_mine=trace", events).len(), 1);
        assert_eq!(logged("!!", events).len(), 1, "as with info");
    }

    #[test]
    fn handler_crate_that_is_named_like_the_sdk_keeps_its_lines() {
        let text = "{\n  \"file\": \"in\\new.csv\"\n}";
        let lines = logged("debug", || {
            tracing::info!(target: "aws_orders", "{text}");
            tracing::debug!(target: "aws_orders::files", "{text}");
            tracing::debug!(target: "aws_config_sync", "{text}");
        });
        let message =
            |line: &String| serde_json::from_str::<Value>(line).unwrap()["message"].take();
        assert_eq!(Vec::from_iter(lines.iter().map(message)), [text; 3]);
    }

    #[test]
    fn errors_are_logged_at_every_lambda_level() {
        for (level, lines) in [
            ("TRACE", 3),
            ("DEBUG", 3),
            ("INFO", 3),
            ("WARN", 2),
            ("ERROR", 1),
            ("FATAL", 1),
            ("fatal", 1),
            ("WARNING", 3),
        ] {
            let written = logged(&lambda_level(level).to_string(), || {
                tracing::error!("one");
                tracing::warn!("two");
                tracing::info!("three");
            });
            assert_eq!(written.len(), lines, "{level}");
        }
    }

    #[test]
    fn a_long_line_is_truncated_to_valid_json() {
        let texts = [
            "x".repeat(10_000_000),
            "\"\\\u{1}".repeat(100_000),
            "ä€😀".repeat(100_000),
            "x".repeat(MAX_LINE),
        ];
        for text in texts {
            let lines = logged("info", || tracing::info!(first = text, other = text, "message"));
            let [line] = &lines[..] else { panic!("{} lines", lines.len()) };
            assert!(line.len() < MAX_LINE, "{} bytes", line.len());
            let line: Value = serde_json::from_str(line).unwrap();
            assert_eq!((&line["message"], &line["level"]), (&"message".into(), &"INFO".into()));
            assert!(line["first"].as_str().unwrap().contains("bytes"), "it says that it was cut");
        }
    }

    #[test]
    fn a_line_that_fits_is_unchanged() {
        let text = "x".repeat(60_000);
        let lines = logged("info", || tracing::info!(first = text, "message"));
        assert!(lines[0].contains(&text));
    }
}
