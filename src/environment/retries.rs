//! Checks the retry settings before the SDK reads them, because it panics on any that it does not know.

use std::num::NonZeroU32;

use aws_smithy_types::retry::{RetryConfig, RetryMode};

use super::profiles;

/// One of the SDK's settings. Its variable takes precedence over the profile.
struct Setting {
    variable: &'static str,
    key: &'static str,
    values: &'static str,
}

const MODE: Setting = Setting {
    variable: "AWS_RETRY_MODE",
    key: "retry_mode",
    values: "standard, adaptive or legacy",
};
const ATTEMPTS: Setting =
    Setting { variable: "AWS_MAX_ATTEMPTS", key: "max_attempts", values: "a positive integer" };

/// The standard retries with the configured attempts, if the mode is the AWS CLI's `legacy`. The SDK reads any other
/// mode itself. An error quotes no value, to which the SDK may have appended a line with a key.
pub(super) async fn in_place_of_legacy() -> Result<Option<RetryConfig>, String> {
    let profiles = if profiles::are_repeatable() { profiles::load(None).await.ok() } else { None };
    let value = |setting: &Setting| {
        let of_profile = profiles.as_ref().and_then(|it| it.get(setting.key)).map(str::to_owned);
        let values = [std::env::var(setting.variable).ok(), of_profile];
        values.into_iter().flatten().find(|value| !value.trim().is_empty())
    };
    let invalid = |Setting { variable, key, values }: Setting| {
        let indented = profiles.as_ref().and_then(|it| profiles::indented_line(it, &[key]));
        indented.unwrap_or_else(|| format!("{variable} or the profile's {key} must be {values}"))
    };

    let attempts = value(&ATTEMPTS).map(|attempts| attempts.parse::<NonZeroU32>());
    let attempts = attempts.transpose().map_err(|_| invalid(ATTEMPTS))?;
    match value(&MODE) {
        Some(mode) if mode.trim().eq_ignore_ascii_case("legacy") => {
            let standard = RetryConfig::standard();
            let attempts = attempts.map_or(standard.max_attempts(), NonZeroU32::get);
            Ok(Some(standard.with_max_attempts(attempts)))
        }
        Some(mode) if mode.parse::<RetryMode>().is_err() => Err(invalid(MODE)),
        _ => Ok(None),
    }
}
