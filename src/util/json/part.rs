//! Extracts parts of a JSON text as slices of it.

use super::{JsonReader, NotJson, RawText, Token};

/// The value of the last member called `name`, or `None` if there is none or `json` is not an
/// object. Validates all of `json`.
pub(crate) fn member<'a>(json: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, NotJson> {
    let mut reader = JsonReader::new(json);
    let mut found = None;
    if let Some(Token::ObjectStart) = reader.next()? {
        while let Some(Token::Name(other)) = reader.next()? {
            let value = reader.skip()?;
            if other.cmp(name).is_some_and(|order| order.is_eq()) {
                found = Some(value);
            }
        }
    }
    reader.finish()?;
    Ok(found)
}

/// The first member name that equals `name`, ignoring ASCII case.
pub(crate) fn name_like(json: &[u8], name: &str) -> Option<String> {
    let mut reader = JsonReader::new(json);
    let Ok(Some(Token::ObjectStart)) = reader.next() else { return None };
    while let Ok(Some(Token::Name(other))) = reader.next() {
        if let Some(text) = other.text() {
            let letters = text.chars().map(|letter| letter.to_ascii_lowercase());
            if letters.eq(name.chars().map(|letter| letter.to_ascii_lowercase())) {
                return Some(text.chars().collect());
            }
        }
        reader.skip().ok()?;
    }
    None
}

/// The elements of `json`, or `None` if it is not an array.
pub(crate) fn elements(json: &[u8]) -> Option<impl Iterator<Item = Result<&[u8], NotJson>>> {
    let mut reader = JsonReader::new(json);
    let Ok(Some(Token::ArrayStart)) = reader.next() else { return None };
    let mut is_over = false;
    let mut next = move || if reader.more()? { reader.skip().map(Some) } else { Ok(None) };
    Some(std::iter::from_fn(move || {
        if is_over {
            return None;
        }
        let element = next();
        is_over = !matches!(element, Ok(Some(_)));
        element.transpose()
    }))
}

/// The string in `json`, or `None` if it is not a string.
pub(crate) fn text(json: &[u8]) -> Option<RawText<'_>> {
    match JsonReader::new(json).next() {
        Ok(Some(Token::Text(text))) => Some(text),
        _ => None,
    }
}
