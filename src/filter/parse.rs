//! Parses and validates filters.
//!
//! Every "or" (`$or`, and `{"exists": false}` among other rules) is expanded into alternatives
//! here. Matching then needs only "and", and absence means the same everywhere.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::error::FilterError;
use super::leaf::Number;
use super::pattern::{Child, Comparison, Node, Rule, in_lower_case};
use super::wildcard::Wildcard;
use super::{DATA, METADATA, changes};

/// The most alternatives in a filter, which is EventBridge's limit for `$or`.
const MAX_ALTERNATIVES: usize = 1000;

/// The longest filter, in bytes.
const MAX_BYTES: usize = 256 * 1024;

/// The deepest nesting of a pattern, counting each part of a dotted name. The JSON parser has the
/// same limit.
const MAX_LEVELS: usize = 128;

/// The most characters of a value that an error shows.
const SHOWN: usize = 40;

const OR: &str = "$or";

const IGNORE_CASE: &str = "equals-ignore-case";

/// The operators that cannot be field names in `$or`. Released filters may have fields named `wildcard` or `cidr`.
const RESERVED: [&str; 6] = ["prefix", "suffix", IGNORE_CASE, "anything-but", "numeric", "exists"];

const OPERATORS: &str =
    "prefix, suffix, equals-ignore-case, wildcard, cidr, anything-but, numeric or exists";

/// A mapping's `FilterCriteria` is accepted but not advised: it needs backslashes, which `sam deploy` removes.
const FORM: &str = r#"give the pattern itself, as in {"data": {"type": ["buy"]}}, or several patterns as {"$or": [A, B]}"#;

const CHILDREN: &str = "give a list of values and rules, or an object of the fields below it";

type Parsed<T> = Result<T, FilterError>;

fn invalid<T>(path: &str, problem: impl Into<String>) -> Parsed<T> {
    Err(FilterError::new(path, problem))
}

/// Parses a filter into its alternatives.
pub(super) fn filter(text: &str) -> Parsed<Vec<Node>> {
    if text.len() > MAX_BYTES {
        return invalid(
            "",
            format!("is larger than {} KiB: give fewer patterns", MAX_BYTES / 1024),
        );
    }
    let root = match json(text) {
        Ok(Value::Object(root)) => root,
        Ok(other) => return invalid("", format!("is {}: {FORM}", shown(&other))),
        Err(problem) => {
            let cause = if text.contains(r#""{""#) {
                ", perhaps because `sam deploy` has removed its backslashes"
            } else {
                ""
            };
            return invalid("", format!("cannot be read as JSON ({problem}){cause}: {FORM}"));
        }
    };
    let Some(filters) = root.get("Filters") else { return pattern("", &root) };
    if let Some(other) = root.keys().find(|key| *key != "Filters") {
        return invalid("", format!("has {other:?} beside \"Filters\": {FORM}"));
    }
    let Some(filters) = filters.as_array().filter(|filters| !filters.is_empty()) else {
        return invalid("Filters", format!("is {}: give a list of patterns", shown(filters)));
    };
    let mut nodes = Vec::new();
    for (index, filter) in filters.iter().enumerate() {
        nodes.extend(criterion(&format!("Filters[{index}]"), filter)?);
        limit("Filters", nodes.len())?;
    }
    Ok(nodes)
}

/// Parses one `{"Pattern": "…"}`.
fn criterion(path: &str, filter: &Value) -> Parsed<Vec<Node>> {
    let only = filter.as_object().filter(|filter| filter.len() == 1);
    let Some(text) = only.and_then(|filter| filter.get("Pattern")).and_then(Value::as_str) else {
        let problem = format!("is {}, and not one \"Pattern\" with a string", shown(filter));
        return invalid(path, format!("{problem}: in place of \"Filters\", {FORM}"));
    };
    let path = &format!("{path}.Pattern");
    match json(text) {
        Ok(Value::Object(root)) => pattern(path, &root),
        Ok(other) => invalid(path, format!("is {}: give an object", shown(&other))),
        Err(problem) => invalid(
            path,
            format!("cannot be read as JSON ({problem}): in place of \"Filters\", {FORM}"),
        ),
    }
}

/// Parses a whole pattern.
fn pattern(path: &str, root: &Map<String, Value>) -> Parsed<Vec<Node>> {
    object(path, root, Scope::Top)
}

/// The position of an object in a pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Its fields are a record's.
    Top,
    /// Its fields are the payload's.
    Data {
        /// The number of names on the path to it.
        depth: usize,
    },
}

/// Parses an object of a pattern into its alternatives.
fn object(path: &str, object: &Map<String, Value>, place: Scope) -> Parsed<Vec<Node>> {
    if object.is_empty() {
        return invalid(path, "is empty: give the fields that must match");
    }
    let mut nodes = vec![Node::new()];
    for (name, value) in object {
        let path = &below(path, name);
        let choices: Vec<Node> = if name == OR {
            either(path, value, place)?
        } else {
            let one = |child| nested(name, child);
            field(path, name, value, place)?.into_iter().map(one).collect()
        };
        limit(path, nodes.len().saturating_mul(choices.len()))?;
        nodes = product(nodes, choices);
    }
    Ok(nodes)
}

/// An object with `child` under `name`, with one level of nesting for each dot in the name.
fn nested(name: &str, child: Child) -> Node {
    let (outer, last) = name.rsplit_once('.').map_or((None, name), |(a, b)| (Some(a), b));
    let mut node = Node::new();
    node.add(last, &child);
    match outer {
        Some(outer) => nested(outer, Child::Node(node)),
        None => node,
    }
}

/// Combines every node with every choice.
fn product(mut nodes: Vec<Node>, choices: Vec<Node>) -> Vec<Node> {
    let choices: Vec<_> = choices.into_iter().map(Node::into_fields).collect();
    if let [fields] = &choices[..] {
        for node in &mut nodes {
            fields.iter().for_each(|(name, child)| node.add(name, child));
        }
        return nodes;
    }
    let both = |node: &Node, fields: &Vec<(String, Child)>| {
        let mut node = node.clone();
        fields.iter().for_each(|(name, child)| node.add(name, child));
        node
    };
    nodes.iter().flat_map(|node| choices.iter().map(move |fields| both(node, fields))).collect()
}

fn limit(path: &str, alternatives: usize) -> Parsed<()> {
    if alternatives <= MAX_ALTERNATIVES {
        return Ok(());
    }
    invalid(
        path,
        format!("makes more than {MAX_ALTERNATIVES} combinations of alternatives: give fewer"),
    )
}

/// Parses `"$or": [{…}, {…}]`.
fn either(path: &str, value: &Value, place: Scope) -> Parsed<Vec<Node>> {
    let Some(objects) = value.as_array().filter(|objects| objects.len() >= 2) else {
        return invalid(path, format!("is {}: give a list of two or more objects", shown(value)));
    };
    let mut nodes = Vec::new();
    for (index, value) in objects.iter().enumerate() {
        let path = &format!("{path}[{index}]");
        let Some(fields) = value.as_object() else {
            return invalid(path, format!("is {}: give an object of fields", shown(value)));
        };
        if let Some(operator) = fields.keys().find(|name| RESERVED.contains(&name.as_str())) {
            return invalid(
                path,
                format!("has the rule {operator:?}: name the field that it is for"),
            );
        }
        nodes.extend(object(path, fields, place)?);
        limit(path, nodes.len())?;
    }
    Ok(nodes)
}

/// Parses a field of a pattern into its alternatives.
fn field(path: &str, name: &str, value: &Value, place: Scope) -> Parsed<Vec<Child>> {
    let above = match place {
        Scope::Data { depth } => depth,
        Scope::Top if name.split_once('.').is_some_and(|(first, _)| first == DATA) => 0,
        Scope::Top if name.split('.').next().is_some_and(changes::is_field) => 0,
        Scope::Top => return top(path, name, value),
    };
    let depth = above + name.split('.').count();
    if depth > MAX_LEVELS {
        return invalid(path, format!("is nested more than {MAX_LEVELS} levels deep: give fewer"));
    }
    if is_misplaced(name, value) {
        return invalid(
            path,
            format!("is a rule, not a field: put it in a list, [{{{name:?}: …}}]"),
        );
    }
    match value {
        Value::Array(list) => rules(path, list),
        Value::Object(fields) => {
            Ok(object(path, fields, Scope::Data { depth })?.into_iter().map(Child::Node).collect())
        }
        other => invalid(path, format!("is {}: {CHILDREN}", shown(other))),
    }
}

/// Parses a field of the record itself.
fn top(path: &str, name: &str, value: &Value) -> Parsed<Vec<Child>> {
    match value {
        Value::Object(fields) if name == DATA => {
            Ok(object(path, fields, Scope::Data { depth: 1 })?
                .into_iter()
                .map(Child::Node)
                .collect())
        }
        other if name == DATA => invalid(
            path,
            format!(
                "is {}: give an object of the payload's fields (Kinesis filters match only JSON payloads)",
                shown(other)
            ),
        ),
        other if METADATA.iter().any(|(known, _)| *known == name) => {
            let Value::Array(list) = other else {
                let given = shown(other);
                return invalid(path, format!("is {given}: give a list of values and rules"));
            };
            let children = rules(path, list)?;
            if children.contains(&Child::Absent) {
                return invalid(path, "always exists: give null to match records without a value");
            }
            Ok(children)
        }
        _ => {
            let known: Vec<_> = METADATA.iter().map(|(known, _)| *known).collect();
            invalid(
                path,
                format!(
                    "is not a field of a record: give {DATA}, {} or {OR}{}",
                    known.join(", "),
                    changes::FIELDS_HINT
                ),
            )
        }
    }
}

/// Whether a rule was written in place of a field. It would be read as a field that no payload has,
/// and so skip every record.
fn is_misplaced(name: &str, value: &Value) -> bool {
    let first = value.as_array().and_then(|list| list.first()).and_then(Value::as_str);
    match name {
        "anything-but" | "equals-ignore-case" => true,
        "numeric" => first.is_some_and(|text| comparison(text).is_some()),
        "prefix" | "suffix" | "wildcard" | "cidr" => value.is_string(),
        "exists" => value.is_boolean(),
        _ => false,
    }
}

/// Parses a field's list of values and rules.
fn rules(path: &str, list: &[Value]) -> Parsed<Vec<Child>> {
    if list.is_empty() {
        return invalid(
            path,
            "is an empty list: give the values and rules, one of which must match",
        );
    }
    let mut rules = Vec::new();
    for (index, value) in list.iter().enumerate() {
        rules.push(rule(&format!("{path}[{index}]"), value)?);
    }
    let count = rules.len();
    let rules: Vec<Rule> = rules.into_iter().flatten().collect();
    let absent = (rules.len() < count).then_some(Child::Absent);
    let present = (!rules.is_empty()).then_some(Child::Rules(rules));
    Ok(present.into_iter().chain(absent).collect())
}

/// Parses a value or rule. `None` stands for `{"exists": false}`.
fn rule(path: &str, value: &Value) -> Parsed<Option<Rule>> {
    Ok(Some(match value {
        Value::Null => Rule::Null,
        Value::Bool(value) => Rule::Bool(*value),
        Value::Number(number) => Rule::Number(Number::of(number)),
        Value::String(text) => Rule::Text(text.clone()),
        Value::Array(_) => {
            return invalid(path, "is a nested list: give values and rules in one flat list");
        }
        Value::Object(fields) => {
            let mut fields = fields.iter();
            let (Some((operator, value)), None) = (fields.next(), fields.next()) else {
                return invalid(path, format!("is not a rule: give one of {OPERATORS}"));
            };
            return operation(&below(path, operator), operator, value);
        }
    }))
}

/// Parses `{"operator": value}`.
fn operation(path: &str, operator: &str, value: &Value) -> Parsed<Option<Rule>> {
    Ok(Some(match operator {
        "prefix" => affix(path, value, Rule::Prefix, Rule::PrefixIgnoreCase)?,
        "suffix" => affix(path, value, Rule::Suffix, Rule::SuffixIgnoreCase)?,
        IGNORE_CASE => Rule::IgnoreCase(lower_case_text(path, value)?),
        "wildcard" => Rule::Wildcard(
            Wildcard::parse(text(path, value)?).or_else(|problem| invalid(path, problem))?,
        ),
        "cidr" => Rule::Cidr(text(path, value)?.parse().or_else(|_| {
            invalid(path, format!("is {}: give a network, such as 10.0.0.0/24", shown(value)))
        })?),
        "anything-but" => anything_but(path, value)?,
        "numeric" => Rule::Numeric(numeric(path, value)?),
        "exists" => match value {
            Value::Bool(true) => Rule::Exists,
            Value::Bool(false) => return Ok(None),
            other => return invalid(path, format!("is {}: give true or false", shown(other))),
        },
        _ => {
            return invalid(path, format!("is not a rule: give {OPERATORS}"));
        }
    }))
}

fn text<'a>(path: &str, value: &'a Value) -> Parsed<&'a str> {
    let not = || FilterError::new(path, format!("is {}: give a string", shown(value)));
    value.as_str().ok_or_else(not)
}

fn lower_case_text(path: &str, value: &Value) -> Parsed<String> {
    Ok(in_lower_case(text(path, value)?.chars()).collect())
}

/// The name and value of an object's only member.
fn only_member(value: &Value) -> Option<(&str, &Value)> {
    let (name, value) = value.as_object().filter(|object| object.len() == 1)?.iter().next()?;
    Some((name, value))
}

/// The operand of `prefix` or `suffix`: a string, or `{"equals-ignore-case": "…"}`.
fn affix(
    path: &str,
    value: &Value,
    exact: fn(String) -> Rule,
    ignoring_case: fn(String) -> Rule,
) -> Parsed<Rule> {
    match only_member(value) {
        Some((IGNORE_CASE, inner)) => {
            lower_case_text(&below(path, IGNORE_CASE), inner).map(ignoring_case)
        }
        _ => Ok(exact(text(path, value)?.to_owned())),
    }
}

fn anything_but(path: &str, value: &Value) -> Parsed<Rule> {
    const FORM: &str = "give one or a list of strings, or of numbers, or an object with one of \
                        prefix, suffix, wildcard and equals-ignore-case";
    let (operator, operand) = match only_member(value) {
        Some((name @ ("prefix" | "suffix" | "wildcard" | IGNORE_CASE), inner)) => {
            (Some(name), inner)
        }
        _ => (None, value),
    };
    let values = operand.as_array().map_or(std::slice::from_ref(operand), Vec::as_slice);
    let is_uniform = values.iter().all(Value::is_string) || values.iter().all(Value::is_number);
    if values.is_empty() || !is_uniform {
        return invalid(path, format!("is {}: {FORM}", shown(value)));
    }
    let excluded = values.iter().map(|value| match operator {
        Some(operator) => operation(&below(path, operator), operator, value),
        None => rule(path, value),
    });
    excluded.filter_map(Result::transpose).collect::<Parsed<_>>().map(Rule::AnythingBut)
}

fn comparison(text: &str) -> Option<Comparison> {
    Some(match text {
        "=" => Comparison::Equal,
        "<" => Comparison::Less,
        "<=" => Comparison::LessOrEqual,
        ">" => Comparison::Greater,
        ">=" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

fn numeric(path: &str, value: &Value) -> Parsed<Vec<(Comparison, Number)>> {
    const FORM: &str = "give one of =, <, <=, > and >= with a number, or a range: > or >= with a \
                        number, then < or <= with a larger one";
    let pair = |pair: &[Value]| match pair {
        [Value::String(text), Value::Number(number)] => {
            comparison(text).map(|comparison| (comparison, Number::of(number)))
        }
        _ => None,
    };
    let list = value.as_array().map(Vec::as_slice).unwrap_or_default();
    let pairs: Option<Vec<_>> = list.chunks(2).map(pair).collect();
    let is_allowed = |pairs: &Vec<_>| match pairs.as_slice() {
        [_] => true,
        [(Comparison::Greater | Comparison::GreaterOrEqual, low), (top, high)] => match top {
            Comparison::LessOrEqual | Comparison::Less => low < high,
            _ => false,
        },
        _ => false,
    };
    let not = || FilterError::new(path, format!("is {}: {FORM}", shown(value)));
    pairs.filter(is_allowed).ok_or_else(not)
}

/// Appends a field's name to a path.
fn below(path: &str, name: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-$".contains(c);
    let name = if !name.is_empty() && name.chars().all(is_plain) {
        name.to_owned()
    } else {
        format!("{name:?}")
    };
    if path.is_empty() { name } else { format!("{path}.{name}") }
}

/// Formats a value for an error, on one line.
fn shown(value: &Value) -> String {
    let mut shown = value.to_string();
    if let Some((end, _)) = shown.char_indices().nth(SHOWN) {
        shown.truncate(end);
        shown.push('…');
    }
    shown
}

/// Parses JSON, and rejects duplicate names because all but the last would be ignored.
fn json(text: &str) -> Result<Value, String> {
    serde_json::from_str::<Unambiguous>(text)
        .and_then(|Unambiguous| serde_json::from_str(text))
        .map_err(|error| error.to_string())
}

/// Deserializes any JSON, only to detect duplicate names.
struct Unambiguous;

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for Unambiguous {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self, A::Error> {
        while elements.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut names = std::collections::BTreeSet::new();
        while let Some((name, Self)) = members.next_entry::<String, Self>()? {
            if let Some(twice) = names.replace(name) {
                return Err(A::Error::custom(format_args!("duplicate name {twice:?}")));
            }
        }
        Ok(self)
    }
}
