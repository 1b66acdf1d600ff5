//! What is handed on to be handled, and where it stands.

use crate::engine::renewal::watermark::Mark;
use crate::record::Record;

/// A record on its way to the handler.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) mark: Mark,
    pub(crate) record: Record,
    pub(crate) what: Disposition,
}

/// What is to be worked off together. A record that cannot be handed on is never among others: whatever
/// becomes of it, becomes of all that it is together with.
#[derive(Debug)]
pub(crate) enum Items {
    /// These are for the handler.
    Good { marks: Vec<Mark>, records: Vec<Record> },
    /// This one cannot be handed on, for this reason.
    Broken { mark: Mark, record: Record, reason: Box<str> },
}

impl Default for Items {
    fn default() -> Self {
        Self::Good { marks: Vec::new(), records: Vec::new() }
    }
}

impl Items {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Good { marks, .. } => marks.len(),
            Self::Broken { .. } => 1,
        }
    }

    /// Those that are like the first of them, and the others; each in order.
    pub(crate) fn apart(self, of: impl Fn(&Record) -> bool) -> [Self; 2] {
        let Self::Good { marks, records } = self else { return [self, Self::default()] };
        let Some(first) = records.first().map(&of) else { return Default::default() };
        let (like, others): (Vec<_>, Vec<_>) =
            marks.into_iter().zip(records).partition(|(_, record)| of(record) == first);
        [like, others].map(|items| {
            let (marks, records) = items.into_iter().unzip();
            Self::Good { marks, records }
        })
    }

    /// Those that come before the item of this number.
    pub(crate) fn before(self, index: u64) -> Self {
        match self {
            Self::Good { mut marks, mut records } => {
                marks.truncate(marks.partition_point(|mark| mark.index < index));
                records.truncate(marks.len());
                Self::Good { marks, records }
            }
            Self::Broken { ref mark, .. } if mark.index >= index => Self::default(),
            broken @ Self::Broken { .. } => broken,
        }
    }

    /// The number behind the last.
    pub(crate) fn end(&self) -> u64 {
        match self {
            Self::Good { marks, .. } => marks.last().map_or(0, |mark| mark.index + 1),
            Self::Broken { mark, .. } => mark.index + 1,
        }
    }

    /// The number of the first.
    pub(crate) fn first(&self) -> Option<u64> {
        match self {
            Self::Good { marks, .. } => marks.first().map(|mark| mark.index),
            Self::Broken { mark, .. } => Some(mark.index),
        }
    }

    /// Adds an item, or gives back one that has no place among these.
    #[must_use]
    pub(crate) fn push(&mut self, item: Item) -> Option<Item> {
        let Self::Good { marks, records } = self else { return Some(item) };
        if matches!(item.what, Disposition::Broken(_)) && !marks.is_empty() {
            return Some(item);
        }
        let Item { mark, record, what } = item;
        match what {
            Disposition::Broken(reason) => *self = Self::Broken { mark, record, reason },
            Disposition::Handle | Disposition::Pass => {
                marks.push(mark);
                records.push(record);
            }
        }
        None
    }
}

/// What is to be done with a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Disposition {
    /// It is for the handler.
    Handle,
    /// Nothing: it counts as done.
    Pass,
    /// It cannot be handed on, for this reason.
    Broken(Box<str>),
}
