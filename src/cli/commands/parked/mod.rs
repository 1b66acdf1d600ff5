//! `parked`: lists the parked partition keys, or releases one.

mod release;

use clap::Args;

use self::release::confirm_release;
use crate::cli::operator::ToolError;
use crate::cli::operator::leases::{self, Unparked};
use crate::cli::output::text::{report, say, say_table, warn};
use crate::cli::parking::warn_of_parked_keys;
use crate::cli::session::survey::survey_before_edit;
use crate::cli::session::{Needs, Session, TableNeed, TableStream};

#[derive(Debug, Args)]
pub(super) struct ParkedArguments {
    /// Let records with this key reach the handler again; pause and redrive first, or use redrive --unpark instead
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    release: Option<String>,
}

impl ParkedArguments {
    pub(super) fn needs(&self) -> Needs<'_> {
        Needs {
            lease_table: TableNeed::Always,
            handler: None,
            valid_settings: &[],
            table_stream: TableStream::Previous,
            changes_something: self.release.is_some(),
            conflicts_with_backfill: false,
            may_follow_pause: self.release.is_some(),
        }
    }
}

pub(super) async fn run(session: &Session, arguments: ParkedArguments) -> Result<(), ToolError> {
    let context = session.context()?;
    let survey = survey_before_edit(context).await?;
    if let Some(key) = arguments.release {
        if survey.parked_keys().contains(key.as_str()) {
            confirm_release(session, &survey, &key).await?;
        }
        let unparked = leases::unpark(context, &survey, &key).await?;
        for Unparked { shard, .. } in unparked.iter().filter(|it| it.repeats) {
            warn(format!(
                "the row of {shard} changed meanwhile, so the next run repeats what its faster lanes have handled \
                 after its checkpoint"
            ));
        }
        let shards = Vec::from_iter(unparked.iter().map(|it| it.shard));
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
    )?;
    warn_of_parked_keys(session, context, &survey, &[]);
    Ok(())
}
