//! Enhanced fan-out over the synthetic stream.
//!
//! AWS documents neither how often events are sent nor how large they are. Here a busy shard sends one every
//! [`EVENT_INTERVAL`], and a backlog comes in events as large as a page of `GetRecords`.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{ACCOUNT, Kinesis, PAGE_RECORDS, Refusal};
use crate::services::read_quota::BYTES_PER_SECOND;
use crate::stream::{self, Position};

#[path = "../../../../src/kinesis/frame.rs"]
mod frame;

/// The name of the stream's consumer.
pub const CONSUMER: &str = "capacity";

const EVENT_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const EXCLUSIVE: Duration = Duration::from_secs(5);
const LIFETIME: Duration = Duration::from_secs(300);
const IN_USE: &str = "ResourceInUseException";

pub(super) fn describe_consumer() -> Value {
    let stream = format!("arn:aws:kinesis:us-east-1:{ACCOUNT}:stream/{}", stream::NAME);
    json!({ "ConsumerDescription": {
        "ConsumerARN": format!("{stream}/consumer/{CONSUMER}:1"),
        "ConsumerCreationTimestamp": 1,
        "ConsumerName": CONSUMER,
        "ConsumerStatus": "ACTIVE",
        "StreamARN": stream,
    }})
}

impl Kinesis {
    /// Starts a subscription, and returns its frames.
    pub(super) fn subscribe(
        &self,
        input: &Value,
        now: Duration,
    ) -> Result<mpsc::Receiver<Bytes>, Refusal> {
        let start = &input["StartingPosition"];
        let start = json!({
            "ShardId": input["ShardId"],
            "ShardIteratorType": start["Type"],
            "StartingSequenceNumber": start["SequenceNumber"],
            "Timestamp": start["Timestamp"],
        });
        let from = self.position(&start, now)?;
        let latest = &mut self.state().shards[from.shard].subscribed_at;
        if latest.is_some_and(|at| now < at + EXCLUSIVE) {
            return Err((IN_USE, "Another active subscription exists".to_owned()));
        }
        *latest = Some(now);
        let ((frames, receiver), kinesis) = (mpsc::channel(1), self.clone());
        tokio::spawn(async move { timeout(LIFETIME, kinesis.push(from, now, frames)).await });
        Ok(receiver)
    }

    /// Sends events until the client goes or a later subscription takes over.
    async fn push(
        &self,
        mut next: Position,
        began: Duration,
        frames: mpsc::Sender<Bytes>,
    ) -> Option<()> {
        frames.send(frame::event("initial-response", b"{}").into()).await.ok()?;
        let (shard, mut idle_due) = (next.shard, began);
        loop {
            let place = frames.reserve().await.ok()?;
            if self.state().shards[shard].subscribed_at != Some(began) {
                place.send(frame::exception(IN_USE, "Another call took over").into());
                return None;
            }
            let now = self.timeline.now();
            let (page, bytes) = self.serve(&mut self.state(), next, PAGE_RECORDS, now);
            if !page.is_empty() || now >= idle_due {
                (next.index, idle_due) = (page.end, now + IDLE_INTERVAL);
                let last = page.end.checked_sub(1).map(|index| Position { shard, index });
                let last = last.map_or(stream::starting_sequence(shard), |last| last.to_string());
                let member = ("ContinuationSequenceNumber", &*last);
                let event = self.write_page(shard, page, bytes, member, now);
                place.send(frame::event("SubscribeToShardEvent", event.as_bytes()).into());
            }
            let quota = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64);
            sleep((now + quota.max(EVENT_INTERVAL)).saturating_sub(self.timeline.now())).await;
        }
    }
}
