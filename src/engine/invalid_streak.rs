//! Decides whether to believe a handler that declares a record invalid (§invalid-records). Pure.
//!
//! A *streak* is ten invalid records of one lane with no success of any lane between them, in the shard's order. A burst
//! with many keys is thus spread over the lanes. A lane whose only key sends invalid records has no success of its own,
//! although the handler is sound.

use std::collections::{BTreeMap, VecDeque};

use super::renewal::watermark::Watermark;

/// A handler that finds so many records in a row invalid is probably at fault itself. Believing it would move the
/// whole stream to the destination at full speed.
const MOST_IN_A_ROW: usize = 10;

/// What follows a call that has declared a record invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnInvalid {
    SetAside,
    /// It is an ordinary failure.
    Retry,
    /// A streak precedes it, but other lanes have records that may yet succeed. It waits for them, and is then
    /// retried without an attempt.
    AwaitOtherLanes,
}

/// A record that was declared invalid.
#[derive(Clone, Copy)]
pub(super) struct InvalidRecord<'a> {
    pub(super) lane: usize,
    pub(super) index: u64,
    pub(super) key: Option<&'a str>,
}

/// The invalid records of one lease. The handler's count of [successes](Watermark::successes) serves as their clock.
#[derive(Debug, Default)]
pub(super) struct InvalidStreak {
    /// Each lane's last [`MOST_IN_A_ROW`] records that were given up, oldest first.
    given_up: BTreeMap<usize, VecDeque<GivenUp>>,
    /// The successes when a streak was last found. Until there is another, earlier ones vouch for nothing: when a handler
    /// starts to reject everything, a slow lane's records still lie between them. A lease begins in that state, because
    /// the successes that it inherits may be those of another deployment.
    successes_at_streak: u64,
}

#[derive(Debug)]
struct GivenUp {
    index: u64,
    key: Option<String>,
    successes: u64,
}

impl InvalidStreak {
    /// Returns whether to believe a call with this first record, and notes any streak.
    pub(super) fn judge(&mut self, record: InvalidRecord<'_>, watermark: &Watermark) -> bool {
        let InvalidRecord { lane, index, key } = record;
        let last_ten = self.given_up.get(&lane).filter(|it| it.len() == MOST_IN_A_ROW);
        let Some((first, last_ten)) = last_ten.map(|it| (&it[0], it)) else { return true };
        let successes = watermark.successes();
        if !watermark.has_success_between(first.index, index) {
            self.successes_at_streak = successes;
            return false;
        }
        // Older successes vouch only for a key that keeps failing. Other keys suggest that the handler has changed since.
        let is_same_key = key.is_some() && last_ten.iter().any(|it| it.key.as_deref() == key);
        successes > first.successes || (is_same_key && successes > self.successes_at_streak)
    }

    pub(super) fn note_given_up(&mut self, record: InvalidRecord<'_>, watermark: &Watermark) {
        let InvalidRecord { lane, index, key } = record;
        let last_ten = self.given_up.entry(lane).or_default();
        if last_ten.len() == MOST_IN_A_ROW {
            last_ten.pop_front();
        }
        let key = key.map(str::to_owned);
        last_ten.push_back(GivenUp { index, key, successes: watermark.successes() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::renewal::watermark::{Completion, ItemMark};
    use crate::handler::Batch;

    #[derive(Default)]
    struct Shard(InvalidStreak, Watermark);

    impl Shard {
        fn complete(&mut self, indexes: impl IntoIterator<Item = u64>, completion: Completion) {
            let batch = Batch::of(["record"]).build();
            let items =
                indexes.into_iter().map(|index| (ItemMark { index, last: true }, &batch[0]));
            self.1.mark_done(items, completion);
        }

        /// Gives up these items of `lane` for as long as the handler is believed, and returns how many that were.
        fn believed(&mut self, lane: usize, indexes: impl IntoIterator<Item = u64>) -> usize {
            let give_up = |index: &u64| {
                let record = InvalidRecord { lane, index: *index, key: Some("key") };
                let is_believed = self.0.judge(record, &self.1);
                if is_believed {
                    self.0.note_given_up(record, &self.1);
                    self.complete([*index], Completion::GivenUp);
                }
                is_believed
            };
            indexes.into_iter().take_while(give_up).count()
        }
    }

    #[test]
    fn successes_of_other_lanes_end_a_streak() {
        let mut shard = Shard::default();
        let odd = || (1..100).step_by(2);
        assert_eq!(shard.believed(1, odd()), 10);
        shard.complete((0..100).step_by(2), Completion::Handled);
        assert_eq!(shard.believed(1, odd().skip(10)), 40);
    }

    #[test]
    fn inherited_successes_count_only_after_an_own_one() {
        let mut shard = Shard::default();
        let odd = || (1..100).step_by(2);
        shard.complete((0..100).step_by(2), Completion::Inherited);
        assert_eq!(shard.believed(1, odd()), 10);
        shard.complete([100], Completion::Handled);
        assert_eq!(shard.believed(1, odd().skip(10)), 40);
    }

    #[test]
    fn a_later_success_does_not_end_a_streak() {
        let mut shard = Shard::default();
        assert_eq!(shard.believed(0, 0..20), 10);
        shard.complete([30], Completion::Handled);
        assert_eq!(shard.believed(0, [10]), 0);
    }

    #[test]
    fn a_streak_in_a_fast_lane_brakes_a_slow_one_after_ten() {
        let mut shard = Shard::default();
        shard.complete((0..1_000).step_by(2), Completion::Handled);
        assert_eq!(shard.believed(0, (1_000..2_000).step_by(2)), 10);
        assert_eq!(shard.believed(1, (1..1_000).step_by(2)), 10);
    }
}
