//! Pauses a stream (§pause), on request or while the tool edits several rows.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::paused::{BY, Pause, PauseState, split};
use super::retry::{TRIES, retry};
use super::survey::Survey;
use super::{Exit, Operator, ToolError};
use crate::lease::protocol::next;
use crate::lease::{Attributes, Change, Condition, Edit, OwnerId, PAUSED, Test, Update, Value};

/// Every run notices a pause within 5 s; an acquisition that it sent before then is applied within a second.
const NOTICED: Duration = Duration::from_secs(6);

/// How often the rows are read while owners finish.
const POLL: Duration = Duration::from_millis(500);

const COUNTER: &str = "lease_counter";

/// The condition that `paused` is still as in `row`, and the counter to write with it.
///
/// A store cannot compare a boolean from a console. Every command that replaces one therefore compares and raises a
/// counter instead, so that only the first succeeds.
pub(super) fn compare_and_swap(row: &Attributes) -> (Condition, Edit<u64>) {
    let unchanged = |name| {
        let test = row.get(name).map_or(Test::Absent(name), |value| Test::Is(name, value.clone()));
        Condition::All(vec![test])
    };
    let counter = match row.get(COUNTER) {
        Some(Value::Number(counter)) => u64::try_from(*counter).ok(),
        _ => None,
    };
    match row.get(PAUSED) {
        Some(Value::Other(_)) => (unchanged(COUNTER), Edit::Set(next(counter))),
        _ => (unchanged(PAUSED), Edit::Leave),
    }
}

impl Operator {
    pub(crate) async fn pause(&self) -> Result<(), ToolError> {
        self.set_pause(|state| PauseState::Paused.editing(state.is_editing())).await.map(drop)
    }

    /// Ends the pause. The pause of an unfinished edit needs `force`.
    pub(crate) async fn resume(&self, force: bool) -> Result<(), ToolError> {
        let resumed = |state: PauseState| {
            if state.is_editing() && !force { state } else { PauseState::Running }
        };
        if self.set_pause(resumed).await? == PauseState::Running {
            return Ok(());
        }
        let text = format!(
            "a reset or an import of stream {} is under way or was interrupted, so only some shards may be \
             at their new positions: run that command again, or resume with --force",
            self.stream_key()
        );
        Err(ToolError::new(Exit::Refused, text))
    }

    /// Waits until every run has noticed the pause and no shard is held.
    pub(crate) async fn wait_for_release(&self, timeout: Duration) -> Result<(), ToolError> {
        let stays = |error: ToolError| error.and("the pause stays in effect");
        let survey = self.survey().await.map_err(stays)?;
        let all: Vec<_> = survey.shards.keys().map(String::as_str).collect();
        let fresh = self.quiesce(&survey, &all, timeout).await;
        if fresh.map_err(stays)?.pause == PauseState::Running {
            let text = format!("another command has resumed stream {}: pause it again", survey.key);
            return Err(ToolError::new(Exit::Refused, text));
        }
        Ok(())
    }

    /// Pauses the stream for an edit. Returns whether another edit was unfinished.
    pub(super) async fn begin_edit(&self, editor: &OwnerId) -> Result<bool, ToolError> {
        let mut was_editing = false;
        self.change_pause(|(state, by)| {
            was_editing |= state.is_editing() && by.as_ref() != Some(editor);
            (state.editing(true), Some(editor.clone()))
        })
        .await?;
        Ok(was_editing)
    }

    /// Fails unless this edit still owns the pause.
    pub(super) async fn require_editor(
        &self,
        survey: &Survey,
        editor: &OwnerId,
    ) -> Result<(), ToolError> {
        if split(self.own_row().await?.1.get(PAUSED)).1.as_ref() == Some(editor) {
            return Ok(());
        }
        let text = format!(
            "another command has resumed stream {} or begun to edit it; no position was changed by this command: see \
             `leasehold status`",
            survey.key
        );
        Err(ToolError::new(Exit::Refused, text))
    }

    /// Changes the pause if this edit still owns it, and returns its state.
    pub(super) async fn end_edit(
        &self,
        editor: &OwnerId,
        end: impl Fn(PauseState) -> PauseState,
    ) -> Result<PauseState, ToolError> {
        self.change_pause(|(state, by)| {
            (if by.as_ref() == Some(editor) { end(state) } else { state }, by)
        })
        .await
    }

    /// The rows of a paused stream, once every run has noticed the pause and these shards are free.
    pub(super) async fn quiesce(
        &self,
        survey: &Survey,
        shards: &[&str],
        timeout: Duration,
    ) -> Result<Survey, ToolError> {
        let deadline = Instant::now() + timeout;
        // A run writes `opened_at` before it first reads the pause: without it, no run can have missed this one.
        if self.own_row().await?.0.opened_at.is_some() {
            sleep(NOTICED).await;
        }
        loop {
            let fresh = self.refresh(survey).await?;
            match fresh.require_free(shards) {
                Err(_) if Instant::now() < deadline => sleep(POLL).await,
                free => return free.map(|()| fresh),
            }
        }
    }

    /// Changes the pause, and returns the new state. After a lost reply, `next` is applied to its own result.
    pub(super) async fn set_pause(
        &self,
        next: impl Fn(PauseState) -> PauseState,
    ) -> Result<PauseState, ToolError> {
        self.change_pause(|(state, by)| (next(state), by)).await
    }

    async fn change_pause(
        &self,
        mut next: impl FnMut(Pause) -> Pause,
    ) -> Result<PauseState, ToolError> {
        let key = self.stream_key();
        for _ in 0..TRIES {
            let (row, stored) = self.own_row().await?;
            let paused = stored.get(PAUSED);
            let before = (PauseState::of(&row, paused), split(paused).1);
            let (after, by) = next(before.clone());
            if after == before.0 && by == before.1 {
                return Ok(after);
            }
            let (condition, counter) = compare_and_swap(&stored);
            let pause = match (after.text(), by) {
                (Some(text), Some(by)) if after.is_editing() => {
                    Edit::Set(format!("{text}{BY}{by}"))
                }
                (Some(text), _) => Edit::Set(text.to_owned()),
                (None, _) => Edit::Remove,
            };
            let change = Change { pause, counter, ..Change::default() };
            if let Update::Applied(_) =
                retry(|| self.store.update(&key, &condition, &change)).await?
            {
                return Ok(after);
            }
        }
        let text = format!("another command keeps changing the pause of stream {key}: try again");
        Err(ToolError::new(Exit::Failed, text))
    }
}
