//! Tests of the AWS clients in isolation: lease stores, Kinesis and destinations.

mod destinations;
mod fan_out;
mod hosts;
mod http2;
mod kinesis_listing;
mod kinesis_source;
mod lease_faults;
mod lease_reads;
mod lease_store;
mod other_tables;
mod proxy_replies;
mod stored;
#[cfg(all(feature = "test-util", feature = "dynamodb-lease"))]
mod timeless_table;
mod window_state;

#[path = "../support/moto_destinations.rs"]
#[allow(dead_code, reason = "each test binary uses its own part")]
mod moto_destinations;
#[path = "../support/scripted_dynamodb.rs"]
mod scripted_dynamodb;
