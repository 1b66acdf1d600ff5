//! The streams of a run, as far as one has to know of the others: a stream that has ended for the moment is read
//! again only as long as the run goes on with others; and in a relay one run is to get them all (§one-heir).

use std::sync::Arc;

use tokio::sync::watch;

/// The streams of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct SiblingStreams(Arc<watch::Sender<Vec<Seat>>>);

/// What is known of one of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seat {
    is_read: bool,
    /// Whether the run works on a shard of it.
    works: bool,
    /// Whether others hold shards of it, go on doing so, and may take more.
    is_others: bool,
    /// Whether it has nothing to take, nor to wait for.
    is_idle: bool,
}

/// The place of a stream among them. It is read until it leaves or is dropped.
#[derive(Debug)]
pub(crate) struct Membership {
    company: SiblingStreams,
    index: usize,
}

/// What a run has to do with its other streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Elsewhere {
    /// It works on one.
    pub(crate) works: bool,
    /// It has something to do with one, or waits for that.
    pub(crate) stays: bool,
    /// Who gets this stream is decided there: there is something to do with an earlier one, or others work on
    /// one.
    pub(crate) decides: bool,
}

impl Elsewhere {
    /// As the stream of this index sees it.
    fn than(index: usize, seats: &[Seat]) -> Self {
        let others = seats.iter().enumerate().filter(|(other, _)| *other != index);
        others.fold(Self::default(), |elsewhere, (other, seat)| {
            let stays = seat.is_read && !seat.is_idle;
            Self {
                works: elsewhere.works || seat.works,
                stays: elsewhere.stays || stays,
                decides: elsewhere.decides || seat.is_others || (stays && other < index),
            }
        })
    }
}

/// Whether the run works on any stream.
pub(crate) struct Activity(watch::Receiver<Vec<Seat>>);

impl SiblingStreams {
    /// One more stream is to be read.
    pub(crate) fn membership(&self) -> Membership {
        let mut index = 0;
        self.0.send_modify(|seats| {
            index = seats.len();
            seats.push(Seat { is_read: true, ..Seat::default() });
        });
        Membership { company: self.clone(), index }
    }
}

impl Membership {
    fn change(&self, change: impl FnOnce(&mut Seat)) {
        self.company.0.send_if_modified(|seats| {
            let seat = &mut seats[self.index];
            let before = *seat;
            change(seat);
            *seat != before
        });
    }

    /// The stream is read.
    pub(crate) fn take(&self) {
        self.change(|seat| seat.is_read = true);
    }

    /// The stream is not read for now.
    pub(crate) fn leave(&self) {
        self.change(|seat| *seat = Seat::default());
    }

    /// Whether the run works on a shard of the stream.
    pub(crate) fn works(&self, works: bool) {
        self.change(|seat| seat.works = works);
    }

    /// What a plan for the stream has shown: whether others hold shards of it, go on doing so, and may take
    /// more; and whether there is nothing to take, nor to wait for.
    pub(crate) fn plans(&self, is_others: bool, is_idle: bool) {
        self.change(|seat| (seat.is_others, seat.is_idle) = (is_others, is_idle));
    }

    /// What the run has to do with its other streams.
    pub(crate) fn elsewhere(&self) -> Elsewhere {
        Elsewhere::than(self.index, &self.company.0.borrow())
    }

    /// Waits until that is no longer as it is now.
    pub(crate) fn news(&self) -> impl Future<Output = ()> + Send + use<> {
        let (index, now) = (self.index, self.elsewhere());
        let mut seats = self.company.0.subscribe();
        // Never closed: the sender is in the place.
        async move { drop(seats.wait_for(|seats| Elsewhere::than(index, seats) != now).await) }
    }

    /// Whether the run works on any stream, from now on.
    pub(crate) fn work(&self) -> Activity {
        Activity(self.company.0.subscribe())
    }

    /// Waits until no stream is read.
    pub(crate) async fn nobody_is_left(&self) {
        // Never closed: the sender is here.
        let is_empty = |seats: &Vec<Seat>| !seats.iter().any(|seat| seat.is_read);
        let _ = self.company.0.subscribe().wait_for(is_empty).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Activity {
    /// Waits until it does, or does not; says whether that can still come.
    pub(crate) async fn is(&mut self, works: bool) -> bool {
        let any = |seats: &Vec<Seat>| seats.iter().any(|seat| seat.works);
        self.0.wait_for(|seats| any(seats) == works).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_stream_waits_only_as_long_as_another_is_read() {
        let company = SiblingStreams::default();
        let [one, other, third] = [(); 3].map(|()| company.membership());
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

    /// §one-heir
    #[test]
    fn the_first_stream_that_is_read_decides_who_gets_all_of_them() {
        let company = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| company.membership());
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

    /// All of it is a foreign service's, say, or held by runs that are full: the others are still to have one heir.
    #[test]
    fn a_stream_with_nothing_to_take_decides_nothing() {
        let company = SiblingStreams::default();
        let [one, other] = [(); 2].map(|()| company.membership());
        assert!(other.elsewhere().decides);
        one.plans(false, true);
        assert!(!other.elsewhere().decides && !one.elsewhere().decides);
    }
}
