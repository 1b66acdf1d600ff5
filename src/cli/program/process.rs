//! A running program: its exit, its timeout, and the end of the processes that it has started.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use super::launcher::Launcher;
use crate::handler::HandlerError;

/// How often a busy process is checked for having been stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long the tool waits for the program before it prints a notice.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// How long after a program has died of a signal the tool may receive the same one.
const SIGNAL_SPREAD: Duration = Duration::from_secs(1);

/// How long a process may take to exit after SIGTERM.
const EXIT_GRACE: Duration = Duration::from_millis(500);

/// Kills the program and its process group when it is dropped.
pub(super) struct Process {
    child: Child,
    /// `None` if it shares the tool's group, or if its children may stay.
    group: Option<Pid>,
}

impl Process {
    pub(super) fn new(child: Child, has_own_group: bool) -> Self {
        Self { group: pid_of(&child).filter(|_| has_own_group), child }
    }

    /// Waits for the program's exit. If a request to terminate caused it, this also waits briefly for the tool to be
    /// stopped by the same request. Cancel-safe.
    pub(super) async fn wait(&mut self, launcher: &Launcher) -> Result<ExitStatus, HandlerError> {
        let status = self.child.wait().await.map_err(|error| launcher.cannot_run(error))?;
        // A shell reports its command's signal as 128 plus the number.
        let signal = status.signal().or(status.code().map(|code| code - 128));
        if [Signal::TERM, Signal::INT, Signal::HUP].iter().any(|it| Some(it.as_raw()) == signal) {
            let _ = timeout(SIGNAL_SPREAD, launcher.stop.cancelled()).await;
        }
        Ok(status)
    }

    pub(super) fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Leaves the processes that the program has started alone, such as a build daemon.
    pub(super) fn spare_children(&mut self) {
        self.group = None;
    }

    /// Asks the program to exit, and waits briefly for that.
    pub(super) async fn terminate(&mut self) {
        let _ = match (self.group, pid_of(&self.child)) {
            (Some(group), _) => kill_process_group(group, Signal::TERM),
            (None, Some(pid)) => kill_process(pid, Signal::TERM),
            (None, None) => return,
        };
        let _ = timeout(EXIT_GRACE, self.child.wait()).await;
    }

    /// Completes when the program has run for `limit`. Time in which it is stopped, as by SIGSTOP, does not count.
    /// Meanwhile it explains a long wait: `task` is what the program has not done yet.
    ///
    /// It also completes if the tool is stopping and the program waits for a terminal that it will never get.
    pub(super) fn watch<'a>(
        &self,
        launcher: &'a Launcher,
        limit: Option<Duration>,
        task: &'a str,
    ) -> impl Future<Output = ()> + use<'a> {
        let pid = pid_of(&self.child);
        let limit = limit.unwrap_or(Duration::MAX);
        async move {
            let mut running = Duration::ZERO;
            while running < limit {
                let since = Instant::now();
                sleep(CHECK_INTERVAL.min(limit - running)).await;
                match pid.and_then(stopping_signal) {
                    None => running += since.elapsed(),
                    Some(Signal::TTIN | Signal::TTOU) if launcher.stop.is_cancelled() => return,
                    Some(Signal::TTIN | Signal::TTOU) => launcher.warn_once(
                        "is waiting for the terminal, for example to prompt: run the command again with --debug, \
                         which gives it the terminal",
                    ),
                    Some(_) => launcher.warn_once("was stopped by a signal; waiting until it continues"),
                }
                if running >= LONG_WAIT && !launcher.is_debugged {
                    launcher.warn_once(&format!(
                        "has not {task} after {} s; still waiting",
                        LONG_WAIT.as_secs()
                    ));
                }
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // `kill_on_drop` covers a program without a group.
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.try_into().ok()?)
}

/// The signal that has stopped a child, if it is stopped now.
fn stopping_signal(pid: Pid) -> Option<Signal> {
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Signal::from_named_raw(waitid(WaitId::Pid(pid), options).ok()??.stopping_signal()?)
}
