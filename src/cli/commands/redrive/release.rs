//! Asks before `parked --release` lets a key's new records overtake those that await a redrive.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::interrupt;
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::redrive::{Mode, Pass, Redrive, RedriveSource, Selection, StoreAccess};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::text::{confirm, is_confirmed, warn, with_progress};
use crate::cli::overwrites;
use crate::cli::session::Session;
use crate::cli::target::Target;
use crate::destination::Service;

/// How long a queue may still count the messages that a redrive has just deleted.
const COUNT_LAG: Duration = Duration::from_secs(60);

pub(in crate::cli) async fn confirm_release(
    session: &Session,
    survey: &Survey,
    key: &str,
) -> Result<(), ToolError> {
    let warning = match survey.pause {
        PauseState::Running => Some(overwrites::release_warning()),
        _ if is_confirmed() => None,
        _ => waiting_warning(session, survey, key).await?,
    };
    let Some(warning) = warning else { return Ok(()) };
    warn(warning);
    let _exit_on_signal = interrupt::exit_on_signal(|_| {}).await?;
    confirm(&format!("Release {key:?} anyway?"))
}

/// A topic, or a destination that the tool does not know, cannot be searched. A later redrive stops at overtaken records.
async fn waiting_warning(
    session: &Session,
    survey: &Survey,
    key: &str,
) -> Result<Option<String>, ToolError> {
    let own = session.destination.clone().filter(|arn| arn.service() != Service::Sns);
    let Some(from) = own.map(RedriveSource::Destination) else { return Ok(None) };
    let stop = CancellationToken::new();
    Target::Setting(session.handler.clone(), None).stop_on_signal(stop.clone())?;
    let search = || async {
        let bucket_owner = session.bucket_owner(None);
        let access = StoreAccess { bucket_owner, ..StoreAccess::new(&session.aws, &from) };
        let selection = Selection { key: Some(key.to_owned()), ..Selection::default() };
        let mode = Mode { pass: Pass::Preview, stop: stop.clone(), ..Mode::default() };
        let mut redrive = Redrive::open(session.context()?, survey, access, selection, mode)?;
        let collected = with_progress("Looking for the key's records", redrive.collect()).await;
        redrive.close_after(collected).await.map(|()| redrive.list)
    };
    let mut found = search().await;
    if found.as_ref().is_err_and(|error| error.exit == Exit::Refused) {
        let lag = stop.run_until_cancelled(sleep(COUNT_LAG));
        with_progress("Waiting for the queue's counts, which can lag by a minute", lag).await;
        found = search().await;
    }
    if stop.is_cancelled() {
        return Err(ToolError::interrupted());
    }
    let finding = match found {
        Ok(list) if !list.batches.is_empty() => format!("records of this key wait in {from}"),
        Ok(list) if list.unseen == 0 && list.shortfall.is_none() => return Ok(None),
        Ok(_) => format!("records of this key may be among the unseen messages of {from}"),
        Err(error) => format!("records of this key may wait in {from} ({error})"),
    };
    Ok(Some(format!("{finding}, and its new ones would OVERTAKE them: redrive first")))
}
