//! Parents before children (§parents-first).
//!
//! # What proves a shard done
//!
//! Its own row, by `SHARD_END`, and nothing else where it has a row: one without that is not done,
//! whatever stands below it. Where it is known to have none (a finished parent's row may have been
//! deleted: no reason to replay it), a row of one of ours below it shows that somebody went on behind
//! it; such a shard is told of, as nobody can tell any more whether all of it was handled. A child that
//! this run has begun in doubt (its parent was listed away, and not known to be done) proves nothing,
//! nor does what stands below it.
//!
//! # What proves a shard gone
//!
//! Nothing but time. A listing may lack a shard that is there; so a shard that is lacking holds its
//! children up until listings some seconds apart, and all between them, have lacked it. It is not gone
//! then either if somebody reads it, or if it was there in the last day: its row tells of a time since, or
//! this run has seen it listed as open. No stream keeps its shards for less; that this one keeps them for
//! longer says nothing, as what has left it stays away where its retention is raised.

mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub(crate) use self::marks::Marks;
use crate::engine::reader::start::Inherited;
pub(crate) use crate::engine::timing::LEAST_RETENTION;
use crate::engine::timing::LISTING_STALENESS;
use crate::lease::Row;
use crate::stream::Shard;

/// The shards of a stream as last listed, by id.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    /// What was listed last, and what is lacking since and may still be there.
    shards: BTreeMap<Arc<str>, Shard>,
    children: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Parents that are no longer listed (past retention): their rows may still tell something.
    forgotten: BTreeSet<Arc<str>>,
    /// Shards, and parents of shards, that the last listing lacked.
    absent: BTreeMap<Arc<str>, Absence>,
    /// Parents that were not known to be done when this run began a child of theirs.
    passed: BTreeSet<Arc<str>>,
    doubt: Doubt,
}

/// What listings must show before they are believed that a shard is gone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    /// How far those that confirm each other are apart.
    confirmed_after: Duration,
}

impl Default for Doubt {
    fn default() -> Self {
        Self { confirmed_after: LISTING_STALENESS }
    }
}

impl Doubt {
    /// That of a run that lasts so long: one that is over within seconds must come to a decision too.
    pub(crate) fn of_a_run(total: Option<Duration>) -> Self {
        let confirmed_after =
            total.map_or(LISTING_STALENESS, |total| LISTING_STALENESS.min(total / 4));
        Self { confirmed_after }
    }
}

/// Listings in a row that have lacked a shard.
#[derive(Clone, Copy, Debug)]
struct Absence {
    /// When the first of them was answered, and the last was sent: in between each may have waited.
    answered: Instant,
    sent: Instant,
    /// Whether the shard took records when it was listed last.
    was_open: bool,
}

impl Absence {
    fn lasts(&self) -> Duration {
        self.sent.saturating_duration_since(self.answered)
    }
}

impl Lineage {
    /// No shard yet, of which listings are believed like this.
    pub(crate) fn doubting(doubt: Doubt) -> Self {
        Self { doubt, ..Self::default() }
    }

    fn add(&mut self, shard: Shard) {
        let id: Arc<str> = shard.id.as_str().into();
        for parent in shard.parents() {
            self.children.entry(parent.into()).or_default().insert(id.clone());
        }
        match self.shards.get_mut(&id) {
            Some(known) => known.learn(shard),
            None => drop(self.shards.insert(id, shard)),
        }
    }

    /// The lineage by a newer listing, which was sent and answered at these times. What was done and is
    /// no longer listed is past retention for sure.
    pub(crate) fn renewed(
        mut self,
        shards: Vec<Shard>,
        (sent, answered): (Instant, Instant),
        rows: &impl Rows,
    ) -> Self {
        let passed = std::mem::take(&mut self.passed);
        let mut newer = Self { passed, doubt: self.doubt, ..Self::default() };
        for shard in shards {
            newer.add(shard);
        }
        let lacking = |id: &str| Absence {
            answered: self.absent.get(id).map_or(answered, |absence| absence.answered),
            sent,
            was_open: match self.absent.get(id) {
                Some(absence) => absence.was_open,
                None => self.shards.get(id).is_some_and(|shard| !shard.closed),
            },
        };
        for (id, shard) in &self.shards {
            let absence = lacking(id);
            let is_done = || rows.row(id).is_some_and(Row::is_finished);
            if !newer.shards.contains_key(id) && !is_done() && !self.outlasts(id, &absence, rows) {
                newer.add(shard.clone());
                newer.absent.insert(id.clone(), absence);
            }
        }
        let parents = newer.shards.values().flat_map(Shard::parents);
        newer.forgotten = parents.filter(|id| !newer.is_known(id)).map(Arc::from).collect();
        newer.absent.extend(newer.forgotten.iter().map(|id| (id.clone(), lacking(id))));
        let (shards, absent) = (&newer.shards, &newer.absent);
        newer.passed.retain(|id| shards.contains_key(id) || absent.contains_key(id));
        newer
    }

    /// The forgotten parents, and then all shards, each behind its parents.
    fn in_order(&self) -> Vec<Arc<str>> {
        let mut order: Vec<_> = self.forgotten.iter().cloned().collect();
        let mut seen: BTreeSet<&str> = BTreeSet::new();
        for id in self.shards.keys() {
            let mut next = vec![(id, false)];
            while let Some((id, is_behind_its_parents)) = next.pop() {
                if is_behind_its_parents {
                    order.push(id.clone());
                } else if seen.insert(id) {
                    next.push((id, true));
                    let known = self.parents(id).filter_map(|id| self.shards.get_key_value(id));
                    next.extend(known.map(|(id, _)| (id, false)));
                }
            }
        }
        order
    }

    /// Whether a shard that is lacking like this is past retention, if it was not done: its row must have
    /// been seen for that.
    fn outlasts(&self, shard: &str, absence: &Absence, rows: &impl Rows) -> bool {
        let needed = if absence.was_open { LEAST_RETENTION } else { self.doubt.confirmed_after };
        absence.lasts() >= needed && rows.is_known(shard) && !rows.stays(shard)
    }

    /// Whether listings have lacked the shard for long enough to be believed, and its row does not speak
    /// against them.
    fn is_gone(&self, shard: &str, rows: &impl Rows) -> bool {
        self.absent.get(shard).is_some_and(|absence| self.outlasts(shard, absence, rows))
    }

    /// This run is about to begin the shard. A parent that is not known to be done then is not proved done by it.
    pub(crate) fn begins(&mut self, shard: &str, rows: &impl Rows) {
        let is_done = |parent: &str| rows.row(parent).is_some_and(Row::is_finished);
        let is_passed = |parent: &&str| self.absent.contains_key(*parent) && !is_done(parent);
        let passed: Vec<Arc<str>> = self.parents(shard).filter(is_passed).map(Arc::from).collect();
        if !has_been_begun(shard, rows) {
            self.passed.extend(passed);
        }
    }

    /// How much it remembers.
    pub(crate) fn len(&self) -> usize {
        let lines = self.shards.len() + self.children.len() + self.forgotten.len();
        lines + self.absent.len() + self.passed.len()
    }

    /// The ids of all shards that are listed.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Arc<str>> {
        self.shards.keys().filter(|id| !self.absent.contains_key(*id))
    }

    /// The shard as it was listed.
    pub(crate) fn listing(&self, shard: &str) -> Option<&Shard> {
        self.shards.get(shard)
    }

    /// The shards that a known one goes on from.
    pub(crate) fn parents(&self, shard: &str) -> impl Iterator<Item = &str> {
        self.shards.get(shard).into_iter().flat_map(Shard::parents)
    }

    fn children(&self, shard: &str) -> impl Iterator<Item = &str> {
        self.children.get(shard).into_iter().flatten().map(|child| &**child)
    }

    /// Whether the shard is listed.
    pub(crate) fn is_listed(&self, shard: &str) -> bool {
        self.shards.contains_key(shard) && !self.absent.contains_key(shard)
    }

    /// Whether the shard is listed, or was and may still be there.
    pub(crate) fn is_known(&self, shard: &str) -> bool {
        self.shards.contains_key(shard)
    }

    /// Parents that are no longer listed (past retention): their rows may still tell something.
    pub(crate) fn forgotten_parents(&self) -> &BTreeSet<Arc<str>> {
        &self.forgotten
    }

    /// Whether all children of a closed shard are listed: two of a split, or the one of a merge.
    fn has_all_its_children(&self, shard: &str) -> bool {
        let Some(children) = self.children.get(shard) else { return false };
        let is_merged = |child: &Arc<str>| {
            self.shards.get(child).is_some_and(|child| child.adjacent_parent.is_some())
        };
        children.len() >= 2 || children.iter().any(is_merged)
    }

    /// Whether the shard is younger than the oldest records that the stream still has: a shard that it came of has
    /// not left the stream yet.
    pub(crate) fn is_young(&self, shard: &str, rows: &impl Rows) -> bool {
        self.parents(shard).any(|parent| self.is_known(parent) || rows.stays(parent))
    }

    /// What a shard without a position of its own inherits: it goes on where the nearest ancestors
    /// with a position ended, as far back as is known.
    pub(crate) fn inherited(&self, shard: &str, rows: &impl Rows) -> Inherited {
        let mut inherited = Inherited::Nothing;
        let mut seen = BTreeSet::new();
        let mut next: Vec<&str> = vec![shard];
        while let Some(id) = next.pop() {
            for parent in self.parents(id) {
                match rows.row(parent).filter(|row| row.checkpoint.is_some()) {
                    Some(row) => inherited = inherited.and(row.since),
                    None if seen.insert(parent) => next.push(parent),
                    None => {}
                }
            }
        }
        inherited
    }
}

/// Whether one of ours has begun the shard, as only what one of ours has written proves its parents
/// done: a foreign service begins children, and gives them a checkpoint, whether or not they are.
fn has_been_begun(shard: &str, rows: &impl Rows) -> bool {
    rows.row(shard).is_some_and(Row::is_begun_by_us)
}

impl<R: Rows> Rows for &R {
    fn row(&self, shard: &str) -> Option<&Row> {
        (**self).row(shard)
    }

    fn is_unread(&self, shard: &str) -> bool {
        (**self).is_unread(shard)
    }

    fn is_known(&self, shard: &str) -> bool {
        (**self).is_known(shard)
    }

    fn stays(&self, shard: &str) -> bool {
        (**self).stays(shard)
    }

    fn is_read(&self, shard: &str) -> bool {
        (**self).is_read(shard)
    }
}

/// The rows as last seen.
pub(crate) trait Rows {
    /// The row of a shard, if it has one.
    fn row(&self, shard: &str) -> Option<&Row>;

    /// Whether the last look could not read the row.
    fn is_unread(&self, _shard: &str) -> bool {
        false
    }

    /// Whether it is known that the shard has this row, or none.
    fn is_known(&self, _shard: &str) -> bool {
        true
    }

    /// Whether the shard cannot have left the stream, whatever listings say: somebody reads it, or its row
    /// tells of a time in the last day.
    fn stays(&self, _shard: &str) -> bool {
        false
    }

    /// Whether somebody reads the shard, as far as is known.
    fn is_read(&self, _shard: &str) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
