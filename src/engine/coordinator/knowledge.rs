//! What a run knows of a stream: its shards, their rows as last seen, and what it holds.

mod neglect;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::lineage::{Doubt, LEAST_RETENTION, Lineage, Marks, Rows};
use super::plan::{Candidate, Involvement, View};
use crate::engine::reader::start::Inherited;
use crate::lease::{Checkpoint, OwnerId, Row, StoreError, StoreErrorKind};
use crate::position::{Window, is_ahead};
use crate::record::HashRange;
use crate::stream::Shard;
use crate::time::Timestamp;

use crate::engine::context::Context;
use crate::engine::visits::visit;
use crate::error::problem::{Cause, Problem};

/// Said of a shard that holds its children up though no listing has it.
const UNLISTED: &str = "ListShards leaves out a shard that is not done and cannot have left the stream yet: \
     its children wait for it (where it will not come back, set its row's checkpoint to SHARD_END)";

/// The shards of a stream as a run knows them.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    lineage: Lineage,
    views: BTreeMap<Arc<str>, View>,
    /// What the rows say of the lineage; and those that may have changed since.
    marks: Marks,
    changed: BTreeSet<Arc<str>>,
    /// Shards with which this run has something to do.
    ours: BTreeSet<Arc<str>>,
    /// Rows that make no sense, with what is wrong: reported, and otherwise left alone.
    odd: BTreeMap<Arc<str>, Problem>,
    /// Parents that have left the listing since their rows were seen: somebody may have finished them.
    unchecked_parents: BTreeSet<Arc<str>>,
    /// Parents that were seen done before a child was seen reset: they may have been reset with it.
    maybe_reopened: BTreeSet<Arc<str>>,
    /// Parents that have left the listing unfinished, and were warned of.
    lost_parents: BTreeSet<Arc<str>>,
    /// Listed shards without a row that are taken for done because of their children, and were warned of.
    presumed_done: BTreeSet<Arc<str>>,
    /// Shards that are not listed and hold their children up, and were warned of.
    unlisted: BTreeSet<Arc<str>>,
    /// What is wanted, if the read has an end.
    until: Option<Window>,
}

/// The rows as last seen, at a time.
#[derive(Clone, Copy, Debug)]
struct Seen<'a> {
    views: &'a BTreeMap<Arc<str>, View>,
    /// Rows that make no sense say as much as none.
    odd: &'a BTreeMap<Arc<str>, Problem>,
    now: Timestamp,
}

impl Rows for Seen<'_> {
    fn row(&self, shard: &str) -> Option<&Row> {
        self.views.get(shard).and_then(View::row)
    }

    fn is_unread(&self, shard: &str) -> bool {
        self.views.get(shard).is_some_and(|view| view.unread.is_some())
    }

    fn is_known(&self, shard: &str) -> bool {
        self.odd.contains_key(shard) || self.views.get(shard).is_some_and(View::is_known)
    }

    fn stays(&self, shard: &str) -> bool {
        let Some(view) = self.views.get(shard) else { return false };
        let is_kept = |at: Timestamp| at + LEAST_RETENTION >= self.now && !is_ahead(at, self.now);
        view.is_read() || view.row().and_then(Row::done_to).is_some_and(is_kept)
    }

    fn is_read(&self, shard: &str) -> bool {
        self.views.get(shard).is_some_and(View::is_read)
    }
}

impl Knowledge {
    /// Nothing yet, of a stream of which only this is wanted.
    pub(crate) fn of_a_read_until(until: Option<Window>, doubt: Doubt) -> Self {
        let lineage = Lineage::doubting(doubt);
        Self { until, lineage, ..Self::default() }
    }

    /// The stream is read anew: of what was known before only that counts which something is at work on.
    pub(crate) fn go_on_with(&mut self, before: Self) {
        let views = before.views.into_iter().map(|(shard, view)| (shard, view.anew()));
        self.views =
            views.filter(|(_, view)| view.ours != Involvement::No || view.from_expired).collect();
        self.changed.extend(self.views.keys().cloned());
    }

    fn seen(&self, now: Timestamp) -> Seen<'_> {
        Seen { views: &self.views, odd: &self.odd, now }
    }

    /// Takes in what has changed since: once before what is asked about the shards together.
    pub(crate) fn settle(&mut self, now: Timestamp) {
        let changed = std::mem::take(&mut self.changed);
        for shard in &changed {
            match self.views.get(shard).is_some_and(|view| view.ours != Involvement::No) {
                true => self.ours.insert(shard.clone()),
                false => self.ours.remove(shard),
            };
        }
        let seen = Seen { views: &self.views, odd: &self.odd, now };
        self.marks.renew(&self.lineage, &seen, self.until, changed.iter());
    }

    /// The stream lists these shards, by an answer that came now and was asked for at `sent`.
    pub(crate) fn list(&mut self, context: &Context, shards: Vec<Shard>, sent: Instant) {
        let before = self.lineage.forgotten_parents().clone();
        let lineage = std::mem::take(&mut self.lineage);
        let seen = self.seen(context.store.now());
        self.lineage = lineage.renewed(shards, (sent, Instant::now()), &seen);
        let parents = self.lineage.forgotten_parents();
        self.unchecked_parents.retain(|parent| parents.contains(parent));
        self.unchecked_parents.extend(parents.difference(&before).cloned());
        for shard in self.lineage.listed().chain(parents) {
            self.views.entry(shard.clone()).or_default();
        }
        // A service would else keep every shard that it has ever seen.
        let lineage = &self.lineage;
        let is_there = |shard: &Arc<str>| lineage.is_known(shard) || parents.contains(shard);
        self.views.retain(|shard, view| is_there(shard) || view.ours != Involvement::No);
        self.odd.retain(|shard, _| is_there(shard));
        self.unlisted.retain(is_there);
        self.maybe_reopened.retain(is_there);
        self.lost_parents.retain(is_there);
        context.counters.lags.keep(|shard| self.lineage.is_listed(shard));
        self.marks = Marks::new(&self.lineage, &self.seen(context.store.now()), self.until);
        self.warn(context);
    }

    /// Shards of which the last listing cannot have told everything.
    pub(crate) fn in_question(&self) -> BTreeSet<Arc<str>> {
        self.marks.in_question()
    }

    /// Parents past retention, or of a reset child, whose rows have not been looked at since: no child may begin before.
    pub(crate) fn unseen_parents(&self, now: Timestamp) -> Vec<Arc<str>> {
        let seen = self.seen(now);
        let is_unseen = |parent: &&Arc<str>| {
            let is_seen = seen.is_known(parent) && !self.unchecked_parents.contains(*parent);
            !is_seen && self.views.get(*parent).is_none_or(|view| view.may_be_read(now))
        };
        let unseen = self.lineage.forgotten_parents().iter().filter(is_unseen);
        let unseen = unseen.filter(|parent| !self.maybe_reopened.contains(*parent));
        unseen.chain(&self.maybe_reopened).cloned().collect()
    }

    /// Whether children wait for a parent past retention whose row could not be read, or for one that may be reopened.
    pub(crate) fn waits_for_a_parent(&self) -> bool {
        let is_unread =
            |parent: &Arc<str>| self.views.get(parent).is_some_and(|view| view.unread.is_some());
        self.lineage.forgotten_parents().iter().any(is_unread) || !self.maybe_reopened.is_empty()
    }

    /// A run that was frozen or cut off may have missed the whole pause around a reset (§edits-behind-a-pause).
    fn notice_reset(&mut self, shard: &str, row: Option<&Row>) {
        let Some(row) = row.filter(|row| row.is_newly_reset()) else { return };
        if self.seen_of(shard).and_then(View::row) == Some(row) {
            return;
        }
        let seems_done = |view: &View| view.row().map_or(view.is_known(), |row| self.is_done(row));
        let parents = self.lineage.parents(shard);
        let done = parents.filter(|parent| self.seen_of(parent).is_some_and(seems_done));
        let done: Vec<Arc<str>> = done.map(Arc::from).collect();
        self.maybe_reopened.extend(done);
    }

    /// Whether a parent's row has to be read again before the shard is taken.
    pub(crate) fn may_have_reopened_parent(&self, shard: &str) -> bool {
        !self.maybe_reopened.is_empty()
            && self.lineage.parents(shard).any(|parent| self.maybe_reopened.contains(parent))
    }

    /// Rows that no look could read for so long, with the reason: of shards that this run would else have taken,
    /// and of parents past retention, which children wait for.
    pub(crate) fn unread(&self, lasting: Duration) -> impl Iterator<Item = (&Arc<str>, &Problem)> {
        let shards = self.marks.open().iter().chain(self.lineage.forgotten_parents());
        let views = shards.filter_map(|shard| Some((shard, self.views.get(shard)?)));
        let unread = views.filter(|(_, view)| !view.barred);
        let unread = unread.filter_map(|(shard, view)| Some((shard, view.unread.as_ref()?)));
        unread
            .filter(move |(_, unread)| unread.lasts() >= lasting)
            .map(|(shard, it)| (shard, &it.why))
    }

    /// The rows that a look at all of them reads: not those that this run holds, nor those that are
    /// known to be finished for good.
    pub(crate) fn worth_a_look(&self) -> Vec<Arc<str>> {
        self.not_ours(false).cloned().collect()
    }

    /// The rows that it leaves out as they are finished: a hand may put one back.
    pub(crate) fn finished(&self) -> Vec<Arc<str>> {
        self.not_ours(true).filter(|shard| self.lineage.is_listed(shard)).cloned().collect()
    }

    /// Shards with which this run has nothing to do, and that are done, or are not.
    fn not_ours(&self, done: bool) -> impl Iterator<Item = &Arc<str>> {
        let is_done = |view: &View| view.row().is_some_and(|row| self.is_done(row));
        let views = self.views.iter().filter(|(_, view)| view.ours == Involvement::No);
        views.filter(move |(_, view)| is_done(view) == done).map(|(shard, _)| shard)
    }

    fn was_done(&self, shard: &str) -> bool {
        self.seen_of(shard).and_then(View::row).is_some_and(|row| self.is_done(row))
    }

    fn is_done(&self, row: &Row) -> bool {
        row.is_finished() || self.is_read(row)
    }

    /// Whether all of the shard is done that a read with an end wants.
    fn is_read(&self, row: &Row) -> bool {
        self.until.is_some_and(|window| row.is_read(window))
    }

    /// Takes note of what a look showed.
    pub(crate) fn show(&mut self, context: &Context, looked: Looked) {
        for (shard, row) in &looked.rows {
            self.notice_reset(shard, row.as_ref().ok().and_then(Option::as_ref));
        }
        for (shard, row) in looked.rows {
            if !row.as_ref().is_err_and(StoreError::is_transient) {
                self.maybe_reopened.remove(&shard);
            }
            self.unchecked_parents.remove(&shard);
            let row = match row {
                Ok(row) => row,
                // Only a hand puts back what is done, and that is looked for again.
                Err(error) if error.is_transient() && self.was_done(&shard) => continue,
                Err(error) if error.is_transient() => {
                    tracing::debug!(%shard, %error, "not read");
                    self.view(&shard).is_unread(error.into(), context.store.now());
                    continue;
                }
                Err(error) => {
                    self.leave_alone(shard, error.into());
                    continue;
                }
            };
            self.odd.remove(&shard);
            let is_read = row.as_ref().is_some_and(|row| self.is_read(row));
            if self.lineage.is_listed(&shard) && !is_read {
                context.counters.lags.saw(&shard, row.as_ref(), looked.at);
            }
            if row.as_ref().is_some_and(|row| row.is_live(looked.at) || self.is_done(row)) {
                context.counters.unread.remove(&shard);
            }
            self.view(&shard).saw(looked.at, row, &context.owner);
        }
        self.warn(context);
    }

    fn leave_alone(&mut self, shard: Arc<str>, error: Problem) {
        self.view(&shard).forget();
        if self.odd.insert(shard.clone(), error.clone()).is_none() {
            tracing::error!(%shard, %error, "left alone");
        }
    }

    /// Tells what may be lost, and what waits for a shard that listings lack.
    fn warn(&mut self, context: &Context) {
        self.settle(context.store.now());
        let lost = self.marks.newly_lost();
        let unlisted = self.marks.unlisted();
        self.warn_of_lost_parents(context, lost);
        for shard in self.marks.presumed_done() {
            if self.presumed_done.insert(shard.clone()) {
                tracing::warn!(
                    %shard,
                    "a shard that has no row is taken for done, as its children have been begun: if nobody \
                     has deleted the row of a finished shard, its records are lost to this application"
                );
            }
        }
        for shard in unlisted {
            if self.unlisted.insert(shard.clone()) {
                tracing::warn!(%shard, "{UNLISTED}");
            }
        }
        let lineage = &self.lineage;
        self.presumed_done.retain(|shard| lineage.is_known(shard));
        self.unlisted.retain(|shard| !lineage.is_listed(shard));
    }

    /// A shard that is past retention and was not done: what was left of it is lost (§parents-first).
    fn warn_of_lost_parents(&mut self, context: &Context, lost: Vec<Arc<str>>) {
        for parent in lost {
            if self.unchecked_parents.contains(&parent) {
                continue;
            }
            if self.lost_parents.insert(parent.clone()) {
                context.counters.gaps.add(1);
                let row = self.views.get(&parent).and_then(View::row);
                let checkpoint =
                    row.and_then(|row| row.checkpoint.as_ref()).map(Checkpoint::as_str);
                tracing::warn!(
                    shard = %parent, checkpoint,
                    "a shard has left the stream before all of it was done: what followed its \
                     checkpoint is lost"
                );
            }
        }
    }

    /// This run is about to begin the shard.
    pub(crate) fn begins(&mut self, shard: &str, now: Timestamp) {
        self.changed.extend(self.lineage.parents(shard).map(Arc::from));
        let seen = Seen { views: &self.views, odd: &self.odd, now };
        self.lineage.begins(shard, &seen);
    }

    /// A write showed this row.
    pub(crate) fn saw(&mut self, shard: &Arc<str>, at: Timestamp, row: Option<Row>, me: &OwnerId) {
        self.notice_reset(shard, row.as_ref());
        self.view(shard).saw(at, row, me);
    }

    /// What this run knows of a shard.
    pub(crate) fn view(&mut self, shard: &Arc<str>) -> &mut View {
        self.changed.insert(shard.clone());
        self.views.entry(shard.clone()).or_default()
    }

    /// What this run knows of a shard, if it is one of the stream.
    pub(crate) fn seen_of(&self, shard: &str) -> Option<&View> {
        self.views.get(shard)
    }

    /// The shards that may be taken, and those that this run has, as they were when that was settled.
    pub(crate) fn candidates(&self) -> Vec<Candidate<'_>> {
        let shards = self.marks.open().union(&self.ours).inspect(|_| visit());
        let views = shards.filter_map(|shard| Some((shard, self.views.get(shard)?)));
        let left_alone = |shard: &Arc<str>, view: &View| {
            view.ours == Involvement::No
                && (self.odd.contains_key(shard) || self.may_have_reopened_parent(shard))
        };
        views
            .filter(|(shard, view)| !left_alone(shard, view))
            .map(|(shard, view)| Candidate { shard, view })
            .collect()
    }

    /// What the shard inherits from its ancestors.
    pub(crate) fn inherited(&self, shard: &str) -> Inherited {
        self.lineage.inherited(shard, &self.seen(Timestamp::default()))
    }

    /// Whether the shard is younger than the oldest records that the stream still has.
    pub(crate) fn is_young(&self, shard: &str, now: Timestamp) -> bool {
        self.lineage.is_young(shard, &self.seen(now))
    }

    /// The partition keys that are parked: a shard that is begun takes those of its parents over, since
    /// its keys were theirs.
    pub(crate) fn parked(&self, shard: &str, row: &Row) -> BTreeSet<String> {
        let parents = self.lineage.listing(shard).into_iter().flat_map(Shard::parents);
        let is_begun = !row.inherits_parked();
        let of_parents =
            parents.filter(|_| !is_begun).filter_map(|parent| self.views.get(parent)?.row());
        of_parents.chain([row]).flat_map(|row| row.parked.iter().flatten().cloned()).collect()
    }

    /// Which records the shard takes, if the listing told.
    pub(crate) fn hash_range(&self, shard: &str) -> Option<HashRange> {
        self.lineage.listing(shard)?.hash_range
    }

    /// Whether the listing shows that the shard takes no more records.
    pub(crate) fn is_closed(&self, shard: &str) -> bool {
        self.lineage.listing(shard).is_some_and(|shard| shard.closed)
    }

    /// Rows that make no sense, with what is wrong, of shards that are there to be read.
    pub(crate) fn odd(&self) -> impl Iterator<Item = (&Arc<str>, &Problem)> {
        self.odd.iter().filter(|(shard, _)| self.lineage.is_known(shard))
    }

    /// Shards that hold their children up though listings lack them, and what to do about it.
    pub(crate) fn missed(&self) -> impl Iterator<Item = (Arc<str>, Problem)> {
        let missed = |shard| (shard, Problem::new(Cause::ParentMissing, UNLISTED));
        self.marks.unlisted().into_iter().map(missed)
    }

    /// Shards to be read that somebody has failed on, and that nobody has tried since.
    pub(crate) fn failed(&self, now: Timestamp) -> impl Iterator<Item = (&Arc<str>, Problem)> {
        self.marks.open().iter().filter_map(move |shard| {
            let why = &self.views.get(shard)?.failed_with(now)?.why;
            let text = format!("a run has failed on it, and nobody has tried it again yet: {why}");
            Some((shard, Problem::new(Cause::FailedBefore, text)))
        })
    }

    /// Listed shards that are not done, and that somebody could read: a child that waits for its parent
    /// is nobody's.
    pub(crate) fn unfinished(&self) -> Vec<Arc<str>> {
        self.marks.open().iter().cloned().collect()
    }

    /// Whether the read had an end, and all of it is done.
    pub(crate) fn is_over(&self) -> bool {
        let has_odd = self.odd.keys().any(|shard| self.lineage.is_listed(shard));
        self.until.is_some() && !has_odd && self.marks.is_all_read()
    }

    /// Shards with which this run has this to do.
    pub(crate) fn shards_that_are(&self, ours: &Involvement) -> Vec<Arc<str>> {
        let matching = self.views.iter().filter(|(_, view)| view.ours == *ours);
        matching.map(|(shard, _)| shard.clone()).collect()
    }

    /// How many shards are listed.
    pub(crate) fn listed(&self) -> usize {
        self.lineage.listed().count()
    }

    /// How much it remembers.
    pub(crate) fn len(&self) -> usize {
        let warned = self.lost_parents.len() + self.presumed_done.len() + self.unlisted.len();
        let odd = self.odd.len() + self.unchecked_parents.len() + self.maybe_reopened.len();
        self.lineage.len() + self.views.len() + odd + warned
    }

    /// Whether the shard is one of the stream, as far as listings tell.
    pub(crate) fn is_known(&self, shard: &str) -> bool {
        self.lineage.is_known(shard)
    }

    /// Whether others read the shard, or have done all of it, as far as its row was seen.
    pub(crate) fn is_others(&self, shard: &str, now: Timestamp, me: &OwnerId) -> bool {
        let is_read = |row: &Row| row.is_live(now) && !row.is_owned_by(me);
        self.seen_of(shard).and_then(View::row).is_some_and(|row| is_read(row) || self.is_done(row))
    }
}

/// A row, or why it makes no sense.
type RowSeen = Result<Option<Row>, StoreError>;

/// What a look showed.
#[derive(Debug)]
pub(crate) struct Looked {
    at: Timestamp,
    rows: Vec<(Arc<str>, RowSeen)>,
    /// Why it showed no row at all.
    pub(crate) failed: Option<StoreError>,
}

/// Looks at these rows. A look that fails for now leaves each of them unread: a table answers with an error for
/// one row too, where nothing else is asked for, and the others are not to wait for that (§unknown-is-not-absent).
///
/// # Errors
/// If it fails for good.
pub(crate) async fn look(context: &Context, shards: &[Arc<str>]) -> Result<Looked, StoreError> {
    let at = context.store.now();
    let keys: Vec<_> = shards.iter().map(|shard| context.shard_key(shard)).collect();
    let read = if keys.is_empty() { Ok(Vec::new()) } else { context.store.rows(&keys).await };
    let (mut rows, failed) = match read {
        Ok(rows) => (rows, None),
        Err(error) if error.is_transient() => (vec![Err(error.clone()); keys.len()], Some(error)),
        Err(error) => return Err(error),
    };
    let unanswered = || {
        let text = "the lease table did not answer for this row";
        Err(StoreError::new(StoreErrorKind::Unavailable, text))
    };
    rows.resize_with(keys.len(), unanswered);
    let rows = shards.iter().cloned().zip(rows).collect();
    Ok(Looked { at, rows, failed })
}
