//! When a run refuses a stream that another lease table has read, and when it must read on (§other-table-refused).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use leasehold::lease::{
    Annotation, Attributes, Change, Condition, Edit, LeaseKey, LeaseStore, MemoryLeaseStore,
    OwnerId, StoreError, StoreErrorKind, Update, Value,
};
use leasehold::stream::MemoryStream;
use leasehold::time::Timestamp;
use leasehold::{
    Batch, Broker, Cause, Error, Handled, Handler, HandlerError, Position, Run, Subscription,
};
use tokio::time::{Instant, sleep};

use crate::changed_namespace::tick_of;
use crate::support::scripted::Meets;
use crate::support::warnings::Warnings;
use crate::support::{Notes, STREAM, Scene, name};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// How long each call of the search takes.
const LATENCY: Duration = Duration::from_millis(10);

/// Decides the fault of a search's call for a table. The listing has no table.
type Faults = dyn Fn(Option<&str>) -> Meets<StoreError> + Send + Sync;

/// One stream, and the lease tables of its account.
struct Account {
    scene: Scene,
    tables: Arc<Tables>,
}

struct Tables {
    by_name: Mutex<BTreeMap<String, Arc<MemoryLeaseStore>>>,
    faults: Mutex<Box<Faults>>,
    listings: AtomicUsize,
}

/// One lease table, from which the others can be searched.
struct Store {
    name: String,
    own: Arc<MemoryLeaseStore>,
    tables: Arc<Tables>,
}

impl Store {
    async fn meet_fault(&self, table: Option<&str>) -> Result<(), StoreError> {
        sleep(LATENCY).await;
        let fault = self.tables.faults.lock().unwrap()(table);
        fault.met().await
    }
}

#[async_trait]
impl LeaseStore for Store {
    fn now(&self) -> Timestamp {
        self.own.now()
    }

    async fn read(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Attributes>, StoreError>>, StoreError> {
        self.own.read(keys).await
    }

    async fn update_annotated(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
        annotations: &[Annotation],
    ) -> Result<Update, StoreError> {
        self.own.update_annotated(key, condition, change, annotations).await
    }

    async fn other_tables(&self) -> Result<Vec<String>, StoreError> {
        self.tables.listings.fetch_add(1, Ordering::SeqCst);
        self.meet_fault(None).await?;
        let tables = self.tables.by_name.lock().unwrap();
        Ok(tables.keys().filter(|name| **name != self.name).cloned().collect())
    }

    async fn read_other_table(
        &self,
        table: &str,
        key: &LeaseKey,
    ) -> Result<Option<Attributes>, StoreError> {
        self.meet_fault(Some(table)).await?;
        let other = self.tables.by_name.lock().unwrap()[table].clone();
        other.read(std::slice::from_ref(key)).await?.remove(0)
    }
}

/// A handler function with this name, or else a handler inside the reader.
struct Noting {
    function: Option<&'static str>,
    notes: Notes,
}

impl Handler for Noting {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        self.notes.note(&batch);
        Ok(Handled::All)
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        Some(format!("arn:aws:lambda:eu-west-1:111122223333:function:{}", self.function?))
    }

    fn time(&self) -> Option<Duration> {
        Some(SECOND)
    }
}

/// A deployed reader.
#[derive(Clone)]
struct Stack {
    table: &'static str,
    /// The digest of the reader function. A service has none.
    reader: Option<&'static str>,
    handler: Option<&'static str>,
    subscription: Subscription,
    run_time: Duration,
    relay: Option<Duration>,
}

/// A function that has this table, and sends all records to the function `worker`.
fn stack(table: &'static str) -> Stack {
    Stack {
        table,
        reader: Some("0000000a"),
        handler: Some("worker"),
        subscription: Subscription::new(name()).start_at(Position::TrimHorizon),
        run_time: 15 * MINUTE,
        relay: None,
    }
}

/// Another function than that of [`stack`], with the table `new`.
fn renamed() -> Stack {
    Stack { reader: Some("0000000b"), ..stack("new") }
}

fn error_of(kind: StoreErrorKind) -> Meets<StoreError> {
    Meets::Error(StoreError::new(kind, "not now"))
}

impl Account {
    fn new(shards: usize) -> Self {
        let tables = Tables {
            by_name: Mutex::default(),
            faults: Mutex::new(Box::new(|_| Meets::Nothing)),
            listings: AtomicUsize::new(0),
        };
        Self { scene: Scene::new(shards), tables: Arc::new(tables) }
    }

    /// This `stack` has handled the record "a". The record "b" waits.
    async fn read_by(stack: &Stack) -> Self {
        let account = Self::new(1);
        account.put("a");
        assert_eq!(account.handled(stack).await, ["a"]);
        account.put("b");
        sleep(MINUTE).await;
        account
    }

    fn put(&self, record: &str) {
        self.scene.put(&self.scene.shard(0), [record]);
    }

    /// Creates the table, unless it exists.
    fn table(&self, name: &str) -> Arc<MemoryLeaseStore> {
        let create = || Arc::new(MemoryLeaseStore::with_clock(self.scene.clock.clone()));
        self.tables.by_name.lock().unwrap().entry(name.to_owned()).or_insert_with(create).clone()
    }

    fn fail(&self, faults: impl Fn(Option<&str>) -> Meets<StoreError> + Send + Sync + 'static) {
        *self.tables.faults.lock().unwrap() = Box::new(faults);
    }

    async fn feeds(&self, table: &str) -> Option<Value> {
        let rows = self.table(table).read(&[LeaseKey::stream(None, STREAM)]).await;
        rows.unwrap().remove(0).unwrap()?.remove("feeds")
    }

    /// Gives a shard its oldest record as a position, as `reset` does.
    async fn reset(&self, table: &str, shard: usize) {
        let key = LeaseKey::shard(None, STREAM, &self.scene.shard(shard));
        let change = Change { start_at: Edit::Set(Timestamp::default()), ..Change::default() };
        self.table(table).update(&key, &Condition::Always, &change).await.unwrap();
    }

    /// One run in a new process.
    async fn run(&self, stack: &Stack) -> Result<(), Error> {
        let Scene { stream, clock, notes, .. } = &self.scene;
        let store = Store {
            name: stack.table.to_owned(),
            own: self.table(stack.table),
            tables: self.tables.clone(),
        };
        let handler = Noting { function: stack.handler, notes: notes.clone() };
        let broker = Broker::new(stream.clone(), store).clock(clock.clone());
        let owner = stack.reader.map_or_else(|| OwnerId::unique("service"), tick_of);
        let mut run = Run::lasting(stack.run_time).stop_when_caught_up(true).owner(owner);
        if let Some(horizon) = stack.relay {
            run = run.relay(horizon);
        }
        broker.subscribe(stack.subscription.clone(), handler).run(run).await.map(drop)
    }

    /// The records that one successful run handles.
    async fn handled(&self, stack: &Stack) -> Vec<String> {
        self.run(stack).await.unwrap();
        self.scene.notes.take()
    }

    /// Asserts that a run is refused because of `table`, and neither writes nor handles anything. Returns its error.
    async fn assert_refused(&self, stack: &Stack, table: &str) -> String {
        let result = self.run(stack).await;
        let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
        assert_eq!(failures[0].problem.cause(), &Cause::OtherStream);
        assert_eq!((summary.lease_writes, summary.gaps), (0, 0));
        assert!(self.scene.notes.all().is_empty());

        let text = failures[0].to_string();
        assert!(
            text.contains(&format!("ANOTHER lease table, so nothing is read: {table} was")),
            "{text}"
        );
        text
    }
}

#[seeded::test]
async fn renamed_stack_is_refused_until_it_has_the_old_table() {
    let account = Account::read_by(&stack("old")).await;
    for wait in [Duration::ZERO, 400 * 24 * HOUR] {
        sleep(wait).await;
        let error = account.assert_refused(&renamed(), "old").await;
        assert!(
            error.contains("in docs/renamed-stack.md") && !error.contains("did not answer"),
            "{error}"
        );
    }
    assert_eq!(account.handled(&Stack { table: "old", ..renamed() }).await, ["b"]);
}

#[seeded::test]
async fn alias_of_the_handler_is_refused() {
    let account = Account::read_by(&Stack { handler: Some("worker:live"), ..stack("old") }).await;
    account.assert_refused(&Stack { handler: Some("worker:staging"), ..renamed() }, "old").await;
}

#[seeded::test]
async fn handler_inside_the_reader_goes_by_the_readers_function() {
    let account = Account::read_by(&Stack { handler: None, ..stack("old") }).await;
    account.assert_refused(&Stack { handler: None, ..stack("recreated") }, "old").await;
    assert_eq!(account.handled(&Stack { handler: None, ..renamed() }).await, ["a", "b"]);
}

#[seeded::test]
async fn every_open_shard_needs_a_position() {
    let account = Account::new(2);
    account.handled(&stack("old")).await;
    account.put("a");

    account.reset("new", 0).await;
    account.assert_refused(&renamed(), "old").await;
    account.reset("new", 1).await;
    assert_eq!(account.handled(&renamed()).await, ["a"]);
}

/// The tables `first`, `in-use` and `last` have all read the stream, in that order. `in-use` has run again since.
async fn three_generations() -> Account {
    let account = Account::new(1);
    for table in ["first", "in-use", "last"] {
        account.reset(table, 0).await;
        account.handled(&stack(table)).await;
        sleep(10 * MINUTE).await;
    }
    sleep(HOUR).await;
    account.handled(&stack("in-use")).await;
    account
}

#[seeded::test]
async fn table_in_use_is_named_of_three_generations() {
    three_generations().await.assert_refused(&renamed(), "in-use").await;
}

#[seeded::test]
async fn table_in_use_is_named_although_it_answers_last() {
    let account = three_generations().await;
    let began = Instant::now();
    account.fail(move |table| match table {
        None if began.elapsed() < 5 * SECOND => error_of(StoreErrorKind::Throttled),
        Some("in-use") if began.elapsed() < 20 * SECOND => error_of(StoreErrorKind::Throttled),
        _ => Meets::Nothing,
    });
    account.assert_refused(&renamed(), "in-use").await;
}

#[seeded::test]
async fn table_is_found_among_2_500_beside_silent_and_denied_ones() {
    let account = Account::read_by(&stack("old")).await;
    for number in 0..2_500 {
        account.table(&format!("{number:04}"));
    }
    account.fail(|table| match table {
        Some("0000") => Meets::Silence,
        Some(name) if name.ends_with('1') => error_of(StoreErrorKind::Table),
        Some(name) if name.ends_with('2') => error_of(StoreErrorKind::Throttled),
        _ => Meets::Nothing,
    });

    // The search of a short run ends early, and must keep what it has found.
    for run_time in [15 * MINUTE, 20 * SECOND] {
        let error = account.assert_refused(&Stack { run_time, ..renamed() }, "old").await;
        assert!(error.contains("Some tables did not answer"), "{error}");
    }
}

#[seeded::test]
async fn failed_search_skips_no_record_that_arrives_during_it() {
    let throttle: fn() -> Meets<StoreError> = || error_of(StoreErrorKind::Throttled);
    for fault in [throttle, || Meets::Silence] {
        for is_listing_hit in [true, false] {
            for (run_time, search_time) in [(15 * MINUTE, 30 * SECOND), (MINUTE, 20 * SECOND)] {
                let account = Account::new(1);
                account.table("other");
                account.fail(move |table| {
                    if table.is_none() == is_listing_hit { fault() } else { Meets::Nothing }
                });
                let from_latest = Subscription::new(name()).start_at(Position::Latest);
                let reader = Stack { subscription: from_latest, run_time, ..renamed() };
                let producer = async {
                    sleep(SECOND).await;
                    account.put("early");
                };

                let warnings = Warnings::listen();
                let began = Instant::now();
                let (handled, ()) = tokio::join!(biased; account.handled(&reader), producer);
                assert_eq!(handled, ["early"]);
                let took = began.elapsed();
                assert!(
                    search_time - 2 * SECOND < took && took < search_time + 5 * SECOND,
                    "{took:?}"
                );
                assert_eq!(warnings.text().matches("table_search_timed_out").count(), 1);
            }
        }
    }
}

#[seeded::test]
async fn pause_does_not_cut_a_slow_search_short() {
    let account = Account::new(1);
    account.fail(|_| Meets::Silence);
    let pause = async |edit| {
        let (key, edits) = (LeaseKey::stream(None, STREAM), [("paused", edit)]);
        let table = account.table("new");
        table.update_annotated(&key, &Condition::Always, &Change::default(), &edits).await.unwrap();
    };
    let from_latest = Subscription::new(name()).start_at(Position::Latest);
    let reader = Stack { subscription: from_latest, ..renamed() };

    pause(Edit::Set(Value::text("by an operator"))).await;
    assert!(account.handled(&reader).await.is_empty());
    account.put("during the pause");
    sleep(10 * MINUTE).await;
    pause(Edit::Remove).await;
    assert_eq!(account.handled(&reader).await, ["during the pause"]);
}

#[seeded::test]
async fn slow_search_ends_before_a_short_relay_gives_up() {
    let account = Account::new(1);
    account.fail(|_| Meets::Silence);
    account.put("a");
    assert_eq!(account.handled(&Stack { relay: Some(SECOND), ..renamed() }).await, ["a"]);
}

#[seeded::test]
async fn denied_search_neither_waits_nor_warns() {
    for is_listing_denied in [true, false] {
        let account = Account::read_by(&stack("old")).await;
        account.fail(move |table| {
            let is_denied = table.is_none() == is_listing_denied;
            if is_denied { error_of(StoreErrorKind::Table) } else { Meets::Nothing }
        });

        let warnings = Warnings::listen();
        let began = Instant::now();
        assert_eq!(account.handled(&renamed()).await, ["a", "b"]);
        assert!(began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
        warnings.assert_none();
    }
}

#[seeded::test]
async fn other_handler_namespace_trial_and_service_are_not_refused() {
    for reader in [
        Stack { handler: Some("worker-2"), ..renamed() },
        Stack { subscription: renamed().subscription.namespace("staging"), ..renamed() },
        Stack { handler: None, ..stack("new") },
        Stack { reader: None, ..renamed() },
    ] {
        let account = Account::read_by(&stack("old")).await;
        assert_eq!(account.handled(&reader).await, ["a", "b"]);
    }
}

#[seeded::test]
async fn trial_and_service_refuse_no_later_stack() {
    for earlier in [Stack { handler: None, ..stack("old") }, Stack { reader: None, ..stack("old") }]
    {
        let account = Account::read_by(&earlier).await;
        assert_eq!(account.feeds("old").await.is_some(), earlier.reader.is_some());
        assert_eq!(account.handled(&stack("new")).await, ["a", "b"]);
    }
}

#[seeded::test]
async fn replay_is_neither_refused_nor_remembered() {
    let account = Account::read_by(&stack("old")).await;
    let bounded = renamed().subscription.until(account.table("new").now());
    sleep(2 * MINUTE).await;
    assert_eq!(account.handled(&Stack { subscription: bounded, ..renamed() }).await, ["a", "b"]);
    assert_eq!(account.feeds("new").await, None);
}

#[seeded::test]
async fn replaced_handler_is_free_for_another_stack() {
    let account = Account::read_by(&stack("old")).await;
    assert_eq!(account.handled(&Stack { handler: Some("successor"), ..stack("old") }).await, ["b"]);

    account.assert_refused(&Stack { handler: Some("successor"), ..renamed() }, "old").await;
    assert_eq!(account.handled(&renamed()).await, ["a", "b"]);
}

#[seeded::test]
async fn recreated_stream_is_not_refused() {
    let mut account = Account::read_by(&stack("old")).await;
    account.scene.stream = MemoryStream::new(name(), 1, account.scene.clock.clone());
    account.put("c");
    assert_eq!(account.handled(&stack("new")).await, ["c"]);
}

#[seeded::test]
async fn twins_that_have_both_started_read_on_without_a_search() {
    let account = Account::new(1);
    account.fail(|_| error_of(StoreErrorKind::Table));
    for twin in [stack("old"), renamed()] {
        account.handled(&twin).await;
    }
    account.fail(|_| Meets::Nothing);

    account.put("a");
    for twin in [stack("old"), renamed()] {
        assert_eq!(account.handled(&twin).await, ["a"]);
    }
    assert_eq!(account.tables.listings.load(Ordering::SeqCst), 2);
}

#[seeded::test]
async fn time_of_use_is_written_once_an_hour() {
    let account = Account::read_by(&stack("old")).await;
    let first = account.feeds("old").await;
    for (wait, is_kept) in [(50 * MINUTE, true), (10 * MINUTE, false)] {
        sleep(wait).await;
        account.handled(&stack("old")).await;
        assert_eq!(account.feeds("old").await == first, is_kept);
    }
}
