//! The sizes of long explorations: a sample in `make test`, and all of it with `FULL_SIZE=1`.

use std::ops::Range;

/// Whether explorations run at their full size, as under `make simulate`.
pub fn is_full_size() -> bool {
    std::env::var_os("FULL_SIZE").is_some_and(|value| value == "1")
}

/// `sample`, or `full` at full size.
pub fn sized<T>(sample: T, full: T) -> T {
    if is_full_size() { full } else { sample }
}

/// The numbers of `count` cases. The sample is the first tenth.
pub fn cases(count: u64) -> Range<u64> {
    0..sized(count.div_ceil(10), count)
}

/// The number in an environment variable that sizes an exploration, such as `SEEDS`.
///
/// # Panics
/// If the variable is set to anything else, which would otherwise run the default size unnoticed.
pub fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, and is {text:?}")))
}
