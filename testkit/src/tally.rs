//! Counts the output of the `jsonl` handler while its file grows.

use std::collections::{HashMap, HashSet};
use std::io::{self, Read};

use crate::deliveries::{Delivery, Log};

/// A change of a shard's owner, as seen in the delivered records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerChange {
    /// The shard's id.
    pub shard: String,
    /// The invocation that owned the shard before.
    pub from: String,
    /// When the new owner handled its first record, in epoch milliseconds.
    pub at: i64,
    /// The time since the previous owner's last record.
    pub gap_ms: i64,
}

/// The deliveries so far. [`Audit`](crate::audit::Audit) checks them at the end.
#[derive(Debug, Default)]
pub struct Tally {
    /// All complete lines.
    pub log: Log,
    /// The changes of owner, in their order.
    pub changes: Vec<OwnerChange>,
    /// The line that is still being written.
    rest: Vec<u8>,
    seen: HashSet<(String, String)>,
    /// The invocation and time of each shard's last record.
    last: HashMap<String, (String, i64)>,
}

impl Tally {
    /// Counts the lines appended to `file` since the last call.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(&mut self, mut file: impl Read) -> io::Result<()> {
        file.read_to_end(&mut self.rest)?;
        let complete = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let new = Log::parse(self.rest.drain(..complete).as_slice());
        self.log.torn += new.torn;
        new.deliveries.into_iter().for_each(|delivery| self.add(delivery));
        Ok(())
    }

    fn add(&mut self, delivery: Delivery) {
        let (shard, at) = (delivery.shard.clone(), delivery.at);
        self.seen.insert((shard.clone(), delivery.sequence.clone()));
        let last = self.last.insert(shard.clone(), (delivery.invocation.clone(), at));
        if let Some((from, since)) = last.filter(|(from, _)| *from != delivery.invocation) {
            self.changes.push(OwnerChange { shard, from, at, gap_ms: (at - since).max(0) });
        }
        self.log.deliveries.push(delivery);
    }

    /// How many records were delivered at least once.
    pub fn processed(&self) -> u64 {
        self.seen.len() as u64
    }

    /// The number of duplicate deliveries.
    pub fn repeated(&self) -> u64 {
        self.log.deliveries.len() as u64 - self.processed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_do_not_depend_on_read_boundaries() {
        let line = |by: &str, sequence: u8, at: i64| {
            format!(
                r#"{{"invocation":"{by}","stream":"s","shard":"0","sequence":"{sequence}","data":"","at":{at}}}"#
            ) + "\n"
        };
        let torn = line("a", 2, 20)[..30].to_owned();
        let text = [line("a", 1, 10), torn, line("b", 1, 900), line("b", 2, 901)].concat();
        let change = OwnerChange { shard: "0".into(), from: "a".into(), at: 900, gap_ms: 890 };
        for cut in 0..text.len() {
            let (mut tally, (first, second)) = (Tally::default(), text.as_bytes().split_at(cut));
            tally.read(first).unwrap();
            tally.read(second).unwrap();
            assert_eq!((tally.processed(), tally.repeated(), tally.log.torn), (2, 1, 1));
            assert_eq!(tally.changes, std::slice::from_ref(&change));
        }
    }
}
