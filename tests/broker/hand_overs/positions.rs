//! An owner believes the lanes' stored positions only if they cannot make it skip a record (§lane-positions).

use std::collections::VecDeque;

use leasehold::lease::{Change, Edit, Value};
use leasehold::time::Clock;
use leasehold::{Aggregate, Batch};

use super::*;
use crate::support::scripted::Scripted;
use crate::support::{Table, WriteFault, is_acquisition};

/// The payload on which [`Shard::block`] fails.
const BAD: &str = "bad";

/// A shard whose records have their payloads noted.
struct Shard {
    scene: Scene,
    id: String,
}

impl Shard {
    fn new() -> Self {
        let scene = Scene::new(1);
        let id = scene.shard(0);
        Self { scene, id }
    }

    /// The second of 102 records fails, and the other lanes have finished theirs.
    async fn blocked() -> Self {
        let shard = Self::new();
        shard.scene.put(&shard.id, ["first", BAD]);
        shard.scene.put(&shard.id, 0..100);
        assert!(shard.block(lanes(4)).await.len() > 60);
        shard
    }

    fn put(&self, key: &str, payload: &str) {
        self.scene.stream.put(&self.id, key, payload.to_owned()).unwrap();
    }

    /// Plays a run that fails on [`BAD`], and returns the payloads that it handled.
    async fn block(&self, subscription: Subscription) -> Vec<String> {
        self.block_in(self.scene.table.clone(), subscription).await
    }

    async fn block_in(&self, table: Table, subscription: Subscription) -> Vec<String> {
        let handler = leasehold::with(self.scene.notes.clone(), |notes, batch| async move {
            if batch.iter().any(|record| record.data.ends_with(BAD.as_bytes())) {
                return Err(HandlerError::new("no stock"));
            }
            notes.note(&batch);
            Ok(())
        });
        let broker = Broker::new(self.scene.stream.clone(), table).clock(self.scene.clock.clone());
        let broker = broker.read_ahead(1 << 30).subscribe(subscription, handler);
        broker.run(Run::lasting(secs(40))).await.unwrap_err();
        self.scene.notes.take()
    }

    /// Plays a run that handles everything, and returns those payloads.
    async fn finish(&self, subscription: Subscription) -> Vec<String> {
        let notes = self.scene.notes.clone();
        let handler = move |batch: Batch| {
            batch.iter().for_each(|it| notes.add("", String::from_utf8_lossy(&it.data).as_bytes()));
            std::future::ready(())
        };
        self.scene.broker().subscribe(subscription, handler).run(self.scene.once()).await.unwrap();
        self.scene.notes.take()
    }

    /// Kills a run in its first call, and lets its lease expire.
    async fn crash(&self) {
        let idle = self.scene.broker().subscribe(lanes(4), |_: Batch| std::future::pending::<()>());
        tokio::time::timeout(secs(1), idle.run(self.scene.once())).await.unwrap_err();
        sleep(secs(11)).await;
    }

    /// Gives the next acquisitions these faults, one each. Returns the faults that are still to come.
    fn fail_acquisitions(&self, faults: &[WriteFault]) -> Arc<Mutex<VecDeque<WriteFault>>> {
        let faults = Arc::new(Mutex::new(VecDeque::from(faults.to_vec())));
        let left = faults.clone();
        self.scene.table.fail(move |_, change| match is_acquisition(change) {
            true => faults.lock().unwrap().pop_front().unwrap_or(WriteFault::Pass),
            false => WriteFault::Pass,
        });
        left
    }

    async fn edit_lanes(&self, member: &str, value: &str) {
        let Some(Value::Map(mut lanes)) = self.scene.table.attribute(&self.id, "lanes").await
        else {
            panic!("the row has no positions");
        };
        lanes.insert(member.to_owned(), Value::text(value));
        self.scene.table.set_attribute(&self.id, "lanes", Value::Map(lanes)).await;
    }
}

fn lanes(count: usize) -> Subscription {
    subscription(count, 10)
}

#[seeded::test]
async fn each_next_owner_skips_what_the_lanes_have_done() {
    let shard = Shard::new();
    shard.scene.put(&shard.id, ["first", BAD]);
    shard.scene.put(&shard.id, 0..100);
    let warnings = Warnings::listen();
    let first = shard.block(lanes(4)).await;
    assert_eq!(shard.block(lanes(4)).await, [""; 0]);
    let rest = shard.finish(lanes(4)).await;

    assert!(first.len() > 60 && first.len() + rest.len() == 102, "{first:?} {rest:?}");
    assert!(!warnings.text().contains("records_will_repeat"));
}

/// Stored positions would skip records if any of these changed. The tests of `record::change` fix a table's keys.
#[seeded::test]
async fn the_choice_of_a_lane_is_frozen() {
    for (key, expected) in [
        (None, [0, 2, 2, 6]),
        (Some(""), [0, 0, 1, 0]),
        (Some("customer-1"), [0, 1, 4, 8]),
        (Some("заказ"), [1, 2, 2, 1]),
        (Some(r#"{"pk":"a/","sk":"7"}"#), [1, 2, 3, 3]),
        (Some("md5:9aa2f259fd099f8a6fe8744bce6cb135"), [1, 0, 3, 3]),
    ] {
        for (count, lane) in [2, 3, 7, 10].into_iter().zip(expected) {
            // The sequence number 7 is the only record after the checkpoint, and only the expected lane has passed it.
            let shard = Shard::new();
            shard.scene.put(&shard.id, 1..=6);
            shard.finish(lanes(count)).await;
            shard.put(key.unwrap_or("none"), "seventh");
            let positions = (0..count).map(|it| if it == lane { "7.0" } else { "" });
            shard.edit_lanes("positions", &Vec::from_iter(positions).join(",")).await;

            let source = Scripted::new(&shard.scene).replying(move |_, mut page| {
                page.records.iter_mut().for_each(|it| it.partition_key = key.map(str::to_owned));
                Ok(page)
            });
            let broker =
                source.broker(&shard.scene).subscribe(lanes(count), shard.scene.notes.handler());
            broker.run(Run::lasting(secs(10))).await.unwrap();
            assert_eq!(shard.scene.table.checkpoint(&shard.id).await.unwrap(), "7");
            assert_eq!(shard.scene.notes.all(), [""; 0], "{key:?} in {count} lanes");
        }
    }
}

/// Both leave the attribute in place, and the checkpoint as it is.
#[seeded::test]
async fn another_writers_reset_or_lease_voids_them() {
    let shard = Shard::blocked().await;
    let counter = shard.scene.table.row(&shard.id).await.counter.unwrap();
    let reset = Change { counter: Edit::Set(counter + 1), ..Change::default() };
    shard.scene.table.edit(&shard.id, reset).await;
    assert_eq!(shard.finish(lanes(4)).await.len(), 101);

    let shard = Shard::blocked().await;
    shard.block_in(shard.scene.table.without_annotations(), lanes(1)).await;
    assert_eq!(shard.finish(lanes(4)).await.len(), 101);
}

#[seeded::test]
async fn a_manual_edit_of_the_checkpoint_voids_them() {
    let shard = Shard::blocked().await;
    let checkpoint = Edit::Set("0".parse().unwrap());
    shard.scene.table.edit(&shard.id, Change { checkpoint, ..Change::default() }).await;
    assert_eq!(shard.finish(lanes(4)).await.len(), 102);
}

#[seeded::test]
async fn a_changed_factor_repeats_the_lead_once() {
    for count in [1, 3, 10] {
        assert_eq!(Shard::blocked().await.finish(lanes(count)).await.len(), 101, "{count} lanes");
    }
    let shard = Shard::blocked().await;
    assert!(shard.block(lanes(10)).await.len() > 80);
    assert_eq!(shard.block(lanes(10)).await, [""; 0]);
}

/// Of four lanes, the keys "a" and "b" have different ones.
fn aggregate(users: &[(&str, &str)]) -> Aggregate {
    users.iter().fold(Aggregate::default(), |all, (key, data)| all.user(key, (*data).to_owned()))
}

/// The whole aggregate has the key of a lane that is done beyond it.
#[seeded::test]
async fn a_changed_deaggregate_voids_them() {
    let shard = Shard::new();
    shard.put("a", "first");
    shard.scene.stream.put(&shard.id, "a", aggregate(&[("b", BAD)]).seal()).unwrap();
    shard.put("a", "last");
    assert_eq!(shard.block(lanes(4)).await, ["first", "last"]);
    assert_eq!(shard.finish(lanes(4).deaggregate(false)).await.len(), 2);
}

#[seeded::test]
async fn a_position_includes_the_index_in_an_aggregate() {
    let shard = Shard::new();
    shard.put("a", "first");
    let users = aggregate(&[("b", BAD), ("a", "done"), ("a", "also bad"), ("a", "last")]);
    shard.scene.stream.put(&shard.id, "a", users.seal()).unwrap();
    assert_eq!(shard.block(subscription(4, 1)).await, ["first", "done"]);
    let mut rest = shard.finish(lanes(4)).await;
    rest.sort();
    assert_eq!(rest, ["also bad", BAD, "last"]);
}

#[seeded::test]
async fn filtered_records_that_overtake_a_batch_move_no_position() {
    let shard = Shard::new();
    let filtered =
        || lanes(4).filter(r#"{"partitionKey": [{"anything-but": "f"}]}"#.parse().unwrap());
    shard.put("a", "first");
    shard.put("b", BAD);
    // The key "f" shares the lane of "b".
    shard.put("f", "filtered");
    assert_eq!(shard.block(filtered()).await, ["first"]);
    assert_eq!(shard.finish(filtered()).await, [BAD]);
}

/// The parked key's records are set aside first, and the other group of their batch then fails.
#[seeded::test]
async fn a_position_waits_for_both_groups_of_a_parked_batch() {
    let shard = Shard::new();
    let parked = Edit::Add(["f".to_owned()].into());
    shard.scene.table.edit(&shard.id, Change { parked, ..Change::default() }).await;
    for (key, payload) in [("a", "first"), ("f", "parked"), ("b", BAD), ("f", "parked too")] {
        shard.put(key, payload);
    }
    let set_aside = Started::default();
    let parking = || lanes(4).park_failing_keys(true).on_failure(set_aside.clone());
    let warnings = Warnings::listen();
    assert_eq!((shard.block(parking()).await.len(), set_aside.len()), (1, 2));
    assert!(warnings.text().contains("records_will_repeat\" records=1\n"), "{}", warnings.text());
    assert_eq!((shard.finish(parking()).await, set_aside.repeats()), (vec![BAD.to_owned()], 1));
}

/// Arrival times step back, so the bounded read delivers a record after the one that it excludes.
#[seeded::test]
async fn no_position_passes_a_record_that_a_bounded_read_excluded() {
    let shard = Shard::new();
    shard.put("a", "first");
    sleep(secs(100)).await;
    let end = shard.scene.clock.wall();
    shard.put("a", "excluded");
    shard.scene.clock.skew(-10_000);
    shard.put("a", "early");
    shard.scene.clock.skew(0);
    sleep(secs(100)).await;
    assert_eq!(shard.finish(lanes(4).until(end)).await, ["first", "early"]);
    assert_eq!(shard.finish(lanes(4)).await, ["excluded", "early"]);
}

/// The second owner starts before the first, whose lanes never saw the older records.
#[seeded::test]
async fn nothing_is_believed_without_a_checkpoint() {
    let shard = Shard::new();
    shard.put("a", "older");
    sleep(secs(100)).await;
    let start = Position::AtTimestamp(shard.scene.clock.wall());
    shard.put("b", BAD);
    shard.put("a", "newer");
    let warnings = Warnings::listen();
    assert_eq!(shard.block(lanes(4).start_at(start)).await, ["newer"]);
    assert!(warnings.text().contains("records_will_repeat"));
    assert_eq!(shard.finish(lanes(4)).await.len(), 3);
}

#[seeded::test]
async fn nothing_is_believed_from_a_malformed_attribute() {
    for (member, value) in [
        ("positions", "999.0,999.0,999.0,999"),
        ("positions", "999.0,999.0,999.0,x.0"),
        ("counter", "1"),
        ("deaggregate", "true"),
    ] {
        let shard = Shard::blocked().await;
        shard.edit_lanes(member, value).await;
        assert_eq!(shard.finish(lanes(4)).await.len(), 101, "{member}: {value}");
    }
}

/// Transactions and tumbling windows allow only one lane. No owner stores such a position.
#[seeded::test]
async fn an_owner_with_one_lane_believes_nothing() {
    let shard = Shard::blocked().await;
    shard.edit_lanes("positions", "999.0").await;
    assert_eq!(shard.finish(lanes(1)).await.len(), 101);
    assert_eq!(shard.scene.table.attribute(&shard.id, "lanes").await, None);
}

/// The acquisition raises the counter, so the new owner must store them again before it can crash.
#[seeded::test]
async fn a_crash_in_the_first_call_keeps_them() {
    let shard = Shard::blocked().await;
    shard.crash().await;
    assert!(shard.finish(lanes(4)).await.len() < 40);
}

const LOST_REPLY: WriteFault = WriteFault::LoseReply(Duration::from_secs(1));

/// The run acquires the shard again, and each acquisition raises the counter.
#[seeded::test]
async fn lost_replies_to_acquisitions_keep_them() {
    for faults in [
        &[LOST_REPLY][..],
        &[LOST_REPLY, LOST_REPLY],
        &[LOST_REPLY, WriteFault::Refuse, LOST_REPLY],
    ] {
        let shard = Shard::blocked().await;
        let left = shard.fail_acquisitions(faults);
        assert_eq!(shard.block(lanes(4)).await, [""; 0], "{faults:?}");
        assert!(left.lock().unwrap().is_empty(), "{faults:?}");
        assert!(shard.finish(lanes(4)).await.len() < 40, "{faults:?}");
    }
}

/// Another writer resets the shard after the first acquisition has failed. The counter then rises as it does with two
/// lost replies.
#[seeded::test]
async fn a_lost_reply_revives_none_that_another_writer_has_voided() {
    for faults in [&[WriteFault::Refuse, LOST_REPLY][..], &[LOST_REPLY]] {
        let shard = Shard::blocked().await;
        let left = shard.fail_acquisitions(faults);
        let reset = async {
            while left.lock().unwrap().len() == faults.len() {
                sleep(millis(10)).await;
            }
            let row = shard.scene.table.row(&shard.id).await;
            let counter = Edit::Set(row.counter.unwrap() + 1);
            let reset = Change { owner: Edit::Remove, counter, ..Change::default() };
            match row.owner {
                Some(_) => shard.scene.table.edit_held_row(&shard.id, reset).await,
                None => shard.scene.table.edit(&shard.id, reset).await,
            }
        };
        let (handled, was_reset) =
            tokio::join!(shard.block(lanes(4)), tokio::time::timeout(secs(40), reset));
        assert!(was_reset.is_ok() && left.lock().unwrap().is_empty(), "{faults:?}");
        assert!(handled.len() > 60, "{faults:?}: {handled:?}");
    }
}

/// Recovery works in one lane, and cannot pass the failing record.
#[seeded::test]
async fn after_crashes_a_failing_record_holds_the_other_lanes_for_one_run() {
    for crashes in 1..=2 {
        let shard = Shard::blocked().await;
        for _ in 0..crashes {
            shard.crash().await;
        }
        shard.scene.put(&shard.id, 100..200);
        let handled = [shard.block(lanes(4)).await, shard.block(lanes(4)).await].concat();
        assert!(handled.len() > 60, "{crashes} crashes: {handled:?}");
    }
}

/// Recovery puts the unfinished records of all lanes into one batch.
#[seeded::test]
async fn a_blocked_range_includes_no_finished_record() {
    let shard = Shard::new();
    shard.scene.put(&shard.id, ["first", BAD]);
    shard.scene.put(&shard.id, 0..100);
    // A failure would leave attempts, which cut the next owner's batch to one record anyway.
    let hangs = |batch: Batch| async move {
        if batch.iter().any(|record| record.data == BAD) {
            std::future::pending::<()>().await;
        }
    };
    let broker = shard.scene.broker().subscribe(lanes(4), hangs);
    tokio::time::timeout(secs(5), broker.run(Run::lasting(secs(900)))).await.unwrap_err();
    sleep(secs(11)).await;
    shard.block(lanes(4).maximum_retry_attempts(1_000).on_failure(leasehold::Discard)).await;

    let Some(Value::Map(blocked)) = shard.scene.table.attribute(&shard.id, "blocked").await else {
        panic!("the shard is not blocked");
    };
    assert_eq!((&blocked["first"], &blocked["last"]), (&Value::text("2"), &Value::text("2")));
    // An owner without lanes would take a greater size for consecutive records.
    assert_eq!(shard.scene.table.row(&shard.id).await.progress().attempts.unwrap().size, Some(1));
}
