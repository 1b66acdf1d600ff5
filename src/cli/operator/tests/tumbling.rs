//! §state-with-checkpoint: `reset`, `skip` and `clean` with tumbling windows.

use super::*;
use crate::cli::operator::clean::UNUSED_AFTER;
use crate::cli::operator::next_records::blocking_records;
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::status::StreamStatus;
use crate::cli::operator::tumbling::MovedBy;
use crate::cli::operator::tumbling::remove_void_window;
use crate::cli::operator::{clean, reset, skip};
use crate::destination::AnyDestination;
use crate::handler::HandlerError;
use crate::lease::blocked::BlockedBy;
use crate::lease::tumbling::RowWindow;

/// The end of the window of 15 minutes in which a [`Site`] starts.
pub(super) const FIRST_END: Timestamp = Timestamp::from_secs(1_700_000_100);

impl Site {
    /// The results of a run with windows of 15 minutes, whose state is its letters and 2 KB. Its handler fails on `x`,
    /// and on the final call of a window with `f`.
    pub(super) async fn run_windows(&self, time: Duration) -> Vec<String> {
        let results = Arc::new(Mutex::new(Vec::new()));
        let stored = results.clone();
        let handle = move |batch: Batch| {
            let window = batch.window().ok_or("no window")?;
            let mut letters = window.state::<String>()?.trim().to_owned();
            letters.extend(batch.iter().map(|record| char::from(record.data[0])));
            if letters.contains('x') || (window.is_final() && letters.contains('f')) {
                return Err(HandlerError::new("bad"));
            }
            stored.lock().unwrap().extend(window.is_final().then(|| letters.clone()));
            window.set_state(&format!("{letters:2000}"))
        };
        let subscription = Subscription::new(self.context.stream.clone())
            .start_at(Position::TrimHorizon)
            .batch_size(1);
        let broker =
            Broker::new(self.stream.clone(), TableLink::to(&self.table)).clock(self.clock.clone());
        let handler = move |batch| std::future::ready(handle(batch));
        let broker = broker.subscribe(subscription.tumbling_window(secs(900)), handler);
        let _ = broker.run(Run::lasting(time)).await;
        results.lock().unwrap().clone()
    }

    async fn skip_first_shard(&self) {
        let survey = self.survey().await;
        let shard = id(0);
        let blockage = survey.blockage(&shard).unwrap().unwrap();
        let next =
            blocking_records(&self.context, &survey, &shard, &blockage, None, true).await.unwrap();
        let store = SkipStore::Destination(AnyDestination::new(crate::Discard));
        skip::skip(&self.context, &survey, &blockage, &next, None, store, secs(60)).await.unwrap();
    }

    /// The warning that a reset of the first shard begins a window of this length in its middle.
    async fn split_warning(&self, to: ResetTo, length: Duration) -> Option<String> {
        let survey = self.survey().await;
        let moves = reset::plan(&self.context, &survey, &[id(0)], &to).await.unwrap().moves;
        survey.split_window_warning(&moves, length, MovedBy::Reset)
    }

    async fn state_keys(&self) -> Vec<String> {
        let window = self.survey().await.window(&id(0)).unwrap().clone();
        let stream = self.context.stream_key();
        let shard = id(0);
        window.rows().unwrap().keys(&stream, &shard).map(|key| key.to_string()).collect()
    }
}

#[seeded::test]
async fn a_reset_voids_the_state_even_at_the_same_checkpoint() {
    for (replays, expected) in [(true, "abc"), (false, "c")] {
        let site = Site::new(1);
        let last = site.put(0, "ab");
        site.run_windows(secs(10)).await;
        site.reset(&[0], if replays { HORIZON } else { ResetTo::After(last) }).await.unwrap();
        site.put(0, "c");
        assert_eq!(site.run_windows(secs(1_000)).await, [expected]);
    }
}

#[seeded::test]
async fn a_skip_keeps_the_state() {
    let site = Site::new(1);
    site.put(0, "axb");
    let operate = async {
        sleep(secs(60)).await;
        assert!(site.survey().await.open_window(&id(0)).is_some());
        site.skip_first_shard().await;
    };
    assert_eq!(tokio::join!(site.run_windows(secs(1_000)), operate).0, ["ab"]);
}

/// §inside-an-aggregate
#[seeded::test]
async fn a_skip_unpacks_a_half_counted_aggregate_whatever_the_setting() {
    let site = Site::new(1);
    let users = crate::Aggregate::default().user("k", "a").user("k", "x").user("k", "b");
    site.stream.put(&id(0), "k", users.seal()).unwrap();
    site.run_windows(secs(60)).await;

    let survey = site.survey().await;
    let shard = id(0);
    let blockage = survey.blockage(&shard).unwrap().unwrap();
    let next =
        blocking_records(&site.context, &survey, &shard, &blockage, None, false).await.unwrap();
    assert_eq!(Vec::from_iter(next.records.iter().map(|record| &record.data)), ["x"]);
    let store = SkipStore::Destination(AnyDestination::new(crate::Discard));
    skip::skip(&site.context, &survey, &blockage, &next, None, store, secs(60)).await.unwrap();
    assert_eq!(site.run_windows(secs(1_000)).await, ["ab"]);
}

#[seeded::test]
async fn a_failing_final_call_is_shown_and_only_a_reset_discards_its_window() {
    let site = Site::new(1);
    let last = site.put(0, "f");
    site.run_windows(secs(1_100)).await;
    let survey = site.survey().await;
    let blocked = StreamStatus::of(&site.context, &survey).shards[0].blocked.clone().unwrap();
    assert_eq!(blocked.cause, BlockedBy::FinalCall);
    let blockage = survey.blockage(&id(0)).unwrap().unwrap();
    assert_fails(blockage.require_bad_records(&id(0)), Exit::Refused, "leasehold reset");

    site.reset(&[0], ResetTo::After(last)).await.unwrap();
    site.put(0, "a");
    assert_eq!(site.run_windows(secs(1_100)).await, ["a"]);
}

/// §clean-changes-no-position
#[seeded::test]
async fn clean_deletes_only_old_states_that_no_row_refers_to() {
    let site = Site::new(1);
    site.put(0, "a");
    site.run_windows(secs(10)).await;
    let voided = site.state_keys().await;
    site.reset(&[0], HORIZON).await.unwrap();
    site.run_windows(secs(10)).await;
    let keys = [voided.clone(), site.state_keys().await].concat();
    assert!(
        clean::unused_state_rows(&site.context, &keys).await.unwrap().is_empty(),
        "they are too new"
    );

    sleep(UNUSED_AFTER + secs(1)).await;
    assert!(clean::plan(&site.context, &site.survey().await, &keys).await.unwrap().is_empty());
    let unused = clean::unused_state_rows(&site.context, &keys).await.unwrap();
    assert_eq!(unused.iter().map(ToString::to_string).collect::<Vec<_>>(), voided);
    clean::delete_row(&site.context, &unused[0]).await.unwrap();
    assert_eq!(site.table.read(&unused).await.unwrap(), [Ok(None)]);
    assert_eq!(site.run_windows(secs(10)).await, ["a"]);
}

/// §windows-never-reopen
#[seeded::test]
async fn a_skip_does_not_reopen_a_finished_window() {
    // The failing record is the first of its window, or follows another.
    for (letters, expected) in [("x", "cd"), ("bx", "bcd")] {
        let site = Site::new(1);
        site.put(0, "a");
        sleep(FIRST_END.since(site.clock.wall())).await;
        site.put(0, letters);
        site.clock.skew(-50);
        site.put(0, "c");
        site.clock.skew(0);
        site.put(0, "d");
        let operate = async {
            sleep(secs(60)).await;
            site.skip_first_shard().await;
        };
        assert_eq!(tokio::join!(site.run_windows(secs(1_100)), operate).0, ["a", expected]);
    }
}

#[seeded::test]
async fn a_reset_into_a_finished_window_warns_and_names_its_start() {
    let site = Site::new(1);
    let length = secs(900);
    let at = |time| ResetTo::Position(Position::AtTimestamp(time));
    sleep(secs(130)).await;
    let first = site.put(0, "a");
    site.put(0, "b");
    assert_eq!(site.split_warning(LATEST, Duration::ZERO).await, None, "windows are off");
    assert_eq!(site.run_windows(secs(1_000)).await, ["ab"]);

    for inside in [at(FIRST_END + secs(30)), ResetTo::After(first)] {
        let warning = site.split_warning(inside.clone(), length).await.unwrap();
        assert!(warning.contains(&format!("`--to {FIRST_END}`")), "{warning}");
        let warning = site.split_warning(inside, Duration::ZERO).await.unwrap();
        assert!(warning.contains("a multiple of"), "only the row shows the windows: {warning}");
    }
    for aligned in [at(FIRST_END), HORIZON] {
        assert_eq!(site.split_warning(aligned, length).await, None);
    }
}

/// §clean-changes-no-position
#[seeded::test]
async fn clean_removes_only_a_void_window_and_leaves_the_lease() {
    let site = Site::new(1);
    site.put(0, "a");
    site.run_windows(secs(10)).await;
    assert!(site.survey().await.void_windows().is_empty());
    remove_void_window(&site.context, &id(0)).await.unwrap();
    assert!(site.survey().await.open_window(&id(0)).is_some());

    site.put(0, "b");
    let clean = async {
        sleep(secs(20)).await;
        let before = site.survey().await;
        assert_eq!(before.void_windows(), [id(0)]);
        assert!(remove_void_window(&site.context, &id(0)).await.unwrap());
        site.put(0, "c");
        sleep(secs(20)).await;
        let after = site.survey().await;
        assert_eq!(after.extras[&id(0)].window, RowWindow::Absent);
        let [old, new] = [before, after].map(|survey| survey.editable(&id(0)).unwrap().owner);
        assert!(old.is_some() && old == new);
    };
    assert_eq!(tokio::join!(site.run(Position::TrimHorizon), clean).0, "bc");
}

/// §windows-follow-the-shard
#[seeded::test]
async fn rewind_to_a_windows_start_does_not_take_its_late_records_for_skipped() {
    let arrivals = [("a", -5_000), ("b", 1), ("c", -2), ("d", -1)];
    for handled in 1..=arrivals.len() {
        let site = Site::new(1);
        sleep((FIRST_END + secs(100)).since(site.clock.wall())).await;
        let put = |(letter, millis): &(&str, i64)| site.put_at(letter, FIRST_END.shifted(*millis));
        arrivals[..handled].iter().map(put).for_each(drop);
        site.run_windows(secs(10)).await;
        arrivals[handled..].iter().map(put).for_each(drop);

        let start = ResetTo::Position(Position::AtTimestamp(FIRST_END));
        assert!(site.rewind(start).await.unwrap().is_empty(), "{handled}");
        assert_eq!(site.run_windows(secs(1_000)).await, ["bcd"], "{handled}");
    }
}
