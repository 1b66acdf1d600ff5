//! Explains why the runs of `--function` refuse a stream whose checkpoints are in another namespace
//! (§namespace-change-refused) or in another lease table (§other-table-refused).

use std::time::Duration;

use super::Session;
use super::variables::STREAMS;
use crate::cli::operator::retry::retry;
use crate::cli::operator::survey::{Survey, identity_of};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::cli::output::hint::Hint;
use crate::config::HandlerSetting;
use crate::config::value::streams;
use crate::engine::coordinator::namespace::{NamespaceChange, reset_advice};
use crate::engine::coordinator::other_table::{Outcome, SECTION, Search};
use crate::handler::FunctionName;
use crate::lease::StreamRow;
use crate::lease::deployment::function_id;
use crate::lease::feed::handler_id;
use crate::lease::function_row::FunctionRow;
use crate::subscription::transactions::TransactionSettings;

/// Shorter than a run's search, because somebody is waiting for `status`.
const SEARCH_LIMIT: Duration = Duration::from_secs(15);

/// Why the reader's runs do not open a stream, and what the operator can do.
pub(in crate::cli) struct RefusalToOpen {
    cause: String,
    remedies: Vec<String>,
}

impl RefusalToOpen {
    pub(in crate::cli) fn into_lines(self) -> Vec<String> {
        [self.cause].into_iter().chain(self.remedies).collect()
    }

    pub(in crate::cli) fn into_error(self) -> ToolError {
        self.remedies.into_iter().fold(ToolError::new(Exit::Refused, self.cause), ToolError::help)
    }
}

/// A stream that no run of `--function` has opened, and that has a shard without a position.
struct Unopened<'a> {
    session: &'a Session,
    context: &'a StreamContext,
    identity: StreamRow,
    /// The digest of the reader function.
    reader: String,
}

impl Session {
    /// Makes the checks of a run that first opens the stream, in the same order. A failed read gives `None`, and the
    /// stream is then reported as unread.
    pub(in crate::cli) async fn refusal_to_open(
        &self,
        context: &StreamContext,
        survey: &Survey,
    ) -> Option<RefusalToOpen> {
        // Without the function's settings, a mistyped --namespace would look like a change.
        let can_be_refused = self.has_deployed_settings()
            && self.has_rows_of_function(context)
            && self.until().is_none();
        if !can_be_refused || !survey.lacks_start() {
            return None;
        }

        let stream = Unopened {
            session: self,
            context,
            identity: identity_of(&survey.description),
            reader: function_id(self.reader_arn.as_ref()?)?,
        };
        match stream.changed_namespace().await {
            None => stream.other_table().await,
            refusal => refusal,
        }
    }
}

impl Unopened<'_> {
    async fn changed_namespace(&self) -> Option<RefusalToOpen> {
        let context = self.context;
        let read = || FunctionRow::read(&*context.store, context.stream.name(), &self.reader);
        let row = retry(read).await.ok()?;
        let change =
            NamespaceChange::from_row(&row, &context.stream, &self.identity, context.stream_key())?;

        let set = Hint::set("Namespace", change.old_namespace().unwrap_or_default());
        let way_back = change.way_back();
        let remedies = vec![
            format!("To continue from those checkpoints, run {set} (without a stack, {way_back})"),
            format!("To start afresh, which SKIPS or REPEATS records, {}", self.reset_advice()),
        ];
        Some(RefusalToOpen { cause: format!("The {}", change.describe()), remedies })
    }

    async fn other_table(&self) -> Option<RefusalToOpen> {
        let search = Search {
            store: &*self.context.store,
            key: &self.context.stream_key(),
            stream: &self.context.stream,
            identity: &self.identity,
            handler: &self.handler(),
        };
        let Outcome::Found { table, cause } = search.run(SEARCH_LIMIT).await else { return None };

        // Each remedy follows its condition, because the tool cannot see whether the other reader has stopped for good.
        let remedies = vec![
            format!(
                "If that table's reader still reads this stream, delete one of the two readers. If both are meant to \
                 get every record, {}",
                self.namespace_advice()
            ),
            format!(
                "If that reader no longer reads this stream, and this one has not read the stream since, {}",
                self.advice_to_continue(&table)
            ),
            format!(
                "If that reader no longer reads this stream, and you want to start afresh, which SKIPS or REPEATS \
                 records, {}",
                self.reset_advice()
            ),
            format!(
                "The records wait in the stream until they expire. For the steps, see {SECTION}"
            ),
        ];
        Some(RefusalToOpen { cause: format!("The {cause}"), remedies })
    }

    /// What identifies the handler to the reader's runs.
    fn handler(&self) -> String {
        let session = self.session;
        // Unlike the tool's own calls, a run takes the account from the stream's ARN, even if that is another account.
        let function_arn = match (&session.handler, &self.identity.arn) {
            (HandlerSetting::Lambda(function), Some(stream_arn)) => {
                let region = session.aws.region().map(AsRef::as_ref);
                FunctionName::parse(function).and_then(|name| name.arn(region, stream_arn))
            }
            _ => None,
        };
        let tables = TransactionSettings::of_variables(&session.variables).tables;
        handler_id(function_arn.as_deref(), &tables.unwrap_or_default(), &self.reader)
    }

    /// Whether the reader has other streams, even if `--stream` has selected only this one.
    fn has_other_streams(&self) -> bool {
        let configured = self.session.variables.get(STREAMS);
        configured.is_some_and(|list| streams(list).is_ok_and(|all| all.len() > 1))
    }

    /// A command for this stream alone.
    fn hint(&self, command: &str) -> Hint {
        let hint = Hint::new(command);
        if self.has_other_streams() { hint.on_stream(self.context.stream.name()) } else { hint }
    }

    fn reset_advice(&self) -> String {
        self.hint("").complete(&reset_advice(self.session.start_at()))
    }

    /// A new namespace would leave the checkpoints of the reader's other streams behind.
    fn namespace_advice(&self) -> String {
        match self.has_other_streams() {
            true => "give this stream a stack of its own, with a Namespace".to_owned(),
            false => format!("give this one a Namespace with {}", Hint::set("Namespace", "NAME")),
        }
    }

    /// Another `table` would stop or rewind the reader's other streams, so such a reader gets only the positions.
    fn advice_to_continue(&self, table: &str) -> String {
        if !self.has_other_streams() {
            let set = Hint::set("ExistingLeaseTable", table);
            return format!(
                "continue with that table: run {set} (with the CDK or Terraform, copy the positions as the manual says)"
            );
        }
        let file = format!("{}-positions.json", self.context.stream.name());
        let save = self.hint("positions").option("--table", table).option("--output", &file);
        let restore = self.hint("reset").option("--restore", &file).word("--apply");
        format!("copy this stream's positions: run {save}, and then {restore}")
    }
}
