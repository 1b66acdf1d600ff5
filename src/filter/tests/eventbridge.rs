//! EventBridge's additions to the syntax, warnings, and unreadable payloads (§filtered-is-done).

use super::*;

#[test]
fn a_dotted_name_and_nested_objects_match_each_other() {
    let same: &[&str] = &[
        r#"{"a": {"b": {"c": 1, "d": 2}}}"#,
        r#"{"a.b.c": 1, "x": 0, "a.b.d": 2}"#,
        r#"{"a.b": {"c": 1}, "a": {"b.d": 2}}"#,
        r#"{"a": {"b": {"c": 1}}, "a\u002eb.d": [3, 2]}"#,
        r#"{"a": [{"b.c": 0}, {"b.c": 1, "b.d": 2}]}"#,
        r#"{"a.b": [{"c": 0}, {"c": 1}], "a.b.d": 2}"#,
        r#"{"a.b.c": 0, "a.b.c": 1, "a.b.d": 2}"#,
    ];
    let other: &[&str] = &[
        r#"{"a.b.c": 1}"#,
        r#"{"a.b.c": 1, "a.b.d.e": 2}"#,
        r#"{"a.b.c": 1, "a..b.d": 2}"#,
        r#"{"a": [{"b.c": 1}, {"b.d": 2}]}"#,
        r#"{"a.b.c": 1, "a.b.c": 0, "a.b.d": 2}"#,
        r#"{"a.b.c": 1, "a.b.d": 2} trailing"#,
    ];
    rows(&[
        (r#"{"a": {"b": {"c": [1], "d": [2]}}}"#, same, other),
        (r#"{"a.b.c": [1], "a.b.d": [2]}"#, same, other),
        (r#"{"a.b": {"c": [1]}, "a": {"b.d": [2]}}"#, same, other),
        (
            r#"{"a.b": [{"exists": false}]}"#,
            &["{}", r#"{"a.b.c": 1}"#, r#"{"a.b": {}}"#],
            &[r#"{"a.b": 1}"#, r#"{"a": {"b": 1}}"#, r#"{"a.b": 1, "a": [{"c": 1}]}"#],
        ),
        (r#"{"a": [1], "a.b": [2]}"#, &[r#"{"a": 1, "a.b": 2}"#], &[r#"{"a.b": 2}"#]),
        (r#"{".": [1]}"#, &[r#"{".": 1}"#], &[r#"{"": 1}"#]),
    ]);
    assert_eq!(filter(r#"{"data.a.b": [1]}"#), filter(r#"{"data": {"a": {"b": [1]}}}"#));
}

#[test]
fn wildcards_networks_and_nested_rules_match_as_in_eventbridge() {
    let cases = [
        (
            json!({"wildcard": "dir/*.png"}),
            json!(["dir/.png", "dir/a/\n.png"]),
            json!(["dir/a.PNG", 1]),
        ),
        (json!({"wildcard": "ab*ba"}), json!(["abba"]), json!(["aba"])),
        (json!({"wildcard": "ab*a*ab"}), json!(["abaab"]), json!(["abab"])),
        (json!({"wildcard": "*a*b*"}), json!(["ab", "bab"]), json!(["ba"])),
        (json!({"wildcard": "a?"}), json!(["a?"]), json!(["ab", "a??"])),
        (json!({"wildcard": r"\**\\"}), json!([r"*x\"]), json!([r"x\", "*x"])),
        (
            json!({"cidr": "10.0.0.7/24"}),
            json!(["10.0.0.255"]),
            json!(["10.0.1.0", "::1", "10.0.0", 10]),
        ),
        (
            json!({"cidr": "2001:db8::/32"}),
            json!(["2001:DB8::1"]),
            json!(["2001:db9::", "10.0.0.1"]),
        ),
        (
            json!({"prefix": {"equals-ignore-case": "Él"}}),
            json!(["éLan", "ÉL"]),
            json!(["é", "xél"]),
        ),
        (
            json!({"suffix": {"equals-ignore-case": ".Png"}}),
            json!(["\".PNG"]),
            json!(["png", ".pngx"]),
        ),
        (json!({"anything-but": {"prefix": "us-"}}), json!(["eu-1", 5, null]), json!(["us-1"])),
        (json!({"anything-but": {"suffix": [".a", ".b"]}}), json!(["x.c"]), json!(["x.a", "x.b"])),
        (json!({"anything-but": {"wildcard": "*/lib/*"}}), json!(["/bin/x"]), json!(["/lib/x"])),
        (json!({"anything-but": {"equals-ignore-case": ["On"]}}), json!(["off"]), json!(["oN"])),
    ];
    for (rule, kept, skipped) in cases {
        let filter = filter(&json!({"data": {"x": [rule]}}).to_string());
        for (values, expected) in [(kept, true), (skipped, false)] {
            for value in values.as_array().unwrap() {
                let record = record(json!({"x": value}).to_string());
                assert_eq!(filter.keeps(&record), expected, "{rule} on {value}");
            }
        }
        assert!(!filter.keeps(&record("{}")), "{rule} on a missing field");
    }
}

/// A matcher that backtracks, or rereads a dotted member for each element, would not finish.
#[test]
fn matching_time_is_linear_in_the_payload() {
    let wildcard =
        filter(&json!({"data": {"x": [{"wildcard": "*a".repeat(200) + "*b*"}]}}).to_string());
    assert!(!wildcard.keeps(&record(json!({"x": "a".repeat(1 << 20)}).to_string())));
    let payload = json!({"a.b": vec![0; 50_000], "a": vec![json!({"c": 1}); 50_000]});
    assert!(!filter(r#"{"data.a": {"b": [1], "c": [1]}}"#).keeps(&record(payload.to_string())));
}

#[test]
fn a_filter_beyond_the_limits_is_refused() {
    let nested = |levels| json!({"data": {vec!["a"; levels].join("."): [1]}}).to_string();
    assert!(Filter::parse(&nested(127)).is_ok());
    for (text, problem) in [
        (nested(128), "more than 128 levels"),
        (nested(100_000), "more than 128 levels"),
        (nested(200_000), "larger than 256 KiB"),
    ] {
        let error = Filter::parse(&text).unwrap_err().to_string();
        assert!(error.contains(problem), "{error:.200}");
    }
}

#[test]
fn a_pattern_that_can_never_match_has_a_warning() {
    let [warning] = &filter(r#"{"eventName": ["INSERT"]}"#).warnings()[..] else { panic!() };
    assert!(warning.contains(r#"is always "aws:kinesis:record""#), "{warning}");
    assert!(warning.contains(r#"{"data": {"eventName": […]}}"#), "{warning}");
    for (pattern, warnings) in [
        (r#"{"eventSource": ["aws:dynamodb"], "eventVersion": [1.0]}"#, 2),
        (r#"{"eventName": ["INSERT"], "$or": [{"data.a": [1]}, {"data.b": [1]}]}"#, 1),
        (r#"{"partitionKey": [1], "sequenceNumber": [{"numeric": [">", 1]}]}"#, 2),
        (r#"{"approximateArrivalTimestamp": [{"prefix": "2026"}]}"#, 1),
        (r#"{"eventName": ["INSERT", {"prefix": "aws:"}], "partitionKey": [1, "1"]}"#, 0),
        (r#"{"approximateArrivalTimestamp": [{"numeric": [">", 1]}], "partitionKey": [null]}"#, 0),
        (r#"{"data": {"eventName": ["INSERT"]}}"#, 0),
    ] {
        assert_eq!(filter(pattern).warnings().len(), warnings, "{pattern}");
    }
}

#[test]
fn a_payload_that_is_not_one_json_value_is_unreadable() {
    let on_data = filter(r#"{"data": {"n": [1]}}"#);
    let other_key = filter(r#"{"partitionKey": ["other"], "data": {"n": [1]}}"#);
    let or_key = filter(r#"{"$or": [{"data": {"n": [1]}}, {"partitionKey": ["key-1"]}]}"#);
    let undecided: [&[u8]; 9] = [
        b"\x1f\x8b\x08\0",
        b"\x78\x9c\xab\x56",
        b"\x78\x01\xab\x56",
        b"{\"n\": 1}\n{\"n\": 1}\n",
        b"{\"n\": 1, \"x\": NaN}",
        b" [ { \"n\": 1 }, ",
        b"{\"n\": 1",
        b"{'n': 1}",
        b"\xef\xbb\xbf{\"n\": NaN}",
    ];
    let dropped: [&[u8]; 9] = [
        b"text",
        b"",
        b"[INFO] {\"n\": 1}",
        b"{user} left",
        b"x^2",
        b"x \xe9gale 2",
        b"HK caf\xe9",
        b"\x08\x1d\x12\x01\xff",
        b"\x0a\x02ab",
    ];
    for payload in undecided.into_iter().chain(dropped) {
        let verdict = on_data.verdict(&record(payload));
        assert_eq!(
            matches!(verdict, Verdict::Undecided(_)),
            undecided.contains(&payload),
            "{payload:?}"
        );
        assert_eq!(verdict == Verdict::Unreadable, dropped.contains(&payload), "{payload:?}");
        assert_eq!(other_key.verdict(&record(payload)), Verdict::NotMatched);
        assert_eq!(or_key.verdict(&record(payload)), Verdict::Matched);
    }
    assert_eq!(on_data.verdict(&record(r#"{"n": 2}"#)), Verdict::NotMatched);
    assert_eq!(on_data.verdict(&record(r#"{"n": 1}"#)), Verdict::Matched);
}
