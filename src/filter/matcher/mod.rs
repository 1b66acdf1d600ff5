//! Matches all of a filter's payload patterns in one pass over the payload.
//!
//! The names in the patterns form a tree of places. Each place has checks, which are the patterns'
//! conditions on the value there, and each check has a running verdict. Values at other places are
//! skipped. An object's verdicts are final at its end, and an array combines those of its elements.
//! So the only state is one boolean per check.

mod dotted;

use std::cmp::Ordering;

use super::leaf::Leaf;
use super::pattern::{Child, Node, Rule, matches_one};
use crate::util::json::{JsonReader, NotJson, RawText, Token};

/// The payload patterns of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Matcher {
    /// The first place is the payload's root.
    places: Vec<PatternSite>,
}

/// A place in the payload that a pattern names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PatternSite {
    /// The place of the enclosing object.
    parent: usize,
    /// The places of an object's members, sorted by name.
    members: Vec<(String, usize)>,
    checks: Vec<Check>,
    /// The index of its first check among all verdicts.
    first: usize,
}

/// A condition on the value at a place.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Check {
    /// One of these rules matches the value.
    Rules(Vec<Rule>),
    /// There is no leaf value.
    Absent,
    /// The value is an object for which all these checks hold. If it only `denies`, that must be
    /// true of every element of an array; otherwise one element is enough.
    Object { holds: Vec<Asked>, denies: bool },
}

/// Identifies a check by its place and its index there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    place: usize,
    check: usize,
}

/// The result of every check for one payload.
#[derive(Debug)]
pub(super) struct Verdicts<'a> {
    matcher: &'a Matcher,
    verdicts: Vec<bool>,
}

const PAYLOAD: usize = 0;

impl Matcher {
    /// Creates a matcher without patterns.
    pub(super) fn new() -> Self {
        Self { places: vec![PatternSite::default()] }
    }

    /// Adds a pattern, and returns the check that holds its verdict.
    pub(super) fn add(&mut self, pattern: &Node) -> Asked {
        let asked = self.add_object(PAYLOAD, pattern);
        let mut first = 0;
        for place in &mut self.places {
            place.first = first;
            first += place.checks.len();
        }
        asked
    }

    fn add_object(&mut self, place: usize, node: &Node) -> Asked {
        let mut holds = Vec::with_capacity(node.fields().len());
        for (name, child) in node.fields() {
            let member = self.member(place, name);
            holds.push(match child {
                Child::Rules(rules) => self.add_check(member, Check::Rules(rules.clone())),
                Child::Absent => self.add_check(member, Check::Absent),
                Child::Node(node) => self.add_object(member, node),
            });
        }
        self.add_check(place, Check::Object { holds, denies: node.denies() })
    }

    /// Adds a check, unless an identical one exists.
    fn add_check(&mut self, place: usize, check: Check) -> Asked {
        let checks = &mut self.places[place].checks;
        let same = checks.iter().position(|other| *other == check);
        let check = same.unwrap_or_else(|| {
            checks.push(check);
            checks.len() - 1
        });
        Asked { place, check }
    }

    /// Returns a member's place, creating it if necessary.
    fn member(&mut self, parent: usize, name: &str) -> usize {
        let new = self.places.len();
        let members = &mut self.places[parent].members;
        match members.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            Ok(at) => members[at].1,
            Err(at) => {
                members.insert(at, (name.to_owned(), new));
                self.places.push(PatternSite { parent, ..PatternSite::default() });
                new
            }
        }
    }

    /// The verdicts before any of the payload is read.
    fn empty_verdicts(&self) -> Verdicts<'_> {
        let checks = self.places.iter().flat_map(|place| &place.checks);
        Verdicts { matcher: self, verdicts: checks.map(Check::of_nothing).collect() }
    }

    /// Evaluates all checks on a payload.
    ///
    /// # Errors
    /// If the payload is not JSON.
    pub(super) fn look_at(&self, payload: &[u8]) -> Result<Verdicts<'_>, NotJson> {
        let mut verdicts = self.empty_verdicts();
        let mut reader = JsonReader::new(payload);
        let mut place = PAYLOAD;
        while let Some(token) = reader.next()? {
            match token {
                Token::Name(name) => {
                    match self.places[place].find(name) {
                        Some(member) => {
                            place = member;
                            // Of duplicate names the last one counts.
                            verdicts.forget(place);
                        }
                        None if name.may_contain(b'.') && self.resolve(place, name).is_some() => {
                            return self.look_at_dotted(payload);
                        }
                        None => drop(reader.skip()?),
                    }
                    continue;
                }
                Token::ArrayStart => continue,
                Token::ObjectStart if self.places[place].members.is_empty() => {
                    reader.skip_rest()?
                }
                Token::ObjectStart => {
                    self.places[place].members.iter().for_each(|(_, at)| verdicts.forget(*at));
                    continue;
                }
                Token::ObjectEnd => verdicts.object_at(place),
                Token::ArrayEnd => {}
                leaf => verdicts.leaf_at(place, leaf),
            }
            // A member's value has ended.
            if reader.is_in_object() {
                place = self.places[place].parent;
            }
        }
        Ok(verdicts)
    }
}

impl PatternSite {
    fn find(&self, name: RawText<'_>) -> Option<usize> {
        // A name that is not valid Unicode matches no member.
        name.cmp("")?;
        let order = |(other, _): &(String, usize)| {
            name.cmp(other).map_or(Ordering::Less, Ordering::reverse)
        };
        let found = self.members.binary_search_by(order).ok()?;
        Some(self.members[found].1)
    }
}

impl Check {
    /// The verdict for a missing value.
    fn of_nothing(&self) -> bool {
        match self {
            Self::Rules(_) => false,
            Self::Absent => true,
            Self::Object { denies, .. } => *denies,
        }
    }
}

impl Verdicts<'_> {
    pub(super) fn of(&self, asked: Asked) -> bool {
        self.verdicts[self.matcher.places[asked.place].first + asked.check]
    }

    /// A place's checks, with their verdicts.
    fn at(&mut self, place: usize) -> impl Iterator<Item = (&Check, &mut bool)> {
        let PatternSite { checks, first, .. } = &self.matcher.places[place];
        checks.iter().zip(&mut self.verdicts[*first..])
    }

    fn forget(&mut self, place: usize) {
        self.at(place).for_each(|(check, verdict)| *verdict = check.of_nothing());
    }

    /// Updates the verdicts for a scalar value at a place.
    fn leaf_at(&mut self, place: usize, token: Token<'_>) {
        let mut read = None;
        for (check, verdict) in self.at(place) {
            match check {
                Check::Rules(rules) if !*verdict => {
                    let leaf = *read.get_or_insert_with(|| Leaf::of(token));
                    *verdict = leaf.is_some_and(|leaf| matches_one(rules, leaf));
                }
                Check::Absent => *verdict = false,
                // A scalar has no fields, so an object check keeps its verdict for a missing value.
                Check::Rules(_) | Check::Object { .. } => {}
            }
        }
    }

    /// Updates the verdicts at the end of an object.
    fn object_at(&mut self, place: usize) {
        let PatternSite { checks, first, .. } = &self.matcher.places[place];
        for (index, check) in checks.iter().enumerate() {
            let Check::Object { holds, denies } = check else { continue };
            let matches = holds.iter().all(|asked| self.of(*asked));
            let verdict = &mut self.verdicts[first + index];
            *verdict = if *denies { *verdict && matches } else { *verdict || matches };
        }
    }
}
