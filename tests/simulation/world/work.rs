//! The handlers' work on the records, and its invariants.

use leasehold::SequenceNumber;
use leasehold::destination::{FailedBatch, GivenUp};
use leasehold::lease::Checkpoint;

use super::{EDIT_GRACE_MS, EDIT_GRACE_WITH_FAULTS_MS, World};

/// `MaximumRetryAttempts` in the histories that give batches up.
pub const RETRIES: u32 = 1;

impl World {
    /// Records a handler call, and checks `one-owner-at-work`, `in-order`, `parents-first` and
    /// `after-the-checkpoint`.
    ///
    /// With several lanes, order holds only per key.
    pub fn deliver(
        &mut self,
        run: usize,
        owner: &str,
        shard: &str,
        batch: &[SequenceNumber],
        lanes: usize,
    ) {
        let row =
            self.rows.iter().find(|(key, _)| key.as_str().ends_with(shard)).map(|(_, row)| row);
        let held_by = row.and_then(|row| row.owner.as_ref()).map(|owner| owner.as_str().to_owned());
        let stored = row.and_then(|row| row.checkpoint.clone());
        let (now, frozen, has_network_faults) =
            (self.now, self.frozen.clone(), self.has_network_faults);
        let parents_done = self.shards[shard].shard.parents().all(|parent| {
            let state = &self.shards[parent];
            state.reopened || state.shard.closed && state.done.len() == state.records.len()
        });
        let thawed = &self.thawed;
        let excused = |other: &usize, since: u64| {
            frozen.contains(other) || thawed.get(other).is_some_and(|at| since <= *at)
        };
        let state = self.shards.get_mut(shard).unwrap();
        let edited_at = state.edited_at;
        // A frozen run finds out at its first renewal after the thaw.
        let is_recently_edited = |run: &usize| {
            edited_at.is_some_and(|at| {
                let was_frozen = thawed.get(run).is_some_and(|thawed| *thawed >= at);
                let slow = has_network_faults || was_frozen;
                now < at + if slow { EDIT_GRACE_WITH_FAULTS_MS } else { EDIT_GRACE_MS }
            })
        };
        let was_edited = is_recently_edited(&run);
        let mut problems = Vec::new();
        if held_by.as_deref().is_some_and(|held_by| held_by != owner) && !was_edited {
            problems.push(("one-owner-at-work", format!("{held_by:?} holds it")));
        }
        let others = state.at_work.iter().filter(|(other, (since, _))| {
            **other != run && !excused(other, *since) && !was_edited && !is_recently_edited(other)
        });
        for (other, _) in others {
            problems.push(("one-owner-at-work", format!("run {other} is working")));
        }
        let first = state.records.partition_point(|record| record.sequence < batch[0]);
        let mut newest = first;
        for sequence in batch {
            let index = state.records.partition_point(|record| record.sequence < *sequence);
            newest = newest.max(index + 1);
            *state.tries.entry(index).or_default() += 1;
            let key = state.records[index].partition_key.clone().unwrap_or_default();
            let handed_over = state.delivered_of_key.entry(key).or_default();
            let rank = state.ranks[index];
            if rank > *handed_over {
                problems.push((
                    "in-order",
                    format!("{index}, number {rank} of its key, overtook others"),
                ));
            }
            *handed_over = (*handed_over).max(rank + 1);
        }
        if lanes == 1 && first > state.delivered {
            problems.push(("in-order", format!("{first} before {}", state.delivered)));
        }
        if newest > state.delivered && !parents_done {
            problems.push(("parents-first", "a parent is not done".to_owned()));
        }
        let at = Checkpoint::At(batch[0].clone());
        let known = held_by.as_deref() == Some(owner) && !was_edited;
        if known && stored.is_some_and(|stored| at <= stored) {
            problems.push(("after-the-checkpoint", format!("{first} is done and stored")));
        }
        state.delivered = state.delivered.max(newest);
        state.at_work.entry(run).or_insert((now, 0)).1 += 1;
        for (invariant, text) in problems {
            self.violated(invariant, format!("run {run} ({owner}), {shard}: {text}"));
        }
    }

    /// Records that a call was rejected before any work on these records.
    pub fn refused(&mut self, shard: &str, numbers: &[SequenceNumber]) {
        let Some(state) = self.shards.get_mut(shard) else { return };
        for sequence in numbers {
            let index = state.records.partition_point(|record| record.sequence < *sequence);
            *state.tries.entry(index).or_default() -= 1;
        }
    }

    /// Records the end of a handler call, and its finished records.
    pub fn handled(&mut self, run: usize, shard: &str, done: &[SequenceNumber]) {
        let Some(state) = self.shards.get_mut(shard) else { return };
        if let Some((_, calls)) = state.at_work.get_mut(&run) {
            *calls -= 1;
            if *calls == 0 {
                state.at_work.remove(&run);
            }
        }
        self.done(shard, done);
    }

    /// Checks `given-up-by-the-policy` for a batch that is about to be given up.
    ///
    /// After a take-over, an attempt is recorded before it is made. So each owner that did not
    /// release the shard may have counted one attempt that never happened.
    pub fn check_given_up(&mut self, batch: &FailedBatch, has_retry_limit: bool) {
        let state = &self.shards[&*batch.shard];
        let index = |sequence: &SequenceNumber| {
            state.records.partition_point(|record| record.sequence < *sequence)
        };
        let least = batch
            .records
            .iter()
            .map(|record| state.tries.get(&index(&record.sequence)).copied().unwrap_or_default())
            .min()
            .unwrap_or_default();
        let reported = (batch.reason, batch.attempts);
        let is_allowed = match (batch.reason, &*batch.records) {
            (GivenUp::RecordInvalid, [record]) => self.workload.is_invalid(record) && least > 0,
            (GivenUp::RetryAttemptsExhausted, _) => {
                has_retry_limit && batch.attempts > RETRIES && least + state.left > RETRIES
            }
            _ => false,
        };
        self.log(format!("{} gives up: {reported:?}", batch.shard));
        if !is_allowed {
            let text = format!("{}: {reported:?}, a record was tried {least} times", batch.shard);
            self.violated("given-up-by-the-policy", text);
        }
    }

    /// Marks records as done because the destination has them.
    pub fn given_up(&mut self, shard: &str, numbers: &[SequenceNumber]) {
        let state = self.shards.get_mut(shard).unwrap();
        for sequence in numbers {
            let index = state.records.partition_point(|record| record.sequence < *sequence);
            let key = state.records[index].partition_key.clone().unwrap_or_default();
            let handed_over = state.delivered_of_key.entry(key).or_default();
            *handed_over = (*handed_over).max(state.ranks[index] + 1);
            state.delivered = state.delivered.max(index + 1);
        }
        self.done(shard, numbers);
    }

    fn done(&mut self, shard: &str, done: &[SequenceNumber]) {
        let Some(state) = self.shards.get_mut(shard) else { return };
        for sequence in done {
            state.done.insert(state.records.partition_point(|record| record.sequence < *sequence));
        }
    }

    /// Ends all calls of a killed run.
    pub fn killed(&mut self, run: usize) {
        for state in self.shards.values_mut() {
            state.at_work.remove(&run);
        }
    }

    /// Checks `nothing-lost` and `released-in-the-end` after the final run.
    pub fn check_end(&mut self) {
        let mut problems = Vec::new();
        for (shard, state) in &self.shards {
            if state.done.len() != state.records.len() {
                let (done, all) = (state.done.len(), state.records.len());
                problems.push(("nothing-lost", format!("{shard}: {done} of {all} done")));
            }
        }
        for (key, row) in &self.rows {
            // A finished row may keep a crashed owner, since no run needs to acquire it.
            if let Some(owner) = row.owner.as_ref().filter(|_| !row.is_finished()) {
                problems.push(("released-in-the-end", format!("{key} is held by {owner}")));
            }
        }
        for (invariant, text) in problems {
            self.violated(invariant, text);
        }
    }
}
