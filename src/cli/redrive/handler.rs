//! Which handlers a redrive accepts.

use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;

use super::RedriveArguments;
use crate::cli::global::GlobalArguments;
use crate::cli::operator::files::{create_private, is_same_file};
use crate::cli::operator::redrive::RedriveSource;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::program::{Program, ProgramSettings};
use crate::cli::session::Session;
use crate::config::HandlerSetting;
use crate::handler::{AnyHandler, JsonlOutput};

/// Where redriven records go.
pub(super) enum RedriveTarget {
    Program(Program),
    /// A handler setting, and the file that it writes to.
    Setting(HandlerSetting, Option<PathBuf>),
}

impl RedriveTarget {
    pub(super) fn choose(
        session: &Session,
        global: &GlobalArguments,
        arguments: &RedriveArguments,
        from: &RedriveSource,
    ) -> Result<Self, ToolError> {
        if arguments.program.is_given() {
            let settings = ProgramSettings {
                timeout: session.program_timeout(),
                reports_failures: session.reports_batch_item_failures(),
                keeps_aggregates: session.setting("LEASEHOLD_DEAGGREGATE").deaggregate
                    == Some(false),
                reserves_stdout: arguments.json,
            };
            return arguments.program.handler(global, &session.aws, settings).map(Self::Program);
        }
        if !arguments.apply {
            return Ok(Self::Setting(session.handler.clone(), None));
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
        Ok(Self::Setting(session.handler.clone(), file.map(Path::to_owned)))
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Program(_) => "a program".to_owned(),
            Self::Setting(HandlerSetting::Lambda(function), _) => format!("lambda:{function}"),
            Self::Setting(HandlerSetting::Jsonl(JsonlOutput::File(path)), _) => {
                format!("jsonl:{}", path.display())
            }
            Self::Setting(..) => "no handler (--apply needs --handler or -- PROGRAM)".to_owned(),
        }
    }

    /// The file that the handler writes to, if it does.
    pub(super) fn file(&self) -> Option<&Path> {
        match self {
            Self::Setting(_, file) => file.as_deref(),
            Self::Program(_) => None,
        }
    }

    /// The token that ends the redrive between two calls.
    pub(super) fn stop(&self) -> CancellationToken {
        self.program().map(Program::stop).cloned().unwrap_or_default()
    }

    /// The token that kills a program's running calls.
    pub(super) fn abort(&self) -> Option<CancellationToken> {
        self.program().map(Program::abort).cloned()
    }

    pub(super) fn handler(&self, session: &Session) -> AnyHandler {
        match self {
            Self::Program(program) => AnyHandler::new(program.clone()),
            Self::Setting(setting, _) => setting.build(
                session.target_timeout,
                session.reports_batch_item_failures(),
                &session.aws,
            ),
        }
    }

    pub(super) async fn start(&self) -> Result<(), ToolError> {
        self.file().into_iter().for_each(create_private);
        let Some(program) = self.program() else { return Ok(()) };
        program.start().await
    }

    pub(super) async fn finish(&self) -> Result<(), ToolError> {
        let Some(program) = self.program() else { return Ok(()) };
        program.finish().await
    }

    fn program(&self) -> Option<&Program> {
        match self {
            Self::Program(program) => Some(program),
            Self::Setting(..) => None,
        }
    }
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
            "a redrive deletes each batch, so it needs a handler that keeps the records: use --handler \
             lambda:NAME, or jsonl:PATH with a regular file (not standard output, a pipe or a device), or \
             -- PROGRAM",
        )),
    }
}
