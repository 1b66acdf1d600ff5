//! Matches payloads in which a dotted name stands for nested objects: `{"a.b": 1}` for `{"a": {"b": 1}}`.
//!
//! The members of one object can then be spread over the payload, as in `{"a.b": 1, "x": 0, "a": {"c": 2}}`, so a single
//! walk cannot tell where an object ends. This module gathers an object's members first and then descends. It scans a
//! value once for each level of the pattern above it, and keeps only slices of the payload.

use std::collections::BTreeMap;

use super::{Matcher, PAYLOAD, Verdicts};
use crate::util::json::{JsonReader, NotJson, RawText, Token};

/// A value in the payload, and the place in the patterns that it belongs to.
#[derive(Clone, Copy)]
struct PlacedValue<'a> {
    place: usize,
    json: &'a [u8],
}

impl Matcher {
    /// The place that a possibly dotted name leads to from `place`, if a pattern names it.
    pub(super) fn resolve(&self, place: usize, name: RawText<'_>) -> Option<usize> {
        name.text()?.decoded().split('.').try_fold(place, |place, part| {
            let members = &self.places[place].members;
            let found = members.binary_search_by(|(other, _)| other.as_str().cmp(part)).ok()?;
            Some(members[found].1)
        })
    }

    /// Like [`Matcher::look_at`], for a payload with dotted names.
    pub(super) fn look_at_dotted(&self, payload: &[u8]) -> Result<Verdicts<'_>, NotJson> {
        let mut reader = JsonReader::new(payload);
        let json = reader.skip()?;
        reader.finish()?;
        let mut verdicts = self.empty_verdicts();
        verdicts.visit(PAYLOAD, &[PlacedValue { place: PAYLOAD, json }])?;
        Ok(verdicts)
    }

    /// Reads the rest of an object at `place`, and returns the members that patterns name.
    fn gather<'a>(
        &self,
        place: usize,
        reader: &mut JsonReader<'a>,
    ) -> Result<Vec<PlacedValue<'a>>, NotJson> {
        // Of duplicate names the last one counts.
        let mut members = BTreeMap::new();
        while let Some(Token::Name(name)) = reader.next()? {
            let json = reader.skip()?;
            members.extend(self.resolve(place, name).map(|member| (member, json)));
        }
        Ok(members.into_iter().map(|(place, json)| PlacedValue { place, json }).collect())
    }

    /// The member of `place` that is or contains `descendant`.
    fn member_towards(&self, place: usize, mut descendant: usize) -> usize {
        while self.places[descendant].parent != place {
            descendant = self.places[descendant].parent;
        }
        descendant
    }
}

impl Verdicts<'_> {
    /// Adds values at or below `place` to its verdicts.
    fn visit(&mut self, place: usize, values: &[PlacedValue<'_>]) -> Result<(), NotJson> {
        let mut members = Vec::new();
        let mut arrays = Vec::new();
        for value in values {
            if value.place != place {
                members.push(*value);
                continue;
            }
            let mut reader = JsonReader::new(value.json);
            match reader.next()?.ok_or(NotJson)? {
                Token::ObjectStart => members.extend(self.matcher.gather(place, &mut reader)?),
                Token::ArrayStart => arrays.push(reader),
                leaf => self.leaf_at(place, leaf),
            }
        }
        self.matcher.places[place].members.iter().for_each(|(_, member)| self.forget(*member));
        self.descend(place, members)?;
        if !self.visit_elements(place, arrays)? {
            self.object_at(place);
        }
        Ok(())
    }

    /// Visits the elements of arrays at `place`, and returns whether any was an object. Members outside the arrays
    /// count as part of each such object.
    fn visit_elements(
        &mut self,
        place: usize,
        arrays: Vec<JsonReader<'_>>,
    ) -> Result<bool, NotJson> {
        if arrays.is_empty() {
            return Ok(false);
        }
        let places = &self.matcher.places;
        let members = places[place].members.iter().map(|(_, member)| &places[*member]);
        let checks = members.flat_map(|member| member.first..member.first + member.checks.len());
        let shared: Vec<_> = checks.map(|check| (check, self.verdicts[check])).collect();
        let mut has_objects = false;
        for mut reader in arrays {
            while let Some(token) = reader.next()? {
                match token {
                    Token::ArrayStart | Token::ArrayEnd => {}
                    Token::ObjectStart => {
                        shared.iter().for_each(|(check, verdict)| self.verdicts[*check] = *verdict);
                        self.descend(place, self.matcher.gather(place, &mut reader)?)?;
                        self.object_at(place);
                        has_objects = true;
                    }
                    leaf => self.leaf_at(place, leaf),
                }
            }
        }
        Ok(has_objects)
    }

    /// Visits each member of `place` with the values at or below it.
    fn descend(&mut self, place: usize, mut values: Vec<PlacedValue<'_>>) -> Result<(), NotJson> {
        let matcher = self.matcher;
        let member = |value: &PlacedValue<'_>| matcher.member_towards(place, value.place);
        values.sort_by_key(member);
        let mut groups = values.chunk_by(|one, next| member(one) == member(next));
        groups.try_for_each(|group| self.visit(member(&group[0]), group))
    }
}
