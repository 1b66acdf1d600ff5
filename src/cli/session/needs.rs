//! What a command on the lease table needs before it runs.

/// Each command fills this in for itself. It has no `Default`, so that a new command must answer every question.
pub(in crate::cli) struct Needs<'a> {
    pub(in crate::cli) lease_table: TableNeed,
    /// The value of `--handler`, which replaces the reader's.
    pub(in crate::cli) handler: Option<&'a str>,
    /// Those of `HANDLER`, `TARGET_TIMEOUT` and `ON_FAILURE` that decide what the command does. The others are ignored if
    /// they are invalid.
    pub(in crate::cli) valid_settings: &'static [&'static str],
    pub(in crate::cli) table_stream: TableStream,
    /// Whether it makes a change, or plans one. Its output then begins with the function that a stack's name led to.
    pub(in crate::cli) changes_something: bool,
    /// Whether it would move a backfill's position, end its pause, or write to the view that it fills. It is then refused
    /// while a backfill is unfinished.
    pub(in crate::cli) conflicts_with_backfill: bool,
    /// Whether it is run as `pause && COMMAND && resume`. Its errors then say that the stream stays paused.
    pub(in crate::cli) may_follow_pause: bool,
}

/// When a command needs a lease table.
#[derive(Clone, Copy)]
pub(in crate::cli) enum TableNeed {
    Always,
    ForTransactions,
    None,
}

/// Which stream of a DynamoDB table a command works on, if the rows belong to one that the table has replaced.
#[derive(Clone, Copy)]
pub(in crate::cli) enum TableStream {
    /// That of the rows, for as long as it is retained.
    Previous,
    /// That of the rows, until runs have read it to its end.
    PreviousUntilDrained,
    /// The one that the user's name or ARN leads to, whatever the rows say.
    Latest,
    /// None: the command of this name is only for Kinesis streams.
    Refused(&'static str),
}
