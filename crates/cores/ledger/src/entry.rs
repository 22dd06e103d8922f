//! The entry: 128 bytes of commitments, the leaf of the log. This layout cannot be changed;
//! `docs/internals/formats/ledger.md` is its document.

pub use ::verify::entry::EntryError;
use sha2::{Digest as _, Sha256};
use types::fact::{Fact, FactKind, FactOutcome};
use types::{Epoch, GroupId, OrderKey, Timestamp};

use crate::side::{self, SideRecord};
use crate::tree::{Hash, leaf_hash};

/// One entry of a group's ledger.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// What kind of change it speaks of.
    pub kind: FactKind,
    /// Whether the change took place.
    pub outcome: FactOutcome,
    /// The epoch in which it was formed.
    pub epoch: Epoch,
    /// Where it stands; strictly rising over the log.
    pub order: OrderKey,
    /// The group whose log this is.
    pub group: GroupId,
    /// [`side::name_commitment`] to bucket and key. Of a block: the state digest.
    pub name: Hash,
    /// [`SideRecord::digest`] of the side record. Of a block: [`block_digest`].
    pub side: Hash,
}

impl Entry {
    /// Encoded size in bytes.
    pub const LEN: usize = ::verify::Entry::LEN;
    /// The version byte that opens every entry.
    pub const VERSION: u8 = ::verify::Entry::VERSION;
    /// The hash suite: SHA-256 for commitments, side records and the tree.
    pub const SUITE: u8 = ::verify::Entry::SUITE;

    /// The entry of a fact, and its side record. Deterministic, and total: texts longer than the limits in
    /// [`side`] are shortened.
    #[must_use]
    pub fn from_fact(fact: &Fact, epoch: Epoch, group: GroupId) -> (Self, SideRecord) {
        let (name, side) = side::of_fact(fact);
        let entry =
            Self { kind: fact.kind, outcome: fact.outcome, epoch, order: fact.order, group, name, side: side.digest() };
        (entry, side)
    }

    /// The entry that closes the block cut at `cut`. `entries` and `commands` count what the block holds, this entry
    /// not included.
    #[must_use]
    pub fn block(
        cut: Timestamp,
        epoch: Epoch,
        group: GroupId,
        state_digest: Hash,
        entries: u64,
        commands: u64,
    ) -> Self {
        Self {
            kind: FactKind::Block,
            outcome: FactOutcome::Applied,
            epoch,
            order: OrderKey::block(cut),
            group,
            name: state_digest,
            side: block_digest(entries, commands),
        }
    }

    /// Whether it closes a block.
    #[must_use]
    pub fn is_block(&self) -> bool {
        self.kind == FactKind::Block
    }

    /// Whether the two tell the same of a command: one may have been formed in a later epoch.
    #[must_use]
    pub fn tells_same(&self, other: &Self) -> bool {
        Self { epoch: self.epoch, ..*other } == *self
    }

    /// The 128 bytes that are hashed and stored.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut out = [0; Self::LEN];
        out[0] = Self::VERSION;
        out[1] = Self::SUITE;
        out[2] = self.kind as u8;
        out[3] = self.outcome as u8;
        out[4..8].copy_from_slice(&self.epoch.0.to_be_bytes());
        out[8..36].copy_from_slice(&self.order.to_bytes());
        out[36..40].copy_from_slice(&self.group.0.to_be_bytes());
        out[64..96].copy_from_slice(&self.name);
        out[96..128].copy_from_slice(&self.side);
        out
    }

    /// The inverse of [`Entry::to_bytes`].
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Result<Self, EntryError> {
        Self::try_from(&::verify::Entry::from_bytes(bytes)?)
    }

    /// The hash of the leaf that this entry is.
    #[must_use]
    pub fn leaf_hash(&self) -> Hash {
        leaf_hash(&self.to_bytes())
    }
}

impl TryFrom<&::verify::Entry> for Entry {
    type Error = EntryError;

    fn try_from(entry: &::verify::Entry) -> Result<Self, EntryError> {
        Ok(Self {
            kind: kind_from_u8(entry.kind()).ok_or(EntryError::Kind(entry.kind()))?,
            outcome: outcome_from_u8(entry.outcome()).ok_or(EntryError::Outcome(entry.outcome()))?,
            epoch: Epoch(entry.epoch()),
            order: OrderKey::from_bytes(&entry.order()),
            group: GroupId(entry.group()),
            name: entry.name(),
            side: entry.side(),
        })
    }
}

/// `SHA-256("entangle/block/v1\n" || u64 entries || u64 commands)`: what a block entry says of its block's size, the
/// block entry itself not counted.
#[must_use]
pub fn block_digest(entries: u64, commands: u64) -> Hash {
    Sha256::new()
        .chain_update(b"entangle/block/v1\n")
        .chain_update(entries.to_be_bytes())
        .chain_update(commands.to_be_bytes())
        .finalize()
        .into()
}

fn kind_from_u8(byte: u8) -> Option<FactKind> {
    use FactKind as K;
    const KINDS: [FactKind; 21] = [
        K::Genesis,
        K::Put,
        K::Delete,
        K::Copy,
        K::Complete,
        K::UploadCreate,
        K::UploadPart,
        K::UploadAbort,
        K::BucketCreate,
        K::BucketDelete,
        K::BucketConfigure,
        K::KeyPut,
        K::KeyDelete,
        K::Block,
        K::NodePut,
        K::EpochBegin,
        K::ZonePut,
        K::Barrier,
        K::ObjectChange,
        K::Transact,
        K::Erase,
    ];
    KINDS.get(usize::from(byte)).copied()
}

fn outcome_from_u8(byte: u8) -> Option<FactOutcome> {
    use FactOutcome as O;
    [O::Applied, O::PreconditionFailed, O::Refused, O::Replayed].get(usize::from(byte)).copied()
}
