//! The pieces of one chunk, wherever they are: full copies and shards, on members and in external vaults.

use types::ReplicaId;
use types::storage::Shape;

use crate::layout::{Shard, are_enough};
use crate::survival::survived;

/// Who stores a piece.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Holder {
    /// A member, on any of its disks.
    Member(ReplicaId),
    /// An external vault, by its position in [`View::vaults`](crate::repair::View::vaults).
    Vault(u16),
}

/// A full copy or a shard of a chunk, at one holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Piece {
    /// Who stores it.
    pub holder: Holder,
    /// Which part of the chunk it is.
    pub shape: Shape,
}

impl Piece {
    /// A full copy on a member.
    #[must_use]
    pub fn copy(member: ReplicaId) -> Self {
        Self::on((member, Shape::COPY))
    }

    /// A shard or a full copy on a member.
    #[must_use]
    pub fn on((member, shape): Shard) -> Self {
        Self { holder: Holder::Member(member), shape }
    }

    /// A shard or a full copy in a vault.
    #[must_use]
    pub fn in_vault(vault: u16, shape: Shape) -> Self {
        Self { holder: Holder::Vault(vault), shape }
    }

    /// Its member, unless it is in a vault.
    #[must_use]
    pub fn member(self) -> Option<ReplicaId> {
        if let Holder::Member(member) = self.holder { Some(member) } else { None }
    }

    /// Its vault, unless it is on a member.
    #[must_use]
    pub fn vault(self) -> Option<u16> {
        if let Holder::Vault(vault) = self.holder { Some(vault) } else { None }
    }
}

/// A set of pieces of one chunk, in the order in which they were added.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pieces(Vec<Piece>);

impl Pieces {
    /// Returns whether the piece is new.
    pub fn add(&mut self, piece: Piece) -> bool {
        let is_new = !self.has(piece);
        self.0.extend(is_new.then_some(piece));
        is_new
    }

    /// Removes a piece, if it is there.
    pub fn remove(&mut self, piece: Piece) {
        self.0.retain(|other| *other != piece);
    }

    /// Whether the set has this piece.
    #[must_use]
    pub fn has(&self, piece: Piece) -> bool {
        self.0.contains(&piece)
    }

    /// Whether the set has no piece.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All pieces.
    pub fn iter(&self) -> impl Iterator<Item = Piece> + Clone + '_ {
        self.0.iter().copied()
    }

    /// The copies and shards on members.
    pub fn on_members(&self) -> impl Iterator<Item = Shard> + Clone + '_ {
        self.iter().filter_map(|piece| Some((piece.member()?, piece.shape)))
    }

    /// The copies and shards in vaults.
    pub fn in_vaults(&self) -> impl Iterator<Item = (u16, Shape)> + Clone + '_ {
        self.iter().filter_map(|piece| Some((piece.vault()?, piece.shape)))
    }

    /// The members with a full copy.
    #[must_use]
    pub fn copies(&self) -> Vec<ReplicaId> {
        self.on_members().filter(|(_, shape)| *shape == Shape::COPY).map(|(member, _)| member).collect()
    }

    /// The shards on members.
    #[must_use]
    pub fn shards(&self) -> Vec<Shard> {
        self.on_members().filter(|(_, shape)| *shape != Shape::COPY).collect()
    }

    /// Whether the members alone, or the vaults alone, give the chunk. Readers do not combine the two.
    #[must_use]
    pub fn is_readable(&self) -> bool {
        self.is_readable_on_members() || survived(self.in_vaults()).is_some()
    }

    /// Whether the members alone give the chunk.
    #[must_use]
    pub fn is_readable_on_members(&self) -> bool {
        self.on_members().any(|(_, shape)| shape == Shape::COPY) || are_enough(&self.shards())
    }
}

impl FromIterator<Piece> for Pieces {
    fn from_iter<I: IntoIterator<Item = Piece>>(pieces: I) -> Self {
        let mut all = Self::default();
        all.extend(pieces);
        all
    }
}

impl Extend<Piece> for Pieces {
    fn extend<I: IntoIterator<Item = Piece>>(&mut self, pieces: I) {
        for piece in pieces {
            self.add(piece);
        }
    }
}
