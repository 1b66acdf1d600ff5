//! Payloads that are valid JSON, but that a parsed value could not or should not hold
//! (§filtered-is-done, §any-bytes).

use super::*;

/// Extreme values for a field that no pattern names.
fn strange() -> Vec<Vec<u8>> {
    let nested = |depth: usize| ("[".repeat(depth) + &"]".repeat(depth)).into_bytes();
    let objects = |depth: usize| ("{\"n\":".repeat(depth) + "1" + &"}".repeat(depth)).into_bytes();
    vec![
        br#""cut \ud83d""#.to_vec(),
        br#""\udc00 and \ud83dA""#.to_vec(),
        br#"{"\ud83d": 1}"#.to_vec(),
        b"1e400".to_vec(),
        b"-1e400".to_vec(),
        "9".repeat(1 << 16).into_bytes(),
        b"\"\xe9t\xe9 in Latin-1\"".to_vec(),
        nested(128),
        nested(1 << 20),
        objects(1 << 18),
    ]
}

fn with(value: &[u8], before: &str, after: &str) -> Record {
    record([before.as_bytes(), value, after.as_bytes()].concat())
}

fn shown(value: &[u8]) -> String {
    String::from_utf8_lossy(&value[..value.len().min(30)]).into_owned()
}

#[test]
fn unnamed_fields_may_hold_anything() {
    let named = filter(r#"{"data": {"n": [1]}}"#);
    let deeper = filter(r#"{"data": {"in": {"n": [{"exists": false}]}}}"#);
    for value in strange() {
        let shown = shown(&value);
        let value = &value;
        assert!(named.keeps(&with(value, r#"{"n": 1, "text": "#, "}")), "{shown}");
        assert!(named.keeps(&with(value, r#"{"text": "#, r#", "n": 1}"#)), "{shown}");
        assert!(named.keeps(&with(value, r#"[{"n": 1}, {"text": "#, "}]")), "{shown}");
        assert!(!named.keeps(&with(value, r#"{"n": 2, "text": "#, "}")), "{shown}");
        assert!(deeper.keeps(&with(value, r#"{"in": {"other": "#, "}}")), "{shown}");
        // The whole payload must still be JSON.
        assert!(!named.keeps(&with(value, r#"{"n": 1, "text": "#, "")), "{shown}");
        assert!(!named.keeps(&with(value, r#"{"n": 1, "text": "#, "} {}")), "{shown}");
    }
}

#[test]
fn invalid_unicode_matches_no_string_rule() {
    for value in [&br#""cut \ud83d""#[..], br#""\udc00cut""#, b"\"cut \xff\""] {
        let record = with(value, r#"{"n": "#, "}");
        for rule in [
            r#""cut ""#,
            r#""""#,
            r#"{"prefix": ""}"#,
            r#"{"prefix": "cut"}"#,
            r#"{"suffix": "cut"}"#,
            r#"{"suffix": ""}"#,
            r#"{"equals-ignore-case": "CUT "}"#,
            r#"{"exists": false}"#,
            "null",
        ] {
            let pattern = format!("{{\"data\": {{\"n\": [{rule}]}}}}");
            assert!(!filter(&pattern).keeps(&record), "{rule} and {}", shown(value));
        }
        // It still exists, and differs from every excluded value.
        for rule in [r#"{"exists": true}"#, r#"{"anything-but": "cut "}"#] {
            let pattern = format!("{{\"data\": {{\"n\": [{rule}]}}}}");
            assert!(filter(&pattern).keeps(&record), "{rule} and {}", shown(value));
        }
    }
}

#[test]
fn numbers_are_compared_whatever_their_size() {
    let nines = "9".repeat(1000);
    rows(&[
        (
            r#"{"n": [{"numeric": [">", 5]}]}"#,
            &[r#"{"n": 1e400}"#, &format!("{{\"n\": {nines}}}")],
            &[r#"{"n": -1e400}"#, r#"{"n": 1e-400}"#, &format!("{{\"n\": -{nines}}}")],
        ),
        (r#"{"n": [{"numeric": ["<", 5]}]}"#, &[r#"{"n": -1e400}"#], &[r#"{"n": 1e400}"#]),
        (r#"{"n": [0]}"#, &[r#"{"n": 1e-400}"#, r#"{"n": 0e400}"#], &[r#"{"n": 1e400}"#]),
        (r#"{"n": [{"anything-but": 5}]}"#, &[r#"{"n": 1e400}"#], &[r#"{"n": 5}"#]),
    ]);
}

#[test]
fn named_fields_are_found_in_deeply_nested_arrays() {
    let depth = 1 << 18;
    let array = |inner: &str| "[".repeat(depth) + inner + &"]".repeat(depth);
    let red = format!("{{\"tags\": {}, \"n\": 1}}", array("\"red\""));
    let lines = array(&format!("{{\"sku\": {}, \"n\": 6}}", array("\"A\"")));
    rows(&[
        (r#"{"tags": ["red"], "n": [1]}"#, &[&red], &[]),
        (r#"{"tags": [{"exists": false}]}"#, &[], &[&red]),
        (r#"{"sku": ["A"], "n": [6]}"#, &[&lines], &[]),
        (r#"{"sku": ["A"], "n": [7]}"#, &[], &[&lines]),
    ]);
}

#[test]
fn last_duplicate_field_counts() {
    rows(&[
        (
            r#"{"a": [1]}"#,
            &[r#"{"a": 2, "a": 1}"#, r#"{"a": 2, "\u0061": 1}"#, r#"{"a": [1, 2], "a": [1]}"#],
            &[r#"{"a": 1, "a": 2}"#, r#"{"a": 1, "a": {}}"#, r#"{"a": 1, "\u0061": []}"#],
        ),
        (
            r#"{"a": {"b": [1], "c": [{"exists": false}]}}"#,
            &[r#"{"a": {"b": 2, "c": 1}, "a": {"b": 1}}"#, r#"{"a": 1, "a": {"b": 1}}"#],
            &[r#"{"a": {"b": 1}, "a": {"c": 1}}"#, r#"{"a": {"b": 1}, "a": 1}"#],
        ),
        (
            r#"{"a": [{"exists": false}]}"#,
            &[r#"{"a": 1, "a": {}}"#, r#"{"a": 1, "a": []}"#],
            &[r#"{"a": {}, "a": 1}"#],
        ),
    ]);
}
