//! The function's settings that only some commands look at.

use std::time::Duration;

use super::Session;
use super::variables::{Lookup, TARGET_TIMEOUT};
use crate::cli::output::text::warn;
use crate::config;
use crate::subscription::ReadSettings;
use crate::subscription::transactions::TransactionSettings;
use crate::util::variables::{EnvReader, batch_item_failures};

impl Session {
    /// What `read` makes of this one variable, or `None` if it is invalid. That is reported and otherwise ignored,
    /// because the function may be of a later release.
    fn read_or_warn<T>(&self, name: &str, read: impl FnOnce(&mut EnvReader) -> T) -> Option<T> {
        let setting = Lookup::new(&self.variables).with_variable(name).read(read);
        setting.inspect_err(|error| warn(format!("ignoring {name}: {error}"))).ok()
    }

    /// The default read settings, with this one variable applied.
    pub(in crate::cli) fn setting(&self, name: &str) -> ReadSettings {
        // A filter's validity depends on the kind of stream.
        let Some(context) = self.contexts.first() else { return ReadSettings::default() };
        let read = self.read_or_warn(name, |vars| config::read_settings_of(&context.stream, vars));
        read.unwrap_or_default()
    }

    /// Whether `batchItemFailures` in the target's reply counts.
    pub(in crate::cli) fn reports_batch_item_failures(&self) -> bool {
        let name = "LEASEHOLD_REPORT_BATCH_ITEM_FAILURES";
        self.read_or_warn(name, batch_item_failures).unwrap_or(true)
    }

    /// The length of the function's tumbling windows; zero if it has none.
    pub(in crate::cli) fn window_length(&self) -> Duration {
        self.setting("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS").tumbling.length
    }

    /// Whether the function has tumbling windows.
    pub(in crate::cli) fn has_windows(&self) -> bool {
        !self.window_length().is_zero()
    }

    /// The tables that the handler may write to, if transactions are on.
    pub(in crate::cli) fn transactions(&self) -> TransactionSettings {
        TransactionSettings::of_variables(&self.variables)
    }

    /// The timeout of a program that stands in for the target function.
    pub(in crate::cli) fn program_timeout(&self) -> Option<Duration> {
        self.read_or_warn(TARGET_TIMEOUT, config::target_timeout).flatten()
    }

    /// The account that must own the on-failure bucket: the option, or else the function's setting.
    pub(in crate::cli) fn bucket_owner(&self, option: Option<String>) -> Option<String> {
        let setting = || self.variables.get("LEASEHOLD_ON_FAILURE_BUCKET_OWNER");
        option.or_else(|| Some(setting()?.trim().to_owned())).filter(|owner| !owner.is_empty())
    }
}
