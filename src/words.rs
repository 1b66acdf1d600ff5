//! Texts of a bounded length.
//!
//! What others say, a service, a handler or a row, may be as long as it likes. What is told of it has its
//! limits: CloudWatch Logs takes events of 256 KiB, and Lambda an error of about as much.

/// The most bytes of what a service or a handler says of one failure, wherever it is told.
pub(crate) const ONE_ERROR: usize = 2 * 1024;

/// The most bytes of an error that has several causes.
pub(crate) const WHOLE_ERROR: usize = 24 * 1024;

/// The most bytes of a name.
pub(crate) const ONE_NAME: usize = 256;

/// A text of at most so many bytes. Where something is left out, it says how much: the end is kept
/// too, as the innermost cause stands there.
pub(crate) fn cut(text: impl Into<String>, most: usize) -> String {
    let text = text.into();
    if text.len() <= most {
        return text;
    }
    let mark = format!(" [… of {} bytes …] ", text.len());
    let kept = most.saturating_sub(mark.len());
    let head = text.floor_char_boundary(kept - kept / 4);
    let tail = text.ceil_char_boundary(text.len() - kept / 4);
    format!("{}{mark}{}", &text[..head], &text[tail..])
}

/// How many bytes a text takes as a part of JSON.
#[cfg(any(test, feature = "lambda"))]
pub(crate) fn in_json(text: &str) -> usize {
    let len = |c: char| match c {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        c if c < ' ' => 6,
        c => c.len_utf8(),
    };
    text.chars().map(len).sum()
}

/// A text that takes at most so many bytes as a part of JSON.
#[cfg(any(test, feature = "lambda"))]
pub(crate) fn cut_in_json(text: String, most: usize) -> String {
    let mut text = cut(text, most);
    // An escape is six bytes for one at most: each round comes closer, and few are needed.
    while in_json(&text) > most {
        let over = in_json(&text) - most;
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
    fn a_short_text_stays_as_it_is() {
        assert_eq!(cut("ä", 2), "ä");
        assert_eq!(cut("", 0), "");
    }

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end_and_says_how_long_it_was() {
        let text = format!("first {} last", "x".repeat(10_000_000));
        let shortened = cut(text, ONE_ERROR);
        assert!(shortened.starts_with("first ") && shortened.ends_with(" last"), "{shortened}");
        assert!(shortened.contains("10000011 bytes"), "{shortened}");
    }

    proptest! {
        #[test]
        fn a_text_is_never_longer_than_it_may_be(text in ".{0,300}", most in 40_usize..200) {
            let shortened = cut(text.as_str(), most);
            prop_assert!(shortened.len() <= most, "{}: {shortened}", shortened.len());
            prop_assert!(text.len() > most || shortened == text);
        }

        #[test]
        fn in_json_counts_what_is_written(text in any::<String>()) {
            prop_assert_eq!(in_json(&text) + 2, serde_json::to_string(&text).unwrap().len());
        }

        #[test]
        fn a_text_is_never_longer_in_json_than_it_may_be(
            text in "[\"\\\\\u{1}a-zä]{0,600}", most in 100_usize..400,
        ) {
            let shortened = cut_in_json(text, most);
            prop_assert!(in_json(&shortened) <= most, "{}: {shortened}", in_json(&shortened));
        }
    }
}
