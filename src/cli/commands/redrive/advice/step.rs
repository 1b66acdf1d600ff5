//! Each step that a failed redrive can advise, with its text. Pure.

use crate::cli::commands::redrive::args::{NextCommand, RedriveArguments, UnconfirmedAction};
use crate::cli::operator::redrive::{MANUAL_REPLAY, RedriveSource, WAIT_ADVICE, WITHOUT_REPLAY};
use crate::cli::output::hint::{Hint, quoted, set_or_variable};
use crate::cli::output::throttle::smaller_batch;
use crate::cli::session::variables::TARGET_TIMEOUT;
use crate::time::Timestamp;

/// The most ids that one step adds to `--skip`. An object's key alone can fill a line.
const MAX_SKIPS: usize = 20;

const IF_REPLAYABLE: &str = "if the records are valid, and the handler only upserts or deletes by partition key and \
                             stores no ids of handled records";

const ASK_AUTHOR: &str = "if you do not know how the handler writes, resume and ask its author today; the records stay \
                          where they are";

/// One line of help. A `batch` is the id that the next command knows the batch by. It is `None` if the saved rest of a
/// file lacks that batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    // The same redrive can go on, at once or when the cause is gone.
    Continue,
    ContinueIfAnyIsLeft,
    ContinueOnceResolved,
    ContinueOnceAvailable,
    ContinueIfDelayWasTemporary,
    SignIn,
    WaitForCall,
    PipeAgain,
    GiveFileToCorrectedProgram { file: String },

    // A call of so many records has met a limit or a throttle.
    HalveBatch { records: usize },
    RaiseTimeoutOfStack,
    RaiseTimeoutInShell,
    ShrinkThrottledBatch { records: usize },
    RaiseLimitOfDependency,

    // Records have failed.
    StopReplaying,
    Edit { keep_going: bool },
    SetAside { keeps_order: bool, deaggregate: bool, or_skip: Option<String> },
    FixFilter,
    FixHandler,

    // Records have marks.
    DeliverMarked { edit: bool },
    PassOverMarked { edit: bool },

    // The edit was cancelled, or the editor has not shown all batches.
    RepeatBeforeResuming,
    EditNextRecords,
    ContinueWithoutEditor,

    // Some batches are too old for a replay.
    SkipOldBatches { batches: Vec<String> },
    RepairOldBatches,

    // A batch cannot be read.
    DeleteMessage { id: String },
    ReplaceObject,
    RedriveIntactCopy,
    SkipUnreadable { batch: Option<String> },
    RestoreObject,
    SkipArchived { batch: Option<String> },

    // The guard of the order has stopped the redrive.
    DeliverOutOfOrder,
    Pause,
    Replay { start: Timestamp },
    ReplayManually,
    RepairWithoutReplay,
    AskAuthor,
}

/// Words the steps for one command line.
pub(super) struct Wording<'a> {
    pub(super) arguments: &'a RedriveArguments,
    /// The command that would continue the redrive. A step may change some of its options.
    pub(super) next: NextCommand,
}

impl Wording<'_> {
    pub(super) fn text(&self, step: Step) -> String {
        match step {
            Step::Continue => self.continuing(""),
            Step::ContinueIfAnyIsLeft => self.continuing("if any batch is left, "),
            Step::ContinueOnceResolved => self.continuing("once that is resolved, "),
            Step::ContinueOnceAvailable => self.continuing("once the service answers again, "),
            Step::ContinueIfDelayWasTemporary => self.continuing("if the delay was temporary, "),
            Step::SignIn => self.continuing("sign in again or renew the credentials, and "),
            Step::WaitForCall => WAIT_ADVICE.to_owned(),
            Step::PipeAgain => "pipe the same input into the next redrive".to_owned(),
            Step::GiveFileToCorrectedProgram { file } => {
                format!("give the corrected command `--from {}`", quoted(&file))
            }

            Step::HalveBatch { records } => self.halve_batch(records),
            Step::RaiseTimeoutOfStack => self.raise_timeout(&format!(
                "TargetTimeoutMs with {}",
                set_or_variable("TargetTimeoutMs", "MS", TARGET_TIMEOUT)
            )),
            Step::RaiseTimeoutInShell => self.raise_timeout(TARGET_TIMEOUT),
            Step::ShrinkThrottledBatch { records } => self.shrink_throttled_batch(records),
            Step::RaiseLimitOfDependency => self.continuing(
                "otherwise, or if a throttle lasts for over a minute, raise the dependency's limit, and ",
            ),

            Step::StopReplaying => format!(
                "if those records are malformed, do not replay again: run {}, wait until the reader has caught up, and \
                 {WITHOUT_REPLAY}",
                Hint::new("resume")
            ),
            Step::Edit { keep_going } => self.edit(keep_going),
            Step::SetAside { keeps_order, deaggregate, or_skip } => {
                self.set_aside(keeps_order, deaggregate, or_skip)
            }
            Step::FixFilter => self.continuing("if the filter is wrong, correct or remove it, and "),
            Step::FixHandler => self.continuing("if the handler is wrong, fix it, and "),

            Step::DeliverMarked { edit } => format!(
                "if you are not sure, deliver the marked records again with {}. A handler that adds may then count \
                 them twice, and a handler that overwrites may end with OLD values",
                self.settling(UnconfirmedAction::Apply, edit)
            ),
            Step::PassOverMarked { edit } => format!(
                "only if the real handler has had ALL marked records, in every batch, pass over them with {}",
                self.settling(UnconfirmedAction::Delete, edit)
            ),

            Step::RepeatBeforeResuming => format!(
                "repeat the redrive with {}. Resume only afterwards, or newer records can overtake these",
                self.arguments.hint(&self.next)
            ),
            Step::EditNextRecords => {
                "to see the next records in the editor, repeat this command".to_owned()
            }
            Step::ContinueWithoutEditor => format!(
                "if no other record must be corrected or dropped, repeat it without --edit: {}",
                self.command(|next| next.edit = false)
            ),

            Step::SkipOldBatches { batches } => self.skip_old_batches(batches),
            Step::RepairOldBatches => format!("for the old batches, {WITHOUT_REPLAY} afterwards"),

            Step::DeleteMessage { id } => self.continuing(&format!(
                "if its records are gone, delete the message {id} in the SQS console, and "
            )),
            Step::ReplaceObject => self.continuing(
                "replace the object with an intact copy, or else move it out of the bucket, and ",
            ),
            Step::RedriveIntactCopy => {
                "no other batch is left: if you have an intact copy of this one, redrive only that"
                    .to_owned()
            }
            Step::SkipUnreadable { batch } => self.skipping("", batch),
            Step::RestoreObject => {
                self.continuing("restore the object in S3, which can take hours, and then ")
            }
            Step::SkipArchived { batch } => self.skipping("if the order does not matter, ", batch),

            Step::DeliverOutOfOrder => self.deliver_out_of_order(),
            Step::Pause => self.pause(),
            Step::Replay { start } => self.replay(start),
            Step::ReplayManually => format!("{IF_REPLAYABLE}, {MANUAL_REPLAY}"),
            Step::RepairWithoutReplay => {
                format!("if a record is malformed, or for any other handler, {WITHOUT_REPLAY}")
            }
            Step::AskAuthor => ASK_AUTHOR.to_owned(),
        }
    }

    /// The next command, with this `change` of its options.
    fn command(&self, change: impl FnOnce(&mut NextCommand)) -> Hint {
        let mut next = self.next.clone();
        change(&mut next);
        self.arguments.hint(&next)
    }

    fn continuing(&self, opening: &str) -> String {
        format!("{opening}continue with {}", self.arguments.hint(&self.next))
    }

    fn skipping(&self, opening: &str, batch: Option<String>) -> String {
        format!(
            "{opening}leave that batch out with {}",
            self.command(|next| next.skip.extend(batch))
        )
    }

    fn settling(&self, unconfirmed: UnconfirmedAction, edit: bool) -> Hint {
        self.arguments.hint(&NextCommand { unconfirmed, edit, ..self.next.clone() })
    }

    fn halve_batch(&self, records: usize) -> String {
        format!(
            "if {records} records take too much time or memory for one call, continue with {}",
            self.command(|next| next.batch_size = Some(records.div_ceil(2)))
        )
    }

    fn raise_timeout(&self, setting: &str) -> String {
        self.continuing(&format!(
            "if the handler needs longer than the tool waits, raise {setting}, and "
        ))
    }

    fn shrink_throttled_batch(&self, records: usize) -> String {
        smaller_batch(records, |size| {
            // Only the retries of a single record outlast such a limit.
            let per_minute =
                if size > 1 { ", or with a size of 1 if the limit is per minute" } else { "" };
            let smaller = self.command(|next| next.batch_size = Some(size));
            format!("continue with {smaller}{per_minute}")
        })
    }

    fn edit(&self, keep_going: bool) -> String {
        let edit = NextCommand { edit: true, keep_going, ..self.next.clone() };
        format!("if a record is wrong, correct it with {}", self.arguments.hint(&edit))
    }

    fn set_aside(&self, keeps_order: bool, deaggregate: bool, or_skip: Option<String>) -> String {
        let case = if keeps_order { "a record is wrong" } else { "the order does not matter" };
        let passing = NextCommand { keep_going: true, deaggregate, ..self.next.clone() };
        let skip = match or_skip {
            Some(batch) => format!(", or leave their batch out with --skip {}", quoted(&batch)),
            None => String::new(),
        };
        format!(
            "if {case}, set the wrong records aside with {}{skip}",
            self.arguments.hint(&passing)
        )
    }

    fn skip_old_batches(&self, batches: Vec<String>) -> String {
        let more = match batches.len().saturating_sub(MAX_SKIPS) {
            0 => String::new(),
            more => format!(". That command names more to leave out, of which there are {more}"),
        };
        let later = self.command(|next| next.skip.extend(batches.into_iter().take(MAX_SKIPS)));
        format!("to repair the later batches, leave the old ones out with {later}{more}")
    }

    fn deliver_out_of_order(&self) -> String {
        // A trial on a queue or bucket would delete its batches.
        let is_file = matches!(self.arguments.from, Some(RedriveSource::File(_)));
        let trial = if is_file { "if this is only a trial, or " } else { "" };
        format!(
            "{trial}if the handler only counts or appends, or ignores old records, run {}",
            self.command(|next| next.out_of_order = true)
        )
    }

    fn pause(&self) -> String {
        let opening = format!("otherwise run {}, and ", Hint::new("pause").word("--wait"));
        // A file's edits are in a new file by now.
        if self.next.from == self.arguments.repeated().from {
            format!("{opening}repeat this command")
        } else {
            self.continuing(&opening)
        }
    }

    fn replay(&self, start: Timestamp) -> String {
        let replay = NextCommand {
            replay: true,
            edit: false,
            unpark: false,
            unconfirmed: UnconfirmedAction::Keep,
            ..self.next.clone()
        };
        format!(
            "{IF_REPLAYABLE}, run {}; after `resume`, all shards repeat their records since {start}",
            self.arguments.hint(&replay)
        )
    }
}
