//! Finds patterns that are valid but can never match a Kinesis record.

use super::finding::{Finding, Severity};
use super::pattern::{Child, Node, Rule, matches_one};
use super::{METADATA, Metadata, change_metadata, changes};

pub(super) fn of(pattern: &Node) -> Vec<Finding> {
    let finding = |(name, child): &(String, Child)| {
        let (_, field) = METADATA.iter().find(|(known, _)| known == name)?;
        let Child::Rules(rules) = child else { return None };
        if field.can_match(rules) {
            return None;
        }
        let is_for_tables =
            changes::has_only_shared_fields(pattern) && change_metadata::suits(name, rules);
        let severity = if is_for_tables { Severity::Unmatchable } else { Severity::Mistake };
        Some(severity.finding(describe(name, *field)))
    };
    pattern.fields().iter().filter_map(finding).collect()
}

impl Metadata {
    fn can_match(self, rules: &[Rule]) -> bool {
        match self {
            Self::PartitionKey => {
                rules.iter().any(|rule| rule.can_match_text() || *rule == Rule::Null)
            }
            Self::SequenceNumber => rules.iter().any(Rule::can_match_text),
            Self::ArrivedAt => {
                rules.iter().any(|rule| rule.can_match_number() || *rule == Rule::Null)
            }
            _ => self.constant().is_some_and(|value| matches_one(rules, value.into())),
        }
    }
}

fn describe(name: &str, field: Metadata) -> String {
    let actual = match field.constant() {
        Some(value) => format!("{value:?}"),
        None if field == Metadata::ArrivedAt => "a number of seconds".to_owned(),
        None => "a string, so its values need quotes".to_owned(),
    };
    format!(
        "a filter pattern on {name} can never match, because the {name} of a Kinesis record is always {actual}. \
         To match a field of the payload, write {{\"data\": {{\"{name}\": […]}}}}"
    )
}
