//! Confirms by empty pages that a shard has been read up to a time, for a source that reports no lag. Pure.
//!
//! That takes many more pages than presuming that no records are left, and each is billed. So it is done only for a
//! reader that waits for such a time, and only once the time has come.

use super::tip::CONFIRMING_PAGES;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The time that the reader waits for.
    pub(super) wanted: Option<Timestamp>,
    /// When the first of the latest consecutive empty pages came, and how many there are.
    empty_pages: Option<(Timestamp, u32)>,
    /// Every record that existed at this time has been read.
    pub(super) reached: Option<Timestamp>,
}

impl Confirmation {
    /// Whether the wanted time has come, and is not confirmed yet.
    pub(super) fn is_pending(&self, now: Timestamp) -> bool {
        self.wanted.is_some_and(|wanted| wanted <= now && self.reached < Some(wanted))
    }

    /// Counts a page that came at `now`. The count restarts unless the page is empty and a confirmation is pending.
    pub(super) fn on_page(&mut self, is_empty: bool, now: Timestamp) {
        let (first_at, count) = self.empty_pages.take().unwrap_or((now, 0));
        if !is_empty || !self.is_pending(now) {
            return;
        }
        if count + 1 < CONFIRMING_PAGES {
            self.empty_pages = Some((first_at, count + 1));
        } else {
            // A record that arrived after the first of these pages may still be preceded by more empty ones.
            self.reached = Some(first_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_empty_pages_after_the_wanted_time_count() {
        let time = Timestamp::from_secs;
        let mut confirmation = Confirmation { wanted: Some(time(100)), ..Confirmation::default() };
        for second in 0..=190 {
            assert_eq!(confirmation.reached, None);
            assert_eq!(confirmation.is_pending(time(second)), second >= 100);
            confirmation.on_page(second != 129, time(second));
        }
        assert_eq!(confirmation.reached, Some(time(130)));
        assert!(!confirmation.is_pending(time(191)));
    }
}
