//! The permanent row of a table's backfills (§backfill-once). Only the tool reads it.

use crate::lease::attribute::Attribute;
use crate::lease::value::Stored;
use crate::lease::{Annotation, Attributes, Condition, Edit, Odd, Value};
use crate::time::Timestamp;

/// Follows the stream's key and a colon in the row's key: `orders@dynamodb:backfill`.
pub(crate) const BACKFILL_ROW: &str = "backfill";

const ID: Attribute<String> = Attribute::named("backfill_id");
const PHASE: Attribute<Phase> = Attribute::named("phase");
const POSITION: Attribute<Timestamp> = Attribute::named("position");
const PAUSED_AT: Attribute<Timestamp> = Attribute::named("paused_at");
const ITEMS: Attribute<u64> = Attribute::named("items");
const DELIVERED: Attribute<u64> = Attribute::named("delivered");
const COVERED_TO: Attribute<Timestamp> = Attribute::named("covered_to");

/// How far the latest backfill has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Nothing is delivered yet, so a repeat starts afresh.
    Preparing,
    Delivering,
    Finished,
    Abandoned,
}

impl Phase {
    const ALL: [Self; 4] = [Self::Preparing, Self::Delivering, Self::Finished, Self::Abandoned];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Delivering => "delivering",
            Self::Finished => "finished",
            Self::Abandoned => "abandoned",
        }
    }
}

impl Stored for Phase {
    const EXPECTED: &'static str = "preparing, delivering, finished or abandoned";

    fn store(&self) -> Value {
        Value::text(self.name())
    }

    fn load(value: &Value) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.store() == *value)
    }
}

/// The latest backfill of a stream. All is empty if there was none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BackfillRow {
    /// It also names the spool.
    pub(crate) id: String,
    pub(crate) phase: Option<Phase>,
    /// The second to which all shards were moved, and when they were found released.
    pub(crate) position: Option<Timestamp>,
    pub(crate) paused_at: Option<Timestamp>,
    /// How many items there are to deliver. While it prepares, how many it has scanned.
    pub(crate) items: u64,
    pub(crate) delivered: u64,
    /// A time during the pause of the last backfill that finished.
    pub(crate) covered_to: Option<Timestamp>,
}

impl BackfillRow {
    /// # Errors
    /// If the row is malformed.
    pub(crate) fn read(row: &Attributes) -> Result<Self, Odd> {
        // The id becomes part of a file's name.
        let id = ID.read(row)?.unwrap_or_default();
        if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Odd::expected("backfill_id", "hexadecimal digits", &Value::text(&id)));
        }
        Ok(Self {
            id,
            phase: PHASE.read(row)?,
            position: POSITION.read(row)?,
            paused_at: PAUSED_AT.read(row)?,
            items: ITEMS.read(row)?.unwrap_or_default(),
            delivered: DELIVERED.read(row)?.unwrap_or_default(),
            covered_to: COVERED_TO.read(row)?,
        })
    }

    /// Whether it is under way, or was interrupted.
    pub(crate) fn is_unfinished(&self) -> bool {
        matches!(self.phase, Some(Phase::Preparing | Phase::Delivering))
    }

    /// Whether records that were given up at this time need no redrive (§backfill-covers).
    pub(crate) fn covers(&self, given_up_at: Timestamp) -> bool {
        self.covered_to.is_some_and(|covered_to| given_up_at < covered_to)
    }

    /// The condition that the row is of this backfill, in this phase, and has delivered as much.
    pub(crate) fn is_unchanged(&self) -> Condition {
        let exists = self.phase.is_some();
        Condition::All(vec![
            ID.is(exists.then_some(&self.id)),
            PHASE.is(self.phase.as_ref()),
            DELIVERED.is(exists.then_some(&self.delivered)),
        ])
    }

    /// The condition and the edit that abandon it. The count is left out, because it changes with every batch.
    pub(crate) fn abandonment(&self) -> (Condition, Annotation) {
        let is_this = Condition::All(vec![ID.is(Some(&self.id)), PHASE.is(self.phase.as_ref())]);
        (is_this, PHASE.edit(&Edit::Set(Phase::Abandoned)))
    }

    /// The edit that stores its count alone.
    pub(crate) fn count_annotation(&self) -> Annotation {
        DELIVERED.edit(&Edit::Set(self.delivered))
    }

    /// The edits that store it.
    pub(crate) fn annotations(&self) -> Vec<Annotation> {
        fn exactly<T>(value: Option<T>) -> Edit<T> {
            value.map_or(Edit::Remove, Edit::Set)
        }
        vec![
            ID.edit(&Edit::Set(self.id.clone())),
            PHASE.edit(&exactly(self.phase)),
            POSITION.edit(&exactly(self.position)),
            PAUSED_AT.edit(&exactly(self.paused_at)),
            ITEMS.edit(&Edit::Set(self.items)),
            self.count_annotation(),
            COVERED_TO.edit(&exactly(self.covered_to)),
        ]
    }
}
