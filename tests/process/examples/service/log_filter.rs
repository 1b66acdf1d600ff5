//! The events that the example's log leaves out.

#[allow(dead_code, reason = "only its filter is tested here")]
#[path = "../../../../examples/service/logs.rs"]
mod logs;

use tracing::{Level, enabled};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::prelude::*;

#[test]
fn only_the_sdks_crates_lose_their_debug_events() {
    let subscriber = tracing_subscriber::registry().with(filter_fn(logs::is_safe_to_log));
    tracing::subscriber::with_default(subscriber, || {
        assert!(enabled!(target: "aws_orders", Level::DEBUG));
        assert!(!enabled!(target: "aws_sdk_kinesis::operation", Level::DEBUG));
        assert!(!enabled!(target: "aws_smithy_runtime::client", Level::DEBUG));
        assert!(!enabled!(target: "aws_sigv4::http_request", Level::TRACE));
    });
}
