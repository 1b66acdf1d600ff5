//! The checks of all collected batches together (§risks-need-consent). They print nothing and ask nothing.
//!
//! A dry run, both editors and the delivery share this one list, so that a prediction cannot drift from the delivery.
//! Each check judges what `--apply` would do, also where a dry run's target and marks differ from those of a delivery.

use super::apply::Applier;
use super::mapping::{MappingFunctions, other_function_warning};
use super::{renamed, repeats, warnings};
use crate::cli::operator::redrive::{
    Redrive, RedriveSource, Unconfirmed, Worklist, needs_transactions,
};
use crate::cli::operator::{ErrorKind, Exit, ToolError};
use crate::cli::output::consent::has_yes;
use crate::subscription::transactions::check_table;

/// When the checks are made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// In a dry run, or before an editor opens.
    Beforehand,
    /// Before the first delivery, and again in each pass of `--unpark`.
    Delivery,
}

/// What the checks have found, up to their first refusal. The fields are in the order in which they are shown.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) questions: Vec<Question>,
    pub(super) stop: Option<Stop>,
}

/// A risk that the operator must accept.
pub(super) enum Question {
    /// A queue or bucket has batches from the mapping of this function, which may not be the handler.
    OtherFunction(String),
    /// A file has batches without a receipt, of which this text warns.
    NoReceipt(String),
}

impl Question {
    /// The warning that precedes the question.
    pub(super) fn warning(&self) -> String {
        match self {
            Self::OtherFunction(function) => other_function_warning(function),
            Self::NoReceipt(warning) => warning.clone(),
        }
    }
}

/// Why the checks have ended early.
pub(super) enum Stop {
    Refusal(ToolError),
    /// The marks cannot be read, so the last two checks have no result.
    UnreadMarks(ToolError),
}

impl Stop {
    /// Tells the refusal for marked records from a failure to read them.
    fn from_marks(error: ToolError) -> Self {
        match error.kind {
            ErrorKind::Marked => Self::Refusal(error),
            _ => Self::UnreadMarks(error),
        }
    }
}

/// Makes all checks of the batches that `redrive` has collected.
pub(super) async fn check(
    applier: &Applier<'_>,
    redrive: &mut Redrive<'_>,
    moment: Moment,
) -> Findings {
    let mut checks = Checks { applier, moment, findings: Findings::default() };
    let stop = checks.all(redrive).await.err();
    Findings { stop, ..checks.findings }
}

struct Checks<'a> {
    applier: &'a Applier<'a>,
    moment: Moment,
    findings: Findings,
}

impl Checks<'_> {
    async fn all(&mut self, redrive: &mut Redrive<'_>) -> Result<(), Stop> {
        let list = &redrive.list;
        self.mapping_function(list).map_err(Stop::Refusal)?;
        renamed::require_no_batches(self.applier, list).map_err(Stop::Refusal)?;
        self.handler(list).map_err(Stop::Refusal)?;
        self.receipts(list).map_err(Stop::Refusal)?;
        self.transactions(redrive).await?;
        self.marks(redrive).await
    }

    /// Refuses, asks about or names the functions whose mappings gave batches up. A FIFO queue may show more batches
    /// later, but Lambda accepts no such queue as a mapping's destination.
    fn mapping_function(&mut self, list: &Worklist) -> Result<(), ToolError> {
        let applier = self.applier;
        if !applier.checks_functions() {
            self.findings.notes.extend(MappingFunctions::of(list).notes());
            return Ok(());
        }
        let Some(function) = applier.other_function(list)? else { return Ok(()) };
        if self.moment == Moment::Beforehand {
            self.findings.questions.push(Question::OtherFunction(function.to_owned()));
        } else if !applier.asks_about_function() && !applier.arguments.edit {
            self.findings.warnings.push(other_function_warning(function));
        } else if applier.confirmed_function.as_deref() != Some(function) {
            // After an editor, not even `--yes` accepts a new function, because the operator can no longer cancel.
            let text = format!(
                "a batch from the mapping of {function} has just appeared: repeat this command"
            );
            return Err(ToolError::new(Exit::Refused, text));
        }
        Ok(())
    }

    /// Fails without `--yes` if the batches show that the target is not the reader's handler. This refuses, because a
    /// question would hide their messages.
    fn handler(&mut self, list: &Worklist) -> Result<(), ToolError> {
        let Some(warning) = warnings::other_handler_of_batches(self.applier, list) else {
            return Ok(());
        };
        if has_yes() {
            self.findings.warnings.push(warning);
            return Ok(());
        }
        Err(ToolError::new(Exit::Refused, warning)
            .help("give that function in --handler, or add --yes if it is no longer the handler"))
    }

    /// Warns of batches without a receipt, which are committed only with consent.
    fn receipts(&mut self, list: &Worklist) -> Result<(), ToolError> {
        let Applier { session, arguments, from, .. } = *self.applier;
        let Some(warning) = warnings::unreceipted(session, list) else { return Ok(()) };
        // The question of `--replay` has covered writes that are applied twice.
        let is_answered = has_yes()
            || arguments.replay
            || Unconfirmed::from(arguments.unconfirmed) == Unconfirmed::Apply;
        // Any question came before the editor. The edited file may have more such batches, but only those of a mapping,
        // which had a question of their own.
        let follows_editor = arguments.edit && self.moment == Moment::Delivery;
        match from {
            _ if is_answered || self.applier.only_moves_records() => {
                self.findings.warnings.push(warning);
            }
            RedriveSource::File(_) if follows_editor => self.findings.warnings.push(warning),
            RedriveSource::File(_) => self.findings.questions.push(Question::NoReceipt(warning)),
            // A question would hide the messages that were collected.
            RedriveSource::Destination(_) => {
                return Err(ToolError::new(Exit::Refused, warning)
                    .help("if your tables lack these records, --yes applies them"));
            }
        }
        Ok(())
    }

    /// Fails if the batches need transactions, and those are off or cannot work.
    async fn transactions(&self, redrive: &mut Redrive<'_>) -> Result<(), Stop> {
        let Applier { session, arguments, .. } = *self.applier;
        if self.applier.only_moves_records() {
            return Ok(());
        }
        let transactions = session.transactions();
        let store = &*session.context().map_err(Stop::Refusal)?.store;
        if let Some(invalid) =
            transactions.tables.iter().flatten().find_map(|table| check_table(store, table))
        {
            let text = format!("LEASEHOLD_TRANSACTION_TABLES: {}", invalid.allowed);
            return Err(Stop::Refusal(ToolError::new(Exit::Usage, text)));
        }

        let has_receipts = redrive.list.batches.iter().any(|batch| batch.receipt.is_some());
        let is_accepted = Unconfirmed::from(arguments.unconfirmed) == Unconfirmed::Apply;
        if !has_receipts || transactions.is_on() || is_accepted {
            return Ok(());
        }
        // If there are marks, their refusal names this risk too. `--unconfirmed delete` then passes over the marked batches,
        // and stops at the first record that needs transactions.
        let reads_marks = repeats::choice_for_marks(arguments) != Unconfirmed::Apply;
        if reads_marks && redrive.has_marks().await.map_err(Stop::UnreadMarks)? {
            return Ok(());
        }
        Err(Stop::Refusal(needs_transactions()))
    }

    async fn marks(&self, redrive: &mut Redrive<'_>) -> Result<(), Stop> {
        // A dry run reads the marks whatever its options say, in order to list them.
        let has_chosen = repeats::choice_for_marks(self.applier.arguments) != Unconfirmed::Keep;
        if has_chosen || self.applier.only_moves_records() {
            return Ok(());
        }
        redrive.require_no_marks().await.map_err(Stop::from_marks)
    }
}
