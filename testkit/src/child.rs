//! Starts child processes in known surroundings, however the tests themselves were started.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use leasehold_loopback::open_files;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

/// The variables of every child, besides `TMPDIR`.
const VARIABLES: [(&str, &str); 5] = [
    ("PATH", "/usr/bin:/bin"),
    // Without this variable, Python would look up the user's real home.
    ("HOME", "/nonexistent"),
    ("TZ", "UTC"),
    // A call to a service for which the test has no stand-in must not leave the machine.
    ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

/// The caller's Node, to which `make node` links. A child's `PATH` might have none, or an older one.
pub const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.venv/node");

/// The signals that a job may be started to ignore: by `nohup`, by `&` in a script, or by `$(…)` at a prompt.
const SIGNALS: [Signal; 7] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
];

/// Whether this process was started with an ignored signal. The first use replaces each such disposition by a handler.
static WAS_SHIELDED: LazyLock<bool> = LazyLock::new(|| {
    let ignored = ignored_signals();
    let was_shielded = !ignored.is_empty();
    discard(ignored);
    was_shielded
});

/// A command with default signal dispositions, no input, and none of the caller's variables except `TMPDIR`.
///
/// # Panics
/// If `/bin/sh` cannot be run.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    open_files::raise_limit();
    let mut command = Command::new(program);
    command.env_clear().envs(VARIABLES).env("TMPDIR", std::env::temp_dir()).stdin(Stdio::null());
    // A signal that the job ignores, such as the hang-up at a logout, must not reach its children either. Otherwise they
    // stay in the job's group, so that Ctrl-C ends them too.
    if *WAS_SHIELDED {
        command.process_group(0);
    }
    command
}

/// [`command`] for tokio. The process is killed when its handle is dropped.
pub fn async_command(program: impl AsRef<OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(command(program));
    command.kill_on_drop(true);
    command
}

/// Sends a signal, such as `TERM`, to processes or groups that the test has started. Returns whether they all exist.
///
/// As for the shell's `kill`, the `targets` are numbers, and the signal `0` only tests for them. No shell is started,
/// because a busy machine would delay the signal.
///
/// # Panics
/// If the signal is unknown, or a target is not a number.
pub fn kill(signal: &str, targets: impl std::fmt::Display) -> bool {
    let signal: Option<Signal> =
        (signal != "0").then(|| format!("SIG{signal}").parse().expect("a signal's name"));
    let mut all_exist = true;
    for target in targets.to_string().split_whitespace() {
        let target = Pid::from_raw(target.parse().expect("the number of a process or a group"));
        all_exist &= nix::sys::signal::kill(target, signal).is_ok();
    }
    all_exist
}

/// The signals that a child would inherit as ignored.
///
/// Only `sigaction` tells that directly, and it is unsafe. But a POSIX shell cannot trap a signal that was ignored when it
/// started, so one is asked to trap each and to send it to itself.
fn ignored_signals() -> Vec<Signal> {
    let script = r#"for name; do trap "echo SIG$name" "$name"; kill -s "$name" $$; done"#;
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().args(["-c", script, "sh"]);
    shell.args(SIGNALS.map(|signal| signal.as_str().trim_start_matches("SIG")));
    let output = shell.output().expect("the shell runs");
    assert!(output.status.success(), "cannot find out which signals are ignored: {output:?}");

    let trapped = String::from_utf8_lossy(&output.stdout);
    SIGNALS.into_iter().filter(|signal| !trapped.contains(signal.as_str())).collect()
}

/// Installs handlers that do nothing. This process still survives the signals, but `exec` resets a handled signal to its
/// default, whereas an ignored one stays ignored.
fn discard(signals: Vec<Signal>) {
    // On a thread of its own, because a runtime cannot be dropped inside another. The handlers outlive it.
    let installing = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        let runtime = runtime.expect("a runtime");
        let _inside = runtime.enter();
        for kind in signals {
            drop(signal(SignalKind::from_raw(kind as i32)).expect("the signal can be handled"));
        }
    });
    installing.join().expect("the handlers are installed");
}
