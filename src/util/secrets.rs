//! Keeps AWS credentials out of messages.

/// The lowercase names that precede a secret: a header, members of a credentials provider's response, and settings of a
/// profile.
const SECRETS: [&str; 6] = [
    "x-amz-security-token",
    "secretaccesskey",
    "sessiontoken",
    "aws_secret_access_key",
    "aws_security_token",
    "aws_session_token",
];

/// Redacts secrets from a message before it is logged. A service that rejects a signature echoes the request's headers,
/// and the SDK quotes a provider's response that it cannot parse. It also quotes a profile's value with the indented
/// lines that follow it.
pub(crate) fn without_tokens(text: &str) -> String {
    let is_token_char = |c: char| c.is_ascii_alphanumeric() || "+/=%-_.~".contains(c);
    let lowercase = text.to_ascii_lowercase();
    let mut kept = String::with_capacity(text.len());
    let mut from = 0;
    let next = |from: usize| {
        let end = |name: &&str| Some(from + lowercase[from..].find(*name)? + name.len());
        SECRETS.iter().filter_map(end).min()
    };
    while let Some(name_end) = next(from) {
        kept.push_str(&text[from..name_end]);
        let rest = &text[name_end..];
        let between = separator(rest);
        let value = &rest[between.len()..];
        kept.push_str(if between == "=" { ":" } else { between });
        // In the list of signed headers, the name has no value.
        let has_value = between.contains([':', '=', '>']);
        let after = if has_value { value.trim_start_matches(is_token_char) } else { value };
        kept.push_str(if after.len() < value.len() { "…" } else { "" });
        from = text.len() - after.len();
    }
    kept + &text[from..]
}

/// The start of `text`, up to a value. Quotes and tabs may be escaped, but any other escape (`\n`) belongs to what follows.
fn separator(text: &str) -> &str {
    let mut previous = ' ';
    let value = text.trim_start_matches(|c: char| {
        let is_escaped_tab = (previous, c) == ('\\', 't');
        previous = c;
        is_escaped_tab || " \t\"'\\:=>".contains(c)
    });
    text[..text.len() - value.len()].trim_end_matches('\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_secret_is_redacted() {
        for (text, expected) in [
            ("X-Amz-Security-Token=a%2Fb&X-Amz-Date=1", "X-Amz-Security-Token:…&X-Amz-Date=1"),
            (r"x-amz-security-token:a\nb", r"x-amz-security-token:…\nb"),
            ("x-amz-security-token", "x-amz-security-token"),
            (r#"{"X-Amz-Security-Token": "a"}"#, r#"{"X-Amz-Security-Token": "…"}"#),
            (
                r#"Once(Some(b"{\"SecretAccessKey\":\"a/b+c\",\"x\":1}"))"#,
                r#"Once(Some(b"{\"SecretAccessKey\":\"…\",\"x\":1}"))"#,
            ),
            (
                "<SessionToken>a==</SessionToken><Expiration>soon",
                "<SessionToken>…</SessionToken><Expiration>soon",
            ),
            ("a; aws_secret_access_key\t= b/c", "a; aws_secret_access_key\t= …"),
            (r"a\\naws_session_token\\t=\\ttoken", r"a\\naws_session_token\\t=\\t…"),
            ("set AWS_SECRET_ACCESS_KEY, or run", "set AWS_SECRET_ACCESS_KEY, or run"),
            ("ä", "ä"),
        ] {
            assert_eq!(without_tokens(text), expected);
        }
    }
}
