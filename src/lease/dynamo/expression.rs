//! Translates conditions and changes into DynamoDB expressions.
//!
//! Attribute names use placeholders, to avoid reserved words. [`Condition::tests`] defines what a
//! condition means, and a test compares the two against a stand-in.

use std::collections::HashMap;

use super::codec::{self, Item};
use crate::lease::{Change, Condition, Edit, Test, Value};

/// The parts of an `UpdateItem` call.
#[derive(Clone, Debug, Default)]
pub(super) struct Expression {
    names: HashMap<String, String>,
    values: Item,
    sets: Vec<String>,
    removes: Vec<String>,
    adds: Vec<String>,
    condition: Option<String>,
}

impl Expression {
    /// A conditional write to a row.
    pub(super) fn write(condition: &Condition, change: &Change) -> Self {
        let mut expression = Self::default();
        expression.condition = expression.requires(condition);
        for (attribute, edit) in change.edits() {
            expression.edit(attribute, &edit);
        }
        expression
    }

    /// The names and the values of the placeholders; `None` for an empty map, which DynamoDB refuses.
    pub(super) fn into_placeholders(self) -> (Option<HashMap<String, String>>, Option<Item>) {
        let Self { names, values, .. } = self;
        ((!names.is_empty()).then_some(names), (!values.is_empty()).then_some(values))
    }

    /// The condition expression.
    pub(super) fn condition(&self) -> Option<String> {
        self.condition.clone()
    }

    /// The update expression; `None`: nothing is written but the row itself.
    pub(super) fn update(&self) -> Option<String> {
        let clause = |verb: &str, parts: &[String]| {
            (!parts.is_empty()).then(|| format!("{verb} {}", parts.join(", ")))
        };
        let clauses =
            [clause("SET", &self.sets), clause("REMOVE", &self.removes), clause("ADD", &self.adds)];
        let clauses: Vec<String> = clauses.into_iter().flatten().collect();
        (!clauses.is_empty()).then(|| clauses.join(" "))
    }

    fn requires(&mut self, condition: &Condition) -> Option<String> {
        let all = condition.tests();
        let lists = all.iter().map(|any| {
            let tests: Vec<String> = any.iter().map(|test| self.test(test)).collect();
            if tests.len() == 1 { tests.concat() } else { format!("({})", tests.join(" OR ")) }
        });
        let lists: Vec<String> = lists.collect();
        (!lists.is_empty()).then(|| lists.join(" AND "))
    }

    fn test(&mut self, test: &Test) -> String {
        let attribute = test.attribute();
        let name = self.name(attribute);
        match test {
            Test::Absent(_) => format!("attribute_not_exists({name})"),
            Test::Is(_, value) => {
                format!("{name} = {}", self.value(format!(":if_{attribute}"), value))
            }
            Test::Below(_, bound) => {
                let bound = self.value(format!(":if_{attribute}_below"), &Value::Number(*bound));
                format!("{name} < {bound}")
            }
            Test::Above(_, bound) => {
                let bound = self.value(format!(":if_{attribute}_above"), &Value::Number(*bound));
                format!("{name} > {bound}")
            }
        }
    }

    /// Adds an edit of one attribute.
    pub(super) fn edit(&mut self, attribute: &str, edit: &Edit<Value>) {
        let name = self.name(attribute);
        match edit {
            Edit::Leave => {}
            Edit::Set(new) => {
                let value = self.value(format!(":{attribute}"), new);
                self.sets.push(format!("{name} = {value}"));
            }
            Edit::Offer(new) => {
                let value = self.value(format!(":{attribute}"), new);
                self.sets.push(format!("{name} = if_not_exists({name}, {value})"));
            }
            Edit::Add(new) => {
                let value = self.value(format!(":{attribute}"), new);
                self.adds.push(format!("{name} {value}"));
            }
            Edit::Remove => self.removes.push(name),
        }
    }

    fn name(&mut self, attribute: &str) -> String {
        let placeholder = format!("#{attribute}");
        self.names.insert(placeholder.clone(), attribute.to_owned());
        placeholder
    }

    fn value(&mut self, placeholder: String, value: &Value) -> String {
        self.values.insert(placeholder.clone(), codec::write(value));
        placeholder
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::{Checkpoint, Claim, OwnerId, StreamRow};
    use crate::time::Timestamp;

    fn me() -> OwnerId {
        OwnerId::from("me")
    }

    #[test]
    fn lease_conditions_check_owner_and_counter() {
        let now = Timestamp::from_secs(1);
        for counter in [None, Some(7)] {
            let conditions = [
                Condition::Free { owner: me(), now, counter },
                Condition::Held { owner: me(), counter, checkpoint: None },
            ];
            for condition in conditions {
                let text = Expression::write(&condition, &Change::default()).condition().unwrap();
                let counted = match counter {
                    Some(_) => "AND #lease_counter = :if_lease_counter",
                    None => "AND attribute_not_exists(#lease_counter)",
                };
                assert!(text.contains("#lease_owner = :if_lease_owner"), "{text}");
                assert!(text.contains(counted), "{text}");
            }
        }
    }

    #[test]
    fn update_names_only_changed_attributes() {
        let held = Condition::Held { owner: me(), counter: None, checkpoint: None };
        let untouched = Expression::write(&held, &Change::default());
        assert_eq!(untouched.update(), None);
        let claim = Claim { by: me(), until: Timestamp::from_secs(1) };
        let change = Change {
            owner: Edit::Remove,
            counter: Edit::Set(8),
            claim: Edit::Set(claim),
            ..Change::default()
        };
        let write = Expression::write(&held, &change);
        assert_eq!(
            write.update().unwrap(),
            "SET #lease_counter = :lease_counter, #claimed_by = :claimed_by, \
             #claimed_until = :claimed_until REMOVE #lease_owner"
        );
        let (names, values) = write.into_placeholders();
        assert_eq!((names.unwrap().len(), values.unwrap().len()), (5, 4));
    }

    #[test]
    fn an_owners_condition_names_the_checkpoint_that_it_saw() {
        let rows = [
            (None, "AND attribute_not_exists(#checkpoint) AND"),
            (Some(Checkpoint::ShardEnd), "AND #checkpoint = :if_checkpoint AND"),
        ];
        for (checkpoint, part) in rows {
            let held = Condition::Held { owner: me(), counter: Some(7), checkpoint };
            let text = Expression::write(&held, &Change::default()).condition().unwrap();
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn an_offer_overwrites_nothing() {
        let opens = StreamRow { opened_at: Some(Timestamp::from_secs(1)), ..StreamRow::default() };
        let offer = Expression::write(&Condition::Always, &Change { opens, ..Change::default() });
        assert_eq!(offer.condition(), None);
        let expected = "SET #opened_at = if_not_exists(#opened_at, :opened_at)";
        assert_eq!(offer.update().as_deref(), Some(expected));
        assert_eq!(Expression::write(&Condition::Always, &Change::default()).update(), None);
    }
}
