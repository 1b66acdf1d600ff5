//! The process's limit of open files.
//!
//! A suite runs a test for each core, and all their servers, connections and pipes are in one process. That exceeds the
//! default of macOS, 256, with eight cores, and that of Linux, 1,024, with 32.

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

/// The `OPEN_MAX` of macOS, which may refuse a higher soft limit even if the hard one is unlimited.
const WANTED: rlim_t = 10_240;

/// Raises the soft limit as far as is wanted and allowed. It never lowers it.
pub fn raise_limit() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    let wanted = WANTED.min(hard);
    if soft < wanted
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard)
    {
        // The old limit may be enough. If it is not, the failed test shows this line.
        eprintln!("cannot raise the limit of open files from {soft} to {wanted}: {error}");
    }
}
