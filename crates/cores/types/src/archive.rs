//! The ledger's archive: closed segments of the ledger that are stored like large bodies (`docs/internals/formats/archive.md`).

use core::ops::Range;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::object::{Placement, cbor_bytes};
use crate::{Epoch, GroupId, OrderKey, Timestamp};

/// Entries in a tile, the unit that is compressed and read.
pub const TILE_ENTRIES: u64 = 256;
/// Tiles in a segment, at most.
pub const SEGMENT_TILES_MAX: usize = 256;
/// The shortest retention of details, in seconds. Retries and erasures in progress need those of recent writes.
pub const RETENTION_SECONDS_MIN: u64 = 3600;
/// A shorter retention takes effect after this time, so that a mistake can be corrected.
pub const RETENTION_DELAY_NS: u64 = 24 * 3600 * 1_000_000_000;

/// An archive has this many indexes for each ledger. The group's own ledger has the first ones.
pub const LEDGER_ENTRIES_MAX: u64 = 1 << 48;

/// The index in an archive at which the ledger begins that was inherited from `group`.
#[must_use]
pub fn inherited_base(group: GroupId) -> u64 {
    u64::from(group.0).saturating_mul(LEDGER_ENTRIES_MAX)
}

/// The group from which the entry at an index of an archive was inherited; `None` for an entry of the own ledger.
#[must_use]
pub fn inherited_from(index: u64) -> Option<GroupId> {
    u32::try_from(index / LEDGER_ENTRIES_MAX).ok().filter(|group| *group > 0).map(GroupId)
}

/// The last signed state of a ledger that is handed over. Its heir cannot sign for it, so all later proofs lead to this checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Closing {
    /// The entries under the checkpoint.
    #[n(0)]
    pub size: u64,
    /// The checkpoint, as a signed note.
    #[n(1)]
    pub checkpoint: String,
    /// The trust file that verifies it.
    #[n(2)]
    pub policy: String,
    /// The handovers that lead to that trust file, each with its new epoch.
    #[n(3)]
    pub handovers: Vec<(Epoch, String)>,
}

/// Consecutive tiles of the ledger in one body.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct LedgerSegment {
    /// The index of its first entry, a multiple of [`TILE_ENTRIES`].
    #[n(0)]
    pub first: u64,
    /// Its tiles, which follow each other in the body.
    #[n(1)]
    pub tiles: Vec<ArchivedTile>,
    /// The body. It has no chunks if every tile is lost.
    #[n(2)]
    pub placement: Placement,
    /// Its first entry, so that a search can choose a segment without reading it. Empty if that entry is lost.
    #[cbor(n(3), with = "cbor_bytes")]
    pub first_entry: Bytes,
    /// The timestamp of its last entry.
    #[n(4)]
    pub last: Timestamp,
    /// The body reflects every erasure up to this command.
    #[n(5)]
    pub forgotten: OrderKey,
    /// Present once the retention has removed details.
    #[n(6)]
    pub expiry: Option<Expiry>,
    /// Bytes of the index of names, which follows the tiles in the body. From cluster version 8 on.
    #[n(7)]
    pub names_len: Option<u32>,
}

/// One tile of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ArchivedTile {
    /// The root over its entries.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub root: [u8; 32],
    /// Its compressed length in bytes; 0 once an operator has accepted its loss.
    #[n(1)]
    pub len: u32,
}

/// The last time that the retention was applied to a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Expiry {
    /// When.
    #[n(0)]
    pub at: Timestamp,
    /// Entries that kept their details, because their versions still existed.
    #[n(1)]
    pub spared: u32,
}

impl LedgerSegment {
    /// The indexes of its entries.
    #[must_use]
    pub fn entries(&self) -> Range<u64> {
        self.first..self.first.saturating_add(self.tiles.len() as u64 * TILE_ENTRIES)
    }

    /// The tile that holds an entry, and its bytes in the body.
    #[must_use]
    pub fn tile_of(&self, index: u64) -> Option<(ArchivedTile, Range<u64>)> {
        let number = usize::try_from(index.checked_sub(self.first)? / TILE_ENTRIES).ok()?;
        let tile = *self.tiles.get(number)?;
        let start: u64 = self.tiles[..number].iter().map(|tile| u64::from(tile.len)).sum();
        Some((tile, start..start + u64::from(tile.len)))
    }

    /// Whether a body is stored. A segment whose tiles are all lost keeps only their roots.
    #[must_use]
    pub fn has_body(&self) -> bool {
        !self.placement.chunks.is_empty()
    }

    /// The runs of entries whose loss an operator has accepted, in order.
    pub fn gaps(&self) -> impl Iterator<Item = Range<u64>> {
        let mut next = self.first;
        self.tiles.chunk_by(|one, other| (one.len == 0) == (other.len == 0)).filter_map(move |run| {
            let start = next;
            next = next.saturating_add(run.len() as u64 * TILE_ENTRIES);
            (run[0].len == 0).then_some(start..next)
        })
    }

    /// What messages call it.
    #[must_use]
    pub fn name(&self) -> String {
        let (first, last) =
            (self.first % LEDGER_ENTRIES_MAX, self.entries().end.saturating_sub(1) % LEDGER_ENTRIES_MAX);
        let owner = inherited_from(self.first).map(|group| format!(" of group {group}")).unwrap_or_default();
        format!("ledger entries {first} to {last}{owner}")
    }
}
