//! The variables for enhanced fan-out.

#[cfg(test)]
use super::reference::{Preset, SettingDoc, text};
use crate::subscription::ReadSettings;
use crate::util::variables::EnvReader;

/// [`ReadSettings::check`] validates the value.
pub(super) fn read(vars: &mut EnvReader, read: &mut ReadSettings) {
    read.pages.fan_out.consumer = vars.optional("CONSUMER", |text| Ok(text.to_owned()));
}

#[cfg(test)]
pub(super) const DOCS: &[SettingDoc] = &[text(
    "CONSUMER",
    "a consumer's name, or one consumer ARN per stream, separated by commas",
    Preset::Unset,
    "Makes the reader use [enhanced fan-out](guides/capacity.md#enhanced-fan-out) instead of polling. The consumer \
     must already be registered.",
)];
