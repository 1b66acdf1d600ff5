//! Compares a handler function's timeout with the reader's, and with `LEASEHOLD_TARGET_TIMEOUT_MS`. Pure.

use std::time::Duration;

/// The default and the maximum of the stack's `Timeout`.
const DEFAULT_TIMEOUT: Duration = crate::time::SCHEDULED;
const MAX_TIMEOUT: Duration = Duration::from_secs(1_800);

const MIN_HANDLER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Timeouts {
    /// Known only with `--function`.
    pub(crate) reader: Option<Duration>,
    /// `None` if it could not be read.
    pub(crate) handler: Option<Duration>,
    /// `LEASEHOLD_TARGET_TIMEOUT_MS`
    pub(crate) setting: Option<Duration>,
}

const SETTING: &str = "TargetTimeoutMs";

pub(crate) struct TimeoutProblem {
    /// What is wrong, and what to change.
    pub(crate) text: String,
    /// The stack's parameters that mend it, with their values. Empty if only a change of the handler can.
    pub(crate) remedy: Vec<(&'static str, String)>,
}

impl Timeouts {
    /// The change to make next. A call starts only if the setting's time is left (§call-fits-the-run), so a setting
    /// that is too long must be neither advised nor approved.
    pub(crate) fn problem(&self) -> Option<TimeoutProblem> {
        let limit = self.reader.unwrap_or(DEFAULT_TIMEOUT) / 2;
        let half = match self.reader {
            Some(reader) => format!("half of the reader's {} s", reader.as_secs()),
            None => format!(
                "half of the reader's Timeout ({} s by default; --function reads the real one)",
                DEFAULT_TIMEOUT.as_secs()
            ),
        };
        let Some(timeout) = self.handler else {
            let setting = self.setting?;
            let problem = if setting >= limit {
                format!(
                    "not under {half}, so records may wait: lower it together with the handler's timeout"
                )
            } else if setting < MIN_HANDLER_TIMEOUT {
                "less than any function's timeout: set it to the handler's, in milliseconds"
                    .to_owned()
            } else {
                return None;
            };
            let text = format!(
                "LEASEHOLD_TARGET_TIMEOUT_MS (the stack's TargetTimeoutMs) is {} ms, which is {problem}",
                setting.as_millis()
            );
            return Some(TimeoutProblem { text, remedy: vec![(SETTING, "MS".to_owned())] });
        };
        let handler = timeout.as_secs();
        let fitting_setting = (SETTING, timeout.as_millis().to_string());
        if timeout >= limit {
            let can_raise = timeout < MAX_TIMEOUT / 2;
            let advice = match can_raise {
                true => "lower it, or raise the stack's Timeout".to_owned(),
                false => format!(
                    "lower it, because the stack's Timeout cannot exceed {} s",
                    MAX_TIMEOUT.as_secs()
                ),
            };
            let text = format!(
                "the handler's timeout is {handler} s, but must be under {half}: {advice}, and then repeat this command"
            );
            // `set` would refuse a longer run whose setting is still too low for the handler.
            let longest_run = ("Timeout", MAX_TIMEOUT.as_secs().to_string());
            let remedy = if can_raise { vec![longest_run, fitting_setting] } else { Vec::new() };
            return Some(TimeoutProblem { text, remedy });
        }

        // A deployment is refused without the setting, and the tool's own calls need none.
        let problem = match self.setting? {
            setting if setting >= limit => {
                format!(
                    "{} ms, which is not under {half}, so records may wait",
                    setting.as_millis()
                )
            }
            setting if setting >= timeout => return None,
            setting => {
                format!(
                    "only {} ms, so a call can outlast its run, and without transactions overwrite newer results",
                    setting.as_millis()
                )
            }
        };
        let text = format!(
            "the handler's timeout is {handler} s, but LEASEHOLD_TARGET_TIMEOUT_MS is {problem}: set it to {} (the \
             stack's TargetTimeoutMs)",
            timeout.as_millis()
        );
        Some(TimeoutProblem { text, remedy: vec![fitting_setting] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(reader: Option<u64>, handler: u64) -> String {
        found(reader, handler).text
    }

    fn found(reader: Option<u64>, handler: u64) -> TimeoutProblem {
        let reader = reader.map(Duration::from_secs);
        let setting = Some(Duration::from_secs(1));
        Timeouts { reader, handler: Some(Duration::from_secs(handler)), setting }.problem().unwrap()
    }

    #[test]
    fn higher_timeout_is_advised_only_if_it_can_suffice() {
        assert!(problem(Some(900), 899).contains("raise the stack's Timeout"));
        assert!(!problem(Some(900), 900).contains("raise"));
    }

    #[test]
    fn remedy_leaves_no_problem() {
        let setting = |millis: &str| (SETTING, millis.to_owned());
        assert_eq!(found(Some(900), 30).remedy, [setting("30000")]);
        assert_eq!(
            found(Some(900), 899).remedy,
            [("Timeout", "1800".to_owned()), setting("899000")]
        );
        assert!(found(Some(900), 900).remedy.is_empty());

        let handler = Some(Duration::from_secs(899));
        assert!(
            Timeouts { reader: Some(MAX_TIMEOUT), handler, setting: handler }.problem().is_none()
        );
    }

    #[test]
    fn unknown_reader_is_said_to_have_the_default_timeout() {
        assert!(problem(None, 450).contains("900 s by default; --function reads the real one"));
        assert!(problem(None, 449).contains("set it to 449000"));
    }
}
