//! The sizes of long explorations: a sample by default, and all of it with `FULL_SIZE=1`.

use std::collections::BTreeSet;
use std::ops::Range;

/// Whether explorations run at their full size, as under `make simulate`.
pub fn is_full_size() -> bool {
    std::env::var_os("FULL_SIZE").is_some_and(|value| value == "1")
}

/// `sample`, or `full` at full size.
pub fn sized<T>(sample: T, full: T) -> T {
    if is_full_size() { full } else { sample }
}

/// The numbers of `count` cases that differ only by chance. The sample is the first tenth.
pub fn cases(count: u64) -> Range<u64> {
    0..sized(count.div_ceil(10), count)
}

/// All `cases`. The sample is the first case of each `kind`.
pub fn each_kind<T, K: Ord>(
    cases: impl IntoIterator<Item = T>,
    kind: impl Fn(&T) -> K,
) -> impl Iterator<Item = T> {
    let mut seen = BTreeSet::new();
    cases.into_iter().filter(move |case| is_full_size() || seen.insert(kind(case)))
}

/// How often something rare happens in `count` cases. `play` returns that number for one case.
///
/// One case cannot tell rare from usual, so the sample plays the others too if it happens in the first.
pub fn count_rare(count: u64, mut play: impl FnMut(u64) -> usize) -> usize {
    match play(0) {
        0 if !is_full_size() => 0,
        first => first + (1..count).map(play).sum::<usize>(),
    }
}

/// The number in an environment variable that sizes an exploration, such as `SEEDS`.
///
/// # Panics
/// If the variable is set to anything else, which would otherwise run the default size unnoticed.
pub fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, and is {text:?}")))
}
