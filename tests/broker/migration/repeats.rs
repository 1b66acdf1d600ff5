//! The steps without a cut, for a handler that overwrites or has windows.

use leasehold::time::Timestamp;

use super::page::{assert_says, early_start, early_start_of_windows};
use super::producer::{Plan, SWAPPED_KEY, Source};
use super::site::{Consumer, Site, WINDOW, window_start};
use super::{SOURCES, at, minutes, with_splits};

/// Lets `consumer` read until `end`. The next consumer takes three minutes to deploy.
async fn retire(site: &Site, consumer: &Consumer, end: &str) {
    site.read_until(consumer, at(end)).await;
    site.wait_until(at(end) + minutes(3)).await;
}

/// Step 2 of "Leaving leasehold", for a reader that is paused at 12:12 with a lag of a minute.
fn leaving_time() -> Timestamp {
    assert_says("guides/leaving", "less the largest lag in `status` and five minutes");
    at("12:12:00") - minutes(1) - minutes(5)
}

#[seeded::test]
async fn repeats_leave_a_copy_right_and_every_total_wrong() {
    assert_says("guides/migration", "would make a handler that adds count some minutes twice.");
    for source in SOURCES {
        let site = Site::new(source, with_splits());
        retire(&site, &site.consumer_from("trim_horizon"), "12:00:00").await;
        retire(&site, &site.consumer_from(early_start()), "12:12:00").await;
        let mapping = match source {
            Source::Kinesis => site.consumer_from(leaving_time()),
            Source::Table => site.consumer_from("trim_horizon"),
        };
        site.finish(&mapping).await;
        assert_eq!((site.wrong_keys(), site.wrong_totals()), (vec![], 40), "{source:?}");
    }
}

#[seeded::test]
async fn starting_the_old_mapping_again_leaves_a_copy_right() {
    let site = Site::new(Source::Kinesis, with_splits());
    let mapping = site.consumer_from("trim_horizon");
    retire(&site, &mapping, "12:00:00").await;
    retire(&site, &site.consumer_from(early_start()), "12:05:00").await;
    site.finish(&mapping).await;
    assert_eq!(site.wrong_keys(), Vec::<String>::new());
}

/// The wrong keys of the copy after the move to a reader with this `StartAt`.
async fn wrong_keys_after_moving_in(source: Source, plan: Plan, start_at: &str) -> Vec<String> {
    let site = Site::new(source, plan);
    retire(&site, &site.consumer_from("trim_horizon"), "12:00:00").await;
    let reader = site.consumer_from(start_at);
    site.read_until(&reader, at("12:04:00")).await;
    site.finish(&reader).await;
    site.wrong_keys()
}

#[seeded::test]
async fn moving_in_keeps_a_copy_unless_it_starts_at_latest() {
    assert_says(
        "guides/migration",
        "Without `StartAt`, the reader would start at `latest`, and skip",
    );
    for source in SOURCES {
        let early = early_start().to_string();
        assert!(wrong_keys_after_moving_in(source, with_splits(), &early).await.is_empty());
    }
    assert!(!wrong_keys_after_moving_in(Source::Kinesis, with_splits(), "latest").await.is_empty());
}

#[seeded::test]
async fn key_that_steps_back_over_the_start_needs_trim_horizon() {
    assert_says("reference/rare-cases", "Starting at `trim_horizon` avoids that");
    let plan = Plan { swap_at: Some(early_start()), ..with_splits() };
    let early = early_start().to_string();
    let source = Source::Kinesis;
    assert_eq!(wrong_keys_after_moving_in(source, plan.clone(), &early).await, [SWAPPED_KEY]);
    assert!(wrong_keys_after_moving_in(source, plan, "trim_horizon").await.is_empty());
}

fn with_windows(site: &Site, start_at: impl ToString) -> Consumer {
    site.consumer_from(start_at).with("TumblingWindowInSeconds", WINDOW.as_secs())
}

/// A mapping does not round its start time. The reader that plays it does, so a filter drops the earlier records.
fn mapping_with_windows(site: &Site, start_at: Timestamp) -> Consumer {
    if start_at == window_start(start_at) {
        return with_windows(site, start_at);
    }
    let rule = serde_json::json!([{ "numeric": [">=", start_at.as_millis() / 1_000] }]);
    let filter = match site.source {
        Source::Kinesis => serde_json::json!({ "approximateArrivalTimestamp": rule }),
        Source::Table => serde_json::json!({ "dynamodb": { "ApproximateCreationDateTime": rule } }),
    };
    with_windows(site, start_at).with("Filter", filter).with("Deaggregate", true)
}

/// Moves to a reader that starts at `start_at`, and pauses it. Both moves lose an open window's state.
async fn windows_until_the_pause(source: Source, start_at: Timestamp) -> Site {
    let site = Site::new(source, with_splits());
    retire(&site, &with_windows(&site, "trim_horizon"), "12:00:00").await;
    retire(&site, &with_windows(&site, start_at), "12:12:00").await;
    site
}

/// The wrong windows on Kinesis if the reader starts at `inwards`, and the new mapping at `outwards`.
async fn wrong_windows(inwards: Timestamp, outwards: Timestamp) -> Vec<Timestamp> {
    let site = windows_until_the_pause(Source::Kinesis, inwards).await;
    site.finish(&mapping_with_windows(&site, outwards)).await;
    site.wrong_windows()
}

#[seeded::test]
async fn aligned_starts_leave_every_window_right() {
    assert_says("guides/windows", "Round the start time down to a window's start");
    assert_eq!(early_start_of_windows(), window_start(early_start()));
    let wrong = wrong_windows(early_start_of_windows(), window_start(leaving_time())).await;
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[seeded::test]
async fn unaligned_start_spoils_only_a_mappings_window() {
    assert_eq!(wrong_windows(early_start(), leaving_time()).await, [at("12:05:00")]);
}

#[seeded::test]
async fn mapping_on_a_table_must_ignore_its_oldest_window() {
    assert_says("guides/windows", "ignore the windows that begin before your start time.");
    // In a stream that is over a day old, `TRIM_HORIZON` is some time inside a window.
    let horizon = at("11:57:30");
    for ignores in [true, false] {
        let site = windows_until_the_pause(Source::Table, early_start_of_windows()).await;
        if ignores {
            site.ignore_windows_before(window_start(leaving_time()));
        }
        site.finish(&mapping_with_windows(&site, horizon)).await;
        let expected = if ignores { vec![] } else { vec![window_start(horizon)] };
        assert_eq!(site.wrong_windows(), expected);
    }
}
