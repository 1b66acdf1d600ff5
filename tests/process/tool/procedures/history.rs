//! Gives a site's Kinesis stream a past: a record seems as old as its field `hours_ago` says, and can expire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::time::Timestamp;
use leasehold_testkit::proxy::Rule;
use serde_json::{Value, json};

use super::site::Site;
use crate::processes::{STREAM, now_ms};

const HOUR_SECS: i64 = 3_600;
const RETENTION_HOURS: i64 = 24;
const WEEK_HOURS: i32 = 168;

/// How `reset` reacts to a start that has expired.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Objection {
    Refusal,
    /// The retention was raised too late, so the command exits with 0.
    Warning,
}

pub(super) struct History {
    /// In Unix time, rounded down to a minute, so that each record arrives at a window's start.
    now: i64,
    has_expired: Arc<AtomicBool>,
}

impl History {
    pub(super) fn of(site: &Site) -> Self {
        let now = now_ms() / 60_000 * 60;
        let proxy = &site.world.kinesis_proxy;
        // A call gets only its first rule, which would be the site's page size.
        proxy.clear();
        proxy.rule(Rule::on("DescribeStreamSummary").change_reply(move |reply| {
            let created_at = now - i64::from(WEEK_HOURS) * HOUR_SECS;
            reply["StreamDescriptionSummary"]["StreamCreationTimestamp"] = created_at.into();
        }));

        let has_expired = Arc::new(AtomicBool::new(false));
        let hides_old_records = has_expired.clone();
        proxy.rule(Rule::on("GetRecords").change_reply(move |reply| {
            let records = reply["Records"].as_array_mut().unwrap();
            if hides_old_records.load(Ordering::SeqCst) {
                records.retain(|record| age_in_hours(record) < RETENTION_HOURS);
            }
            for record in records {
                let arrived_at = now - age_in_hours(record) * HOUR_SECS;
                record["ApproximateArrivalTimestamp"] = arrived_at.into();
            }
        }));
        Self { now, has_expired }
    }

    pub(super) fn hours_ago(&self, hours: i64) -> Timestamp {
        Timestamp::from_secs(self.now - hours * HOUR_SECS)
    }

    /// Makes a read from a time in the past begin at the first record that seems that new. The stand-in goes by the
    /// real times, and would begin at the oldest record. Call this once the stream has all its records of the past.
    pub(super) async fn seek_by_age(&self, site: &Site) {
        let now = self.now;
        let shards = site.world.kinesis.records(STREAM).await;
        let in_the_past = move |request: &Value| {
            request["Timestamp"].as_f64().is_some_and(|time| time < now as f64)
        };
        let seek = move |request: &mut Value| {
            let time = request["Timestamp"].as_f64().unwrap();
            let records = &shards[request["ShardId"].as_str().unwrap()];
            let last_older = records.iter().rfind(|record| {
                ((now - age_of_payload(record.data.as_ref()) * HOUR_SECS) as f64) < time
            });
            if let Some(record) = last_older {
                request.as_object_mut().unwrap().remove("Timestamp");
                request["ShardIteratorType"] = json!("AFTER_SEQUENCE_NUMBER");
                request["StartingSequenceNumber"] = json!(record.sequence_number);
            }
        };
        let rule = Rule::on("GetShardIterator").matching(in_the_past).change_request(seek);
        site.world.kinesis_proxy.rule(rule);
    }

    /// Removes the records that are over a day old. Until then, runs read them as they did at the time.
    pub(super) async fn expire(&self, site: &Site, objection: Objection) {
        self.has_expired.store(true, Ordering::SeqCst);
        if objection == Objection::Warning {
            let request = site.world.kinesis.client().increase_stream_retention_period();
            request.stream_name(STREAM).retention_period_hours(WEEK_HOURS).send().await.unwrap();
        }
    }
}

fn age_in_hours(record: &Value) -> i64 {
    age_of_payload(&STANDARD.decode(record["Data"].as_str().unwrap()).unwrap())
}

fn age_of_payload(payload: &[u8]) -> i64 {
    serde_json::from_slice::<Value>(payload).unwrap()["hours_ago"].as_i64().unwrap()
}
