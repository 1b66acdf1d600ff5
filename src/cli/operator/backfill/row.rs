//! The permanent row of a table's backfills (§backfill-once). Only the tool reads it.

use std::collections::BTreeSet;

use crate::lease::attribute::Attribute;
use crate::lease::value::Stored;
use crate::lease::{Annotation, Attributes, Condition, Edit, MalformedAttribute, Value};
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
const HEARTBEAT: Attribute<Timestamp> = Attribute::named("heartbeat");
const WRITTEN: Attribute<BTreeSet<String>> = Attribute::named("written");
const WRITTEN_TO: Attribute<u64> = Attribute::named("written_to");
const TABLES: Attribute<BTreeSet<String>> = Attribute::named("tables");
/// The backfill that `tables` belongs to. A row may still have both from an earlier backfill.
const TABLES_OF: Attribute<String> = Attribute::named("tables_of");
const INCOMPLETE: Attribute<Timestamp> = Attribute::named("incomplete");

/// How far the latest backfill has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Nothing is delivered yet.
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
    /// When its process last showed that it runs. `None` if it has ended in an orderly way, or stored no heartbeat.
    pub(crate) heartbeat: Option<Timestamp>,
    /// The tables to which its transactions have added items.
    pub(crate) written: BTreeSet<String>,
    /// How many of the first items `written` covers.
    pub(crate) written_to: u64,
    /// The transaction tables of its deliveries. `None` before the first, or if the row does not store them.
    pub(crate) tables: Option<BTreeSet<String>>,
    /// When this backfill, or an earlier one that never finished, moved the shards.
    pub(crate) incomplete: Option<Timestamp>,
}

impl BackfillRow {
    /// # Errors
    /// If the row is malformed.
    pub(crate) fn read(row: &Attributes) -> Result<Self, MalformedAttribute> {
        // The id becomes part of a file's name.
        let id = ID.read(row)?.unwrap_or_default();
        if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(MalformedAttribute::expected(
                "backfill_id",
                "hexadecimal digits",
                &Value::text(&id),
            ));
        }
        let has_tables = TABLES_OF.read(row)?.as_ref() == Some(&id);
        Ok(Self {
            id,
            phase: PHASE.read(row)?,
            position: POSITION.read(row)?,
            paused_at: PAUSED_AT.read(row)?,
            items: ITEMS.read(row)?.unwrap_or_default(),
            delivered: DELIVERED.read(row)?.unwrap_or_default(),
            covered_to: COVERED_TO.read(row)?,
            heartbeat: HEARTBEAT.read(row)?,
            written: WRITTEN.read(row)?.unwrap_or_default(),
            written_to: WRITTEN_TO.read(row)?.unwrap_or_default(),
            tables: has_tables.then_some(TABLES.read(row)?.unwrap_or_default()),
            incomplete: INCOMPLETE.read(row)?,
        })
    }

    /// Whether it is under way, or was interrupted.
    pub(crate) fn is_unfinished(&self) -> bool {
        matches!(self.phase, Some(Phase::Preparing | Phase::Delivering))
    }

    /// Since when the view lacks items or changes, which only a backfill that finishes supplies (§incomplete-is-shown).
    pub(crate) fn incomplete_since(&self) -> Option<Timestamp> {
        if self.phase == Some(Phase::Finished) {
            return None;
        }
        // A row may lack the attribute, or still have it from before a backfill that finished.
        let stored = self.incomplete.filter(|since| self.covered_to < Some(*since));
        stored.or(self.paused_at)
    }

    /// The row of a new backfill that takes this one's place.
    pub(super) fn successor(&self, id: String) -> Self {
        Self {
            id,
            phase: Some(Phase::Preparing),
            covered_to: self.covered_to,
            incomplete: self.incomplete_since(),
            ..Self::default()
        }
    }

    /// The row after so many items in all, which were delivered with these transaction `tables`.
    pub(super) fn with_delivered(&self, delivered: u64, tables: BTreeSet<String>) -> Self {
        let written_to = if self.knows_written() { delivered } else { self.written_to };
        Self { delivered, written_to, tables: Some(tables), ..self.clone() }
    }

    /// Whether `written` covers all deliveries. A row may count deliveries without their tables.
    pub(super) fn knows_written(&self) -> bool {
        self.written_to == self.delivered
    }

    pub(super) fn finished(&self, now: Timestamp) -> Self {
        // No run gives records up during the pause, so its middle is far from any such time by any clock.
        let covered_to = Some(now - now.since(self.paused_at.unwrap_or(now)) / 2);
        Self { phase: Some(Phase::Finished), covered_to, incomplete: None, ..self.clone() }
    }

    /// Whether both are of one backfill, in one phase.
    pub(super) fn is_same_phase(&self, other: &Self) -> bool {
        self.id == other.id && self.phase == other.phase
    }

    /// Whether records that were given up at this time need no redrive (§backfill-covers).
    pub(crate) fn covers(&self, given_up_at: Timestamp) -> bool {
        self.covered_to.is_some_and(|covered_to| given_up_at < covered_to)
    }

    /// The condition that the row is of this backfill, in this phase, and has delivered as much.
    pub(super) fn is_unchanged(&self) -> Condition {
        let exists = self.phase.is_some();
        Condition::All(vec![
            ID.is(exists.then_some(&self.id)),
            PHASE.is(self.phase.as_ref()),
            DELIVERED.is(exists.then_some(&self.delivered)),
        ])
    }

    /// The same without the count, which changes with every batch.
    pub(super) fn is_in_phase(&self) -> Condition {
        Condition::All(vec![ID.is(Some(&self.id)), PHASE.is(self.phase.as_ref())])
    }

    pub(super) fn abandonment() -> Annotation {
        PHASE.edit(&Edit::Set(Phase::Abandoned))
    }

    pub(super) fn heartbeat_annotation(time: Option<Timestamp>) -> Annotation {
        HEARTBEAT.edit(&exactly(time))
    }

    pub(super) fn items_annotation(items: u64) -> Annotation {
        ITEMS.edit(&Edit::Set(items))
    }

    /// The edits that store it.
    pub(super) fn annotations(&self) -> Vec<Annotation> {
        vec![
            ID.edit(&Edit::Set(self.id.clone())),
            PHASE.edit(&exactly(self.phase)),
            POSITION.edit(&exactly(self.position)),
            PAUSED_AT.edit(&exactly(self.paused_at)),
            Self::items_annotation(self.items),
            DELIVERED.edit(&Edit::Set(self.delivered)),
            COVERED_TO.edit(&exactly(self.covered_to)),
            Self::heartbeat_annotation(self.heartbeat),
            // DynamoDB rejects an empty set.
            WRITTEN.edit(&exactly(Some(self.written.clone()).filter(|it| !it.is_empty()))),
            WRITTEN_TO.edit(&exactly(Some(self.written_to).filter(|count| *count > 0))),
            TABLES.edit(&exactly(self.tables.clone().filter(|it| !it.is_empty()))),
            TABLES_OF.edit(&exactly(self.tables.as_ref().map(|_| self.id.clone()))),
            INCOMPLETE.edit(&exactly(self.incomplete)),
        ]
    }

    /// The edits that store it in place of `old`.
    pub(super) fn changes_from(&self, old: &Self) -> Vec<Annotation> {
        let pairs = self.annotations().into_iter().zip(old.annotations());
        pairs.filter(|(new, old)| new != old).map(|(new, _)| new).collect()
    }
}

fn exactly<T>(value: Option<T>) -> Edit<T> {
    value.map_or(Edit::Remove, Edit::Set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_incomplete_from_a_move_until_any_release_finishes_a_backfill() {
        let at = |seconds| Some(Timestamp::from_secs(seconds));
        let begun = BackfillRow::default().successor("a".into());
        assert_eq!(begun.incomplete_since(), None);
        let moved = BackfillRow { paused_at: at(10), phase: Some(Phase::Abandoned), ..begun };
        let repeated = moved.successor("b".into());
        assert_eq!([moved.incomplete_since(), repeated.incomplete_since()], [at(10); 2]);

        let finished =
            BackfillRow { paused_at: at(20), ..repeated }.finished(Timestamp::from_secs(30));
        let by_older_release = BackfillRow { incomplete: at(10), ..finished.clone() };
        let then_begun = BackfillRow { incomplete: at(10), ..finished.successor("c".into()) };
        for row in [finished, by_older_release, then_begun] {
            assert_eq!(row.incomplete_since(), None, "{row:?}");
        }
    }
}
