//! The state that a run's streams share. A stream that was paused or has failed is read again only while the run
//! continues with other streams, and at a hand-over one successor should get all streams (§one-successor).

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;

use super::plan::{OtherStreams, Succession};
use super::scaling::Peers;
use crate::util::sync::lock;

#[derive(Clone, Debug, Default)]
pub(crate) struct SiblingStreams {
    slots: Arc<watch::Sender<Vec<StreamSlot>>>,
    peers: Arc<Mutex<Peers>>,
    succession: Arc<Mutex<Succession>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StreamSlot {
    is_being_read: bool,
    /// Whether the run is working on one of its shards.
    has_worker: bool,
    /// Whether other runs hold some of its shards, will keep running, and may acquire more.
    held_by_others: bool,
    /// Whether it has no shard to acquire or wait for.
    is_idle: bool,
    /// Whether the run is its permanent standby.
    is_standby: bool,
}

/// One stream's handle on the shared state. The stream counts as being read until it leaves or this is dropped.
#[derive(Debug)]
pub(crate) struct Membership {
    siblings: SiblingStreams,
    index: usize,
}

impl OtherStreams {
    /// Summarises all streams except the one at `index`. `slots` are in the order of subscription.
    fn excluding(index: usize, slots: &[StreamSlot]) -> Self {
        let earlier = &slots[..index];
        let later = &slots[index + 1..];
        let others = || earlier.iter().chain(later);
        let is_active = |slot: &StreamSlot| slot.is_being_read && !slot.is_idle;

        // With `decides_successor`, this stream holds no race of its own. It follows one that other runs work on, or an
        // earlier active one. If later active ones counted too, two streams would each defer to the other.
        let has_earlier_active_stream = earlier.iter().any(is_active);
        Self {
            has_worker: others().any(|slot| slot.has_worker),
            has_active_stream: others().any(is_active),
            has_earlier_active_stream,
            decides_successor: has_earlier_active_stream
                || others().any(|slot| slot.held_by_others),
        }
    }
}

/// Watches whether the run is working on any stream, or is its permanent standby.
pub(crate) struct Activity(watch::Receiver<Vec<StreamSlot>>);

impl SiblingStreams {
    pub(crate) fn membership(&self) -> Membership {
        let mut index = 0;
        self.slots.send_modify(|slots| {
            index = slots.len();
            slots.push(StreamSlot { is_being_read: true, ..StreamSlot::default() });
        });
        Membership { siblings: self.clone(), index }
    }
}

impl Membership {
    /// Changes this stream's slot. Watchers are woken only if it then differs.
    fn change(&self, change: impl FnOnce(&mut StreamSlot)) {
        self.siblings.slots.send_if_modified(|slots| {
            let slot = &mut slots[self.index];
            let before = *slot;
            change(slot);
            *slot != before
        });
    }

    pub(crate) fn rejoin(&self) {
        self.change(|slot| slot.is_being_read = true);
    }

    pub(crate) fn leave(&self) {
        self.change(|slot| *slot = StreamSlot::default());
    }

    pub(crate) fn set_working(&self, is_working: bool) {
        self.change(|slot| slot.has_worker = is_working);
    }

    /// Records the result of the latest plan. See [`StreamSlot`] for the two flags.
    pub(crate) fn note_plan(&self, held_by_others: bool, is_idle: bool) {
        self.change(|slot| {
            slot.held_by_others = held_by_others;
            slot.is_idle = is_idle;
        });
    }

    pub(crate) fn set_standby(&self, is_standby: bool) {
        self.change(|slot| slot.is_standby = is_standby);
    }

    pub(super) fn peers(&self) -> Arc<Mutex<Peers>> {
        self.siblings.peers.clone()
    }

    pub(super) fn succession(&self) -> MutexGuard<'_, Succession> {
        lock(&self.siblings.succession)
    }

    pub(crate) fn other_streams(&self) -> OtherStreams {
        OtherStreams::excluding(self.index, &self.siblings.slots.borrow())
    }

    /// Waits until the summary of the other streams differs from what it is at this call.
    pub(crate) fn other_streams_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let index = self.index;
        let now = self.other_streams();
        let mut slots = self.siblings.slots.subscribe();
        // The channel stays open, because the membership holds the sender.
        async move { drop(slots.wait_for(|slots| OtherStreams::excluding(index, slots) != now).await) }
    }

    pub(crate) fn activity(&self) -> Activity {
        Activity(self.siblings.slots.subscribe())
    }

    pub(crate) async fn all_streams_left(&self) {
        // The channel stays open, because `self` holds the sender.
        let is_empty = |slots: &Vec<StreamSlot>| !slots.iter().any(|slot| slot.is_being_read);
        let _ = self.siblings.slots.subscribe().wait_for(is_empty).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Activity {
    /// Waits until the run works on a stream or is a permanent standby. Returns `false` if the channel closed first.
    pub(crate) async fn until_active(&mut self) -> bool {
        self.0.wait_for(|slots| is_run_active(slots)).await.is_ok()
    }

    /// Waits until it does neither. Returns `false` if the channel closed first.
    pub(crate) async fn until_inactive(&mut self) -> bool {
        self.0.wait_for(|slots| !is_run_active(slots)).await.is_ok()
    }
}

fn is_run_active(slots: &[StreamSlot]) -> bool {
    slots.iter().any(|slot| slot.has_worker || slot.is_standby)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_stopped_stream_waits_only_while_another_is_read() {
        let siblings = SiblingStreams::default();
        let [one, other, third] = [(); 3].map(|()| siblings.membership());
        drop(third);
        one.leave();
        one.leave();
        assert_eq!(one.all_streams_left().now_or_never(), None, "the other one is read");
        one.rejoin();
        other.leave();
        assert_eq!(other.all_streams_left().now_or_never(), None);
        one.leave();
        assert_eq!(other.all_streams_left().now_or_never(), Some(()));
        assert_eq!(one.all_streams_left().now_or_never(), Some(()));
    }

    /// §one-successor
    #[test]
    fn the_first_active_stream_decides_the_successor() {
        let siblings = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| siblings.membership());
        let of = |membership: &Membership| {
            (membership.other_streams().has_worker, membership.other_streams().decides_successor)
        };
        assert_eq!((of(&one), of(&other)), ((false, false), (false, true)));
        one.set_working(true);
        assert_eq!((of(&one), of(&other)), ((false, false), (true, true)));
        one.leave();
        assert_eq!(of(&other), (false, false));
        assert!(one.other_streams().has_active_stream);
        other.note_plan(true, true);
        assert!(one.other_streams().decides_successor && !one.other_streams().has_active_stream);
    }

    /// For example, a foreign service or full runs hold all its shards. The other streams still need one successor.
    #[test]
    fn a_stream_with_nothing_to_acquire_decides_nothing() {
        let siblings = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| siblings.membership());
        assert!(other.other_streams().decides_successor);
        one.note_plan(false, true);
        assert!(!other.other_streams().decides_successor && !one.other_streams().decides_successor);
    }
}
