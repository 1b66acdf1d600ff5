//! Plays a plan, or many, and reports what was violated.

use std::ops::Range;
use std::sync::Mutex;

use crate::plan::Plan;
use crate::world::{Shared, Violation, World, lock};
use crate::{deployment, storm};

/// A history that is ready to be played.
pub struct History(Shared);

pub struct Played {
    pub violation: Option<Violation>,
    pub miss: Option<Violation>,
    pub events: Vec<String>,
}

impl History {
    pub fn of(plan: Plan) -> Self {
        Self(World::shared(plan))
    }

    /// Adds every call and checkpoint to the events.
    pub fn traced(self) -> Self {
        lock(&self.0).is_traced = true;
        self
    }

    /// Ignores the violations of all other checks.
    pub fn seeking(self, check: &'static str) -> Self {
        lock(&self.0).sought = Some(check);
        self
    }

    pub fn play(self) -> Played {
        let is_storm = lock(&self.0).plan.storm().is_some();
        if is_storm {
            storm::play(&self.0);
        } else {
            deployment::play(&self.0);
        }
        let mut world = lock(&self.0);
        let events = std::mem::take(&mut world.events);
        Played { violation: world.violation.take(), miss: world.miss.take(), events }
    }
}

impl Played {
    /// Its violation of safety, or else its missed time bound.
    pub fn failure(&self) -> Option<&Violation> {
        self.violation.as_ref().or(self.miss.as_ref())
    }

    /// How many events have this text.
    pub fn count(&self, text: &str) -> usize {
        self.events.iter().filter(|event| event.contains(text)).count()
    }
}

/// Plays a plan, and fails with the events before its violation or missed time bound.
pub fn assert_holds(plan: Plan) -> Played {
    let played = History::of(plan).traced().play();
    if let Some(Violation { check, text }) = played.failure() {
        let mark = format!("VIOLATED {check}");
        let end = played.events.iter().position(|event| event.contains(&mark)).unwrap();
        let last = &played.events[end.saturating_sub(60)..end];
        panic!("{}\n{check}: {text}", last.join("\n"));
    }
    played
}

/// Plays one seed, and prints its events and its plan.
pub fn replay(plan: Plan) {
    let played = History::of(plan.clone()).traced().play();
    println!("{}\n{plan:#?}", played.events.join("\n"));
    assert!(played.failure().is_none(), "{:?}", played.failure());
}

/// The seeds that failed a check.
#[derive(Debug, Default)]
pub struct Findings {
    pub violations: Vec<u64>,
    pub misses: Vec<u64>,
}

impl Findings {
    pub fn is_acceptable(&self, most_misses: usize) -> bool {
        self.violations.is_empty() && self.misses.len() <= most_misses
    }

    pub fn add(&mut self, seed: u64, played: &Played) {
        if let Some(Violation { check, text }) = &played.violation {
            println!("seed {seed} VIOLATES SAFETY, {check}: {text}");
            self.violations.push(seed);
        } else if let Some(Violation { check, text }) = &played.miss {
            println!("seed {seed} misses a time bound, {check}: {text}");
            self.misses.push(seed);
        }
    }
}

/// Plays the seeds on all cores. Fails if one violates safety, or more than `most_misses` miss a time bound.
pub fn explore(seeds: Range<u64>, most_misses: usize, plan_of: fn(u64) -> Plan) {
    let unplayed = Mutex::new(seeds.clone());
    let findings = Mutex::new(Findings::default());
    let next_seed = || unplayed.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let played = History::of(plan_of(seed)).play();
                    findings.lock().unwrap().add(seed, &played);
                }
            });
        }
    });

    let findings = findings.into_inner().unwrap();
    assert!(
        findings.is_acceptable(most_misses),
        "replay these with `make simulate SEED=…`; {most_misses} misses were allowed: {findings:?}"
    );
    let misses = findings.misses.len();
    println!("the seeds {seeds:?} are safe, and {misses} miss a time bound");
}
