//! The scalar values that rules are matched against.

use std::cmp::Ordering;

use crate::util::json::{Text, Token};

/// A value that is neither an array nor an object.
#[derive(Clone, Copy, Debug)]
pub(super) enum Leaf<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// `None` for a string that is not valid Unicode, such as one with an unpaired surrogate.
    Text(Option<Text<'a>>),
}

impl<'a> Leaf<'a> {
    /// Returns `None` for a token that is not a scalar.
    pub(super) fn of(token: Token<'a>) -> Option<Self> {
        Some(match token {
            Token::Null => Self::Null,
            Token::Bool(value) => Self::Bool(value),
            Token::Number(written) => Self::Number(Number::read(written)),
            Token::Text(text) => Self::Text(text.text()),
            Token::ArrayStart
            | Token::ArrayEnd
            | Token::ObjectStart
            | Token::Name(_)
            | Token::ObjectEnd => return None,
        })
    }

    pub(super) fn number(self) -> Option<Number> {
        match self {
            Self::Number(number) => Some(number),
            _ => None,
        }
    }

    pub(super) fn text(self) -> Option<Text<'a>> {
        match self {
            Self::Text(text) => text,
            _ => None,
        }
    }
}

impl<'a> From<&'a str> for Leaf<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Some(text.into()))
    }
}

/// A JSON number: exact if it is an integer of up to 64 bits, otherwise the nearest float. Numbers
/// are compared by value, however they are written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Whole(i128),
    /// Never NaN, which JSON cannot express.
    Real(f64),
}

impl Number {
    /// Parses a JSON number. Patterns use the same parser, so identical text gives equal numbers.
    fn read(written: &[u8]) -> Self {
        match serde_json::from_slice(written) {
            Ok(number) => Self::of(&number),
            // The number is outside the range of `f64`.
            Err(_) if written.first() == Some(&b'-') => Self::Real(f64::NEG_INFINITY),
            Err(_) => Self::Real(f64::INFINITY),
        }
    }

    pub(super) fn of(number: &serde_json::Number) -> Self {
        let whole = number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from));
        // A number outside that range gets here only with serde_json's `arbitrary_precision`
        // feature.
        let real = || number.as_f64().or_else(|| number.to_string().parse().ok());
        whole.map_or_else(|| Self::Real(real().unwrap_or(f64::INFINITY)), Self::Whole)
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Whole(one), Self::Whole(other)) => one.cmp(other),
            // Adding 0.0 turns -0.0 into 0.0, which `total_cmp` would otherwise distinguish.
            (Self::Real(one), Self::Real(other)) => (one + 0.0).total_cmp(&(other + 0.0)),
            (Self::Whole(whole), Self::Real(real)) => whole_to_real(*whole, *real),
            (Self::Real(real), Self::Whole(whole)) => whole_to_real(*whole, *real).reverse(),
        }
    }
}

/// Compares exactly. An integral float converts to an integer, saturating far beyond 64 bits. Any
/// other float is below 2^53, where integers convert to floats without loss.
fn whole_to_real(whole: i128, real: f64) -> Ordering {
    if real.fract() == 0.0 { whole.cmp(&(real as i128)) } else { (whole as f64).total_cmp(&real) }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number {
        Number::read(text.as_bytes())
    }

    #[test]
    fn numbers_are_compared_by_value() {
        let beyond = format!("1{}", "0".repeat(400));
        for same in
            [["300", "300.0"], ["300", "3e2"], ["0", "-0.0"], ["-5", "-5e0"], ["1e400", &beyond]]
        {
            assert_eq!(number(same[0]), number(same[1]), "{same:?}");
        }
        let rising = [
            "-1e400",
            "-1e300",
            "-9223372036854775808",
            "-5.5",
            "-5",
            "-0.1",
            "0",
            "0.1",
            "5",
            "5.5",
            "9007199254740992",
            "9007199254740993",
            "18446744073709551615",
            "1e20",
            "1e300",
            &beyond,
        ]
        .map(number);
        for (i, one) in rising.iter().enumerate() {
            for (k, other) in rising.iter().enumerate() {
                assert_eq!(one.cmp(other), i.cmp(&k), "{one:?} {other:?}");
            }
        }
    }
}
