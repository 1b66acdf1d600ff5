//! leasehold: read Kinesis shards without a fleet.
//!
//! A schedule starts an invocation. It takes the shard leases that nobody owns or whose owner has
//! died, reads and handles records until near its timeout while it renews every 3 s, writes
//! checkpoints, and gives its leases back before it returns. Invocations that follow or overlap each
//! other share a stream as the instances of one service would. The leases live in a DynamoDB table,
//! one row per shard, every write conditional; delivery is at-least-once.
//!
//! # Your own function
//!
//! ```no_run
//! use leasehold::{each, lambda};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), leasehold::Error> {
//!     lambda::run(each(|record| async move {
//!         println!("{}: {}", record.sequence, std::str::from_utf8(&record.data)?);
//!         Ok(())
//!     }))
//!     .await
//! }
//! ```
//!
//! The settings come from the environment: see [`config::Config`]. [`lambda::serve`] takes a broker that you have
//! put together, [`Environment`] makes one outside Lambda, and [`Broker`] does without any environment.
//!
//! # The data's way
//!
//! ```text
//!                    ┌───────────────── one run of a Broker ──────────────────┐
//!                    │  Coordinator (one per stream)                          │
//!                    │    looks at rows, plans, takes leases                  │
//!                    │       │ starts, for each shard it takes                │
//!                    │       ▼                                                │
//!   Kinesis ─pages──▶│  Reader ─▶ Batcher ─▶ your Handler ─▶ Watermark        │
//!                    │                                          │             │
//!   lease table ◀────│────────── renew + checkpoint, 3 s ── Keeper            │
//!                    └────────────────────────────────────────────────────────┘
//! ```
//!
//! [docs/architecture.md](https://github.com/leasehold/leasehold/blob/main/docs/architecture.md) draws
//! more of it: the ways of a page, of a checkpoint, of a deadline and of a setting.
//!
//! # The rules
//!
//! What must hold has a name, a reason and a source in
//! [docs/rules.md](https://github.com/leasehold/leasehold/blob/main/docs/rules.md). Where a comment, a test
//! or a page says §durable-latest, it speaks of the rule of that name there.
//!
//! # The map
//!
//! Each module uses only those that stand below it.
//!
//! | module | what it is there for |
//! |---|---|
//! | `cli` | the operator's tool: its arguments and its output |
//! | `operator` | what an operator does to table and stream: reset, release, import, clean, redrive, check |
//! | [`lambda`] | the Lambda shell: a broker once, a run per invocation |
//! | [`Environment`] | what a program's environment makes: clients, a broker, a run |
//! | [`config`] | settings, read from the environment once and checked together |
//! | [`sdk`] | the AWS SDK, and connections for it that survive a freeze |
//! | [`Broker`] | which streams are read, through which store |
//! | [`Error`] | what a run failed on |
//! | `sharing` | who reads what: rows are looked at, shards are taken, claimed and given |
//! | `worker` | one shard from its take to its release, by the three below |
//! | `reading` | its records, from pages to the lanes: where reading begins, what is wanted, the end |
//! | `handling` | its records, from the lanes to the word that they are done, or to where they are given up |
//! | `keeping` | its lease while it is held: up to where all is done, renewals, the fence, the release |
//! | `context` | what all that works on one stream in one run has in common |
//! | [`Subscription`], [`Run`] | how a stream is read, how long a run lasts, and how it ends |
//! | `budget` | the memory for pages, shared by all shards of the process |
//! | `suspects` | the calls that the process may die of, of which one is not given up for the others |
//! | [`Filter`] | which records a handler gets |
//! | [`Summary`] | what a run did |
//! | [`Cause`] | what a stream or a shard failed on: to be matched, and told |
//! | [`handler`] | batches, what a handler may answer, and the built-in ones |
//! | [`destination`] | what batches that are given up are written to: SQS, SNS, S3 or one of yours |
//! | `json` | JSON that others have written, looked at for a few of its fields |
//! | [`StreamMetrics`] | what a run tells while it goes on |
//! | `counters` | the table of all that is counted, for this and the summary |
//! | [`lease`] | rows, conditional writes and the protocol over them; stores in memory and in DynamoDB |
//! | `spans` | which invocation, stream and shard a line of the log is about |
//! | [`stream`] | what a stream tells of itself, and the pages of its shards: Kinesis, polled |
//! | `esm` | the event of AWS's own event source mapping, which handlers and destinations write |
//! | [`Record`] | records and sequence numbers |
//! | [`Position`] | where reading begins |
//! | `aws` | what calls through the SDK have in common: signatures, failures, retries, timeouts |
//! | `backoff` | waits between tries |
//! | `signals` | SIGTERM and SIGINT, for the function and the tool |
//! | `panics` | what comes of a panic, in code of others or this crate's own |
//! | `limit` | what a setting may be, for builders and environment |
//! | `visits` | a count of steps, by which tests find work that grows faster than the stream |
//! | `words` | texts of a bounded length |
//! | [`time`] | timestamps and the injected clock |
//!
//! # Features
//!
//! | feature | default | |
//! |---|---|---|
//! | `lambda` | yes | [`lambda`], the function around a broker; brings `environment` |
//! | `lambda-target` | yes | [`handler::LambdaTarget`], which invokes a function of yours |
//! | `esm` | no | [`esm()`], for a Rust handler that was written for an event source mapping; brings `lambda` |
//! | `environment` | yes | [`Environment`] and [`config`]; brings `kinesis` and `dynamodb-lease` |
//! | `kinesis` | yes | [`stream::KinesisSource`]: a broker that reads from Kinesis |
//! | `dynamodb-lease` | yes | [`DynamoLeaseStore`] |
//! | `sqs` | yes | [`destination::SqsDestination`] |
//! | `sns` | yes | [`destination::SnsDestination`] |
//! | `s3` | yes | [`destination::S3Destination`] |
//! | `json` | yes | [`Filter`], [`handler::Jsonl`], metrics for CloudWatch, documents of what is given up |
//! | `aws` | yes | what all that talks to AWS has in common: the others bring it |
//! | `cli` | no | the operator's tool `leasehold`, which is not part of the function |
//! | `test-util` | no | [`lease::conformance`], a stream in memory and a clock for tests |
//!
//! Without any of them (`default-features = false`) a [`Broker`] with a store and a source of your own has no
//! AWS SDK, no Lambda runtime and no `serde_json` among its dependencies. What it has: `tokio`, `tokio-util`,
//! `futures-util` and `async-trait` to run on; `tracing` for logs; `thiserror`; `serde` for rows and summaries;
//! `bytes` for payloads; `prost` and `md-5`, as producers pack records into aggregates; `uuid` and `fastrand`, as
//! no two runs may have one owner id, or try shards in the same order.
// What some features leave unused, or point to in vain, others have a use for: with all of them nothing is.
#![cfg_attr(
    not(all(feature = "lambda", feature = "lambda-target", feature = "sqs")),
    allow(dead_code, unused_imports)
)]
#![cfg_attr(
    not(all(
        feature = "lambda",
        feature = "lambda-target",
        feature = "sqs",
        feature = "sns",
        feature = "s3",
        feature = "esm",
        feature = "test-util"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![deny(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::expect_used, clippy::too_many_lines))]

#[cfg(feature = "aws")]
mod aws;
mod backoff;
mod broker;
mod budget;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "environment")]
pub mod config;
mod context;
mod counters;
pub mod destination;
#[cfg(feature = "environment")]
mod environment;
mod error;
mod esm;
#[cfg(feature = "json")]
mod filter;
#[cfg(not(feature = "json"))]
#[path = "filter/none.rs"]
mod filter;
#[cfg(test)]
mod generated;
pub mod handler;
mod handling;
#[cfg(feature = "json")]
mod json;
mod keeping;
#[cfg(feature = "lambda")]
pub mod lambda;
pub mod lease;
mod limit;
mod metrics;
#[cfg(feature = "cli")]
mod operator;
mod panics;
mod position;
mod problem;
mod reading;
mod record;
mod run;
#[cfg(feature = "aws")]
pub mod sdk;
mod sharing;
#[cfg(any(feature = "lambda", feature = "cli"))]
mod signals;
mod spans;
pub mod stream;
mod subscription;
mod summary;
mod suspects;
pub mod time;
mod visits;
mod words;
mod worker;

// What stands in signatures here, so that nobody has to guess a version.
pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use tokio::runtime::Handle;
pub use tokio_util::sync::CancellationToken;
#[cfg(feature = "esm")]
pub use {aws_lambda_events, lambda_runtime};

pub use broker::Broker;
pub use destination::{Destination, Discard};
#[cfg(feature = "environment")]
pub use environment::Environment;
pub use error::Error;
#[cfg(feature = "json")]
pub use filter::{Filter, FilterError};
#[cfg(feature = "esm")]
pub use handler::esm;
pub use handler::{Batch, Handled, Handler, HandlerError, each};
#[cfg(feature = "dynamodb-lease")]
pub use lease::DynamoLeaseStore;
pub use lease::{LeaseStore, MemoryLeaseStore};
pub use limit::ConfigError;
pub use metrics::{Metric, StreamMetrics};
pub use panics::Panicked;
pub use position::{OnGap, Position};
pub use problem::{Cause, Failure, Problem};
#[cfg(any(test, feature = "test-util"))]
pub use record::Aggregate;
pub use record::{HashRange, NotAHashRange, NotASequenceNumber, Record, SequenceNumber};
pub use run::Run;
pub use stream::{InvalidStreamName, StreamName};
pub use subscription::Subscription;
pub use summary::{Origin, Outcome, Reason, ShardSummary, Summary};

/// Its programs are compiled as they stand there.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/handlers.md")]
struct HandlersPage;
