//! The handler in each of its forms. The world writes each call's [`Script`], and the handler acts it out.
//!
//! It validates before it writes, so a call that fails has handled only the records that it reports as done.

use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use leasehold::handler::mark_done;
use leasehold::{Batch, Handled, Handler, HandlerError, Record};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::link::Link;
use crate::plan::{COLD_START_MS, Control, Form, Plan, STEP_RECORDS};
use crate::world::{Call, Ending, Script, WindowCall, World, lock};

/// More than a shard's row takes.
const LARGE_STATE: usize = 1_100;
/// With this, a state ends its window early.
const TOO_LARGE_STATE: usize = 1 << 20;
/// How long a transaction's call waits after a lost reply (§call-fits-the-run).
const LOST_REPLY_WAIT_MS: u64 = 5_000;

#[derive(Clone)]
pub struct SimulatedHandler {
    pub plan: Arc<Plan>,
    pub link: Arc<Link>,
}

/// A window's state. It names the world's list of its records, which would be slow to pass as JSON.
#[derive(Default, Deserialize, Serialize)]
struct State {
    list: Option<usize>,
    #[serde(default)]
    padding: String,
}

/// Tells the world that a call has ended, when it is dropped.
struct Running<'a> {
    link: &'a Link,
    shard: usize,
    /// The batch, until the call returns.
    unfinished: Option<&'a Batch>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Self { link, shard, unfinished } = *self;
        let cut_off = unfinished.map(|batch| batch.to_vec());
        let run = link.run();
        link.tell(0, move |world| world.call_ended(run, shard, cut_off));
    }
}

async fn work(millis: u64) {
    sleep(Duration::from_millis(millis)).await;
}

impl SimulatedHandler {
    /// The function inside `each`.
    pub async fn handle_record(&self, record: Record) -> Result<Handled, HandlerError> {
        let shard = World::shard_id(lock(&self.link.world).shard_of(&record));
        let batch = Batch::of_records([record]).shard(&shard);
        self.handle(batch.transactional(self.plan.settings.has_transactions).build()).await
    }

    fn is_function(&self) -> bool {
        self.plan.settings.form == Form::Function
    }

    /// Does the work on the records that the script lets the call finish.
    async fn finish_records(&self, batch: &Batch, script: &Script) {
        let effect = |range| {
            let effect = script.effect(range);
            self.link.tell(0, move |world| world.apply(effect));
        };
        match self.plan.settings.form {
            // The world runs the function, with or without this process.
            Form::Function => work(script.call_ms).await,
            Form::Batch | Form::Each => {
                work(script.call_ms).await;
                effect(0..script.finished);
            }
            Form::Steps => {
                for start in (0..script.finished).step_by(STEP_RECORDS) {
                    let end = script.finished.min(start + STEP_RECORDS);
                    work(script.call_ms).await;
                    effect(start..end);
                    mark_done(batch, end);
                }
                if script.finished < batch.len() {
                    work(script.call_ms).await;
                }
            }
        }
    }

    /// Hangs until the call is ended from outside.
    async fn hang(&self, shard: usize, worked_ms: u64) -> HandlerError {
        let Some(limit) = self.plan.settings.call_limit_ms() else { return pending().await };
        work(limit.saturating_sub(worked_ms)).await;
        if !self.is_function() {
            // After a freeze, both timers are due at once. The second wait leaves the broker time to drop the call.
            work(1_000).await;
            let text = format!("run {}, shard {shard}", self.link.run());
            self.link.tell(0, |world| world.violated("every-call-ends", text));
        }
        HandlerError::new("the function timed out")
    }

    async fn end(&self, batch: &Batch, script: Script) -> Result<Handled, HandlerError> {
        let run = self.link.run();
        match script.ending {
            Ending::Succeeds => Ok(script.writes.map_or(Handled::All, Handled::Commit)),
            Ending::ReportsFailure => {
                Ok(Handled::Failed(vec![batch[script.finished].sequence.clone()]))
            }
            Ending::Fails => Err(HandlerError::new("the handler fails")),
            Ending::Panics => resume_unwind(Box::new("the handler panics")),
            Ending::Invalid => Err(HandlerError::invalid("the record is invalid")),
            Ending::Unavailable => Err(HandlerError::unavailable("the database is down")),
            Ending::Throttled => Err(HandlerError::throttled("the database is busy")),
            Ending::Hangs => Err(self.hang(script.shard, script.call_ms).await),
            Ending::LosesReply => {
                // As `lambda:` does, it waits until a function that writes has ended, or else for a moment.
                let wait_ms = match self.plan.settings.left_call_ms() {
                    Some(timeout_ms) => (timeout_ms + COLD_START_MS).saturating_sub(script.call_ms),
                    None if batch.is_transactional() => LOST_REPLY_WAIT_MS,
                    None => 0,
                };
                work(wait_ms).await;
                Err(HandlerError::new("the connection was reset"))
            }
            Ending::Kills if self.is_function() => Err(HandlerError::new("Runtime.ExitError")),
            Ending::Kills => {
                self.link.ask(0, move |world| world.killed_by_call(run, script.shard)).await;
                pending().await
            }
        }
    }
}

impl Handler for SimulatedHandler {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        if self.link.run() == 0 {
            assert!(!self.plan.has(Control::FailsAssertion), "a deliberate mistake");
            if self.plan.has(Control::LogsUnhandled) {
                tracing::error!(event = "records_unhandled");
            }
        }

        // As `lambda:` does.
        if self.time().zip(batch.time_left()).is_some_and(|(needed, left)| left < needed) {
            return Ok(Handled::NotStarted);
        }

        let shard = World::shard_number(batch.shard());
        let window = batch.window().map(|window| WindowCall {
            start: window.start(),
            end: window.end(),
            list: window.state::<State>().unwrap().list,
        });
        let call = Call { run: self.link.run(), shard, records: batch.to_vec(), window };
        let mut running = Running { link: &self.link, shard, unfinished: Some(&batch) };
        let script = self.link.ask(0, |world| world.call_began(call)).await;

        self.finish_records(&batch, &script).await;
        if let Some(window) = batch.window() {
            let usual = if self.plan.workload.has_large_state { LARGE_STATE } else { 0 };
            let padding =
                "-".repeat(if script.is_state_too_large { TOO_LARGE_STATE } else { usual });
            window.set_state(&State { list: script.list, padding })?;
        }
        let handled = self.end(&batch, script).await;
        running.unfinished = None;
        handled
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        self.is_function().then(|| "arn:aws:lambda:eu-west-1:111122223333:function:handler".into())
    }

    fn time(&self) -> Option<Duration> {
        let timeout = self.plan.settings.timeout_ms.map(Duration::from_millis);
        let divisor = if self.plan.has(Control::UnderstatesTimeout) { 10 } else { 1 };
        if self.is_function() { Some(timeout? / divisor) } else { None }
    }
}
