//! What comes instead of Kinesis's replies: pages that are thin, cut, old or out of order, listings that
//! lack a shard or come late, descriptions that leave things out.
//!
//! What nobody could tell from the truth does not come: as many words in a row that a closed shard has ended as
//! a reader takes for the end; a shard that a run's listings lack twice; and, where a run is only to catch up, two
//! words in a row that nothing is left.

use std::collections::{BTreeMap, BTreeSet};

use leasehold::lease::Checkpoint;
use leasehold::stream::{Page, Shard, StreamDescription};

use super::World;

/// How long a listing may lag behind a reshard.
const LATE_MS: u64 = 3_000;

/// An old page begins at most so many records before the one that was asked for.
const OLD: usize = 40;

/// So many replies in a row with nothing new and no iterator are the end of a closed shard.
const AN_END: u8 = 3;

/// What comes instead of the replies to a run.
#[derive(Clone, Copy, Debug)]
pub struct Oddity {
    /// How many replies are odd, in percent.
    pub odd: u32,
    /// Whether the service names no children at a shard's end, as older stand-ins do not.
    pub childless: bool,
    /// Whether the run ends where two replies say that nothing is left, and one listing shows no shard.
    pub believes: bool,
}

/// What a run was told, as far as it bears on what may come next.
#[derive(Default)]
pub(super) struct Seen {
    pages: BTreeMap<String, SeenOfShard>,
    /// Shards that a listing has shown, and those that one has lacked.
    listed: BTreeSet<String>,
    lacked: BTreeSet<String>,
}

/// What a run was told of a shard.
#[derive(Clone, Copy, Default)]
struct SeenOfShard {
    /// How many of its first records lie before the run's position, or were told.
    known: usize,
    /// How many replies in a row have had nothing new and no iterator, since it was closed.
    ends: u8,
    /// Whether the last reply said that nothing is left, and that the shard goes on.
    is_empty: bool,
}

/// Whether a page says that nothing is left, and that the shard goes on.
fn is_empty(page: &Page) -> bool {
    page.records.is_empty() && page.next.is_some() && page.behind_ms == Some(0)
}

impl World {
    fn is_odd(&mut self, oddity: Oddity) -> bool {
        self.rng.u32(0..100) < oddity.odd
    }

    /// What a run gets instead of the page that it has asked for with this iterator.
    pub fn odd_page(&mut self, run: usize, iterator: &str, page: Page, oddity: Oddity) -> Page {
        let (shard, index) = iterator.split_once('/').unwrap();
        let mut reply = page.clone();
        if self.is_odd(oddity) {
            reply = self.odd_reply(iterator, page.clone());
            let before = self.seen(run).pages.get(shard).copied().unwrap_or_default();
            if oddity.believes && before.is_empty && is_empty(&reply) && !is_empty(&page) {
                reply = page.clone();
            }
        }
        reply.has_children &= !oddity.childless;
        let state = &self.shards[shard];
        let is_closed = state.shard.closed;
        // An iterator that an earlier run has left may lie before the checkpoint.
        let stored = match &state.checkpoint {
            Some(Checkpoint::At(at)) => state.records.partition_point(|r| r.sequence <= *at),
            _ => 0,
        };
        let count = |page: &Page| {
            let newest = page.records.iter().map(|record| &record.sequence).max();
            newest.map_or(0, |newest| state.records.partition_point(|r| r.sequence <= *newest))
        };
        let (counted, truly_counted) = (count(&reply), count(&page));
        let is_lie = reply.next.is_none() && (page.next.is_some() || counted < truly_counted);
        let before = self.seen(run).pages.get(shard).copied().unwrap_or_default();
        let known = before.known.max(stored).max(index.parse().unwrap());
        let before = SeenOfShard { known, ..before };
        let mut after = before.after(&reply, counted, is_closed);
        if is_closed && is_lie && after.ends >= AN_END {
            reply = page;
            reply.has_children &= !oddity.childless;
            after = before.after(&reply, truly_counted, is_closed);
        }
        self.seen(run).pages.insert(shard.to_owned(), after);
        reply
    }

    fn seen(&mut self, run: usize) -> &mut Seen {
        self.seen.entry(run).or_default()
    }

    fn odd_reply(&mut self, iterator: &str, mut page: Page) -> Page {
        let same = Some(iterator.to_owned());
        match self.rng.u32(0..12) {
            // `{}`.
            0 => Page::default(),
            // No records, no iterator, no lag.
            1 => Page { behind_ms: Some(0), ..Page::default() },
            // All of it but the iterator.
            2 => Page { next: None, has_children: false, ..page },
            3 => Page { next: None, has_children: false, behind_ms: Some(0), ..page },
            // Some of its records, and no iterator.
            4 => {
                let most = self.rng.usize(0..=page.records.len());
                page.records.truncate(most);
                Page { next: None, has_children: false, ..page }
            }
            5 => Page { has_children: false, ..page },
            6 => Page { behind_ms: None, server_time: None, ..page },
            // No records, and a lag.
            7 => Page { next: same, behind_ms: Some(9), ..Page::default() },
            8 => Page { next: same, behind_ms: Some(0), ..Page::default() },
            // The records, and the iterator that was asked with.
            9 => Page { next: same, has_children: false, ..page },
            // The records in any order, one of them twice.
            10 => {
                let again = page.records.first().cloned();
                page.records.extend(again);
                self.rng.shuffle(&mut page.records);
                page
            }
            // A page from before, or the one before again.
            _ => {
                let (shard, index) = iterator.split_once('/').unwrap_or_default();
                let index = index.parse::<usize>().unwrap_or_default();
                let back = self.rng.usize(0..=OLD);
                self.page(&format!("{shard}/{}", index.saturating_sub(back)))
            }
        }
    }

    /// What a run gets instead of these shards.
    pub fn odd_list(&mut self, run: usize, shards: Vec<Shard>, oddity: Oddity) -> Vec<Shard> {
        let mut reply = shards;
        if self.is_odd(oddity) {
            match self.rng.u32(0..3) {
                0 => self.lack(run, &mut reply, usize::MAX, oddity.believes),
                1 => self.lack(run, &mut reply, 1, oddity.believes),
                _ => self.come_late(run, &mut reply),
            }
        }
        let ids = reply.iter().map(|shard| shard.id.clone());
        self.seen(run).listed.extend(ids);
        reply
    }

    /// Leaves shards out that no listing of the run has lacked so far. One that has no children, or whose
    /// children have begun before it was put back from its end, would not be missed by a run that ends with
    /// what its first listing shows.
    fn lack(&mut self, run: usize, shards: &mut Vec<Shard>, most: usize, believes: bool) {
        let parents: BTreeSet<_> =
            shards.iter().flat_map(Shard::parents).map(str::to_owned).collect();
        let (lacked, states) = (&self.seen.entry(run).or_default().lacked, &self.shards);
        let is_missed = |shard: &Shard| parents.contains(&shard.id) && !states[&shard.id].reopened;
        let may_lack =
            |shard: &&Shard| !lacked.contains(&shard.id) && (!believes || is_missed(shard));
        let mut lacking: Vec<_> =
            shards.iter().filter(may_lack).map(|shard| shard.id.clone()).collect();
        self.rng.shuffle(&mut lacking);
        lacking.truncate(most);
        shards.retain(|shard| !lacking.contains(&shard.id));
        self.seen(run).lacked.extend(lacking);
    }

    /// Shows the shards as they were before the last reshards. What a run has seen does not go away.
    fn come_late(&mut self, run: usize, shards: &mut Vec<Shard>) {
        let now = self.now;
        let is_news = |at: u64| at > 0 && now < at + LATE_MS;
        let listed = &self.seen.entry(run).or_default().listed;
        let states = &self.shards;
        shards.retain(|shard| listed.contains(&shard.id) || !is_news(states[&shard.id].made_at));
        for shard in shards {
            shard.closed &= !is_news(states[&shard.id].closed_at);
        }
    }

    /// What a run gets instead of this description.
    pub fn odd_description(
        &mut self,
        reply: StreamDescription,
        oddity: Oddity,
    ) -> StreamDescription {
        if !self.is_odd(oddity) {
            return reply;
        }
        let mut knows = || self.rng.bool();
        StreamDescription {
            arn: if knows() { reply.arn } else { String::new() },
            created_at: reply.created_at.filter(|_| knows()),
            server_time: reply.server_time.filter(|_| knows()),
            retention: None,
            largest_record: None,
        }
    }
}

impl SeenOfShard {
    /// Behind this page, which ends with the shard's `count`th record.
    fn after(self, page: &Page, count: usize, is_closed: bool) -> Self {
        let is_word = is_closed && page.next.is_none() && count <= self.known;
        Self {
            known: self.known.max(count),
            ends: if is_word { self.ends.saturating_add(1) } else { 0 },
            is_empty: is_empty(page),
        }
    }
}
