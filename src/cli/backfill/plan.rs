//! Whether a backfill is possible with the reader's settings, and what it will do.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};

use super::BackfillArguments;
use crate::cli::operator::backfill::BackfillRow;
use crate::cli::operator::backfill::{
    BackfillSettings, DynamoTables, Estimate, TableDescription, Tables, spool,
};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, StreamContext, ToolError, recreated};
use crate::cli::session::Session;
use crate::cli::text::duration;
use crate::filter::Filter;
use crate::lineage::MIN_RETENTION;

const EXACT_VIEW_TYPE: &str = "NEW_AND_OLD_IMAGES";

pub(super) struct Plan {
    pub(super) settings: BackfillSettings,
    pub(super) table: TableDescription,
    pub(super) estimate: Estimate,
    /// The tables that the handler's writes go to.
    written: Vec<String>,
    /// Those of them, other than the source, that have items.
    pub(super) filled_views: Vec<String>,
}

fn refusal(text: impl Into<String>) -> ToolError {
    ToolError::new(Exit::Refused, text)
}

impl Plan {
    pub(super) async fn make(
        session: &Session,
        survey: &Survey,
        tables: &DynamoTables,
        arguments: &BackfillArguments,
    ) -> Result<Self, ToolError> {
        let context = session.context()?;
        require_readers_settings(session, context, survey)?;
        let view_type = view_type(context, survey)?;
        let table = tables.describe().await?;
        if table.stream_arn.as_ref() != Some(&survey.description.arn) {
            let arn = &survey.description.arn;
            return Err(refusal(format!("{arn} is not the table's current stream: name that one")));
        }
        let batch_size = session.setting("LEASEHOLD_BATCH_SIZE").batch_size;
        let estimate = Estimate::of(&table, arguments.read_units, batch_size, arguments.margin);
        let max_age = session.setting("LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS").failure.age;
        let written = session.transactions().tables.unwrap_or_default();
        let is_view = |table: &&String| table.rsplit('/').next() != context.stream.table();
        let views: Vec<_> = written.iter().filter(is_view).cloned().collect();
        let mut filled_views = Vec::new();
        for view in &views {
            if tables.view_has_items(view).await? {
                filled_views.push(view.clone());
            }
        }
        // So that a missing permission shows before the pause.
        tables.source_has_items().await?;
        if survey.recreated.is_some() {
            recreated::obsolete_keys(context).await?;
        }
        let settings = BackfillSettings {
            key_names: table.key_names.clone(),
            view_type,
            filter: filter(session, context)?,
            batch_size,
            transactions: session.transactions(),
            views: if arguments.yes { Vec::new() } else { views },
            margin: arguments.margin,
            limit: max_age.unwrap_or(Duration::MAX).min(MIN_RETENTION),
            units_per_second: estimate.units_per_second,
            spool_directory: arguments.spool.clone().unwrap_or_else(std::env::temp_dir),
        };
        Ok(Self { settings, table, estimate, written, filled_views })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Self { table, estimate, settings, .. } = self;
        let written = match &self.written[..] {
            [] => "none; without transactions, an interrupted batch is delivered again".to_owned(),
            tables => tables.join(", "),
        };
        vec![
            format!(
                "Table:   about {} items, {} (DynamoDB counts them every six hours)",
                HumanCount(table.items),
                HumanBytes(table.bytes)
            ),
            format!(
                "Scan:    {} read units, at most {} a second: {}",
                HumanCount(estimate.read_units),
                estimate.units_per_second,
                duration(estimate.scan)
            ),
            format!(
                "Time:    about {} with the stream paused, of which {} is the delivery at ten batches a second",
                duration(estimate.total),
                duration(estimate.delivery)
            ),
            format!(
                "Spool:   up to {} in {:?}",
                HumanBytes(estimate.disk_bytes),
                settings.spool_directory
            ),
            format!("Commits: {written}"),
        ]
    }

    /// Fails if the backfill would run out of time or of disk space.
    pub(super) fn require_room(&self) -> Result<(), ToolError> {
        let Self { estimate, settings, .. } = self;
        if !estimate.fits(settings.limit) {
            let what = match settings.limit < MIN_RETENTION {
                true => "LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS",
                false => "the stream's retention",
            };
            return Err(refusal(format!(
                "the backfill would take {}, over half of {what} ({}): raise --read-units or the batch size, or \
                 start from DynamoDB's export to S3 instead",
                duration(estimate.total),
                duration(settings.limit)
            )));
        }
        let free = spool::free_bytes(&settings.spool_directory)?;
        if free < estimate.disk_bytes {
            return Err(refusal(format!(
                "{:?} has {} free, and the spool may take {}: give another directory in --spool",
                settings.spool_directory,
                HumanBytes(free),
                HumanBytes(estimate.disk_bytes)
            )));
        }
        Ok(())
    }

    /// What may make the result differ from what the user expects.
    pub(super) fn warnings(&self, survey: &Survey, previous: &BackfillRow) -> Vec<String> {
        let inexact = (self.settings.view_type != EXACT_VIEW_TYPE).then(|| {
            "the stream has no old images, so the scanned values are delivered: copies converge, but sums cannot be \
             exact"
                .to_owned()
        });
        let fields = self.settings.filter.iter().flat_map(Filter::fields_of_history).map(|field| {
            format!(
                "the filter names {field}, but judges each item as an INSERT without an old image or an identity: it \
                 may choose other items than it did their real changes"
            )
        });
        let has_filter = survey.consumption.as_ref().is_some_and(|entry| entry.has_filter);
        let unknown_filter = (has_filter && self.settings.filter.is_none()).then(|| {
            "the stream's reader has a filter that is not in its variables, so EVERY item is delivered: set \
             LEASEHOLD_FILTER"
                .to_owned()
        });
        let repetition = self.repetition(survey, previous);
        inexact.into_iter().chain(fields).chain(unknown_filter).chain(repetition).collect()
    }

    /// Why the handler may have seen some of the items before.
    fn repetition(&self, survey: &Survey, previous: &BackfillRow) -> Option<String> {
        let reason = match previous.covered_to {
            Some(time) => format!("a backfill was made at {time}"),
            None if previous.delivered > 0 => {
                "an abandoned backfill has delivered items".to_owned()
            }
            // With transactions, the views themselves show it.
            None if self.written.is_empty() && survey.has_checkpoints() => {
                "runs have delivered changes".to_owned()
            }
            None => return None,
        };
        Some(format!(
            "{reason}: this backfill delivers every item AGAIN, so totals need an empty view"
        ))
    }
}

/// Fails unless the tool knows the reader's settings, and they allow a backfill.
fn require_readers_settings(
    session: &Session,
    context: &StreamContext,
    survey: &Survey,
) -> Result<(), ToolError> {
    let entry = survey.consumption.as_ref();
    if !session.known_window_length(entry).is_zero() {
        return Err(refusal(
            "the stream is read with tumbling windows, and existing items belong to none",
        ));
    }
    let lacks_filter = entry.is_some_and(|entry| entry.has_filter)
        && !session.variables.contains_key("LEASEHOLD_FILTER");
    let lacks_tables = entry.is_some_and(|entry| !entry.transaction_tables.is_empty())
        && !context.is_transactional;
    let missing =
        [(lacks_filter, "LEASEHOLD_FILTER"), (lacks_tables, "LEASEHOLD_TRANSACTION_TABLES")];
    match missing.into_iter().find(|(is_missing, _)| *is_missing && !session.is_of_function) {
        Some((_, name)) => {
            Err(refusal(format!("the stream's reader has {name}: use --function, or set it")))
        }
        None => Ok(()),
    }
}

fn view_type(context: &StreamContext, survey: &Survey) -> Result<String, ToolError> {
    if survey.is_disabled {
        return Err(refusal(format!(
            "the stream {} is disabled: enable a new one, and name that",
            context.stream_key()
        )));
    }
    match context.source.table_facts(&context.stream).and_then(|facts| facts.view_type) {
        Some(view_type) if [EXACT_VIEW_TYPE, "NEW_IMAGE"].contains(&&*view_type) => Ok(view_type),
        other => Err(refusal(format!(
            "the stream's view type is {}, so its handler gets no items: use a stream with {EXACT_VIEW_TYPE}",
            other.as_deref().unwrap_or("unknown")
        ))),
    }
}

/// The reader's filter. One that cannot be used is an error, because ignoring it would deliver too much.
fn filter(session: &Session, context: &StreamContext) -> Result<Option<Filter>, ToolError> {
    let is_set =
        session.variables.get("LEASEHOLD_FILTER").is_some_and(|text| !text.trim().is_empty());
    let unusable =
        |why| ToolError::new(Exit::Usage, format!("LEASEHOLD_FILTER cannot be used: {why}"));
    match session.setting("LEASEHOLD_FILTER").filter {
        Some(filter) => filter.for_stream(&context.stream).map(Some).map_err(unusable),
        None if is_set => Err(unusable("it is invalid".to_owned())),
        None => Ok(None),
    }
}
