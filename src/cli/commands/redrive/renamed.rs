//! Stops a redrive that would overtake this handler's batches of an earlier lease table (§unpark-after-redrive).

use super::apply::Applier;
use crate::cli::operator::redrive::Worklist;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::other_table::{OtherTable, find};
use crate::cli::output::consent::has_yes;
use crate::cli::output::hint::Hint;

/// Fails if such batches were found, and the command would release their keys, or deliver newer records first.
pub(super) fn require_no_batches(applier: &Applier<'_>, list: &Worklist) -> Result<(), ToolError> {
    let Some(OtherTable { name, is_of_handler }) = find(applier.session, applier.survey, list)
    else {
        return Ok(());
    };
    let unparks = applier.arguments.unpark;
    // Without parking, no order is promised. A file target only moves the records.
    let overtakes = applier.has_parking()
        && !applier.only_moves_records()
        && !list.batches.is_empty()
        && list.is_preceded_by(name);
    let can_be_confirmed = !(unparks && is_of_handler);
    if !(unparks || overtakes) || (can_be_confirmed && has_yes()) {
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
