//! Property: for any mix of plain, aggregated, broken and failing records, and any settings, every
//! good record is handled in key order and none is given up because of another.
//!
//! `make test` tries 30 cases. For more:
//! `CASES=20000 cargo test --test broker aggregates::any_order` (§broken-aggregate, §nothing-lost).

use std::collections::{BTreeMap, BTreeSet};

use leasehold::destination::DestinationErrorKind;
use leasehold::handler::mark_done;
use leasehold::{Filter, HandlerError, SequenceNumber};
use leasehold_testkit::seed;
use proptest::prelude::*;
use proptest::sample::select;
use tokio::time::sleep;

use super::*;
use crate::support::play_seeded;

/// One Kinesis record to put.
#[derive(Clone, Debug)]
enum Put {
    Plain(User),
    Aggregate(Vec<User>),
    Broken(&'static str),
    /// An aggregate without user records.
    Empty,
}

#[derive(Clone, Copy, Debug)]
struct User {
    key: &'static str,
    is_poison: bool,
}

/// How the handler processes a batch and reports a failure.
#[derive(Clone, Copy, Debug)]
enum Style {
    /// Record by record; returns an error.
    Each,
    /// Record by record; reports the failed sequence number.
    EachNaming,
    /// All or nothing; returns an error.
    Whole,
    /// The whole batch at once; reports the failed sequence numbers.
    Naming,
    /// In chunks of three; reports the failed sequence numbers.
    Requests,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    lanes: usize,
    batch_size: usize,
    window: u64,
    filters: bool,
    parks: bool,
    /// The read-ahead budget in bytes.
    budget: usize,
    style: Style,
    /// The number of records after which the process is killed, if it is.
    killed_at: Option<usize>,
    /// Whether the destination is down during the first run.
    is_down: bool,
}

/// The partition key that [`FILTER`] excludes.
const LEFT_OUT: &str = "x";
const KEYS: [&str; 5] = ["a", "b", "c", "d", LEFT_OUT];
const FILTER: &str =
    r#"{"Filters":[{"Pattern":"{\"partitionKey\":[{\"anything-but\":[\"x\"]}]}"}]}"#;

fn user() -> impl Strategy<Value = User> {
    (select(&KEYS[..]), prop::bool::weighted(0.08))
        .prop_map(|(key, is_poison)| User { key, is_poison })
}

fn put() -> impl Strategy<Value = Put> {
    prop_oneof![
        3 => user().prop_map(Put::Plain),
        4 => prop::collection::vec(user(), 1..7).prop_map(Put::Aggregate),
        2 => select(&KEYS[..]).prop_map(Put::Broken),
        1 => Just(Put::Empty),
    ]
}

fn settings() -> impl Strategy<Value = Settings> {
    let styles = [Style::Each, Style::EachNaming, Style::Whole, Style::Naming, Style::Requests];
    let windows = select(vec![0_u64, 0, 2]);
    let budgets = select(vec![1_usize, 2_000, 1 << 30]);
    let how = (1..4_usize, 1..9_usize, windows, budgets);
    let what = (any::<bool>(), any::<bool>(), prop::bool::weighted(0.3), select(styles.to_vec()));
    (how, what, prop::option::of(0..30_usize)).prop_map(|(how, what, killed_at)| {
        let (lanes, batch_size, window, budget) = how;
        let (filters, parks, is_down, style) = what;
        Settings { lanes, batch_size, window, filters, parks, budget, style, killed_at, is_down }
    })
}

/// A record's sequence number and sub-sequence number.
type Place = (u64, Option<u64>);

fn place(record: &leasehold::Record) -> Place {
    (record.sequence.as_str().parse().unwrap(), record.sub_sequence)
}

fn is_poison(record: &leasehold::Record) -> bool {
    &record.data[..] == b"poison"
}

/// The handled records in order, and the count at which the handler hangs until it is killed.
#[derive(Clone)]
struct Work {
    done: Arc<Mutex<Vec<Place>>>,
    killed_at: Option<usize>,
}

impl Work {
    /// Handles one record, and fails if it is poison.
    async fn handle(&self, record: &leasehold::Record) -> Result<(), HandlerError> {
        if self.killed_at.is_some_and(|at| self.done.lock().unwrap().len() >= at) {
            std::future::pending::<()>().await;
        }
        if is_poison(record) {
            return Err(HandlerError::new("poison"));
        }
        self.done.lock().unwrap().push(place(record));
        Ok(())
    }

    /// Handles the records before the first sequence number that contains poison. Returns the
    /// sequence numbers of all poison records.
    async fn handle_all(&self, records: &[leasehold::Record]) -> Vec<SequenceNumber> {
        let bad = records.iter().filter(|record| is_poison(record));
        let bad: Vec<_> = bad.map(|record| record.sequence.clone()).collect();
        for record in records.iter().take_while(|record| !bad.contains(&record.sequence)) {
            let _ = self.handle(record).await;
        }
        bad
    }

    async fn handle_batch(&self, batch: &Batch, style: Style) -> Result<Handled, HandlerError> {
        match style {
            Style::Each | Style::EachNaming => {
                for (index, record) in batch.iter().enumerate() {
                    match (self.handle(record).await, style) {
                        (Ok(()), _) => mark_done(batch, index + 1),
                        (Err(error), Style::Each) => return Err(error),
                        (Err(_), _) => return Ok(Handled::Failed(vec![record.sequence.clone()])),
                    }
                }
                Ok(Handled::All)
            }
            Style::Whole => match batch.iter().filter(|record| is_poison(record)).count() {
                0 => {
                    self.handle_all(batch).await;
                    Ok(Handled::All)
                }
                bad => Err(HandlerError::new(format!("{bad} poison records"))),
            },
            Style::Naming => Ok(Handled::Failed(self.handle_all(batch).await)),
            Style::Requests => {
                for (n, request) in batch.chunks(3).enumerate() {
                    let bad = self.handle_all(request).await;
                    if !bad.is_empty() {
                        return Ok(Handled::Failed(bad));
                    }
                    mark_done(batch, 3 * n + request.len());
                }
                Ok(Handled::All)
            }
        }
    }
}

/// One delivered record: good, poison or a broken aggregate.
#[derive(Debug)]
struct Expected {
    place: Place,
    key: &'static str,
    is_poison: bool,
    is_broken: bool,
}

fn put_all(scene: &Scene, puts: &[Put]) -> Vec<Expected> {
    let text = |user: &User| if user.is_poison { "poison" } else { "good" };
    let mut expected = Vec::new();
    for (n, put) in (1..).zip(puts) {
        let mut expect = |sub, key, is_poison, is_broken| {
            expected.push(Expected { place: (n, sub), key, is_poison, is_broken });
        };
        let (key, data): (_, bytes::Bytes) = match put {
            Put::Plain(user) => {
                expect(None, user.key, user.is_poison, false);
                (user.key, text(user).into())
            }
            Put::Aggregate(users) => {
                let mut packed = Aggregate::default();
                for (sub, user) in (0..).zip(users) {
                    expect(Some(sub), user.key, user.is_poison, false);
                    packed = packed.user(user.key, text(user));
                }
                (users[0].key, packed.seal())
            }
            Put::Broken(key) => {
                expect(None, *key, false, true);
                (*key, broken())
            }
            Put::Empty => ("a", Aggregate::seal_message(&[0x28, 0x01])),
        };
        scene.stream.put(&scene.shard(0), key, data).unwrap();
    }
    expected
}

/// A destination that may be down.
#[derive(Clone, Default)]
struct Queue {
    letters: Letters,
    is_down: Arc<Mutex<bool>>,
}

impl Destination for Queue {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        if *self.is_down.lock().unwrap() {
            return Err(DestinationError::new(DestinationErrorKind::Unavailable, "it is down"));
        }
        self.letters.put(batch).await
    }
}

async fn read(puts: Vec<Put>, settings: Settings) -> Result<(), TestCaseError> {
    let scene = Scene::new(1);
    let expected = put_all(&scene, &puts);
    let (queue, done) = (Queue::default(), Arc::<Mutex<Vec<Place>>>::default());
    let broker = |killed_at| {
        // A crash uses one or two attempts, so allow more than that.
        let mut subscription = subscription()
            .start_at(HORIZON)
            .batch_size(settings.batch_size)
            .batching_window(Duration::from_secs(settings.window))
            .parallelization_factor(NonZeroUsize::new(settings.lanes).unwrap())
            .maximum_retry_attempts(4)
            .bisect_batch_on_error(true)
            .park_failing_keys(settings.parks)
            .on_failure(queue.clone());
        if settings.filters {
            subscription = subscription.filter(Filter::parse(FILTER).unwrap());
        }
        let work = Work { done: done.clone(), killed_at };
        let style = settings.style;
        let handler = move |batch: Batch| {
            let work = work.clone();
            async move { work.handle_batch(&batch, style).await }
        };
        scene.broker().read_ahead(settings.budget).subscribe(subscription, handler)
    };
    if settings.is_down {
        *queue.is_down.lock().unwrap() = true;
        let _ = broker(None).run(Run::lasting(Duration::from_secs(20))).await;
        *queue.is_down.lock().unwrap() = false;
    }
    let whole = Run::lasting(Duration::from_secs(600));
    if let Some(at) = settings.killed_at {
        let broker = broker(Some(done.lock().unwrap().len() + at));
        let run = tokio::spawn(async move { broker.run(whole).await });
        sleep(Duration::from_secs(9)).await;
        run.abort();
        let _ = run.await;
        sleep(Duration::from_secs(11)).await;
    }
    let run = Run::lasting(Duration::from_secs(600)).stop_when_caught_up(true);
    let summary = broker(None).run(run).await;
    prop_assert!(summary.is_ok(), "{summary:?}");
    let last = scene.table.checkpoint(&scene.shard(0)).await;
    prop_assert_eq!(last, (!puts.is_empty()).then(|| puts.len().to_string()));
    let done = done.lock().unwrap().clone();
    check_outcome(&expected, &done, &queue.letters, settings)
}

/// Checks the handled and the given-up records against `expected`.
fn check_outcome(
    expected: &[Expected],
    done: &[Place],
    letters: &Letters,
    settings: Settings,
) -> Result<(), TestCaseError> {
    let mut given_up: BTreeMap<Place, BTreeSet<&str>> = BTreeMap::new();
    for batch in letters.0.lock().unwrap().iter() {
        for record in batch.records.iter() {
            given_up.entry(place(record)).or_default().insert(batch.reason.as_str());
        }
    }
    // An interrupted run may have handled records after its checkpoint, which the next run repeats.
    let again = settings.killed_at.is_some() || settings.is_down;
    let mut parked = BTreeSet::new();
    for Expected { place, key, is_poison, is_broken } in expected {
        let reasons = given_up.remove(place).unwrap_or_default();
        let handled = done.iter().filter(|at| *at == place).count();
        if settings.filters && *key == LEFT_OUT && !is_broken {
            prop_assert!(handled == 0 && reasons.is_empty(), "{place:?}: {reasons:?}");
            continue;
        }
        let own = match (is_broken, is_poison) {
            (true, _) => Some("BrokenAggregate"),
            (_, true) => Some("RetryAttemptsExhausted"),
            _ => None,
        };
        // Later records of a given-up key are parked.
        let reason = if parked.contains(key) { Some("KeyParked") } else { own };
        let due: BTreeSet<&str> = reason.into_iter().collect();
        let mut reported = reasons.clone();
        if again && settings.parks {
            // A key can be stored as parked while another lane lags, or while the records of parked
            // keys wait for the rest of their batch. The next run then rereads the key's earlier
            // records and parks them too, although they were already handled or given up.
            reported.remove("KeyParked");
            // A key is parked before its record is written, so an interrupted write loses the record's own reason.
            let is_stored = |due: &&&str| reasons.contains(**due) || reasons.contains("KeyParked");
            reported.extend(due.iter().filter(is_stored));
        }
        prop_assert_eq!(reported, due, "{:?}: {:?}", place, reasons);
        match reason {
            Some(_) => {
                prop_assert_eq!(handled, 0, "{:?}", place);
                if settings.parks {
                    parked.insert(*key);
                }
            }
            None if !again => prop_assert_eq!(handled, 1, "{:?}", place),
            None => prop_assert!(handled > 0, "{place:?} was lost"),
        }
    }
    prop_assert!(given_up.is_empty(), "given up but never put: {given_up:?}");
    for key in KEYS {
        let mut seen = BTreeSet::new();
        let of_key = |place: &Place| expected.iter().any(|it| it.place == *place && it.key == key);
        let first: Vec<_> = done.iter().filter(|at| of_key(at) && seen.insert(**at)).collect();
        prop_assert!(first.is_sorted(), "{key}: {first:?}");
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: crate::support::cases(),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn good_records_are_handled_in_any_mix_with_bad_ones(
        puts in prop::collection::vec(put(), 0..14),
        settings in settings(),
    ) {
        play_seeded(seed::current(), read(puts, settings))?;
    }
}
