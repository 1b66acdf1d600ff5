//! Quotes words for the commands that messages suggest.

/// The word as a POSIX shell takes it.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,@+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        // A terminal is shown an escape in place of such a character, which only these quotes turn back.
        false if word.contains(|c: char| c.is_ascii_control()) => {
            let escape = |c: char| match c {
                '\\' | '\'' => format!("\\{c}"),
                _ if c.is_ascii_control() => format!("\\x{:02x}", c as u8),
                _ => c.to_string(),
            };
            format!("$'{}'", word.chars().map(escape).collect::<String>())
        }
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
