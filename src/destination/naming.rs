//! Unique document names, for destinations that keep one document per name: FIFO queues and topics,
//! and buckets.

use sha2::{Digest as _, Sha256};

use super::FailedBatch;
#[cfg(any(feature = "sqs", feature = "sns"))]
use super::{DestinationArn, Document};
use crate::record::Record;

/// The message group and the deduplication id for a document, or `None` if the destination is not
/// FIFO.
///
/// Each shard of a stream is a group, so a stuck message delays only that shard's later messages.
/// The destination drops a repeated id for five minutes.
#[cfg(any(feature = "sqs", feature = "sns"))]
pub(super) fn fifo(to: &DestinationArn, batch: &FailedBatch, document: &Document) -> FifoIds {
    let records = batch.records.get(document.records.clone()).unwrap_or_default();
    FifoIds {
        group: to.is_fifo().then(|| Digest::of_shard(batch).hex()),
        deduplication: to.is_fifo().then(|| name(batch, records)),
    }
}

/// The ids of a message. A destination that is not FIFO gets neither.
#[cfg(any(feature = "sqs", feature = "sns"))]
pub(super) struct FifoIds {
    pub(super) group: Option<String>,
    pub(super) deduplication: Option<String>,
}

/// A name for these records of a batch. It is stable across retries, so a lost reply causes no
/// duplicate, and otherwise unique (§written-before-passed).
///
/// The same records get a new name in another run, which may belong to another application. They
/// also get one if this run gives them up again, because an operator may have removed the first
/// document and rewound the checkpoint. Every record is included, because the first and the last do
/// not identify those between them.
pub(super) fn name(batch: &FailedBatch, records: &[Record]) -> String {
    let digest = Digest::of_shard(batch).and(batch.owner.as_str());
    let digest = digest.and(&batch.at.as_millis().to_string());
    let add = |digest: Digest, record: &Record| {
        let number = record.sub_sequence.map(|number| number.to_string());
        digest.and(record.sequence.as_str()).and(&number.unwrap_or_default())
    };
    records.iter().fold(digest, add).hex()
}

/// Hashes several texts, which together may exceed the 128 characters allowed in a name or group.
struct Digest(Sha256);

impl Digest {
    fn of_shard(batch: &FailedBatch) -> Self {
        let namespace = batch.namespace.as_deref().unwrap_or_default();
        Self(Sha256::new()).and(namespace).and(&batch.stream_arn).and(&batch.shard)
    }

    fn and(self, text: &str) -> Self {
        Self(self.0.chain_update(text.as_bytes()).chain_update([0]))
    }

    fn hex(self) -> String {
        hex::encode(self.0.finalize())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::destination::testing::{failed, record};

    #[test]
    fn each_place_has_a_name_of_its_own() {
        let records = [record(1, "a"), record(2, "b"), record(3, "c")];
        let batch = failed(records.clone());
        let name_of = |batch: &FailedBatch| name(batch, &records[..2]);
        assert_eq!(name_of(&batch).len(), 64);
        assert_ne!(name(&batch, &records), name_of(&batch));
        assert_ne!(name(&batch, &records[1..2]), name_of(&batch));
        let other = FailedBatch { namespace: Some("replay".into()), ..batch.clone() };
        assert_ne!(name_of(&other), name_of(&batch));
        let of_an_aggregate = |number| Record { sub_sequence: Some(number), ..record(1, "a") };
        let one = [of_an_aggregate(0)];
        let two = [of_an_aggregate(1)];
        assert_ne!(name(&batch, &one), name(&batch, &two));
    }

    /// Two applications without a namespace may have a queue in common, or a bucket.
    #[test]
    fn same_records_get_a_new_name_in_another_run() {
        let records = [record(1, "a")];
        let batch = failed(records.clone());
        let other = FailedBatch { owner: "another run".into(), ..batch.clone() };
        assert_ne!(name(&other, &records), name(&batch, &records));
    }

    /// An operator may have taken them from the queue, and have set the checkpoint back.
    #[test]
    fn records_given_up_again_get_a_new_name() {
        let records = [record(1, "a")];
        let batch = failed(records.clone());
        let again = FailedBatch { at: batch.at + Duration::from_secs(60), ..batch.clone() };
        assert_ne!(name(&again, &records), name(&batch, &records));
        assert_eq!(name(&batch.clone(), &records), name(&batch, &records), "a repetition");
    }

    /// A stuck message of one stream must not delay another stream.
    #[test]
    fn shards_of_one_id_have_groups_of_their_own() {
        let batch = failed([record(1, "a")]);
        let others = [
            FailedBatch { stream_arn: "arn:of:another".into(), ..batch.clone() },
            FailedBatch { namespace: Some("replay".into()), ..batch.clone() },
            FailedBatch { shard: "shardId-000000000002".into(), ..batch.clone() },
        ];
        let group = |batch: &FailedBatch| Digest::of_shard(batch).hex();
        assert!(others.iter().all(|other| group(other) != group(&batch)));
        let later = FailedBatch { owner: "another run".into(), ..batch.clone() };
        assert_eq!(
            group(&later),
            group(&batch),
            "a shard's are in order, whichever run gives them up"
        );
    }

    /// Each lane gives up its own records, which may be interleaved with another lane's.
    #[test]
    fn name_depends_on_every_record() {
        let all = [record(1, "a"), record(2, "b"), record(3, "c")];
        let some = [record(1, "a"), record(3, "c")];
        let batch = failed(all.clone());
        assert_ne!(name(&batch, &all), name(&batch, &some));
    }
}
