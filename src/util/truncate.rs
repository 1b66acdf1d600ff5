//! Limits on the length of messages.
//!
//! Text from a service, a handler or a row can have any length, but CloudWatch Logs accepts events of 256 KiB, and
//! Lambda errors of about the same size.

/// The size limit of one error message from a service or a handler.
pub(crate) const ONE_ERROR: usize = 2 * 1024;

/// The size limit of an error with several causes.
pub(crate) const WHOLE_ERROR: usize = 24 * 1024;

/// The size limit of a name.
pub(crate) const ONE_NAME: usize = 256;

/// Truncates `text` to at most `limit` bytes, and notes its original length. It removes the middle, because the root
/// cause is at the end.
pub(crate) fn cut(text: impl Into<String>, limit: usize) -> String {
    let text = text.into();
    if text.len() <= limit {
        return text;
    }
    let mark = format!(" [… of {} bytes …] ", text.len());
    let kept = limit.saturating_sub(mark.len());
    let head = text.floor_char_boundary(kept - kept / 4);
    let tail = text.ceil_char_boundary(text.len() - kept / 4);
    format!("{}{mark}{}", &text[..head], &text[tail..])
}

/// Joins the first `limit` of the `names`, and counts the others, as in "a, b, and 3 more".
pub(crate) fn cut_list(mut names: Vec<String>, limit: usize, separator: &str) -> String {
    if names.len() > limit {
        let more = names.split_off(limit).len();
        names.push(format!("and {more} more"));
    }
    names.join(separator)
}

/// Whether [`cut`] has truncated `text`.
pub(crate) fn is_cut(text: &str) -> bool {
    text.contains(" bytes …] ")
}

/// The size of `text` when it is escaped in a JSON string.
#[cfg(any(test, feature = "lambda"))]
pub(crate) fn in_json(text: &str) -> usize {
    let len = |c: char| match c {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        c if c < ' ' => 6,
        c => c.len_utf8(),
    };
    text.chars().map(len).sum()
}

/// Truncates `text` so that it takes at most `limit` bytes in a JSON string.
#[cfg(any(test, feature = "lambda"))]
pub(crate) fn cut_in_json(text: String, limit: usize) -> String {
    let mut text = cut(text, limit);
    // An escape turns one byte into at most six, so a few rounds are enough.
    while in_json(&text) > limit {
        let over = in_json(&text) - limit;
        let len = text.len();
        text = cut(text, len.saturating_sub((over / 6).max(64)));
        if text.len() >= len {
            break;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn short_text_is_unchanged() {
        assert_eq!(cut("ä", 2), "ä");
        assert_eq!(cut("", 0), "");
    }

    #[test]
    fn long_text_keeps_both_ends_and_its_length() {
        let text = format!("first {} last", "x".repeat(10_000_000));
        let shortened = cut(text, ONE_ERROR);
        assert!(shortened.starts_with("first ") && shortened.ends_with(" last"), "{shortened}");
        assert!(shortened.contains("10000011 bytes"), "{shortened}");
    }

    proptest! {
        #[test]
        fn truncated_text_fits_the_limit(text in ".{0,300}", limit in 40_usize..200) {
            let shortened = cut(text.as_str(), limit);
            prop_assert!(shortened.len() <= limit, "{}: {shortened}", shortened.len());
            prop_assert!(text.len() > limit || shortened == text);
        }

        #[test]
        fn the_json_size_matches_serde(text in any::<String>()) {
            prop_assert_eq!(in_json(&text) + 2, serde_json::to_string(&text).unwrap().len());
        }

        #[test]
        fn truncated_text_fits_the_limit_in_json(
            text in "[\"\\\\\u{1}a-zä]{0,600}", limit in 100_usize..400,
        ) {
            let shortened = cut_in_json(text, limit);
            prop_assert!(in_json(&shortened) <= limit, "{}: {shortened}", in_json(&shortened));
        }
    }
}
