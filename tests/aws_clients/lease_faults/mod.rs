//! The DynamoDB store against scripted replies: lost replies, its own late writes, throttling, and
//! the errors for an unusable table (§lost-reply-is-no-lost-lease).
#![cfg(feature = "dynamodb-lease")]

mod manual_edits;
mod omitted_rows;

use std::assert_matches;
use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::operation::update_item::UpdateItemInput;
use aws_sdk_dynamodb::types::AttributeValue;
use aws_smithy_mocks::{MockResponse, mock};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use leasehold::lease::{
    Acquire, DynamoLeaseStore, Hold, LEASE_DURATION, Lease, LeaseKey, LeaseStore, OwnerId,
    OwnerProgress, StoreError, StoreErrorKind,
};
use leasehold::time::{Clock, Timestamp};
use serde_json::{Value, json};

use crate::scripted_dynamodb::{client, fails, reply};

type Item = HashMap<String, AttributeValue>;

/// The outcome of one `UpdateItem`.
#[derive(Clone)]
enum Fault {
    /// It is applied and answered.
    None,
    /// It is applied, and the reply is lost.
    ReplyLost,
    /// Its condition fails, and the reply shows this row, or that there is none.
    Refused(Option<Value>),
    /// Its condition fails, and the reply shows the current row.
    Stale,
    /// It is applied and the reply is lost. An operator then sets this checkpoint.
    ReplyLostThenEdited(&'static str),
    /// Its condition fails, and the reply omits the row.
    Terse,
    /// It is applied, and the reply omits the row.
    AppliedTersely,
    /// The service answers with this error.
    Error(u16, &'static str, &'static str),
}

/// A table of one row, in which a script decides the outcome of each write. Conditions are not
/// evaluated here; `lease_store` tests them against the stand-in.
#[derive(Default)]
struct Table {
    row: Item,
    script: Vec<Fault>,
    writes: Vec<UpdateItemInput>,
    reads: usize,
    /// The errors of the next reads.
    unread: Vec<(u16, &'static str)>,
}

impl Table {
    fn answer(&mut self, write: &UpdateItemInput) -> HttpResponse {
        assert!(!self.script.is_empty(), "an unscripted write: {write:?}");
        self.writes.push(write.clone());
        match self.script.remove(0) {
            Fault::None => {
                apply(write, &mut self.row);
                reply(200, &json!({ "Attributes": wire(&self.row) }))
            }
            Fault::ReplyLost => {
                apply(write, &mut self.row);
                fails(500, "InternalServerError", "the reply is lost")
            }
            Fault::ReplyLostThenEdited(checkpoint) => {
                apply(write, &mut self.row);
                let checkpoint = AttributeValue::S(checkpoint.to_owned());
                self.row.insert("checkpoint".to_owned(), checkpoint);
                fails(500, "InternalServerError", "the reply is lost")
            }
            Fault::Refused(row) => {
                if row.is_none() {
                    self.row.clear();
                }
                refused(row)
            }
            Fault::Terse => refused(None),
            Fault::AppliedTersely => {
                apply(write, &mut self.row);
                reply(200, &json!({}))
            }
            Fault::Stale => refused(Some(wire(&self.row))),
            Fault::Error(status, code, message) => fails(status, code, message),
        }
    }
}

impl Table {
    /// The reply to a read of the row.
    fn shown(&mut self) -> HttpResponse {
        self.reads += 1;
        if let Some((status, code)) = self.unread.pop() {
            return fails(status, code, "not now");
        }
        let rows = if self.row.is_empty() { vec![] } else { vec![wire(&self.row)] };
        reply(200, &json!({ "Responses": { "leases": rows }, "UnprocessedKeys": {} }))
    }
}

fn refused(row: Option<Value>) -> HttpResponse {
    let mut body = json!({
        "__type": "com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException",
        "message": "The conditional request failed",
    });
    if let Some(row) = row {
        body["Item"] = row;
    }
    reply(400, &body)
}

fn wire(row: &Item) -> Value {
    row.iter().map(|(name, value)| (name.clone(), wire_value(value))).collect()
}

fn wire_value(value: &AttributeValue) -> Value {
    match value {
        AttributeValue::S(text) => json!({ "S": text }),
        AttributeValue::N(number) => json!({ "N": number }),
        AttributeValue::M(members) => json!({ "M": wire(members) }),
        other => panic!("unexpected attribute type: {other:?}"),
    }
}

/// Applies an update expression of the form `SET #a = :a, ... REMOVE #b, ...`.
fn apply(write: &UpdateItemInput, row: &mut Item) {
    row.extend(write.key().unwrap().clone());
    let (names, values) =
        (write.expression_attribute_names().unwrap(), write.expression_attribute_values());
    let update = write.update_expression().unwrap();
    let (sets, removes) = update.split_once("REMOVE").unwrap_or((update, ""));
    for set in sets.trim().trim_start_matches("SET ").split(", ") {
        let (name, value) = set.trim().split_once(" = ").unwrap();
        row.insert(names[name].clone(), values.unwrap()[value].clone());
    }
    for name in removes.split(", ").map(str::trim).filter(|name| !name.is_empty()) {
        row.remove(&names[name]);
    }
}

/// A wall clock that stands still unless it is moved.
#[derive(Debug)]
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Ordering::SeqCst))
    }
}

/// A store, the table behind it, and its clock.
struct Scene {
    store: DynamoLeaseStore,
    table: Arc<Mutex<Table>>,
    clock: Arc<ManualClock>,
}

impl Scene {
    fn follow(&self, script: &[Fault]) {
        self.table.lock().unwrap().script = script.to_vec();
    }

    /// Asserts that the whole script has been used.
    fn assert_over(&self) {
        assert!(self.table.lock().unwrap().script.is_empty(), "a fault did not happen");
    }

    /// The counter in each write's condition.
    fn required(&self) -> Vec<Option<String>> {
        self.table.lock().unwrap().writes.iter().map(required).collect()
    }
}

/// A table without a row, whose writes follow `script`.
fn following(script: &[Fault]) -> Scene {
    let table = Arc::new(Mutex::new(Table::default()));
    let asked = Arc::clone(&table);
    let answer = move |write: &_| MockResponse::Http(asked.lock().unwrap().answer(write));
    let writes = mock!(Client::update_item).then_compute_response(answer);
    let asked = Arc::clone(&table);
    let shown = move |_: &_| MockResponse::Http(asked.lock().unwrap().shown());
    let reads = mock!(Client::batch_get_item).then_compute_response(shown);
    let clock = Arc::new(ManualClock(AtomicI64::new(1_700_000_000_000)));
    let store = DynamoLeaseStore::new(client(&[writes, reads]), "leases").clock(clock.clone());
    let scene = Scene { store, table, clock };
    scene.follow(script);
    scene
}

const SHARD: &str = "orders:shardId-000000000000";

fn key() -> LeaseKey {
    LeaseKey::shard(None, "orders", "shardId-000000000000")
}

fn me() -> OwnerId {
    OwnerId::from("me")
}

fn owner_progress() -> OwnerProgress {
    OwnerProgress { checkpoint: Some("12".parse().unwrap()), ..OwnerProgress::default() }
}

/// A newly acquired lease with counter 1. Further writes follow `script`.
async fn holding(script: &[Fault]) -> (Scene, Lease) {
    let scene = following(&[Fault::None]);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    scene.follow(script);
    (scene, taken.lease)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    Renew,
    Checkpoint,
    Release,
}

const WRITES: [Write; 3] = [Write::Renew, Write::Checkpoint, Write::Release];

impl Write {
    async fn on(self, store: &DynamoLeaseStore, lease: &mut Lease) -> Result<Hold, StoreError> {
        match self {
            Write::Renew => store.renew(lease, &owner_progress()).await,
            Write::Checkpoint => store.checkpoint(lease, &owner_progress()).await,
            Write::Release => store.release(lease, &owner_progress()).await,
        }
    }
}

/// The counter in a write's condition.
fn required(write: &UpdateItemInput) -> Option<String> {
    let counter = write.expression_attribute_values()?.get(":if_lease_counter")?;
    counter.as_n().ok().cloned()
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

/// A row that this owner still holds, with values that it did not write.
fn edited(counter: &str, checkpoint: Option<&str>) -> Value {
    let mut row = json!({
        "lease_key": { "S": SHARD }, "lease_owner": { "S": "me" },
        "lease_expiry": { "N": "1700000000000" }, "lease_counter": { "N": counter },
    });
    if let Some(checkpoint) = checkpoint {
        row["checkpoint"] = json!({ "S": checkpoint });
    }
    row
}

fn theirs() -> Value {
    json!({
        "lease_key": { "S": SHARD }, "lease_owner": { "S": "other" },
        "lease_expiry": { "N": "4000000000000" }, "lease_counter": { "N": "9" },
        "checkpoint": { "S": "20" },
    })
}

fn unowned() -> Value {
    json!({
        "lease_key": { "S": SHARD }, "lease_counter": { "N": "9" }, "checkpoint": { "S": "20" },
    })
}

/// §only-the-owner-writes
#[seeded::test]
async fn every_write_requires_the_owner_and_the_counter() {
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::None]).await;
        write.on(&scene.store, &mut lease).await.unwrap();
        for input in &scene.table.lock().unwrap().writes {
            let condition = input.condition_expression().unwrap();
            let names = input.expression_attribute_names().unwrap();
            for attribute in ["lease_owner", "lease_counter"] {
                let (placeholder, _) = names.iter().find(|(_, name)| *name == attribute).unwrap();
                assert!(condition.contains(placeholder.as_str()), "{write:?}: {condition}");
            }
        }
        assert_eq!(scene.required(), [None, some("1")], "{write:?}");
    }
}

/// The retry is rejected, but the row shows that the first attempt was applied.
#[seeded::test]
async fn a_write_survives_a_lost_reply() {
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Stale]).await;
        let lost = write.on(&scene.store, &mut lease).await.unwrap_err();
        assert_eq!(lost.kind(), StoreErrorKind::Unavailable, "{write:?}");
        let hold = write.on(&scene.store, &mut lease).await.unwrap();
        let Hold::Kept(row) = hold else { panic!("{write:?}: {hold:?}") };
        assert_eq!(row.checkpoint, owner_progress().checkpoint, "{write:?}");
        assert_eq!(row.owner.is_none(), write == Write::Release, "{write:?}");
        assert_eq!(row.counter, Some(2), "{write:?}");
        scene.assert_over();
    }
}

/// A retry keeps the first attempt's values, so the lease counts from that attempt.
#[seeded::test]
async fn retried_renewal_keeps_its_first_expiry() {
    let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Stale]).await;
    let first_try = scene.clock.wall();
    scene.store.renew(&mut lease, &owner_progress()).await.unwrap_err();
    scene.clock.0.fetch_add(1_000, Ordering::SeqCst);
    let hold = scene.store.renew(&mut lease, &owner_progress()).await.unwrap();
    let Hold::Kept(row) = hold else { panic!("{hold:?}") };
    assert_eq!(row.expiry, Some(first_try + LEASE_DURATION));
    scene.assert_over();
}

/// The new renewal has a later expiry, so it adopts the first one's counter and overwrites it.
#[seeded::test]
async fn renewal_survives_an_old_lost_reply() {
    let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Stale, Fault::None]).await;
    scene.store.renew(&mut lease, &owner_progress()).await.unwrap_err();
    scene.clock.0.fetch_add(8_000, Ordering::SeqCst);
    let hold = scene.store.renew(&mut lease, &owner_progress()).await.unwrap();
    let Hold::Kept(row) = hold else { panic!("{hold:?}") };
    assert_eq!(row.expiry, Some(scene.clock.wall() + LEASE_DURATION));
    assert_eq!(scene.required(), [None, some("1"), some("1"), some("2")]);
    scene.assert_over();
}

#[seeded::test]
async fn acquisition_survives_a_lost_reply() {
    let scene = following(&[Fault::ReplyLost, Fault::Stale]);
    let lost = scene.store.acquire(&key(), &me(), None, None).await.unwrap_err();
    assert_eq!(lost.kind(), StoreErrorKind::Unavailable);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    assert_eq!((taken.lease.owner(), taken.row.counter), (&me(), Some(1)));
    scene.assert_over();
}

#[seeded::test]
async fn acquisition_survives_an_old_lost_reply() {
    let scene = following(&[Fault::ReplyLost, Fault::Stale, Fault::None]);
    scene.store.acquire(&key(), &me(), None, None).await.unwrap_err();
    scene.clock.0.fetch_add(1_000, Ordering::SeqCst);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    assert_eq!(taken.row.expiry, Some(scene.clock.wall() + LEASE_DURATION));
    assert!(!taken.had_expired);
    assert_eq!(scene.required(), [None, None, some("1")]);
    scene.assert_over();
}

#[seeded::test]
async fn own_late_write_is_adopted_and_overwritten() {
    for write in WRITES {
        let (scene, mut lease) = holding(&[Fault::ReplyLost, Fault::Stale, Fault::None]).await;
        let older =
            OwnerProgress { checkpoint: Some("11".parse().unwrap()), ..OwnerProgress::default() };
        scene.store.renew(&mut lease, &older).await.unwrap_err();
        let hold = write.on(&scene.store, &mut lease).await.unwrap();
        let Hold::Kept(row) = hold else { panic!("{write:?}: {hold:?}") };
        assert_eq!(row.counter, Some(3), "{write:?}");
        assert_eq!(row.checkpoint, owner_progress().checkpoint, "{write:?}");
        assert_eq!(scene.required(), [None, some("1"), some("1"), some("2")], "{write:?}");
    }
}

#[seeded::test]
async fn own_late_acquisition_is_adopted() {
    let late = edited("8", Some("11"));
    let scene = following(&[Fault::Refused(Some(late)), Fault::None]);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    let Acquire::Taken(taken) = acquired else { panic!("{acquired:?}") };
    assert_eq!(taken.row.counter, Some(9));
    assert!(!taken.had_expired);
    assert_eq!(scene.required(), [None, some("8")]);
}

#[seeded::test]
async fn stolen_released_or_deleted_row_loses_the_lease() {
    for write in WRITES {
        for found in [Some(theirs()), Some(unowned()), None] {
            let (scene, mut lease) = holding(&[Fault::Refused(found.clone())]).await;
            let hold = write.on(&scene.store, &mut lease).await.unwrap();
            let Hold::Lost(row) = hold else { panic!("{write:?} {found:?}: {hold:?}") };
            assert_eq!(row.is_some(), found.is_some(), "{write:?}");
            assert_eq!(scene.required().len(), 2, "nothing more was tried");
        }
    }
}

#[seeded::test]
async fn rejected_acquisition_is_retried_only_if_the_row_is_free() {
    let scene = following(&[Fault::Refused(Some(theirs()))]);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    assert_matches!(&acquired, Acquire::Held(Some(row)) if row.counter == Some(9));

    let scene = following(&[Fault::Refused(Some(unowned())), Fault::None]);
    let acquired = scene.store.acquire(&key(), &me(), None, None).await.unwrap();
    assert_matches!(acquired, Acquire::Taken(_));
    assert_eq!(scene.required(), [None, some("9")]);
}

#[seeded::test]
async fn transient_error_is_classified_without_sdk_retries() {
    let rows = [
        (400, "ProvisionedThroughputExceededException", StoreErrorKind::Throttled),
        (400, "ThrottlingException", StoreErrorKind::Throttled),
        (400, "RequestLimitExceeded", StoreErrorKind::Throttled),
        (500, "InternalServerError", StoreErrorKind::Unavailable),
        (503, "ServiceUnavailable", StoreErrorKind::Unavailable),
        (400, "ReplicatedWriteConflictException", StoreErrorKind::Unavailable),
    ];
    for (status, code, kind) in rows {
        let fault = Fault::Error(status, code, "later");
        let scene = following(std::slice::from_ref(&fault));
        let error = scene.store.acquire(&key(), &me(), None, None).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{code}");
        assert!(error.is_transient());
        assert_eq!(scene.required().len(), 1, "{code}: the SDK must not retry");
        for write in WRITES {
            let (scene, mut lease) = holding(std::slice::from_ref(&fault)).await;
            let error = write.on(&scene.store, &mut lease).await.unwrap_err();
            assert_eq!(error.kind(), kind, "{write:?} {code}");
        }
    }
}

#[seeded::test]
async fn unusable_table_error_names_the_remedy() {
    let rows = [
        (
            "ResourceNotFoundException",
            "Requested resource not found",
            "table leases does not exist in eu-west-1: check LEASEHOLD_TABLE and the region. Do not \
             just create a lost table again",
        ),
        (
            "ValidationException",
            "The provided key element does not match the schema",
            "table leases in eu-west-1 is not a lease table: it must have the string key lease_key and \
             no sort key",
        ),
        (
            "AccessDeniedException",
            "User: arn:aws:sts::1:assumed-role/f is not authorized to perform: dynamodb:UpdateItem",
            "give the role dynamodb:UpdateItem on this table",
        ),
        (
            "AccessDeniedException",
            "KMS key access denied error: User: arn:aws:sts::1:assumed-role/f is not authorized to \
             perform: kms:Decrypt on resource: arn:aws:kms:eu-west-1:1:key/2",
            "cannot use the table's key: give the role kms:Decrypt on it",
        ),
        (
            "ExpiredTokenException",
            "The security token included in the request is expired",
            "renew them or sign in again, check where they come from (AWS_PROFILE, AWS_ACCESS_KEY_ID or a role), and \
             check this host's clock",
        ),
        (
            "UnrecognizedClientException",
            "The security token included in the request is invalid.",
            "found no valid AWS credentials",
        ),
    ];
    for (code, message, part) in rows {
        // A call with a rejected signature is retried for two seconds.
        let scene = following(&vec![Fault::Error(400, code, message); 20]);
        let error = scene.store.acquire(&key(), &me(), None, None).await.unwrap_err();
        assert_eq!(error.kind(), StoreErrorKind::Table, "{code}");
        assert!(!error.is_transient());
        let text = error.to_string();
        assert!(text.contains(part) && text.contains("table leases"), "{text}");
    }
}
