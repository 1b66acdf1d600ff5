//! The state that a run's streams share. A stopped stream starts a new session only while the run continues with other
//! streams, and at a handover one successor should get all streams (§one-successor).

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;

use super::plan::{Elsewhere, Succession};
use super::scaling::Peers;
use crate::util::sync::lock;

/// The streams of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct SiblingStreams {
    slots: Arc<watch::Sender<Vec<StreamSlot>>>,
    peers: Arc<Mutex<Peers>>,
    succession: Arc<Mutex<Succession>>,
}

/// The state of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StreamSlot {
    is_read: bool,
    /// Whether the run is working on one of its shards.
    works: bool,
    /// Whether other runs hold some of its shards, will keep running, and may acquire more.
    held_by_others: bool,
    /// Whether it has no shard to acquire or wait for.
    is_idle: bool,
    /// Whether the run is its permanent standby.
    stands_by: bool,
}

/// One stream's handle on the shared state. The stream counts as being read until it leaves or this is dropped.
#[derive(Debug)]
pub(crate) struct Membership {
    siblings: SiblingStreams,
    index: usize,
}

impl Elsewhere {
    /// Summarises all streams except the one at `index`.
    fn excluding(index: usize, slots: &[StreamSlot]) -> Self {
        let others = slots.iter().enumerate().filter(|(other, _)| *other != index);
        others.fold(Self::default(), |elsewhere, (other, slot)| {
            let stays = slot.is_read && !slot.is_idle;
            Self {
                works: elsewhere.works || slot.works,
                stays: elsewhere.stays || stays,
                decides: elsewhere.decides || slot.held_by_others || (stays && other < index),
                follows: elsewhere.follows || (stays && other < index),
            }
        })
    }
}

/// Watches whether the run is working on any stream, or is its permanent standby.
pub(crate) struct Activity(watch::Receiver<Vec<StreamSlot>>);

impl SiblingStreams {
    /// Registers a stream as being read.
    pub(crate) fn membership(&self) -> Membership {
        let mut index = 0;
        self.slots.send_modify(|slots| {
            index = slots.len();
            slots.push(StreamSlot { is_read: true, ..StreamSlot::default() });
        });
        Membership { siblings: self.clone(), index }
    }
}

impl Membership {
    fn change(&self, change: impl FnOnce(&mut StreamSlot)) {
        self.siblings.slots.send_if_modified(|slots| {
            let slot = &mut slots[self.index];
            let before = *slot;
            change(slot);
            *slot != before
        });
    }

    /// Marks the stream as being read again.
    pub(crate) fn take(&self) {
        self.change(|slot| slot.is_read = true);
    }

    /// Marks the stream as not being read.
    pub(crate) fn leave(&self) {
        self.change(|slot| *slot = StreamSlot::default());
    }

    /// Records whether the run is working on a shard of the stream.
    pub(crate) fn works(&self, works: bool) {
        self.change(|slot| slot.works = works);
    }

    /// Records the result of the latest plan. See [`StreamSlot`] for the two flags.
    pub(crate) fn plans(&self, held_by_others: bool, is_idle: bool) {
        self.change(|slot| {
            slot.held_by_others = held_by_others;
            slot.is_idle = is_idle;
        });
    }

    /// Records whether the run is the stream's permanent standby.
    pub(crate) fn stands_by(&self, stands_by: bool) {
        self.change(|slot| slot.stands_by = stands_by);
    }

    pub(super) fn peers(&self) -> Arc<Mutex<Peers>> {
        self.siblings.peers.clone()
    }

    pub(super) fn succession(&self) -> MutexGuard<'_, Succession> {
        lock(&self.siblings.succession)
    }

    pub(crate) fn elsewhere(&self) -> Elsewhere {
        Elsewhere::excluding(self.index, &self.siblings.slots.borrow())
    }

    /// Waits until the summary of the other streams changes.
    pub(crate) fn news(&self) -> impl Future<Output = ()> + Send + use<> {
        let index = self.index;
        let now = self.elsewhere();
        let mut slots = self.siblings.slots.subscribe();
        // The channel stays open, because the membership holds the sender.
        async move { drop(slots.wait_for(|slots| Elsewhere::excluding(index, slots) != now).await) }
    }

    /// Subscribes to whether the run is working on any stream.
    pub(crate) fn work(&self) -> Activity {
        Activity(self.siblings.slots.subscribe())
    }

    /// Waits until no stream is read.
    pub(crate) async fn nobody_is_left(&self) {
        // The channel stays open, because `self` holds the sender.
        let is_empty = |slots: &Vec<StreamSlot>| !slots.iter().any(|slot| slot.is_read);
        let _ = self.siblings.slots.subscribe().wait_for(is_empty).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Activity {
    /// Waits until the run's activity equals `works`. Returns `false` if the channel closed first.
    pub(crate) async fn is(&mut self, works: bool) -> bool {
        let any = |slots: &Vec<StreamSlot>| slots.iter().any(|slot| slot.works || slot.stands_by);
        self.0.wait_for(|slots| any(slots) == works).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_stream_waits_only_as_long_as_another_is_read() {
        let siblings = SiblingStreams::default();
        let [one, other, third] = [(); 3].map(|()| siblings.membership());
        drop(third);
        one.leave();
        one.leave();
        assert_eq!(one.nobody_is_left().now_or_never(), None, "the other one is read");
        one.take();
        other.leave();
        assert_eq!(other.nobody_is_left().now_or_never(), None);
        one.leave();
        assert_eq!(other.nobody_is_left().now_or_never(), Some(()));
        assert_eq!(one.nobody_is_left().now_or_never(), Some(()));
    }

    /// §one-successor
    #[test]
    fn the_first_stream_that_is_read_decides_who_gets_all_of_them() {
        let siblings = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| siblings.membership());
        let of = |membership: &Membership| {
            (membership.elsewhere().works, membership.elsewhere().decides)
        };
        assert_eq!((of(&one), of(&other)), ((false, false), (false, true)));
        one.works(true);
        assert_eq!((of(&one), of(&other)), ((false, false), (true, true)));
        one.leave();
        assert_eq!(of(&other), (false, false));
        assert!(one.elsewhere().stays);
        other.plans(true, true);
        assert!(one.elsewhere().decides && !one.elsewhere().stays);
    }

    /// For example, a foreign service or full runs hold all its shards. The other streams still need one successor.
    #[test]
    fn a_stream_with_nothing_to_acquire_decides_nothing() {
        let siblings = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| siblings.membership());
        assert!(other.elsewhere().decides);
        one.plans(false, true);
        assert!(!other.elsewhere().decides && !one.elsewhere().decides);
    }
}
