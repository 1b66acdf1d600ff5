//! `release`: takes a shard's lease from its owner, and frees it.

use std::time::Duration;

use clap::Args;

use crate::cli::args::ShardArgument;
use crate::cli::args::parse::seconds;
use crate::cli::operator::{ToolError, leases};
use crate::cli::output::text::{progress, report, with_progress};
use crate::cli::session::Session;
use crate::cli::session::survey::survey_before_edit;

#[derive(Debug, Args)]
pub(super) struct ReleaseArguments {
    #[command(flatten)]
    shard: ShardArgument,
    /// Even if the lease has not expired
    #[arg(long)]
    pub(super) force: bool,
    /// How long a call of the handler may outlast its lease (default: LEASEHOLD_TARGET_TIMEOUT_MS)
    #[arg(long, requires = "force", value_name = "SECONDS", value_parser = seconds)]
    pub(super) grace: Option<Duration>,
}

pub(super) async fn run(session: &Session, arguments: ReleaseArguments) -> Result<(), ToolError> {
    let ReleaseArguments { shard, force, grace } = arguments;
    let context = session.context()?;
    let shard = shard.id();
    let force = force.then(|| grace.or(session.target_timeout).unwrap_or_default());
    let Some(seized) =
        leases::seize(context, &survey_before_edit(context).await?, &shard, force).await?
    else {
        report(format!("{shard} has no owner; nothing was changed."));
        return Ok(());
    };
    let owner = seized.from.clone();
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
