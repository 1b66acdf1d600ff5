//! The bounds of numeric settings, shared by the builders and the environment.

mod error;

pub use error::ConfigError;

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// A setting's unit.
#[derive(Clone, Copy, Debug)]
enum Unit {
    Of(&'static str),
    Milliseconds,
    Seconds,
}

/// A setting that is a number, and its bounds.
#[derive(Debug)]
pub(crate) struct Limit {
    /// Its name in the environment, without the prefix.
    pub(crate) name: &'static str,
    /// The builder method that sets it.
    pub(crate) builder: &'static str,
    unit: Unit,
    range: RangeInclusive<u64>,
}

impl Limit {
    /// A number of `things`.
    pub(crate) const fn count(
        name: &'static str,
        builder: &'static str,
        things: &'static str,
        range: RangeInclusive<u64>,
    ) -> Self {
        Self { name, builder, unit: Unit::Of(things), range }
    }

    /// A time, in the environment in milliseconds.
    pub(crate) const fn millis(
        name: &'static str,
        builder: &'static str,
        range: RangeInclusive<u64>,
    ) -> Self {
        Self { name, builder, unit: Unit::Milliseconds, range }
    }

    /// A time, in the environment in seconds.
    pub(crate) const fn seconds(
        name: &'static str,
        builder: &'static str,
        range: RangeInclusive<u64>,
    ) -> Self {
        Self { name, builder, unit: Unit::Seconds, range }
    }

    /// Parses a number. Its bounds are checked later, with the other settings.
    pub(crate) fn number<N: FromStr>(&self, text: &str) -> Result<N, String> {
        text.parse().map_err(|_| self.allowed())
    }

    /// Parses a duration.
    pub(crate) fn time(&self, text: &str) -> Result<Duration, String> {
        self.number(text).map(|number| self.as_time(number))
    }

    /// Parses a value for which -1 means no limit.
    pub(crate) fn unless_minus_one<T>(
        &self,
        text: &str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        if text == "-1" {
            return Ok(None);
        }
        read(text).map(Some).map_err(|allowed| allowed.replacen("give ", "give -1, or ", 1))
    }

    /// Returns the violation if the number is out of bounds.
    pub(crate) fn check(&self, number: impl TryInto<u64>) -> Option<InvalidSetting> {
        let fits = number.try_into().is_ok_and(|number| self.range.contains(&number));
        (!fits).then(|| self.invalid())
    }

    /// Returns the violation if the duration is out of bounds.
    pub(crate) fn check_time(&self, time: Duration) -> Option<InvalidSetting> {
        let bounds = self.as_time(*self.range.start())..=self.as_time(*self.range.end());
        (!bounds.contains(&time)).then(|| self.invalid())
    }

    /// The longest time that is allowed.
    #[cfg(test)]
    pub(crate) fn longest(&self) -> Duration {
        self.as_time(*self.range.end())
    }

    fn as_time(&self, number: u64) -> Duration {
        match self.unit {
            Unit::Seconds => Duration::from_secs(number),
            Unit::Milliseconds | Unit::Of(_) => Duration::from_millis(number),
        }
    }

    fn invalid(&self) -> InvalidSetting {
        InvalidSetting { name: self.name, builder: self.builder, allowed: self.allowed() }
    }

    fn allowed(&self) -> String {
        format!("give a whole number of {}", self.bounds())
    }

    /// Its unit and range, in words.
    pub(crate) fn bounds(&self) -> String {
        let unit = match self.unit {
            Unit::Of(things) => things,
            Unit::Milliseconds => "milliseconds",
            Unit::Seconds => "seconds",
        };
        format!("{unit} from {} to {}", self.range.start(), self.range.end())
    }
}

/// An invalid setting, with a description of the allowed values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidSetting {
    /// Its name in the environment, without the prefix.
    pub(crate) name: &'static str,
    /// The builder method that sets it.
    pub(crate) builder: &'static str,
    pub(crate) allowed: String,
}

impl fmt::Display for InvalidSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.builder, self.allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_the_bounds_of_its_unit() {
        let window = Limit::seconds("WINDOW", "Subscription::window", 0..=300);
        assert_eq!(window.time("300"), Ok(Duration::from_secs(300)));
        assert_eq!(window.check_time(Duration::from_secs(300)), None);
        let invalid = window.check_time(Duration::from_millis(300_001)).unwrap();
        let expected = "Subscription::window: give a whole number of seconds from 0 to 300";
        assert_eq!(invalid.to_string(), expected);
        assert!(window.check_time(Duration::MAX).is_some());
    }

    #[test]
    fn minus_one_is_no_limit() {
        let tries = Limit::count("TRIES", "Subscription::tries", "tries", 0..=10);
        let read = |text| tries.unless_minus_one(text, |text| tries.number::<u32>(text));
        assert_eq!((read("-1"), read("7")), (Ok(None), Ok(Some(7))));
        let allowed = read("-2").unwrap_err();
        assert_eq!(allowed, "give -1, or a whole number of tries from 0 to 10");
    }
}
