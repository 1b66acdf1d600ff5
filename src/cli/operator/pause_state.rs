//! The values of the attribute `paused` in a stream's row.

use super::context::OwnRow;
use super::{StreamContext, ToolError};
use crate::lease::{OwnerId, PAUSED, Value, deleted_row};

/// Separates the state from the id of the editing command.
const BY: &str = " by ";

/// Separates that id from the reason of the pause that the edit has found. Earlier releases take both for the id.
const BECAUSE: &str = ", because ";

/// How the id of a `redrive --unpark` begins.
pub(super) const UNPARK: &str = "unpark";

/// How the id of a reset to a new stream begins.
pub(super) const SWITCH: &str = "switch";

/// The attribute `paused`, decoded.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pause {
    pub(super) state: PauseState,
    /// The command that last began an edit during the pause. That command may have crashed, so a later one replaces
    /// it. Only the named command may write rows and end the pause.
    pub(super) editor: Option<OwnerId>,
    /// The text with which a run has paused the stream for a deleted row (§deleted-row-pauses). It outlasts an edit,
    /// because that may give only some of the shards a position.
    pub(super) deleted_row: Option<String>,
}

impl Pause {
    pub(super) fn of(own: &OwnRow) -> Self {
        let stored = match own.attributes.get(PAUSED) {
            Some(Value::Text(text)) => text.as_str(),
            _ => "",
        };
        let (text, edit) = split(stored, BY);
        let (editor, reason) = edit.map(|edit| split(edit, BECAUSE)).unzip();
        let reason =
            if deleted_row::has_paused(&own.attributes) { Some(stored) } else { reason.flatten() };
        let editing = [PauseState::Editing, PauseState::EditingPaused];
        let state = match editing.into_iter().find(|state| state.text() == Some(text)) {
            Some(state) => state,
            None if own.row.is_paused() => PauseState::Paused,
            None => PauseState::Running,
        };
        Self { state, editor: editor.map(Into::into), deleted_row: reason.map(str::to_owned) }
    }

    pub(super) fn is_by(&self, editor: &OwnerId) -> bool {
        self.editor.as_ref() == Some(editor)
    }

    /// Whether it is that of a `redrive --unpark`, which moves no shard. Such a pause is safe to end at any time.
    pub(super) fn is_of_unpark(&self) -> bool {
        self.editor.as_ref().is_some_and(|editor| editor.as_str().starts_with(UNPARK))
    }

    /// Whether it is that of a reset to a new stream, which deletes the rows of the old one.
    pub(super) fn is_of_switch(&self) -> bool {
        self.editor.as_ref().is_some_and(|editor| editor.as_str().starts_with(SWITCH))
    }

    /// The value to store, or `None` if the stream runs.
    pub(super) fn text(&self) -> Option<String> {
        let state = self.state.text()?;
        let editor = if self.state.is_editing() { self.editor.as_ref() } else { None };
        Some(match (editor, &self.deleted_row) {
            (Some(editor), Some(reason)) => format!("{state}{BY}{editor}{BECAUSE}{reason}"),
            (Some(editor), None) => format!("{state}{BY}{editor}"),
            (None, Some(reason)) => reason.clone(),
            (None, None) => state.to_owned(),
        })
    }
}

/// The text before `separator`, and the text after it if there is one.
fn split<'a>(text: &'a str, separator: &str) -> (&'a str, Option<&'a str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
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
    pub(crate) async fn read(context: &StreamContext) -> Result<Self, ToolError> {
        Ok(Pause::of(&context.own_row().await?).state)
    }

    fn text(self) -> Option<&'static str> {
        match self {
            Self::Running => None,
            Self::Paused => Some("paused"),
            Self::Editing => Some("editing"),
            Self::EditingPaused => Some("editing, paused"),
        }
    }

    pub(crate) fn is_editing(self) -> bool {
        matches!(self, Self::Editing | Self::EditingPaused)
    }

    /// Whether an operator has paused the stream, or a run has for a deleted row. Unlike the pause of an edit, such a
    /// pause lasts until `resume`.
    pub(super) fn is_paused_by_operator(self) -> bool {
        matches!(self, Self::Paused | Self::EditingPaused)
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
