//! Splitting a packet into pieces that fit into envelopes, and joining them at the target.

use std::collections::VecDeque;

use types::limits::MESH_REASSEMBLIES_MAX;

use super::envelope::{PIECE_LEN_MAX, PIECES_MAX, Piece};

/// The pieces of a packet; none if the packet is too long.
pub(super) fn split(packet: u32, is_virtual: bool, bytes: &[u8]) -> impl Iterator<Item = Piece<'_>> {
    let count =
        u8::try_from(bytes.len().div_ceil(PIECE_LEN_MAX)).ok().filter(|count| *count <= PIECES_MAX).unwrap_or(0);
    (0..count).zip(bytes.chunks(PIECE_LEN_MAX)).map(move |(index, bytes)| Piece {
        packet,
        index,
        count,
        is_virtual,
        bytes,
    })
}

/// The incomplete packets of one origin. When there are too many, the oldest is dropped, and QUIC sends its data again.
#[derive(Debug, Default)]
pub(in crate::links) struct Reassembly {
    incomplete: VecDeque<(u32, Vec<Option<Vec<u8>>>)>,
}

impl Reassembly {
    /// Adds a decoded piece, and returns the packet if it is now complete.
    pub(in crate::links) fn add(&mut self, piece: Piece<'_>) -> Option<Vec<u8>> {
        let count = usize::from(piece.count);
        if count == 1 {
            return Some(piece.bytes.to_vec());
        }
        let known =
            self.incomplete.iter().rposition(|(packet, pieces)| *packet == piece.packet && pieces.len() == count);
        let at = known.unwrap_or_else(|| {
            if self.incomplete.len() == MESH_REASSEMBLIES_MAX {
                self.incomplete.pop_front();
            }
            self.incomplete.push_back((piece.packet, vec![None; count]));
            self.incomplete.len() - 1
        });
        let pieces = &mut self.incomplete[at].1;
        *pieces.get_mut(usize::from(piece.index))? = Some(piece.bytes.to_vec());
        if pieces.contains(&None) {
            return None;
        }
        let (_, pieces) = self.incomplete.remove(at)?;
        Some(pieces.into_iter().flatten().collect::<Vec<_>>().concat())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn incomplete_packets_take_bounded_memory() {
        let mut reassembly = Reassembly::default();
        for packet in 0..10_000 {
            assert!(split(packet, false, &[0; 2000]).take(1).all(|piece| reassembly.add(piece).is_none()));
        }
        assert_eq!(reassembly.incomplete.len(), MESH_REASSEMBLIES_MAX);
    }

    proptest! {
        #[test]
        fn interleaved_packets_are_joined_in_any_order(
            lens in prop::collection::vec(1_usize..=6500, 1..8), order in prop::collection::vec(any::<u32>(), 48),
        ) {
            let mut packets: Vec<Vec<u8>> = lens.iter().map(|len| (0..*len).map(|at| (at % 251 + len) as u8).collect()).collect();
            let mut pieces: Vec<_> = (0..).zip(&packets).flat_map(|(id, bytes)| split(id, false, bytes)).zip(order).collect();
            pieces.sort_by_key(|(_, rank)| *rank);
            let mut reassembly = Reassembly::default();
            let mut joined: Vec<_> = pieces.into_iter().filter_map(|(piece, _)| reassembly.add(piece)).collect();
            joined.sort();
            packets.sort();
            prop_assert_eq!(joined, packets);
        }
    }
}
