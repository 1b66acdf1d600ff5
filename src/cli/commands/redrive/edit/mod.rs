//! `redrive --edit`: lets the operator correct or drop a file's records, and saves the result in a new file.

mod draft;
mod editor;
mod interrupt;

use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_util::sync::DropGuard;

use self::editor::{DraftFile, Editor};
use super::RedriveArguments;
use crate::cli::operator::files::{NewFile, is_dash};
use crate::cli::operator::receipts::has_receipts;
use crate::cli::operator::redrive::{Edit, Editable, Redrive, RedriveSource};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::cli::output::hint::Hint;
use crate::cli::output::records::record_lines;
use crate::cli::output::text::{confirm, count, progress, warn, with_progress};

/// Fails unless the batches are in a regular file.
pub(super) async fn require_file(
    context: &StreamContext,
    from: &RedriveSource,
) -> Result<(), ToolError> {
    let text = match from {
        RedriveSource::File(path) if !is_dash(path) && path.is_file() => return Ok(()),
        RedriveSource::File(_) => {
            "--edit needs a regular file in --from, and no pipe: save the batches first".to_owned()
        }
        RedriveSource::Destination(arn) => {
            let survey = Survey::read_allowing_recreation(context).await?;
            export_advice(&arn.to_string(), has_receipts(context, &survey))
        }
    };
    Err(ToolError::new(Exit::Usage, text))
}

/// How to edit the batches of a queue or a bucket, and to clear it afterwards.
fn export_advice(arn: &str, has_receipts: bool) -> String {
    let redrive = || Hint::new("redrive").option("--from", arn);
    let export = redrive().option("--export", "failed.jsonl");
    let clearing = match has_receipts {
        true => format!("{} deletes the originals as repeats", redrive().word("--apply")),
        false => format!(
            "{} clears the originals: it moves all records there, also any newer ones, without handling them",
            redrive().option("--handler", "jsonl:originals.jsonl").word("--apply")
        ),
    };
    format!("--edit needs a file: save one with {export}, and edit that; afterwards, {clearing}")
}

/// An edit that was saved.
pub(super) struct Edited {
    pub(super) path: PathBuf,
    /// Lets a signal end the process, which it no longer does by itself once anything has listened for it. Keep this
    /// until another listener has taken over.
    pub(super) exit_on_signal: DropGuard,
}

/// Has the collected batches edited, and returns the new file. Returns `None` if no record awaits a redrive.
pub(super) async fn run(
    context: &StreamContext,
    redrive: &mut Redrive<'_>,
    arguments: &RedriveArguments,
) -> Result<Option<Edited>, ToolError> {
    let records = with_progress("Reading the records", redrive.editable()).await?;
    if records.is_empty() {
        progress("Nothing to edit: no record of this file is left to deliver.");
        return Ok(None);
    }

    // These come first, so that they cannot fail after the operator has typed anything.
    let editor = Editor::from_environment()?;
    let now = context.store.now().as_millis();
    let path = PathBuf::from(format!("edited-{}-{now}.jsonl", context.stream.name()));
    let file = NewFile::create(&path)?;
    let draft = Arc::new(DraftFile::create(draft::write(&records))?);

    let work = async {
        let exit_on_signal = interrupt::exit_on_signal(draft.clone()).await?;
        let edits = edit_until_valid(&editor, &draft, &records).await?;
        confirm_drops(&edits, arguments.yes)?;
        redrive.save_edited(&edits, file).await?;
        draft.remove();
        progress(summary(&edits, &path));
        Ok::<_, ToolError>(exit_on_signal)
    };
    match work.await {
        Ok(exit_on_signal) => Ok(Some(Edited { path, exit_on_signal })),
        Err(error) => Err(match draft.keep_if_edited() {
            Some(kept) => error.and(format!("your text is kept in {kept:?}")),
            None => error,
        }),
    }
}

/// After a slip, a terminal may return to the same text. Another command would start from the unedited records.
async fn edit_until_valid<'a>(
    editor: &Editor,
    draft: &DraftFile,
    records: &'a [Editable],
) -> Result<Vec<Edit<'a>>, ToolError> {
    loop {
        // An editor with its own window shows nothing here.
        progress(format!("Waiting for the editor to close {:?}.", draft.path()));
        editor.open(draft.path()).await?;
        match draft.text().and_then(|text| draft::read(&text, records)) {
            Err(slip) if slip.exit == Exit::Usage && stdin().is_terminal() => {
                warn(&slip.message);
                confirm("Edit again?").map_err(|_| slip)?;
            }
            result => return result,
        }
    }
}

/// Unlike the tool's other questions, this one is not waived without a terminal: a line is easily lost by mistake.
fn confirm_drops(edits: &[Edit<'_>], is_confirmed: bool) -> Result<(), ToolError> {
    let dropped: Vec<&Editable> =
        edits.iter().filter(|edit| edit.corrected.is_none()).map(|edit| edit.of).collect();
    if dropped.is_empty() {
        return Ok(());
    }
    let records = count(dropped.len(), "record");
    warn(format!("this DROPS {records}, which the handler will never get:"));
    let lines = dropped.iter().flat_map(|it| record_lines(&it.record));
    lines.for_each(|line| progress(format!("  {line}")));

    if is_confirmed {
        return Ok(());
    }
    if !stdin().is_terminal() {
        let text = "without a terminal, dropping records needs --yes; nothing was changed";
        return Err(ToolError::new(Exit::Refused, text));
    }
    confirm(&format!("Drop {records}?"))
}

fn summary(edits: &[Edit<'_>], path: &Path) -> String {
    let corrected = edits.iter().filter(|edit| edit.corrected.is_some()).count();
    format!(
        "Saved the edits in {path:?}: {} corrected, {} dropped. From now on, give that file in --from.",
        count(corrected, "record"),
        edits.len() - corrected
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn originals_without_receipts_are_cleared_without_the_handler() {
        let arn = "arn:aws:s3:::failed";
        let export = "redrive --from arn:aws:s3:::failed --export failed.jsonl`";
        let with = export_advice(arn, true);
        assert!(with.contains(export) && with.contains(":::failed --apply` deletes"), "{with}");
        let without = export_advice(arn, false);
        assert!(without.contains(export), "{without}");
        assert!(without.contains("--handler jsonl:originals.jsonl --apply`"), "{without}");
    }
}
