//! The steps before the delivery: pause, move, scan, and undo the changes since the position.

use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::Instant;

use super::changes;
use super::inserts::Inserts;
use super::job::{Backfill, Notice, Step};
use super::row::{BackfillRow, Phase};
use super::scan::{self, Scan};
use super::spool::{Item, Seal, SharedSpool};
use crate::cli::operator::edits::Place;
use crate::cli::operator::moves::{self, Move};
use crate::cli::operator::retry::retry;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{ToolError, leases, pause, recreated};
use crate::engine::coordinator::opening::row_of;
use crate::lease::rows::update_stream;
use crate::source::timing::CLOCK_RESOLUTION;
use crate::util::sync::lock;

/// A run releases its shards after the current call, and no run lasts longer.
const RELEASED_WITHIN: Duration = Duration::from_secs(900);

impl Backfill<'_> {
    /// Takes the backfill to the start of its delivery, from wherever its spool has come.
    pub(super) async fn prepare(
        &self,
        row: &mut BackfillRow,
        spool: &SharedSpool,
    ) -> Result<(), ToolError> {
        let filled = self.stop.run_until_cancelled(self.fill(row, spool)).await;
        let Seal { items, .. } = filled.ok_or_else(ToolError::interrupted)??;
        self.advance(row, BackfillRow { phase: Some(Phase::Delivering), items, ..row.clone() })
            .await
    }

    async fn fill(&self, row: &mut BackfillRow, spool: &SharedSpool) -> Result<Seal, ToolError> {
        if row.position.is_none() {
            self.take_position(row).await?;
            lock(spool).begin_scan(scan::segments(self.settings.estimate.units_per_second))?;
        }
        let sealed = lock(spool).seal();
        let seal = match sealed {
            Some(seal) => seal,
            None => {
                let survey = self.require_position(row).await?;
                self.read_items(row, &survey, spool).await?;
                self.select_items(row, &survey, spool).await?
            }
        };
        // A redrive's last commit may have landed since the first look, and so may anything during an interruption.
        self.require_empty_views().await?;
        Ok(seal)
    }

    async fn take_position(&self, row: &mut BackfillRow) -> Result<(), ToolError> {
        self.report(row, Step::Pausing);
        let survey = self.release_shards(row).await?;
        // Before the move, so that a refused backfill can be abandoned without harm.
        self.require_empty_views().await?;
        // A change's time is approximate. The margin keeps one that the scan misses from lying before the position.
        let position = survey.profile.arrival_at(survey.stream_time() - self.settings.margin);
        (self.on_notice)(Notice::Moving(position));
        let paused_at = Some(self.context.store.now());
        let incomplete = row.incomplete.or(paused_at);
        self.advance(
            row,
            BackfillRow { position: Some(position), paused_at, incomplete, ..row.clone() },
        )
        .await?;
        self.move_all(&survey, Place::From(position)).await
    }

    /// Returns all shards of the paused stream, once the runs have released them and no call is running.
    async fn release_shards(&self, row: &BackfillRow) -> Result<Survey, ToolError> {
        let context = self.context;
        pause::until_noticed(context).await?;
        // Only now: a run may have started a new shard until it noticed the pause.
        let survey = Survey::read_allowing_recreation(context).await?;
        survey.require_complete_listing()?;
        let shards: Vec<_> = survey.shards.keys().map(String::as_str).collect();
        let survey =
            pause::until_free(context, &survey, &shards, Instant::now() + RELEASED_WITHIN).await?;
        survey.wait_for_left_calls(|wait| (self.on_notice)(Notice::LeftCall(wait))).await;
        // After the rows were read, so that any write of a later command fails this one's conditions.
        self.require_pause(row).await?;
        Ok(survey)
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
        spool: &SharedSpool,
    ) -> Result<(), ToolError> {
        let Self { context, settings, .. } = self;
        let on_page = || self.report(row, Step::Scanning { items: lock(spool).scanned() });
        on_page();
        let scan = Scan {
            tables: self.tables,
            spool,
            key_names: &settings.key_names,
            units_per_second: settings.estimate.units_per_second,
            on_page: &on_page,
        };
        scan.run().await?;

        // Without old images, the changes since the position cannot be undone.
        if settings.view_type != "NEW_AND_OLD_IMAGES" {
            return Ok(());
        }
        self.report(row, Step::ReadingChanges);
        let stream = context
            .stream
            .pinned(&survey.description.arn)
            .unwrap_or_else(|| context.stream.clone());
        let now = retry(|| context.source.describe(&stream)).await?.server_time;
        // A change that the scan has seen may carry a later time, and must be undone too.
        let end = now.unwrap_or_else(|| context.store.now()) + settings.margin + CLOCK_RESOLUTION;
        let times = row.position.unwrap_or_default()..end;
        changes::undo(context, stream, self.clock.clone(), times, spool.clone()).await
    }

    /// Drops the scanned values of changed items, applies the filter, counts the items, and seals the spool.
    async fn select_items(
        &self,
        row: &BackfillRow,
        survey: &Survey,
        spool: &SharedSpool,
    ) -> Result<Seal, ToolError> {
        let position = row.position.unwrap_or_default();
        let inserts =
            Inserts::new(&row.id, &survey.description.arn, &self.settings.view_type, position);
        let mut total = Seal::default();
        let chunks = lock(spool).chunks()?;
        for chunk in chunks {
            lock(spool).drop_superseded(&chunk)?;
            if let Some(filter) = &self.settings.filter {
                // The ordinals depend on what the filter keeps, so it sees the same one for all items.
                let keeps = |item: &Item| Ok(filter.keeps(&inserts.record(1, item)?));
                lock(spool).retain(&chunk, keeps)?;
            }
            let Seal { items, excluded } = lock(spool).count(&chunk)?;
            total.items += items;
            total.excluded += excluded;
            // A large spool takes minutes, during which the heartbeat must go on.
            yield_now().await;
        }
        lock(spool).set_seal(&row.id, total).map(|()| total)
    }
}
