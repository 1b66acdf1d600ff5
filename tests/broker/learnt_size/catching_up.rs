//! Timeouts that have nothing to do with the size must hardly slow a lane down. Each call takes 0.4 s, however many
//! records it has, so small calls cost the most.
//!
//! The time is compared with that of a reader which learns no size: its calls end just before their timeout, with an
//! ordinary error. Without transactions, that is the time of release 0.6.0. With them, that release was at most 1 %
//! quicker, and often much slower.

use leasehold_testkit::sample;

use super::*;

const BACKLOG: usize = 18_000;
const CALL: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug)]
enum Trouble {
    /// Calls hang if they start within so many seconds after the tenth.
    Hang(u64),
    /// From this second on, and for as long as 20 timeouts, only 40 records fit in a timeout.
    SlowSpell(u64),
    /// A tenth of the calls hang, chosen with this seed.
    Chance(u64),
}

impl Trouble {
    /// Returns how long each call takes, given its number of records.
    fn call_times(self, timeout: Duration) -> impl Fn(usize) -> Duration + Send + Sync + 'static {
        let began = Instant::now();
        let is_within = move |second: u64, length: Duration| {
            began.elapsed().checked_sub(Duration::from_secs(second)).is_some_and(|it| it < length)
        };
        let seed = if let Self::Chance(seed) = self { seed } else { 0 };
        let random = Mutex::new(fastrand::Rng::with_seed(seed));
        move |records| match self {
            Self::Hang(seconds) if is_within(10, Duration::from_secs(seconds)) => Duration::MAX,
            Self::SlowSpell(second) if is_within(second, 20 * timeout) => {
                CALL.max(timeout * records as u32 / 41)
            }
            Self::Chance(_) if random.lock().unwrap().u8(..10) == 0 => Duration::MAX,
            _ => CALL,
        }
    }
}

/// The time that the backlog takes. A call that would outlast the `timeout` has the ending `overdue`.
async fn catch_up(mode: Mode, timeout: Duration, trouble: Trouble, overdue: Ending) -> Duration {
    let site = Site::with_backlog(BACKLOG);
    let call_time = trouble.call_times(timeout);
    let ending = move |batch: &[Record]| match call_time(batch.len()) {
        time if time < timeout => Ending::SucceedsAfter(time),
        _ => overdue,
    };
    let began = Instant::now();
    let subscription = mode.subscription(timeout).bisect_batch_on_error(true);
    site.reader(subscription, ending).run(until_caught_up()).await.unwrap();

    site.assert_done_once(mode, BACKLOG);
    site.log.0.lock().unwrap().last_success_at.unwrap() - began
}

async fn assert_hardly_slower(trouble: Trouble) {
    for timeout in sample::sized(&[3][..], &[3, 60, 120]) {
        let timeout = Duration::from_secs(*timeout);
        for mode in MODES {
            let error = Ending::FailsAfter(timeout - Duration::from_millis(1));
            let without_learning = catch_up(mode, timeout, trouble, error).await;
            let time = catch_up(mode, timeout, trouble, Ending::Hangs).await;
            let case = format!(
                "{trouble:?}, {mode:?}, timeout {timeout:?}: {time:.1?}, and {without_learning:.1?} without learning"
            );
            println!("{case}");
            assert!(time <= without_learning.mul_f64(1.2), "{case}");
        }
    }
}

#[seeded::test]
async fn short_hang_does_not_slow_the_catching_up() {
    assert_hardly_slower(Trouble::Hang(20)).await;
}

#[seeded::test]
async fn long_hang_does_not_slow_the_catching_up() {
    assert_hardly_slower(Trouble::Hang(300)).await;
}

#[seeded::test]
async fn size_rises_again_after_a_slow_spell() {
    // If the spell has begun before the run, no full batch has ever succeeded.
    for second in [0, 10] {
        assert_hardly_slower(Trouble::SlowSpell(second)).await;
    }
}

#[seeded::test]
async fn random_timeouts_hardly_slow_the_catching_up() {
    for seed in sample::cases(3) {
        assert_hardly_slower(Trouble::Chance(seed)).await;
    }
}
