//! `tail` on a source that is slow to return records, fails for a while, or differs from Kinesis.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::commands::tail::tail;
use crate::cli::commands::{Arguments, Command};
use crate::cli::operator::{Exit, ToolError};
use crate::source::SourceErrorKind;
use crate::source::testing::TestSource;

thread_local! {
    pub(super) static NOTES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

const SECOND: Duration = Duration::from_secs(1);
const ALL: &str = "--since trim_horizon --no-follow";

/// The payloads that `tail` prints with these arguments.
async fn letters(source: &TestSource, line: &str) -> Result<String, ToolError> {
    let words = ["leasehold", "tail"].into_iter().chain(line.split_whitespace());
    let Command::Tail(options) = Arguments::parse_from(words).command else { panic!() };
    let name = TestSource::name();
    let mut output = Vec::new();
    let tailing = tail(Arc::new(source.clone()), &name, &options, &*source.clock, &mut output);
    timeout(3_600 * SECOND, tailing).await.expect("tail ends")?;
    Ok(String::from_utf8(output).unwrap().lines().filter_map(|line| line.chars().last()).collect())
}

/// §distrust-one-reply
#[seeded::test]
async fn one_empty_page_is_not_the_end() {
    for lag in [Some(0), None] {
        let source = TestSource::kinesis();
        source.start_with_empty_pages(1, lag);
        source.put("abc");
        assert_eq!(letters(&source, ALL).await.unwrap(), "abc", "{lag:?}");
        sleep(60 * SECOND).await;
        let until = "--since trim_horizon --until 1800000030";
        assert_eq!(letters(&source, until).await.unwrap(), "abc", "{lag:?}");
    }
}

#[seeded::test]
async fn many_empty_pages_are_noted_and_read_through() {
    let source = TestSource::kinesis();
    source.start_with_empty_pages(40, Some(60_000));
    source.put("abc");
    let early = async {
        sleep(5 * SECOND).await;
        NOTES.take()
    };
    let (letters, notes) = tokio::join!(letters(&source, ALL), early);
    assert_eq!(letters.unwrap(), "abc");
    assert!(notes.len() == 1 && notes[0].contains("5 empty pages, 36m"), "{notes:?}");
}

#[seeded::test]
async fn a_follower_says_what_it_waits_for_and_outlasts_it() {
    use SourceErrorKind::{Throttled, Unavailable};
    for (failure, reason) in [(Throttled, "read quota"), (Unavailable, "waiting for Kinesis")] {
        let source = TestSource::kinesis();
        let outage = async {
            source.put("a");
            sleep(10 * SECOND).await;
            assert_eq!(NOTES.take(), [""; 0], "an idle shard needs no note");
            source.fail(Some(failure));
            source.put("b");
            sleep(10 * SECOND).await;
            let notes = NOTES.take();
            assert!(notes.len() == 1 && notes[0].contains(reason), "{notes:?}");
            // Long enough for the iterator to expire.
            sleep(600 * SECOND).await;
            assert!((15..=20).contains(&NOTES.take().len()));
            source.fail(None);
            source.put("c");
        };
        let (letters, ()) = tokio::join!(letters(&source, "--limit 3"), outage);
        assert_eq!(letters.unwrap(), "abc");
    }
}

#[seeded::test]
async fn a_read_with_an_end_gives_up_on_an_unreachable_service() {
    for (fails_after, ends_within) in [(0, 20..25), (2, 120..130)] {
        let source = TestSource::kinesis();
        let began = Instant::now();
        source.start_with_empty_pages(40, Some(60_000));
        let outage = async {
            if fails_after > 0 {
                sleep(fails_after * SECOND).await;
            }
            source.fail(Some(SourceErrorKind::Unavailable));
        };
        let ((), result) = tokio::join!(outage, letters(&source, ALL));
        assert_eq!(result.unwrap_err().exit, Exit::Failed);
        assert!(ends_within.contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}

/// §parents-first
#[seeded::test]
async fn a_source_without_a_lag_is_read_through_roll_overs_and_sixty_empty_pages() {
    let source = TestSource::lagless();
    source.put("a");
    source.roll_over();
    source.put("b");
    let producing = async {
        sleep(20 * SECOND).await;
        source.roll_over();
        source.put("c");
    };
    let (followed, ()) =
        tokio::join!(letters(&source, "--since trim_horizon --limit 3"), producing);
    assert_eq!(followed.unwrap(), "abc");
    assert_eq!(source.stream.calls()["list_shards"], 2, "no sibling is awaited");
    source.start_with_empty_pages(60, None);
    assert_eq!(letters(&source, ALL).await.unwrap(), "abc");
}

#[seeded::test]
async fn a_shard_whose_parent_has_expired_is_read_at_once() {
    let source = TestSource::kinesis();
    let began = Instant::now();
    let parent = source.open_shard();
    source.roll_over();
    source.stream.forget(&parent);
    source.put("a");
    assert_eq!(letters(&source, "--since trim_horizon --limit 1").await.unwrap(), "a");
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[seeded::test]
async fn a_closed_shard_without_children_is_an_error() {
    let source = TestSource::kinesis();
    source.roll_over();
    source.stream.forget(&source.open_shard());
    let error = letters(&source, "--since trim_horizon").await.unwrap_err();
    assert!(error.to_string().contains("no shard succeeds it"), "{error}");
}

/// §parents-first
#[seeded::test]
async fn a_shard_that_a_later_listing_omits_is_still_read() {
    let source = TestSource::kinesis();
    source.put("a");
    // The sibling is missing, so the end of the first shard causes another listing.
    source.roll_over();
    let middle = source.open_shard();
    source.put(&"b".repeat(20));
    source.roll_over();
    source.put("c");
    source.start_with_empty_pages(1, None);
    let omitting = async {
        sleep(SECOND / 2).await;
        source.unlist(&middle);
    };
    let (read, ()) = tokio::join!(letters(&source, "--since trim_horizon --limit 22"), omitting);
    assert_eq!(read.unwrap(), format!("a{}c", "b".repeat(20)));
}
