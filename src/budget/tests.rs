//! The budget by itself; `tests/memory.rs` has whole runs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::estimate::MOST_RECORDS;
use super::*;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// A share of a stream whose records were this large so far: the last page was full.
fn share(budget: &Arc<Budget>, record: usize) -> Share {
    let mut share = budget.share("orders", None);
    share.saw(full(record));
    share
}

fn full(record: usize) -> PageSize {
    PageSize { records: 1_000, bytes: 1_000 * record, limit: 1_000, behind_ms: Some(9) }
}

/// Room at once, settled for as many records of this size as it is for.
fn page(share: &Share, record: usize) -> Option<(u32, Reservation)> {
    let Granted { limit, mut reservation } = share.room(|| {}).now_or_never()?;
    reservation.settle((limit as usize * record).min(10 * MIB));
    Some((limit, reservation))
}

#[tokio::test(start_paused = true)]
async fn where_there_is_plenty_pages_are_full() {
    let budget = Budget::new(300 * MIB);
    let mut share = budget.share("orders", None);
    let first = share.room(|| {}).now_or_never().unwrap();
    assert_eq!(first.limit, MOST_RECORDS, "even the first, of which nothing is known");
    drop(first);
    share.saw(full(KIB));
    assert_eq!(page(&share, KIB).unwrap().0, MOST_RECORDS);
    assert_eq!(budget.used(), 0);
}

/// §read-ahead-in-bounds: shrink `Limit` when short.
#[tokio::test(start_paused = true)]
async fn a_page_has_no_more_records_than_there_is_room_for() {
    let budget = Budget::new(64 * MIB);
    let share = share(&budget, MIB);
    let (limit, in_use) = page(&share, MIB).unwrap();
    assert_eq!(limit, 2, "an eighth of it all holds two while they are decoded");
    assert_eq!(budget.used(), 2 * MIB);
    let ahead: Vec<_> = std::iter::from_fn(|| page(&share, MIB)).collect();
    assert_eq!(
        ahead.iter().map(|(limit, _)| *limit).collect::<Vec<_>>(),
        [1, 1],
        "that is its part"
    );
    drop((in_use, ahead));
    assert_eq!(budget.used(), 0);
}

/// §read-ahead-in-bounds: 16 shards with 10 MiB pages run in 128 MB, though none of them ever gives back
/// a page.
#[tokio::test(start_paused = true)]
async fn sixteen_stuck_shards_leave_room_for_one_more() {
    let budget = Budget::new(64 * MIB);
    let mut stuck = Vec::new();
    for number in 0..16 {
        let share = share(&budget, MIB);
        let first = page(&share, MIB);
        stuck.push(first.unwrap_or_else(|| panic!("shard {number} got nothing")));
        stuck.extend(page(&share, MIB));
    }
    assert!(budget.used() < 64 * MIB);
    let share = share(&budget, MIB);
    for _ in 0..100 {
        assert!(page(&share, MIB).is_some(), "and goes on, page by page");
    }
}

/// §read-ahead-in-bounds: never deadlock on a single large record.
#[tokio::test(start_paused = true)]
async fn a_record_that_is_larger_than_the_budget_gets_its_turn_alone() {
    let budget = Budget::new(MIB);
    let (one, other) = (share(&budget, 10 * MIB), share(&budget, 10 * MIB));
    let (limit, in_use) = page(&one, 10 * MIB).unwrap();
    assert_eq!((limit, budget.used()), (1, 10 * MIB));
    let mut waiting = Box::pin(other.room(|| {}));
    assert!((&mut waiting).now_or_never().is_none());
    drop(in_use);
    assert_eq!(waiting.now_or_never().expect("its turn").limit, 1);
}

#[tokio::test(start_paused = true)]
async fn who_holds_nothing_goes_before_who_reads_ahead() {
    let budget = Budget::new(64 * MIB);
    let (large, small) = (share(&budget, 10 * MIB), share(&budget, KIB));
    let filler = share(&budget, 10 * MIB);
    let filled: Vec<_> = std::iter::once(page(&filler, 10 * MIB).unwrap()).collect();
    let (_, mine) = page(&small, KIB).unwrap();
    let others: Vec<_> =
        (0..2).map(|_| page(&share(&budget, 10 * MIB), 10 * MIB).unwrap()).collect();
    let mut needy = Box::pin(large.room(|| {}));
    assert!((&mut needy).now_or_never().is_none(), "less is free than its record takes");
    assert!(page(&small, KIB).is_none(), "no reading ahead meanwhile");
    assert!(page(&share(&budget, KIB), KIB).is_some(), "a shard with empty hands goes on");
    drop(filled);
    assert_eq!(needy.now_or_never().expect("it adds up").limit, 1);
    assert!(page(&small, KIB).is_some());
    drop((mine, others));
}

#[tokio::test(start_paused = true)]
async fn who_leaves_while_waiting_holds_up_nobody() {
    let budget = Budget::new(MIB);
    let (one, other, small) =
        (share(&budget, 10 * MIB), share(&budget, 10 * MIB), share(&budget, 100 * KIB));
    let (_, in_use) = page(&one, 10 * MIB).unwrap();
    let mut leaving = Box::pin(other.room(|| {}));
    let mut staying = Box::pin(small.room(|| {}));
    assert!((&mut leaving).now_or_never().is_none() && (&mut staying).now_or_never().is_none());
    drop(leaving);
    drop(in_use);
    drop(staying.now_or_never().expect("there is room again"));
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn room_that_was_granted_to_who_left_is_given_back() {
    let budget = Budget::new(MIB);
    let (one, other) = (share(&budget, 10 * MIB), share(&budget, 10 * MIB));
    let (_, in_use) = page(&one, 10 * MIB).unwrap();
    let mut waiting = Box::pin(other.room(|| {}));
    assert!((&mut waiting).now_or_never().is_none());
    drop(in_use);
    assert!(budget.used() > 0, "it was served, and has not looked");
    drop(waiting);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn what_one_shard_learns_of_the_records_all_know() {
    let budget = Budget::new(64 * MIB);
    let (mut one, other, third) =
        (budget.share("orders", None), budget.share("orders", None), budget.share("orders", None));
    let first = one.room(|| {}).now_or_never().unwrap();
    assert_eq!(first.limit, 1, "a record may be of 10 MiB");
    let mut waiting = Box::pin(other.room(|| {}));
    let mut another = Box::pin(third.room(|| {}));
    assert!((&mut waiting).now_or_never().is_none(), "one of them is all that fits");
    assert!((&mut another).now_or_never().is_none());
    one.saw(full(KIB));
    let second = waiting.now_or_never().expect("no need to wait any more");
    let third = another.now_or_never().expect("no need to wait any more");
    assert!(second.limit > 10 && third.limit > 10, "{second:?} {third:?}");
    drop((first, second, third));
    assert!(
        budget.share("orders", None).room(|| {}).now_or_never().unwrap().limit > 10,
        "later ones too"
    );
    assert_eq!(budget.share("others", None).room(|| {}).now_or_never().unwrap().limit, 1);
}

/// Four shards of another stream are stuck, in a function of 128 MB.
#[tokio::test(start_paused = true)]
async fn a_stream_that_was_never_read_needs_room_for_a_record_as_it_may_have() {
    let budget = Budget::new(60 * MIB);
    let stuck = [7, 6, 6, 5].map(|mib| {
        let mut in_use = share(&budget, KIB).room(|| {}).now_or_never().unwrap().reservation;
        in_use.settle(mib * MIB);
        in_use
    });
    let share = |largest| budget.share("clicks", largest);
    let fallback = share(None);
    assert!(fallback.room(|| {}).now_or_never().is_none(), "it may have 10 MiB");
    let quiet: Vec<_> = (0..9).map(|_| share(Some(MIB))).collect();
    let first: Vec<_> = quiet.iter().map(|share| share.room(|| {}).now_or_never()).collect();
    assert!(first.iter().all(Option::is_some), "several at once");
    assert!(fallback.holds_nothing() && !quiet[0].holds_nothing());
    drop(stuck);
}

#[tokio::test(start_paused = true)]
async fn what_others_learn_of_the_records_holds_for_who_has_seen_none_too() {
    let budget = Budget::new(64 * MIB);
    let (mut other, mut quiet) = (budget.share("orders", None), budget.share("orders", None));
    quiet.saw(PageSize { records: 0, bytes: 0, limit: 1, behind_ms: Some(9) });
    assert_eq!(quiet.room(|| {}).now_or_never().unwrap().limit, 1);
    other.saw(full(KIB));
    assert_eq!(quiet.room(|| {}).now_or_never().unwrap().limit, 16);
}

#[tokio::test(start_paused = true)]
async fn a_page_that_was_larger_than_expected_is_paid_back_by_the_next() {
    let budget = Budget::new(MIB);
    let (one, other) = (share(&budget, 100 * KIB), share(&budget, 100 * KIB));
    let mut overdrawn = one.room(|| {}).now_or_never().unwrap().reservation;
    overdrawn.settle(10 * MIB);
    assert!(page(&other, 100 * KIB).is_none());
    assert!(page(&share(&budget, KIB), KIB).is_some(), "small pages are read all the same");
    drop(overdrawn);
    assert_eq!(budget.used(), 0);
    assert!(page(&other, 100 * KIB).is_some());
}

#[tokio::test(start_paused = true)]
async fn who_waits_goes_on_when_others_have_ended_and_its_own_part_is_larger() {
    let budget = Budget::new(MIB);
    let (stuck, waits) = (share(&budget, 100 * KIB), share(&budget, 10 * KIB));
    let others: Vec<_> = (0..98).map(|_| budget.share("orders", None)).collect();
    let mut overdrawn = stuck.room(|| {}).now_or_never().unwrap().reservation;
    overdrawn.settle(10 * MIB);
    let mut waiting = Box::pin(waits.room(|| {}));
    assert!((&mut waiting).now_or_never().is_none(), "a hundredth of a quarter is too little");
    drop(others);
    assert!(waiting.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_shard_at_its_tip_reserves_little() {
    let budget = Budget::new(64 * MIB);
    let mut share = share(&budget, KIB);
    share.saw(PageSize { records: 0, bytes: 0, limit: 100, behind_ms: Some(0) });
    let granted = share.room(|| {}).now_or_never().unwrap();
    assert!(budget.used() < 100 * KIB, "{}", budget.used());
    assert_eq!(granted.limit, 16);
}

#[tokio::test(start_paused = true)]
async fn where_memory_is_short_pages_grow_step_by_step() {
    let budget = Budget::new(64 * MIB);
    let mut share = budget.share("orders", None);
    let mut limits = Vec::new();
    for _ in 0..5 {
        let limit = share.room(|| {}).now_or_never().unwrap().limit;
        let records = limit as usize;
        share.saw(PageSize { records, bytes: records * 200, limit, behind_ms: Some(9) });
        limits.push(limit);
    }
    assert_eq!(limits, [1, 16, 256, 4_096, MOST_RECORDS]);
}

/// Twenty others with a backlog, each call of which takes a second: they hold what one record needs.
#[tokio::test(start_paused = true)]
async fn a_large_record_is_not_passed_for_ever() {
    for is_stuck in [false, true] {
        let budget = Budget::new(40 * MIB);
        let stuck = is_stuck.then(|| page(&share(&budget, 10 * MIB), 10 * MIB).unwrap());
        let pages = Arc::new(AtomicUsize::new(0));
        let mut others = JoinSet::new();
        for number in 0..20 {
            let (share, pages) = (share(&budget, MIB), pages.clone());
            others.spawn(async move {
                sleep(Duration::from_millis(50 * number)).await;
                loop {
                    let mut granted = share.room(|| {}).await;
                    granted.reservation.settle(2 * MIB);
                    sleep(Duration::from_secs(1)).await;
                    pages.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
        sleep(Duration::from_secs(5)).await;
        let large = share(&budget, 10 * MIB);
        let served = timeout(Duration::from_secs(60), large.room(|| {})).await;
        assert_eq!(served.is_ok(), !is_stuck);
        drop(served);
        let before = pages.load(Ordering::SeqCst);
        let _ = timeout(Duration::from_secs(600), large.room(|| {})).await;
        assert!(pages.load(Ordering::SeqCst) > before + 50, "the others go on");
        drop(stuck);
    }
}
