use leasehold::sdk::dynamodb::types::AttributeValue;
use leasehold::{Batch, HandlerError};

use super::count;

#[tokio::test]
async fn orders_are_summed() {
    let orders = [r#"{"product":"tea","quantity":2}"#, r#"{"product":"tea","quantity":3}"#];
    let writes = count("counts", Batch::of(orders).build()).await.unwrap();
    assert_eq!(writes.len(), 1);
    let update = writes.actions()[0].update().unwrap();
    assert_eq!(update.key()["id"], AttributeValue::S("tea".into()));
    let values = update.expression_attribute_values().unwrap();
    assert_eq!(values[":sum"], AttributeValue::N("5".into()));
}

#[tokio::test]
async fn a_bad_order_is_invalid() {
    let orders = [r#"{"product":"tea","quantity":"two"}"#];
    let error = count("counts", Batch::of(orders).build()).await.unwrap_err();
    assert!(HandlerError::from(error).is_invalid());
}
