//! The stack of open arrays and objects, with one bit for each.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Container {
    Array,
    Object,
}

/// The open containers, innermost last.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    depth: usize,
    /// The innermost 64 or fewer. The lowest bit is the innermost.
    last: u64,
    /// The outer containers, 64 per word.
    outer: Vec<u64>,
}

const WORD_BITS: usize = u64::BITS as usize;

impl Nesting {
    pub(super) fn depth(&self) -> usize {
        self.depth
    }

    pub(super) fn innermost(&self) -> Option<Container> {
        let object = self.last & 1 == 1;
        (self.depth > 0).then_some(if object { Container::Object } else { Container::Array })
    }

    /// Opens a container. The depth cannot exceed `max_depth`, which limits how far the stack grows.
    pub(super) fn open(&mut self, container: Container, max_depth: usize) {
        if self.depth > 0 && self.depth.is_multiple_of(WORD_BITS) {
            if self.outer.len() == self.outer.capacity() {
                let left = (max_depth / WORD_BITS).saturating_sub(self.outer.len());
                let room = self.outer.len().min(left).max(1);
                self.outer.reserve_exact(room);
            }
            self.outer.push(self.last);
            self.last = 0;
        }
        self.last = self.last << 1 | u64::from(container == Container::Object);
        self.depth += 1;
    }

    /// Closes the innermost container.
    pub(super) fn close(&mut self) {
        self.depth -= 1;
        self.last >>= 1;
        if self.depth > 0 && self.depth.is_multiple_of(WORD_BITS) {
            self.last = self.outer.pop().unwrap_or_default();
        }
    }

    /// The heap memory used, in bytes.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.outer.capacity() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_close_in_reverse_order() {
        let mut nesting = Nesting::default();
        let at = |depth: usize| match depth % 3 {
            0 => Container::Object,
            _ => Container::Array,
        };
        for depth in 0..1000 {
            assert_eq!(nesting.depth(), depth);
            nesting.open(at(depth), 1000);
            assert_eq!(nesting.innermost(), Some(at(depth)));
        }
        for depth in (0..1000).rev() {
            assert_eq!(nesting.innermost(), Some(at(depth)));
            nesting.close();
            // Cross word boundaries in both directions.
            nesting.open(at(depth), 1000);
            nesting.close();
        }
        assert_eq!((nesting.depth(), nesting.innermost()), (0, None));
    }
}
