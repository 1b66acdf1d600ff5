//! The reader accepts the grammar that `serde_json` skips, decodes strings as it does, and uses
//! little memory.

use leasehold_testkit::sample::sized;
use proptest::prelude::*;
use serde::de::IgnoredAny;

use super::*;

/// JSON, with up to one small mutation.
fn nearly_json() -> impl Strategy<Value = Vec<u8>> {
    let leaf = prop_oneof![
        Just("null".to_owned()),
        Just("true".to_owned()),
        Just("false".to_owned()),
        "-?(0|[1-9][0-9]{0,20})(\\.[0-9]{1,3})?([eE][+-]?[0-9]{1,3})?",
        "-?[0-9]{0,3}\\.?[0-9]{0,2}([eE][+-]?[0-9]{0,3})?",
        "\"(\\\\[\"\\\\/bfnrtu]|\\\\u[0-9a-fA-F]{4}|\\\\ud83d|[ -~é€😀]){0,12}\"",
    ];
    let space = || "[ \n\t\r]{0,2}";
    let text = leaf.prop_recursive(6, 40, 4, move |inner| {
        let element = (space(), inner.clone(), space()).prop_map(|(a, value, b)| a + &value + &b);
        let member = (space(), "\"[a-c]{0,2}\"", space(), inner, space())
            .prop_map(|(a, name, b, value, c)| format!("{a}{name}{b}:{value}{c}"));
        prop_oneof![
            prop::collection::vec(element, 0..4).prop_map(|all| format!("[{}]", all.join(","))),
            prop::collection::vec(member, 0..4).prop_map(|all| format!("{{{}}}", all.join(","))),
        ]
    });
    let change = (any::<prop::sample::Index>(), "[\\[\\]{}:,\"\\\\0-9eE.+nul \u{0}-\u{1f}-]{0,2}");
    (text, prop::collection::vec(change, 0..2)).prop_map(|(text, changes)| {
        let mut bytes = text.into_bytes();
        for (at, put) in changes {
            let at = at.index(bytes.len().max(1)).min(bytes.len());
            let end = (at + 1).min(bytes.len());
            bytes.splice(at..end, put.into_bytes());
        }
        bytes
    })
}

fn is_json(bytes: &[u8]) -> bool {
    JsonReader::new(bytes).finish().is_ok()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(400, 2000)))]

    #[test]
    fn grammar_agrees_with_serde_json(bytes in nearly_json()) {
        let skipped = serde_json::from_slice::<IgnoredAny>(&bytes).is_ok();
        prop_assert_eq!(is_json(&bytes), skipped, "{}", String::from_utf8_lossy(&bytes));
        prop_assert_eq!(JsonReader::new(&bytes).skip().is_ok() && is_json(&bytes), skipped);
        prop_assert_eq!(member(&bytes, "a").is_ok(), skipped);
    }

    #[test]
    fn arbitrary_bytes_are_validated_as_in_serde_json(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
        prop_assert_eq!(is_json(&bytes), serde_json::from_slice::<IgnoredAny>(&bytes).is_ok());
    }

    #[test]
    fn strings_decode_as_in_serde_json(
        source in "(\\\\[\"\\\\/bfnrt]|\\\\u[0-9a-fA-F]{4}|\\\\u[dD][89abAB][0-9a-f]{2}\\\\u[dD][c-f][0-9a-f]{2}|[a-c]|é|€|😀){0,12}",
        other in "[a-cé€]{0,2}",
    ) {
        let json = format!("\"{source}\"");
        let raw = text(json.as_bytes()).unwrap();
        let Ok(read) = serde_json::from_str::<String>(&json) else {
            prop_assert!(raw.text().is_none(), "{}", json);
            return Ok(());
        };
        let found = raw.text().unwrap();
        prop_assert_eq!(found.chars().collect::<String>(), read.clone());
        prop_assert_eq!(raw.cmp(&other), Some(read.as_str().cmp(&other)));
        let parts: Vec<&str> = read.char_indices().map(|(at, _)| &read[at..]).collect();
        for part in parts.into_iter().chain([other.as_str(), "", &read]) {
            prop_assert_eq!(found.equals(part), read == part);
            prop_assert_eq!(found.starts_with(part), read.starts_with(part));
            prop_assert_eq!(found.ends_with(part), read.ends_with(part));
        }
        for (end, _) in read.char_indices() {
            prop_assert!(found.starts_with(&read[..end]));
        }
    }

    #[test]
    fn plain_run_ends_at_the_first_special_byte(
        before in "[ -!#-\\[\\]-~é€]{0,40}", byte in prop::sample::select(b"\"\\\x00\x1f\n".to_vec()),
    ) {
        let bytes = [before.as_bytes(), &[byte], b"\"\\ more"].concat();
        let json = [b"\"", &bytes[..]].concat();
        let text = text(&json).map(|text| text.text().unwrap().chars().collect::<String>());
        prop_assert_eq!(text.is_some_and(|text| text == before), byte == b'"');
    }
}

#[test]
fn unrepresentable_values_are_still_json() {
    for json in [
        br#""\ud83d""#.to_vec(),
        br#"{"\udc00": "\ud83d\u0041"}"#.to_vec(),
        b"1e400".to_vec(),
        b"-1e999999999999999999999".to_vec(),
        "9".repeat(1000).into_bytes(),
        b"[\"\xff\xfe\"]".to_vec(),
        nested(1_000_000).into_bytes(),
    ] {
        assert!(is_json(&json), "{}", String::from_utf8_lossy(&json[..json.len().min(40)]));
    }
}

#[test]
fn leading_byte_order_mark_is_ignored() {
    assert!(is_json(b"\xef\xbb\xbf{}") && is_json(b"\xef\xbb\xbf 1"));
    assert_eq!(member(b"\xef\xbb\xbf{\"a\": 1}", "a"), Ok(Some(&b"1"[..])));
    for broken in
        [&b"\xef\xbb\xbf"[..], b"\xef\xbb{}", b"{}\xef\xbb\xbf", b"\xef\xbb\xbf\xef\xbb\xbf{}"]
    {
        assert!(!is_json(broken), "{broken:?}");
    }
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

/// A payload has at most 10 MiB.
#[test]
fn deep_nesting_takes_little_memory() {
    let max_bytes = 10 << 20;
    let unclosed = "[".repeat(max_bytes);
    let objects = "{\"\":".repeat(max_bytes / 5) + "1" + &"}".repeat(max_bytes / 5);
    for (json, is_whole) in [(nested(max_bytes / 2), true), (objects, true), (unclosed, false)] {
        let mut reader = JsonReader::new(json.as_bytes());
        assert_eq!(reader.finish().is_ok(), is_whole);
        assert!(reader.memory() <= max_bytes / 16 + 64, "{}", reader.memory());
    }
}

#[test]
fn member_returns_the_last_top_level_match() {
    for (json, expected) in [
        (r#"{"a": 1, "b": {"a": 2}}"#, Some("1")),
        (r#"{"b": {"a": 2}, "a" : [1, 2] }"#, Some("[1, 2]")),
        (r#"{"a": 1, "a": "x"}"#, Some(r#""x""#)),
        (r#"{"\u0061": null}"#, Some("null")),
        (r#"{"\ud83d": 2, "a": {"a": 1} , "c": 1e400}"#, Some(r#"{"a": 1}"#)),
        (r#"{"b": 1}"#, None),
        ("{}", None),
        (r#"["a", {"a": 1}]"#, None),
        (r#""a""#, None),
        ("7", None),
    ] {
        let found = member(json.as_bytes(), "a").unwrap();
        assert_eq!(found.map(|found| std::str::from_utf8(found).unwrap()), expected, "{json}");
    }
    for json in ["", "{", r#"{"a": 1"#, r#"{"a": 1} x"#, r#"{"a": 1, }"#, r#"{"a": }"#] {
        assert_eq!(member(json.as_bytes(), "a"), Err(NotJson), "{json}");
    }
}

#[test]
fn elements_returns_each_element_in_order() {
    for (json, expected) in [
        ("[]", Some(vec![])),
        (r#" [1 ,{"a": [2]}, "x,]" , null]"#, Some(vec!["1", r#"{"a": [2]}"#, r#""x,]""#, "null"])),
        ("{}", None),
        ("null", None),
        ("\"[1]\"", None),
    ] {
        let found = elements(json.as_bytes()).map(|elements| {
            elements.map(|one| std::str::from_utf8(one.unwrap()).unwrap()).collect::<Vec<_>>()
        });
        assert_eq!(found, expected, "{json}");
    }
    for broken in ["[1", "[1,", "[1 2]", "[,]"] {
        let last = elements(broken.as_bytes()).unwrap().last();
        assert_eq!(last, Some(Err(NotJson)), "{broken}");
    }
}
