//! A tumbling window's state in DynamoDB's rows (§state-with-checkpoint).
#![cfg(all(feature = "test-util", feature = "dynamodb-lease"))]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::stream::MemoryStream;
use leasehold::time::TestClock;
use leasehold::{Batch, Broker, DynamoLeaseStore, Position, Run, Subscription};
use leasehold_testkit::dynamo::{Dynamo, Options};
use leasehold_testkit::paused::PacedClock;
use leasehold_testkit::wait::within;

use crate::timeless_table::{NOW, TABLE};

#[seeded::test]
async fn a_state_of_1_mb_reaches_the_next_run_and_is_then_deleted() {
    let _time = PacedClock::start().await;
    let dynamo = Dynamo::start(Options::default()).await;
    dynamo.create_lease_table(TABLE).await;
    let clock = TestClock::starting_at(NOW);
    let stream = MemoryStream::new("orders".parse().unwrap(), 1, clock.clone());
    let shard = stream.shards().remove(0);
    stream.put(&shard, "key", b"one".to_vec()).unwrap();

    // Each repetition takes four bytes of JSON.
    let state = "é\"".repeat(250_000);
    let final_calls = Arc::new(Mutex::new(Vec::new()));
    let run = async || {
        let (state, final_calls) = (state.clone(), final_calls.clone());
        let handler = move |batch: Batch| {
            let window = batch.window().unwrap();
            if window.is_final() {
                let is_intact = window.state::<String>().unwrap() == state;
                final_calls.lock().unwrap().push((is_intact, window.is_terminated_early()));
            }
            std::future::ready(window.set_state(&state))
        };
        let subscription = Subscription::new("orders").start_at(Position::TrimHorizon);
        let subscription = subscription.tumbling_window(Duration::from_secs(900));
        let store = DynamoLeaseStore::new(dynamo.client(), TABLE);
        let broker = Broker::new(stream.clone(), store.clock(clock.clone()).without_correction());
        let broker = broker.clock(clock.clone()).subscribe(subscription, handler);
        let run = broker.run(Run::until_stopped().stop_when_caught_up(true));
        within("the end of the run", run).await.unwrap().records
    };
    let state_rows =
        async || dynamo.rows(TABLE).await.keys().filter(|key| key.contains(":window/")).count();

    assert_eq!((run().await, state_rows().await), (1, 4));
    stream.split(&shard);
    assert_eq!((run().await, state_rows().await), (0, 0));
    assert_eq!(*final_calls.lock().unwrap(), [(true, false)]);
}
