//! What is written: random bytes, marked, so that a read tells which write it saw.

use std::ops::RangeInclusive;

use crate::random::{Random, bytes};

/// Stores that keep equal parts of bodies once have less to do for a load that repeats itself than for their users. So no two parts of
/// this length are equal, in one body or in two.
const PART_LEN: usize = 64 * 1024;
/// At the beginning of a body.
const MARK_LEN: usize = size_of::<u64>();

/// The bytes that a client writes again and again, each time with another mark.
pub(super) struct Body(Vec<u8>);

impl Body {
    /// Up to `len` bytes that belong to the seed.
    pub(super) fn new(seed: u64, len: usize) -> Self {
        Self(bytes(seed, len))
    }

    /// `len` bytes with a mark; `unique` is another number for each body of this seed.
    pub(super) fn marked(&mut self, mark: u64, unique: u64, len: usize) -> &[u8] {
        let body = &mut self.0[..len];
        for part in body.chunks_mut(PART_LEN) {
            write(part.get_mut(MARK_LEN..).unwrap_or_default(), unique);
        }
        write(body, mark);
        body
    }
}

/// Each length is as likely.
pub(super) fn draw_len(random: &mut Random, size: &RangeInclusive<usize>) -> usize {
    let more = random.below((size.end() - size.start()) as u64 + 1);
    size.start() + usize::try_from(more).expect("it is not above a length")
}

/// The first and the last offset of `len` bytes within an object. Each position is as likely.
pub(super) fn draw_range(random: &mut Random, len: usize, object_len: usize) -> RangeInclusive<usize> {
    let first = draw_len(random, &(0..=object_len.saturating_sub(len)));
    first..=first + len.saturating_sub(1)
}

/// What marks a body that begins so; 0 if that is too short.
pub(super) fn mark_of(start: &[u8]) -> u64 {
    start.first_chunk().map_or(0, |mark| u64::from_le_bytes(*mark))
}

fn write(place: &mut [u8], number: u64) {
    let len = place.len().min(MARK_LEN);
    place[..len].copy_from_slice(&number.to_le_bytes()[..len]);
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ranges_cover_the_object_and_stay_inside_it() {
        let mut random = Random::new(1);
        let ranges: HashSet<_> = (0..100).map(|_| draw_range(&mut random, 4, 6)).collect();
        assert_eq!(ranges, HashSet::from([0..=3, 1..=4, 2..=5]));
    }

    #[test]
    fn no_two_parts_are_equal() {
        let mut body = Body::new(1, 5 * PART_LEN + 20);
        let mut parts = HashSet::new();
        for unique in 1..=3 {
            let marked = body.marked(0, unique, 5 * PART_LEN + 20);
            assert_eq!(mark_of(marked), 0);
            parts.extend(marked.chunks(PART_LEN).map(<[u8]>::to_vec));
        }
        assert_eq!(parts.len(), 3 * 6);
        for len in 0..20 {
            let marked = body.marked(0x0102_0304_0506_0708, 9, len);
            assert_eq!((marked.len(), mark_of(marked) != 0), (len, len >= MARK_LEN));
        }
    }
}
