//! Seeded histories of hours with few records, read by runs that are short, fail or crash, from a
//! service that sometimes sends malformed replies. Every record is delivered in order, and closed
//! shards end (§resume, §distrust-one-reply, §ends-where-closed).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Mutex;

use fastrand::Rng;
use leasehold::stream::{Page, Start};
use leasehold::{Batch, HandlerError, Position, Run, SequenceNumber, Subscription};
use leasehold_testkit::seed;
use tokio::time::{sleep, timeout};

use super::{cut_off, nothing, secs, thin};
use crate::support::scripted::{Asked, Scripted};
use crate::support::{Scene, cases, name, play_seeded};

/// The payload of the last record of a shard that is split.
const LAST: &str = "the last";

/// The parameters of one history.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The percentage of malformed replies.
    malformed: u32,
    names_children: bool,
    /// The most records in a page, and the most seconds that it spans.
    page: u32,
    span: u64,
    begins: Begins,
    /// Whether runs are killed, and whether handlers fail.
    kills: bool,
    fails: bool,
    start_at: Position,
    lanes: NonZeroUsize,
}

/// Where the service starts a new iterator.
#[derive(Clone, Copy, Debug)]
enum Begins {
    AsRequested,
    /// At the horizon instead of the requested time.
    AtTheHorizon,
    /// One record before the requested position.
    Before,
}

impl Scenario {
    fn new(rng: &mut Rng) -> Self {
        let begins = [Begins::AsRequested, Begins::AtTheHorizon, Begins::Before];
        Self {
            malformed: if rng.bool() { rng.u32(1..30) } else { 0 },
            names_children: rng.bool(),
            page: rng.u32(1..6),
            span: rng.u64(60..1_800),
            begins: begins[rng.usize(0..3)],
            kills: rng.u32(0..3) == 0,
            fails: rng.u32(0..3) == 0,
            start_at: if rng.bool() { Position::Latest } else { Position::TrimHorizon },
            lanes: NonZeroUsize::MIN.saturating_add(rng.usize(0..3)),
        }
    }

    fn subscription(self) -> Subscription {
        Subscription::new(name()).start_at(self.start_at).parallelization_factor(self.lanes)
    }

    fn opens(self, start: &Start) -> Start {
        match (start, self.begins) {
            (Start::AtTimestamp(_), Begins::AtTheHorizon) => Start::TrimHorizon,
            (Start::AfterSequenceNumber(of), Begins::Before) => {
                let before = of.as_str().parse::<u64>().unwrap().saturating_sub(1);
                Start::AfterSequenceNumber(SequenceNumber::from(before))
            }
            _ => start.clone(),
        }
    }
}

fn malformed_reply(rng: &mut Rng, asked: &Asked, page: Page, before: Option<Page>) -> Option<Page> {
    let same = Some(asked.iterator.clone());
    Some(match rng.u32(0..10) {
        0 => thin(),
        1 => nothing(),
        2 => Page { next: None, has_children: false, ..page },
        3 => {
            let records = page.records.into_iter().take(1).collect();
            Page { records, ..nothing() }
        }
        4 => Page { next: same, behind_ms: Some(9), ..Page::default() },
        5 => Page { next: same, ..nothing() },
        6 => Page { next: same, has_children: false, ..page },
        7 => Page { behind_ms: None, server_time: None, ..page },
        8 => before.unwrap_or(page),
        _ => return None,
    })
}

/// A shard never gets two malformed replies in a row, since no client could detect that.
fn service(scene: &Scene, scenario: Scenario, mut rng: Rng) -> Scripted {
    let mut last = BTreeMap::<String, (bool, Page)>::new();
    let service = Scripted::new(scene).pages_of(scenario.page).replying(move |asked, page| {
        let shard = asked.iterator.split('/').next().unwrap().to_owned();
        let before = last.remove(&shard);
        let was_malformed = before.as_ref().is_some_and(|(is_malformed, _)| *is_malformed);
        let is_malformed = !was_malformed && rng.u32(0..100) < scenario.malformed;
        last.insert(shard, (is_malformed, page.clone()));
        if !is_malformed {
            return Ok(page);
        }
        malformed_reply(&mut rng, asked, page, before.map(|(_, page)| page)).ok_or_else(cut_off)
    });
    let service = service.starting(move |start| scenario.opens(start));
    if scenario.names_children { service } else { service.without_children() }
}

/// The texts that were put, by shard.
type Put = BTreeMap<String, Vec<String>>;

/// Puts records and splits shards at random for `left` seconds.
async fn put_and_split(scene: &Scene, rng: &mut Rng, put: &mut Put, mut left: u64) {
    while left > 0 {
        let wait = rng.u64(1..=left);
        sleep(secs(wait)).await;
        left -= wait;
        let shards = scene.stream.shards();
        let shard = &shards[rng.usize(0..shards.len())];
        let splits = shards.len() < 8 && rng.u32(0..8) == 0;
        let count = if splits { 1 } else { rng.usize(0..8) };
        for _ in 0..count {
            let number = put.values().map(Vec::len).sum::<usize>();
            let text = if splits { LAST.to_owned() } else { number.to_string() };
            if scene.stream.put(shard, &text, text.clone()).is_none() {
                break;
            }
            put.entry(shard.clone()).or_default().push(text);
            if splits {
                scene.stream.split(shard);
            }
        }
    }
}

/// One run, while the stream keeps changing.
async fn run(scene: &Scene, scenario: Scenario, rng: &mut Rng, put: &mut Put) {
    let (notes, fate) = (scene.notes.clone(), Mutex::new(rng.fork()));
    let handler = move |batch: Batch| {
        let fails = scenario.fails && fate.lock().unwrap().u32(0..4) == 0;
        if !fails {
            notes.note(&batch);
        }
        std::future::ready(if fails { Err(HandlerError::from("a bug")) } else { Ok(()) })
    };
    let service = service(scene, scenario, rng.fork());
    let broker = service.broker(scene).subscribe(scenario.subscription(), handler);
    let lasts = rng.u64(10..300);
    let run = Run::lasting(secs(lasts)).stop_when_caught_up(rng.bool());
    let dies = if scenario.kills && rng.bool() { rng.u64(1..lasts) } else { 2 * lasts };
    let running = timeout(secs(dies), broker.run(run));
    let (ended, ()) = tokio::join!(running, put_and_split(scene, rng, put, lasts / 2));
    // A later run makes up for one that failed or was killed.
    drop(ended);
}

async fn play(seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let (scenario, scene, mut put) = (Scenario::new(&mut rng), Scene::new(1), Put::new());
    scene.stream.look_through(secs(scenario.span));
    let calm = || scene.broker().subscribe(scenario.subscription(), scene.notes.handler());
    calm().run(scene.once()).await.unwrap();
    // The service's clock has a resolution of one second.
    sleep(secs(2)).await;
    for _ in 0..rng.usize(2..9) {
        let idle = if rng.bool() { rng.u64(1..200) } else { rng.u64(1..9_000) };
        put_and_split(&scene, &mut rng, &mut put, idle).await;
        run(&scene, scenario, &mut rng, &mut put).await;
    }
    for _ in 0..12 {
        sleep(secs(60)).await;
        let ended = calm().run(Run::lasting(secs(300)).stop_when_caught_up(true)).await;
        assert!(ended.is_ok(), "{seed}: {scenario:?}: {ended:?}");
    }
    for shard in scene.stream.shards() {
        let (all, mut seen) = (scene.notes.of(&shard), BTreeSet::new());
        let is_new = |text: &&String| seen.insert((*text).clone());
        let mut delivered: Vec<_> = all.iter().filter(is_new).cloned().collect();
        let mut put = put.remove(&shard).unwrap_or_default();
        let is_closed = put.last().is_some_and(|text| text == LAST);
        if scenario.lanes > NonZeroUsize::MIN {
            put.sort();
            delivered.sort();
        }
        assert_eq!(delivered, put, "{seed}: {shard}: {scenario:?}");
        let is_calm = !scenario.kills && !scenario.fails;
        assert!(!is_calm || all.len() == put.len(), "{seed}: repeated: {all:?}: {scenario:?}");
        let is_finished = scene.table.row(&shard).await.is_finished();
        assert_eq!(is_finished, is_closed, "{seed}: {shard}: {scenario:?}");
    }
}

#[test]
fn nothing_is_lost_or_repeated_in_hours_of_silence() {
    for case in 0..u64::from(cases() / 3) {
        let seed = seed::of_case(case);
        play_seeded(seed, play(seed));
    }
}
