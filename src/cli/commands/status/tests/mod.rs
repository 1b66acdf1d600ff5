//! The problems of made-up statuses, and how they are drawn. `tests/process/tool/health` has real readers.

mod failed_runs;

use std::time::Duration;

use console::{measure_text_width, strip_ansi_codes};

use super::problems::{Bound, Circumstances, ProblemKind, problems};
use super::render::{Screen, render};
use super::runbook;
use crate::cli::operator::status::{
    BlockedStatus, FilterStatus, LeaseState, OwedStatus, PendingStatus, ShardStatus, StreamStatus,
};
use crate::lease::blocked::BlockedBy;
use crate::lease::notes::FailingReads;
use crate::time::Timestamp;

pub(super) fn held(number: u32) -> ShardStatus {
    ShardStatus {
        shard: format!("shardId-{number:012}"),
        state: LeaseState::Held,
        closed: false,
        owner: Some("8f14e45f-ceea-467f-a0e6-1c2b3d4e5f60/0123".to_owned()),
        owner_cpu_percent: Some(42),
        expires_in_ms: Some(8_200),
        releases_at: None,
        claimed_by: None,
        checkpoint: Some("49590338271490256608559692538361571095921575989136588898".to_owned()),
        start_at: None,
        age_ms: Some(3_700_000),
        lag_ms: Some(2_400),
        waits_for: Vec::new(),
        attempts: 0,
        parked: Vec::new(),
        hides_keys: false,
        error: None,
        blocked: None,
        lane_failure: None,
        pending: None,
        waits_until: None,
        throttled_since: None,
        failing_reads: None,
        polled: false,
        filter: None,
        window: None,
        pace: None,
        behind_ms: Some(2_400),
        read_until: None,
    }
}

pub(super) fn blocked(number: u32, cause: BlockedBy, root_error: &str) -> ShardStatus {
    let blocked = BlockedStatus {
        since: Timestamp::from_secs(86_275),
        cause,
        error: format!("the handler failed on many records: {root_error}"),
        root_error: root_error.to_owned(),
        is_at_parking_limit: false,
        first: "4".repeat(56).parse().unwrap(),
        last: "5".repeat(56).parse().unwrap(),
        records: 100,
        batch_records: None,
    };
    ShardStatus { blocked: Some(blocked), ..held(number) }
}

#[test]
fn a_blocked_shard_shows_its_cause_and_a_throttled_one_blames_no_record() {
    let cells = |cause| {
        let shards = vec![blocked(0, BlockedBy::Records, "first"), blocked(1, cause, "bad\x1b")];
        let lines = drawn(&orders(shards), 200, 24);
        let row = lines.last().unwrap();
        format!(
            "{} {}",
            row.split_whitespace().nth(1).unwrap(),
            &row[row.find("for 2m").unwrap()..]
        )
    };
    assert_eq!(
        cells(BlockedBy::Records),
        r"blocked for 2m05s by 100 records (…44444444 to …55555555); bad\u{1b}"
    );
    assert_eq!(cells(BlockedBy::Throttled), r"throttled for 2m05s; bad\u{1b}");
    assert_eq!(cells(BlockedBy::Unreachable), r"unreachable for 2m05s; bad\u{1b}");
}

#[test]
fn the_table_fits_and_each_error_is_shown_once() {
    let long = "invalid attribute ".repeat(8);
    let stream = orders(vec![
        blocked(0, BlockedBy::Records, "KeyError: 'amount'"),
        blocked(1, BlockedBy::Records, "KeyError: 'amount'"),
        blocked(2, BlockedBy::Records, "TypeError: no number"),
        ShardStatus { state: LeaseState::Invalid, error: Some(long.clone()), ..held(3) },
    ]);
    for columns in [80, 120, usize::MAX] {
        let text = drawn(&stream, columns, usize::MAX).join("\n");
        let table = text.lines().skip_while(|line| !line.starts_with("SHARD")).take(5);
        assert!(table.map(measure_text_width).max().unwrap() <= columns, "{text}");
        assert_eq!(text.matches("for 2m05s by 100 ").count(), 3, "{text}");
        for error in ["KeyError: 'amount'", "TypeError: no number", long.trim()] {
            assert_eq!(text.matches(error).count(), 1, "{text}");
        }
    }
}

#[test]
fn instances_have_different_owners_on_a_narrow_screen() {
    for (ids, labels) in [
        (["run/00aaaaaa", "run/00bbbbbb"], ["run/aaaaaa", "run/bbbbbb"]),
        (["first/1", "second/2"], ["first", "second"]),
        (["host/00aaaaaa", "host/00bbbbbb"], ["host/aaaaaa", "host/bbbbbb"]),
        (
            ["orders-reader-7d9f8b6c5-x2x4z/1", "orders-reader-7d9f8b6c5-k8m2p/2"],
            ["…7d9f8b6c5-x2x4z", "…7d9f8b6c5-k8m2p"],
        ),
        (
            ["ip-10-0-1-23.ec2.internal/1", "ip-10-0-1-24.ec2.internal/2"],
            ["ip-10-0-1-23", "ip-10-0-1-24"],
        ),
        (
            ["ä-orders-consumer-1", "ö-orders-consumer-1"],
            ["ä-orders-consumer-1", "ö-orders-consumer-1"],
        ),
    ] {
        let shard = |n: u32| ShardStatus { owner: Some(ids[n as usize % 2].to_owned()), ..held(n) };
        let lines = drawn(&orders((0..4).map(shard).collect()), 80, 24);
        let shown = lines[4..].iter().map(|line| line.split_whitespace().nth(2).unwrap());
        assert_eq!(Vec::from_iter(shown), labels.repeat(2));
    }
}

fn defaults() -> Circumstances {
    Circumstances { max_lag: Duration::from_secs(900), ..Circumstances::default() }
}

fn drawn(stream: &StreamStatus, columns: usize, lines: usize) -> Vec<String> {
    drawn_with(stream, &defaults(), columns, lines)
}

fn drawn_with(
    stream: &StreamStatus,
    known: &Circumstances,
    columns: usize,
    lines: usize,
) -> Vec<String> {
    let screen = Screen {
        columns,
        lines,
        all: false,
        hides_blockage_errors: known.hides_blockage_errors,
        shows_aggregates: false,
        reader: None,
        problems: &problems(stream, known),
    };
    render(stream, screen).iter().map(|line| strip_ansi_codes(line).into_owned()).collect()
}

/// The kinds of the problems that fail a probe.
fn kinds(stream: &StreamStatus, known: &Circumstances) -> Vec<ProblemKind> {
    super::lasting(&problems(stream, known)).map(|problem| problem.kind).collect()
}

/// The lines of all problems.
fn messages(stream: &StreamStatus, known: &Circumstances) -> String {
    let lines = problems(stream, known).into_iter().flat_map(|problem| problem.lines);
    Vec::from_iter(lines).join("\n")
}

fn orders(shards: Vec<ShardStatus>) -> StreamStatus {
    let stream = "orders".to_owned();
    let at = Timestamp::from_secs(86_400);
    StreamStatus {
        stream,
        namespace: None,
        at,
        opened_at: Some(at),
        paused: false,
        editing: false,
        unparking: false,
        row_deleted: false,
        consumption: None,
        disabled: None,
        backfill: None,
        incomplete_since: None,
        backfill_error: None,
        gap_at: None,
        owed: None,
        stored: None,
        stored_earlier: Vec::new(),
        shards,
    }
}

#[test]
fn without_a_destination_the_redrive_is_given_the_skipped_file() {
    let since = Some(Timestamp::default());
    let owed = Some(OwedStatus { records: 1, since, exact: true, ..Default::default() });
    let stream = StreamStatus { owed, ..orders(vec![held(0)]) };
    let alert =
        |lacks_destination| messages(&stream, &Circumstances { lacks_destination, ..defaults() });
    assert!(alert(true).contains("give the skipped file in `leasehold redrive --from FILE`\n"));
    assert!(alert(false).contains("`leasehold redrive`, and give a skipped file in --from\n"));
}

#[test]
fn a_pending_call_is_visible_on_a_small_screen() {
    let mut shards: Vec<_> = (0..100).map(held).collect();
    let since = Timestamp::from_secs(86_275);
    shards[70].pending = Some(PendingStatus { since, first: None, records: 0 });
    let lines = drawn(&orders(shards), 80, 8);
    let expected = "\
1 shard with a PENDING call: see `leasehold inspect 70`
See \"A call that hangs\" in docs/repairs.md

SHARD  STATE    OWNER     LEASE      AGE    LAG        NOTE
70     pending  8f14e45f  ■■■■· 8s   1h01m  ■···· 2s   no progress for 2m05s";
    assert_eq!(lines[2..7].join("\n"), expected);
}

#[test]
fn handler_error_has_a_line_of_its_own() {
    let stream = orders(vec![blocked(3, BlockedBy::Records, "KeyError: 'amount'")]);
    assert_eq!(
        messages(&stream, &Circumstances { is_one_of_several: true, ..defaults() }),
        "1 shard BLOCKED: see `leasehold --stream orders inspect 3`\n\
         Shard 3: KeyError: 'amount'\n\
         If a record is malformed, see \"A poison record blocks a shard\" in docs/operations.md\n\
         If the records are valid, fix the handler or its database: see \"The handler is broken or its database is down\" in docs/operations.md"
    );
}

#[test]
fn a_small_screen_shows_trouble_first_and_no_control_characters() {
    let mut shards: Vec<_> = (0..1_000).map(held).collect();
    let error = Some("bad\x1b[2J".to_owned());
    shards[700] = ShardStatus {
        state: LeaseState::Failed,
        owner: None,
        expires_in_ms: None,
        error,
        ..held(700)
    };
    shards[900].lag_ms = Some(7_200_000);
    let stream = orders(shards);
    let expected = "\
orders  max lag 2h00m  max CPU 42%  1970-01-02T00:00:00Z
1000 shards: 1 failed, 999 held by 1 run
1 shard FAILED: correct the cause, and the next run continues
Shard 700: bad\\u{1b}[2J
See \"Runs fail or do not start\" in docs/operations.md

SHARD  STATE   OWNER     LEASE      CHECKPOINT  AGE    LAG
700    failed  -         -          …36588898   1h01m  ■···· 2s
900    held    8f14e45f  ■■■■· 8s   …36588898   1h01m  ■■■■· 2h00m
0      held    8f14e45f  ■■■■· 8s   …36588898   1h01m  ■···· 2s
… and 997 more";
    assert_eq!(drawn(&stream, 80, 11).join("\n"), expected);
    assert!(drawn(&stream, 80, 0).concat().contains("and 1000 more"));

    for columns in [30, 40, 60] {
        let lines = drawn(&stream, columns, 11);
        let visible = console::truncate_str(&lines[8], columns, "…");
        assert!(visible.contains("2h00m"), "{columns}: {visible}");
    }
}

/// A shard that has been blocked for so many `seconds`.
fn blocked_for(seconds: i64, number: u32, cause: BlockedBy) -> ShardStatus {
    let mut shard = blocked(number, cause, &format!("error {number}"));
    shard.blocked.as_mut().unwrap().since = Timestamp::from_secs(86_400 - seconds);
    shard
}

#[test]
fn blockage_is_a_problem_after_a_minute_unless_records_may_be_given_up_unseen() {
    use BlockedBy::{Destination, FinalCall, Records, Table, Throttled, Unreachable};
    for (cause, gives_up_unseen, seconds, is_problem) in [
        (Records, false, 59, false),
        (Records, false, 60, true),
        (Unreachable, false, 59, false),
        (Throttled, false, 59, false),
        (Throttled, false, 60, true),
        (Records, true, 0, true),
        (Unreachable, true, 59, false),
        (Unreachable, true, 60, true),
        (Destination, true, 59, false),
        (Table, true, 59, false),
        (FinalCall, true, 59, false),
        (Throttled, true, 59, false),
        (Throttled, true, 60, true),
    ] {
        // A run that ends meanwhile fails.
        let error = Some("the run failed".to_owned());
        let stream = orders(vec![ShardStatus { error, ..blocked_for(seconds, 0, cause) }]);
        let known = Circumstances { gives_up_unseen, ..defaults() };
        let expected = Vec::from_iter(is_problem.then_some(ProblemKind::Blocked));
        assert_eq!(kinds(&stream, &known), expected, "{cause:?}, {gives_up_unseen}, {seconds} s");
        assert!(messages(&stream, &known).starts_with("1 shard BLOCKED"));
    }
}

#[test]
fn lasting_blockage_is_named_before_a_new_one() {
    let shards =
        [(5, 0), (90, 1)].map(|(age, number)| blocked_for(age, number, BlockedBy::Records));
    let stream = orders(shards.into());
    assert_eq!(kinds(&stream, &defaults()), [ProblemKind::Blocked]);
    let text = drawn(&stream, 200, 24).join("\n");
    assert!(
        text.contains("2 shards BLOCKED: see `leasehold inspect 1`\nShard 1: error 1"),
        "{text}"
    );
    assert_eq!(["error 0", "error 1"].map(|error| text.matches(error).count()), [1, 1], "{text}");
}

#[test]
fn blockage_that_fails_the_probe_at_once_is_named_before_an_outage() {
    let outage = blocked_for(5, 0, BlockedBy::Unreachable);
    let stream = orders(vec![outage, blocked_for(5, 1, BlockedBy::Records)]);
    let message = messages(&stream, &Circumstances { gives_up_unseen: true, ..defaults() });
    assert!(message.starts_with("2 shards BLOCKED: see `leasehold inspect 1`"), "{message}");
}

#[test]
fn text_for_monitoring_hides_only_the_errors_of_blockages() {
    let failed = |number, error: &str| ShardStatus { error: Some(error.into()), ..held(number) };
    let stream = orders(vec![
        blocked(0, BlockedBy::Records, "payload 0"),
        blocked(1, BlockedBy::Unreachable, "payload 1"),
        ShardStatus { lane_failure: blocked(2, BlockedBy::Table, "payload 2").blocked, ..held(2) },
        ShardStatus {
            blocked: blocked(3, BlockedBy::Records, "payload 3").blocked,
            ..failed(3, "payload 3")
        },
        failed(4, "GetRecords is denied"),
    ]);
    let known = Circumstances { hides_blockage_errors: true, ..defaults() };
    // A narrow screen repeats the errors that it cuts off.
    for columns in [80, usize::MAX] {
        let plain = drawn(&stream, columns, usize::MAX).join("\n");
        assert!((0..4).all(|number| plain.contains(&format!("payload {number}"))), "{plain}");
        let text = drawn_with(&stream, &known, columns, usize::MAX).join("\n");
        assert!(!text.contains("payload") && text.contains("GetRecords is denied"), "{text}");
    }
}

#[test]
fn interrupted_edit_is_named_before_a_deleted_row() {
    let deleted = StreamStatus { paused: true, row_deleted: true, ..orders(vec![held(0)]) };
    assert!(messages(&deleted, &defaults()).ends_with(runbook::DELETED_ROWS));
    let message = messages(&StreamStatus { editing: true, ..deleted }, &defaults());
    assert!(message.contains("a reset or an import, or by redrive --replay"), "{message}");
}

/// A handler that fails now and then never has a lasting blockage.
#[test]
fn new_blockage_hides_no_lag() {
    let shard = ShardStatus { behind_ms: Some(900_001), ..blocked_for(5, 0, BlockedBy::Records) };
    assert_eq!(kinds(&orders(vec![shard]), &defaults()), [ProblemKind::Lag]);
}

#[test]
fn failing_reads_are_a_problem_after_a_minute_but_throttled_ones_are_not() {
    let ago = |seconds: i64| Timestamp::from_secs(86_400 - seconds);
    for (seconds, expected) in [(59, &[][..]), (60, &[ProblemKind::Failed])] {
        let reads = FailingReads { since: ago(seconds), error: "no reply".to_owned() };
        let stream = orders(vec![ShardStatus { failing_reads: Some(reads), ..held(0) }]);
        assert_eq!(kinds(&stream, &defaults()), expected);
        assert_eq!(drawn(&stream, 200, 24).concat().matches("no reply").count(), 1);
    }
    let throttled = ShardStatus { throttled_since: Some(ago(600)), ..held(0) };
    assert_eq!(kinds(&orders(vec![throttled]), &defaults()), []);
}

#[test]
fn state_in_json_is_that_of_the_table() {
    let pending = Some(PendingStatus { since: Timestamp::default(), first: None, records: 0 });
    let stream = orders(vec![
        held(0),
        blocked(1, BlockedBy::Records, "error"),
        blocked(2, BlockedBy::Throttled, "error"),
        blocked(3, BlockedBy::Unreachable, "error"),
        ShardStatus { lane_failure: blocked(4, BlockedBy::Table, "error").blocked, ..held(4) },
        ShardStatus { pending, ..held(5) },
    ]);
    let expected = ["held", "blocked", "throttled", "unreachable", "blocked", "pending"];
    let json = serde_json::to_value(&stream).unwrap();
    let shards = json["shards"].as_array().unwrap();
    assert_eq!(Vec::from_iter(shards.iter().map(|shard| &shard["state"])), expected);
    let lines = drawn(&stream, 200, 24);
    let rows = lines[lines.len() - 6..].iter();
    assert_eq!(Vec::from_iter(rows.map(|row| row.split_whitespace().nth(1).unwrap())), expected);
}

#[test]
fn problems_name_their_sections_of_the_manual() {
    let of_shard = |shard| messages(&orders(vec![shard]), &defaults());
    let with = |known| messages(&orders(vec![held(0)]), &known);
    let behind = |state| ShardStatus { behind_ms: Some(900_001), state, ..held(0) };
    for (message, section) in [
        (of_shard(blocked(0, BlockedBy::Throttled, "error")), runbook::BROKEN_HANDLER),
        (of_shard(blocked(0, BlockedBy::Unreachable, "error")), runbook::BROKEN_HANDLER),
        (of_shard(blocked(0, BlockedBy::Destination, "error")), runbook::BLOCKED_SHARD),
        (of_shard(behind(LeaseState::Held)), runbook::FALLING_BEHIND),
        (of_shard(behind(LeaseState::Free)), runbook::FAILING_RUNS),
        (with(Circumstances { parked_keys: 1, ..defaults() }), runbook::DEAD_LETTERS),
        (with(Circumstances { refusal: Some("why".into()), ..defaults() }), runbook::FAILING_RUNS),
    ] {
        assert!(message.ends_with(section), "{message}");
    }
}

#[test]
fn lag_is_a_problem_above_the_limit_unless_another_explains_it() {
    let behind = |ms, shard| orders(vec![ShardStatus { behind_ms: Some(ms), ..shard }]);
    assert_eq!(kinds(&behind(900_000, held(0)), &defaults()), []);
    assert_eq!(kinds(&behind(900_001, held(0)), &defaults()), [ProblemKind::Lag]);

    let stuck = behind(900_001, blocked(0, BlockedBy::Records, "KeyError"));
    assert_eq!(kinds(&stuck, &defaults()), [ProblemKind::Blocked]);
    let paused = StreamStatus { paused: true, ..behind(900_001, held(0)) };
    assert_eq!(kinds(&paused, &defaults()), [ProblemKind::Paused]);
}

#[test]
fn completed_read_is_behind_only_if_the_reader_goes_further() {
    let end = Timestamp::from_secs(1_000);
    let shard = ShardStatus { behind_ms: Some(3_600_000), read_until: Some(end), ..held(0) };
    let stream = orders(vec![shard]);
    for (bound, is_behind) in [
        (Bound::Unknown, false),
        (Bound::At(end), false),
        (Bound::At(end + Duration::from_secs(1)), true),
        (Bound::None, true),
    ] {
        let found = kinds(&stream, &Circumstances { bound, ..defaults() });
        assert_eq!(found == [ProblemKind::Lag], is_behind, "{bound:?}");
    }
}

#[test]
fn filter_line_sums_only_unfinished_shards() {
    let shard = |number, state, matched, dropped, period_ms| {
        let filter = Some(FilterStatus { matched, dropped, period_ms });
        ShardStatus { state, filter, ..held(number) }
    };
    let stream = orders(vec![
        shard(0, LeaseState::Finished, 7, 7, 9_000_000),
        shard(1, LeaseState::Held, 0, 1_000, 720_000),
        shard(2, LeaseState::Free, 0, 234, 60_000),
    ]);
    let expected = "the filter matched 0 of 1,234 records in 12m00s: if it is wrong, pause before you correct it \
                    (see \"EverythingFilteredAlarm\" in docs/alarms.md)";
    assert_eq!(drawn(&stream, 80, 24)[2], expected);
}

/// The killed command's last call could write an old value after the repeat has written a newer one.
#[test]
fn killed_redrive_is_repeated_only_after_a_wait_unless_transactions_are_on() {
    let paused = || StreamStatus { paused: true, ..orders(vec![held(0)]) };
    let unparking = StreamStatus { unparking: true, ..paused() };
    let editing = StreamStatus { editing: true, ..paused() };
    for stream in [unparking, editing] {
        let text =
            |has_transactions| messages(&stream, &Circumstances { has_transactions, ..defaults() });
        assert!(text(false).contains("\"A killed redrive\" in docs/repairs.md"), "{}", text(false));
        assert!(text(true).ends_with("run it again"), "{}", text(true));
        assert!(!text(true).contains("killed redrive"), "{}", text(true));
    }
}
