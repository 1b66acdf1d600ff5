//! The coordinator of one stream in one run: looks, takes, starts workers, and knows when to leave.

mod claims;
mod log;
mod patience;
mod review;
mod spells;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Instrument;

use self::claims::ClaimResult;
use self::spells::Life;
use super::account::Account;
use super::company::Membership;
use super::knowledge::{Knowledge, look};
use super::lineage::Doubt;
use super::listing::Listing;
use super::opening::{list, open};
use super::pause::is_paused;
use super::plan::{Denials, Involvement, LookScope, Step};
use super::take::{TakeAnswer, TakeResult, take};
use super::trouble::{Trouble, of_rows, of_the_table, persist};
use crate::engine::capacity::LeaseCount;
use crate::engine::context::Context;
use crate::engine::reader::opened::OpenStream;
use crate::engine::reader::start::{Terms, begin};
use crate::engine::renewal::keeper::ClaimSeen;
use crate::engine::worker::{Control, ShardReport, Worker};
use crate::error::problem::{Cause, Problem};
use crate::lease::{Acquire, FAILED_AGAIN, OwnerId, StoreError, StoreErrorKind, Taken};
use crate::panics::catch_panic;
use crate::spans;
use crate::stream::{Consumer, Shard};
use crate::summary::{Outcome, Reason};
use crate::time::Moment;

/// A take that failed is tried again after this long.
const TAKE_AGAIN: Duration = Duration::from_secs(1);
/// Where children wait for a parent's row that could not be read, it is looked for this often.
const PARENT_AGAIN: Duration = Duration::from_secs(1);
/// The stream is asked again after this long where it has more than it told.
const SOON: Duration = Duration::from_secs(10);
/// Longer than any wait that is known.
const UNKNOWN: Duration = Duration::from_secs(3600);

/// What comes of work for the whole stream, which may panic. A lease store that does has an error of its own.
async fn guarded<T>(
    context: &Context,
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let stream = &context.stream;
    let whose = format!("leasehold itself, the source or a clock, at work on the stream {stream},");
    catch_panic(whose, work).await?
}

/// The coordinator of one stream.
pub(crate) struct Coordinator {
    life: Life,
    /// The work as long as the stream is read without a break.
    context: Arc<Context>,
    stream: Arc<dyn Consumer>,
    knowledge: Knowledge,
    account: Account,
    opened: OpenStream,
    /// When this run began; when it last looked at all rows; when it last saw, made or granted a claim; when
    /// it last looked at those that are finished.
    started: Instant,
    looked: Instant,
    moved: Instant,
    reviewed: Instant,
    /// Whether nothing was done since the last look at all rows.
    fresh: bool,
    /// Other owners, and when they were last seen.
    known: BTreeMap<OwnerId, Instant>,
    /// Those that the last look at all rows showed, and since when it is the same.
    owners: (BTreeSet<OwnerId>, Instant),
    /// Claims of others that are to be answered, and what became of this run's own.
    asked: Vec<ClaimSeen>,
    denials: Denials,
    listing: Listing,
    /// The listing that is under way: looks and takes do not wait for it.
    listings: JoinSet<Result<Vec<Shard>, Problem>>,
    has_listed: bool,
    /// What keeps the whole stream from being read, for good as far as this run goes.
    fatal: Option<Problem>,
    /// What is to be taken as soon as there is room for it, and when the next plan may be made.
    wanted: std::vec::IntoIter<Arc<str>>,
    rested: Instant,
    takes: JoinSet<TakeResult>,
    claims: JoinSet<ClaimResult>,
    workers: JoinSet<ShardReport>,
    controls: BTreeMap<Arc<str>, Control>,
    leases: LeaseCount,
    claims_seen: (mpsc::UnboundedSender<ClaimSeen>, mpsc::UnboundedReceiver<ClaimSeen>),
    trouble: Arc<Trouble>,
    /// Looks that fail: told as it happens, and no error of the run's. What is, is a row that stays unread.
    looks: Trouble,
    rng: fastrand::Rng,
}

impl Coordinator {
    /// The coordinator of a stream that has this place among those that the run reads.
    pub(crate) fn new(context: Arc<Context>, membership: Membership) -> Self {
        Self::of(Life::new(context, membership))
    }

    fn of(life: Life) -> Self {
        let (now, context) = (Instant::now(), life.spell());
        let (name, pages, run) = (&context.stream, &context.read.pages, &context.run);
        let ticks = context.capacity.ticks();
        Self {
            life,
            stream: context.source.consumer(name, pages, run.total, run.stop_when_caught_up, ticks),
            knowledge: Knowledge::of_a_read_until(
                context.read.window(),
                Doubt::of_a_run(context.run.total),
            ),
            account: Account::new(context.stream.name()),
            opened: OpenStream::default(),
            started: now,
            looked: now,
            moved: now,
            reviewed: now,
            fresh: false,
            known: BTreeMap::new(),
            owners: (BTreeSet::new(), now),
            asked: Vec::new(),
            denials: Denials::default(),
            listing: Listing::new(now),
            listings: JoinSet::new(),
            has_listed: false,
            fatal: None,
            wanted: Vec::new().into_iter(),
            rested: now,
            takes: JoinSet::new(),
            claims: JoinSet::new(),
            workers: JoinSet::new(),
            controls: BTreeMap::new(),
            leases: LeaseCount::new(&context.capacity),
            claims_seen: mpsc::unbounded_channel(),
            trouble: Arc::new(Trouble::new()),
            looks: Trouble::new(),
            rng: fastrand::Rng::with_seed(context.run.seed),
            context,
        }
    }

    /// May be dropped at any await: takes and workers are tasks, which are joined in the end.
    async fn read(&mut self) -> Result<Reason, Problem> {
        let (context, trouble) = (self.context.clone(), self.trouble.clone());
        self.opened = self.beside(open(&context, &trouble)).await?;
        while !self.has_listed {
            self.list_if_due();
            self.event().await;
            self.check()?;
        }
        // Nobody takes a lease on a stream that is paused already.
        let waiting = of_the_table("GetItem", &context.stream_key());
        let reading = persist(&trouble, &waiting, || is_paused(&context), StoreError::is_transient);
        if self.beside(reading).await? {
            return Ok(Reason::Paused);
        }
        self.look(&LookScope::All).await?;
        self.trouble.opened();
        self.life.opened();
        loop {
            self.check()?;
            // What this run has to do with other streams matters to a relay alone.
            let (news, relays) = (self.life.membership.news(), self.context.run.relay.is_some());
            let now = self.context.store.now();
            self.knowledge.settle(now);
            let parents = self.knowledge.unseen_parents(now);
            if !parents.is_empty() {
                self.look(&LookScope::Rows(parents)).await?;
            }
            if !self.asked.is_empty() {
                self.look(&LookScope::All).await?;
                self.answer();
            }
            let list_at = self.list_if_due();
            if self.is_over() {
                return Ok(Reason::Finished);
            }
            let (wait, what) = match self.act() {
                Step::Leave if !self.expects_shards() => {
                    return Ok(self.account.reason_to_leave());
                }
                Step::Leave | Step::Wait => (UNKNOWN, None),
                Step::Look(at, what) => (at.since(self.context.store.now()), Some(what)),
            };
            let (waits, review_at) = (self.knowledge.waits_for_a_parent(), self.review_at());
            tokio::select! {
                biased;
                () = self.events() => continue,
                () = sleep_until(list_at) => continue,
                () = news, if relays => continue,
                () = sleep(PARENT_AGAIN), if waits => continue,
                () = sleep_until(review_at) => {
                    self.review().await?;
                    continue;
                }
                () = sleep(wait) => {}
            }
            if let Some(what) = what {
                self.look(&what).await?;
            }
        }
    }

    /// Whether it holds all that it may.
    fn is_full(&self) -> bool {
        self.max_shards().is_some_and(|most| self.controls.len() >= most)
    }

    /// The most shards that it may hold: as set, and no more than the CPU quota can renew.
    fn max_shards(&self) -> Option<usize> {
        self.context.run.max_shards.map(usize::from).into_iter().chain(self.leases.limit()).min()
    }

    fn count_leases(&mut self) {
        self.leases.set(self.workers.len() + self.takes.len());
    }

    /// Whether all is done that the subscription wants, for ever.
    fn is_over(&self) -> bool {
        let idle = self.workers.is_empty() && self.takes.is_empty();
        let over = idle && self.knowledge.is_over();
        if over {
            let until = self.context.read.until.unwrap_or_default();
            tracing::info!(%until, "all that arrived before this time is done");
        }
        over
    }

    fn terms(&self, shard: &str) -> Terms {
        let read = &self.context.read;
        let now = self.context.store.now();
        Terms {
            start_at: read.start_at,
            until: read.until,
            deaggregate: self.context.deaggregate,
            opened_at: self.opened.at,
            created_at: self.opened.created_at(),
            retention: self.opened.retention(),
            is_young: self.knowledge.is_young(shard, now),
            now: self.opened.now(now),
        }
    }

    /// Waits for something that a task has to tell, and takes note of it.
    async fn event(&mut self) {
        tokio::select! {
            biased;
            Some(Ok(taken)) = self.takes.join_next() => self.taken(taken),
            Some(Ok(report)) = self.workers.join_next() => self.ended(report),
            Some(Ok(claimed)) = self.claims.join_next() => self.claimed(claimed),
            Some(Ok(listed)) = self.listings.join_next() => self.listed(listed),
            Some(seen) = self.claims_seen.1.recv() => self.is_asked(seen),
        }
        self.count_leases();
        self.life.membership.works(!self.workers.is_empty());
    }

    /// Waits for a call, and takes note of what happens meanwhile: a lease that was just taken must
    /// not wait for a worker because the service is slow to answer something else.
    async fn beside<T>(&mut self, call: impl Future<Output = T>) -> T {
        tokio::pin!(call);
        loop {
            tokio::select! {
                biased;
                () = self.event() => {}
                value = &mut call => return value,
            }
        }
    }

    /// Lists the shards, if it is time to. Says when it will be; while a listing is under way, that is
    /// not known.
    fn list_if_due(&mut self) -> Instant {
        let now = Instant::now();
        if !self.listings.is_empty() {
            return now + UNKNOWN;
        }
        let questions = self.knowledge.in_question();
        let mut due = self.listing.due(&questions);
        if self.opened.exceeds_stored_retention() {
            // That is stored with a listing, and short runs have no second one.
            due = due.min(self.listing.sent() + SOON);
        }
        if now < due {
            return due;
        }
        self.listing.send(now, questions, self.rng.f64());
        let (context, trouble) = (self.context.clone(), self.trouble.clone());
        let opened = self.opened.clone();
        let listing = async move { guarded(&context, list(&context, &opened, &trouble)).await };
        self.listings.spawn(listing.in_current_span());
        now + UNKNOWN
    }

    fn listed(&mut self, shards: Result<Vec<Shard>, Problem>) {
        match shards {
            Ok(shards) => {
                tracing::debug!(shards = shards.len(), "listed");
                self.knowledge.list(&self.context, shards, self.listing.sent());
                self.account.keep(|shard| self.knowledge.is_known(shard));
                self.log_size();
            }
            Err(error) => self.fatal = Some(error),
        }
        self.has_listed = true;
    }

    fn check(&mut self) -> Result<(), Problem> {
        self.fatal.take().map_or(Ok(()), Err)
    }

    /// Whether there are shards to come that are not listed yet, or that may not begin yet.
    fn expects_shards(&self) -> bool {
        let questions = self.knowledge.in_question();
        let listed_soon =
            self.listing.expects(&questions) || !(questions.is_empty() || self.listings.is_empty());
        listed_soon || self.knowledge.waits_for_a_parent()
    }

    async fn look(&mut self, what: &LookScope) -> Result<(), Problem> {
        let shards = match what {
            LookScope::All => self.knowledge.worth_a_look(),
            LookScope::Rows(shards) => shards.clone(),
        };
        let context = self.context.clone();
        let waiting = of_rows("BatchGetItem", &format!("rows of stream {}", context.stream));
        self.trouble.waits(&waiting);
        let looking = async { (look(&context, &shards).await, Instant::now()) };
        let (seen, at) = self.beside(looking).await;
        let seen = seen?;
        match &seen.failed {
            None => self.looks.answered(&waiting),
            // What keeps a few rows unread is told with them.
            Some(error) if *what == LookScope::All => self.looks.failed(&waiting, error.clone()),
            Some(_) => {}
        }
        if *what == LookScope::All {
            (self.looked, self.fresh) = (at, seen.failed.is_none());
        }
        self.knowledge.show(&self.context, seen);
        // Now: they may have given it back by the end of this run.
        let (now, me) = (self.context.store.now(), &self.context.owner);
        self.account.pass_on(|shard| self.knowledge.is_others(shard, now, me));
        if *what == LookScope::All && self.fresh {
            let neglected = self.knowledge.neglected(&context.run, self.opened.at, now);
            tracing::debug!(rows = shards.len(), held = self.controls.len(), "looked at all rows");
            context.counters.unread.found(neglected);
        }
        Ok(())
    }

    fn take(&mut self, shard: Arc<str>) {
        // Now: what was known of its parents when this was decided may look otherwise when the reply comes.
        self.knowledge.begins(&shard, self.context.store.now());
        let view = self.knowledge.view(&shard);
        view.takes(&self.context.owner);
        let seen = view.row().cloned();
        self.takes.spawn(take(self.context.clone(), shard, seen).in_current_span());
        self.count_leases();
    }

    /// A take has come back: if it succeeded, a worker starts.
    fn taken(&mut self, TakeResult { shard, result }: TakeResult) {
        let me = &self.context.owner;
        let had_failed = self.account.taken(&shard);
        let problem = match result {
            Ok(TakeAnswer { sent, acquire: Acquire::Taken(mut taken), .. }) => {
                taken.had_expired |= std::mem::take(&mut self.knowledge.view(&shard).from_expired);
                self.start_worker(shard, sent, *taken);
                return self.take_wanted();
            }
            Ok(TakeAnswer { at, acquire: Acquire::Held(row), .. }) => {
                self.context.counters.unread.remove(&shard);
                self.knowledge.saw(&shard, at, row.map(|row| *row), me);
                self.knowledge.view(&shard).ours = Involvement::No;
                return;
            }
            Err(error) => error,
        };
        tracing::warn!(%shard, error = %problem, "could not be taken");
        let store = match problem.cause() {
            Cause::Store(error) => Some(error),
            _ => None,
        };
        if store.is_some_and(|error| error.kind() == StoreErrorKind::Table) {
            // No shard can be taken: better to say so at once than to stay for nothing.
            self.fatal.get_or_insert_with(|| problem.clone());
        }
        let is_transient = store.is_some_and(StoreError::is_transient);
        let again = if is_transient { TAKE_AGAIN } else { FAILED_AGAIN };
        let view = self.knowledge.view(&shard);
        view.ours = Involvement::No;
        view.forget();
        view.retry_at = Some(self.context.store.now() + again);
        // One call that fails when the run is about to end tells nothing of it: another run takes the shard.
        let now = Instant::now();
        let is_late = self.context.run.stop_at.is_some_and(|stop_at| stop_at <= now + again);
        let is_all = had_failed || now <= self.started + again;
        if is_all || !is_late || !is_transient {
            self.account.not_taken(shard, problem);
        }
    }

    fn start_worker(&mut self, shard: Arc<str>, sent: Moment, taken: Taken) {
        let inherited = self.knowledge.inherited(&shard);
        let beginning = begin(&taken.row, inherited, &self.terms(&shard));
        self.context.counters.took(&shard);
        let view = self.knowledge.view(&shard);
        view.ours = Involvement::Held;
        let parked = self.knowledge.parked(&shard, &taken.row);
        let control = Control::new(&self.context.phases.stop);
        self.controls.insert(shard.clone(), control.clone());
        if let Some(beginning) = &beginning {
            let before = self.knowledge.view(&shard).row();
            log::taken(&self.context, &shard, beginning, &taken, before);
        }
        let worker = Worker {
            context: self.context.clone(),
            stream: self.stream.clone(),
            shard: shard.clone(),
            opened: self.opened.clone(),
            hash_range: self.knowledge.hash_range(&shard),
            is_closed: self.knowledge.is_closed(&shard),
            parked,
            taken,
            sent,
            beginning,
            control,
            claims: self.claims_seen.0.clone(),
        };
        let span = spans::shard(&shard);
        let work = async move {
            let report = catch_panic("the work on the shard", worker.work()).await;
            report.unwrap_or_else(|panicked| ShardReport::failed(shard, panicked.into()))
        };
        self.workers.spawn(work.instrument(span));
    }

    /// A worker has ended, with everything that worked on its shard.
    fn ended(&mut self, report: ShardReport) {
        let ShardReport { shard, outcome, row, .. } = &report;
        self.context.counters.ended.add(1);
        self.context.counters.lost.add((*outcome == Outcome::Lost || report.is_gone).into());
        log::ended(&self.context, &report);
        if report.is_of_stream {
            self.fatal = self.fatal.take().or_else(|| report.error.clone());
        }
        let now = self.context.store.now();
        match row {
            Some(row) => self.knowledge.saw(shard, now, Some(row.clone()), &self.context.owner),
            None => self.knowledge.view(shard).forget(),
        }
        self.controls.remove(shard);
        let view = self.knowledge.view(shard);
        view.held_at = Some(now);
        let given = matches!(std::mem::take(&mut view.ours), Involvement::Giving(_));
        match outcome {
            // Whoever deleted it meant something by it: this run writes it no more for a while.
            _ if report.is_gone => view.has_lost_its_row(now),
            // What was mended meanwhile is read again, unless the run is only to catch up or has no time for it.
            Outcome::Failed
                if !given && !self.context.run.stop_when_caught_up && !report.had_no_time =>
            {
                let rests_until = row.as_ref().and_then(|row| row.rests_until(now));
                view.retry_at = rests_until.or(Some(now + FAILED_AGAIN));
            }
            _ if given || report.was_asked => {}
            Outcome::Released | Outcome::Failed if self.context.run.outlasts_others() => {
                view.retry_at = Some(now + FAILED_AGAIN);
            }
            // What was given back unasked is done with for this run: caught up, or out of time.
            Outcome::Released | Outcome::Failed => view.barred = true,
            Outcome::Finished | Outcome::Lost | Outcome::Left => {}
        }
        if given {
            self.moved = Instant::now();
            self.knowledge.view(&report.shard).given_at = Some(now);
        }
        // A row that was deleted, and a thread that is blocked, are no trouble of the claimant's.
        let is_passed_on = given && !report.is_gone && !report.stuck;
        self.account.ended(report, is_passed_on);
    }
}
