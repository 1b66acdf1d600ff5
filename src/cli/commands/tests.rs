//! What each command needs before it runs.

use super::*;
use crate::cli::session::variables::{HANDLER, ON_FAILURE, TARGET_TIMEOUT};
use crate::cli::session::{TableNeed, TableStream};

/// Each command on the lease table, with every option that changes its needs.
const LINES: [&str; 26] = [
    "status",
    "inspect 0",
    "skip 0",
    "skip 0 --output file",
    "pause",
    "resume",
    "resume --force",
    "reset --to latest",
    "positions",
    "release 0",
    "release 0 --force",
    "release 0 --force --grace 1",
    "parked",
    "parked --release key",
    "redrive",
    "redrive --apply --handler count",
    "redrive -- cat",
    "redrive --from -",
    "redrive --from - -- cat",
    "redrive --from - --edit -- cat",
    "redrive --from - --apply -- cat",
    "backfill",
    "import --from kcl",
    "clean",
    "check",
    "check --handler count --on-failure discard",
];

fn parse(line: &str) -> StreamCommand {
    let words = ["leasehold"].into_iter().chain(line.split(' '));
    match Arguments::try_parse_from(words).unwrap().command {
        Command::Stream(command) => command,
        other => panic!("{other:?} has no lease table"),
    }
}

fn lines_where(has_property: impl Fn(Needs<'_>) -> bool) -> Vec<&'static str> {
    LINES.into_iter().filter(|line| has_property(parse(line).needs())).collect()
}

#[test]
fn every_command_on_the_lease_table_is_listed() {
    let tool = StreamCommand::augment_subcommands(clap::Command::new("leasehold"));
    let mut listed = LINES.map(|line| line.split(' ').next().unwrap()).to_vec();
    listed.dedup();
    assert_eq!(listed, Vec::from_iter(tool.get_subcommands().map(clap::Command::get_name)));
}

#[test]
fn a_backfill_excludes_moves_resumes_and_redrives() {
    let excluded = lines_where(|it| it.conflicts_with_backfill);
    assert_eq!(
        excluded,
        [
            "resume",
            "reset --to latest",
            "redrive --apply --handler count",
            "redrive --from - --apply -- cat",
            "import --from kcl"
        ]
    );
}

#[test]
fn only_reports_change_nothing() {
    let reports = lines_where(|it| !it.changes_something);
    assert_eq!(
        reports,
        [
            "status",
            "inspect 0",
            "positions",
            "parked",
            "check",
            "check --handler count --on-failure discard"
        ]
    );
}

#[test]
fn repairs_may_follow_a_pause() {
    let repairs = lines_where(|it| it.may_follow_pause);
    assert_eq!(
        repairs,
        [
            "reset --to latest",
            "parked --release key",
            "redrive --apply --handler count",
            "redrive --from - --apply -- cat"
        ]
    );
}

#[test]
fn only_a_file_for_a_program_may_lack_a_lease_table() {
    let never = lines_where(|it| matches!(it.lease_table, TableNeed::None));
    let sometimes = lines_where(|it| matches!(it.lease_table, TableNeed::ForTransactions));
    assert_eq!(never, ["redrive --from - -- cat"]);
    assert_eq!(sometimes, ["redrive --from - --edit -- cat", "redrive --from - --apply -- cat"]);
}

#[test]
fn the_handler_option_reaches_the_session() {
    let replacing = lines_where(|it| it.handler == Some("count"));
    assert_eq!(
        replacing,
        ["redrive --apply --handler count", "check --handler count --on-failure discard"]
    );
}

#[test]
fn a_setting_must_be_valid_only_where_it_is_used() {
    let using = |settings: &[&str]| lines_where(|it| it.valid_settings == settings);
    assert_eq!(using(&[HANDLER]), ["skip 0 --output file"]);
    assert_eq!(using(&[HANDLER, ON_FAILURE]), ["skip 0"]);
    assert_eq!(
        using(&[HANDLER, TARGET_TIMEOUT]),
        [
            "redrive --from -",
            "redrive --from - -- cat",
            "redrive --from - --edit -- cat",
            "redrive --from - --apply -- cat",
            "backfill",
            "check --handler count --on-failure discard"
        ]
    );
    assert_eq!(
        using(&[HANDLER, TARGET_TIMEOUT, ON_FAILURE]),
        ["redrive", "redrive --apply --handler count", "redrive -- cat", "check"]
    );
    assert_eq!(using(&[]).len(), 14);
}

#[test]
fn most_commands_stay_on_the_previous_stream_of_a_table() {
    let refused = lines_where(|it| matches!(it.table_stream, TableStream::Refused("import")));
    let latest = lines_where(|it| matches!(it.table_stream, TableStream::Latest));
    let until_drained =
        lines_where(|it| matches!(it.table_stream, TableStream::PreviousUntilDrained));
    assert_eq!(refused, ["import --from kcl"]);
    assert_eq!(latest, ["backfill", "check", "check --handler count --on-failure discard"]);
    assert_eq!(until_drained, ["reset --to latest"]);
}
