//! Calls between nodes of different groups (`docs/internals/formats/groups-exchange.md`), independent of the transport.

use std::time::Duration;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use futures::future::BoxFuture;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::command::{AccessVersion, RequestToken};
use types::groups::{Adoption, Founding, GroupInfo, Map, Pull, Reply, Report, Route, Span, Term};
use types::identity::Rotation;
use types::limits::COMMAND_LEN_MAX;
use types::storage::Rule;
use types::{GroupId, Op, OrderKey, Outcome};

use super::requests::SecretRequest;

/// Bytes of a request. The longest carries a command.
pub const REQUEST_LEN_MAX: usize = COMMAND_LEN_MAX + 64 * 1024;
/// Bytes of a response. The longest carries a delivery, and a map in which every bucket is sharded over every group.
pub(crate) const RESPONSE_LEN_MAX: usize = 16 << 20;

/// Connections to the members of other groups.
pub trait GroupLinks: Send + Sync {
    /// Sends a request to one member of `group` whose replica number is not in `tried`, and adds that number. If `tried` is
    /// empty, waits a few seconds for a connection.
    fn call<'a>(
        &'a self,
        group: GroupId,
        tried: &'a mut Vec<u32>,
        request: Bytes,
        response: Response,
    ) -> BoxFuture<'a, Result<Bytes, CallError>>;
}

/// The limits of a response.
#[derive(Clone, Copy, Debug)]
pub struct Response {
    /// Its length.
    pub len_max: usize,
    /// Whether to give up when the member becomes slow and another one is not.
    pub leaves_slow_member: bool,
    /// The time from sending the request.
    pub timeout: Duration,
}

/// Why a call got no response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CallError {
    /// No member has received the request.
    #[error("{0}")]
    NotSent(String),
    /// A member may have received it.
    #[error("{0}")]
    Lost(String),
}

/// A request from another group. Its response is a `Result` of the type that the variant names, or of [`Failure`].
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Call {
    /// To the root: [`Polled`].
    #[n(0)]
    Poll(#[n(0)] Box<Poll>),
    /// To the root, a command that only the root executes: [`Executed`].
    #[n(1)]
    Submit(#[n(0)] Box<Submit>),
    /// To the root, from the only member of a restored group, with the command that added the group and whether the
    /// sender was rescued: [`Outcome`].
    #[n(2)]
    Found(#[n(0)] Box<Founding>, #[n(1)] Option<OrderKey>, #[n(2)] Option<bool>),
    /// To the root: the groups that hold or have held a bucket of this name.
    #[n(3)]
    ErasureGroups(#[n(0)] String),
    /// To the root: the secret of a key rotation, for a member that has signed the request.
    #[n(4)]
    RotationSecret(#[n(0)] SecretRequest),
    /// To a root that has replied [`Reply::Unknown`] or [`Reply::Recover`], with the group's founding if the sender knows it: [`Outcome`].
    /// The first page of an offer also names the other groups that have nodes.
    #[n(5)]
    Adopt(#[n(0)] Box<Adoption>, #[n(1)] Option<Box<Founding>>, #[n(2)] Option<Vec<GroupInfo>>),
    /// From the root: its members, the recipient's current term, and whether the sender was rescued: [`Heard`].
    #[n(10)]
    Announce(#[n(0)] Box<GroupInfo>, #[n(1)] Term, #[n(2)] Option<bool>),
    /// From the root: a member that does not respond, if there is one.
    #[n(11)]
    CheckMembers,
    /// From the root: a member that has not applied this stage of a key rotation, if there is one.
    #[n(12)]
    CheckRotation(#[n(0)] Rotation),
    /// The objects and bytes of each of these buckets in the recipient's group; `None` while it counts.
    #[n(20)]
    Usage(#[n(0)] Vec<String>),
    /// The health of the recipient's group or, at the root, of all groups. From cluster version 7 on.
    #[n(21)]
    Health,
    /// From the target of a move, with its rate limit: [`Pulled`](types::groups::Pulled), and the source's time. This and the
    /// following calls exist from cluster version 7 on.
    #[n(30)]
    Pull(#[n(0)] Box<Pull>, #[n(1)] Option<u64>),
    /// The bytes of a chunk that a page refers to.
    #[n(31)]
    Chunk(#[n(0)] WireChunk),
    /// Whether the recipient's group has sent the events of this bucket that precede this freeze.
    #[n(32)]
    EventsSent(#[n(0)] String, #[n(1)] OrderKey),
    /// [`GroupMoves`]. If true, only from the member on duty.
    #[n(33)]
    Moves(#[n(0)] bool),
    /// For each of these buckets that cannot move, or if true be split: its name and the reason.
    #[n(34)]
    Obstacles(#[n(0)] Vec<(String, bool)>),
    /// The receipt file of an entry, if it exists and, where they are given, has this bucket and key.
    #[n(35)]
    Receipt(#[n(0)] OrderKey, #[n(1)] Option<(String, String)>),
    /// A [`Survey`](super::survey::Survey) for these buckets, each with the placement that it would bring. This and the
    /// following calls exist from cluster version 8 on.
    #[n(36)]
    Survey(#[n(0)] Vec<(String, Option<Rule>)>),
    /// Asks the recipient's group to give the sender's group the keys of this span that it lacks, or with `true` all
    /// that it owns: [`Outcome`].
    #[n(37)]
    Cede(#[n(0)] String, #[n(1)] Span, #[n(2)] bool),
    /// The key of the first of these versions of a bucket that the recipient's group does not serve: `Option<String>`.
    #[n(39)]
    Unmatched(#[n(0)] String, #[n(1)] Vec<catalog::groups::moves::LockedVersion>),
    /// The positions of the snapshots that the recipient's group serves of a bucket, each with the end of its retention:
    /// `Vec<(OrderKey, Option<u64>)>`.
    #[n(49)]
    Snapshots(#[n(0)] String),
    /// Like [`Call::EventsSent`], for the notification target of this name.
    #[n(38)]
    EventsSentTo(#[n(0)] String, #[n(1)] OrderKey, #[n(2)] String),
    /// From the root to an heir, which copies one more segment: [`Copied`].
    #[n(50)]
    Inherit(#[n(0)] Bequest),
    /// The [`Closing`](types::archive::Closing) of this group's ledger, if the recipient's group has that ledger.
    #[n(51)]
    Closing(#[n(0)] GroupId),
    /// Tiles of this group's ledger, from one entry up to at most another: for each its root, and its bytes unless it is lost.
    #[n(52)]
    Tiles(#[n(0)] GroupId, #[n(1)] u64, #[n(2)] u64),
    /// The groups of whose ledgers the recipient's group has a whole or partial copy.
    #[n(53)]
    Inherited,
    /// To the root: those of these buckets that need no spare copy, as a map to their creations and routes.
    #[n(54)]
    Released(#[n(0)] Vec<String>),
    /// Asks the recipient's group to turn its spare copy of this bucket into an orphan: [`Outcome`].
    #[n(55)]
    Keep(#[n(0)] String),
    /// Whether the recipient's group serves this span of a bucket with the tenures of this route: `bool`.
    #[n(56)]
    Serves(#[n(0)] String, #[n(1)] Span, #[n(2)] Route),
    /// Has every member of the recipient's group try these data keys: [`KeyTrial`](super::survey::KeyTrial). From cluster
    /// version 9 on.
    #[n(60)]
    TryKeys(#[n(0)] Vec<types::kms::Envelope>),
}

/// A ledger that an heir is to copy.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Bequest {
    /// The group that wrote it.
    #[n(0)]
    pub(crate) ledger: GroupId,
    /// See [`GroupRow::lineage`](catalog::rows::GroupRow::lineage).
    #[n(1)]
    pub(crate) lineage: OrderKey,
    /// The group that has it.
    #[n(2)]
    pub(crate) source: GroupId,
    /// Whether the heir only deletes the copy of an earlier lineage.
    #[n(3)]
    pub(crate) is_abandoned: bool,
}

/// The result of [`Call::Inherit`].
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Copied {
    /// The heir has verified and stored all that the source has.
    #[n(0)]
    All,
    /// It has made progress.
    #[n(1)]
    Part,
    /// Its catalog has refused the step, for a reason that may pass.
    #[n(2)]
    Refused(#[n(0)] String),
}

/// The size and the load of a group, and its part in moves.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct GroupMoves {
    /// Its object versions and their bytes; `None` while it counts.
    #[n(0)]
    pub size: Option<(u64, u64)>,
    /// Its ledger entries a second, lately.
    #[n(1)]
    pub load: Option<f64>,
    /// The buckets for which a move still has work there.
    #[n(2)]
    pub busy: Vec<BucketMove>,
    /// The buckets of which a restore has lost keys that had moved there.
    #[n(3)]
    pub missing: Vec<String>,
    /// The buckets whose former group has yet to send events, each with that group.
    #[n(4)]
    pub awaited: Vec<(String, GroupId)>,
    /// The buckets of which it keeps a spare copy until the next backup.
    #[cbor(n(5), skip_if = "Vec::is_empty")]
    pub spares: Vec<String>,
    /// The buckets of which it has any whole copy of keys that another group owns, each with that group.
    #[cbor(n(6), skip_if = "Vec::is_empty")]
    pub copies: Vec<(String, GroupId)>,
}

/// See [`GroupMoves::busy`].
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct BucketMove {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// In a target: the versions that the first copy of the present transfer has stored, and their bytes.
    #[n(1)]
    pub copied: Option<(u64, u64)>,
    /// Whether that copy is complete.
    #[n(2)]
    pub is_following: bool,
    /// Why there is no progress.
    #[n(3)]
    pub trouble: Option<String>,
}

impl Call {
    /// Whether clients wait for it, any member can serve it, and two members may do so at once.
    pub(crate) fn leaves_slow_member(&self) -> bool {
        matches!(self, Self::Poll(_) | Self::Usage(_) | Self::Health | Self::Receipt(..) | Self::ErasureGroups(_))
    }

    /// Whether another member may be asked after a response was lost.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Submit(_))
    }
}

/// Why a member has not served a call.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, thiserror::Error)]
pub(crate) enum Failure {
    /// It has done nothing, and another member may be asked.
    #[error("{0}")]
    #[n(0)]
    Declined(#[n(0)] String),
    /// It may have executed the command.
    #[error("{0}")]
    #[n(1)]
    Unknown(#[n(0)] String),
    /// The command is committed, and these groups have not confirmed it.
    #[error("not all groups have confirmed the change")]
    #[n(2)]
    Unconfirmed(#[n(0)] Vec<(GroupId, String)>),
    /// The command is committed, and its proof is late.
    #[error("the proof is late")]
    #[n(3)]
    Unproved,
}

impl Failure {
    pub(crate) fn declined(reason: impl std::fmt::Display) -> Self {
        Self::Declined(reason.to_string())
    }
}

/// The response to [`Call::Announce`]. Without its field, it is encoded like the `()` of earlier releases.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub(crate) struct Heard {
    /// Set for a rescued root, which the group does not follow because its own root has a quorum.
    #[n(0)]
    pub(crate) has_root: Option<bool>,
}

/// What every node outside the root asks, again and again.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct Poll {
    /// The version of the sender's map.
    #[n(0)]
    pub(crate) version: Option<OrderKey>,
    /// The state of the sender's group; `None` if the sender is no member, or only wants the map.
    #[n(1)]
    pub(crate) report: Option<Report>,
    /// Whether the root is to record the report and send a delivery.
    #[n(2)]
    pub(crate) drives: bool,
    /// How long the root may wait for something to tell.
    #[n(3)]
    pub(crate) hold_ms: u32,
}

/// The root's state, after a barrier that began [`Polled::held_ms`] after the poll arrived.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Polled {
    /// The map, unless the sender has this version.
    #[n(0)]
    pub(crate) map: Option<Map>,
    /// The root's entry of the map, which can change within a version.
    #[n(1)]
    pub(crate) root: Option<GroupInfo>,
    /// The reply to the report. A sender that does not drive gets no delivery.
    #[n(2)]
    pub(crate) reply: Option<Reply>,
    /// Whether there is something to deliver or to record.
    #[n(3)]
    pub(crate) is_behind: bool,
    #[n(4)]
    pub(crate) held_ms: u32,
}

/// The fields of a write request.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Submit {
    #[n(0)]
    pub(crate) principal: String,
    #[n(1)]
    pub(crate) request: Option<RequestToken>,
    #[n(2)]
    pub(crate) op: Op,
    #[n(3)]
    pub(crate) judged: Vec<AccessVersion>,
    /// 0 for the commit, 1 for the inclusion in the ledger, and 2 for witnesses.
    #[n(4)]
    pub(crate) wait: u8,
}

/// The result of a [`Submit`].
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Executed {
    #[n(0)]
    pub(crate) outcome: Outcome,
    #[n(1)]
    pub(crate) order: OrderKey,
    #[n(2)]
    pub(crate) receipt: Option<ByteVec>,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::requests::{decode, encode};
    use super::*;

    #[test]
    fn calls_and_responses_have_the_documented_bytes() {
        let document = include_str!("../../../../../docs/internals/formats/groups-exchange.md");
        let declined: Result<(), Failure> = Err(Failure::declined("x"));
        for (name, bytes) in [("usage", encode(&Call::Usage(vec!["a".to_owned()]))), ("declined", encode(&declined))] {
            let line = format!("{name:10}{}", hex::encode(bytes));
            assert!(document.lines().any(|known| known == line), "{line}");
        }
        assert_eq!(decode::<Result<(), Failure>>(&encode(&declined)).unwrap(), declined);
    }
}
