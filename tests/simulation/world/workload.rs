//! The kind of records and of handler that a history has.

use fastrand::Rng;

/// How many partition keys there are.
const KEYS: u64 = 5;

/// How the records are spread over the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    Even,
    /// One key has most records, so its lane falls behind.
    Hot,
    /// Each key in turn has several batches of consecutive records.
    Bursts,
}

/// Which records the handler declares invalid, except in the final run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    None,
    Scattered,
    /// So many in a row that a lane stops believing the handler.
    Stretches,
}

#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub keys: Keys,
    pub invalid: Invalid,
    /// Whether there is a destination even without a retry limit.
    pub has_destination: bool,
    /// Whether the handler is built with `each`.
    pub is_per_record: bool,
    /// Whether calls have a timeout, and some never return, except in the final run.
    pub hangs: bool,
}

impl Workload {
    pub fn of(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x10ad);
        Self {
            keys: [Keys::Even, Keys::Hot, Keys::Bursts][rng.usize(..3)],
            invalid: match rng.u32(0..8) {
                0 => Invalid::Scattered,
                1 => Invalid::Stretches,
                _ => Invalid::None,
            },
            has_destination: rng.u32(0..4) > 0,
            is_per_record: rng.u32(0..3) == 0,
            hangs: rng.u32(0..4) == 0,
        }
    }

    pub fn key_of(self, sequence: u64) -> String {
        let key = match self.keys {
            Keys::Hot if !sequence.is_multiple_of(3) => 0,
            Keys::Even | Keys::Hot => sequence % KEYS,
            Keys::Bursts => sequence / 25 % KEYS,
        };
        format!("key-{key}")
    }

    pub fn is_invalid(self, record: &leasehold::Record) -> bool {
        let sequence: u64 = record.sequence.as_str().parse().unwrap();
        match self.invalid {
            Invalid::None => false,
            Invalid::Scattered => sequence.is_multiple_of(13),
            Invalid::Stretches => (10..50).contains(&(sequence % 100)),
        }
    }
}
