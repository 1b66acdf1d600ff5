//! What the commands print: lines, tables, records and suggested commands.

pub(super) mod blockage;
pub(super) mod change;
pub(super) mod consent;
pub(super) mod escape;
pub(super) mod hint;
pub(super) mod payload;
pub(super) mod records;
mod terminal;
pub(super) mod text;
pub(super) mod throttle;
