//! `parked`: lists the parked partition keys, or releases one.

use clap::Args;

use crate::cli::operator::{ToolError, leases};
use crate::cli::output::text::{report, say, say_table};
use crate::cli::session::Session;
use crate::cli::session::survey::survey_before_edit;

#[derive(Debug, Args)]
pub(super) struct ParkedArguments {
    /// Let records with this key reach the handler again
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    pub(super) release: Option<String>,
}

pub(super) async fn run(session: &Session, arguments: ParkedArguments) -> Result<(), ToolError> {
    let context = session.context()?;
    let survey = survey_before_edit(context).await?;
    if let Some(key) = arguments.release {
        let shards = leases::unpark(context, &survey, &key).await?;
        report(format!("Released {key:?} in {}.", shards.join(", ")));
        return Ok(());
    }
    let parked = survey.parked();
    if parked.is_empty() {
        return say("No key is parked.");
    }
    say_table(
        ["SHARD", "KEY"],
        parked.into_iter().map(|(shard, key)| [shard, key].map(str::to_owned)),
    )
}
