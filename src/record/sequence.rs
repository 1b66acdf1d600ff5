//! Sequence numbers: decimal strings of up to 129 digits (§numbers-are-text).

use std::cmp::Ordering;
use std::fmt;

use arrayvec::ArrayString;

/// The most digits that the Kinesis API documents for a sequence number.
const MAX_DIGITS: usize = 129;

/// The digits of the numbers that Kinesis hands out today.
const USUAL_DIGITS: usize = 56;

/// The sequence number of a record in its shard.
///
/// Sequence numbers have up to 129 digits and fit no integer type. They are stored as text without leading zeros, and
/// compared by length, then digit by digit.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SequenceNumber(Digits);

/// A number is inline whenever it fits, which saves an allocation for each record.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Digits {
    Inline(ArrayString<USUAL_DIGITS>),
    Boxed(Box<str>),
}

/// The error for a string that is not a sequence number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a sequence number (1 to {MAX_DIGITS} decimal digits)")]
pub struct NotASequenceNumber(String);

impl SequenceNumber {
    /// Parses a sequence number.
    ///
    /// # Errors
    /// If `text` is not 1 to 129 decimal digits.
    pub fn parse(text: &str) -> Result<Self, NotASequenceNumber> {
        if !is_decimal(text) {
            return Err(NotASequenceNumber(text.chars().take(MAX_DIGITS + 1).collect()));
        }
        let significant = text.trim_start_matches('0');
        Ok(Self::from_digits(if significant.is_empty() { "0" } else { significant }))
    }

    fn from_digits(digits: &str) -> Self {
        Self(
            ArrayString::from(digits).map_or_else(|_| Digits::Boxed(digits.into()), Digits::Inline),
        )
    }

    /// The number in decimal digits.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Digits::Inline(digits) => digits,
            Digits::Boxed(digits) => digits,
        }
    }

    /// The number that is one less, unless this is 0.
    pub(crate) fn preceding(&self) -> Option<Self> {
        let significant = self.as_str().trim_end_matches('0');
        let (head, digit) = significant.split_at(significant.len().checked_sub(1)?);
        let nines = "9".repeat(self.as_str().len() - significant.len());
        Self::parse(&format!("{head}{}{nines}", digit.parse::<u8>().ok()? - 1)).ok()
    }
}

/// Whether `text` is 1 to [`MAX_DIGITS`] decimal digits. This runs for every record, so it has no
/// early exit and can be vectorised.
fn is_decimal(text: &str) -> bool {
    let digits = text.bytes().fold(true, |digits, byte| digits & byte.is_ascii_digit());
    digits && (1..=MAX_DIGITS).contains(&text.len())
}

impl TryFrom<String> for SequenceNumber {
    type Error = NotASequenceNumber;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text)
    }
}

impl From<u64> for SequenceNumber {
    fn from(number: u64) -> Self {
        Self::from_digits(&number.to_string())
    }
}

impl Ord for SequenceNumber {
    fn cmp(&self, other: &Self) -> Ordering {
        let ours = self.as_str();
        let theirs = other.as_str();
        ours.len().cmp(&theirs.len()).then_with(|| ours.cmp(theirs))
    }
}

impl PartialOrd for SequenceNumber {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for SequenceNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for SequenceNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for SequenceNumber {
    type Err = NotASequenceNumber;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

impl serde::Serialize for SequenceNumber {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sequence(text: &str) -> SequenceNumber {
        SequenceNumber::parse(text).unwrap()
    }

    /// §numbers-are-text
    #[test]
    fn compares_by_length_then_text() {
        assert!(sequence("9") < sequence("10"));
        assert!(sequence(&"9".repeat(128)) < sequence(&format!("1{}", "0".repeat(128))));
        assert_eq!(sequence("007"), sequence("7"));
        assert_eq!(sequence("000").as_str(), "0");
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in ["", " 1", "-1", "1.0", "LATEST", "SHARD_END", "٣", &"1".repeat(130)] {
            assert!(SequenceNumber::parse(text).is_err(), "{text:?}");
            assert!(SequenceNumber::try_from(text.to_owned()).is_err(), "{text:?}");
        }
    }

    #[test]
    fn numbers_of_every_length_keep_their_digits_and_order() {
        for length in 1..MAX_DIGITS {
            let nines = "9".repeat(length);
            let next = format!("1{}", "0".repeat(length));
            assert_eq!(sequence(&nines).as_str(), nines);
            assert!(sequence(&nines) < sequence(&next));
            assert_eq!(sequence(&next).preceding(), Some(sequence(&nines)));
            assert_eq!(SequenceNumber::try_from(format!("0{nines}")), Ok(sequence(&nines)));
        }
    }

    proptest! {
        #[test]
        fn orders_as_numbers_do(a: u64, b: u64) {
            prop_assert_eq!(sequence(&a.to_string()).cmp(&sequence(&b.to_string())), a.cmp(&b));
        }
    }
}
