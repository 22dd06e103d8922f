//! The frames of the Raft engine (`docs/internals/formats/raft.md`). Bodies are borrowed, so that they are copied only once.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult, VoteRequest, VoteResponse};
use types::{CommandId, Epoch, Timestamp};

use super::order::Order;
use super::record::{Ballot, Place, Voters};
use super::{Entry, Types, Vote};
use driver::FrameError;

/// The version byte that opens every frame of this engine; those of the other one open with another.
pub(crate) const VERSION: u8 = 0x52;

/// What one replica sends to another.
#[derive(Debug, Encode, Decode)]
pub(super) enum Frame<'a> {
    /// Asks for something, under a number.
    #[n(0)]
    Call(#[n(0)] u64, #[b(1)] Call<'a>),
    /// What came of the call of that number.
    #[n(1)]
    Answer(#[n(0)] u64, #[n(1)] Answer),
    /// Commands for the leader of a term. There is no answer: see `proposals.rs`.
    #[n(2)]
    Propose(#[n(0)] u64, #[b(1)] Vec<WireOrder<'a>>),
}

#[derive(Debug, Encode, Decode)]
pub(super) enum Call<'a> {
    /// Entries, from the leader.
    #[n(0)]
    Append(#[b(0)] Append<'a>),
    /// A vote is asked for; or, before that, whether it would be given.
    #[n(1)]
    Vote(#[n(0)] Ballot, #[n(1)] Option<Place>, #[n(2)] bool, #[n(3)] bool),
    /// Up to which entry a linearizable read must see the log, of the leader.
    #[n(2)]
    Read,
    /// The follower is to fetch the state of the leader with this vote: the log leads to it no more.
    #[n(3)]
    Snapshot(#[n(0)] Ballot),
    /// Which entry the state at a cut was stored with.
    #[n(4)]
    Stored(#[n(0)] Timestamp),
    /// The leader with this vote has another member lead.
    #[n(5)]
    Transfer(#[n(0)] Ballot, #[n(1)] u32, #[n(2)] Option<Place>),
    /// The leader is to change the members: the body of a Reconfig, and the epoch that it must follow.
    #[n(6)]
    Change(#[cbor(b(0), with = "minicbor::bytes")] &'a [u8], #[n(1)] Option<Epoch>),
}

#[derive(Debug, Encode, Decode)]
pub(super) enum Answer {
    /// Durable up to there.
    #[n(0)]
    Appended(#[n(0)] Option<Place>),
    /// The log has another entry there, or none.
    #[n(1)]
    Conflict(#[n(0)] Place),
    /// There is a higher vote.
    #[n(2)]
    Higher(#[n(0)] Ballot),
    #[n(3)]
    Voted(#[n(0)] Ballot, #[n(1)] Option<Place>, #[n(2)] bool),
    #[n(4)]
    ReadAt(#[n(0)] u64),
    /// The state is installed, or not needed; with the vote that this was done under.
    #[n(5)]
    Installed(#[n(0)] Ballot),
    #[n(6)]
    StoredAt(#[n(0)] Place, #[n(1)] Option<(Place, Voters)>),
    #[n(7)]
    Done,
    /// The epoch that is to end, and the command that ends it.
    #[n(8)]
    Changes(#[n(0)] Epoch, #[n(1)] CommandId),
    /// Why not.
    #[n(9)]
    Refused(#[n(0)] String),
}

#[derive(Debug, Encode, Decode)]
pub(super) struct Append<'a> {
    #[n(0)]
    vote: Ballot,
    #[n(1)]
    previous: Option<Place>,
    #[n(2)]
    committed: Option<Place>,
    #[b(3)]
    entries: Vec<WireEntry<'a>>,
}

#[derive(Debug, Encode, Decode)]
struct WireEntry<'a> {
    #[n(0)]
    at: Place,
    #[b(1)]
    order: Option<WireOrder<'a>>,
    #[n(2)]
    members: Option<Voters>,
}

#[derive(Debug, Encode, Decode)]
pub(super) struct WireOrder<'a> {
    #[n(0)]
    pub(super) id: CommandId,
    #[n(1)]
    timestamp: Timestamp,
    #[n(2)]
    closes: bool,
    #[cbor(n(3), with = "minicbor::bytes")]
    salt: [u8; 32],
    #[cbor(b(4), with = "minicbor::bytes")]
    body: &'a [u8],
}

impl Frame<'_> {
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        minicbor::encode(self, &mut out).expect("writing to a vector cannot fail");
        out.into()
    }
}

/// The inverse of [`Frame::to_bytes`].
pub(super) fn read(bytes: &[u8]) -> Result<Frame<'_>, FrameError> {
    let (version, rest) = bytes.split_first().ok_or(FrameError::Len(0))?;
    if *version != VERSION {
        return Err(FrameError::Version(*version));
    }
    minicbor::decode(rest).map_err(|error| FrameError::Malformed(error.to_string()))
}

impl<'a> From<&'a Order> for WireOrder<'a> {
    fn from(order: &'a Order) -> Self {
        let Order { id, timestamp, closes, salt, ref body, .. } = *order;
        Self { id, timestamp, closes, salt, body }
    }
}

impl From<WireOrder<'_>> for Order {
    fn from(order: WireOrder<'_>) -> Self {
        let WireOrder { id, timestamp, closes, salt, body } = order;
        Self::read(id, (timestamp, closes), salt, Bytes::copy_from_slice(body))
    }
}

impl<'a> From<&'a AppendEntriesRequest<Types>> for Append<'a> {
    fn from(request: &'a AppendEntriesRequest<Types>) -> Self {
        let entry = |entry: &'a Entry| {
            let (order, members) = match &entry.payload {
                EntryPayload::Blank => (None, None),
                EntryPayload::Normal(order) => (Some(order.into()), None),
                EntryPayload::Membership(members) => (None, Some(members.into())),
            };
            WireEntry { at: entry.log_id.into(), order, members }
        };
        Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            committed: request.leader_commit.map(Into::into),
            entries: request.entries.iter().map(entry).collect(),
        }
    }
}

impl TryFrom<Append<'_>> for AppendEntriesRequest<Types> {
    type Error = FrameError;

    /// Entries must follow one another; openraft takes that for granted.
    fn try_from(append: Append<'_>) -> Result<Self, FrameError> {
        let malformed = |reason: &str| FrameError::Malformed(reason.to_owned());
        let first = append.previous.map_or(0, |Place(_, index)| index + 1);
        let mut entries = Vec::with_capacity(append.entries.len());
        for (next, WireEntry { at, order, members }) in (first..).zip(append.entries) {
            if at.1 != next {
                return Err(malformed("entries have holes"));
            }
            let payload = match (order, members) {
                (None, None) => EntryPayload::Blank,
                (Some(order), None) if order.timestamp > Timestamp::ZERO => EntryPayload::Normal(order.into()),
                (None, Some(voters)) => EntryPayload::Membership(voters.try_into().map_err(malformed)?),
                _ => return Err(malformed("an entry is a command with a timestamp, or members")),
            };
            entries.push(Entry { log_id: at.into(), payload });
        }
        Ok(Self {
            vote: append.vote.into(),
            prev_log_id: append.previous.map(Into::into),
            entries,
            leader_commit: append.committed.map(Into::into),
        })
    }
}

impl From<StreamAppendResult<Types>> for Answer {
    fn from(result: StreamAppendResult<Types>) -> Self {
        match result {
            Ok(upto) => Self::Appended(upto.map(Into::into)),
            Err(StreamAppendError::Conflict(at)) => Self::Conflict(at.into()),
            Err(StreamAppendError::HigherVote(vote)) => Self::Higher(vote.into()),
        }
    }
}

impl Answer {
    /// The inverse for an append; or the answer itself, which is to something else.
    pub(super) fn appended(self) -> Result<StreamAppendResult<Types>, Self> {
        Ok(match self {
            Self::Appended(upto) => Ok(upto.map(Into::into)),
            Self::Conflict(at) => Err(StreamAppendError::Conflict(at.into())),
            Self::Higher(vote) => Err(StreamAppendError::HigherVote(vote.into())),
            other => return Err(other),
        })
    }
}

/// A call for a vote; `is_trial`: whether it would be given.
pub(super) fn ask_for_vote(request: &VoteRequest<Types>, is_trial: bool) -> Call<'static> {
    let is_transfer = request.leadership_transfer_from.is_some();
    Call::Vote(request.vote.into(), request.last_log_id.map(Into::into), is_transfer, is_trial)
}

/// The inverse. The frame does not name the leader that asked for a transfer, so `transfer_from` is the receiver's own vote.
pub(super) fn vote_request(vote: Ballot, last: Option<Place>, transfer_from: Option<Vote>) -> VoteRequest<Types> {
    VoteRequest { leadership_transfer_from: transfer_from, ..VoteRequest::new(vote.into(), last.map(Into::into)) }
}

impl From<VoteResponse<Types>> for Answer {
    fn from(response: VoteResponse<Types>) -> Self {
        let VoteResponse { vote, vote_granted, last_log_id } = response;
        Self::Voted(vote.into(), last_log_id.map(Into::into), vote_granted)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::{Incarnation, ReplicaId};

    use super::*;

    fn order(timestamp: u64) -> Order {
        let id = CommandId { replica: ReplicaId(2), incarnation: Incarnation(3), counter: 4 };
        Order::read(id, (Timestamp(timestamp), true), [9; 32], Bytes::from_static(b"body"))
    }

    fn request(indices: &[u64], timestamp: u64) -> AppendEntriesRequest<Types> {
        let entry =
            |index: &u64| Entry { log_id: Place(5, *index).into(), payload: EntryPayload::Normal(order(timestamp)) };
        AppendEntriesRequest {
            vote: Ballot(5, 1, true).into(),
            prev_log_id: Some(Place(4, 6).into()),
            entries: indices.iter().map(entry).collect(),
            leader_commit: None,
        }
    }

    fn carried(request: &AppendEntriesRequest<Types>) -> Result<AppendEntriesRequest<Types>, FrameError> {
        let bytes = Frame::Call(1, Call::Append(request.into())).to_bytes();
        let Frame::Call(1, Call::Append(append)) = read(&bytes)? else { panic!("another frame") };
        append.try_into()
    }

    #[test]
    fn entries_come_as_they_went_and_without_holes_only() {
        let sent = request(&[7, 8], 99);
        let came = carried(&sent).unwrap();
        assert_eq!(format!("{came:?}"), format!("{sent:?}"));
        let EntryPayload::Normal(came) = &came.entries[1].payload else { panic!("not a command") };
        assert_eq!((came.salt, &came.body[..], came.body_hash), ([9; 32], &b"body"[..], order(1).body_hash));
        assert!(carried(&request(&[7, 9], 99)).is_err());
        assert!(carried(&request(&[7], 0)).is_err(), "the leader has stamped it");
    }

    #[test]
    fn what_is_no_frame_is_refused() {
        let bytes = Frame::Answer(7, Answer::ReadAt(9)).to_bytes();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "528201820782048109");
        assert!(read(&bytes).is_ok());
        assert!(matches!(read(&[2, 0x80]), Err(FrameError::Version(2))));
        assert!(read(&bytes[..4]).is_err() && read(&[]).is_err());
        for cut in 0..bytes.len() {
            assert!(read(&bytes[..cut]).is_err());
        }
    }
}
