//! The one parser for times that people type, in settings and in the tool's options.

use std::ops::Range;
use std::str::FromStr;

use jiff::SpanRelativeTo;
use jiff::civil::Time;
use jiff::fmt::friendly::SpanParser;
use jiff::fmt::temporal::Pieces;

use super::{EPOCH, Timestamp};

/// The numbers that count as epoch seconds: 10 digits, or the years 2001 to 2286. Milliseconds have 13 digits. Any
/// other number is more likely a mistake than a time.
const EPOCH_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

/// The error for text that is not a time. Its message says what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct InvalidTime(TimeError);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum TimeError {
    #[error("give {0}a time (RFC 3339, such as 2026-01-31T12:00:00Z)")]
    Unrecognized(&'static str),
    #[error(
        "the time zone is missing: write {0} for UTC, or replace the Z with an offset such as +02:00"
    )]
    NoZone(Timestamp),
    #[error(
        "a relative time would move with each start: give a fixed time, such as 2026-01-31T12:00:00Z"
    )]
    Relative,
}

impl InvalidTime {
    /// Names the keywords that are also accepted, such as `"latest or "`, if the text did not resemble a time.
    pub(crate) fn or_keywords(self, keywords: &'static str) -> Self {
        match self.0 {
            TimeError::Unrecognized(_) => Self(TimeError::Unrecognized(keywords)),
            _ => self,
        }
    }
}

impl FromStr for Timestamp {
    type Err = InvalidTime;

    /// Parses a fixed time: RFC 3339 or ISO 8601 with an offset, `Z` or `UTC`, or epoch seconds or milliseconds. A time
    /// without a zone is refused, because it would depend on the machine.
    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        let text = text.trim();
        if let Some(time) = epoch(text) {
            return Ok(time);
        }
        match calendar(text) {
            Some((local, Some(offset_ms))) => Ok(local.shifted(-offset_ms)),
            Some((local, None)) => Err(InvalidTime(TimeError::NoZone(local))),
            None if millis_ago(text).is_some() => Err(InvalidTime(TimeError::Relative)),
            None => Err(InvalidTime(TimeError::Unrecognized(""))),
        }
    }
}

/// Parses an age: `2h ago`, `-2h`, `10m` or `now`.
pub(crate) fn parse_age(text: &str) -> Option<std::time::Duration> {
    millis_ago(text.trim()).map(|millis| std::time::Duration::from_millis(millis.unsigned_abs()))
}

fn epoch(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: i64 = whole.parse().ok()?;
    if EPOCH_SECONDS.contains(&number) {
        return Some(
            Timestamp::from_secs(number).shifted(format!("{fraction:0<3.3}").parse().ok()?),
        );
    }
    EPOCH_SECONDS.contains(&(number / 1_000)).then_some(Timestamp::from_millis(number))
}

/// The date and time as if they were in UTC, and the offset in milliseconds if the text has one.
fn calendar(text: &str) -> Option<(Timestamp, Option<i64>)> {
    let text = text.to_ascii_uppercase();
    let zoneless = ["UTC", "GMT"].into_iter().find_map(|name| text.strip_suffix(name));
    // `git log` and `date` put a space before the offset.
    let joined = zoneless.unwrap_or(&text).trim_end().replace(" +", "+").replace(" -", "-");
    let pieces = Pieces::parse(&joined).ok()?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    let local = Timestamp::from_millis(local.duration_since(EPOCH).as_millis().try_into().ok()?);
    let offset_ms = pieces.to_numeric_offset().map(|offset| i64::from(offset.seconds()) * 1_000);
    Some((local, offset_ms.or(zoneless.map(|_| 0))))
}

fn millis_ago(text: &str) -> Option<i64> {
    if text.eq_ignore_ascii_case("now") {
        return Some(0);
    }
    // `+2h` means the future, and `10:00:00` a time of day, although both are valid spans.
    if text.starts_with('+') || text.contains(':') {
        return None;
    }
    let span = SpanParser::new().parse_span(text).ok()?.abs();
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::position::Position;

    const TEN: Timestamp = Timestamp::from_secs(1_796_119_200);

    fn message(text: &str) -> String {
        text.parse::<Timestamp>().unwrap_err().to_string()
    }

    #[test]
    fn common_time_formats_are_parsed() {
        for text in [
            "2026-12-01T10:00:00Z",
            "2026-12-01 10:00:00+00:00",
            "2026-12-01 10:00:00 UTC",
            "2026-12-01T10:00:00+0000",
            "2026-12-01t10:00z",
            "2026-12-01 12:00:00 +0200",
            " 2026-12-01T05:00:00.000-05:00\n",
            "1796119200",
            "1796119200.0",
            "1796119200000",
        ] {
            assert_eq!(text.parse(), Ok(TEN), "{text}");
            assert_eq!(text.parse(), Ok(Position::AtTimestamp(TEN)), "{text}");
        }
        assert_eq!("1796119200.1239".parse(), Ok(TEN.shifted(123)));
        for text in ["9999-12-31T23:59:59Z", "1970-01-01T00:00:00.5Z"] {
            assert_eq!(text.parse::<Timestamp>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_time_without_a_zone_is_refused_with_its_correction() {
        for text in ["2026-12-01 10:00", "2026-12-01T10:00:00"] {
            assert!(
                message(text).contains("zone is missing: write 2026-12-01T10:00:00Z"),
                "{text}"
            );
        }
        assert!(message("2026-12-01").contains("write 2026-12-01T00:00:00Z"));
    }

    #[test]
    fn other_text_is_refused() {
        for text in
            ["", "0", "2026", "179611920000", "yesterday", "+2h", "10:00:00", "2026-02-30T00:00Z"]
        {
            assert!(message(text).starts_with("give a time (RFC 3339"), "{text}");
        }
        let error = "first".parse::<Position>().unwrap_err().to_string();
        assert!(error.starts_with("give latest, trim_horizon or a time"), "{error}");
    }

    #[test]
    fn positions_accept_the_names_of_other_tools() {
        for text in ["TRIM_HORIZON", "trim-horizon", " earliest "] {
            assert_eq!(text.parse(), Ok(Position::TrimHorizon), "{text}");
        }
        assert_eq!("Latest".parse(), Ok(Position::Latest));
    }

    #[cfg(feature = "cli")]
    #[test]
    fn only_the_tool_takes_a_relative_time() {
        let ages =
            [("2h ago", 7_200), ("-2h", 7_200), ("10m", 600), ("1 day ago", 86_400), ("now", 0)];
        for (text, seconds) in ages {
            assert_eq!(parse_age(text).map(|age| age.as_secs()), Some(seconds), "{text}");
            assert!(message(text).contains("would move with each start"), "{text}");
        }
        assert_eq!(parse_age("1796119200"), None);
        assert_eq!(parse_age("1 month ago"), None);
    }
}
