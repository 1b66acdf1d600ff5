//! How runs share a stream ("Sharing" in docs/internals/rules.md): the real coordinators over a table with latency
//! and a stream that never ends, on a paused clock.
//!
//! | module | |
//! |---|---|
//! | `fair` | shares become fair, in scenes with names, in random ones (`CASES=900`) and at scale (`SHARDS=1000`) |
//! | `caps` | runs that hold no more than so many shards, and runs that only catch up |
//! | `claims` | what a claim does, and what it must not |
//! | `waiting` | what a run does that finds nothing to take |
//! | `failing` | what fails for good, in a schedule of a relay |
//! | `heirs` | who takes the shards of a run that ends, in a relay |
//! | `clocks` | hosts whose clocks are off |
//! | `steady` | schedules over hours: hand-overs, and the time that nobody reads |
//! | `shipped` | the schedule that template.yaml makes, with ticks that come late |
//! | `scene` | a case is played: its runs, and what happens to them |
//! | `judge` | what came of it |
//! | `stream` | the stream |
//! | `service` | DynamoDB, with a clock of its own |
//!
//! `CASES=900 SHARDS=1000 cargo test --all-features --test broker fairness:: -- --nocapture` plays more, and
//! prints the figures.

mod caps;
mod claims;
mod clocks;
mod failing;
mod fair;
mod heirs;
mod judge;
mod scene;
mod service;
mod shipped;
mod steady;
mod stream;
mod waiting;
