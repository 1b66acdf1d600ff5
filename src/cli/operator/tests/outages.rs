//! Random weeks of a table's stream, whose shards expire during outages and pauses (§gap-is-wanted).
//!
//! Every change that was wanted and has expired unread must be reported. No gap may be reported unless the reader was
//! away for longer than the retention, because only then can nothing tell.

use std::collections::BTreeSet;

use super::*;
use crate::record::position::OnGap;

const HOUR: Duration = Duration::from_secs(3_600);

/// The lengths of outages and pauses, in hours.
const ABSENCES: [u32; 9] = [1, 1, 3, 5, 20, 23, 25, 29, 60];

const SIGHTS: [&str; 7] = [
    "continued after a loss",
    "failed again",
    "accepted a loss",
    "a reset shard expired",
    "lost after a reset to the horizon",
    "a gap where nothing can tell",
    "a shard expired behind the reader",
];

struct Put {
    arrived_at: Timestamp,
    /// Whether it is wanted, and has been neither handled nor reported as lost.
    is_owed: bool,
}

struct Week {
    site: Site,
    rng: fastrand::Rng,
    subscription: Subscription,
    open: Vec<String>,
    /// The closed shards that have not expired, each with the time of its end.
    closed: Vec<(String, Timestamp)>,
    puts: Vec<Put>,
    /// The reader has had every wanted change up to this time.
    done_to: Timestamp,
    is_reset_to_horizon: bool,
    sights: BTreeSet<&'static str>,
}

impl Week {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let site = Site::named("dynamodb:orders", rng.usize(1..=2));
        site.stream.retain(DAY, rng.bool());
        let subscription = Subscription::new("dynamodb:orders")
            .start_at(if rng.bool() { Position::Latest } else { Position::TrimHorizon })
            .on_gap(if rng.bool() { OnGap::Fail } else { OnGap::Continue });
        Self {
            open: site.stream.shards(),
            done_to: site.clock.wall(),
            site,
            rng,
            subscription,
            closed: Vec::new(),
            puts: Vec::new(),
            is_reset_to_horizon: false,
            sights: BTreeSet::new(),
        }
    }

    fn now(&self) -> Timestamp {
        self.site.clock.wall()
    }

    fn horizon(&self) -> Timestamp {
        self.now() - DAY
    }

    fn see(&mut self, sight: &'static str, is_seen: bool) {
        self.sights.extend(is_seen.then_some(sight));
    }

    /// Lets some hours pass, and returns whether a shard expired. Changes are made at half past, far from any run.
    async fn be_away(&mut self) -> bool {
        let is_busy = self.rng.u8(..4) > 0;
        let mut has_expired = false;
        for _ in 0..self.rng.choice(ABSENCES).unwrap() {
            sleep(HOUR / 2).await;
            let now = self.now();
            for shard in &mut self.open {
                if is_busy && self.rng.u8(..3) == 0 {
                    self.site.stream.put(shard, "key", self.puts.len().to_string()).unwrap();
                    self.puts.push(Put { arrived_at: now, is_owed: true });
                }
                if self.rng.u8(..4) == 0 {
                    let child = self.site.stream.roll_over(shard);
                    self.closed.push((std::mem::replace(shard, child), now));
                }
            }
            sleep(HOUR / 2).await;
            let horizon = self.horizon();
            for (shard, _) in self.closed.extract_if(.., |(_, ended)| *ended < horizon) {
                self.site.stream.forget(&shard);
                has_expired = true;
            }
        }
        has_expired
    }

    fn want_from(&mut self, time: Timestamp) {
        self.puts.iter_mut().for_each(|put| put.is_owed = put.arrived_at >= time);
        self.done_to = time;
    }

    fn has_loss(&self) -> bool {
        self.puts.iter().any(|put| put.is_owed && put.arrived_at < self.horizon())
    }

    /// Returns the number of gaps, or the error.
    async fn run(&mut self) -> Result<u64, String> {
        let handled = Arc::new(Mutex::new(Vec::<usize>::new()));
        let seen = handled.clone();
        let handler = move |batch: Batch| {
            let number = |data: &[u8]| str::from_utf8(data).unwrap().parse::<usize>().unwrap();
            seen.lock().unwrap().extend(batch.iter().map(|record| number(&record.data)));
            std::future::ready(())
        };
        let broker = Broker::new(self.site.stream.clone(), TableLink::to(&self.site.table))
            .clock(self.site.clock.clone())
            .subscribe(self.subscription.clone(), handler);
        let run = Run::lasting(secs(100)).stop_when_caught_up(true).seed(self.rng.u64(..));
        let result = broker.run(run).await;
        handled.lock().unwrap().iter().for_each(|&number| self.puts[number].is_owed = false);
        result.map(|summary| summary.gaps).map_err(|error| error.to_string())
    }

    async fn reset(&self, shards: &[String], to: Position) {
        let context = &self.site.context;
        let survey = self.site.survey().await;
        let to = ResetTo::Position(to);
        let plan = super::super::reset::plan(context, &survey, shards, &to).await.unwrap();
        moves::apply(context, &survey, &plan.moves, finished(&plan.left_finished)).await.unwrap();
    }

    /// Runs until all is read. If a run fails, the operator follows its advice, at once or after more time.
    async fn catch_up(&mut self) {
        let mut result = self.run().await;
        if result.is_err() && self.rng.bool() {
            self.be_away().await;
            result = self.run().await;
            assert!(result.is_err() || !self.has_loss(), "a run went on by itself");
            self.see("failed again", result.is_err());
        }
        let has_loss = self.has_loss();
        let may_have_loss = self.done_to < self.horizon();
        let is_reported = result != Ok(0);
        assert!(is_reported || !has_loss, "a gap was missed");
        assert!(may_have_loss || !is_reported, "a false gap: {result:?}");
        let fails = self.subscription.read.on_gap == OnGap::Fail;
        assert!(result.is_err() || !(fails && has_loss), "a run went past a gap");
        // §gap-is-stored
        let is_stored = self.site.context.clear_gap().await.unwrap().is_some();
        assert!(is_stored || fails || !has_loss, "a loss was not stored");
        assert!(may_have_loss || !is_stored, "a false gap was stored");
        self.see("continued after a loss", has_loss && !fails);
        self.see("a gap where nothing can tell", is_reported && !has_loss);
        self.see("lost after a reset to the horizon", has_loss && self.is_reset_to_horizon);
        if let Err(error) = result {
            let command = error.split_once("reset --shard ").expect(&error).1;
            let shards = command.split(' ').next().unwrap().split(',').map(str::to_owned);
            self.reset(&shards.collect::<Vec<_>>(), Position::TrimHorizon).await;
            assert_eq!(self.run().await, Ok(0));
            self.see("accepted a loss", true);
        }
        let horizon = self.horizon();
        assert!(self.puts.iter().all(|put| !put.is_owed || put.arrived_at < horizon));
        self.want_from(self.now());
        self.is_reset_to_horizon = false;
    }

    /// Resets all shards, and leaves the stream unread for a while.
    async fn reset_and_pause(&mut self) {
        self.is_reset_to_horizon = self.rng.bool();
        let time = self.now() - HOUR * if self.rng.bool() { 1 } else { 23 };
        let (to, from) = match self.is_reset_to_horizon {
            true => (Position::TrimHorizon, self.now()),
            false => (Position::AtTimestamp(time), time),
        };
        self.reset(&[], to).await;
        self.want_from(from);
        let has_expired = self.be_away().await;
        self.see("a reset shard expired", has_expired && self.done_to > self.horizon());
    }

    async fn play(mut self) -> BTreeSet<&'static str> {
        self.be_away().await;
        self.want_from(self.now());
        self.catch_up().await;
        for _ in 0..4 {
            let has_expired = self.be_away().await;
            self.see(
                "a shard expired behind the reader",
                has_expired && self.done_to > self.horizon(),
            );
            if self.rng.u8(..3) == 0 {
                self.reset_and_pause().await;
            }
            self.catch_up().await;
        }
        self.sights
    }
}

#[test]
fn no_history_of_outages_misses_a_gap_or_invents_one() {
    play_seeds(&SIGHTS, |seed| async move { Week::new(seed).play().await });
}
