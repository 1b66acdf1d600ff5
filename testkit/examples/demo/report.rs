//! The demo's final figures.

use std::fmt;

use indicatif::HumanCount;
use leasehold_testkit::audit::Audit;
use leasehold_testkit::tally::OwnerChange;

use crate::runs::number_of;

/// Which run was killed, and when, in epoch milliseconds.
#[derive(Clone, Copy)]
pub struct Kill {
    pub run: u64,
    pub at: i64,
}

pub struct Report<'a> {
    pub audit: &'a Audit,
    pub changes: &'a [OwnerChange],
    pub kill: Option<Kill>,
}

impl Report<'_> {
    /// The milliseconds from the kill to `change`, if the kill caused it.
    fn after_kill(&self, change: &OwnerChange) -> Option<i64> {
        let kill = self.kill.filter(|kill| number_of(&change.from) == Some(kill.run))?;
        (change.at >= kill.at).then_some(change.at - kill.at)
    }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Audit { put, processed, lost, repeated, .. } = self.audit;
        writeln!(f, "\nput         {}", HumanCount(*put))?;
        writeln!(f, "processed   {}", HumanCount(*processed))?;
        writeln!(f, "lost        {}", HumanCount(lost.len() as u64))?;
        let why = match self.kill {
            Some(_) if *repeated > 0 => " (what follows a killed run's checkpoint is read again)",
            _ => "",
        };
        writeln!(f, "repeated    {}{why}", HumanCount(*repeated))?;
        let planned = self.changes.iter().filter(|change| self.after_kill(change).is_none());
        let mut gaps: Vec<_> = planned.map(|change| change.gap_ms).collect();
        gaps.sort_unstable();
        if let Some(longest) = gaps.last() {
            let (count, median) = (gaps.len(), gaps[gaps.len() / 2]);
            let pause = format!("median {median} ms, longest {longest} ms");
            writeln!(f, "hand-overs  {count} while records flowed (pause: {pause})")?;
        }
        for change in self.changes {
            if let Some(seconds) = self.after_kill(change).map(|ms| ms as f64 / 1000.0) {
                writeln!(f, "take-over   {}, {seconds:.1} s after the kill", change.shard)?;
            }
        }
        Ok(())
    }
}
