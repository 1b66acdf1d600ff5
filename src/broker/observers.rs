//! Reports each stream's metrics to observers during a run.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use super::LAST_MOMENT;
use crate::report::metrics::{Meter, StreamMetrics};
use crate::util::panics::{Panicked, catch_panic_sync};

/// The interval between reports.
const INTERVAL: Duration = Duration::from_secs(60);

/// The subject of a panic's error message.
const OBSERVER: &str = "the observer";

/// The longest that a run waits for its observers when it is over.
const LAST_REPORT: Duration = Duration::from_secs(1);

/// A receiver of reports.
#[derive(Clone)]
pub(super) struct Observer {
    report: Arc<dyn Fn(StreamMetrics) + Send + Sync>,
    /// Whether it is this crate's own observer, which never blocks.
    is_ours: bool,
}

impl Observer {
    pub(super) fn new(
        report: impl Fn(StreamMetrics) + Send + Sync + 'static,
        is_ours: bool,
    ) -> Self {
        Self { report: Arc::new(report), is_ours }
    }

    /// Reports each stream periodically, and once more when the run is over. User code runs on the
    /// blocking pool of `threads`, so that it cannot take a handler's thread.
    async fn observe(self, mut meters: Vec<Meter>, over: CancellationToken, threads: Handle) {
        let mut is_broken = false;
        loop {
            let is_over = tokio::select! {
                biased;
                () = over.cancelled() => true,
                () = sleep(INTERVAL) => false,
            };
            let read = if is_over { Meter::last_report } else { Meter::report };
            for metrics in meters.iter_mut().map(read) {
                let report = self.report.clone();
                let span = Span::current();
                let report =
                    move || span.in_scope(|| catch_panic_sync(OBSERVER, || report(metrics)));
                let observed = match self.is_ours {
                    true => report(),
                    false => threads
                        .spawn_blocking(report)
                        .await
                        .unwrap_or_else(|error| Err(Panicked::ended(OBSERVER, &error))),
                };
                if let Err(problem) = observed
                    && !std::mem::replace(&mut is_broken, true)
                {
                    tracing::warn!(event = "observer_failed", %problem, "metrics are lost: check the function passed to Broker::observe");
                }
            }
            if is_over {
                return;
            }
        }
    }
}

/// A run's observers. Each has its own task, so that one that blocks does not delay the others.
pub(super) struct Observers(JoinSet<()>);

impl Observers {
    /// Starts reporting `meters` to `observers`. The last report is made when the run is `over`.
    pub(super) fn begin(
        observers: &[Observer],
        meters: &[Meter],
        over: &CancellationToken,
        handlers: &Handle,
        span: &Span,
    ) -> Self {
        let mut tasks = JoinSet::new();
        for observer in observers {
            let observing =
                observer.clone().observe(meters.to_vec(), over.clone(), handlers.clone());
            tasks.spawn(observing.instrument(span.clone()));
        }
        Self(tasks)
    }

    /// Waits for the last reports of a run that ends at `end`. The wait is bounded, even if user
    /// code blocks.
    pub(super) async fn end(mut self, end: Option<Instant>) {
        let now = Instant::now();
        let end = end.unwrap_or(now + LAST_REPORT).clamp(now + LAST_MOMENT, now + LAST_REPORT);
        let all = async { while self.0.join_next().await.is_some() {} };
        if timeout_at(end, all).await.is_err() {
            tracing::warn!(
                event = "observer_blocked",
                "metrics may be lost: the function passed to Broker::observe does not return"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc::channel;

    use tokio::runtime::Builder;

    use super::*;

    /// §run-summary: metrics matter most when something is stuck.
    #[seeded::test]
    async fn metrics_are_logged_while_user_code_blocks() {
        let threads = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (go_on, until) = channel::<()>();
        let until = Mutex::new(until);
        let blocks = move |_| {
            let _ = until.lock().unwrap().recv();
        };
        let reported = Arc::new(AtomicUsize::new(0));
        let count = reported.clone();
        let counts = move |_| {
            count.fetch_add(1, Ordering::SeqCst);
        };
        let observers = [Observer::new(blocks, false), Observer::new(counts, true)];
        let meter = Meter::new("orders", None, Arc::default());
        let over = CancellationToken::new();
        let observers =
            Observers::begin(&observers, &[meter], &over, threads.handle(), &Span::none());
        over.cancel();
        observers.end(None).await;
        let reported = reported.load(Ordering::SeqCst);
        drop(go_on);
        threads.shutdown_background();
        assert_eq!(reported, 1);
    }
}
