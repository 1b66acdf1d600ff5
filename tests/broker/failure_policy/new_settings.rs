//! A retry limit that is deployed while a shard is blocked (§attempts-persist).

use std::collections::BTreeSet;

use leasehold::Filter;
use leasehold::lease::LeaseKey;
use tokio::sync::Notify;

use super::*;
use crate::support::STREAM;
use crate::tumbling::StateTable;

const RECORDS: usize = 100;
const BAD: &str = r#"{"bad":true}"#;

/// More runs than any case needs to block its shards, or to pass them.
const MOST_RUNS: usize = 100;

/// What the handler does with a batch that has the bad record.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Error,
    Crash,
    Hang,
}

type Settings = fn(Subscription) -> Subscription;

struct Case {
    name: &'static str,
    shards: usize,
    /// The settings of both deployments.
    common: Settings,
    /// The second deployment's retry limit, and its other changes.
    retries: u32,
    remedy: Settings,
    is_handler_fixed: bool,
    /// How many of each shard's records the handler then accepts.
    handled: usize,
}

#[derive(Debug, PartialEq)]
struct Results {
    handled: BTreeSet<String>,
    given_up: BTreeSet<(Vec<String>, u32, String)>,
    parked: Vec<Option<BTreeSet<String>>>,
}

/// Shards that each have one bad record.
struct Reader {
    scene: Scene,
    /// Replaces the scene's table, which supports no windows.
    table: StateTable,
    letters: Letters,
}

impl Reader {
    fn new(shards: usize) -> Self {
        let scene = Scene::new(shards);
        for shard in 0..shards {
            let good = |n| format!(r#"{{"bad":false,"id":"{shard}-{n}"}}"#);
            let texts = (0..RECORDS).map(|n| if n == 36 { BAD.to_owned() } else { good(n) });
            scene.put(&scene.shard(shard), texts);
        }
        Self { table: StateTable::new(scene.clock.clone()), scene, letters: Letters::default() }
    }

    async fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for shard in self.scene.stream.shards() {
            let row = self.table.row(&LeaseKey::shard(None, STREAM, &shard)).await;
            rows.push(Row::try_from(&row.unwrap_or_default()).unwrap());
        }
        rows
    }

    /// Makes one run, and waits for its leases to expire. Returns whether it has caught up.
    async fn run(&self, subscription: &Subscription, fault: Option<Fault>) -> bool {
        let crashed = Arc::new(Notify::new());
        let state = (self.scene.notes.clone(), crashed.clone());
        let handler = move |batch: Batch| {
            let (notes, crashed) = state.clone();
            async move {
                if let Some(fault) = fault
                    && batch.iter().any(|record| record.data == BAD)
                {
                    match fault {
                        Fault::Error => return Err(HandlerError::new("bad")),
                        Fault::Crash => crashed.notify_one(),
                        Fault::Hang => {}
                    }
                    std::future::pending::<()>().await;
                }
                notes.note(&batch);
                batch.window().map_or(Ok(()), |window| window.set_state(&0))
            }
        };
        let broker = Broker::new(self.scene.stream.clone(), self.table.clone());
        let broker =
            broker.clock(self.scene.clock.clone()).subscribe(subscription.clone(), handler);
        let has_caught_up = tokio::select! {
            biased;
            ended = broker.run(self.scene.once()) => ended.is_ok_and(|it| it.reason == Reason::CaughtUp),
            () = crashed.notified() => false,
        };
        drop(broker);
        sleep(secs(11)).await;
        has_caught_up
    }

    /// Runs without a limit, until each shard has more attempts than the case's limit would allow.
    async fn block(&self, case: &Case, fault: Fault) {
        let unlimited = (case.common)(Subscription::new(name()).start_at(HORIZON));
        let is_beyond_limit =
            |row: &Row| row.progress().attempts.is_some_and(|it| it.all() > case.retries + 2);
        for _ in 0..MOST_RUNS {
            self.run(&unlimited, Some(fault)).await;
            if self.rows().await.iter().all(is_beyond_limit) {
                return;
            }
        }
        panic!("{}, {fault:?}: too few attempts in {:#?}", case.name, self.rows().await);
    }

    /// Runs with the case's limit and remedy, until every shard has caught up.
    async fn deploy(&self, case: &Case, fault: Fault) -> Results {
        let limited = subscription(&self.letters).maximum_retry_attempts(case.retries);
        let remedied = (case.remedy)((case.common)(limited));
        let remaining_fault = if case.is_handler_fixed { None } else { Some(fault) };
        for _ in 0..MOST_RUNS {
            if self.run(&remedied, remaining_fault).await {
                return self.results().await;
            }
        }
        panic!("{}, {fault:?}: still blocked at {:#?}", case.name, self.rows().await);
    }

    async fn results(&self) -> Results {
        let letters = self.letters.texts().into_iter();
        Results {
            handled: self.scene.notes.all().into_iter().collect(),
            given_up: letters.map(|(texts, tries, why)| (texts, tries, why.to_string())).collect(),
            parked: self.rows().await.into_iter().map(|row| row.parked).collect(),
        }
    }
}

fn bisecting(subscription: Subscription) -> Subscription {
    subscription.bisect_batch_on_error(true)
}

fn cases() -> Vec<Case> {
    let base = Case {
        name: "",
        shards: 1,
        common: |it| it,
        retries: 2,
        remedy: bisecting,
        is_handler_fixed: false,
        handled: RECORDS - 1,
    };
    let filtering: Settings = |it| it.filter(Filter::parse(r#"{"data":{"bad":[false]}}"#).unwrap());
    let in_lanes: Settings = |it| it.parallelization_factor(NonZeroUsize::new(10).unwrap());
    let day: Settings = |it| bisecting(it).maximum_record_age(secs(86_400));
    vec![
        Case { name: "the advised settings", retries: 10, ..base },
        Case { name: "only a limit", remedy: |it| it, handled: 0, ..base },
        Case { name: "no retries", retries: 0, ..base },
        Case { name: "parking", remedy: |it| bisecting(it).park_failing_keys(true), ..base },
        Case { name: "discarding", remedy: |it| bisecting(it).on_failure(Discard), ..base },
        Case { name: "a fix", remedy: |it| it, is_handler_fixed: true, handled: RECORDS, ..base },
        Case { name: "a filter", remedy: filtering, ..base },
        Case { name: "smaller batches", remedy: |it| it.batch_size(10), handled: 90, ..base },
        Case { name: "an age limit", remedy: day, ..base },
        Case { name: "windows", common: |it| it.tumbling_window(secs(60)), ..base },
        Case { name: "lanes", common: in_lanes, ..base },
        Case { name: "several shards", shards: 3, ..base },
    ]
}

#[seeded::test]
async fn new_limit_treats_a_blocked_shard_as_a_fresh_reader_would() {
    let mut differing = Vec::new();
    for case in cases() {
        for fault in [Fault::Error, Fault::Crash, Fault::Hang] {
            let fresh = Reader::new(case.shards).deploy(&case, fault).await;
            assert_eq!(fresh.handled.len(), case.shards * case.handled, "{}, {fault:?}", case.name);

            let reader = Reader::new(case.shards);
            reader.block(&case, fault).await;
            let results = reader.deploy(&case, fault).await;
            if results != fresh {
                let handled = results.handled.len();
                differing.push(format!("{}, {fault:?}: {handled} handled", case.name));
            }
        }
    }
    assert_eq!(differing, [""; 0]);
}

/// The attempts stay used up while the destination is down, however many runs find them.
#[seeded::test]
async fn unchanged_settings_gain_no_call() {
    for bisects in [false, true] {
        let reader = Reader::new(1);
        let limited = subscription(&reader.letters).maximum_retry_attempts(2);
        let limited = limited.bisect_batch_on_error(bisects);
        reader.letters.fail(Some(DestinationErrorKind::Destination));
        assert!(!reader.run(&limited, Some(Fault::Error)).await);
        // From here on, a call with the bad record would succeed.
        assert!(!reader.run(&limited, None).await);
        reader.letters.fail(None);
        assert!(reader.run(&limited, None).await);

        let [(texts, 3, _)] = &reader.letters.texts()[..] else { panic!("bisects: {bisects}") };
        assert_eq!(texts.len(), if bisects { 1 } else { RECORDS });
        assert!(!reader.results().await.handled.contains(BAD));
    }
}

/// The row keeps its error across deployments, so the advice must not depend on the limit.
#[seeded::test]
async fn crash_loops_advice_holds_with_and_without_a_limit() {
    for is_limited in [false, true] {
        let reader = Reader::new(1);
        let subscription = match is_limited {
            true => subscription(&reader.letters).maximum_retry_attempts(10),
            false => Subscription::new(name()).start_at(HORIZON),
        };
        for _ in 0..8 {
            reader.run(&subscription, Some(Fault::Crash)).await;
        }
        let key = LeaseKey::shard(None, STREAM, &reader.scene.shard(0));
        let blocked = format!("{:?}", reader.table.row(&key).await.unwrap()["blocked"]);
        let advice =
            "fix the crash. With LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS and LEASEHOLD_ON_FAILURE";
        assert!(blocked.contains(advice), "{blocked}");
    }
}
