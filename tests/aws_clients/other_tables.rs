//! The DynamoDB store's listing of other lease tables, against scripted replies (§other-table-refused).
#![cfg(feature = "dynamodb-lease")]

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_sdk_dynamodb::Client;
use aws_smithy_mocks::{MockResponse, mock};
use leasehold::lease::{DynamoLeaseStore, LeaseStore};
use serde_json::json;

use crate::scripted_dynamodb::{client, fails, reply};

const PAGE: usize = 100;

/// Every third call is throttled, so a listing that started again after an error would never end.
#[seeded::test]
async fn listing_finds_the_lease_tables_among_2_500_despite_throttles() {
    let names = Vec::from_iter((0..2_500).map(|number| match number {
        3 | 1_200 | 2_499 => format!("t{number:04}-LeaseTable-ABC"),
        _ => format!("t{number:04}"),
    }));
    let calls = AtomicUsize::new(0);
    let rule = mock!(Client::list_tables).then_compute_response(move |input| {
        if calls.fetch_add(1, Ordering::SeqCst).is_multiple_of(3) {
            return MockResponse::Http(fails(400, "ThrottlingException", "Rate exceeded"));
        }
        let after = input.exclusive_start_table_name().unwrap_or_default();
        let page = Vec::from_iter(names.iter().filter(|name| name.as_str() > after).take(PAGE));
        let last = page.last().filter(|last| Some(**last) != names.last());
        MockResponse::Http(reply(
            200,
            &json!({ "TableNames": page, "LastEvaluatedTableName": last }),
        ))
    });

    let own = "arn:aws:dynamodb:eu-west-1:111122223333:table/t1200-LeaseTable-ABC";
    let tables = DynamoLeaseStore::new(client(&[rule]), own).other_tables().await.unwrap();
    assert_eq!(tables, ["t0003-LeaseTable-ABC", "t2499-LeaseTable-ABC"]);
}

#[seeded::test]
async fn denied_listing_is_not_repeated_and_blames_no_table() {
    let denied = || fails(400, "AccessDeniedException", "not authorized");
    let rules = [mock!(Client::list_tables).then_http_response(denied)];

    let error = DynamoLeaseStore::new(client(&rules), "leases").other_tables().await.unwrap_err();
    assert!(!error.is_transient());
    assert_eq!(rules[0].num_calls(), 1);
    let text = error.to_string();
    assert!(
        text.starts_with("ListTables in eu-west-1 failed") && !text.contains("leases"),
        "{text}"
    );
}
