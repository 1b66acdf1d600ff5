//! The DynamoDB store's reads against scripted replies: the cost of a scan (§quiet-costs-little),
//! unprocessed keys and timeouts.
#![cfg(feature = "dynamodb-lease")]

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_sdk_dynamodb::Client;
use aws_smithy_mocks::{MockResponse, mock};
use leasehold::lease::{
    DynamoLeaseStore, LeaseKey, LeaseStore, OwnerId, StoreErrorKind, StreamRow,
};
use leasehold::time::{TestClock, Timestamp};
use serde_json::{Value, json};

use crate::scripted_dynamodb::{client, config, fails, reply};

fn store_of(client: Client) -> DynamoLeaseStore {
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    DynamoLeaseStore::new(client, "leases").clock(clock)
}

/// Each call names its own IAM action.
#[seeded::test]
async fn a_missing_permission_to_read_is_named() {
    let denied = || fails(400, "AccessDeniedException", "not authorized");
    let rules = [
        mock!(Client::batch_get_item).then_http_response(denied),
        mock!(Client::get_item).then_http_response(denied),
        mock!(Client::update_item).then_http_response(denied),
    ];
    let store = store_of(client(&rules));
    let stream = LeaseKey::stream(None, "orders");
    let offered = StreamRow { opened_at: Some(Timestamp::from_secs(1)), ..StreamRow::default() };
    let errors = [
        ("dynamodb:BatchGetItem", store.read(&keys(1)).await.unwrap_err()),
        ("dynamodb:GetItem", store.read_stream(&stream).await.unwrap_err()),
        ("dynamodb:UpdateItem", store.open_stream(&stream, &offered).await.unwrap_err()),
    ];
    for (action, error) in errors {
        assert_eq!(error.kind(), StoreErrorKind::Table);
        assert!(error.to_string().contains(action), "{error}");
    }
}

fn keys(n: usize) -> Vec<LeaseKey> {
    (0..n).map(|id| LeaseKey::shard(None, "orders", &format!("{id:04}"))).collect()
}

/// A service that processes at most `most` keys per call, and the number of keys in each call.
fn reading(most: usize) -> (DynamoLeaseStore, Arc<Mutex<Vec<usize>>>) {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&asked);
    let rule = mock!(Client::batch_get_item).then_compute_response(move |input| {
        let wanted = &input.request_items().unwrap()["leases"];
        assert_eq!(wanted.consistent_read(), Some(true));
        let keys: Vec<Value> = wanted
            .keys()
            .iter()
            .map(|key| json!({ "lease_key": { "S": key["lease_key"].as_s().unwrap() } }))
            .collect();
        noted.lock().unwrap().push(keys.len());
        let (read, left) = keys.split_at(keys.len().min(most));
        // Each row's owner is its key, so that a test can distinguish them.
        let read = read.iter().map(|key| {
            let mut row = key.clone();
            row["lease_owner"] = key["lease_key"].clone();
            row["lease_expiry"] = json!({ "N": "1" });
            row
        });
        let mut body = json!({ "Responses": { "leases": read.collect::<Vec<_>>() } });
        body["UnprocessedKeys"] = match left.is_empty() {
            true => json!({}),
            false => json!({ "leases": { "Keys": left, "ConsistentRead": true } }),
        };
        MockResponse::Http(reply(200, &body))
    });
    (store_of(client(&[rule])), asked)
}

/// §quiet-costs-little: 100 rows a call.
#[seeded::test]
async fn a_thousand_rows_cost_ten_calls() {
    let (store, asked) = reading(100);
    let keys = keys(1_000);
    let rows = store.rows(&keys).await.unwrap();
    for (row, key) in rows.into_iter().zip(&keys) {
        let owner = row.unwrap().unwrap().owner.unwrap();
        assert_eq!(owner.as_str(), key.as_str());
    }
    assert_eq!(*asked.lock().unwrap(), [100; 10]);
}

#[seeded::test]
async fn only_unprocessed_keys_are_retried() {
    let (store, asked) = reading(40);
    let rows = store.read(&keys(100)).await.unwrap();
    assert!(rows.iter().all(|row| matches!(row, Ok(Some(_)))));
    assert_eq!(*asked.lock().unwrap(), [100, 60, 20]);
}

/// An unprocessed key is an error, never an absent row.
#[seeded::test]
async fn persistently_unprocessed_keys_fail_individually() {
    let (store, asked) = reading(0);
    for row in store.read(&keys(3)).await.unwrap() {
        let error = row.unwrap_err();
        assert_eq!(error.kind(), StoreErrorKind::Throttled);
        let text = error.to_string();
        assert!(text.contains("row orders:000") && text.contains("table leases"), "{text}");
    }
    assert_eq!(*asked.lock().unwrap(), [3; 6]);

    // One key of 150 is never processed.
    let hot = "orders:0007";
    let store = answering(move |keys| {
        let (left, read): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| key == hot);
        let rows = read.iter().map(|key| json!({ "lease_key": { "S": key } }));
        let left = left.iter().map(|key| json!({ "lease_key": { "S": key } }));
        let left = left.collect::<Vec<_>>();
        let unprocessed = match left.is_empty() {
            true => json!({}),
            false => json!({ "leases": { "Keys": left } }),
        };
        json!({ "Responses": { "leases": rows.collect::<Vec<_>>() }, "UnprocessedKeys": unprocessed })
    });
    for (row, key) in store.read(&keys(150)).await.unwrap().into_iter().zip(keys(150)) {
        match key.as_str() == hot {
            true => assert!(row.unwrap_err().is_transient()),
            false => assert!(row.unwrap().is_some(), "{key}"),
        }
    }
}

/// A reply that omits the table, or has rows without a key, does not prove any row absent.
#[seeded::test]
async fn malformed_reply_does_not_make_rows_absent() {
    let replies = [
        json!({}),
        json!({ "Responses": {}, "UnprocessedKeys": {} }),
        json!({ "Responses": { "leases": [{ "lease_owner": { "S": "me" } }] } }),
    ];
    for reply in replies {
        let store = answering(move |_| reply.clone());
        for row in store.read(&keys(2)).await.unwrap() {
            assert!(row.unwrap_err().is_transient());
        }
    }
    // An empty list for the table does.
    let store = answering(|_| json!({ "Responses": { "leases": [] }, "UnprocessedKeys": {} }));
    assert_eq!(store.read(&keys(2)).await.unwrap(), [Ok(None), Ok(None)]);
    // Duplicate and unrequested rows are ignored.
    let store = answering(|_| {
        let rows = ["orders:0001", "orders:0001", "other:0001"];
        let rows = rows.map(|key| json!({ "lease_key": { "S": key } }));
        json!({ "Responses": { "leases": rows }, "UnprocessedKeys": {} })
    });
    let rows = store.read(&keys(2)).await.unwrap();
    assert_matches!(rows[..], [Ok(None), Ok(Some(_))]);
}

/// The results of the read's other calls are still used.
#[seeded::test]
async fn transient_failure_affects_only_that_calls_keys() {
    let rule = mock!(Client::batch_get_item).then_compute_response(|input| {
        let keys = input.request_items().unwrap()["leases"].keys();
        let first = keys[0]["lease_key"].as_s().unwrap();
        let throttled = first.as_str() > "orders:0099";
        MockResponse::Http(match throttled {
            true => fails(400, "ThrottlingException", "later"),
            false => reply(200, &json!({ "Responses": { "leases": [] } })),
        })
    });
    let store = store_of(client(&[rule]));
    let rows = store.read(&keys(150)).await.unwrap();
    let unread = rows.iter().filter(|row| row.is_err()).count();
    assert_eq!((unread, rows.len()), (50, 150));
    // If every call fails, the whole read fails.
    let error = store.read(&keys(150)[100..]).await.unwrap_err();
    assert_eq!(error.kind(), StoreErrorKind::Throttled);
}

/// A service whose reply is computed from the requested keys.
fn answering(answer: impl Fn(Vec<String>) -> Value + Send + Sync + 'static) -> DynamoLeaseStore {
    let rule = mock!(Client::batch_get_item).then_compute_response(move |input| {
        let keys = input.request_items().unwrap()["leases"].keys();
        let keys = keys.iter().map(|key| key["lease_key"].as_s().unwrap().clone()).collect();
        MockResponse::Http(reply(200, &answer(keys)))
    });
    store_of(client(&[rule]))
}

/// The paused clock skips the wait, but still measures it.
#[seeded::test]
async fn unanswered_call_times_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Unlike the default client, this one ignores the environment's proxies.
    let http = aws_smithy_http_client::Builder::new().build_http();
    let config = config().endpoint_url(url).http_client(http);
    let store = store_of(Client::from_conf(config.build()));
    let begun = tokio::time::Instant::now();
    let error = store.acquire(&keys(1)[0], &OwnerId::from("me"), None, None).await.unwrap_err();
    assert_eq!(error.kind(), StoreErrorKind::Unavailable, "{error}");
    assert!(begun.elapsed() <= Duration::from_secs(4), "{:?}", begun.elapsed());
}
