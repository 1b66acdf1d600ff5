//! Reads the `OTEL_*` variables that decide whether and where to export, and checks those that the SDK reads itself.
//!
//! The SDK ignores `OTEL_SDK_DISABLED` and `OTEL_*_EXPORTER`, exports to localhost if no endpoint is set, silently
//! replaces invalid values with defaults, and spins on an interval of zero.

use std::time::Duration;

use http::{HeaderName, HeaderValue, Uri};

use crate::handler::Propagators;
use crate::util::limit::ConfigError;

const DEFAULT_TIMEOUT_MS: u64 = 10_000;
const DAY_MS: u64 = 86_400_000;
/// The SDK's default.
const DEFAULT_QUEUED_SPANS: u64 = 2_048;
/// The SDK allocates the whole queue at once.
const MAX_QUEUED_SPANS: u64 = 65_536;

const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];

/// Where one signal is sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OtlpTarget {
    pub(super) url: Uri,
    pub(super) timeout: Duration,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) traces: Option<OtlpTarget>,
    pub(super) metrics: Option<OtlpTarget>,
    pub(super) service_name: Option<String>,
    pub(super) propagators: Propagators,
    pub(super) queued_spans: usize,
    /// The time between exports of metrics, besides those that follow each report.
    pub(super) metric_interval: Duration,
}

impl Settings {
    /// The variables of a signal that is not exported are not checked.
    pub(super) fn read(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let mut variables = Variables { lookup, problems: Vec::new() };
        if variables
            .get("OTEL_SDK_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Ok(Self::default());
        }
        let traces = variables.target("TRACES");
        let metrics = variables.target("METRICS");
        let mut queued_spans = None;
        let mut interval_ms = None;
        if traces.is_some() {
            variables.check_sampler();
            variables.number("OTEL_BSP_SCHEDULE_DELAY", DAY_MS);
            queued_spans = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", MAX_QUEUED_SPANS);
            variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", MAX_QUEUED_SPANS);
        }
        if metrics.is_some() {
            interval_ms = variables.number("OTEL_METRIC_EXPORT_INTERVAL", DAY_MS);
            let temporalities = ["cumulative", "delta", "lowmemory"];
            variables.one_of("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", &temporalities);
        }
        if !variables.problems.is_empty() {
            return Err(ConfigError::new(variables.problems));
        }
        Ok(Self {
            traces,
            metrics,
            service_name: variables.get("OTEL_SERVICE_NAME"),
            propagators: variables.propagators(),
            queued_spans: queued_spans.unwrap_or(DEFAULT_QUEUED_SPANS) as usize,
            metric_interval: Duration::from_millis(interval_ms.unwrap_or(DAY_MS)),
        })
    }
}

/// The environment, and the problems found in it so far.
struct Variables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    problems: Vec<String>,
}

impl Variables<'_> {
    /// An empty variable counts as unset.
    fn get(&self, name: &str) -> Option<String> {
        (self.lookup)(name).filter(|value| !value.trim().is_empty())
    }

    fn report(&mut self, problem: String) {
        // Both signals read the general variables.
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// The variable that holds an exporter option: the signal's own if it is set, otherwise the general one.
    fn name_of(&self, signal: &str, option: &str) -> String {
        let own = format!("OTEL_EXPORTER_OTLP_{signal}_{option}");
        if self.get(&own).is_some() { own } else { format!("OTEL_EXPORTER_OTLP_{option}") }
    }

    fn target(&mut self, signal: &str) -> Option<OtlpTarget> {
        let name = self.name_of(signal, "ENDPOINT");
        let endpoint = self.get(&name)?;
        if self.one_of(&format!("OTEL_{signal}_EXPORTER"), &["otlp", "none"]) == Some("none") {
            return None;
        }
        self.one_of(&self.name_of(signal, "PROTOCOL"), &["http/protobuf"]);
        self.one_of(&self.name_of(signal, "COMPRESSION"), &["gzip", "none"]);
        for option in ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"] {
            let name = self.name_of(signal, option);
            if self.get(&name).is_some() {
                self.report(format!(
                    "{name} is not supported: unset it, and export through a local collector that has the certificate"
                ));
            }
        }
        self.check_headers(&self.name_of(signal, "HEADERS"));
        let timeout = self.number(&self.name_of(signal, "TIMEOUT"), DAY_MS);
        let path = (name == "OTEL_EXPORTER_OTLP_ENDPOINT").then(|| signal.to_ascii_lowercase());
        let Some(url) = url(endpoint.trim(), path.as_deref()) else {
            // Without the value, which may hold a password.
            self.report(format!(
                "{name} must be a URL such as http://localhost:4318; credentials belong in OTEL_EXPORTER_OTLP_HEADERS"
            ));
            return None;
        };
        Some(OtlpTarget {
            url,
            timeout: Duration::from_millis(timeout.unwrap_or(DEFAULT_TIMEOUT_MS)),
        })
    }

    /// The SDK would leave out a malformed header, and the collector would then refuse each export without saying why.
    fn check_headers(&mut self, name: &str) {
        let Some(headers) = self.get(name) else { return };
        let mut entries = headers.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        if !entries.all(is_header) {
            // Without the value, which holds credentials.
            self.report(format!(
                "{name} must have the form name=value, with commas between headers; in OtelHeadersSecret, store \
                 that as plain text, and not as JSON"
            ));
        }
    }

    fn one_of(&mut self, name: &str, allowed: &[&'static str]) -> Option<&'static str> {
        let value = self.get(name)?;
        let found = allowed.iter().copied().find(|allowed| allowed.eq_ignore_ascii_case(&value));
        if found.is_none() {
            self.report(format!("{name}={value:?} is not supported: use {}", allowed.join(" or ")));
        }
        found
    }

    fn number(&mut self, name: &str, max: u64) -> Option<u64> {
        let value = self.get(name)?;
        let number = value.parse().ok().filter(|number| (1..=max).contains(number));
        if number.is_none() {
            self.report(format!("{name}={value:?} must be a whole number from 1 to {max}"));
        }
        number
    }

    /// Other formats are ignored, because the program's own instrumentation may use them.
    fn propagators(&self) -> Propagators {
        let names = self.get("OTEL_PROPAGATORS").unwrap_or_else(|| "tracecontext".to_owned());
        let has = |wanted| names.split(',').any(|name| name.trim().eq_ignore_ascii_case(wanted));
        Propagators { trace_context: has("tracecontext"), xray: has("xray") }
    }

    fn check_sampler(&mut self) {
        let Some(sampler) = self.get("OTEL_TRACES_SAMPLER") else { return };
        // The SDK reads this variable case-sensitively.
        if !SAMPLERS.contains(&sampler.as_str()) {
            let allowed = SAMPLERS.join(" or ");
            self.report(format!("OTEL_TRACES_SAMPLER={sampler:?} is not supported: use {allowed}"));
        }
        if sampler.ends_with("traceidratio")
            && let Some(ratio) = self.get("OTEL_TRACES_SAMPLER_ARG")
            && !ratio.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio))
        {
            self.report(format!("OTEL_TRACES_SAMPLER_ARG={ratio:?} must be a number from 0 to 1"));
        }
    }
}

/// Whether `entry` is `name=value`. A bare Base64 token is not, although it may end with `=`.
fn is_header(entry: &str) -> bool {
    let Some((name, value)) = entry.split_once('=') else { return false };
    let value = value.trim();
    HeaderName::try_from(name.trim()).is_ok()
        && HeaderValue::try_from(value).is_ok()
        && !matches!(value, "" | "=")
}

/// Parses an endpoint. The general endpoint is a base URL, to which `/v1/` and `signal` are appended.
fn url(endpoint: &str, signal: Option<&str>) -> Option<Uri> {
    let given: Uri = endpoint.parse().ok()?;
    let scheme = given.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
    let authority = given.authority().filter(|authority| !authority.as_str().contains('@'))?;
    let has_bad_port = authority.port().is_none() && authority.as_str() != authority.host();
    if authority.host().is_empty() || has_bad_port {
        return None;
    }
    let Some(signal) = signal else { return Some(given) };
    let base = given.path().trim_end_matches('/');
    let query = given.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{scheme}://{authority}{base}/v1/{signal}{query}").parse().ok()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
    const COLLECTOR: (&str, &str) = (ENDPOINT, "http://collector:4318");

    fn read(variables: &[(&str, &str)]) -> Result<Settings, ConfigError> {
        Settings::read(&|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    fn urls(variables: &[(&str, &str)]) -> [String; 2] {
        let Settings { traces, metrics, .. } = read(variables).unwrap();
        [traces, metrics]
            .map(|target| target.map(|target| target.url.to_string()).unwrap_or_default())
    }

    #[test]
    fn nothing_is_exported_or_checked_without_an_endpoint() {
        assert_eq!(urls(&[]), ["", ""]);
        assert_eq!(urls(&[(ENDPOINT, " "), ("OTEL_TRACES_EXPORTER", "otlp")]), ["", ""]);
        assert_eq!(urls(&[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]), ["", ""]);
    }

    #[test]
    fn only_true_disables_the_sdk() {
        for (value, is_disabled) in [("true", true), ("TRUE", true), ("false", false), ("", false)]
        {
            let settings = read(&[COLLECTOR, ("OTEL_SDK_DISABLED", value)]).unwrap();
            assert_eq!(settings == Settings::default(), is_disabled, "{value}");
        }
    }

    #[test]
    fn the_general_endpoint_gets_a_path_and_a_signals_own_does_not() {
        for (endpoint, traces) in [
            ("http://collector:4318", "http://collector:4318/v1/traces"),
            ("http://[::1]:4318/\n", "http://[::1]:4318/v1/traces"),
            ("https://collector/otlp/?key=1", "https://collector/otlp/v1/traces?key=1"),
        ] {
            assert_eq!(
                urls(&[(ENDPOINT, endpoint)]),
                [traces, &traces.replace("traces", "metrics")]
            );
        }
        let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://other/spans");
        assert_eq!(urls(&[own]), [own.1, ""]);
        assert_eq!(urls(&[own, COLLECTOR]), [own.1, "http://collector:4318/v1/metrics"]);
    }

    #[test]
    fn a_signal_can_be_turned_off_or_have_its_own_timeout() {
        let no_metrics = [COLLECTOR, ("OTEL_METRICS_EXPORTER", "none")];
        assert_eq!(urls(&no_metrics), ["http://collector:4318/v1/traces", ""]);
        let settings = read(&[COLLECTOR, ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "500")]).unwrap();
        let timeouts = [settings.traces, settings.metrics].map(|target| target.unwrap().timeout);
        assert_eq!(timeouts, [500, 10_000].map(Duration::from_millis));
    }

    #[test]
    fn only_traceparent_is_propagated_by_default() {
        for (names, trace_context, xray) in [
            ("", true, false),
            ("tracecontext, XRay", true, true),
            ("baggage,xray", false, true),
            ("none", false, false),
        ] {
            let settings = read(&[COLLECTOR, ("OTEL_PROPAGATORS", names)]).unwrap();
            assert_eq!(settings.propagators, Propagators { trace_context, xray }, "{names}");
        }
    }

    #[test]
    fn headers_may_have_spaces_escapes_and_padding() {
        for headers in ["Authorization=Basic%20a2V5==", "a = Bearer key, b=2,\n", ""] {
            assert!(
                read(&[COLLECTOR, ("OTEL_EXPORTER_OTLP_HEADERS", headers)]).is_ok(),
                "{headers}"
            );
        }
    }

    #[test]
    fn an_invalid_variable_is_reported_once_by_name() {
        for variable in [
            (ENDPOINT, "collector:4318"),
            (ENDPOINT, "grpc://collector"),
            (ENDPOINT, "http://collector:99999"),
            (ENDPOINT, "http://:4318"),
            (ENDPOINT, "https://user:secret@collector"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/json"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "zstd"),
            ("OTEL_EXPORTER_OTLP_HEADERS", r#"{"api-key":"secret"}"#),
            ("OTEL_EXPORTER_OTLP_HEADERS", r#"{"headers":"api-key=secret"}"#),
            ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization: Basic secret=="),
            ("OTEL_EXPORTER_OTLP_HEADERS", "secret=="),
            ("OTEL_EXPORTER_OTLP_HEADERS", "team=a\napi-key=secret"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "team=a,secret"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "10s"),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "key.pem"),
            ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "both"),
            ("OTEL_TRACES_EXPORTER", "zipkin"),
            ("OTEL_TRACES_SAMPLER", "xray"),
            ("OTEL_TRACES_SAMPLER_ARG", "10%"),
            ("OTEL_TRACES_SAMPLER_ARG", "NaN"),
            ("OTEL_BSP_SCHEDULE_DELAY", "0"),
            ("OTEL_BSP_MAX_QUEUE_SIZE", "1000000000"),
            ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "0"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "0"),
        ] {
            let error = read(&[variable, COLLECTOR, ("OTEL_TRACES_SAMPLER", "traceidratio")]);
            let error = error.unwrap_err();
            let problems: Vec<_> = error.problems().collect();
            assert_matches!(problems[..], [one] if one.starts_with(variable.0), "{error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
