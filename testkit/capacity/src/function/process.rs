//! Holds a child process to a CPU share and a memory size, without privileges.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::time::ClockId;
use nix::unistd::Pid;

use super::cpu_quota::{CpuQuota, PERIOD};

/// The interval between memory checks. The kernel tracks the peak, so none is missed.
const MEMORY_CHECK: Duration = Duration::from_millis(50);

/// The limits of a process; `None` lifts one.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub cores: Option<f64>,
    pub memory_bytes: Option<u64>,
}

/// What a process has used so far.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// User and system time of all threads.
    pub cpu: Duration,
    pub peak_bytes: u64,
    pub end: Option<End>,
}

/// Why a process ended early.
#[derive(Clone, Debug)]
pub enum End {
    OutOfMemory,
    Exited(String),
}

/// A supervised child process. Dropping it kills the child.
pub struct Process {
    pub pid: u32,
    shared: Arc<Shared>,
    supervisor: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    usage: Mutex<Usage>,
    dropped: AtomicBool,
}

impl Process {
    /// Starts `command`. The CPU limit applies once `invoked` is set, as Lambda does not throttle the init phase.
    pub fn spawn(
        mut command: Command,
        limits: Limits,
        invoked: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        // If the benchmark is killed outright, the kernel sends SIGHUP and SIGCONT to an orphaned process group that
        // has a stopped member.
        let child = KillOnDrop(command.process_group(0).spawn()?);
        let pid = child.0.id();
        let shared = Arc::<Shared>::default();
        let clock = cpu_clock(Pid::from_raw(pid.cast_signed()))?;
        let supervisor = Supervisor { child, clock, limits, invoked, shared: Arc::clone(&shared) };
        let supervisor =
            thread::Builder::new().name("supervisor".into()).spawn(|| supervisor.run())?;
        Ok(Self { pid, shared, supervisor: Some(supervisor) })
    }

    pub fn usage(&self) -> Usage {
        self.shared.usage.lock().expect("not poisoned").clone()
    }

    /// Kills the process and returns its final usage.
    pub fn finish(mut self) -> Usage {
        self.stop_supervisor();
        self.usage()
    }

    fn stop_supervisor(&mut self) {
        self.shared.dropped.store(true, Ordering::Relaxed);
        if let Some(supervisor) = self.supervisor.take() {
            // A supervisor that panicked has killed the child while unwinding.
            let _ = supervisor.join();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop_supervisor();
    }
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // SIGKILL also ends a stopped process. Both calls are harmless if it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The only code that signals or reaps the child, so a signal cannot reach a reused process id.
struct Supervisor {
    child: KillOnDrop,
    clock: ClockId,
    limits: Limits,
    invoked: Arc<AtomicBool>,
    shared: Arc<Shared>,
}

impl Supervisor {
    fn run(mut self) {
        let started = Instant::now();
        let mut quota = self.limits.cores.map(CpuQuota::new);
        let mut usage = Usage::default();
        let mut next_memory_check = Duration::ZERO;
        loop {
            let is_last = self.shared.dropped.load(Ordering::Relaxed);
            let now = started.elapsed();
            let cpu = self.clock.now().map_or(usage.cpu, Duration::from).max(usage.cpu);
            if let Some(quota) = &mut quota {
                let invoked = self.invoked.load(Ordering::Relaxed);
                self.throttle(quota, now, if invoked { cpu - usage.cpu } else { Duration::ZERO });
            }
            usage.cpu = cpu;
            if is_last || now >= next_memory_check {
                next_memory_check = now + MEMORY_CHECK;
                usage.peak_bytes = usage.peak_bytes.max(self.peak_bytes().unwrap_or(0));
                usage.end = self.end(usage.peak_bytes);
            }
            self.shared.usage.lock().expect("not poisoned").clone_from(&usage);
            if is_last || usage.end.is_some() {
                return;
            }
            thread::sleep(
                quota.as_ref().map_or(PERIOD, |quota| quota.next_check(started.elapsed())),
            );
        }
    }

    fn throttle(&self, quota: &mut CpuQuota, now: Duration, used: Duration) {
        let was_stopped = quota.is_exhausted();
        quota.update(now, used);
        if quota.is_exhausted() != was_stopped {
            let signal = if was_stopped { Signal::SIGCONT } else { Signal::SIGSTOP };
            // If the process has ended, `end` reports that.
            let _ = kill(Pid::from_raw(self.child.0.id().cast_signed()), signal);
        }
    }

    fn peak_bytes(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.0.id())).ok()?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        Some(peak.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
    }

    fn end(&mut self, peak_bytes: u64) -> Option<End> {
        if self.limits.memory_bytes.is_some_and(|limit| peak_bytes > limit) {
            return Some(End::OutOfMemory);
        }
        let status = self.child.0.try_wait().ok()??;
        Some(End::Exited(status.to_string()))
    }
}

/// The clock that sums the CPU time of all threads of a process, including those that have ended.
#[cfg(target_os = "linux")]
fn cpu_clock(pid: Pid) -> io::Result<ClockId> {
    Ok(nix::time::clock_getcpuclockid(pid)?)
}

#[cfg(not(target_os = "linux"))]
fn cpu_clock(_: Pid) -> io::Result<ClockId> {
    Err(io::ErrorKind::Unsupported.into())
}
