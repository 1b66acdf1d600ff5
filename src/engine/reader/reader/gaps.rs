//! What is made of a gap that was found in front of a page (§gap-is-counted).

use super::{Reader, ReaderState};
use crate::position::OnGap;
use crate::record::Record;
use crate::stream::gap::Gap;
use crate::stream::{SourceError, SourceErrorKind};

impl Reader {
    /// There may be a gap in front of what is `first` on a page, or nothing is left of what followed it.
    pub(super) fn behind_a_gap(
        &self,
        state: &ReaderState,
        gap: &Gap,
        first: Option<&Record>,
    ) -> Result<(), SourceError> {
        let found = match first {
            Some(first) if self.is_known(first, gap) => return Ok(()),
            Some(first) => gap.up_to(first).to_string(),
            // Told now: from here on the shard counts as read up to this page.
            None => format!("{gap}: nothing is left of what followed it"),
        };
        self.context.counters.gaps.add(1);
        self.report_gap(&found, self.is_unread(gap))?;
        self.tenure.lack(state.sieve.next);
        Ok(())
    }

    /// Whether the stream still has what comes before the gap, or what has waited behind the position: it
    /// reaches back after all.
    fn is_known(&self, first: &Record, gap: &Gap) -> bool {
        let partial = self.partial.as_ref().map(|partial| &partial.sequence);
        let is_old = gap.after.as_ref().max(partial).is_some_and(|known| first.sequence <= *known);
        is_old || first.arrived_at.zip(gap.done_at).is_some_and(|(at, done_at)| at <= done_at)
    }

    /// Whether no row tells that anybody has read the shard. Its row may have been deleted, too: to fail on that would
    /// be to fail for ever.
    fn is_unread(&self, gap: &Gap) -> bool {
        gap.after.is_none() && gap.done_at == Some(self.opened.at)
    }

    /// Goes on behind a gap, or does not, as it was set.
    fn report_gap(&self, found: &str, is_unread: bool) -> Result<(), SourceError> {
        let (stream, shard) = (&self.context.stream, &self.shard);
        match self.context.read.on_gap {
            _ if is_unread => {
                tracing::warn!(
                    gap = found,
                    "no row tells that this shard was read since the stream was opened: if none was deleted, \
                     records are lost"
                );
                Ok(())
            }
            OnGap::Continue => {
                tracing::warn!(gap = found, "records may be lost: going on behind them");
                Ok(())
            }
            OnGap::Fail => Err(SourceError::new(
                SourceErrorKind::Shard,
                format!(
                    "{shard} of {stream} is not read on, as records of it may be lost: {found}; set \
                     LEASEHOLD_ON_GAP=continue (or OnGap::Continue) to go on there"
                ),
            )),
        }
    }
}
