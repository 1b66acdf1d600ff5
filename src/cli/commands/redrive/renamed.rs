//! Finds the batches that this handler gave up before its lease table was renamed (§unpark-after-redrive). A redrive
//! leaves them alone like those of another stack, so its own batches, or a release of their keys, would overtake them.

use super::apply::Applier;
use crate::cli::operator::redrive::Worklist;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::hint::Hint;
use crate::cli::output::text::is_confirmed;
use crate::cli::session::Session;
use crate::config::HandlerSetting;
use crate::handler::FunctionName;

/// Another lease table that batches name.
pub(super) struct OtherTable<'a> {
    pub(super) name: &'a str,
    /// Whether they also name this handler's function. Otherwise neither they nor this reader have a handler function,
    /// so they may be another stack's.
    is_of_handler: bool,
}

/// The other table of batches that may be this handler's. One with older batches than ours is preferred.
pub(super) fn find<'a>(
    session: &Session,
    survey: &Survey,
    list: &'a Worklist,
) -> Option<OtherTable<'a>> {
    // A program may stand in for the function, which the reader's own batches still name.
    let configured = session.handler_arn(&survey.description.arn);
    let of_batches = list.batches.iter().filter_map(|batch| batch.handler_function.as_deref());
    let own =
        Vec::from_iter(of_batches.chain(configured.as_deref()).filter_map(FunctionName::parse));
    let has_function = matches!(session.handler, HandlerSetting::Lambda(_));

    let tables = list.left.handlers_of_tables.iter().filter(|(_, function)| match function {
        Some(arn) => own.iter().any(|handler| handler.may_be(arn)),
        None => !has_function,
    });
    let (name, function) =
        tables.max_by_key(|(name, function)| (function.is_some(), list.is_preceded_by(name)))?;
    Some(OtherTable { name, is_of_handler: function.is_some() })
}

/// Fails if such batches were found, and the command would release their keys, or deliver newer records first.
pub(super) fn require_no_batches(applier: &Applier<'_>, list: &Worklist) -> Result<(), ToolError> {
    let Some(OtherTable { name, is_of_handler }) = find(applier.session, applier.survey, list)
    else {
        return Ok(());
    };
    let unparks = applier.arguments.unpark;
    // Without parking, no order is promised. A file target only moves the records.
    let overtakes = applier.has_parking()
        && applier.target.file().is_none()
        && !list.batches.is_empty()
        && list.is_preceded_by(name);
    let can_be_confirmed = !(unparks && is_of_handler);
    if !(unparks || overtakes) || (can_be_confirmed && is_confirmed()) {
        return Ok(());
    }

    let has = if is_of_handler { "also has" } else { "may also have" };
    let cause = if unparks { "--unpark" } else { "this redrive" };
    let text = format!(
        "this handler {has} batches of the lease table {name}, which {cause} would OVERTAKE"
    );
    let redrive = Hint::new("redrive")
        .option("--table", name)
        .word("--apply")
        .words(&applier.repair_options());
    let refusal = ToolError::new(Exit::Refused, text).help(format!(
        "if that is the older table, first run {redrive}: see \"A redrive leaves another table's records\" in \
         docs/reference/rare-cases.md"
    ));
    Err(match is_of_handler {
        true if unparks => refusal.help("if it is the newer one, leave --unpark out"),
        true => refusal,
        false => refusal.help("if it is another stack's, --yes leaves its batches alone"),
    })
}
