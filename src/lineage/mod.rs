//! Tracks shard ancestry, so that parents are read before their children (§parents-first).
//!
//! A shard is *listed* if the last listing has it, and *known* if it is listed, or was and may still exist.
//!
//! # When a shard is finished
//!
//! A shard with a row is finished only if that row says `SHARD_END`, whatever the state of its descendants. A shard
//! known to have no row is presumed finished once leasehold has started a descendant, because deleting a finished
//! parent's row must not cause a replay. This is logged, since it is no longer possible to verify that every record was
//! handled. If this run started a child while the parent was unlisted and not known to be finished, neither that child
//! nor its descendants count as evidence.
//!
//! # When a shard has expired
//!
//! Only elapsed time shows that a shard has expired, because a listing can omit a shard that exists. A missing shard
//! blocks its children until consecutive listings spanning several seconds have all omitted it. Even then it has not
//! expired if it is being read, or if it existed within the last day: its row has a timestamp that recent, or this run
//! saw it listed as open. One day is the minimum retention of any stream. The stream's actual retention is not used,
//! because raising it does not restore shards that have already expired.

mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub(crate) use self::marks::Marks;
use crate::lease::Row;
use crate::source::timing::LISTING_STALENESS;
pub(crate) use crate::source::timing::MIN_RETENTION;
use crate::source::{Shard, SourceProfile};
use crate::time::Timestamp;

/// The start position that a shard inherits from its ancestors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inherited {
    /// No ancestor has a position.
    Nothing,
    /// An ancestor has a position, so the whole shard is read.
    Beginning,
    /// An ancestor has a position, but records that arrived before this time are skipped.
    Since(Timestamp),
}

impl Inherited {
    /// Adds an ancestor that has a position and was opened at `since`. `None` or the epoch means that no records are
    /// skipped. The earliest start wins, so that no ancestor's records lose their continuation.
    pub(crate) fn and(self, since: Option<Timestamp>) -> Self {
        match (self, since.filter(|since| *since > Timestamp::default())) {
            (Self::Beginning, _) | (_, None) => Self::Beginning,
            (Self::Nothing, Some(since)) => Self::Since(since),
            (Self::Since(other), Some(since)) => Self::Since(other.min(since)),
        }
    }
}

/// The shards of a stream as last listed, by id.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    /// The shards in the last listing, plus those that have gone missing but may still exist.
    shards: BTreeMap<Arc<str>, Shard>,
    children: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Parents without a listing entry, usually because they have expired. Their children still depend on their rows.
    dangling: BTreeSet<Arc<str>>,
    /// Shards, and parents of shards, that were missing from the last listing.
    absent: BTreeMap<Arc<str>, Absence>,
    /// Parents that were not known to be finished when this run started one of their children.
    bypassed: BTreeSet<Arc<str>>,
    expiry_evidence: ExpiryEvidence,
    profile: SourceProfile,
}

/// The evidence required from listings before a missing shard is treated as expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiryEvidence {
    /// The minimum time that the listings which omit the shard must span.
    confirmed_after: Duration,
}

impl Default for ExpiryEvidence {
    fn default() -> Self {
        Self { confirmed_after: LISTING_STALENESS }
    }
}

impl ExpiryEvidence {
    /// One listing is enough, for a reader that stores no position.
    pub(crate) const NONE: Self = Self { confirmed_after: Duration::ZERO };

    /// The threshold for a run of this duration. It is lower for a short run, which must also reach a decision.
    pub(crate) fn for_run(total: Option<Duration>) -> Self {
        let confirmed_after =
            total.map_or(LISTING_STALENESS, |total| LISTING_STALENESS.min(total / 4));
        Self { confirmed_after }
    }
}

/// A series of consecutive listings that omitted a shard.
#[derive(Clone, Copy, Debug)]
struct Absence {
    /// When the first listing was answered. Measuring from here to `sent` excludes any time that the calls were
    /// delayed.
    answered: Instant,
    /// When the latest listing was sent.
    sent: Instant,
    /// Whether the shard was open when it was last listed.
    was_open: bool,
}

impl Absence {
    fn duration(&self) -> Duration {
        self.sent.saturating_duration_since(self.answered)
    }
}

impl Lineage {
    pub(crate) fn new(profile: SourceProfile, expiry_evidence: ExpiryEvidence) -> Self {
        Self { expiry_evidence, profile, ..Self::default() }
    }

    /// Adds a listing entry. If a listing repeats a shard, the entries are merged.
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

    /// Applies a newer listing, which was sent and answered at these times. A finished shard that is no longer listed
    /// is treated as expired at once. `rows` says which shards are finished, and which cannot have expired yet.
    pub(crate) fn with_listing(
        mut self,
        shards: Vec<Shard>,
        sent: Instant,
        answered: Instant,
        rows: &impl Rows,
    ) -> Self {
        let bypassed = std::mem::take(&mut self.bypassed);
        let mut newer = Self { bypassed, ..Self::new(self.profile, self.expiry_evidence) };
        for shard in shards {
            newer.add(shard);
        }

        // The absence of a shard that this listing omits: it continues an earlier one, or begins now.
        let absence_of = |id: &str| match self.absent.get(id) {
            Some(earlier) => Absence { sent, ..*earlier },
            None => {
                let was_open = self.shards.get(id).is_some_and(|shard| !shard.closed);
                Absence { answered, sent, was_open }
            }
        };

        // A listing can omit a shard that exists, so an unfinished one stays known until it has provably expired.
        for (id, shard) in &self.shards {
            if newer.is_known(id) || rows.row(id).is_some_and(Row::is_finished) {
                continue;
            }
            let absence = absence_of(id);
            if !self.proves_expiry(id, &absence, rows) {
                newer.add(shard.clone());
                newer.absent.insert(id.clone(), absence);
            }
        }

        // A parent that no listing has shown may exist too, so its absence is timed in the same way.
        let parents = newer.shards.values().flat_map(Shard::parents);
        newer.dangling = parents.filter(|id| !newer.is_known(id)).map(Arc::from).collect();
        newer.absent.extend(newer.dangling.iter().map(|id| (id.clone(), absence_of(id))));

        // A long-running process must not remember every shard that it has ever seen.
        let shards = &newer.shards;
        let absent = &newer.absent;
        newer.bypassed.retain(|id| shards.contains_key(id) || absent.contains_key(id));
        newer
    }

    /// The dangling parents, followed by all known shards, each after its parents.
    fn topological_order(&self) -> Vec<Arc<str>> {
        let mut order: Vec<_> = self.dangling.iter().cloned().collect();
        let mut seen: BTreeSet<&str> = BTreeSet::new();

        // Depth first. A shard is pushed twice: to visit its parents, and below them, to be appended once they are.
        for id in self.shards.keys() {
            let mut next = vec![(id, false)];
            while let Some((id, parents_visited)) = next.pop() {
                if parents_visited {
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

    /// Whether this absence shows that an unfinished shard is past retention. The shard's row must have been read
    /// first.
    fn proves_expiry(&self, shard: &str, absence: &Absence, rows: &impl Rows) -> bool {
        // A shard that was open had records until recently, and they are kept for the whole retention.
        let needed =
            if absence.was_open { MIN_RETENTION } else { self.expiry_evidence.confirmed_after };
        absence.duration() >= needed && rows.is_confirmed(shard) && !rows.must_exist(shard)
    }

    /// Whether the shard has been missing for long enough to count as expired, and its row does not contradict that.
    fn is_expired(&self, shard: &str, rows: &impl Rows) -> bool {
        self.absent.get(shard).is_some_and(|absence| self.proves_expiry(shard, absence, rows))
    }

    /// Records that this run is about to start the shard, so that the start is not later taken as evidence that a
    /// missing, unfinished parent was finished. If that parent is listed again, it must still be read.
    pub(crate) fn note_start(&mut self, shard: &str, rows: &impl Rows) {
        // Only the first start of a shard passes over its parents.
        if is_started(shard, rows) {
            return;
        }

        let is_done = |parent: &str| rows.row(parent).is_some_and(Row::is_finished);
        let is_bypassed = |parent: &&str| self.absent.contains_key(*parent) && !is_done(parent);
        let bypassed: Vec<Arc<str>> =
            self.parents(shard).filter(is_bypassed).map(Arc::from).collect();
        self.bypassed.extend(bypassed);
    }

    pub(crate) fn len(&self) -> usize {
        let graph = self.shards.len() + self.children.len() + self.dangling.len();
        graph + self.absent.len() + self.bypassed.len()
    }

    pub(crate) fn listed(&self) -> impl Iterator<Item = &Arc<str>> {
        self.shards.keys().filter(|id| !self.absent.contains_key(*id))
    }

    pub(crate) fn listing(&self, shard: &str) -> Option<&Shard> {
        self.shards.get(shard)
    }

    /// The parents of a known shard, or none if the shard is unknown.
    pub(crate) fn parents(&self, shard: &str) -> impl Iterator<Item = &str> {
        self.shards.get(shard).into_iter().flat_map(Shard::parents)
    }

    pub(crate) fn children(&self, shard: &str) -> impl Iterator<Item = &str> {
        self.children.get(shard).into_iter().flatten().map(|child| &**child)
    }

    pub(crate) fn is_listed(&self, shard: &str) -> bool {
        self.shards.contains_key(shard) && !self.absent.contains_key(shard)
    }

    pub(crate) fn is_known(&self, shard: &str) -> bool {
        self.shards.contains_key(shard)
    }

    pub(crate) fn dangling_parents(&self) -> &BTreeSet<Arc<str>> {
        &self.dangling
    }

    /// Whether all children of a closed shard are listed: as many as the source declares, or one after a merge.
    pub(crate) fn has_all_its_children(&self, shard: &str) -> bool {
        let Some(children) = self.children.get(shard) else { return false };
        let is_merged = |child: &Arc<str>| {
            self.shards.get(child).is_some_and(|child| child.adjacent_parent.is_some())
        };
        children.len() >= self.profile.least_children || children.iter().any(is_merged)
    }

    /// Whether the shard was created within the retention period, which is the case if a parent has not expired yet.
    pub(crate) fn is_young(&self, shard: &str, rows: &impl Rows) -> bool {
        self.parents(shard).any(|parent| self.is_known(parent) || rows.must_exist(parent))
    }

    /// The start position for a shard without a checkpoint. It continues from its nearest ancestors that have one,
    /// searching as far back as the lineage is known.
    pub(crate) fn inherited(&self, shard: &str, rows: &impl Rows) -> Inherited {
        let mut inherited = Inherited::Nothing;
        let mut seen = BTreeSet::new();
        let mut next: Vec<&str> = vec![shard];
        while let Some(id) = next.pop() {
            for parent in self.parents(id) {
                match rows.row(parent).filter(|row| row.checkpoint.is_some()) {
                    // `since` is the time from which that ancestor was read. Its descendants skip older records too.
                    Some(row) => inherited = inherited.and(row.since),
                    // After a split and a merge, two paths lead to one ancestor.
                    None if seen.insert(parent) => next.push(parent),
                    None => {}
                }
            }
        }
        inherited
    }
}

/// Whether leasehold has started the shard. Only its own writes show that the parents are finished, because a foreign
/// consumer may start and checkpoint children before that.
fn is_started(shard: &str, rows: &impl Rows) -> bool {
    rows.row(shard).is_some_and(Row::is_begun_by_us)
}

impl<R: Rows> Rows for &R {
    fn row(&self, shard: &str) -> Option<&Row> {
        (**self).row(shard)
    }

    fn is_unreadable(&self, shard: &str) -> bool {
        (**self).is_unreadable(shard)
    }

    fn is_confirmed(&self, shard: &str) -> bool {
        (**self).is_confirmed(shard)
    }

    fn must_exist(&self, shard: &str) -> bool {
        (**self).must_exist(shard)
    }

    fn has_reader(&self, shard: &str) -> bool {
        (**self).has_reader(shard)
    }
}

/// The lease rows as last read.
pub(crate) trait Rows {
    fn row(&self, shard: &str) -> Option<&Row>;

    /// Whether the last scan failed to read the row.
    fn is_unreadable(&self, _shard: &str) -> bool {
        false
    }

    /// Whether the result of `row` is confirmed, including the absence of a row.
    fn is_confirmed(&self, _shard: &str) -> bool {
        true
    }

    /// Whether the shard must still exist, regardless of listings: it is being read, or its row has a timestamp within
    /// the last day.
    fn must_exist(&self, _shard: &str) -> bool {
        false
    }

    /// Whether any consumer is known to be reading the shard.
    fn has_reader(&self, _shard: &str) -> bool {
        false
    }

    /// Whether a started descendant has shown earlier that the shard is finished, and it has had no row since.
    fn was_presumed_finished(&self, _shard: &str) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
