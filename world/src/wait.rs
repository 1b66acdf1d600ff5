//! Waits that end: a test that waits in vain fails, and says what for.

use std::fmt::Display;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tokio::time::{sleep, timeout};

/// Far longer than anything here takes, on the busiest machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);

/// How often a state is looked at.
const LOOK: Duration = Duration::from_millis(10);

/// Waits for `event`.
///
/// # Panics
/// If it does not come within three minutes.
pub async fn within<T>(what: impl Display, event: impl Future<Output = T>) -> T {
    beyond(Duration::ZERO, what, event).await
}

/// Waits for an `event` that may rightly take `time`.
///
/// # Panics
/// If it does not come within three minutes more.
pub async fn beyond<T>(time: Duration, what: impl Display, event: impl Future<Output = T>) -> T {
    let limit = time.saturating_add(PATIENCE);
    timeout(limit, event).await.unwrap_or_else(|_| panic!("waited in vain for {limit:?}: {what}"))
}

/// Runs a command without input, and returns what it wrote.
///
/// # Panics
/// If it cannot be run, or does not end within three minutes: then it is killed.
pub async fn output(command: Command) -> Output {
    let what = format!("the end of {command:?}");
    let mut command = tokio::process::Command::from(command);
    let ended = within(&what, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    ended.unwrap_or_else(|error| panic!("{what}: {error}"))
}

/// [`output`] for synchronous code, inside a runtime or not.
///
/// # Panics
/// As [`output`] does.
pub fn output_blocking(command: Command) -> Output {
    let waiting = std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(output(command))
    });
    waiting.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Looks until `is_so`. For what lasts: a state that may be over between two looks is found in a log.
///
/// # Panics
/// If that does not come within three minutes.
pub async fn until(what: impl Display, is_so: impl AsyncFn() -> bool) {
    let looking = async {
        while !is_so().await {
            sleep(LOOK).await;
        }
    };
    within(what, looking).await;
}
