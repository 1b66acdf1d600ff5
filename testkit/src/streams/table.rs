//! What a test does to a table and its stream.

use std::time::Duration;

use serde_json::{Value, json};

use super::Streams;
use super::log::{Change, Listing, Slot, Stream, divide};
use crate::client::{ACCOUNT, REGION};

/// A table whose key is the string `id`, with one of its streams. That has new and old images.
///
/// Items are DynamoDB JSON: `{"id": {"S": "a"}}`. Methods that take a shard's id panic if the stream has no such shard.
#[derive(Clone, Debug)]
pub struct Table {
    service: Streams,
    stream: usize,
}

impl Streams {
    /// Gives the table `name` a new stream with one shard per partition. If it had a stream, disable that first.
    pub fn enable(&self, name: &str, partitions: usize) -> Table {
        let label = format!("2026-01-01T00:00:{:02}.000", self.state().streams.len());
        let arn = format!("arn:aws:dynamodb:{REGION}:{ACCOUNT}:table/{name}/stream/{label}");
        self.enable_as(name, &arn, partitions)
    }

    /// Like [`Streams::enable`], with the ARN that another stand-in reports for the table's stream.
    pub fn enable_as(&self, name: &str, arn: &str, partitions: usize) -> Table {
        let mut state = self.state();
        let mut stream = Stream {
            arn: arn.to_owned(),
            table: name.to_owned(),
            created: state.now(),
            is_enabled: true,
            is_gone: false,
            has_table: true,
            is_named: true,
            view_type: "NEW_AND_OLD_IMAGES",
            shards: Vec::new(),
            items: Default::default(),
            pads_sequences: state.options.pads_sequences,
            sequences: 0,
        };
        for hashes in divide(&(0..=u64::MAX), partitions) {
            stream.open(None, hashes, stream.created);
        }
        state.streams.push(stream);
        Table { service: self.clone(), stream: state.streams.len() - 1 }
    }
}

impl Table {
    fn with<T>(&self, act: impl FnOnce(&mut Stream, Duration) -> T) -> T {
        let mut state = self.service.state();
        let now = state.now();
        act(&mut state.streams[self.stream], now)
    }

    /// The stream's ARN.
    pub fn stream_arn(&self) -> String {
        self.with(|stream, _| stream.arn.clone())
    }

    /// The ids of the open shards.
    pub fn open_shards(&self) -> Vec<String> {
        self.with(|stream, _| stream.open_shards().map(|shard| shard.id.clone()).collect())
    }

    /// Inserts or replaces an item. Returns the change's sequence number.
    pub fn put(&self, item: Value) -> String {
        self.change(json!({ "id": item["id"] }), Some(item), None)
    }

    /// Deletes an item. Returns the change's sequence number.
    pub fn delete(&self, id: &str) -> String {
        self.change(json!({ "id": { "S": id } }), None, None)
    }

    /// Deletes an item as TTL does. Returns the change's sequence number.
    pub fn expire(&self, id: &str) -> String {
        let identity = json!({ "PrincipalId": "dynamodb.amazonaws.com", "Type": "Service" });
        self.change(json!({ "id": { "S": id } }), None, Some(identity))
    }

    fn change(&self, keys: Value, new: Option<Value>, identity: Option<Value>) -> String {
        self.with(|stream, now| {
            let (key, sequence) = (keys.to_string(), stream.next_sequence());
            let old = match &new {
                Some(item) => stream.items.insert(key.clone(), item.clone()),
                None => stream.items.remove(&key),
            };
            let name = match (&old, &new) {
                (_, None) => "REMOVE",
                (None, Some(_)) => "INSERT",
                (Some(_), Some(_)) => "MODIFY",
            };
            let mut change = json!({
                "ApproximateCreationDateTime": now.as_secs() as f64,
                "Keys": keys,
                "SequenceNumber": sequence,
                "StreamViewType": "NEW_AND_OLD_IMAGES",
            });
            let mut size = key.len();
            for (member, image) in [("NewImage", new), ("OldImage", old)] {
                let Some(image) = image else { continue };
                size += image.to_string().len();
                change[member] = image;
            }
            change["SizeBytes"] = size.into();
            let mut record = json!({
                "awsRegion": REGION,
                "eventID": format!("{:032x}", stream.sequences),
                "eventName": name,
                "eventSource": "aws:dynamodb",
                "eventVersion": "1.1",
            });
            record["dynamodb"] = change;
            if let Some(identity) = identity {
                record["userIdentity"] = identity;
            }
            let change = Change { sequence: sequence.clone(), json: record.to_string() };
            stream.shard_of(&key).slots.push(Slot { second: now.as_secs(), change: Some(change) });
            sequence
        })
    }

    /// Adds a stretch without records to an open shard, which takes `pages` calls to cross.
    pub fn idle(&self, shard: &str, pages: usize) {
        self.with(|stream, now| {
            let empty = (0..pages).map(|_| Slot { second: now.as_secs(), change: None });
            stream.shard(shard).slots.extend(empty);
        });
    }

    /// Closes a shard, and returns its only child.
    pub fn roll_over(&self, shard: &str) -> String {
        self.split(shard, 1).remove(0)
    }

    /// Closes a shard, and returns its children.
    pub fn split(&self, shard: &str, children: usize) -> Vec<String> {
        self.with(|stream, now| {
            let parts = divide(&stream.close(shard), children).into_iter();
            parts.map(|hashes| stream.open(Some(shard.to_owned()), hashes, now)).collect()
        })
    }

    /// Sets how listings show a shard.
    pub fn list(&self, shard: &str, listing: Listing) {
        self.with(|stream, _| stream.shard(shard).listing = listing);
    }

    /// Trims everything that a shard holds now.
    pub fn trim(&self, shard: &str) {
        self.with(|stream, _| {
            let shard = stream.shard(shard);
            shard.trimmed = shard.slots.len();
        });
    }

    /// Removes a closed shard, as happens a day after its end.
    pub fn remove(&self, shard: &str) {
        self.with(|stream, _| stream.shard(shard).is_gone = true);
    }

    /// Disables the stream: its shards close without children, and stay readable.
    pub fn disable(&self) {
        let open = self.open_shards();
        self.with(|stream, _| {
            for shard in &open {
                stream.close(shard);
            }
            stream.is_enabled = false;
        });
    }

    /// Deletes the table. Its stream is disabled.
    pub fn delete_table(&self) {
        self.disable();
        self.with(|stream, _| stream.has_table = false);
    }

    /// Replaces the table by one without a stream, as a restore does. The old one's stream is disabled.
    pub fn restore(&self) {
        self.disable();
        self.with(|stream, _| stream.is_named = false);
    }

    /// Reports the creation time of another stream, as MiniStack does for all streams of a table.
    pub fn report_creation_time_of(&self, other: &Self) {
        let created = other.with(|stream, _| stream.created);
        self.with(|stream, _| stream.created = created);
    }

    /// Sets the view type that descriptions report.
    pub fn report_view_type(&self, view_type: &'static str) {
        self.with(|stream, _| stream.view_type = view_type);
    }

    /// Removes a disabled stream, as happens a day later.
    pub fn remove_stream(&self) {
        self.with(|stream, _| stream.is_gone = true);
    }
}
