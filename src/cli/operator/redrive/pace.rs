//! Whether another live pass of `--unpark` would shorten its pause. Pure.

use std::time::Duration;

/// So little arrives during a pass of this length that another would gain nothing.
pub(super) const SHORT_PASS: Duration = Duration::from_secs(5);

/// About how long runs take to notice a pause and to release their shards.
const EMPTY_PAUSE: Duration = Duration::from_secs(6);

/// How many further passes outages can cause. If S3 never recovers fully, the repair must still end.
pub(super) const PASSES_AFTER_OUTAGES: usize = 5;

/// Whether outages have taken so much of a `period` that its pass says nothing about catching up.
pub(super) fn is_disturbed(period: Duration, lost: Duration) -> bool {
    lost * 100 >= period
}

/// What a live pass over a bucket has taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassCost {
    /// How many objects of this stack were listed for it.
    pub(super) objects: usize,
    /// How many of them it has left to the next pass.
    pub(super) postponed: usize,
    pub(super) took: Duration,
}

impl PassCost {
    /// The expected pause for the `objects` that are listed now, or `None` if the listing has shrunk by a tenth.
    pub(super) fn expected_pause(self, objects: usize) -> Option<Duration> {
        if objects < self.objects && objects * 10 <= self.objects * 9 {
            return None;
        }
        let handled = (self.objects - self.postponed).max(1);
        Some(EMPTY_PAUSE + self.took.mul_f64(objects as f64 / handled as f64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_repeat_only_while_the_listing_shrinks_by_a_tenth() {
        let pause = |before, postponed, now| {
            let last = PassCost { objects: before, postponed, took: Duration::from_secs(100) };
            last.expected_pause(now).map(|pause| pause.as_secs())
        };
        assert_eq!(
            [0, 90, 91, 200].map(|now| pause(100, 0, now)),
            [None, None, Some(97), Some(206)]
        );
        assert_eq!(pause(100, 50, 100), Some(206));
        assert_eq!(pause(0, 0, 0), Some(6));
    }
}
