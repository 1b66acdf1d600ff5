//! `release`: takes a shard's lease from its owner, and frees it.

use std::time::Duration;

use clap::Args;

use crate::cli::args::ShardArgument;
use crate::cli::args::parse::seconds;
use crate::cli::operator::{ToolError, leases};
use crate::cli::output::text::{progress, report, warn, with_progress};
use crate::cli::session::survey::survey_before_edit;
use crate::cli::session::{Needs, Session, TableNeed, TableStream};

#[derive(Debug, Args)]
pub(super) struct ReleaseArguments {
    #[command(flatten)]
    shard: ShardArgument,
    /// Even if the lease has not expired
    #[arg(long)]
    force: bool,
    /// How long a Rust handler's call may outlast its lease; the next owner waits for a function's call (default: 0)
    #[arg(long, requires = "force", value_name = "SECONDS", value_parser = seconds)]
    grace: Option<Duration>,
}

impl ReleaseArguments {
    pub(super) fn needs(&self) -> Needs<'_> {
        Needs {
            lease_table: TableNeed::Always,
            handler: None,
            valid_settings: &[],
            table_stream: TableStream::Previous,
            changes_something: true,
            conflicts_with_backfill: false,
            may_follow_pause: false,
        }
    }
}

pub(super) async fn run(session: &Session, arguments: ReleaseArguments) -> Result<(), ToolError> {
    let ReleaseArguments { shard, force, grace } = arguments;
    let context = session.context()?;
    let shard = shard.id();
    let force = force.then(|| grace.unwrap_or_default());
    let survey = survey_before_edit(context).await?;
    let Some(seized) = leases::seize(context, &survey, &shard, force).await? else {
        report(format!("{shard} has no owner; nothing was changed."));
        return Ok(());
    };
    let owner = seized.from.clone();
    if survey.finished_ahead(&shard).is_some() {
        warn(
            "the next run repeats what the shard's faster lanes have handled after its checkpoint",
        );
    }
    if force.is_some() {
        progress(format!(
            "Took the lease; waiting {} s for its owner to stop.",
            seized.wait.as_secs()
        ));
    }
    with_progress(format!("Releasing {shard}"), leases::free(context, seized)).await?;
    report(format!("Released {shard} from {owner}."));
    Ok(())
}
