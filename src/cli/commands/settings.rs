//! The function's settings that only some commands look at.

use std::time::Duration;

use crate::cli::session::Session;
use crate::cli::text::warn;
use crate::config::{Config, FunctionConfig};
use crate::subscription::ReadSettings;
use crate::subscription::transactions::TransactionSettings;

impl Session {
    /// The settings with this one variable applied, if it is set. An invalid value is reported and ignored, because the
    /// function may be of a later release.
    fn config_with(&self, name: &str) -> Option<Config> {
        let value = self.variables.get(name)?;
        // The other two variables are only there to pass validation. A filter needs the real stream name, because its
        // validity depends on the kind of stream.
        let context = self.contexts.first().filter(|_| name == "LEASEHOLD_FILTER");
        let variables = [
            (name, value.as_str()),
            ("LEASEHOLD_STREAMS", context.map_or("any", |context| context.stream.name())),
            ("LEASEHOLD_ON_FAILURE", "discard"),
        ];
        let config = Config::from_vars(variables.map(|(name, value)| (name.into(), value.into())));
        config.inspect_err(|error| warn(format!("ignoring {name}: {error}"))).ok()
    }

    /// The default read settings, with this one variable applied.
    pub(in crate::cli) fn setting(&self, name: &str) -> ReadSettings {
        let subscription = self.config_with(name).and_then(|mut config| config.subscriptions.pop());
        subscription.map(|subscription| subscription.read).unwrap_or_default()
    }

    /// Whether `batchItemFailures` in the target's reply counts.
    pub(in crate::cli) fn reports_batch_item_failures(&self) -> bool {
        let config = self.config_with("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES");
        config.is_none_or(|config| config.reports_batch_item_failures)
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
        let name = "LEASEHOLD_TARGET_TIMEOUT_MS";
        let value = self.variables.get(name)?.as_str();
        let variables =
            [(name, value), ("LEASEHOLD_STREAMS", "any"), ("LEASEHOLD_HANDLER", "lambda:any")];
        let config =
            FunctionConfig::from_vars(variables.map(|(name, value)| (name.into(), value.into())));
        config.inspect_err(|error| warn(format!("ignoring {name}: {error}"))).ok()?.target_timeout
    }

    /// The account that must own the on-failure bucket: the option, or else the function's setting.
    pub(in crate::cli) fn bucket_owner(&self, option: Option<String>) -> Option<String> {
        let setting = || self.variables.get("LEASEHOLD_ON_FAILURE_BUCKET_OWNER");
        option.or_else(|| Some(setting()?.trim().to_owned())).filter(|owner| !owner.is_empty())
    }
}
