//! Patterns after "or" has been expanded, and the matching of their rules.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;

use super::leaf::{Leaf, Number};
use super::wildcard::Wildcard;
use crate::util::json::Text;

/// An object of a pattern: all of its fields must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    fields: Vec<(String, Child)>,
    /// Whether it requires only absences.
    denies: bool,
}

/// A pattern's condition on one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Child {
    /// One of these rules matches a value of the field.
    Rules(Vec<Rule>),
    /// The field has no leaf value.
    Absent,
    /// The fields below it match.
    Node(Node),
}

/// A condition on a leaf value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Null,
    Bool(bool),
    Number(Number),
    Text(String),
    Prefix(String),
    Suffix(String),
    /// In lower case.
    IgnoreCase(String),
    /// In lower case.
    PrefixIgnoreCase(String),
    /// In lower case.
    SuffixIgnoreCase(String),
    Wildcard(Wildcard),
    Cidr(IpNet),
    /// Any value that none of these rules matches.
    AnythingBut(Vec<Rule>),
    Numeric(Vec<(Comparison, Number)>),
    Exists,
}

/// A numeric operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Node {
    /// A node that matches everything.
    pub(super) fn new() -> Self {
        Self { fields: Vec::new(), denies: true }
    }

    /// Adds a condition. Objects under the same name are merged, so that all their fields must
    /// match within one array element.
    pub(super) fn add(&mut self, name: &str, child: &Child) {
        let same = self.fields.iter_mut().find_map(|(other, child)| match child {
            Child::Node(node) if *other == *name => Some(node),
            _ => None,
        });
        match (same, child) {
            (Some(node), Child::Node(added)) => {
                for (name, child) in &added.fields {
                    node.add(name, child);
                }
            }
            _ => self.fields.push((name.to_owned(), child.clone())),
        }
        self.denies = self.fields.iter().all(|(_, child)| child.denies());
    }

    pub(super) fn into_fields(self) -> Vec<(String, Child)> {
        self.fields
    }

    /// Whether it requires only absences, and so matches a missing value.
    pub(super) fn denies(&self) -> bool {
        self.denies
    }

    pub(super) fn fields(&self) -> &[(String, Child)] {
        &self.fields
    }
}

impl Child {
    /// Whether it requires only absences, and so matches a missing value.
    pub(super) fn denies(&self) -> bool {
        match self {
            Self::Rules(_) => false,
            Self::Absent => true,
            Self::Node(node) => node.denies,
        }
    }
}

/// Whether any of these rules matches.
pub(super) fn matches_one(rules: &[Rule], leaf: Leaf<'_>) -> bool {
    rules.iter().any(|rule| rule.matches(leaf))
}

impl Rule {
    fn matches(&self, leaf: Leaf<'_>) -> bool {
        let text = |holds: &dyn Fn(Text<'_>) -> bool| leaf.text().is_some_and(holds);
        match self {
            Self::Null => matches!(leaf, Leaf::Null),
            Self::Bool(value) => matches!(leaf, Leaf::Bool(other) if other == *value),
            Self::Number(number) => leaf.number() == Some(*number),
            Self::Text(exact) => text(&|text| text.equals(exact)),
            Self::Prefix(prefix) => text(&|text| text.starts_with(prefix)),
            Self::Suffix(suffix) => text(&|text| text.ends_with(suffix)),
            Self::IgnoreCase(lower) => text(&|text| in_lower_case(text.chars()).eq(lower.chars())),
            Self::PrefixIgnoreCase(lower) => text(&|text| {
                let mut chars = in_lower_case(text.chars());
                lower.chars().all(|char| chars.next() == Some(char))
            }),
            Self::SuffixIgnoreCase(lower) => text(&|text| {
                let text = text.decoded();
                let mut chars = text.chars().flat_map(char::to_lowercase);
                lower.chars().rev().all(|char| chars.next_back() == Some(char))
            }),
            Self::Wildcard(wildcard) => text(&|text| wildcard.matches(&text.decoded())),
            Self::Cidr(network) => text(&|text| {
                text.decoded().parse().is_ok_and(|address: IpAddr| network.contains(&address))
            }),
            Self::AnythingBut(rules) => !matches_one(rules, leaf),
            Self::Numeric(bounds) => leaf.number().is_some_and(|number| {
                bounds.iter().all(|(comparison, bound)| comparison.holds(number.cmp(bound)))
            }),
            Self::Exists => true,
        }
    }

    pub(super) fn can_match_text(&self) -> bool {
        !matches!(self, Self::Null | Self::Bool(_) | Self::Number(_) | Self::Numeric(_))
    }

    pub(super) fn can_match_number(&self) -> bool {
        matches!(self, Self::Number(_) | Self::Numeric(_) | Self::AnythingBut(_) | Self::Exists)
    }
}

impl Comparison {
    /// Whether a number with this ordering relative to the bound satisfies the operator.
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Lowercases each character separately. `str::to_lowercase` depends on context, so it could treat
/// a string and its prefix differently.
pub(super) fn in_lower_case(text: impl Iterator<Item = char>) -> impl Iterator<Item = char> {
    text.flat_map(char::to_lowercase)
}
