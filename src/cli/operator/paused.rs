//! The values of the attribute `paused` in a stream's row.

use crate::lease::{OwnerId, StreamRow, Value};

/// Separates the state from the id of the editing command.
pub(super) const BY: &str = " by ";

/// The state of the pause, and the command that last began an edit during it. That command may have crashed, so a
/// later one replaces it. Only the named command may write rows and end the pause.
pub(super) type Pause = (PauseState, Option<OwnerId>);

pub(super) fn split(paused: Option<&Value>) -> (Option<&str>, Option<OwnerId>) {
    let Some(Value::Text(text)) = paused else { return (None, None) };
    text.split_once(BY)
        .map_or((Some(text.as_str()), None), |(state, by)| (Some(state), Some(by.into())))
}

/// The state of a pause. A run treats all but `Running` alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseState {
    Running,
    Paused,
    /// The tool is editing rows, or was killed while it did; the stream runs again afterwards.
    Editing,
    /// The same, and the stream stays paused afterwards.
    EditingPaused,
}

impl PauseState {
    pub(super) fn of(row: &StreamRow, paused: Option<&Value>) -> Self {
        let is_stored = |state: &Self| state.text() == split(paused).0;
        let editing = [Self::Editing, Self::EditingPaused].into_iter().find(is_stored);
        editing.unwrap_or(if row.is_paused() { Self::Paused } else { Self::Running })
    }

    pub(super) fn text(self) -> Option<&'static str> {
        match self {
            Self::Running => None,
            Self::Paused => Some("paused"),
            Self::Editing => Some("editing"),
            Self::EditingPaused => Some("editing, paused"),
        }
    }

    pub(super) fn is_editing(self) -> bool {
        matches!(self, Self::Editing | Self::EditingPaused)
    }

    /// This state with an edit begun or ended. A requested pause is kept.
    pub(super) fn editing(self, is_editing: bool) -> Self {
        match (self, is_editing) {
            (Self::Running | Self::Editing, false) => Self::Running,
            (Self::Running | Self::Editing, true) => Self::Editing,
            (Self::Paused | Self::EditingPaused, false) => Self::Paused,
            (Self::Paused | Self::EditingPaused, true) => Self::EditingPaused,
        }
    }
}
