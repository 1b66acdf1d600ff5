//! The seed of the tests on a paused clock.

use std::cell::LazyCell;

thread_local! {
    /// Each test has its own thread, and its output is shown if it fails.
    static SEED: LazyCell<u64> = LazyCell::new(|| {
        let seed = match std::env::var("SEED").unwrap_or_default().as_str() {
            "" => 0,
            text => text.parse().unwrap_or_else(|_| panic!("SEED={text} is not a number")),
        };
        println!("SEED={seed} repeats this test");
        seed
    });
}

/// The variable `SEED`, or 0. A test's first call prints it.
pub fn current() -> u64 {
    SEED.with(|seed| **seed)
}

/// The seed for one of a test's numbered cases. Another `SEED` gives every case another one.
pub fn of_case(case: u64) -> u64 {
    case.wrapping_add(current().wrapping_mul(1_000_003))
}
