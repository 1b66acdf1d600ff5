//! Turns a stream's reports into OpenTelemetry counters and gauges, and call durations into a histogram.
//!
//! Prometheus computes an increase from two samples, so it would miss the first value of every process. Each counter
//! is therefore exported as zero first. To guarantee that order, reports wait in a queue until the next export.

use std::collections::{HashMap, HashSet};
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};

use crate::report::counters::counted;
use crate::report::metrics::{Metric, StreamMetrics};
use crate::util::sync::lock;

/// The bucket boundaries in seconds: those of the messaging conventions, and more up to Lambda's longest call.
const DURATION_BUCKETS: [f64; 18] = [
    0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0, 30.0, 60.0,
    300.0, 900.0,
];

/// Prometheus keeps one sample per millisecond.
const BETWEEN_SAMPLES: Duration = Duration::from_millis(2);

/// The values of one gauge that have not been exported yet, by their attributes.
type UnexportedValues = Arc<Mutex<HashMap<Vec<KeyValue>, u64>>>;

enum Instrument {
    Counter(Counter<u64>),
    Gauge(UnexportedValues),
}

/// One instrument for each metric, created when the metric is first reported.
pub(super) struct Instruments {
    meter: Meter,
    by_name: Mutex<HashMap<&'static str, Instrument>>,
    call_duration: Histogram<f64>,
    queue: Mutex<ReportQueue>,
}

/// What the next export includes.
#[derive(Default)]
struct ReportQueue {
    /// The streams and namespaces whose zeros have been queued.
    known: HashSet<(String, Option<String>)>,
    zeros: Vec<StreamMetrics>,
    reports: Vec<StreamMetrics>,
}

impl Instruments {
    pub(super) fn new(meter: Meter) -> Self {
        let call_duration = meter.f64_histogram("messaging.process.duration").with_unit("s");
        let call_duration = call_duration.with_boundaries(DURATION_BUCKETS.to_vec()).build();
        Self { meter, by_name: Mutex::default(), call_duration, queue: Mutex::default() }
    }

    pub(super) fn record_call(&self, duration: Duration, attributes: &[KeyValue]) {
        self.call_duration.record(duration.as_secs_f64(), attributes);
    }

    /// Queues the zeros of a stream's counters, and returns whether the stream is new.
    pub(super) fn add_stream(&self, stream: &str, namespace: Option<&str>) -> bool {
        let stream = stream.to_owned();
        let namespace = namespace.map(str::to_owned);
        let mut queue = lock(&self.queue);
        let is_new = queue.known.insert((stream.clone(), namespace.clone()));
        if is_new {
            let zeros = StreamMetrics::default();
            queue.zeros.push(StreamMetrics {
                stream,
                namespace,
                failed_runs: Some(0),
                successful_runs: Some(0),
                ..zeros
            });
        }
        is_new
    }

    pub(super) fn add_report(&self, report: &StreamMetrics) {
        self.add_stream(&report.stream, report.namespace.as_deref());
        lock(&self.queue).reports.push(report.clone());
    }

    /// Exports the queued zeros, and then the queued reports. `export` blocks until the SDK has sent its current values.
    pub(super) fn export_with(&self, export: impl Fn()) {
        let (zeros, reports) = {
            let mut queue = lock(&self.queue);
            (take(&mut queue.zeros), take(&mut queue.reports))
        };
        if !zeros.is_empty() {
            zeros.iter().for_each(|zeros| self.apply(zeros, |metric| !metric.is_gauge));
            export();
            sleep(BETWEEN_SAMPLES);
        }
        if zeros.is_empty() || !reports.is_empty() {
            reports.iter().for_each(|report| self.apply(report, |_| true));
            export();
        }
    }

    fn apply(&self, report: &StreamMetrics, is_wanted: impl Fn(&Metric) -> bool) {
        let mut attributes = vec![KeyValue::new("stream", report.stream.clone())];
        attributes.extend(report.namespace.clone().map(|name| KeyValue::new("namespace", name)));
        let mut by_name = lock(&self.by_name);
        for metric in report.metrics().chain(counters_not_in_cloudwatch(report)).filter(is_wanted) {
            match by_name.entry(metric.name).or_insert_with(|| self.create(metric)) {
                Instrument::Counter(counter) => counter.add(metric.value, &attributes),
                Instrument::Gauge(values) => {
                    lock(values).insert(attributes.clone(), metric.value);
                }
            }
        }
    }

    fn create(&self, metric: Metric) -> Instrument {
        let name = exported_name(metric.name);
        let unit = exported_unit(metric.unit);
        if !metric.is_gauge {
            return Instrument::Counter(self.meter.u64_counter(name).with_unit(unit).build());
        }
        // Each value is exported once. A synchronous gauge would repeat its last value in every later export, and
        // show the lag or pause that an earlier run of this process saw as current.
        let values = UnexportedValues::default();
        let unexported = values.clone();
        let gauge = self.meter.u64_observable_gauge(name).with_unit(unit);
        gauge
            .with_callback(move |gauge| {
                for (attributes, value) in lock(&unexported).drain() {
                    gauge.observe(value, &attributes);
                }
            })
            .build();
        Instrument::Gauge(values)
    }
}

macro_rules! counters_not_in_cloudwatch {
    ($($(#[$about:meta])* $name:ident [$($json:meta)?] $($metric:literal $unit:literal)?;)*) => {
        /// The counters that [`StreamMetrics::metrics`] omits because CloudWatch bills each metric.
        fn counters_not_in_cloudwatch(report: &StreamMetrics) -> impl Iterator<Item = Metric> {
            let all = [$((stringify!($name), report.$name, concat!($($metric)?)),)*];
            let omitted = all.into_iter().filter(|(_, _, in_cloudwatch)| in_cloudwatch.is_empty());
            omitted.map(|(name, value, _)| Metric { name, unit: "Count", value, is_gauge: false })
        }
    };
}
counted!(counters_not_in_cloudwatch);

/// `FailedRecords` becomes `leasehold.failed_records`.
fn exported_name(name: &str) -> String {
    let mut exported = "leasehold.".to_owned();
    for (index, letter) in name.char_indices() {
        if letter.is_ascii_uppercase() && index > 0 {
            exported.push('_');
        }
        exported.push(letter.to_ascii_lowercase());
    }
    exported
}

/// The UCUM code of a CloudWatch unit.
fn exported_unit(unit: &str) -> &'static str {
    match unit {
        "Bytes" => "By",
        "Milliseconds" => "ms",
        "Percent" => "%",
        _ => "",
    }
}
