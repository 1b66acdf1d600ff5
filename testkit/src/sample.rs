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
