//! Finds the batches that this handler gave up before its lease table was renamed (§unpark-after-redrive). A redrive
//! leaves them alone like those of another stack, so its own batches, or a release of their keys, would overtake them.

use super::operator::redrive::Worklist;
use super::operator::survey::Survey;
use super::session::Session;
use crate::config::HandlerSetting;
use crate::handler::FunctionName;

/// Another lease table that batches name.
pub(super) struct OtherTable<'a> {
    pub(super) name: &'a str,
    /// Whether they also name this handler's function. Otherwise neither they nor this reader have a handler function,
    /// so they may be another stack's.
    pub(super) is_of_handler: bool,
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
