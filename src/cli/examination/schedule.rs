//! A stack's schedule, which only `set` knows, because it is not among the function's variables. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use super::scope::SCHEDULE_STATE;
use crate::cli::operator::stack::Parameters;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Stands for the interval of a `cron` that leaves days out. It exceeds every age limit.
const MONTH: Duration = Duration::from_hours(31 * 24);

pub(in crate::cli) struct Schedule {
    pub(in crate::cli) is_enabled: bool,
    /// A `rate(…)` or a `cron(…)`.
    expression: String,
}

impl Schedule {
    pub(in crate::cli) fn from_parameters(parameters: &Parameters) -> Self {
        Self {
            is_enabled: parameters.get(SCHEDULE_STATE).is_none_or(|state| state != "DISABLED"),
            expression: parameters.get("Schedule").cloned().unwrap_or_default(),
        }
    }

    /// Whether [`Self::longest_interval`] is the real interval, and not only a bound.
    pub(super) fn is_rate(&self) -> bool {
        self.expression.starts_with("rate(")
    }

    /// The most time that can pass between two ticks. `None` if the expression is hidden or malformed.
    pub(super) fn longest_interval(&self) -> Option<Duration> {
        let (kind, fields) = self.expression.strip_suffix(')')?.split_once('(')?;
        match (kind, &Vec::from_iter(fields.split_whitespace())[..]) {
            ("rate", [number, unit]) => {
                let units = [("minute", MINUTE), ("hour", HOUR), ("day", DAY)];
                let (_, unit) = units.into_iter().find(|(name, _)| unit.starts_with(name))?;
                unit.checked_mul(number.parse().ok()?)
            }
            ("cron", [minutes, hours, days @ ..]) => {
                let is_daily = days.iter().all(|field| matches!(*field, "*" | "?"));
                if is_daily { longest_daily_interval(minutes, hours) } else { Some(MONTH) }
            }
            _ => None,
        }
    }
}

fn longest_daily_interval(minutes: &str, hours: &str) -> Option<Duration> {
    let minutes = values_of(minutes, 60)?;
    let mut ticks = Vec::new();
    for hour in values_of(hours, 24)? {
        ticks.extend(minutes.iter().map(|minute| HOUR * hour + MINUTE * *minute));
    }
    ticks.push(*ticks.first()? + DAY);
    ticks.windows(2).map(|pair| pair[1] - pair[0]).max()
}

/// The values below `count` that a field of a `cron` selects, such as `0,30`, `22-2` or `5/15`.
fn values_of(field: &str, count: u32) -> Option<BTreeSet<u32>> {
    let number = |text: &str| text.parse().ok().filter(|number| *number < count);
    let mut values = BTreeSet::new();
    for entry in field.split(',') {
        let (range, step) = entry.split_once('/').unwrap_or((entry, "1"));
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (number(first)?, number(last)?),
            None if range == "*" => (0, count - 1),
            None if entry.contains('/') => (number(range)?, count - 1),
            None => (number(range)?, number(range)?),
        };
        let last = if last < first { last + count } else { last };
        let step = step.parse().ok().filter(|step| *step > 0)?;
        values.extend((first..=last).step_by(step).map(|value| value % count));
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_interval_follows_the_expression() {
        for (expression, minutes) in [
            ("rate(1 minute)", Some(1)),
            ("rate(2 hours)", Some(120)),
            ("rate(1 day)", Some(1_440)),
            ("cron(* * * * ? *)", Some(1)),
            ("cron(5/15 * * * ? *)", Some(15)),
            ("cron(0,10,30 * * * ? *)", Some(30)),
            ("cron(0 2 * * ? *)", Some(1_440)),
            ("cron(0/15 2-3 * * ? *)", Some(1_335)),
            ("cron(0 22-2 * * ? *)", Some(1_200)),
            ("cron(0 */6 * * ? *)", Some(360)),
            ("cron(* * ? * MON-FRI *)", Some(31 * 1_440)),
            ("cron(0/0 * * * ? *)", None),
            ("cron(60 * * * ? *)", None),
            ("rate(99999999999 days)", None),
            ("****", None),
        ] {
            let schedule = Schedule { is_enabled: true, expression: expression.to_owned() };
            assert_eq!(schedule.longest_interval(), minutes.map(|it| MINUTE * it), "{expression}");
        }
    }
}
