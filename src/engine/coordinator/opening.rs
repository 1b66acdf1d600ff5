//! The opening of a stream in a run: which stream it is, and since when it is read.

use std::time::Duration;

use tokio::time::Instant;

use super::trouble::{Trouble, of_kinesis, of_the_table, persist};
use crate::engine::context::Context;
use crate::engine::reader::opened::{OpenStream, retention};
use crate::error::problem::{Cause, Problem};
use crate::lease::{LeaseKey, Retention, StoreError, StreamRow};
use crate::position::{OnGap, Position, Window, is_ahead};
use crate::stream::{Shard, SourceError, SourceErrorKind, StreamDescription, StreamName};
use crate::time::{SCHEDULED, Timestamp};

/// The service tells its time in whole seconds, and refuses to read from a time ahead of its clock.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Asks which stream this is, and holds it against what the table says. Whoever comes first writes
/// that down, before anything is read.
pub(crate) async fn open(context: &Context, trouble: &Trouble) -> Result<OpenStream, Problem> {
    let (stream, key) = (&context.stream, context.stream_key());
    let describe = || context.source.describe(stream);
    let waiting = of_kinesis("DescribeStreamSummary", stream);
    let description =
        persist(trouble, &waiting, describe, |error| may_pass(context, error)).await?;
    let (now, asked) = (time_of(context, &description), Instant::now());
    refuse_a_start_ahead(stream, context.read.start_at, now)?;
    let read = || context.store.read_stream(&key);
    let waiting = of_the_table("GetItem", &key);
    let stored = persist(trouble, &waiting, read, StoreError::is_transient).await?;
    // Before anything is written: what is not there yet must not be filled in for another stream.
    let offered = offer(stream, &description, &stored, now);
    check_identity(context, &known(stored.clone()), &offered)?;
    refuse_an_opening_ahead(context, &stored, &description)?;
    warn_of_expired_start(context, &stored, &offered, now)?;
    refuse_an_end_before_the_opening(context, stored.opened_at.or(offered.opened_at))?;
    let row = if lacks(&stored, &offered) {
        let open = || context.store.open_stream(&key, &offered);
        let waiting = of_the_table("UpdateItem", &key);
        let row = known(persist(trouble, &waiting, open, StoreError::is_transient).await?);
        check_identity(context, &row, &offered)?;
        row
    } else {
        known(stored)
    };
    let at = row.opened_at.or(offered.opened_at).unwrap_or_default();
    let arn = offered.arn.or_else(|| row.arn.clone()).unwrap_or_default();
    Ok(OpenStream::new(&arn, at, &description, row, (now, asked)))
}

/// The time at which a stream has described itself, by Kinesis's clock if it told.
fn time_of(context: &Context, description: &StreamDescription) -> Timestamp {
    description.server_time.unwrap_or_else(|| context.store.now())
}

fn nothing_in_it(text: String) -> Problem {
    Problem::new(Cause::Window, text)
}

/// Refuses to begin at a time to come: each run would be a success that reads nothing (§no-start-ahead).
fn refuse_a_start_ahead(
    stream: &StreamName,
    start_at: Position,
    now: Timestamp,
) -> Result<(), Problem> {
    match start_at {
        Position::AtTimestamp(start) if is_ahead(start, now) => Err(nothing_in_it(format!(
            "the stream {stream} is to be read from {start} on (LEASEHOLD_START_AT, or \
             Subscription::start_at), which is ahead of the service's clock ({now}): nothing would \
             be read until then; give a time that has come, or latest for what arrives from now on"
        ))),
        _ => Ok(()),
    }
}

/// Refuses a `LATEST` that lies ahead, as a hand may have written it: it would read nothing either.
fn refuse_an_opening_ahead(
    context: &Context,
    row: &StreamRow,
    description: &StreamDescription,
) -> Result<(), Problem> {
    let (stream, key) = (&context.stream, context.stream_key());
    match (context.read.start_at, row.opened_at, description.server_time) {
        (Position::Latest, Some(opened_at), Some(now)) if is_ahead(opened_at, now) => {
            Err(nothing_in_it(format!(
                "the lease table's row \"{key}\" says that the stream {stream} was first opened at \
             {opened_at} (opened_at), which is ahead of the service's clock ({now}): \
             LEASEHOLD_START_AT=latest would read nothing until then; delete that attribute, and the \
             next run opens the stream"
            )))
        }
        _ => Ok(()),
    }
}

/// Whoever opens a stream first is told if it no longer reaches back to where reading is to begin. Later runs may have
/// read that in time (§gap-is-counted).
fn warn_of_expired_start(
    context: &Context,
    stored: &StreamRow,
    found: &StreamRow,
    now: Timestamp,
) -> Result<(), Problem> {
    let (stream, read) = (&context.stream, &context.read);
    let Position::AtTimestamp(start) = read.start_at else { return Ok(()) };
    let Some(Retention { lasts, .. }) = found.retention else { return Ok(()) };
    let since = found.created_at.map_or(start, |created| start.max(created));
    let horizon = now - lasts;
    if stored.opened_at.is_some() || since >= horizon {
        return Ok(());
    }
    let gap = format!(
        "the stream {stream} keeps records for {} h, and is to be read from {} on: what arrived before {horizon} is \
         gone",
        lasts.as_secs() / 3_600,
        since,
    );
    let lacks_too_much = |until: Timestamp| until <= horizon || read.on_gap == OnGap::Fail;
    if read.until.is_some_and(lacks_too_much) {
        return Err(nothing_in_it(format!(
            "{gap}; give a later time (LEASEHOLD_START_AT, or Subscription::start_at)"
        )));
    }
    context.counters.gaps.add(1);
    tracing::warn!(gap, "records are lost: going on behind them");
    Ok(())
}

/// Refuses a read that begins at `LATEST` and ends before that: nothing can ever be in it (§no-start-ahead).
fn refuse_an_end_before_the_opening(
    context: &Context,
    opened_at: Option<Timestamp>,
) -> Result<(), Problem> {
    let stream = &context.stream;
    match (context.read.window(), opened_at) {
        (Some(Window { start_at: Position::Latest, until }), Some(opened_at))
            if until <= opened_at =>
        {
            Err(nothing_in_it(format!(
                "the stream {stream} is to be read from latest on, which means {opened_at}, and only up to \
                 {until} (LEASEHOLD_UNTIL, or Subscription::until): nothing would ever be read; say in \
                 LEASEHOLD_START_AT (or Subscription::start_at) where to begin, which leaves shards alone \
                 that have a checkpoint"
            )))
        }
        _ => Ok(()),
    }
}

/// Asks the stream again where the next run of a schedule would: its retention may have been changed, two
/// clocks part over months, and another stream may have its name. What is not answered is asked later.
async fn renew(opened: &OpenStream, context: &Context) -> Result<(), Problem> {
    let Some((mut row, kept)) = opened.known_for(SCHEDULED) else { return Ok(()) };
    let description = match context.source.describe(&context.stream).await {
        Ok(description) => description,
        Err(error) => {
            may_pass(context, &error);
            return Ok(());
        }
    };
    let (now, asked) = (time_of(context, &description), Instant::now());
    let found = offer(&context.stream, &description, &row, now);
    check_identity(context, &row, &found)?;
    let gone = |gone: Timestamp| kept.map_or(gone, |kept| gone.min(kept));
    let retention =
        found.retention.map(|retention| Retention { gone: gone(retention.gone), ..retention });
    if retention.is_some() && retention != row.retention {
        row.retention = retention;
        let offered = StreamRow { retention, ..StreamRow::default() };
        if let Err(error) = context.store.open_stream(&context.stream_key(), &offered).await {
            tracing::debug!(%error, "its retention is not stored");
            return Ok(());
        }
    }
    opened.learn(&description, row, (now, asked));
    Ok(())
}

/// Lists the shards of the stream.
pub(crate) async fn list(
    context: &Context,
    opened: &OpenStream,
    trouble: &Trouble,
) -> Result<Vec<Shard>, Problem> {
    renew(opened, context).await?;
    let list = || context.source.list_shards(&context.stream);
    let waiting = of_kinesis("ListShards", &context.stream);
    persist(trouble, &waiting, list, |error| may_pass(context, error)).await
}

/// Whether a call for the whole stream is worth another try; counts those that were throttled.
fn may_pass(context: &Context, error: &SourceError) -> bool {
    if error.kind() == SourceErrorKind::Throttled {
        context.counters.throttled.add(1);
    }
    error.is_transient()
}

/// What to store of the stream if nobody has before: it is opened now, by Kinesis's own clock. A stream
/// that was given by its ARN is the one that answered, whatever the answer leaves out. `stored` is its row.
fn offer(
    stream: &StreamName,
    description: &StreamDescription,
    stored: &StreamRow,
    now: Timestamp,
) -> StreamRow {
    let described = Some(description.arn.clone());
    let arn = described.filter(|arn| !arn.is_empty()).or_else(|| stream.arn().map(str::to_owned));
    known(StreamRow {
        arn,
        created_at: description.created_at,
        opened_at: Some(now - CLOCK_MARGIN),
        paused: None,
        retention: retention(stored, description, now),
    })
}

/// What is known of a stream: no text and the epoch are what the SDK makes of a member that a reply
/// leaves out, and rows of earlier releases have them.
pub(crate) fn known(row: StreamRow) -> StreamRow {
    StreamRow {
        arn: row.arn.filter(|arn| !arn.is_empty()),
        created_at: row.created_at.filter(|time| *time > Timestamp::default()),
        ..row
    }
}

/// Whether the row has no place for something that is known by now.
fn lacks(stored: &StreamRow, offered: &StreamRow) -> bool {
    (stored.arn.is_none() && offered.arn.is_some())
        || (stored.created_at.is_none() && offered.created_at.is_some())
        || (stored.opened_at.is_none() && offered.opened_at.is_some())
        || (offered.retention.is_some() && stored.retention != offered.retention)
}

/// The rows must speak of the stream that is there now (§same-stream): never a quiet zero. What is not
/// known of either is not compared.
fn check_identity(context: &Context, row: &StreamRow, found: &StreamRow) -> Result<(), Problem> {
    same_stream(&context.stream, &context.stream_key(), row, found)
}

/// The same for whoever has no run; `key` is that of the stream's own row.
pub(crate) fn same_stream(
    stream: &StreamName,
    key: &LeaseKey,
    row: &StreamRow,
    found: &StreamRow,
) -> Result<(), Problem> {
    let another = |text| Err(Problem::new(Cause::OtherStream, text));
    if let (Some(stored), Some(arn)) = (&row.arn, &found.arn)
        && stored != arn
    {
        return another(format!(
            "the lease table's rows for {stream} belong to {stored}, not to {arn}: to share one table \
             between streams of one name, give this one a namespace (LEASEHOLD_NAMESPACE)"
        ));
    }
    if let (Some(stored), Some(created)) = (row.created_at, found.created_at)
        && stored != created
    {
        return another(format!(
            "the stream {stream} was deleted and created anew at {created}; the lease table's \
             checkpoints are of the one that was created at {stored}: delete the row \"{key}\" and \
             the rows that begin with \"{key}:\", or set a new LEASEHOLD_NAMESPACE"
        ));
    }
    Ok(())
}
