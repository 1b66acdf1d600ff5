//! Where handlers are called: on threads of their own, so that one that blocks its thread, or all of them
//! together, delays neither a renewal nor the end of a run.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// One handler that blocks its thread must not stop all others.
const FEWEST_THREADS: usize = 2;

/// The runtime of this process for handlers. It is never shut down: what a handler has begun there, or the
/// connections that it keeps, outlive a run and a broker.
static OWN: OnceLock<Option<Runtime>> = OnceLock::new();

/// The runtime that handlers are called on: the one that was `given`, or one of this crate's own.
///
/// A runtime with one thread is told to do everything there: it may be the only one that its handlers can
/// live on, and a test's clock may be paused. A handler that blocks its thread stops everything there.
pub(super) fn runtime(given: Option<&Handle>) -> Handle {
    let current = Handle::current();
    match given {
        Some(given) => given.clone(),
        None if current.runtime_flavor() != RuntimeFlavor::MultiThread => current,
        None => {
            own(|| std::thread::available_parallelism().map_or(1, usize::from).max(FEWEST_THREADS))
        }
    }
}

/// The same for handlers that never block their thread, in a process with less than one vCPU: a second thread would
/// only add wake-ups.
pub(crate) fn runtime_with_one_thread() -> Handle {
    own(|| 1)
}

/// The runtime of this process. The first caller decides how many threads it has.
fn own(threads: impl FnOnce() -> usize) -> Handle {
    let own = OWN.get_or_init(|| build(threads()));
    own.as_ref().map_or_else(Handle::current, |own| own.handle().clone())
}

fn build(threads: usize) -> Option<Runtime> {
    let built = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("leasehold-handler")
        .enable_all()
        .build();
    let warn = |error: &std::io::Error| {
        tracing::warn!(
            event = "handler_threads_unavailable",
            %error,
            "failed to start threads for handlers; a handler that blocks its thread may delay lease renewals"
        );
    };
    built.inspect_err(warn).ok()
}
