//! The indexes of the items that a lane has yet to examine.

use std::collections::VecDeque;

/// Ascending indexes. They are kept as bits, because the memory budget does not count an aggregate's user records,
/// of which there can be very many.
#[derive(Debug, Default)]
pub(super) struct IndexQueue {
    blocks: VecDeque<Block>,
    added: u64,
    removed: u64,
}

/// The members among 64 consecutive indexes.
#[derive(Debug)]
struct Block {
    start: u64,
    bits: u64,
    /// How many indexes were added before this block, which allows a binary search.
    added_before: u64,
}

impl Block {
    const LEN: u64 = u64::BITS as u64;

    fn indexes(&self) -> impl Iterator<Item = u64> {
        (0..Self::LEN).filter(|bit| self.bits & (1 << bit) != 0).map(|bit| self.start + bit)
    }
}

impl IndexQueue {
    pub(super) fn push(&mut self, index: u64) {
        match self.blocks.back_mut() {
            Some(last) if index < last.start + Block::LEN => last.bits |= 1 << (index - last.start),
            _ => self.blocks.push_back(Block { start: index, bits: 1, added_before: self.added }),
        }
        self.added += 1;
    }

    /// The index that has `count` others before it, if there are that many.
    pub(super) fn nth(&self, count: u64) -> Option<u64> {
        if count >= self.added - self.removed {
            return None;
        }
        let position = self.removed + count;
        let block = &self.blocks[self.blocks.partition_point(|it| it.added_before <= position) - 1];
        block.indexes().nth((position - block.added_before) as usize)
    }

    /// Removes the indexes below `index`, and returns their number.
    pub(super) fn remove_before(&mut self, index: u64) -> u64 {
        while self.blocks.pop_front_if(|block| block.start + Block::LEN <= index).is_some() {}
        let below = self.blocks.front().map_or(self.added, |block| {
            block.added_before + block.indexes().take_while(|it| *it < index).count() as u64
        });
        let count = below.saturating_sub(self.removed);
        self.removed += count;
        count
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_list_of_indexes(steps in prop::collection::vec((1..70_u64, 0..300_u64), 0..30)) {
            let mut queue = IndexQueue::default();
            let mut list = Vec::new();
            let mut index = 0;
            for (gap, kept) in steps {
                index += gap;
                queue.push(index);
                list.push(index);

                let first = (index + 1).saturating_sub(kept);
                let removed = list.extract_if(.., |index| *index < first).count();
                prop_assert_eq!(queue.remove_before(first), removed as u64);
                prop_assert_eq!(&(0..).map_while(|count| queue.nth(count)).collect::<Vec<_>>(), &list);
            }
        }
    }
}
