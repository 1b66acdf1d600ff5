//! Lets the transactions of a process take turns at the items that they share, first come first served.
//!
//! DynamoDB cancels a transaction that meets another one at an item, and bills it. Turns only avoid that: nothing
//! depends on them for correctness. A holder that takes too long is therefore ignored.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::timing::ITEM_TURN;
use crate::lease::{ItemId, KeyNames, Writes};
use crate::util::sync::lock;

/// The queues of all items. Clones share them.
///
/// A ticket joins the queues of all its items at once, so tickets have the same order everywhere and cannot deadlock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ItemTurns(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    key_names: KeyNames,
    issued: u64,
    tickets: HashMap<u64, Ticket>,
    /// The numbers of each item's tickets, in order of issue.
    queues: HashMap<ItemId, VecDeque<u64>>,
    /// The tickets whose turn it is, by its end.
    holders: BTreeSet<(Instant, u64)>,
}

#[derive(Debug)]
struct Ticket {
    items: BTreeSet<ItemId>,
    /// The longest that its turn lasts.
    limit: Duration,
    /// Set when its turn begins.
    ends: Option<Instant>,
    begun: CancellationToken,
}

impl State {
    /// Begins a ticket's turn if it is first in all its queues. The time runs from now, and not from when its task
    /// wakes, because that may have no thread to run on.
    fn begin_if_first(&mut self, number: u64) {
        let Some(ticket) = self.tickets.get_mut(&number) else { return };
        let is_first = |item| self.queues.get(item).and_then(VecDeque::front) == Some(&number);
        if ticket.ends.is_none() && ticket.items.iter().all(is_first) {
            let ends = *ticket.ends.insert(Instant::now() + ticket.limit);
            self.holders.insert((ends, number));
            ticket.begun.cancel();
        }
    }

    fn remove(&mut self, number: u64) {
        let Some(ticket) = self.tickets.remove(&number) else { return };
        if let Some(ends) = ticket.ends {
            self.holders.remove(&(ends, number));
        }
        let mut next = BTreeSet::new();
        for item in &ticket.items {
            let Some(queue) = self.queues.get_mut(item) else { continue };
            queue.retain(|other| *other != number);
            next.extend(queue.front().copied());
            if queue.is_empty() {
                self.queues.remove(item);
            }
        }
        next.into_iter().for_each(|number| self.begin_if_first(number));
    }

    /// Ends the turns that are overdue. Returns a time before which no other can be, even if it begins meanwhile.
    fn end_overdue(&mut self) -> Instant {
        let now = Instant::now();
        while let Some(&(ends, number)) = self.holders.first() {
            if ends > now {
                return ends.min(now + ITEM_TURN);
            }
            self.remove(number);
        }
        now + ITEM_TURN
    }
}

impl ItemTurns {
    /// Queues for the items of `writes`. The turn lasts for a commit, and for a handler `call` of this length before it.
    pub(super) fn queue(&self, writes: &Writes, call: Duration) -> ItemTurn {
        let mut state = lock(&self.0);
        let items = state.key_names.items(writes);
        state.issued += 1;
        let number = state.issued;
        items.iter().for_each(|item| state.queues.entry(*item).or_default().push_back(number));
        let begun = CancellationToken::new();
        let ticket = Ticket { items, limit: call + ITEM_TURN, ends: None, begun: begun.clone() };
        state.tickets.insert(number, ticket);
        state.begin_if_first(number);
        ItemTurn { turns: self.clone(), number, begun }
    }
}

/// A place in the queues of some items, and then the turn at them, until it is dropped.
#[derive(Debug)]
pub(crate) struct ItemTurn {
    turns: ItemTurns,
    number: u64,
    begun: CancellationToken,
}

impl ItemTurn {
    /// Completes once the turn has begun. Dropping the future does not give up the place.
    pub(super) fn begun(&self) -> impl Future<Output = ()> + use<> {
        let turns = self.turns.clone();
        let begun = self.begun.clone();
        async move {
            while !begun.is_cancelled() {
                let next_check = lock(&turns.0).end_overdue();
                let _ = timeout_at(next_check, begun.cancelled()).await;
            }
        }
    }
}

impl Drop for ItemTurn {
    fn drop(&mut self) {
        lock(&self.turns.0).remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_dynamodb::types::{AttributeValue, Delete, TransactWriteItem};
    use futures_util::FutureExt;

    use super::*;

    /// Queues for an item per letter.
    fn queue(turns: &ItemTurns, letters: &str, call: Duration) -> ItemTurn {
        let delete = |letter: char| {
            let key = AttributeValue::S(letter.into());
            let delete = Delete::builder().table_name("counts").key("id", key).build().unwrap();
            TransactWriteItem::builder().delete(delete).build()
        };
        turns.queue(&letters.chars().map(delete).collect(), call)
    }

    fn has_begun(turn: &ItemTurn) -> bool {
        turn.begun().now_or_never().is_some()
    }

    #[seeded::test]
    async fn a_ticket_waits_only_for_earlier_ones_that_overlap() {
        let turns = ItemTurns::default();
        let [a, ab, b, c, none] =
            ["aa", "ab", "b", "c", ""].map(|items| queue(&turns, items, Duration::ZERO));
        assert_eq!([&a, &ab, &b, &c, &none].map(has_begun), [true, false, false, true, true]);
        drop(a);
        assert_eq!([&ab, &b].map(has_begun), [true, false]);
        drop(ab);
        assert!(has_begun(&b));
        drop((b, c, none));
        let state = lock(&turns.0);
        assert_eq!((state.tickets.len(), state.queues.len(), state.holders.len()), (0, 0, 0));
    }

    #[seeded::test]
    async fn a_ticket_that_leaves_the_queue_lets_later_ones_pass() {
        let turns = ItemTurns::default();
        let [_a, ab, b] = ["a", "ab", "b"].map(|items| queue(&turns, items, Duration::ZERO));
        drop(ab);
        assert!(has_begun(&b));
    }

    #[seeded::test]
    async fn each_holder_is_ignored_after_its_limit_even_if_it_never_wakes() {
        let turns = ItemTurns::default();
        let began = Instant::now();
        let call = Duration::from_secs(2);
        let [slow, _asleep, last, _later] =
            [call, Duration::ZERO, Duration::ZERO, call].map(|call| queue(&turns, "a", call));
        last.begun().await;
        assert_eq!(began.elapsed(), call + 2 * ITEM_TURN);
        drop(slow);
        assert_eq!(lock(&turns.0).holders.len(), 1, "a late release ends no other turn");
    }
}
