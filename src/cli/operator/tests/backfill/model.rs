//! Random histories of writes, scans, roll-overs and kills (§backfill-is-exact).

use super::super::bank::Fault;
use super::*;

const ITEMS: u32 = 30;
const SIGHTS: [&str; 4] =
    ["killed while preparing", "killed while delivering", "two at once", "read before"];

/// Returns what happened, and whether the view ends up exact.
async fn play(seed: u64, undoes_changes: bool) -> (BTreeSet<&'static str>, bool) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let partitions = rng.usize(1..=3);
    let mut orders = Orders::new(partitions, ITEMS * 2 / 3);
    orders.settings.margin = secs(rng.u64(1..=10));
    if !undoes_changes {
        orders.settings.view_type = "NEW_IMAGE".to_owned();
    }
    let mut sights = BTreeSet::new();
    if rng.bool() {
        orders.run(Subscription::new(STREAM)).await;
        sights.insert("read before");
    }
    let mut faults = rng.fork();
    orders.bank.inject(move |_| match faults.u8(..10) {
        0 => Fault::LostReply,
        1 => Fault::Late(Duration::from_millis(faults.u64(..8_000))),
        _ => Fault::None,
    });
    let mut writer = rng.fork();
    let write = async {
        loop {
            sleep(Duration::from_millis(writer.u64(..2_000))).await;
            match writer.u8(..30) {
                0 => orders.roll_over(writer.usize(..partitions)),
                kind => orders.write(writer.u32(..ITEMS), kind < 8),
            }
        }
    };
    let operate = async {
        sleep(secs(rng.u64(..20))).await;
        for attempt in 0..50 {
            let is_killed_in_delivery = attempt < 4 && rng.u8(..3) == 0;
            let lifetime = Duration::from_millis(match attempt {
                _ if is_killed_in_delivery => rng.u64(..3_000),
                0..4 => rng.u64(..50_000),
                _ => 600_000,
            });
            let kill = async {
                while is_killed_in_delivery && orders.phase().await != Some(Phase::Delivering) {
                    sleep(Duration::from_millis(100)).await;
                }
                sleep(lifetime).await;
            };
            let rival = rng.u8(..4) == 0 && attempt < 4;
            let delay = Duration::from_millis(rng.u64(..40_000));
            // The command asks before it repeats a finished backfill.
            let second = async {
                sleep(delay).await;
                if rival && orders.phase().await != Some(Phase::Finished) {
                    sights.insert("two at once");
                    drop(orders.backfill().await);
                }
            };
            tokio::select! {
                biased;
                _ = async { tokio::join!(biased; orders.backfill(), second) } => {}
                _ = timeout(secs(600), kill) => {}
            }
            match orders.phase().await {
                Some(Phase::Finished) if !orders.site.survey().await.pause.is_editing() => return,
                Some(Phase::Preparing) => sights.insert("killed while preparing"),
                Some(Phase::Delivering) => sights.insert("killed while delivering"),
                _ => false,
            };
        }
        panic!("no backfill finished: {:?}", orders.backfill().await);
    };
    tokio::select! {
        biased;
        () = operate => {}
        () = write => {}
    }
    orders.bank.inject(|_| Fault::None);
    sleep(secs(10)).await;
    let is_exact = orders.is_exact().await;
    (sights, is_exact)
}

#[test]
fn no_history_of_backfills_leaves_a_wrong_view() {
    let sights = play_seeds(async |seed| {
        let (sights, is_exact) = play(seed, true).await;
        assert!(is_exact);
        sights
    });
    assert!(sights.is_none_or(|sights| sights == SIGHTS.into()), "some situations never arose");
}

#[seeded::test]
async fn the_model_notices_if_the_changes_are_not_undone() {
    let mut wrong = 0;
    for seed in 0..5 {
        wrong += u32::from(!play(seed, false).await.1);
    }
    assert!(wrong > 0);
}
