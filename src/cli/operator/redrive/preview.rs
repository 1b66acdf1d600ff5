//! The rows by which a dry run judges all of its batches, read in bulk.

use std::collections::BTreeSet;

use super::evidence::scan_receipts;
use super::worklist::Worklist;
use crate::cli::operator::context::RowsByShard;
use crate::cli::operator::receipts::{self, Decoded};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::lease::receipt::rewinds::Rewinds;
use crate::lease::receipt::{RECEIPT_PREFIX, Receipt};
use crate::lease::{LeaseKey, Row};
use crate::time::Timestamp;

/// A malformed row fails only the batches that need it.
pub(super) struct Preview {
    /// The table's clock before the shards' rows were read.
    pub(super) read_at: Timestamp,
    rows: RowsByShard,
    rewinds: Decoded<String, Rewinds>,
    receipts: Decoded<LeaseKey, Receipt>,
    /// How the scan for further receipts ended, once a record in doubt has needed it.
    scan: Option<Result<(), ToolError>>,
}

impl Preview {
    pub(super) async fn read(context: &StreamContext, list: &Worklist) -> Result<Self, ToolError> {
        let shards: BTreeSet<_> = list.batches.iter().map(|batch| batch.shard.as_str()).collect();
        let stream = context.stream_key();
        let mut keys = BTreeSet::new();
        for shard in &shards {
            keys.extend(list.receipts_of(shard).iter().map(|found| found.id.key(&stream, shard)));
        }

        // Every shard's row is read before any receipt. In the other order, a run could issue a receipt and pass its
        // records in between, and they would look passed without one.
        let read_at = context.store.now();
        let rows = context.rows(&shards).await?;
        let receipts = receipts::read_receipts(context, &Vec::from_iter(keys)).await?;
        let rewinds = receipts::read_rewinds_by_shard(context, &shards).await?;
        Ok(Self { read_at, rows, rewinds, receipts, scan: None })
    }

    /// Empty if the shard has none.
    pub(super) fn row(&self, shard: &str) -> Result<Row, ToolError> {
        Ok(self.rows.get(shard).cloned().transpose()?.unwrap_or_default())
    }

    pub(super) fn rewinds(&self, shard: &str) -> Result<Rewinds, ToolError> {
        self.rewinds.get(shard).ok_or_else(replaced)?.clone()
    }

    pub(super) fn receipt(&self, key: &LeaseKey) -> Result<Receipt, ToolError> {
        self.receipts.get(key).ok_or_else(replaced)?.clone()
    }

    /// The stream's receipts, including those that no document of this redrive names.
    pub(super) async fn all_receipts(
        &mut self,
        context: &StreamContext,
    ) -> Result<&Decoded<LeaseKey, Receipt>, ToolError> {
        if self.scan.is_none() {
            self.scan = Some(self.add_scanned(context).await);
        }
        self.scan.clone().transpose()?;
        Ok(&self.receipts)
    }

    async fn add_scanned(&mut self, context: &StreamContext) -> Result<(), ToolError> {
        let rows = scan_receipts(context, &context.shard_key(RECEIPT_PREFIX)).await?;
        let keys: Vec<_> = rows.keys().cloned().collect();
        // The scan is consistent, so its rows need no second read.
        for (_, key) in receipts::keys_in(context, &keys) {
            let receipt = receipts::decode_receipt(context, &key, &rows[key.as_str()]);
            self.receipts.insert(key, receipt);
        }
        Ok(())
    }
}

/// A bucket's object is read twice, and may name another shard or receipt the second time.
fn replaced() -> ToolError {
    ToolError::new(Exit::Failed, "the batch was replaced during this command: run it again")
}
