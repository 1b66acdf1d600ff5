//! An operator who follows a section from top to bottom, and stops where a command refuses or a dry run objects.

use super::page::{Section, command_in};
use super::site::Site;
use crate::tool::fixture::{ANY_CODE, Finished};

/// How both the refusal and the warning of `reset` say that records have expired.
pub(super) const EXPIRED: &str = "reaches back to";

/// Types the section's commands, agrees to their questions, and calls `delete` with each line that has the words
/// `deletion`.
///
/// # Errors
/// The standard error of the command at which the operator stopped.
pub(super) async fn follow(
    site: &Site,
    section: &Section,
    deletion: &str,
    delete: impl AsyncFn(&str),
) -> Result<(), String> {
    section.assert_says(deletion);
    for line in section.lines() {
        if line.contains(deletion) {
            delete(line).await;
        }
        let Some(command) = command_in(line).or_else(|| command_of_step(line)) else { continue };
        let Finished { code, stdout: plan, stderr: notices, .. } =
            site.agreeing(&command, ANY_CODE).await;

        // Inside a chain, the next command starts before anybody has read a warning.
        let is_read = is_dry_run(&command) && !line.ends_with("&&");
        let advises_apply = plan.lines().last().is_some_and(|last| last.contains("add --apply"));
        let objects = notices.contains(EXPIRED) || !advises_apply;
        if code != Some(0) || (is_read && objects) {
            return Err(notices);
        }
    }
    Ok(())
}

/// The command of a step such as "7. Run `resume`."
fn command_of_step(line: &str) -> Option<String> {
    let rest = line.trim_start_matches(char::is_numeric).strip_prefix(". Run `")?;
    Some(rest.split_once('`')?.0.to_owned())
}

fn is_dry_run(command: &str) -> bool {
    let has_dry_run = command.starts_with("reset") || command.starts_with("backfill");
    has_dry_run && !command.contains("--apply")
}
