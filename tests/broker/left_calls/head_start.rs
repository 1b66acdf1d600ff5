//! The head start of a lease's owner after an outage of the lease table (§owner-goes-first).

use std::sync::atomic::AtomicUsize;

use super::*;

/// The times at which a service that waits for a crashed owner's shard acquires it, and first calls the handler. They
/// count from the lease's expiry, which comes 10 s after `faults` begin.
async fn take_over(
    target: &Target,
    subscription: Subscription,
    faults: impl Future<Output = ()>,
) -> (Duration, Duration) {
    let expiry = target.crash().await;
    let expires_at = Instant::now() + LEASE_DURATION;
    target.serve(subscription, async { tokio::join!(faults, sleep(secs(70))).0 }).await;

    let applied = target.scene.table.applied.lock().unwrap();
    let acquisition = applied.iter().find(|write| is_acquisition(&write.change));
    let acquired_at = acquisition.expect("the shard is acquired").at;
    (acquired_at - expires_at, target.calls()[0].since(expiry))
}

/// Lets all calls to the table fail from 5 s before the expiry until so many seconds after it.
async fn outage_until(target: &Target, seconds: u64) {
    sleep(secs(5)).await;
    target.scene.table.is_down(true);
    sleep(secs(5 + seconds)).await;
    target.scene.table.is_down(false);
}

/// §take-over-in-time
#[seeded::test]
async fn without_a_failed_call_an_expired_lease_is_acquired_at_once() {
    let (acquired, _) = take_over(&Target::new(), subscription(), async {}).await;
    assert!(acquired < Duration::from_millis(100), "{acquired:?}");
}

#[seeded::test]
async fn expired_lease_is_left_to_its_owner_for_5_seconds_after_a_failed_call() {
    let target = Target::new();
    let (acquired, _) = take_over(&target, subscription(), outage_until(&target, 3)).await;
    // The last call that failed came up to a second before the outage's end.
    assert!((secs(7)..secs(9)).contains(&acquired), "{acquired:?}");
}

#[seeded::test]
async fn run_that_would_not_wait_gives_no_head_start() {
    for (is_function, subscription) in
        [(false, subscription()), (true, subscription().transaction_tables(["totals"]))]
    {
        // The call hangs, because this table cannot commit.
        let target = Target { is_function, ..Target::new().hanging(|_| true) };
        let expires_at = Instant::now() + LEASE_DURATION;
        target.crash().await;
        let broker = target.scene.broker().subscribe(subscription, target.clone());
        let run = timeout(secs(20), broker.run(Run::until_stopped()));
        tokio::join!(run, outage_until(&target, 3)).0.unwrap_err();

        let acquired = target.scene.table.applied.lock().unwrap()[0].at - expires_at;
        assert!(acquired <= Duration::from_millis(4_100), "{is_function}: {acquired:?}");
    }
}

#[seeded::test]
async fn scheduled_runs_stay_during_a_head_start() {
    let kinds: [fn(Run) -> Run; 3] =
        [|run| run.relay(secs(60)), |run| run.recover(true), |run| run.stop_when_caught_up(true)];
    for kind in kinds {
        let run = kind(Run::lasting(secs(120)));
        let target = Target::new();
        let expiry = target.crash().await;
        let broker = target.broker();
        tokio::join!(broker.run(run), outage_until(&target, 3)).0.unwrap();
        target.assert_called_at(0, expiry + WAIT);
    }
}

/// The owner repeats its own throttled acquisition about ten times a second, and must be the first to get through.
#[seeded::test]
async fn throttled_acquisition_is_repeated_only_after_the_head_start() {
    let target = Target::new();
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = attempts.clone();
    target.scene.table.fail(move |_, _| {
        counted.fetch_add(1, Ordering::SeqCst);
        WriteFault::Throttle
    });
    let throttling = async {
        // The head start ends 15 s after the expiry, even though the table keeps failing.
        sleep(LEASE_DURATION + Duration::from_millis(14_900)).await;
        assert_eq!(attempts.load(Ordering::SeqCst), 3, "one attempt every 5 s");
        sleep(secs(3)).await;
        assert!(attempts.load(Ordering::SeqCst) > 10, "{attempts:?}");
        target.scene.table.fail(|_, _| WriteFault::Pass);
    };
    let (_, called) = take_over(&target, subscription(), throttling).await;
    assert!(called < WAIT + secs(1), "{called:?}");
}

/// A throttled `BatchGetItem` succeeds, and leaves some of its rows unread.
#[seeded::test]
async fn unread_row_counts_as_a_failed_call() {
    let scene = Scene::new(2);
    let (crashed, unread) = (scene.shard(0), scene.shard(1));
    scene.put(&crashed, ["a"]);
    let target = Target { scene: Arc::new(scene), ..Target::new() };
    let table = &target.scene.table;
    // The row of the second shard fails only in calls that also read the first, whose lease expires at the same time.
    table.hold_as_stranger(&unread).await;
    let faults = async {
        sleep(Duration::from_millis(10_010)).await;
        table.leave_unread([unread.as_str()]);
        sleep(Duration::from_millis(20)).await;
        table.leave_unread([]);
    };
    let (acquired, _) = take_over(&target, subscription(), faults).await;
    assert!((secs(5)..secs(6)).contains(&acquired), "{acquired:?}");
}

/// Without a head start, the first call comes when the wait has ended and the table answers, and no sooner.
#[seeded::test]
async fn head_start_delays_no_record_after_a_kill() {
    let mut longest = Duration::ZERO;
    for outage_end in [0, 3, 7, 12, 14, 15, 17, 19, 22, 30] {
        for keeps_failing in [false, true] {
            let target = Target::new();
            let faults = async {
                outage_until(&target, outage_end).await;
                target.scene.table.throttle_stream_row(keeps_failing);
                sleep(secs(30)).await;
                target.scene.table.throttle_stream_row(false);
                sleep(secs(10)).await;
            };
            let (_, called) = take_over(&target, subscription(), faults).await;
            let delay = called - WAIT.max(secs(outage_end));
            assert!(delay <= secs(2), "{outage_end} s, {keeps_failing}: {delay:?}");
            longest = longest.max(delay);
        }
    }
    println!(
        "after a kill, the first record came at most {longest:?} after the earliest possible time"
    );
}

#[cfg(feature = "lambda-target")]
#[seeded::test]
async fn half_busy_shard_keeps_up_with_a_standby_and_an_outage_each_minute() {
    use super::site::{OK, Site};

    const MINUTES: u64 = 8;
    let site = Site::new(30, |_, _| OK.after(Duration::from_millis(500)));
    let shard = site.shard();
    let table = &site.scene.table;
    let stop = CancellationToken::new();
    let serve = async |after: Duration| {
        sleep(after).await;
        let broker = site.scene.broker().subscribe(subscription().batch_size(1), site.target());
        broker.run(Run::until_stopped().relay(secs(60)).stopped_by(stop.clone())).await.unwrap()
    };
    let load = async {
        for second in 0..MINUTES * 60 {
            // Each outage begins at another phase of the renewals and polls.
            let begins = 10 + second / 60;
            table.is_down((begins..begins + 12).contains(&(second % 60)));
            site.scene.put(&shard, [second]);
            sleep(secs(1)).await;
        }
        sleep(secs(5)).await;
        let checkpoint = table.checkpoint(&shard).await;
        stop.cancel();
        checkpoint.unwrap().parse::<u64>().unwrap()
    };
    let (owner, standby, handled) =
        tokio::join!(biased; serve(Duration::ZERO), serve(Duration::from_millis(2_300)), load);

    // The site begins with one record.
    let records = MINUTES * 60 + 1;
    println!("the shard handled {} % of its load", 100 * handled / records);
    assert_eq!(handled, records);
    assert_eq!((owner.lost, standby.lost), (MINUTES, 0), "each outage costs the owner its lease");
}
