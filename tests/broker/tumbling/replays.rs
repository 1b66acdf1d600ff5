//! §windows-follow-the-shard: a read from a window's start has exactly the records of that window and the later ones.

use std::future::ready;

use leasehold::Filter;
use leasehold::destination::{Destination, DestinationError, FailedBatch};

use super::*;

/// When the records arrive, in milliseconds. The second window starts with `first`, and `late` steps back before it.
const ARRIVALS: [(&str, i64); 4] =
    [("early", 55_000), ("first", 60_001), ("late", 59_998), ("last", 65_000)];

/// What becomes of the record `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Handled,
    Filtered,
    Invalid,
}

/// Unlike `Discard`, it counts as keeping records, so an invalid one is set aside at once.
pub(super) struct Queue;

impl Destination for Queue {
    async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
        Ok(())
    }
}

impl Site {
    fn put_at(&self, word: &str, millis: i64) {
        self.clock.skew(EPOCH.shifted(millis).as_millis() - self.clock.wall().as_millis());
        self.put(word);
        self.clock.skew(0);
    }

    async fn run_with(&self, fate: Fate, subscription: Subscription, run: Run) {
        let calls = self.calls.clone();
        let handler = move |batch: Batch| {
            let has_first = batch.iter().any(|record| record.data == "first");
            ready(match fate {
                Fate::Invalid if has_first => Err(HandlerError::invalid("not an order")),
                _ => calls.collect(&batch, batch.len(), 0),
            })
        };
        let mut subscription = subscription.on_failure(Queue);
        if fate == Fate::Filtered {
            let filter = r#"{"partitionKey":[{"anything-but":["first"]}]}"#;
            subscription = subscription.filter(Filter::parse(filter).unwrap());
        }
        self.broker(subscription, handler).run(run).await.unwrap();
    }
}

/// The windows' results if a new owner takes over after so many `arrivals`.
async fn results(
    arrivals: &[(&str, i64)],
    hand_over: usize,
    fate: Fate,
    subscription: impl Fn() -> Subscription,
) -> Vec<String> {
    let site = Site::new(1);
    site.at(66_000).await;
    for (arrivals, run) in
        [(&arrivals[..hand_over], once()), (&arrivals[hand_over..], Run::lasting(secs(200)))]
    {
        arrivals.iter().for_each(|(word, millis)| site.put_at(word, *millis));
        site.run_with(fate, subscription(), run).await;
    }
    site.calls.results()
}

#[seeded::test]
async fn replay_from_a_windows_start_has_the_same_records() {
    let replay = || minutes().start_at(Position::AtTimestamp(EPOCH + secs(60)));
    for fate in [Fate::Handled, Fate::Filtered, Fate::Invalid] {
        let second = if fate == Fate::Handled { "60: first late last" } else { "60: late last" };
        for hand_over in 0..=ARRIVALS.len() {
            let case = format!("{fate:?}, {hand_over}");
            let original = results(&ARRIVALS, hand_over, fate, minutes).await;
            assert_eq!(original, ["0: early", second], "{case}");
            assert_eq!(results(&ARRIVALS, hand_over, fate, replay).await, [second], "{case}");
        }
    }
}

#[seeded::test]
async fn start_inside_a_window_gives_its_whole_result() {
    for start in [61, 65, 119] {
        let inside = || minutes().start_at(Position::AtTimestamp(EPOCH + secs(start)));
        // With a hand-over after the last record, the checkpoint must prevail over the rounded start.
        for hand_over in 0..=ARRIVALS.len() {
            let found = results(&ARRIVALS, hand_over, Fate::Handled, inside).await;
            assert_eq!(found, ["60: first late last"], "{start}, {hand_over}");
        }
    }
}

#[seeded::test]
async fn late_record_opens_no_earlier_window_on_a_quiet_shard() {
    for fate in [Fate::Filtered, Fate::Invalid] {
        for hand_over in 0..=1 {
            let found = results(&ARRIVALS[1..], hand_over, fate, minutes).await;
            assert_eq!(found, ["60: late last"], "{fate:?}, {hand_over}");
        }
    }
}

/// An invalid record parks the key of `first`, which is then given up without a call.
#[seeded::test]
async fn parked_record_ends_the_window_before_it() {
    let arrivals = [&[("first", 50_000)], &ARRIVALS[..]].concat();
    let parking = || minutes().park_failing_keys(true);
    assert_eq!(results(&arrivals, 0, Fate::Invalid, parking).await, ["0: early", "60: late last"]);
}

#[seeded::test]
async fn filtered_record_does_not_close_the_window_of_a_waiting_batch() {
    let waiting = || minutes().batching_window(secs(30));
    let found = results(&ARRIVALS, 0, Fate::Filtered, waiting).await;
    assert_eq!(found, ["0: early", "60: late last"]);
}

#[seeded::test]
async fn earlier_start_is_not_held_to_the_window_of_a_failed_first_record() {
    let site = Site::new(1);
    site.at(66_000).await;
    ARRIVALS.iter().for_each(|(word, millis)| site.put_at(word, *millis));
    let later = minutes().start_at(Position::AtTimestamp(EPOCH + secs(60)));
    let failing = |_: Batch| ready(Err::<(), _>(HandlerError::new("not deployed")));
    site.broker(later, failing).run(Run::lasting(secs(20))).await.unwrap_err();

    site.at(200_000).await;
    site.run(Run::lasting(secs(60)), 0).await;
    assert_eq!(site.calls.results(), ["0: early", "60: first late last"]);
}

#[seeded::test]
async fn without_windows_a_late_record_from_before_the_start_is_dropped() {
    let site = Site::new(1);
    site.at(66_000).await;
    ARRIVALS.iter().for_each(|(word, millis)| site.put_at(word, *millis));
    let seen = Arc::new(Mutex::new(Vec::new()));
    let noted = seen.clone();
    let handler = move |batch: Batch| {
        noted.lock().unwrap().extend(batch.iter().map(|record| record.data.clone()));
        ready(Ok::<_, HandlerError>(()))
    };
    let subscription = Subscription::new(name()).start_at(Position::AtTimestamp(EPOCH + secs(60)));
    site.broker(subscription, handler).run(once()).await.unwrap();
    assert_eq!(*seen.lock().unwrap(), ["first", "last"]);
}

/// §undecided-fails
#[seeded::test]
async fn record_that_the_filter_cannot_read_keeps_its_window_open() {
    let records = [r#"{"n":1}"#, r#"{"n":1,"x":NaN}"#, r#"{"n":1.0}"#];
    for has_destination in [false, true] {
        let site = Site::new(1);
        records.iter().for_each(|record| site.put(record));
        let run = async |subscription| {
            site.broker(subscription, site.calls.handler(0)).run(Run::lasting(secs(200))).await
        };
        let filtering = minutes().filter(Filter::parse(r#"{"data":{"n":[1]}}"#).unwrap());
        let counted = if has_destination {
            run(filtering.on_failure(Queue)).await.unwrap();
            vec![records[0], records[2]]
        } else {
            run(filtering).await.unwrap_err();
            assert_eq!(site.calls.results(), [""; 0]);
            run(minutes()).await.unwrap();
            records.to_vec()
        };
        assert_eq!(site.calls.results(), [format!("0: {}", counted.join(" "))]);
    }
}
