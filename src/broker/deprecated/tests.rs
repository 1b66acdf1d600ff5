//! Programs in the style of 0b73da8.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::config::{Config, FailureConfig, FunctionConfig, ReadShare};
use crate::handler::{Batch, BatchParts, Count};
use crate::lease::{Behind, Resume, Row};
use crate::stream::MemoryStream;
use crate::time::{TestClock, Timestamp};
use crate::{
    Broker, DynamoLeaseStore, LeaseStore, MemoryLeaseStore, Run, StreamName, Subscription,
};

const NOW: Timestamp = Timestamp::from_secs(1_800_000_000);

fn vars(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings
        .iter()
        .map(|(name, value)| (format!("LEASEHOLD_{name}"), (*value).to_owned()))
        .collect()
}

#[seeded::test]
async fn a_broker_is_built_from_the_fields_of_a_config() {
    let until = NOW + Duration::from_secs(10);
    let settings =
        [("STREAMS", "orders"), ("START_AT", "trim_horizon"), ("UNTIL", &until.to_string())];
    let config = Config::from_vars(vars(&settings)).unwrap();
    let clock = TestClock::starting_at(NOW);
    let stream = MemoryStream::new(config.streams[0].clone(), 1, clock.clone());
    let shard = stream.shards().remove(0);
    stream.put(&shard, "key", "data");
    let subscription = Subscription::new(config.streams[0].clone())
        .start_at(config.start_at)
        .until(config.until.unwrap())
        .on_gap(config.on_gap)
        .batch_size(config.batch_size)
        .batching_window(config.batching_window)
        .deaggregate(config.deaggregate)
        .parallelization_factor(config.parallelization_factor)
        .poll(config.poll)
        .read_share(config.read_share.into());
    let totals = Arc::new(Mutex::new([0; 3]));
    let observed = totals.clone();
    let store = MemoryLeaseStore::with_clock(clock.clone());
    let broker = Broker::reading(stream, store).clock(clock).observe(move |metrics| {
        let counts = [metrics.leases_taken, metrics.leases_lost, metrics.throttles];
        observed.lock().unwrap().iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    });
    let run = Run::lasting(Duration::from_secs(600)).margin(config.margin);
    let summary = broker.subscribe(subscription, Count).run(run).await.unwrap();
    assert_eq!((summary.records, *totals.lock().unwrap()), (1, [1, 0, 0]));
}

#[test]
fn a_row_says_how_far_a_bounded_read_got() {
    let value = Resume { read_until: Some(NOW), ..Resume::default() };
    let row = Row { resume: Some(Behind { checkpoint: None, value }), ..Row::default() };
    assert!(row.is_read_until(NOW) && !row.is_read_until(NOW + Duration::from_secs(1)));
    assert!(!Row::default().is_read_until(NOW));
}

#[test]
fn the_fields_of_a_config_have_the_values_of_their_settings() {
    let settings = [
        ("STREAMS", "orders"),
        ("HANDLER", "lambda:billing"),
        ("NAMESPACE", "replay"),
        ("READ_SHARE", "0.25"),
        ("RELAY_MS", "130000"),
        ("ON_FAILURE", "discard"),
        ("MAXIMUM_RETRY_ATTEMPTS", "3"),
        ("PARK_FAILING_KEYS", "true"),
    ];
    let config = FunctionConfig::from_vars(vars(&settings)).unwrap().config;
    assert_eq!((config.namespace.as_deref(), config.deaggregate), (Some("replay"), false));
    assert_eq!(
        (config.read_share, config.relay),
        (ReadShare::new(0.25), Some(Duration::from_secs(130)))
    );
    let FailureConfig { on_failure, maximum_retry_attempts, parks, bisect, .. } = config.failure;
    assert_eq!(
        (on_failure, maximum_retry_attempts, parks, bisect),
        (config.on_failure, Some(3), true, false)
    );
}

#[seeded::test]
async fn a_dynamo_store_takes_a_clock() {
    let config = aws_sdk_dynamodb::Config::builder().behavior_version_latest();
    let config = config.http_client(aws_smithy_mocks::create_mock_http_client());
    let store =
        DynamoLeaseStore::new(aws_sdk_dynamodb::Client::from_conf(config.build()), "leases");
    assert_eq!(store.with_clock(TestClock::starting_at(NOW)).now(), NOW);
}

#[test]
fn a_batch_is_made_from_its_parts() {
    let batch = Batch::from(BatchParts {
        records: vec![crate::handler::testing::plain(1)],
        stream: StreamName::parse("orders").unwrap(),
        stream_arn: "arn".into(),
        shard: "shard".into(),
        invocation: "test".into(),
        behind_ms: None,
        deadline: None,
        cancelled: CancellationToken::new(),
    });
    assert_eq!((batch.len(), batch.shard()), (1, "shard"));
}
