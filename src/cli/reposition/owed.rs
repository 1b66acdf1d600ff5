//! What new or saved positions mean for the records that await a redrive.

use crate::cli::operator::moves::Move;
use crate::cli::operator::owed::{Owed, OwedBatch, exclude_expired};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{StreamContext, ToolError, receipts};
use crate::cli::output::text::{count, short_shard, with_progress};
use crate::lease::receipt::rewinds::Coverage;
use crate::util::truncate::cut_list;

/// How many batches a warning names.
const BATCHES_NAMED: usize = 3;

const REDRIVE_FIRST: &str =
    "run `leasehold redrive --apply` first (with --from for a skipped file)";

async fn read(context: &StreamContext) -> Result<Owed, ToolError> {
    let reading = Owed::read(context);
    with_progress("Looking for records that await a redrive", reading).await
}

fn unseen(error: &ToolError) -> String {
    format!("cannot see whether records await a redrive ({error}). If any do, {REDRIVE_FIRST}")
}

/// Completes the moves with what their shards still retain, and warns of the owed records that they affect.
pub(in crate::cli) async fn prepare_moves(
    context: &StreamContext,
    survey: &Survey,
    moves: &mut [Move],
) -> Vec<String> {
    let is_transactional = receipts::has_receipts(context, survey);
    let deletes_receipts = survey.recreated.is_some() && context.stream.table().is_none();
    // Without transactions, only a skipped file has a receipt, and a rewind does not affect it.
    if !is_transactional && !deletes_receipts {
        return Vec::new();
    }
    let owed = read(context).await;
    let mut warnings = Vec::new();
    if survey.recreated.is_none() {
        let narrowing = exclude_expired(context, survey, owed.as_ref().ok(), moves);
        if let Err(error) = with_progress("Looking for records that have expired", narrowing).await
        {
            warnings.push(format!(
                "cannot see which records have expired ({error}), so stored ones will be in doubt although no \
                 run can replay them"
            ));
        }
    }
    let rewinds = survey.rewinds(moves);
    let otherwise = if is_transactional { "they will be in doubt" } else { "status forgets them" };
    warnings.extend(match owed {
        Err(error) => (deletes_receipts || !rewinds.is_empty()).then(|| unseen(&error)),
        Ok(owed) if deletes_receipts => (owed.records() > 0).then(|| {
            format!(
                "this DELETES the receipts of {} that await a redrive, because the new stream reuses shard ids. To \
                 keep track of those records, {REDRIVE_FIRST}. Otherwise {otherwise}",
                count(owed.records(), "record")
            )
        }),
        Ok(owed) => covered(&owed.covered_by(&rewinds)),
    });
    warnings
}

fn covered(batches: &[(&OwedBatch, Coverage)]) -> Option<String> {
    let records: usize = batches.iter().map(|(batch, _)| batch.records).sum();
    let is_certain = batches.iter().all(|(_, coverage)| *coverage == Coverage::All);
    let names = Vec::from_iter(batches.iter().map(|(batch, _)| name(batch)));
    (records > 0).then(|| {
        format!(
            "the replay {} {} awaiting a redrive ({}). Before you restore the tables, {REDRIVE_FIRST}. Otherwise leave \
             those records to the replay, and then redrive with --unconfirmed delete",
            if is_certain { "covers" } else { "may cover up to" },
            count(records, "record"),
            cut_list(names, BATCHES_NAMED, "; ")
        )
    })
}

fn name(batch: &OwedBatch) -> String {
    let shard = short_shard(&batch.shard);
    match &batch.range {
        Some(range) => {
            format!("shard {shard}: {} to {}", range.first.sequence, range.last.sequence)
        }
        None => format!("shard {shard}: a batch whose range is not stored"),
    }
}

/// Warns that a backup which is taken with these positions would lack records for good.
pub(in crate::cli) async fn warning_for_backup(
    context: &StreamContext,
    survey: &Survey,
) -> Option<String> {
    if !receipts::has_receipts(context, survey) {
        return None;
    }
    match read(context).await {
        Err(error) => Some(unseen(&error)),
        Ok(owed) => (owed.records() > 0).then(|| {
            format!(
                "these positions are past {} awaiting a redrive, which a backup taken now would lack for good. To \
                 include them, {REDRIVE_FIRST}",
                count(owed.records(), "record")
            )
        }),
    }
}
