//! Writes records to a stream: the limits of a request, and the retries of entries that Kinesis rejects.

use std::collections::HashSet;
use std::time::Duration;

use aws_sdk_kinesis::Client;
use aws_sdk_kinesis::operation::put_records::PutRecordsError;
use aws_sdk_kinesis::types::{PutRecordsRequestEntry, PutRecordsResultEntry};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::retry::backoff;
use super::streams::client_for;
use super::{Exit, ToolError};
use crate::source::StreamName;

/// The most records that Kinesis accepts in a request.
const REQUEST_RECORDS: usize = 500;

/// The size of a request with several records. Kinesis accepts 10 MiB, which a slow link would not send in time.
const REQUEST_BYTES: usize = 2 << 20;

/// Retries end when Kinesis has accepted no record for this long.
const MAX_STALL: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewRecord {
    pub(crate) key: String,
    pub(crate) data: Vec<u8>,
    /// Its place in the input, for messages.
    pub(crate) origin: String,
}

impl NewRecord {
    /// The size that counts towards Kinesis's limits.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.data.len()
    }
}

/// The records of one request.
#[derive(Default)]
pub(crate) struct PutBatch {
    records: Vec<NewRecord>,
    keys: HashSet<String>,
    bytes: usize,
}

impl PutBatch {
    /// Whether `record` fits. Kinesis keeps no order within a request, and may reject any of its records, so a request
    /// has each key once.
    ///
    /// A repeated key ends the batch, although later records might fit. The records of an interrupted `put` are
    /// therefore the first of its input.
    pub(crate) fn accepts(&self, record: &NewRecord) -> bool {
        let has_room =
            self.records.len() < REQUEST_RECORDS && self.bytes + record.size() <= REQUEST_BYTES;
        // A record above `REQUEST_BYTES` is sent alone.
        self.records.is_empty() || (has_room && !self.keys.contains(&record.key))
    }

    pub(crate) fn push(&mut self, record: NewRecord) {
        self.bytes += record.size();
        self.keys.insert(record.key.clone());
        self.records.push(record);
    }
}

/// Where Kinesis has stored a record.
pub(crate) struct WrittenRecord {
    pub(crate) shard: String,
    pub(crate) sequence: String,
}

/// Sends batches one at a time, and counts what was written.
pub(crate) struct Producer {
    kinesis: Client,
    stream: StreamName,
    pub(crate) written: usize,
    /// The last record that was written.
    pub(crate) last: Option<WrittenRecord>,
}

impl Producer {
    pub(crate) fn new(kinesis: &Client, stream: StreamName) -> Self {
        let kinesis = client_for(kinesis, &stream);
        Self { kinesis, stream, written: 0, last: None }
    }

    /// Writes all records of `batch`, unless `stop` ends the retries. An error names the first that is missing.
    pub(crate) async fn send(
        &mut self,
        batch: PutBatch,
        stop: &CancellationToken,
    ) -> Result<(), ToolError> {
        let mut pending = batch.records;
        let mut backoff = backoff();
        let mut progressed = Instant::now();
        loop {
            let before = self.written;
            let error = match self.attempt(&mut pending).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if self.written > before {
                progressed = Instant::now();
            }
            let can_retry = error.is_transient && progressed.elapsed() < MAX_STALL;
            if !can_retry || stop.run_until_cancelled(sleep(backoff.next())).await.is_none() {
                let first = pending.first().map_or("", |record| &record.origin);
                return Err(error.note(format!("the first unconfirmed record is {first}")));
            }
        }
    }

    /// Makes one request, and removes the accepted records from `pending`.
    async fn attempt(&mut self, pending: &mut Vec<NewRecord>) -> Result<(), ToolError> {
        let results = self.request(pending).await?;
        let mut reason = None;
        let mut results = results.into_iter();
        pending.retain(|_| match results.next() {
            Some(PutRecordsResultEntry {
                shard_id: Some(shard),
                sequence_number: Some(sequence),
                error_code: None,
                ..
            }) => {
                self.written += 1;
                self.last = Some(WrittenRecord { shard, sequence });
                false
            }
            rejection => {
                reason = rejection.and_then(|entry| entry.error_code);
                true
            }
        });
        if pending.is_empty() {
            return Ok(());
        }
        let reason = reason.as_deref().unwrap_or("no reason given");
        let text = format!("stream {} rejects records ({reason})", self.stream);
        Err(ToolError { is_transient: true, ..ToolError::new(Exit::Failed, text) })
    }

    async fn request(
        &self,
        records: &[NewRecord],
    ) -> Result<Vec<PutRecordsResultEntry>, ToolError> {
        let entry = |record: &NewRecord| {
            let entry = PutRecordsRequestEntry::builder().partition_key(&record.key);
            entry.data(record.data.clone().into()).build()
        };
        let entries = records.iter().map(entry).collect::<Result<_, _>>();
        let entries = entries.map_err(|error| ToolError::new(Exit::Failed, error.to_string()))?;
        let request = self.kinesis.put_records().set_records(Some(entries));
        let request = match self.stream.arn() {
            Some(arn) => request.stream_arn(arn),
            None => request.stream_name(self.stream.name()),
        };
        let reply = request.send().await.map_err(|error| ToolError {
            // Only a throttled request is known to have written nothing, so no other is repeated here. The SDK also
            // resends a request whose reply was lost, which can duplicate records.
            is_transient: matches!(
                error.as_service_error(),
                Some(
                    PutRecordsError::ProvisionedThroughputExceededException(_)
                        | PutRecordsError::KmsThrottlingException(_)
                )
            ),
            ..ToolError::of_call("kinesis:PutRecords", format!("stream {}", self.stream), &error)
        })?;
        Ok(reply.records)
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_kinesis::config::{BehaviorVersion, Config, Credentials, Region};
    use aws_sdk_kinesis::operation::put_records::PutRecordsOutput;
    use aws_smithy_mocks::{MockResponseInterceptor, create_mock_http_client, mock};

    use super::*;

    fn record(key: &str, data: impl Into<Vec<u8>>) -> NewRecord {
        let data = data.into();
        NewRecord { key: key.to_owned(), origin: format!("line {}", data.len()), data }
    }

    fn batch(records: impl IntoIterator<Item = NewRecord>) -> PutBatch {
        let mut batch = PutBatch::default();
        records.into_iter().for_each(|record| batch.push(record));
        batch
    }

    /// A producer whose stream accepts the records for which `accepts` holds, given their index in the request.
    fn producer(accepts: fn(usize, &[u8]) -> bool) -> Producer {
        let rule = mock!(Client::put_records).then_compute_output(move |input| {
            let results = input.records().iter().enumerate().map(|(index, entry)| {
                let result = PutRecordsResultEntry::builder();
                match accepts(index, entry.data().as_ref()) {
                    true => result.shard_id("shard").sequence_number("1").build(),
                    false => result.error_code("ProvisionedThroughputExceededException").build(),
                }
            });
            PutRecordsOutput::builder().set_records(Some(results.collect())).build().unwrap()
        });
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .endpoint_url("http://127.0.0.1:1")
            .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
            .http_client(create_mock_http_client())
            .interceptor(MockResponseInterceptor::new().with_rule(&rule));
        let client = Client::from_conf(config.build());
        Producer::new(&client, "orders".parse().unwrap())
    }

    #[test]
    fn batch_stays_within_the_limits_of_a_request() {
        let distinct = |count: usize| (0..count).map(|key| record(&key.to_string(), "x"));
        let small = record("a", "x");
        assert!(batch(distinct(499)).accepts(&small));
        assert!(!batch(distinct(500)).accepts(&small));
        let large = record("b", vec![0; REQUEST_BYTES]);
        assert!(batch([]).accepts(&large));
        assert!(!batch([small]).accepts(&large));
    }

    #[test]
    fn batch_has_each_key_once() {
        let batch = batch([record("a", "x"), record("b", "x")]);
        assert!(!batch.accepts(&record("a", "y")));
        assert!(batch.accepts(&record("c", "x")));
    }

    #[seeded::test]
    async fn only_rejected_entries_are_retried() {
        let mut producer = producer(|index, _| index % 2 == 0);
        let records = (0..9).map(|index| record(&index.to_string(), "x"));
        producer.send(batch(records), &CancellationToken::new()).await.unwrap();
        assert_eq!(producer.written, 9);
    }

    #[seeded::test]
    async fn record_that_is_always_rejected_is_named() {
        let mut producer = producer(|_, data| data != b"xx");
        let records = [record("a", "x"), record("b", "xx"), record("c", "xxx")];
        let error = producer.send(batch(records), &CancellationToken::new()).await.unwrap_err();
        assert!(error.to_string().ends_with("the first unconfirmed record is line 2"), "{error}");
        assert_eq!(producer.written, 2);
    }
}
