//! The names of pieces. A name says how to decode the piece, and reveals no digest to the provider.

use core::fmt;

use types::Timestamp;
use types::object::PlacementId;
pub use types::storage::Shape;

/// Names one piece of one chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PieceName {
    /// The body.
    pub placement: PlacementId,
    /// When the body was placed.
    pub placed_at: Timestamp,
    /// The chunk's index in the body.
    pub index: u32,
    /// The part of the chunk.
    pub shape: Shape,
}

impl PieceName {
    /// The inverse of `to_string`; `None` for any other path.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let mut fields = path.split(['/', '-', '.']).skip(1);
        let mut placement = PlacementId([0; 16]);
        hex::decode_to_slice(fields.next()?, &mut placement.0).ok()?;
        let placed_at = Timestamp(u64::from_str_radix(fields.next()?, 16).ok()?);
        let index = u32::from_str_radix(fields.next()?, 16).ok()?;
        let mut number = || fields.next()?.parse().ok();
        let shape = Shape { data: number()?, parity: number()?, shard: number()? };
        let name = Self { placement, placed_at, index, shape };
        (shape.is_valid() && name.to_string() == path).then_some(name)
    }
}

impl fmt::Display for PieceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { data, parity, shard } = self.shape;
        write!(
            f,
            "{}/{:016x}-{:08x}-{data}-{parity}-{shard}.v1",
            body_folder(self.placement),
            self.placed_at.0,
            self.index
        )
    }
}

pub(super) fn body_folder(id: PlacementId) -> String {
    format!("{:02x}/{}", id.0[0], hex::encode(id.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_names_are_pieces() {
        let path = "0a/0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a/0000000000000001-00000003-2-1-2.v1";
        let shape = Shape { data: 2, parity: 1, shard: 2 };
        let name = PieceName { placement: PlacementId([10; 16]), placed_at: Timestamp(1), index: 3, shape };
        assert_eq!((name.to_string().as_str(), PieceName::parse(path)), (path, Some(name)));
        for (from, to) in [("2-1-2", "2-1-3"), ("2-1-2", "0-1-0"), ("v1", "v2"), ("v1", "v1#1"), ("0a/0a", "0b/0a")] {
            assert_eq!(PieceName::parse(&path.replace(from, to)), None, "{to}");
        }
    }
}
