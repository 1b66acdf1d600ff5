//! Listens for the signals that ask this process to end.

use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};

/// A process that a signal ends exits with this plus the signal's number.
const KILLED_BY: i32 = 128;

/// A signal that repeats within this time counts once. `npm run` and make pass a signal on to their child, which has
/// already had it as a member of their process group. A person takes longer to press Ctrl-C again.
const REPEAT_WINDOW: Duration = Duration::from_millis(100);

pub(crate) struct Signal {
    pub(crate) name: &'static str,
    number: i32,
}

const TERMINATE: Signal = Signal { name: "SIGTERM", number: 15 };
const HANGUP: Signal = Signal { name: "SIGHUP", number: 1 };
const INTERRUPT: Signal = Signal { name: "SIGINT", number: 2 };

impl Signal {
    pub(crate) fn exit(self) -> ! {
        std::process::exit(KILLED_BY + self.number)
    }
}

/// While this exists, and afterwards, its signals no longer end the process.
pub(crate) struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    hangup: Option<tokio::signal::unix::Signal>,
    /// The number of the last signal that was reported, and its time, while a repeat is still ignored.
    recent: Option<(i32, Instant)>,
}

impl Signals {
    /// Listens for SIGTERM and SIGINT.
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: None,
            recent: None,
        })
    }

    /// Also listens for SIGHUP, unless it is ignored, as under `nohup`. It is reported only as the first signal, because
    /// a terminal that closes may send it twice.
    pub(crate) fn listen_with_hangup() -> io::Result<Self> {
        let hangup = (!is_hangup_ignored()).then(|| signal(SignalKind::hangup())).transpose()?;
        Ok(Self { hangup, ..Self::listen()? })
    }

    /// Waits for a signal that is not a mere repeat of the last one: see [`REPEAT_WINDOW`].
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = match self.discard_repeats().await {
            Some(other) => other,
            None => self.receive().await,
        };
        self.recent = Some((signal.number, Instant::now()));
        signal
    }

    /// Discards repeats of the last signal until its window ends. Returns early with a signal of another kind.
    async fn discard_repeats(&mut self) -> Option<Signal> {
        let (number, reported_at) = self.recent?;
        // This thread may block to save a file, or stall on a busy machine. A repeat is then noticed late, and comparing
        // times would count it. So the window ends only after one more tick, in which the runtime collects signals.
        let mut window = pin!(async {
            sleep_until(reported_at + REPEAT_WINDOW).await;
            sleep(Duration::from_millis(1)).await;
        });
        loop {
            tokio::select! {
                biased;
                signal = self.receive() => if signal.number != number {
                    return Some(signal);
                },
                () = &mut window => break,
            }
        }
        self.recent = None;
        None
    }

    async fn receive(&mut self) -> Signal {
        let signal = tokio::select! {
            Some(()) = self.terminate.recv() => TERMINATE,
            Some(()) = self.interrupt.recv() => INTERRUPT,
            Some(()) = async { self.hangup.as_mut()?.recv().await } => HANGUP,
            else => pending().await,
        };
        self.hangup = None;
        signal
    }
}

/// Only Linux shows the ignored signals to safe code; SIGHUP is the lowest bit. Elsewhere, a process whose output
/// goes to no terminal is taken to run under `nohup`, which redirects it.
fn is_hangup_ignored() -> bool {
    use std::io::IsTerminal;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = |line: &str| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok();
    let has_terminal = io::stdout().is_terminal() || io::stderr().is_terminal();
    status.lines().find_map(mask).map_or(!has_terminal, |ignored| ignored & 1 == 1)
}
