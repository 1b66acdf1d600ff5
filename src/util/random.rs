//! Random ids, and the seed that makes them and the back-off jitter repeatable in tests.

use uuid::Uuid;

#[cfg(any(test, feature = "test-util"))]
thread_local! {
    static SEEDED_IDS: std::cell::RefCell<Option<fastrand::Rng>> = const { std::cell::RefCell::new(None) };
}

/// A random id. It uses the system's randomness each time, because a machine snapshot would copy a generator's state.
pub(crate) fn uuid() -> Uuid {
    #[cfg(any(test, feature = "test-util"))]
    if let Some(bits) = SEEDED_IDS.with_borrow_mut(|ids| Some(ids.as_mut()?.u128(..))) {
        return uuid::Builder::from_random_bytes(bits.to_le_bytes()).into_uuid();
    }
    Uuid::new_v4()
}

/// Seeds this thread's jitter and ids. Only for leasehold's own tests: owner ids are then no longer unique.
#[cfg(any(test, feature = "test-util"))]
pub fn seed_thread(seed: u64) {
    fastrand::seed(seed);
    SEEDED_IDS.set(Some(fastrand::Rng::with_seed(!seed)));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draws(seed: u64) -> (Uuid, Uuid, u64) {
        seed_thread(seed);
        (uuid(), uuid(), fastrand::u64(..))
    }

    #[test]
    fn a_seed_repeats_ids_and_jitter() {
        let first = draws(1);
        assert_ne!(first.0, first.1);
        assert_eq!(draws(1), first);
        assert_ne!(draws(2), first);
    }

    #[test]
    fn other_threads_keep_random_ids() {
        let of_new_thread = || {
            seed_thread(1);
            std::thread::spawn(uuid).join().unwrap()
        };
        assert_ne!(of_new_thread(), of_new_thread());
    }
}
