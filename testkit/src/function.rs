//! Runs a binary as a Lambda function: a process with its own runtime API.

use std::collections::BTreeMap;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Child;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::output::Output;
use crate::runtime::{
    Deadline, FUNCTION_NAME, Invocation, InvocationError, LambdaRuntime, Outcome,
};
use crate::wait::within;
use crate::{child, client};

/// The ticks per second of `utime` and `stime` in `/proc`.
const CLOCK_TICKS: u64 = 100;

/// How long the pipes may stay open after the process has exited.
const LAST_OUTPUT: Duration = Duration::from_secs(30);

/// Lambda's default timeout, which a `lambda:` handler has unless a test gives another.
const TARGET_TIMEOUT_MS: &str = "3000";

/// How a [`Function`] is started.
#[derive(Clone, Debug)]
#[must_use = "nothing runs until it is spawned"]
pub struct Builder {
    binary: PathBuf,
    args: Vec<String>,
    env: BTreeMap<String, String>,
    kill_at_deadline: bool,
}

impl Builder {
    /// Adds command-line arguments, such as an interpreter's script.
    pub fn args(mut self, args: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable. The others are those of [`child::command`] and Lambda's.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.env.insert(name.into(), value.into());
        self
    }

    /// Sets several variables, such as those of [`World::env`](crate::World::env).
    pub fn envs<N: Into<String>, V: Into<String>>(
        self,
        all: impl IntoIterator<Item = (N, V)>,
    ) -> Self {
        all.into_iter().fold(self, |builder, (name, value)| builder.env(name, value))
    }

    /// Sets the memory size that the function sees. It is not enforced.
    pub fn memory_mb(self, megabytes: u32) -> Self {
        self.env("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", megabytes.to_string())
    }

    /// Kills the process when an invocation passes its deadline, as Lambda does. Off by default, so
    /// that tests can observe an overrun. An absolute deadline is never enforced.
    pub fn kill_at_deadline(mut self) -> Self {
        self.kill_at_deadline = true;
        self
    }

    /// Starts the process.
    ///
    /// # Panics
    /// If the binary cannot be run.
    pub async fn spawn(self) -> Function {
        let runtime = Arc::new(LambdaRuntime::start().await);
        let mut command = child::async_command(&self.binary);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.envs(client::env()).envs([
            ("AWS_LAMBDA_FUNCTION_NAME", FUNCTION_NAME),
            ("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST"),
            ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", "256"),
            ("AWS_LAMBDA_LOG_GROUP_NAME", "/aws/lambda/shard-processor"),
            ("AWS_LAMBDA_LOG_STREAM_NAME", "world"),
            ("AWS_LAMBDA_INITIALIZATION_TYPE", "on-demand"),
        ]);
        command.env("AWS_LAMBDA_RUNTIME_API", runtime.address().to_string());
        if self.env.get("LEASEHOLD_HANDLER").is_some_and(|it| it.starts_with("lambda:")) {
            command.env("LEASEHOLD_TARGET_TIMEOUT_MS", TARGET_TIMEOUT_MS);
        }
        command.args(&self.args).envs(&self.env);
        let spawned = Instant::now();
        let mut child = command
            .spawn()
            .unwrap_or_else(|error| panic!("run {}: {error}", self.binary.display()));
        let id = child.id().expect("it has not been waited for");
        let output = Arc::new(Output::default());
        let readers = [
            Output::read(&output, child.stdout.take().expect("it is piped"), false),
            Output::read(&output, child.stderr.take().expect("it is piped"), true),
        ];
        let exit = watch::Sender::new(None);
        let exited = exit.subscribe();
        tokio::spawn(supervise(child, readers, Arc::clone(&runtime), exit));
        let process =
            Process { id: Pid::from_raw(i32::try_from(id).expect("a process id")), exited };
        Function {
            process: Arc::new(process),
            runtime,
            output,
            spawned,
            kill_at_deadline: self.kill_at_deadline,
        }
    }
}

fn timed_out(time: Duration) -> InvocationError {
    let message = format!("Task timed out after {:.2} seconds", time.as_secs_f64());
    InvocationError { error_type: "Sandbox.Timedout".to_owned(), message }
}

/// Waits for the process to exit, and notifies everything that waits for it.
async fn supervise(
    mut child: Child,
    readers: [tokio::task::JoinHandle<()>; 2],
    runtime: Arc<LambdaRuntime>,
    exit: watch::Sender<Option<ExitStatus>>,
) {
    let status = child.wait().await.expect("a child can be waited for");
    // Collect its last output, with a timeout because a grandchild could keep the pipe open.
    for reader in readers {
        let _ = tokio::time::timeout(LAST_OUTPUT, reader).await;
    }
    let message = format!("Runtime exited: {status}");
    runtime.close(InvocationError { error_type: "Runtime.ExitError".to_owned(), message });
    exit.send_replace(Some(status));
}

#[derive(Debug)]
struct Process {
    id: Pid,
    exited: watch::Receiver<Option<ExitStatus>>,
}

impl Process {
    /// Sends a signal, unless the process has exited and its id may have been reused.
    fn signal(&self, signal: Signal) {
        if self.exited.borrow().is_none() {
            // The process may exit between the check and the signal.
            let _ = kill(self.id, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}

/// A process running as a Lambda function. It is killed when dropped.
#[derive(Debug)]
pub struct Function {
    process: Arc<Process>,
    runtime: Arc<LambdaRuntime>,
    output: Arc<Output>,
    spawned: Instant,
    kill_at_deadline: bool,
}

impl Function {
    /// Starts building a function that runs `binary`.
    pub fn builder(binary: impl AsRef<Path>) -> Builder {
        Builder {
            binary: binary.as_ref().to_owned(),
            args: Vec::new(),
            env: BTreeMap::new(),
            kill_at_deadline: false,
        }
    }

    /// Queues an invocation immediately, and returns a future of its outcome. If the process exits
    /// first, the outcome is a `Runtime.ExitError`.
    ///
    /// # Panics
    /// If there is no outcome three minutes after the deadline.
    pub fn invoke(
        &self,
        invocation: Invocation,
    ) -> impl Future<Output = Outcome> + Send + 'static + use<> {
        let deadline = invocation.deadline;
        let kill_at_deadline = self.kill_at_deadline;
        let process = Arc::downgrade(&self.process);
        let runtime = Arc::clone(&self.runtime);
        let mut ticket = runtime.queue(invocation);
        // A task enforces the deadline even while the outcome is not being awaited.
        let settled = tokio::spawn(async move {
            let (true, Deadline::In(time)) = (kill_at_deadline, deadline) else {
                return ticket.outcome.await;
            };
            if ticket.started.await.is_ok() {
                match tokio::time::timeout(time, &mut ticket.outcome).await {
                    Ok(outcome) => return outcome,
                    Err(_late) => {
                        if let Some(process) = process.upgrade() {
                            process.signal(Signal::SIGKILL);
                        }
                        return Ok(Err(timed_out(time)));
                    }
                }
            }
            ticket.outcome.await
        });
        async move {
            let stopped = || InvocationError {
                error_type: "Runtime.ExitError".to_owned(),
                message: "the function is gone".to_owned(),
            };
            let settled = deadline.wait_for(settled).await;
            settled.ok().and_then(Result::ok).unwrap_or_else(|| Err(stopped()))
        }
    }

    /// The runtime API of this process.
    pub fn runtime(&self) -> &LambdaRuntime {
        &self.runtime
    }

    /// The time from the start of the process to its first poll.
    pub async fn cold_start(&self) -> Duration {
        self.runtime.first_poll().await.duration_since(self.spawned)
    }

    /// Freezes the process (SIGSTOP), as Lambda does between invocations.
    pub fn freeze(&self) {
        self.process.signal(Signal::SIGSTOP);
    }

    /// Resumes the process (SIGCONT).
    pub fn thaw(&self) {
        self.process.signal(Signal::SIGCONT);
    }

    /// Sends SIGKILL.
    pub fn kill(&self) {
        self.process.signal(Signal::SIGKILL);
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.process.signal(Signal::SIGTERM);
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&self) {
        self.process.signal(Signal::SIGINT);
    }

    /// Waits for the process to exit.
    ///
    /// # Panics
    /// If it does not exit within three minutes.
    pub async fn wait(&self) -> ExitStatus {
        let mut exited = self.process.exited.clone();
        let status = within("the end of the process", exited.wait_for(Option::is_some)).await;
        status.expect("its watcher outlives it").expect("just seen")
    }

    /// Whether the process is running or frozen.
    pub fn is_alive(&self) -> bool {
        self.process.exited.borrow().is_none()
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id.as_raw().unsigned_abs()
    }

    /// Its standard output and error so far, interleaved by line.
    pub fn output(&self) -> String {
        self.output.all()
    }

    /// Its standard output so far.
    pub fn stdout(&self) -> String {
        self.output.of(false)
    }

    /// Its standard error so far.
    pub fn stderr(&self) -> String {
        self.output.of(true)
    }

    /// Waits for a line that contains `text`. Returns false if the process exits without one.
    pub async fn printed(&self, text: &str) -> bool {
        let mut exited = self.process.exited.clone();
        tokio::select! {
            biased;
            () = self.output.contains(text) => true,
            // The output has been read completely by then.
            _ = exited.wait_for(Option::is_some) => self.output.all().contains(text),
        }
    }

    /// Its peak resident memory (`VmHWM`) in bytes, or `None` once it has exited.
    pub fn peak_rss(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
        Some(kilobytes * 1024)
    }

    /// Its user and system CPU time, or `None` once it has exited.
    pub fn cpu_time(&self) -> Option<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).ok()?;
        // The name in parentheses may contain spaces. `utime` and `stime` are the 12th and 13th
        // fields after it.
        let (_, fields) = stat.rsplit_once(')')?;
        let mut ticks = fields.split_whitespace().skip(11).map(str::parse::<u64>);
        let used = ticks.next()?.ok()? + ticks.next()?.ok()?;
        Some(Duration::from_millis(used * 1000 / CLOCK_TICKS))
    }
}
