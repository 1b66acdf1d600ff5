//! How runs share a stream ("Sharing" in docs/internals/rules.md). The real coordinators run on a
//! paused clock, against a table with latency and an endless stream.
//!
//! | Module | Contents |
//! |---|---|
//! | `fair` | Shares converge: fixed cases, random ones (`CASES`) and large ones (`SHARDS`) |
//! | `caps` | Runs with `max_shards`, and runs that only catch up |
//! | `claims` | The effects and limits of claims |
//! | `waiting` | Runs that find no free shard |
//! | `failing` | Permanent failures in a relay |
//! | `successors` | Which standby succeeds a run in a relay |
//! | `clocks` | Hosts with skewed clocks |
//! | `steady` | Hand-overs and unread time over hours |
//! | `shipped` | The schedule of template.yaml, with late ticks |
//! | `scene` | Helper: runs a case and injects its faults |
//! | `analysis` | Helper: computes shares, hand-overs and gaps |
//! | `stream` | Helper: the stream |
//! | `service` | Helper: DynamoDB with its own clock |
//!
//! To run more cases and print the figures:
//! `CASES=900 SHARDS=1000 cargo test --test broker fairness:: -- --nocapture`

mod analysis;
mod caps;
mod claims;
mod clocks;
mod failing;
mod fair;
mod scene;
mod service;
mod shipped;
mod steady;
mod stream;
mod successors;
mod waiting;
