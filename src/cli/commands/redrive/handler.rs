//! Which handlers a redrive accepts.

use std::path::Path;

use super::RedriveArguments;
use crate::cli::args::global::GlobalArguments;
use crate::cli::operator::files::is_same_file;
use crate::cli::operator::redrive::{RedriveSource, Worklist};
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::hint::PROGRAM;
use crate::cli::output::text::{confirm, warn};
use crate::cli::session::Session;
use crate::cli::target::Target;
use crate::config::HandlerSetting;
use crate::handler::JsonlOutput;

pub(super) fn choose(
    session: &Session,
    global: &GlobalArguments,
    arguments: &RedriveArguments,
    from: &RedriveSource,
) -> Result<Target, ToolError> {
    if arguments.program.is_given() {
        return Target::of_program(session, global, &arguments.program, arguments.json);
    }
    if !arguments.apply {
        return Ok(Target::Setting(session.handler.clone(), None));
    }
    let is_inherited = global.function.is_some() && arguments.handler.is_none();
    if is_inherited && matches!(session.handler, HandlerSetting::Jsonl(_)) {
        let text = "the function's jsonl: output is not on this machine: say with --handler where the records go";
        return Err(ToolError::new(Exit::Usage, text));
    }
    if arguments.handler.is_none() && session.has_windows() {
        let text = "the handler uses tumbling windows, and a redrive has none: say with --handler where the \
                        records go, or save them with --export";
        return Err(ToolError::new(Exit::Usage, text));
    }
    let file = output_file(&session.handler, from)?;
    Ok(Target::Setting(session.handler.clone(), file.map(Path::to_owned)))
}

/// Warns if a file's batches failed in another function than the reader's handler, and then asks on a terminal. A
/// file may go to any reader, because its own may have been replaced (§redrive-own-records).
pub(super) fn confirm_consumer(
    list: &Worklist,
    from: &RedriveSource,
    arguments: &RedriveArguments,
    target: &Target,
) -> Result<(), ToolError> {
    let is_chosen = arguments.handler.is_some() || arguments.export.is_some();
    if is_chosen || !matches!(from, RedriveSource::File(_)) {
        return Ok(());
    }
    let Some(handler) = target.function() else { return Ok(()) };
    let mut functions = list.batches.iter().filter_map(|batch| batch.handler_function.as_deref());
    let Some(other) = functions.find(|arn| !handler.may_be(arn)) else { return Ok(()) };

    warn(format!(
        "this file's records failed in {other}, but would go to {}: if those are two consumers, the first still \
         lacks them, and the second gets them TWICE; name the first one's reader in --function",
        target.name()
    ));
    if arguments.apply && !arguments.yes { confirm("Redrive anyway?") } else { Ok(()) }
}

/// The file that a handler writes to, if any. A handler that may not keep the records is refused: a pipe accepts
/// them before its reader has done anything with them.
fn output_file<'a>(
    handler: &'a HandlerSetting,
    from: &RedriveSource,
) -> Result<Option<&'a Path>, ToolError> {
    // The handler creates a file that is missing, or says why it cannot.
    let is_regular = |path: &Path| path.metadata().map_or(true, |found| found.is_file());
    let is_input = |path| matches!(from, RedriveSource::File(input) if is_same_file(input, path));
    match handler {
        HandlerSetting::Lambda(_) => Ok(None),
        HandlerSetting::Jsonl(JsonlOutput::File(path)) if is_input(path) => Err(ToolError::new(
            Exit::Usage,
            format!("{path:?} is the file to redrive: give the handler another path"),
        )),
        HandlerSetting::Jsonl(JsonlOutput::File(path)) if is_regular(path) => Ok(Some(path)),
        HandlerSetting::Jsonl(_) | HandlerSetting::Count => Err(ToolError::new(
            Exit::Usage,
            format!(
                "a redrive deletes each batch, so it needs a handler that keeps the records: use --handler \
                 lambda:NAME, or jsonl:PATH with a regular file (not standard output, a pipe or a device), or \
                 {PROGRAM}"
            ),
        )),
    }
}
