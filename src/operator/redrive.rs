//! Given-up batches back through a handler: in order, and each deleted when it is done (§redrive-in-order).

mod bucket;
mod document;
mod queue;

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use async_trait::async_trait;
use aws_config::SdkConfig;
use tokio_util::sync::CancellationToken;

use self::bucket::FailureBucket;
use self::document::FailureDocument;
pub(crate) use self::document::StoredBatch;
use self::queue::FailureQueue;
use super::survey::Survey;
use super::{Exit, Operator, ToolError, in_region};
use crate::destination::{DestinationArn, Service};
use crate::engine::processor::call::{Called, call};
use crate::handler::{AnyHandler, Batch};
use crate::record::kpl::{self, Unpacked};
use crate::record::{Record, SequenceNumber};

/// The batches that a redrive is to handle, as far as they were found.
#[derive(Debug, Default)]
pub(crate) struct Worklist {
    stream_arn: String,
    namespace: Option<String>,
    /// Only of these shards, if any are named.
    shards: Vec<String>,
    /// The ids to skip that were not found yet.
    skip: BTreeSet<String>,
    pub(crate) batches: BTreeSet<StoredBatch>,
    /// How many messages or objects were found that are left alone.
    pub(crate) left: usize,
    /// Ends the redrive between two calls.
    pub(crate) stop: CancellationToken,
}

impl Worklist {
    /// Whether a message or an object is to be skipped. Asked once for each, before it is read.
    fn skips(&mut self, id: &str) -> bool {
        let skips = self.skip.remove(id);
        self.left += usize::from(skips);
        skips
    }

    /// Takes a message or an object in, and says whether it is to be handled.
    fn offer(&mut self, id: &str, body: &[u8]) -> bool {
        let ours = FailureDocument::parse(body)
            .filter(|found| found.is_of(&self.stream_arn, self.namespace.as_deref()));
        let wanted = ours
            .map(|document| document.summary(id))
            .filter(|batch| self.shards.is_empty() || self.shards.contains(&batch.shard));
        self.left += usize::from(wanted.is_none());
        wanted.is_some_and(|batch| self.batches.insert(batch))
    }

    fn go_on(&self) -> Result<(), ToolError> {
        let stopped =
            ToolError::new(Exit::Failed, "interrupted: the batches that were not handled are kept");
        if self.stop.is_cancelled() { Err(stopped) } else { Ok(()) }
    }

    fn has(&self, shard: &str) -> bool {
        self.batches.iter().any(|batch| batch.shard == shard)
    }
}

/// A destination, read back.
#[async_trait]
trait FailureStore: Send {
    /// Finds all that can be seen now.
    async fn collect(&mut self, list: &mut Worklist) -> Result<(), ToolError>;

    /// Finds what can be seen only now that the known batches of this shard are deleted.
    async fn collect_more(&mut self, _list: &mut Worklist, _shard: &str) -> Result<(), ToolError> {
        Ok(())
    }

    async fn body(&mut self, id: &str) -> Result<Vec<u8>, ToolError>;

    async fn delete(&mut self, id: &str) -> Result<(), ToolError>;

    /// Leaves what was not deleted as it was found.
    async fn close(&mut self) -> Result<(), ToolError> {
        Ok(())
    }
}

/// One redrive. Whatever becomes of it, it must be [closed](Self::close).
pub(crate) struct Redrive<'a> {
    operator: &'a Operator,
    store: Box<dyn FailureStore>,
    pub(crate) list: Worklist,
    /// The shard at hand, and its records that were handled: a run that dies before its checkpoint leaves a batch
    /// that the next run gives up again.
    shard: Option<String>,
    handled: HashSet<(SequenceNumber, Option<u64>)>,
}

impl Operator {
    /// A redrive of these shards (of all, if none is named), without the batches whose ids are in `skip`.
    pub(crate) fn redrive(
        &self,
        survey: &Survey,
        (aws, from): (&SdkConfig, &DestinationArn),
        shards: Vec<String>,
        skip: Vec<String>,
    ) -> Result<Redrive<'_>, ToolError> {
        let aws = in_region(aws, from.region());
        let wrong = |why| Err(ToolError::new(Exit::Usage, format!("{from} is {why}")));
        let store: Box<dyn FailureStore> = match from.service() {
            Service::Sns => {
                return wrong(
                    "a topic, which keeps nothing: give a queue that subscribes to it with --from",
                );
            }
            Service::Sqs if from.is_fifo() && !skip.is_empty() => {
                return wrong(
                    "a FIFO queue, in which nothing can be skipped: delete that message, or use --shard",
                );
            }
            Service::Sqs => Box::new(FailureQueue::new(&aws, from, self.store.now())?),
            Service::S3 => Box::new(FailureBucket::new(&aws, from, &self.stream_key())),
        };
        let (stream_arn, namespace) = (survey.description.arn.clone(), self.namespace.clone());
        let skip = skip.into_iter().collect();
        let list = Worklist { stream_arn, namespace, shards, skip, ..Worklist::default() };
        Ok(Redrive { operator: self, store, list, shard: None, handled: HashSet::new() })
    }
}

impl Redrive<'_> {
    pub(crate) async fn collect(&mut self) -> Result<(), ToolError> {
        self.store.collect(&mut self.list).await?;
        // After a typo, the batch that was meant would be handled and deleted.
        let Some(id) = self.list.skip.first() else { return Ok(()) };
        let text =
            format!("there is no batch {id} to skip: a dry run without --skip lists the ids");
        Err(ToolError::new(Exit::NotFound, text))
    }

    pub(crate) async fn close(mut self) -> Result<(), ToolError> {
        self.store.close().await
    }

    /// Handles and deletes the next batch; `None` if there is none. `file` is where the handler writes, if it does.
    pub(crate) async fn step(
        &mut self,
        handler: &AnyHandler,
        file: Option<&Path>,
    ) -> Result<Option<StoredBatch>, ToolError> {
        if let Some(shard) = self.shard.as_ref().filter(|shard| !self.list.has(shard)) {
            self.store.collect_more(&mut self.list, shard).await?;
        }
        let Some(batch) = self.list.batches.pop_first() else { return Ok(None) };
        self.list.go_on()?;
        if self.shard.replace(batch.shard.clone()).as_ref() != Some(&batch.shard) {
            self.handled.clear();
        }
        let (id, shard) = (&batch.id, &batch.shard);
        let handled = self.handle(&batch, handler).await.and_then(|()| file.map_or(Ok(()), sync));
        handled.map_err(|error| {
            error.and(format!("batch {id} of {shard} and all after it were kept (see --skip)"))
        })?;
        let deleted = self.store.delete(id).await;
        deleted.map_err(|error| {
            error.and(format!("batch {id} was handled, and the next redrive may repeat it"))
        })?;
        Ok(Some(batch))
    }

    async fn handle(
        &mut self,
        stored: &StoredBatch,
        handler: &AnyHandler,
    ) -> Result<(), ToolError> {
        let mut records = self.records(stored).await?;
        records
            .retain(|record| self.handled.insert((record.sequence.clone(), record.sub_sequence)));
        if records.is_empty() {
            return Ok(());
        }
        let batch =
            Batch::of_records(records).stream(self.operator.stream.clone(), &self.list.stream_arn);
        let batch = batch.shard(&stored.shard).invocation("redrive").build();
        let (called, done) = call(handler, &batch, &CancellationToken::new()).await;
        let why = match &called {
            Called::Done => return Ok(()),
            Called::Failed(failure) => failure.error.text(),
            Called::NotStarted | Called::Unwanted => "it did not start",
        };
        let text = format!("the handler failed after {done} of {} records: {why}", batch.len());
        Err(ToolError::new(Exit::Failed, text))
    }

    async fn records(&mut self, stored: &StoredBatch) -> Result<Vec<Record>, ToolError> {
        let damaged =
            || ToolError::new(Exit::Failed, "a batch does not hold the records that it names");
        let document =
            FailureDocument::parse(&self.store.body(&stored.id).await?).ok_or_else(damaged)?;
        let records = if document.has_payload() {
            document.records()
        } else {
            let record = self.operator.record(&stored.shard, &stored.sequence).await?;
            user_record(record, stored.sub_sequence).map(|record| vec![record])
        };
        records.filter(|records| records.len() == stored.records).ok_or_else(damaged)
    }
}

/// Forces a file to the disk: it is about to be the only copy.
fn sync(path: &Path) -> Result<(), ToolError> {
    let synced = path.canonicalize().and_then(|file| {
        File::options().append(true).open(&file)?.sync_all()?;
        // The name of a new file is in its directory, and the handler may create the file with any batch.
        let Some(directory) = file.parent().filter(|_| cfg!(unix)) else { return Ok(()) };
        File::open(directory)?.sync_all().or_else(|error| match error.kind() {
            // Some file systems cannot sync a directory.
            ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
            _ => Err(error),
        })
    });
    synced.map_err(|error| {
        ToolError::new(Exit::Failed, format!("cannot sync {path:?} or its directory: {error}"))
    })
}

/// The user record of this number in an aggregate; without a number, the record as it is.
fn user_record(record: Record, number: Option<u64>) -> Option<Record> {
    let Some(number) = number else { return Some(record) };
    let Unpacked::Users(mut users) = kpl::open(&record) else { return None };
    users.pass_to(number);
    users.next()
}
