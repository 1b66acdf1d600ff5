//! The patterns of a filter on payloads, all matched in one walk over the payload.
//!
//! What the patterns speak of is a tree of names. Each place in it has its checks, what patterns ask of
//! the value there, and each check has its verdict so far. Only the values at these places are looked at;
//! the rest is skipped. An object's verdicts are known at its end, and an array has those of its elements:
//! so nothing is kept of a payload but the verdicts, whose number is that of the checks.

mod dotted;

use std::cmp::Ordering;

use super::leaf::Leaf;
use super::pattern::{Child, Node, Rule, matches_one};
use crate::json::{JsonReader, NotJson, RawText, Token};

/// Patterns on payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Matcher {
    /// The first is that of the payload itself.
    places: Vec<PatternSite>,
}

/// Where a pattern speaks of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PatternSite {
    /// The place of the object that it is in.
    parent: usize,
    /// The places of an object's members, in the order of their names.
    members: Vec<(String, usize)>,
    checks: Vec<Check>,
    /// How many checks the places before it have.
    first: usize,
}

/// What a pattern asks of the value at a place.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Check {
    /// It is a value that one of these rules matches.
    Rules(Vec<Rule>),
    /// It is no value.
    Absent,
    /// It is an object of which all of these hold. What must not be there must be in no element of an
    /// array, unless the pattern also says which element it speaks of.
    Object { holds: Vec<Asked>, denies: bool },
}

/// A check, by its place and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    place: usize,
    check: usize,
}

/// What the patterns say of a payload.
#[derive(Debug)]
pub(super) struct Verdicts<'a> {
    matcher: &'a Matcher,
    verdicts: Vec<bool>,
}

const PAYLOAD: usize = 0;

impl Matcher {
    /// Without any pattern.
    pub(super) fn new() -> Self {
        Self { places: vec![PatternSite::default()] }
    }

    /// Takes a pattern in; what its verdict is asked by.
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

    /// What several patterns ask alike is asked once.
    fn add_check(&mut self, place: usize, check: Check) -> Asked {
        let checks = &mut self.places[place].checks;
        let same = checks.iter().position(|other| *other == check);
        let check = same.unwrap_or_else(|| {
            checks.push(check);
            checks.len() - 1
        });
        Asked { place, check }
    }

    /// The place of a member, which is made if it is new.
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

    /// The verdicts before anything of a payload is seen.
    fn empty_verdicts(&self) -> Verdicts<'_> {
        let checks = self.places.iter().flat_map(|place| &place.checks);
        Verdicts { matcher: self, verdicts: checks.map(Check::of_nothing).collect() }
    }

    /// Walks over a payload.
    ///
    /// # Errors
    /// If it is no JSON.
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
                            // Of two members of one name the last one counts.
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
            // The value of a member is over.
            if reader.is_in_object() {
                place = self.places[place].parent;
            }
        }
        Ok(verdicts)
    }
}

impl PatternSite {
    fn find(&self, name: RawText<'_>) -> Option<usize> {
        // A name that is no text is that of no member.
        name.cmp("")?;
        let order = |(other, _): &(String, usize)| {
            name.cmp(other).map_or(Ordering::Less, Ordering::reverse)
        };
        let found = self.members.binary_search_by(order).ok()?;
        Some(self.members[found].1)
    }
}

impl Check {
    /// The verdict where there is nothing, or nothing yet.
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

    /// The checks of a place, with their verdicts.
    fn at(&mut self, place: usize) -> impl Iterator<Item = (&Check, &mut bool)> {
        let PatternSite { checks, first, .. } = &self.matcher.places[place];
        checks.iter().zip(&mut self.verdicts[*first..])
    }

    fn forget(&mut self, place: usize) {
        self.at(place).for_each(|(check, verdict)| *verdict = check.of_nothing());
    }

    /// There is a value at a place that is neither an array nor an object.
    fn leaf_at(&mut self, place: usize, token: Token<'_>) {
        let mut read = None;
        for (check, verdict) in self.at(place) {
            match check {
                Check::Rules(rules) if !*verdict => {
                    let leaf = *read.get_or_insert_with(|| Leaf::of(token));
                    *verdict = leaf.is_some_and(|leaf| matches_one(rules, leaf));
                }
                Check::Absent => *verdict = false,
                // It has no fields: what is denied is not there, and what is asked for is not either.
                Check::Rules(_) | Check::Object { .. } => {}
            }
        }
    }

    /// An object at a place is over.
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
