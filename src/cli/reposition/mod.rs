//! The plan, the warnings and the consent that the commands which move shards have in common.

mod consent;
pub(super) mod owed;
mod plan;
pub(super) mod warnings;

pub(super) use self::consent::finish;
pub(super) use self::plan::{ForwardMove, Plan, move_lines};
pub(super) use self::warnings::ConsumerSettings;
