//! Properties of all patterns and payloads.

use leasehold_testkit::sample::sized;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{reference, *};

/// Values of few kinds, so that patterns often match.
fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (-2i64..3).prop_map(Value::from),
        (-2i64..3).prop_map(|n| Value::from(n as f64 / 2.0)),
        "[ab]{0,2}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[xyz]", inner, 0..4)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

/// A payload's text, with duplicate names, unnecessary escapes and whitespace.
fn payload() -> impl Strategy<Value = String> {
    let space = || "[ \n]{0,1}";
    let leaf = prop_oneof![
        Just("null".to_owned()),
        any::<bool>().prop_map(|value| value.to_string()),
        "-?[012](\\.[05])?(e-?1)?",
        "\"(a|b|\\\\u006[12]|A|\\\\n){0,2}\"",
    ];
    let name = || "\"(x|y|z|\\\\u0078|\\\\u007a|other)\"";
    leaf.prop_recursive(6, 40, 4, move |inner| {
        let element = (space(), inner.clone(), space()).prop_map(|(a, value, b)| a + &value + &b);
        let member = (space(), name(), space(), inner)
            .prop_map(|(a, name, b, value)| format!("{a}{name}{b}:{b}{value}{a}"));
        prop_oneof![
            prop::collection::vec(element, 0..4).prop_map(|all| format!("[{}]", all.join(","))),
            prop::collection::vec(member, 0..5).prop_map(|all| format!("{{{}}}", all.join(","))),
        ]
    })
}

fn rule() -> impl Strategy<Value = Value> {
    let text = || "[ab]{0,2}";
    let number = || -2i64..3;
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        number().prop_map(Value::from),
        text().prop_map(Value::from),
        text().prop_map(|text| json!({"prefix": text})),
        text().prop_map(|text| json!({"suffix": text})),
        text().prop_map(|text| json!({"equals-ignore-case": text.to_uppercase()})),
        text().prop_map(|text| json!({"anything-but": text})),
        number().prop_map(|number| json!({"anything-but": [number, 9]})),
        any::<bool>().prop_map(|exists| json!({"exists": exists})),
        (prop::sample::select(vec!["=", "<", "<=", ">", ">="]), number())
            .prop_map(|(comparison, number)| json!({"numeric": [comparison, number]})),
        number().prop_map(|number| json!({"numeric": [">=", number, "<", number + 2]})),
    ]
}

/// An object of a payload pattern.
fn fields() -> impl Strategy<Value = Value> {
    let rules = prop::collection::vec(rule(), 1..3).prop_map(Value::from);
    let object = |child: BoxedStrategy<Value>| {
        prop::collection::btree_map("[xyz]", child, 1..3)
            .prop_map(|fields| Value::Object(fields.into_iter().collect()))
    };
    let fields = object(rules.boxed()).prop_recursive(3, 12, 3, move |inner| {
        let either = prop::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            object(inner.clone().boxed()),
            either.prop_map(|objects| json!({ "$or": objects })),
            (inner.clone(), prop::collection::vec(inner, 2..3)).prop_map(
                |(mut fields, objects)| {
                    fields["$or"] = Value::from(objects);
                    fields
                }
            ),
        ]
    });
    fields.prop_filter("two of them are within the limit", |fields| {
        Filter::parse(&on_data(fields)).is_ok_and(|filter| filter.alternatives.len() <= 500)
    })
}

fn on_data(fields: &Value) -> String {
    json!({ "data": fields }).to_string()
}

/// Moves some members of nested objects up, under dotted names.
fn flattened(value: Value, rng: &mut fastrand::Rng) -> Value {
    match value {
        Value::Array(all) => all.into_iter().map(|value| flattened(value, rng)).collect(),
        Value::Object(members) => {
            let mut outer = serde_json::Map::new();
            for (name, value) in members {
                let mut value = flattened(value, rng);
                if let Value::Object(inner) = &mut value {
                    let moved: Vec<_> = inner.keys().filter(|_| rng.bool()).cloned().collect();
                    for key in moved {
                        outer.insert(format!("{name}.{key}"), inner.remove(&key).unwrap());
                    }
                }
                outer.insert(name, value);
            }
            outer.into()
        }
        leaf => leaf,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(200, 1000)))]

    #[test]
    fn no_text_panics_the_parser(text in ".*") {
        let _ = Filter::parse(&text);
    }

    #[test]
    fn no_mangled_pattern_panics_the_parser(
        fields in fields(), at in any::<prop::sample::Index>(), put in "[\\[\\]{}:,\"0-9a-z$]{0,2}",
    ) {
        let mut text = on_data(&fields);
        let at = at.index(text.len());
        if text.is_char_boundary(at) {
            text.replace_range(at..at + 1, &put);
        }
        if let Ok(filter) = Filter::parse(&text) {
            filter.keeps(&record("{}"));
        }
    }

    #[test]
    fn no_payload_panics_a_filter(
        fields in fields(), bytes in prop::collection::vec(any::<u8>(), 0..200), value in value(),
    ) {
        let filter = filter(&on_data(&fields));
        filter.keeps(&record(bytes));
        let text = value.to_string();
        filter.keeps(&record(&text.as_bytes()[..text.len() / 2]));
    }

    #[test]
    fn streaming_matcher_agrees_with_the_reference(
        one in fields(), other in fields(), payload in payload(),
    ) {
let one = on_data(&one);
let other = on_data(&other);
        let expected = [&one, &other].map(|text| reference::keeps(text, &payload));
        let kept = [&one, &other].map(|text| filter(text).keeps(&record(payload.as_str())));
        prop_assert_eq!(kept, expected, "{}", payload);
        let both = criteria(&[&one, &other]);
        prop_assert_eq!(both.keeps(&record(payload)), expected[0] || expected[1]);
    }

    #[test]
    fn dotted_names_match_like_nested_objects(
        fields in fields(), value in value(), seed in any::<u64>(),
    ) {
        let filter = filter(&on_data(&fields));
        let expected = filter.keeps(&record(value.to_string()));
        let dotted = flattened(value, &mut fastrand::Rng::with_seed(seed));
        prop_assert_eq!(filter.keeps(&record(dotted.to_string())), expected, "{}", dotted);
    }

    #[test]
    fn a_filter_of_two_keeps_what_either_keeps(
        one in fields(), other in fields(), value in value(),
    ) {
        let record = record(value.to_string());
        let either = filter(&on_data(&one)).keeps(&record) || filter(&on_data(&other)).keeps(&record);
        prop_assert_eq!(criteria(&[&on_data(&one), &on_data(&other)]).keeps(&record), either);
        let or = json!({"$or": [{"data": one}, {"data": other}]});
        prop_assert_eq!(filter(&or.to_string()).keeps(&record), either);
        let inner = json!({"$or": [one, other]});
        prop_assert_eq!(filter(&on_data(&inner)).keeps(&record), either);
    }

    #[test]
    fn rules_are_alternatives_and_exists_is_complementary(
        one in rule(), other in rule(), value in value(),
    ) {
        let record = record(json!({"x": value}).to_string());
        let keeps = |rules: Value| filter(&on_data(&json!({"x": rules}))).keeps(&record);
        prop_assert_eq!(
            keeps(json!([one, other])), keeps(json!([one])) || keeps(json!([other]))
        );
        let [there, absent] = [true, false].map(|exists| keeps(json!([{"exists": exists}])));
        prop_assert!(there != absent);
    }

    #[test]
    fn anything_but_negates_a_single_value(
        value in "[ab]{0,1}", but in "[ab]{0,1}", number in 0..3, but_number in 0..3,
    ) {
        let keeps = |rule: Value, value: Value| {
            filter(&on_data(&json!({"x": [rule]}))).keeps(&record(json!({"x": value}).to_string()))
        };
        for (value, but) in [(json!(value), json!(but)), (json!(number), json!(but_number))] {
            let opposite = keeps(json!({"anything-but": [but]}), value.clone());
            prop_assert!(keeps(but, value) != opposite);
        }
    }
}
