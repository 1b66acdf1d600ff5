//! `redrive` and `backfill` invoke a deployed reader whose handler is compiled in (§tool-call-only-handles).
//!
//! The scenarios mostly wait, so those of one kind run side by side in one test.

mod backfill;
mod events;
mod lambda;
mod limits;
mod other_functions;
mod program;
mod questions;
mod results;
mod runbook;
mod stack;
mod unfinished_calls;

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// The arguments of the first command that `text` suggests, among those that contain `part`.
#[track_caller]
fn suggested(text: &str, part: &str) -> String {
    let mut commands =
        text.split('`').filter_map(|it| it.strip_prefix("leasehold --function reader "));
    let command = commands.find(|command| command.contains(part));
    command.unwrap_or_else(|| panic!("no command with {part:?} in:\n{text}")).to_owned()
}
