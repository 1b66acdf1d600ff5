//! Where given-up batches are stored: a queue, a bucket or a file.

use std::fmt;
use std::path::PathBuf;

use async_trait::async_trait;
use aws_config::SdkConfig;

use super::Worklist;
use super::bucket::FailureBucket;
use super::file::FailureFile;
use super::queue::FailureQueue;
use crate::cli::operator::{Exit, Operator, ToolError, in_region};
use crate::destination::{DestinationArn, FailedBatch, Service};
use crate::lease::receipt::ReceiptId;

/// Where given-up batches are read from.
#[derive(Clone, Debug)]
pub(crate) enum RedriveSource {
    Destination(DestinationArn),
    File(PathBuf),
}

impl fmt::Display for RedriveSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Destination(arn) => write!(f, "{arn}"),
            Self::File(path) => write!(f, "the file {path:?}"),
        }
    }
}

/// Records of a stored batch that a redrive has not delivered.
pub(super) struct Remainder {
    pub(super) batch: FailedBatch,
    pub(super) receipt: Option<ReceiptId>,
    /// Whether the stored batch holds the payloads, which the stream may no longer have.
    pub(super) has_payload: bool,
    /// Whether records failed. If not, they are kept only because they may have been applied already.
    pub(super) has_failed: bool,
    /// Whether the redrive ended before it had tried them all.
    pub(super) is_cut_short: bool,
    /// Whether these are all records of the stored batch.
    pub(super) is_whole: bool,
}

/// A destination, read back.
#[async_trait]
pub(super) trait FailureStore: Send {
    /// Finds all that can be seen now.
    async fn collect(&mut self, list: &mut Worklist) -> Result<(), ToolError>;

    /// Finds what can be seen only now that the known batches of this shard are deleted.
    async fn collect_more(&mut self, _list: &mut Worklist, _shard: &str) -> Result<(), ToolError> {
        Ok(())
    }

    async fn body(&mut self, id: &str) -> Result<Vec<u8>, ToolError>;

    async fn delete(&mut self, id: &str) -> Result<(), ToolError>;

    /// Saves a remainder durably if it should take the place of its batch, and returns whether it did.
    async fn keep(&mut self, remainder: &Remainder) -> Result<bool, ToolError>;

    /// Leaves what was not deleted as it was found.
    async fn close(&mut self) -> Result<(), ToolError> {
        Ok(())
    }
}

/// How to reach the stored batches.
pub(crate) struct StoreAccess<'a> {
    pub(crate) aws: &'a SdkConfig,
    pub(crate) from: &'a RedriveSource,
    pub(crate) bucket_owner: Option<String>,
    /// The new file for the records of a file that are kept.
    pub(crate) kept: Option<PathBuf>,
}

impl StoreAccess<'_> {
    pub(super) fn open(
        self,
        operator: &Operator,
        skips: bool,
    ) -> Result<Box<dyn FailureStore>, ToolError> {
        let Self { aws, from, bucket_owner, kept } = self;
        let wrong = |why| Err(ToolError::new(Exit::Usage, format!("{from} is {why}")));
        let arn = match from {
            RedriveSource::File(path) => {
                return Ok(Box::new(FailureFile::new(path.clone(), kept)?));
            }
            RedriveSource::Destination(arn) => arn,
        };
        let aws = in_region(aws, arn.region());
        match arn.service() {
            Service::Sns => wrong(
                "a topic, which keeps nothing: give a queue that subscribes to it with --from",
            ),
            Service::Sqs if arn.is_fifo() && skips => wrong(
                "a FIFO queue, in which nothing can be skipped: select the other shards with --shard",
            ),
            Service::Sqs => Ok(Box::new(FailureQueue::new(&aws, arn, operator.store.now())?)),
            Service::S3 => {
                Ok(Box::new(FailureBucket::new(&aws, arn, bucket_owner, &operator.stream_key())))
            }
        }
    }
}
