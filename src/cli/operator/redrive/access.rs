//! Opens the queue, bucket or file in which given-up batches are stored.

use std::fmt;
use std::path::PathBuf;

use aws_config::SdkConfig;

use super::bucket::FailureBucket;
use super::file::FailureFile;
use super::mode::Mode;
use super::outage::Outages;
use super::queue::FailureQueue;
use super::store::FailureStore;
use crate::cli::operator::files::is_dash;
use crate::cli::operator::{Exit, StreamContext, ToolError, in_region};
use crate::destination::{DestinationArn, NO_OWNER, Service};

/// Where given-up batches are read from.
#[derive(Clone, Debug)]
pub(crate) enum RedriveSource {
    Destination(DestinationArn),
    File(PathBuf),
}

impl RedriveSource {
    /// Whether it can be read only once.
    pub(crate) fn is_pipe(&self) -> bool {
        matches!(self, Self::File(path) if is_dash(path) || !path.is_file())
    }

    pub(crate) fn is_fifo(&self) -> bool {
        matches!(self, Self::Destination(arn) if arn.is_fifo())
    }
}

impl fmt::Display for RedriveSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Destination(arn) => write!(f, "{arn}"),
            Self::File(path) => write!(f, "the file {path:?}"),
        }
    }
}

/// How to reach the stored batches.
#[derive(Clone)]
pub(crate) struct StoreAccess<'a> {
    pub(crate) aws: &'a SdkConfig,
    pub(crate) from: &'a RedriveSource,
    pub(crate) bucket_owner: Option<String>,
    /// The new file for the records of a file that are kept.
    pub(crate) kept: Option<PathBuf>,
    pub(crate) outages: Outages,
}

impl<'a> StoreAccess<'a> {
    pub(crate) fn new(aws: &'a SdkConfig, from: &'a RedriveSource) -> Self {
        Self { aws, from, bucket_owner: None, kept: None, outages: Outages::default() }
    }

    pub(super) fn open(
        self,
        context: &StreamContext,
        mode: &Mode<'_>,
        skips: bool,
    ) -> Result<Box<dyn FailureStore>, ToolError> {
        let Self { aws, from, bucket_owner, kept, outages } = self;
        let unusable = |why| Err(ToolError::new(Exit::Usage, format!("{from} is {why}")));
        let arn = match from {
            RedriveSource::File(path) => {
                return Ok(Box::new(FailureFile::new(path.clone(), kept)?));
            }
            RedriveSource::Destination(arn) => arn,
        };
        let aws = in_region(aws, arn.region());
        match arn.service() {
            Service::Sns => unusable(
                "a topic, which keeps nothing: give a queue that subscribes to it with --from",
            ),
            Service::Sqs if arn.is_fifo() && skips => unusable(
                "a FIFO queue, in which nothing can be skipped: select the other shards with --shard",
            ),
            Service::Sqs => Ok(Box::new(FailureQueue::new(
                &aws,
                arn,
                context.store.now(),
                mode.waits_for_counts,
            )?)),
            Service::S3 => Ok(Box::new(FailureBucket::new(
                &aws,
                arn,
                bucket_owner.ok_or_else(no_owner)?,
                &context.stream_key(),
                mode,
                outages,
            ))),
        }
    }
}

/// A stranger could have taken the bucket's name, and planted records there.
fn no_owner() -> ToolError {
    ToolError::new(Exit::Usage, NO_OWNER).help("add --bucket-owner ACCOUNT")
}
