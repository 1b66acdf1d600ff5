//! Where the tool records, in the same transaction as a handler's writes, that their records are applied.

use crate::cli::operator::ToolError;
use crate::handler::Writes;
use crate::lease::Cancellation;
use crate::record::Record;

pub(crate) trait Journal {
    /// Commits `writes`, unless any of their `records` was applied before.
    async fn commit(&mut self, records: &[Record], writes: &Writes) -> Result<Entered, ToolError>;
}

/// The answer to a commit.
pub(crate) enum Entered {
    Committed,
    Cancelled(Cancellation),
    /// The journal is not as it was read, and this request committed nothing.
    Outdated,
}
