//! The variables for tumbling windows.

#[cfg(test)]
use super::reference::{Preset, SettingDoc, number};
use crate::subscription::ReadSettings;
use crate::subscription::tumbling::TUMBLING_WINDOW;
use crate::util::variables::EnvReader;

pub(super) fn read(vars: &mut EnvReader, read: &mut ReadSettings) {
    let length = &mut read.tumbling.length;
    vars.read_into(length, TUMBLING_WINDOW.name, |text| TUMBLING_WINDOW.time(text));
}

#[cfg(test)]
pub(super) const DOCS: &[SettingDoc] = &[number(
    &TUMBLING_WINDOW,
    Preset::Is("0"),
    "The length of a [tumbling window](guides/windows.md), within which the handler passes a state from one call to \
     the next. With 0, windows are off.",
)];
