//! The responses to the requests of `requests.rs`, except those of repair (`docs/internals/formats/peer.md`).

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::command::PutNode;
use types::{OrderKey, Outcome, Timestamp};

/// Where a snapshot stands.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Offer {
    /// Names it in later requests.
    #[n(0)]
    pub(crate) number: u64,
    /// The seal marker that it was stored with.
    #[n(1)]
    pub(crate) marker: ByteVec,
    /// Whether rows can be requested by the index of their piece. Absent from older builds.
    #[n(2)]
    pub(crate) has_piece_indices: Option<bool>,
    /// Roughly the rows and the bytes of each table. Absent from older builds, which also cannot compare spans that are
    /// apart, or send several ranges at once.
    #[n(3)]
    pub(crate) tables: Option<Vec<(u64, u64)>>,
    /// Whether spans of inline bodies can be compared by their digests. Absent from older builds.
    #[n(4)]
    pub(crate) has_digests: Option<bool>,
}

/// A piece of a table, in key order.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Rows {
    #[n(0)]
    pub(crate) rows: Vec<(ByteVec, ByteVec)>,
    #[n(1)]
    pub(crate) is_last: bool,
}

impl Rows {
    /// Whether its keys rise, all of them behind the first and none behind the second.
    pub(crate) fn is_between(&self, after: Option<&[u8]>, until: Option<&[u8]>) -> bool {
        let first = self.rows.first().is_none_or(|(key, _)| after.is_none_or(|after| after < key.as_slice()));
        let last = self.rows.last().is_none_or(|(key, _)| until.is_none_or(|until| key.as_slice() <= until));
        first && last && self.rows.is_sorted_by(|a, b| a.0 < b.0)
    }
}

/// Which spans are the same.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Same {
    #[n(0)]
    pub(crate) same: Vec<bool>,
}

/// Entries of the log with their side records, dense.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Entries {
    #[n(0)]
    pub(crate) entries: Vec<(ByteVec, ByteVec)>,
}

/// How far a node has come.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Learned {
    /// It has a state, as new as can be.
    #[n(0)]
    pub(crate) is_done: bool,
    /// Bytes that it has fetched so far.
    #[n(1)]
    pub(crate) fetched: u64,
    /// Why the last attempt failed; it is trying again.
    #[n(2)]
    pub(crate) trouble: Option<String>,
    /// Rises while it compares or verifies rows. Absent from older builds.
    #[n(3)]
    pub(crate) checked: Option<u64>,
    /// Its failed attempts that did work and gained nothing. Absent from older builds.
    #[n(4)]
    pub(crate) setbacks: Option<u64>,
}

/// What the home of a zone says of a command that it was handed.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) enum Forwarded {
    /// Executed: outcome, order key of its first entry, commit receipt.
    #[n(0)]
    Done(#[n(0)] Box<Outcome>, #[n(1)] OrderKey, #[n(2)] Option<ByteVec>),
    /// It has not proposed it, and will not.
    #[n(1)]
    Declined(#[n(0)] String),
    /// It has proposed it, and cannot tell what came of it.
    #[n(2)]
    Unknown(#[n(0)] String),
}

/// How much of the jobs' work a member can do, best first. If no member is ready, the best one still deletes expired objects
/// or polls the root, which may be what makes the members ready again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Fitness {
    #[n(0)]
    Ready,
    /// It has been slower than the other members for a long time. Only from cluster version 8 on.
    #[n(4)]
    Slow,
    /// It accepts only writes that free space.
    #[n(1)]
    DiskFull,
    /// It refuses clients, because it is being removed or lacks contact with the root.
    #[n(2)]
    NotServing,
    /// It has no quorum, is catching up, has a wrong clock or a stalled disk, or does not respond.
    #[n(3)]
    CannotWrite,
}

/// How far a member is with all erasures.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Progress {
    /// Everything is forgotten that was ordered up to here.
    #[n(0)]
    pub(crate) done: OrderKey,
    /// What the rest waits for.
    #[n(1)]
    pub(crate) waits_for: Option<String>,
    /// When the oldest body was placed that is in the vault and that nothing refers to, at the last look: none before it is left.
    /// Zero: nobody has looked.
    #[n(2)]
    pub(crate) unused_since: Timestamp,
    /// The inherited vaults that held unreferenced bodies at that look.
    #[n(3)]
    pub(crate) inherited: Option<Vec<String>>,
    /// Why this member's last search of the ledger failed.
    #[n(4)]
    pub(crate) search_failure: Option<String>,
    /// Up to here, the journals were purged again after every member had reported `done`. Absent before release 0.5.0.
    #[n(5)]
    pub(crate) settled: Option<OrderKey>,
    /// Whether `unused_since` and `inherited` rest on a full listing of the vaults. Absent before release 0.5.0.
    #[n(6)]
    pub(crate) has_listed: Option<bool>,
    /// When the sweep began that found `unused_since`. Not sent to other members.
    #[cbor(skip)]
    pub(crate) sweep_began: Option<std::time::Instant>,
}

/// A secret that only the sender of a `SecretRequest` can read.
#[derive(Encode, Decode)]
pub(crate) struct WrappedSecret {
    /// The one-time X25519 key of the member that responds.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) public: [u8; 32],
    /// The secret XOR a one-time pad. The commitment authenticates it.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) masked: [u8; 32],
}

#[derive(Encode, Decode)]
pub(crate) struct Directory(#[n(0)] pub(crate) Vec<PutNode>);
