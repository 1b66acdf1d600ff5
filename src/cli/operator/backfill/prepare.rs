//! The steps before the delivery: pause, move, scan, and undo the changes since the position.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::changes;
use super::inserts::Inserts;
use super::job::{Backfill, CHECK_INTERVAL, Step, interrupted, refusal, superseded};
use super::row::{BackfillRow, Phase};
use super::scan::Scan;
use super::spool::{self, Spool};
use super::store;
use crate::cli::operator::edits::Place;
use crate::cli::operator::moves::{self, Move};
use crate::cli::operator::retry::retry;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{ToolError, leases, pause, recreated};
use crate::engine::coordinator::opening::row_of;
use crate::lease::rows::update_stream;
use crate::source::timing::CLOCK_RESOLUTION;
use crate::util::random;
use crate::util::sync::lock;

/// A run releases its shards after the current call, and no run lasts longer.
const RELEASED_WITHIN: Duration = Duration::from_secs(900);

/// What is wrong with a view that has items.
pub(crate) fn filled_view(view: &str) -> String {
    format!(
        "the table {view} has items, and totals would count them twice: empty it while the stream is paused, or add \
         --yes if they do no harm"
    )
}

impl Backfill<'_> {
    /// Starts a new backfill in place of the one in `row`, and takes it to the start of its delivery.
    pub(super) async fn prepare(&self, row: &mut BackfillRow) -> Result<(), ToolError> {
        let directory = &self.settings.spool_directory;
        let id = format!("{:016x}", random::uuid().as_u64_pair().1);
        let spool = Spool::create(spool::path_of(directory, &id))?;
        let new = BackfillRow {
            id: id.clone(),
            phase: Some(Phase::Preparing),
            covered_to: row.covered_to,
            ..BackfillRow::default()
        };
        let filling = async {
            let previous = row.id.clone();
            self.advance(row, new).await?;
            spool::remove(directory, &previous);
            self.fill(row, spool).await
        };
        let filled =
            self.stop.run_until_cancelled(filling).await.unwrap_or_else(|| Err(interrupted()));
        let items = filled.inspect_err(|_| spool::remove(directory, &id))?;
        // If the reply to this is lost, the spool is needed.
        let delivering = BackfillRow { phase: Some(Phase::Delivering), items, ..row.clone() };
        self.advance(row, delivering).await
    }

    /// Returns the number of items to deliver.
    async fn fill(&self, row: &mut BackfillRow, spool: Spool) -> Result<u64, ToolError> {
        self.report(row, Step::Pausing);
        let survey = self.pause(row).await?;
        self.require_empty_views().await?;
        let position = survey.profile.arrival_at(survey.stream_time() - self.settings.margin);
        let paused_at = Some(self.context.store.now());
        self.advance(row, BackfillRow { position: Some(position), paused_at, ..row.clone() })
            .await?;
        self.move_all(&survey, Place::From(position)).await?;

        let scanned = Cell::new(0);
        let spool = Arc::new(Mutex::new(spool));
        tokio::select! {
            biased;
            read = self.read_items(row, &survey, &spool, &scanned) => read?,
            error = self.keep_checking(row, &scanned) => return Err(error),
        }
        let spool = lock(&spool);
        let inserts =
            Inserts::new(&row.id, &survey.description.arn, &self.settings.view_type, position);
        let excluded = match &self.settings.filter {
            Some(filter) => spool.retain(|item| Ok(filter.keeps(&inserts.record(1, item)?)))?,
            None => 0,
        };
        Ok(spool.seal(&row.id, excluded)?.items)
    }

    /// Pauses the stream, and returns all of its shards once they are released.
    async fn pause(&self, row: &BackfillRow) -> Result<Survey, ToolError> {
        let context = self.context;
        self.editor(row).begin().await?;
        pause::until_noticed(context).await?;
        // Only now: a run may have started a new shard until it noticed the pause.
        let survey = Survey::read_allowing_recreation(context).await?;
        survey.require_complete_listing()?;
        let shards: Vec<_> = survey.shards.keys().map(String::as_str).collect();
        let survey =
            pause::until_free(context, &survey, &shards, Instant::now() + RELEASED_WITHIN).await?;
        // After the rows were read, so that any write of a later command fails this one's conditions.
        self.require_pause(row).await?;
        Ok(survey)
    }

    async fn require_empty_views(&self) -> Result<(), ToolError> {
        for view in &self.settings.views {
            if self.tables.view_has_items(view).await? {
                return Err(refusal(filled_view(view)));
            }
        }
        Ok(())
    }

    /// Moves every shard as a reset does, releases the parked keys, and stores the stream's identity as a first run does.
    async fn move_all(&self, survey: &Survey, place: Place) -> Result<(), ToolError> {
        let context = self.context;
        let moves: Vec<_> =
            survey.shards.keys().map(|id| Move::new(survey, id, place.clone())).collect();
        match &survey.recreated {
            Some(recreation) => {
                let keys = recreated::obsolete_keys(context).await?;
                recreated::replace_rows(
                    context,
                    survey,
                    self.lease_table,
                    &keys,
                    &moves,
                    recreation,
                )
                .await?;
            }
            None => moves::write_all(context, survey, &moves).await?,
        }
        leases::unpark_all(context, &Survey::read(context).await?).await?;
        let key = context.stream_key();
        let stored = context.own_row().await?.row;
        let found = row_of(&context.stream, &survey.description, &stored, survey.stream_time());
        retry(|| update_stream(&*context.store, &key, stored.clone(), &found)).await.map(drop)
    }

    async fn read_items(
        &self,
        row: &BackfillRow,
        survey: &Survey,
        spool: &Arc<Mutex<Spool>>,
        scanned: &Cell<u64>,
    ) -> Result<(), ToolError> {
        let Self { context, settings, .. } = self;
        let on_items = |items| {
            scanned.set(scanned.get() + items);
            self.report(row, Step::Scanning { items: scanned.get() });
        };
        on_items(0);
        let scan = Scan {
            tables: self.tables,
            spool,
            key_names: &settings.key_names,
            units_per_second: settings.units_per_second,
            on_items: &on_items,
        };
        scan.run().await?;
        if settings.view_type != "NEW_AND_OLD_IMAGES" {
            return Ok(());
        }
        self.report(row, Step::ReadingChanges);
        let stream = context
            .stream
            .pinned(&survey.description.arn)
            .unwrap_or_else(|| context.stream.clone());
        let now = retry(|| context.source.describe(&stream)).await?.server_time;
        let end = now.unwrap_or_else(|| context.store.now()) + settings.margin + CLOCK_RESOLUTION;
        let times = row.position.unwrap_or_default()..end;
        changes::undo(context, stream, self.clock.clone(), times, spool.clone()).await
    }

    /// Stores the progress for `status`, until the backfill must end.
    async fn keep_checking(&self, row: &BackfillRow, scanned: &Cell<u64>) -> ToolError {
        loop {
            sleep(CHECK_INTERVAL).await;
            let check = async {
                let progress = BackfillRow { items: scanned.get(), ..row.clone() };
                if !store::replace(self.context, row, &progress).await? {
                    return Err(superseded());
                }
                self.require_pause(row).await
            };
            match check.await {
                Err(error) if !error.is_transient => return error,
                _ => {}
            }
        }
    }
}
