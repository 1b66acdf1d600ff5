//! A simple reference matcher, which parses the whole payload and tries each alternative.

use serde_json::Value;

use super::super::parse;
use super::super::pattern::{Child, Node, Rule, matches_one};
use crate::util::json::{JsonReader, Token};

/// Whether any of the filter's patterns matches. They must name only `data`.
pub(super) fn keeps(filter: &str, payload: &str) -> bool {
    let Ok(value) = serde_json::from_str::<Value>(payload) else { return false };
    let on_data = |pattern: &Node| {
        pattern.fields().iter().all(|(_, child)| match child {
            Child::Node(node) => matches(node, &value),
            other => panic!("{other:?}"),
        })
    };
    parse::filter(filter).unwrap().iter().any(on_data)
}

/// Whether `value`, or an element of it, is an object whose fields match. A node that requires only
/// absences must match every element.
fn matches(node: &Node, value: &Value) -> bool {
    match value {
        Value::Array(elements) if node.denies() => {
            elements.iter().all(|element| matches(node, element))
        }
        Value::Array(elements) => elements.iter().any(|element| matches(node, element)),
        Value::Object(members) => node.fields().iter().all(|(name, child)| {
            let value = members.get(name);
            match child {
                Child::Rules(rules) => value.is_some_and(|value| any_leaf(value, Some(rules))),
                Child::Absent => !value.is_some_and(|value| any_leaf(value, None)),
                Child::Node(node) => value.map_or(node.denies(), |value| matches(node, value)),
            }
        }),
        // A scalar has no fields.
        _ => node.denies(),
    }
}

/// Whether `value` or any nested element is a leaf that matches `rules`, if they are given.
fn any_leaf(value: &Value, rules: Option<&[Rule]>) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(|element| any_leaf(element, rules)),
        Value::Object(_) => false,
        leaf => rules.is_none_or(|rules| {
            let written = leaf.to_string();
            let token: Token<'_> = JsonReader::new(written.as_bytes()).next().unwrap().unwrap();
            matches_one(rules, super::super::leaf::Leaf::of(token).unwrap())
        }),
    }
}
