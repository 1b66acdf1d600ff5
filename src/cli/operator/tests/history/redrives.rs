//! The reads of a dry redrive.

use aws_config::SdkConfig;
use tempfile::NamedTempFile;

use super::*;
use crate::cli::operator::redrive::{
    RecordState, Redrive, RedriveSource, Selection, StoreAccess, Uncertainty,
};
use crate::cli::operator::tests::bank::COUNTS;
use crate::cli::operator::tests::receipts::{fixed, paying};
use crate::handler::{HandlerError, Writes};

impl Site {
    /// Gives up each unread record by itself, with a receipt, and returns the file of their documents.
    pub(super) async fn give_up_all(&self) -> NamedTempFile {
        let bank = Bank::over(&self.table);
        let subscription = Subscription::new(self.context.stream.clone())
            .start_at(Position::TrimHorizon)
            .batch_size(1)
            .transaction_tables([COUNTS])
            .maximum_retry_attempts(0)
            .on_failure(bank.clone());
        let failing = |_: Batch| async { Err::<Writes, _>(HandlerError::new("a bug")) };
        self.pay(&bank, subscription, failing).await;
        bank.documents()
    }

    /// The state of each record, and the calls that finding them took.
    async fn dry_run(
        &mut self,
        file: &NamedTempFile,
    ) -> (Vec<Result<RecordState, Exit>>, TableCalls) {
        let table = self.count_calls();
        let aws = &SdkConfig::builder().build();
        let from = &RedriveSource::File(file.path().into());
        let access = StoreAccess::new(aws, from);
        let survey = self.survey().await;
        let mut redrive =
            Redrive::open(&self.context, &survey, access, Selection::default(), Default::default())
                .unwrap();
        redrive.collect().await.unwrap();

        table.take();
        let mut states = Vec::new();
        for batch in redrive.list.batches.clone() {
            states.push(redrive.states(&batch).await.map(|it| it[0].1).map_err(|error| error.exit));
        }
        (states, table.take())
    }
}

#[seeded::test]
async fn dry_run_reads_in_bulk_and_scans_at_most_once() {
    for (stream, shards) in SOURCES.into_iter().flat_map(|it| [(it, 2), (it, 24)]) {
        let mut site = Site::named(stream, shards);
        for shard in 0..shards {
            site.put(shard, "abcde");
        }
        let documents = 5 * shards;
        let expected = |state, scans| {
            let reads = 2 + documents.div_ceil(100);
            let rows_read = 2 * shards + documents;
            (vec![Ok(state); documents], TableCalls { reads, rows_read, writes: 0, scans })
        };

        let first = site.give_up_all().await;
        assert_eq!(site.dry_run(&first).await, expected(RecordState::Failed, 0));
        site.reset(&[], HORIZON).await.unwrap();
        let unread = RecordState::InDoubt(Uncertainty::Unread);
        assert_eq!(site.dry_run(&first).await, expected(unread, 1));

        // Only the scan finds these copies.
        let second = site.give_up_all().await;
        assert_eq!(site.dry_run(&first).await, expected(RecordState::FailedAgain, 1));
        site.context.store = Arc::new(Bank::over(&site.table));
        site.repay(&second, paying(fixed())).await;
        assert_eq!(site.dry_run(&second).await, expected(RecordState::Applied, 0));
    }
}

#[seeded::test]
async fn malformed_row_hides_only_the_states_of_its_shard() {
    let mut site = Site::new(2);
    site.put(0, "a");
    site.put(1, "b");
    let file = site.give_up_all().await;
    let key = site.context.shard_key(&format!("rewinds:{}", id(0)));
    let edits = [("rewinds", Edit::Set(crate::lease::Value::text("none")))];
    site.table
        .update_annotated(&key, &Condition::Always, &Change::default(), &edits)
        .await
        .unwrap();
    assert_eq!(site.dry_run(&file).await.0, [Err(Exit::Refused), Ok(RecordState::Failed)]);
}
