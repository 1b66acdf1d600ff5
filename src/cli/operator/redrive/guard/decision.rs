//! What the guard does with one batch that has records whose keys are not parked. Pure.

use std::time::Duration;

use crate::cli::operator::pause_state::PauseState;
use crate::cli::operator::redrive::Pass;
use crate::time::Timestamp;

/// What the rows show about the reader and one batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// Whether the reader goes by other rows than the batch's, and so ignores their pause and their positions.
    pub(super) is_left_behind: bool,
    /// Whether the reader may have handled a later record of one of the batch's keys.
    pub(super) is_passed: bool,
    /// Whether a run holds the batch's shard.
    pub(super) is_held: bool,
    pub(super) pause: PauseState,
    pub(super) is_recreated: bool,
    pub(super) given_up_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Allow,
    /// The live passes of `--unpark` leave every batch from after `cutoff`, and so this one, to the paused pass.
    Postpone {
        cutoff: Timestamp,
    },
    Refuse(Reason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    OtherRows,
    NotPaused,
    StillHeld,
    GonePast,
}

pub(super) fn decide(facts: Facts, pass: Pass) -> Decision {
    if facts.is_left_behind {
        return Decision::Refuse(Reason::OtherRows);
    }
    if facts.is_passed {
        return Decision::Refuse(reason(facts));
    }
    // The pause of another command's edit does not count, because it may end at any moment.
    let is_own_pause = pass == Pass::Paused && facts.pause.is_editing();
    if (facts.pause.is_paused_by_operator() || is_own_pause) && !facts.is_held {
        return Decision::Allow;
    }

    // `--unpark` makes a pause of its own, which can take this batch and all later ones. Most likely a run is about to
    // park the key.
    match (pass, facts.given_up_at) {
        (Pass::Preview, _) => Decision::Allow,
        (Pass::Live { cutoff }, Some(given_up_at)) => {
            Decision::Postpone { cutoff: cutoff.min(given_up_at - Duration::from_millis(1)) }
        }
        _ => Decision::Refuse(reason(facts)),
    }
}

/// Asks for a pause first, even if the reader has gone on, because each repair of an old value needs one.
fn reason(facts: Facts) -> Reason {
    if facts.is_recreated {
        // `pause` refuses a recreated stream, which no run reads.
        Reason::GonePast
    } else if !facts.pause.is_paused_by_operator() {
        // That includes the pause of `--unpark`, which ends with its command.
        Reason::NotPaused
    } else if facts.is_held {
        Reason::StillHeld
    } else {
        Reason::GonePast
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Allow, Postpone, Refuse};
    use super::PauseState::{Editing, EditingPaused, Paused, Running};
    use super::Reason::{GonePast, NotPaused, OtherRows, StillHeld};
    use super::*;

    #[test]
    fn batch_is_allowed_only_while_the_reader_rests_before_it() {
        let at = Timestamp::from_millis;
        let live = |cutoff| Pass::Live { cutoff: at(cutoff) };
        let free = |pause| Facts {
            is_left_behind: false,
            is_passed: false,
            is_held: false,
            pause,
            is_recreated: false,
            given_up_at: Some(at(500)),
        };
        let held = |pause| Facts { is_held: true, ..free(pause) };
        let passed = |pause| Facts { is_passed: true, ..free(pause) };

        for (facts, pass, expected) in [
            (free(Paused), Pass::Plain, Allow),
            (free(EditingPaused), Pass::Plain, Allow),
            (free(Running), Pass::Plain, Refuse(NotPaused)),
            (free(Editing), Pass::Plain, Refuse(NotPaused)),
            (held(Running), Pass::Plain, Refuse(NotPaused)),
            (held(Paused), Pass::Plain, Refuse(StillHeld)),
            (passed(Running), Pass::Plain, Refuse(NotPaused)),
            (passed(Paused), Pass::Plain, Refuse(GonePast)),
            (Facts { is_held: true, ..passed(Paused) }, Pass::Plain, Refuse(StillHeld)),
            (Facts { is_recreated: true, ..passed(Running) }, Pass::Plain, Refuse(GonePast)),
            (Facts { is_left_behind: true, ..free(Paused) }, Pass::Plain, Refuse(OtherRows)),
            // `--unpark` will make the pause itself, but cannot help a batch that the reader has passed.
            (held(Running), Pass::Preview, Allow),
            (passed(Running), Pass::Preview, Refuse(NotPaused)),
            (Facts { is_left_behind: true, ..free(Running) }, Pass::Preview, Refuse(OtherRows)),
            (free(Paused), live(900), Allow),
            (free(Running), live(900), Postpone { cutoff: at(499) }),
            (free(Editing), live(900), Postpone { cutoff: at(499) }),
            (held(Paused), live(900), Postpone { cutoff: at(499) }),
            (free(Running), live(100), Postpone { cutoff: at(100) }),
            (Facts { given_up_at: None, ..free(Running) }, live(900), Refuse(NotPaused)),
            (passed(Running), live(900), Refuse(NotPaused)),
            (free(Editing), Pass::Paused, Allow),
            (free(Running), Pass::Paused, Refuse(NotPaused)),
            (held(Editing), Pass::Paused, Refuse(NotPaused)),
            (passed(Editing), Pass::Paused, Refuse(NotPaused)),
            (passed(EditingPaused), Pass::Paused, Refuse(GonePast)),
        ] {
            assert_eq!(decide(facts, pass), expected, "{facts:?} in {pass:?}");
        }
    }
}
