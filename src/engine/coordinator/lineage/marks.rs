//! What the rows say of all shards of a stream.
//!
//! A stream that was split and merged often lists thousands of shards, and all of them are asked about
//! whenever one of them has ended. So each has marks, which are kept, and made anew only where what is known of
//! the shard itself has changed, or a mark of its parents or children.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use super::{Lineage, Rows, has_been_begun};
use crate::engine::visits::visit;
use crate::lease::Row;
use crate::position::Window;

/// What is known of a shard by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Facts {
    /// Whether it has a row, and whether that is known.
    has_row: bool,
    is_known: bool,
    /// The last look could not read the row.
    is_unread: bool,
    has_position: bool,
    is_finished: bool,
    /// One of ours has begun the shard.
    is_begun: bool,
    /// It was read as far as a read with an end wants it.
    is_read_until: bool,
    /// It ended so near to that end that what follows it is wanted too.
    goes_on: bool,
    /// It was not known to be done when this run began a child of it.
    is_passed: bool,
    /// Of a shard that the last listing lacked: it cannot have left the stream; it has; it is missed.
    stays: bool,
    is_gone: bool,
    is_missed: bool,
}

impl Facts {
    fn of(shard: &str, lineage: &Lineage, rows: &impl Rows, until: Option<Window>) -> Self {
        visit();
        let row = rows.row(shard);
        let absence = lineage.absent.get(shard);
        let is_lacking_long =
            || absence.is_some_and(|absence| absence.lasts() >= lineage.doubt.confirmed_after);
        Self {
            has_row: row.is_some(),
            is_known: rows.is_known(shard),
            is_unread: rows.is_unread(shard),
            has_position: row.is_some_and(|row| row.checkpoint.is_some()),
            is_finished: row.is_some_and(Row::is_finished),
            is_begun: has_been_begun(shard, rows),
            is_read_until: until.zip(row).is_some_and(|(window, row)| row.is_read(window)),
            goes_on: until.zip(row).is_some_and(|(window, row)| row.is_read_and_goes_on(window)),
            is_passed: lineage.passed.contains(shard),
            stays: absence.is_some() && rows.stays(shard),
            is_gone: lineage.is_gone(shard, rows),
            is_missed: is_lacking_long() && !rows.is_read(shard),
        }
    }
}

/// A shard with its marks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marked {
    id: Arc<str>,
    /// The places of these.
    parents: Vec<usize>,
    children: Vec<usize>,
    /// Whether all of its children are listed.
    has_all_its_children: bool,
    /// Whether the last listing lacked it; and whether it is known only as a parent.
    is_absent: bool,
    is_forgotten: bool,
    facts: Facts,
    /// One of ours has begun a shard below it: it was done by then.
    has_begun_below: bool,
    /// It has no position, and a row above it could not be read.
    is_dark: bool,
    /// A read with an end wants nothing more of it: it was read so far, or an ancestor was and has more, which
    /// arrived before anything in this shard.
    pub(super) is_beyond: bool,
}

impl Marked {
    /// Whether all of the shard is done.
    pub(super) fn is_finished(&self) -> bool {
        match self.facts.has_row {
            true => self.facts.is_finished,
            false => self.is_presumed_done(),
        }
    }

    /// Whether only what stands below the shard shows that it is done: it has no row.
    fn is_presumed_done(&self) -> bool {
        self.facts.is_known && !self.facts.has_row && self.has_begun_below
    }

    /// Whether a child must wait for this shard. One that was begun before goes on below a parent that may
    /// have left the stream.
    fn holds_up(&self, child: &Self) -> bool {
        let may_be_gone = self.is_absent && !self.facts.stays;
        !(self.is_done_or_gone() || self.facts.goes_on || may_be_gone && child.facts.is_begun)
    }

    fn is_done_or_gone(&self) -> bool {
        match self.is_absent {
            // It is not judged by what stands below it, as nothing is to be read of it now.
            true => self.facts.is_finished || self.facts.is_gone,
            false => self.is_finished(),
        }
    }
}

/// The shards of a lineage with their marks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// Each behind its parents.
    shards: Vec<Marked>,
    places: BTreeMap<Arc<str>, usize>,
    /// Those that the last listing lacked: they are judged by the time too.
    absent: BTreeSet<usize>,
    /// Listed shards that are not done, and may be read.
    open: BTreeSet<Arc<str>>,
    /// Listed shards that are taken for done because of what stands below them.
    presumed_done: BTreeSet<Arc<str>>,
    /// Shards that are done, and whose children are not all listed.
    childless: BTreeSet<Arc<str>>,
}

/// Puts a shard into a set, or takes it out.
fn put(set: &mut BTreeSet<Arc<str>>, shard: &Arc<str>, is_in: bool) {
    if is_in {
        set.insert(shard.clone())
    } else {
        set.remove(shard)
    };
}

impl Marks {
    /// Marks all shards, of which only this is wanted, if the read has an end.
    pub(crate) fn new(lineage: &Lineage, rows: &impl Rows, until: Option<Window>) -> Self {
        let order = lineage.in_order();
        let places: BTreeMap<_, _> = order.iter().cloned().zip(0..).collect();
        let place = |id: &str| places.get(id).copied();
        let marked = |id: Arc<str>| Marked {
            parents: lineage.parents(&id).filter_map(place).collect(),
            children: lineage.children(&id).filter_map(place).collect(),
            has_all_its_children: lineage.has_all_its_children(&id),
            is_absent: lineage.absent.contains_key(&id),
            is_forgotten: !lineage.is_known(&id),
            facts: Facts::of(&id, lineage, rows, until),
            has_begun_below: false,
            is_dark: false,
            is_beyond: false,
            id,
        };
        let absent = lineage.absent.keys().filter_map(|id| place(id)).collect();
        let shards: Vec<_> = order.into_iter().map(marked).collect();
        let all = (0..shards.len()).collect();
        let mut marks = Self { shards, places, absent, ..Self::default() };
        marks.mark(all);
        marks
    }

    /// Marks anew what has to be after something has `changed` that is known of these shards, and of no
    /// others.
    pub(crate) fn renew<'a>(
        &mut self,
        lineage: &Lineage,
        rows: &impl Rows,
        until: Option<Window>,
        changed: impl Iterator<Item = &'a Arc<str>>,
    ) {
        let changed = changed.filter_map(|id| self.places.get(id)).chain(&self.absent);
        let mut changed: BTreeSet<_> = changed.copied().collect();
        changed.retain(|place| {
            let shard = &mut self.shards[*place];
            let facts = Facts::of(&shard.id, lineage, rows, until);
            replace(&mut shard.facts, facts) != facts
        });
        self.mark(changed);
    }

    /// Marks the shards in these places, and those whose marks follow from theirs.
    fn mark(&mut self, mut touched: BTreeSet<usize>) {
        // The youngest first: what stands below a shard is marked by then.
        let mut next = self.with(&touched, |shard| &shard.parents);
        while let Some(place) = next.pop_last() {
            let has_begun_below = self.has_begun_below(&self.shards[place]);
            let shard = &mut self.shards[place];
            if replace(&mut shard.has_begun_below, has_begun_below) != has_begun_below {
                next.extend(&shard.parents);
                touched.insert(place);
            }
        }
        // And the oldest first.
        let mut next = self.with(&touched, |shard| &shard.children);
        while let Some(place) = next.pop_first() {
            let shard = &self.shards[place];
            let found = (self.hangs_on_an_unread_row(shard), self.has_read_until(shard));
            let shard = &mut self.shards[place];
            if (shard.is_dark, shard.is_beyond) != found {
                (shard.is_dark, shard.is_beyond) = found;
                next.extend(&shard.children);
                touched.insert(place);
            }
        }
        for place in self.with(&touched, |shard| &shard.children) {
            let shard = &self.shards[place];
            let is_wanted = !shard.is_absent && !shard.is_finished() && !shard.is_beyond;
            let is_open = is_wanted && self.may_begin(shard);
            let has_ended = shard.facts.is_finished || shard.facts.goes_on;
            let is_childless = has_ended && !shard.has_all_its_children;
            put(&mut self.open, &shard.id, is_open);
            put(&mut self.presumed_done, &shard.id, !shard.is_absent && shard.is_presumed_done());
            put(&mut self.childless, &shard.id, is_childless && !shard.is_forgotten);
        }
    }

    /// These places, with those of their parents or children.
    fn with(
        &self,
        places: &BTreeSet<usize>,
        others: impl Fn(&Marked) -> &Vec<usize>,
    ) -> BTreeSet<usize> {
        let others = places.iter().flat_map(|place| others(&self.shards[*place]));
        others.chain(places).copied().collect()
    }

    #[cfg(test)]
    pub(super) fn marked(&self, shard: &str) -> &Marked {
        &self.shards[self.places[shard]]
    }

    fn parents(&self, shard: &Marked) -> impl Iterator<Item = &Marked> {
        shard.parents.iter().map(|place| &self.shards[*place])
    }

    fn children(&self, shard: &Marked) -> impl Iterator<Item = &Marked> {
        shard.children.iter().map(|place| &self.shards[*place])
    }

    /// Whether a child was begun that proves this shard done, or one below it.
    fn has_begun_below(&self, shard: &Marked) -> bool {
        let proves = |child: &Marked| child.has_begun_below || child.facts.is_begun;
        !shard.facts.is_passed && self.children(shard).any(proves)
    }

    fn hangs_on_an_unread_row(&self, shard: &Marked) -> bool {
        let is_dark = |parent: &Marked| parent.facts.is_unread || parent.is_dark;
        !shard.facts.has_position && self.parents(shard).any(is_dark)
    }

    fn has_read_until(&self, shard: &Marked) -> bool {
        let ends_above = |parent: &Marked| parent.is_beyond && !parent.facts.goes_on;
        shard.facts.is_read_until || self.parents(shard).any(ends_above)
    }

    /// Whether the shard may be read: each of its parents is finished, or past retention; and no row
    /// that could not be read may say where it goes on from.
    pub(super) fn may_begin(&self, shard: &Marked) -> bool {
        if shard.is_forgotten || shard.is_dark {
            return false;
        }
        !self.parents(shard).any(|parent| parent.holds_up(shard))
    }

    fn holds_children_up(&self, shard: &Marked) -> bool {
        self.children(shard).any(|child| shard.holds_up(child))
    }

    /// Listed shards that are not done, and that somebody could read: a child that waits for its parent is
    /// nobody's.
    pub(crate) fn open(&self) -> &BTreeSet<Arc<str>> {
        &self.open
    }

    /// Listed shards that are taken for done because of what stands below them.
    pub(crate) fn presumed_done(&self) -> impl Iterator<Item = &Arc<str>> {
        self.presumed_done.iter()
    }

    /// Whether a read with an end has nothing left to do in any shard. One that has ended has children:
    /// where a listing does not show them yet, they are still to be read.
    pub(crate) fn is_all_read(&self) -> bool {
        let is_read = |shard: &Marked| match shard.children.is_empty() {
            true => shard.is_beyond && !shard.facts.goes_on,
            false => shard.is_beyond || shard.is_finished(),
        };
        let mut known = self.shards.iter().filter(|shard| !shard.is_forgotten).peekable();
        self.open.is_empty() && known.peek().is_some() && known.all(is_read)
    }

    fn absent(&self) -> impl Iterator<Item = &Marked> {
        self.absent.iter().map(|place| &self.shards[*place])
    }

    /// Shards of which the last listing cannot have told everything: the end of a shard is done, and
    /// its children are not all there; or a shard that is not done was lacking.
    pub(crate) fn in_question(&self) -> BTreeSet<Arc<str>> {
        let is_lacking = |shard: &&Marked| {
            !shard.is_done_or_gone() && (!shard.is_forgotten || self.holds_children_up(shard))
        };
        let lacking = self.absent().filter(is_lacking).map(|shard| &shard.id);
        self.childless.iter().chain(lacking).cloned().collect()
    }

    /// Shards that have left the stream and were not done, below which nobody has begun yet: what was
    /// left of them is lost, and nobody has told so.
    pub(crate) fn newly_lost(&self) -> Vec<Arc<str>> {
        let is_unfinished = |shard: &&Marked| shard.facts.has_row && !shard.facts.is_finished;
        let gone = self.absent().filter(|shard| shard.facts.is_gone && !shard.has_begun_below);
        gone.filter(is_unfinished).map(|shard| shard.id.clone()).collect()
    }

    /// Shards that hold children up, that nobody reads, and that all listings have lacked for long, though
    /// they cannot have left the stream.
    pub(crate) fn unlisted(&self) -> Vec<Arc<str>> {
        let missed = self.absent().filter(|shard| shard.facts.is_missed);
        let held_up = missed.filter(|shard| self.holds_children_up(shard));
        held_up.map(|shard| shard.id.clone()).collect()
    }
}
