//! The items of a page, in the form in which they wait for their lane.

use std::sync::Arc;

use crate::engine::processor::item::{Disposition, Item};
use crate::engine::renewal::watermark::ItemMark;
use crate::lease::lanes::lane_of_key;
use crate::record::Record;
use crate::record::kpl::Users;

// In bytes; see `Entry::tracking_size`.
pub(super) const TRACKED_RECORD: usize = 256;
const TRACKED_USER_RECORD: usize = 32;

/// One or more consecutive items of a page.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// Non-aggregated records, usually a whole page. They are not moved until they are handled.
    Plain {
        /// The index of the next record.
        index: u64,
        records: std::vec::IntoIter<Record>,
    },
    Item(Item),
    /// An aggregate. It is unpacked lazily, because its producer decides how many user records it holds.
    Aggregate {
        /// The index of the next user record.
        index: u64,
        users: Users,
        /// `None` if all of them are this lane's.
        own: Option<OwnUsers>,
    },
}

impl Entry {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Plain { records, .. } => records.len() as u64,
            Self::Item(_) => 1,
            Self::Aggregate { users, .. } => users.len() as u64,
        }
    }

    /// The approximate size in memory.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Plain { records, .. } => records.as_slice().iter().map(Record::size).sum(),
            Self::Item(item) => item.record.size(),
            Self::Aggregate { users, .. } => users.size(),
        }
    }

    /// What the watermark may take to note which of its items are done, if they are divided among lanes. Each unfinished
    /// item can split a range of done ones, which then keeps a record's position or, within an aggregate, only its bounds.
    pub(crate) fn tracking_size(&self) -> usize {
        match self {
            Self::Aggregate { users, .. } => TRACKED_RECORD + users.len() * TRACKED_USER_RECORD,
            _ => self.len() as usize * TRACKED_RECORD,
        }
    }

    /// Takes this lane's next item of a multi-item entry, to be handled. Returns `None` if none is left, and for
    /// [`Entry::Item`], which the caller takes by value.
    pub(crate) fn next(&mut self) -> Option<Item> {
        match self {
            Self::Plain { index, records } => {
                let record = records.next()?;
                let mark = ItemMark { index: *index, last: true };
                *index += 1;
                Some(Item { mark, record, what: Disposition::Handle })
            }
            Self::Item(_) => None,
            Self::Aggregate { index, users, own } => {
                if let Some(own) = own {
                    let others = own.distance(users.len())?;
                    users.pass_over(others);
                    *index += others as u64;
                }
                let record = users.next()?;
                let mark = ItemMark { index: *index, last: users.len() == 0 };
                *index += 1;
                Some(Item { mark, record, what: Disposition::Handle })
            }
        }
    }
}

/// Which of an aggregate's user records belong to one lane, so that it decodes no others.
#[derive(Clone, Debug)]
pub(crate) struct OwnUsers {
    /// The lane of each user record that was left when the aggregate was divided. All lanes share it.
    lanes: Arc<Box<[u8]>>,
    lane: u8,
}

impl OwnUsers {
    /// Divides the remaining `users` among so many `lanes`.
    pub(super) fn divide(users: &Users, lanes: usize) -> impl Iterator<Item = Self> + use<> {
        let all = Arc::new(users.groups(|key| lane_of_key(key, lanes) as u8));
        (0..lanes as u8).map(move |lane| Self { lanes: all.clone(), lane })
    }

    /// How many of the aggregate's last `left` user records precede this lane's next. `None` if it has no more.
    fn distance(&self, left: usize) -> Option<usize> {
        self.lanes[self.lanes.len() - left..].iter().position(|lane| *lane == self.lane)
    }
}
