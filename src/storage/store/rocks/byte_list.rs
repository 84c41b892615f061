//! Stores many short byte strings in one buffer, such as the keys of a write batch, and sorts them.

use std::ops::Range;

/// The items that a buffer keeps room for, however few it had.
const SPARE_ITEMS: usize = 4096;

/// The capacity that a buffer keeps after it has held `len` items: enough for a similar batch. So the batches of an import
/// touch no fresh memory, and the first small batch after it frees the buffers.
pub(super) fn kept_capacity(len: usize) -> usize {
    4 * len + SPARE_ITEMS
}

/// Empties `buffer` for the next batch.
pub(super) fn recycle<T>(buffer: &mut Vec<T>) {
    let kept = kept_capacity(buffer.len());
    buffer.clear();
    buffer.shrink_to(kept);
}

#[derive(Default)]
pub(super) struct ByteList {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl ByteList {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The length of all strings together.
    pub(super) fn total_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn get(&self, position: usize) -> &[u8] {
        let begin = position.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[begin..self.ends[position]]
    }

    /// Makes room for `count` more strings, of `bytes` together.
    pub(super) fn reserve(&mut self, count: usize, bytes: usize) {
        self.ends.reserve(count);
        self.bytes.reserve(bytes);
    }

    /// Adds the string that `append` appends to the buffer.
    pub(super) fn push(&mut self, append: impl FnOnce(&mut Vec<u8>)) {
        append(&mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    pub(super) fn pop(&mut self) {
        self.ends.pop();
        self.bytes.truncate(self.ends.last().copied().unwrap_or(0));
    }

    pub(super) fn recycle(&mut self) {
        recycle(&mut self.bytes);
        recycle(&mut self.ends);
    }

    /// `positions` in the order of their strings. Equal strings keep their order.
    pub(super) fn sorted(&self, positions: Range<usize>) -> Vec<usize> {
        if positions.len() < 2 {
            return positions.collect();
        }
        let shared = positions.clone().fold(self.get(positions.start), |shared, position| {
            let string = self.get(position);
            if string.starts_with(shared) {
                return shared;
            }
            &shared[..shared.iter().zip(string).take_while(|(a, b)| a == b).count()]
        });
        // Numbers sort several times as fast as strings: the first 12 bytes that are not shared, then the position.
        let number = |position: usize| {
            let rest = &self.get(position)[shared.len()..];
            let head = rest.first_chunk::<16>().copied();
            let head = head.unwrap_or_else(|| std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)));
            (u128::from_be_bytes(head) >> 32 << 32) | u128::from(u32::try_from(position).expect("they fit into memory"))
        };
        let position_of = |number: &u128| *number as u32 as usize;
        let mut numbers: Vec<u128> = positions.map(number).collect();
        numbers.sort_unstable();
        for alike in numbers.chunk_by_mut(|a, b| *a >> 32 == *b >> 32) {
            alike.sort_by(|a, b| self.get(position_of(a)).cmp(self.get(position_of(b))));
        }
        numbers.iter().map(position_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Strings that share long beginnings, repeat, or differ only in trailing zeros.
        #[test]
        fn the_order_is_that_of_a_stable_sort(
            shared in 0..20_usize,
            parts in vec((0..18_usize, vec(0..2_u8, 0..4)), 0..60),
            from in 0..3_usize,
        ) {
            let strings: Vec<Vec<u8>> = parts.into_iter().map(|(ones, end)| [vec![1; shared + ones], end].concat()).collect();
            let mut list = ByteList::default();
            strings.iter().for_each(|string| list.push(|bytes| bytes.extend_from_slice(string)));
            let mut expected: Vec<usize> = (from..strings.len()).collect();
            expected.sort_by_key(|position| &strings[*position]);
            prop_assert_eq!(list.sorted(from..list.len()), expected);
        }
    }
}
