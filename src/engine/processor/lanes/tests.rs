use std::collections::BTreeSet;

use futures_util::FutureExt;

use super::*;
use crate::engine::budget::PageCost;
use crate::engine::processor::item::Disposition;
use crate::engine::renewal::watermark::ItemMark;
use crate::handler::testing::plain;
use crate::handler::{Batch, Handled, Handler, HandlerError};
use crate::record::{Record, SequenceNumber, kpl};
use crate::source::bound::PageBytes;

/// Sends ten records, whose keys `key` derives from their numbers. Returns the numbers that each lane gets.
async fn lanes_of(key: impl Fn(u64) -> Option<String>) -> Vec<BTreeSet<u64>> {
    let record = |n: u64| Record {
        sequence: SequenceNumber::parse(&n.to_string()).unwrap(),
        sub_sequence: None,
        partition_key: key(n),
        data: Default::default(),
        arrived_at: None,
    };
    let records: Vec<_> = (0..10).map(record).collect();
    let (lanes, mut ends) = Lanes::new(NonZeroUsize::new(3).unwrap(), 1);
    let plain = Entry::Plain { index: 0, records: records.into_iter() };
    lanes.send(vec![plain], None, false, 0, Reservation::nothing());
    let taken = |lane: &mut Lane| {
        let entries = lane.pages.try_recv().map(|records| records.entries).unwrap_or_default();
        let index = |entry| match entry {
            Entry::Item(item) => item.mark.index,
            other => panic!("{other:?}"),
        };
        entries.into_iter().map(index).collect()
    };
    ends.iter_mut().map(taken).collect()
}

#[tokio::test]
async fn records_of_one_key_share_a_lane() {
    let lanes = lanes_of(|n| Some(format!("key {}", n % 2))).await;
    for odd in 0..2 {
        let mine: BTreeSet<u64> = (0..10).filter(|n| n % 2 == odd).collect();
        assert!(lanes.iter().any(|lane| lane.is_superset(&mine)), "{lanes:?}");
    }
}

/// A page of one record each, for two lanes.
fn both() -> Vec<Entry> {
    let item = |index| {
        let in_lane = |record: &Record| lane_of(record, 2) == index as usize;
        let keyless = |sequence| Record { partition_key: None, ..plain(sequence) };
        let record = (0..).map(keyless).find(in_lane).unwrap();
        Entry::Item(Item {
            mark: ItemMark { index, last: true },
            record,
            what: Disposition::Handle,
        })
    };
    vec![item(0), item(1)]
}

#[tokio::test]
async fn a_slow_lane_does_not_stop_reading_for_the_others() {
    let (lanes, mut ends) = Lanes::new(NonZeroUsize::new(2).unwrap(), 1);
    let is_wanted = || lanes.wait_until_page_wanted().now_or_never().is_some();
    for _ in 0..100 {
        assert!(is_wanted());
        lanes.send(both(), None, true, 0, Reservation::nothing());
        assert!(!is_wanted(), "one is read ahead");
        drop(ends[0].pages.try_recv().unwrap());
    }
    lanes.send(both(), None, true, 0, Reservation::nothing());
    let mut wanted = Box::pin(lanes.wait_until_page_wanted());
    assert!((&mut wanted).now_or_never().is_none());
    drop(ends);
    wanted.now_or_never().expect("nobody is behind any more");
}

#[tokio::test]
async fn small_pages_are_wanted_until_a_batch_is_queued() {
    let (lanes, _ends) = Lanes::new(NonZeroUsize::MIN, 5);
    for _ in 0..3 {
        assert!(lanes.wait_until_page_wanted().now_or_never().is_some());
        lanes.send(both(), None, false, 0, Reservation::nothing());
    }
    assert!(lanes.wait_until_page_wanted().now_or_never().is_none());
}

#[tokio::test]
async fn status_updates_do_not_queue_up_for_a_stuck_lane() {
    let (lanes, mut ends) = Lanes::new(NonZeroUsize::new(2).unwrap(), 1);
    for _ in 0..100 {
        lanes.send(both().split_off(1), None, true, 0, Reservation::nothing());
        lanes.set_page_coming(false);
        lanes.announce_no_room();
        drop(ends[1].pages.try_recv().unwrap());
    }
    assert_eq!(ends[0].pages.len(), 0);
}

#[test]
fn each_lane_reserves_memory_for_its_own_call() {
    struct Copies;
    impl Handler for Copies {
        async fn handle(&self, _: Batch) -> Result<Handled, HandlerError> {
            Ok(Handled::All)
        }
        fn memory(&self, bytes: usize) -> usize {
            bytes.min(60)
        }
    }
    for (count, expected) in [(1, 160), (2, 200), (10, 200), (100, 200)] {
        let (lanes, _) = Lanes::new(NonZeroUsize::new(count).unwrap(), 1);
        let cost = PageCost { handler: Arc::new(Copies), lanes: lanes.used(), batch_size: 100 };
        assert_eq!(cost.of(PageBytes { total: 100, largest: 1 }), expected, "{count} lanes");
    }
}

/// The memory budget counts an aggregate once, so the lanes must not copy it.
#[tokio::test]
async fn an_aggregate_is_shared_by_the_lanes() {
    let message = [&[0x0A, 0].repeat(1 << 16)[..], &[0x1A, 4, 0x08, 0, 0x1A, 0]].concat();
    let record = Record {
        sequence: SequenceNumber::parse("1").unwrap(),
        sub_sequence: None,
        partition_key: Some("key".to_owned()),
        data: crate::Aggregate::seal_message(&message),
        arrived_at: None,
    };
    let kpl::Unpacked::Users(users) = kpl::open(&record) else { panic!("no aggregate") };
    let (lanes, mut ends) = Lanes::new(NonZeroUsize::new(10).unwrap(), 1);
    let entry = Entry::Aggregate { index: 0, users: users.clone(), own: None };
    assert!(entry.size() > message.len() + message.len() / 8, "the keys are accounted for");
    lanes.send(vec![entry], None, false, 0, Reservation::nothing());
    for lane in &mut ends {
        let Ok(PagePortion { entries, .. }) = lane.pages.try_recv() else { panic!("no records") };
        let [Entry::Aggregate { users: other, .. }] = &entries[..] else { panic!("{entries:?}") };
        assert!(users.shares_all_with(other));
    }
}

/// A partly finished aggregate of 300 user records with 40 keys.
fn begun_aggregate() -> kpl::Users {
    let add = |packed: crate::Aggregate, n: u32| {
        packed.user(&format!("key {}", n * n % 40), n.to_string())
    };
    let data = (0..300).fold(crate::Aggregate::default(), add).seal();
    let kpl::Unpacked::Users(mut users) = kpl::open(&Record { data, ..plain(1) }) else { panic!() };
    users.pass_to(7);
    users
}

/// §lane-positions: stored positions depend on a user record's lane and index.
#[tokio::test]
async fn each_lane_gets_exactly_its_user_records_with_their_marks() {
    let whole = Entry::Aggregate { index: 1_000, users: begun_aggregate(), own: None };
    let items = |mut entry: Entry| {
        Vec::from_iter(std::iter::from_fn(|| entry.next()).map(|item| (item.mark, item.record)))
    };
    for count in [2, 3, 10] {
        let (lanes, ends) = Lanes::new(NonZeroUsize::new(count).unwrap(), 1);
        lanes.send(vec![whole.clone()], None, false, 0, Reservation::nothing());
        for (number, mut lane) in ends.into_iter().enumerate() {
            let mut expected = items(whole.clone());
            expected.retain(|(_, record)| lane_of(record, count) == number);
            assert_eq!(items(lane.pages.try_recv().unwrap().entries.remove(0)), expected);
        }
    }
}

#[test]
fn a_key_of_an_aggregate_is_hashed_once() {
    let users = begun_aggregate();
    let keys: BTreeSet<_> = users.clone().map(|record| record.partition_key).collect();
    let calls = std::cell::Cell::new(0);
    let groups = users.groups(|_| {
        calls.set(calls.get() + 1);
        0
    });
    assert_eq!((groups.len(), calls.get()), (293, keys.len()));
}
