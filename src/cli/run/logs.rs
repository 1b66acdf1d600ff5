//! Shows the broker's log on standard error.

use std::io::{self, Write};

use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::cli::text::progress;

/// Logs warnings and errors, or also INFO. Only this crate's lines are shown: the SDK's can contain payloads.
pub(super) fn init(is_verbose: bool) {
    let level = if is_verbose { Level::INFO } else { Level::WARN };
    let lines = tracing_subscriber::fmt::layer().with_target(false).with_writer(|| EscapedStderr);
    let only_ours = Targets::new().with_target("leasehold", level);
    // It fails only if the calling program has a subscriber, which is then used.
    let _ = tracing_subscriber::registry().with(lines).with(only_ours).try_init();
}

/// Receives one whole log line in each write.
struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        progress(String::from_utf8_lossy(line).trim_end());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
