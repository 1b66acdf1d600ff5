//! Reads a stream with its leases in a file: see README.md beside this.

mod store;

use leasehold::{Batch, Broker, Position, Run, Subscription};

use store::SqliteLeaseStore;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args().skip(1);
    let (Some(stream), Some(file)) = (words.next(), words.next()) else {
        return Err("give a stream and a file: store-sqlite orders leases.db".into());
    };
    let config = aws_config::load_defaults(aws_config::BehaviorVersion::latest()).await;
    let subscription = Subscription::new(stream).start_at(Position::TrimHorizon);
    let summary = Broker::new(aws_sdk_kinesis::Client::new(&config), SqliteLeaseStore::open(file)?)
        .subscribe(subscription, |batch: Batch| async move {
            println!("{}: {} records", batch.shard(), batch.iter().count());
        })
        .run(Run::until_stopped().stop_when_caught_up(true))
        .await?;
    println!("{} records in all", summary.records);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use leasehold::lease::conformance;
    use leasehold::lease::{Change, Condition, Edit, LeaseKey, LeaseStore, StoreErrorKind, Value};
    use leasehold_testkit::kinesis::{Kinesis, Options};
    use leasehold_testkit::producer::Producer;

    use super::*;

    /// Each case has a file of its own.
    #[tokio::test]
    async fn the_store_keeps_every_rule() {
        let folder = tempfile::tempdir().unwrap();
        let files = AtomicUsize::new(0);
        conformance::run(async |clock| {
            let file = folder.path().join(files.fetch_add(1, Ordering::Relaxed).to_string());
            SqliteLeaseStore::open(file).unwrap().clock(clock)
        })
        .await;
    }

    #[tokio::test]
    async fn attributes_that_nobody_has_heard_of_are_carried() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("leases.db");
        let store = SqliteLeaseStore::open(&file).unwrap();
        let key = LeaseKey::shard(None, "orders", "0");
        let theirs = r#"{"theirs":{"Text":"x"}}"#;
        let put = "INSERT INTO leases (lease_key, attributes) VALUES (?1, ?2)";
        let other = rusqlite::Connection::open(&file).unwrap();
        other.execute(put, [key.as_str(), theirs]).unwrap();
        store.acquire(&key, &"me".into(), None, None).await.unwrap();
        store.update(&key, &Condition::Always, &Change::default()).await.unwrap();
        let row = store.read(&[key]).await.unwrap().remove(0).unwrap().unwrap();
        assert_eq!(row["theirs"], Value::text("x"));
        assert_eq!(row["lease_owner"], Value::text("me"));
    }

    #[tokio::test]
    async fn annotations_are_stored() {
        let folder = tempfile::tempdir().unwrap();
        let store = SqliteLeaseStore::open(folder.path().join("leases.db")).unwrap();
        let key = LeaseKey::shard(None, "orders", "0");
        let note = [("note", Edit::Set(Value::text("x")))];
        store.update_annotated(&key, &Condition::Always, &Change::default(), &note).await.unwrap();
        let row = store.read(&[key]).await.unwrap().remove(0).unwrap().unwrap();
        assert_eq!(row["note"], Value::text("x"));
    }

    /// Somebody has edited it: its shard is left alone, and the others are read.
    #[tokio::test]
    async fn a_row_that_makes_no_sense_fails_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("leases.db");
        let store = SqliteLeaseStore::open(&file).unwrap();
        let keys = ["0", "1", "2"].map(|shard| LeaseKey::shard(None, "orders", shard));
        let other = rusqlite::Connection::open(&file).unwrap();
        let put = "INSERT INTO leases (lease_key, attributes) VALUES (?1, ?2)";
        other.execute(put, [keys[0].as_str(), "no JSON"]).unwrap();
        other.execute(put, rusqlite::params![keys[1].as_str(), rusqlite::types::Null]).unwrap();
        store.acquire(&keys[2], &"me".into(), None, None).await.unwrap();
        let rows = store.read(&keys).await.unwrap();
        for (row, key) in rows.iter().zip(&keys[..2]) {
            assert_eq!(row.as_ref().unwrap_err().kind(), StoreErrorKind::Row);
            let error =
                store.update(key, &Condition::Always, &Change::default()).await.unwrap_err();
            assert_eq!(error.kind(), StoreErrorKind::Row, "nor is it written over");
        }
        assert!(rows[2].as_ref().unwrap().is_some());
    }

    /// Two runs, one after the other, share a file as two processes would.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_run_goes_on_where_the_one_before_it_ended() {
        let kinesis = Kinesis::start(Options::default()).await;
        kinesis.create_stream("orders", 4).await;
        let folder = tempfile::tempdir().unwrap();
        for expected in [1_000, 500] {
            Producer::new(kinesis.client(), "orders").keys(50).put(expected).await;
            let store = SqliteLeaseStore::open(folder.path().join("leases.db")).unwrap();
            let subscription = Subscription::new("orders").start_at(Position::TrimHorizon);
            let handled = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&handled);
            let summary = Broker::new(kinesis.client(), store)
                .subscribe(subscription, move |batch: Batch| {
                    counted.fetch_add(batch.iter().count(), Ordering::Relaxed);
                    std::future::ready(())
                })
                .run(Run::until_stopped().stop_when_caught_up(true))
                .await
                .unwrap();
            assert_eq!(summary.records, expected);
            assert_eq!(handled.load(Ordering::Relaxed), expected as usize);
        }
    }
}
