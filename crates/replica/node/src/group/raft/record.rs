//! The journal records of the Raft log: one per entry and per vote, and a base that replaces purged entries
//! (`docs/internals/formats/raft.md`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minicbor::{Decode, Encode};
use openraft::{EmptyNode, EntryPayload};
use store::journal::{Record, StoredBody, StoredRecord};
use types::journal::{RecordHeader, RecordKind, body_hash};
use types::{CommandId, Incarnation, Timestamp};

use super::order::Order;
use super::{Entry, LogId, Members, StoredMembers, Vote};
use crate::host::epochs::FIRST;

/// The version byte of an encoded base, and of encoded members.
const VERSION: u8 = 1;

/// Flags of an entry.
const BLANK: u16 = 0;
const ORDER: u16 = 1;
const CLOSES: u16 = 2;
const MEMBERS: u16 = 3;
const INSTALLS: u16 = 4;
const INSTALLED: u16 = 5;

/// Why a record is none of this log's.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("journal record {position} is not a record of the raft engine: {reason}")]
pub(super) struct ForeignRecord {
    position: u64,
    reason: &'static str,
}

/// What a record says.
#[derive(Debug)]
pub(super) enum Said {
    Entry(Entry),
    Vote(Vote),
    Open(Incarnation),
    /// This state is about to take the place of the one here.
    Installs(Installed),
    /// It has, and the log goes on behind it.
    Installed(Installed),
}

/// The state of another member: what lies below it is not needed, and may be missing.
#[derive(Clone, Debug)]
pub(super) struct Installed {
    pub(super) cut: Timestamp,
    /// The entry that it was stored with, and the members as of then.
    pub(super) at: LogId,
    pub(super) members: StoredMembers,
}

/// A log id: term and index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub(super) struct Place(#[n(0)] pub(super) u64, #[n(1)] pub(super) u64);

impl From<LogId> for Place {
    fn from(id: LogId) -> Self {
        Self(id.committed_leader_id().term, id.index())
    }
}

impl From<Place> for LogId {
    fn from(Place(term, index): Place) -> Self {
        Self::new_term_index(term, index)
    }
}

/// A vote: term, for whom, and whether a majority has given it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct Ballot(#[n(0)] pub(super) u64, #[n(1)] pub(super) u32, #[n(2)] pub(super) bool);

impl From<Vote> for Ballot {
    fn from(vote: Vote) -> Self {
        Self(vote.leader_id.term, vote.leader_id.voted_for, vote.committed)
    }
}

impl From<Ballot> for Vote {
    fn from(Ballot(term, node, committed): Ballot) -> Self {
        if committed { Self::new_committed(term, node) } else { Self::new(term, node) }
    }
}

/// Members: one set of voters, or two while it changes; and all nodes that get the log.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct Voters(#[n(0)] pub(super) Vec<Vec<u32>>, #[n(1)] pub(super) Vec<u32>);

impl From<&Members> for Voters {
    fn from(members: &Members) -> Self {
        let sets = members.get_joint_config().iter().map(|set| set.iter().copied().collect());
        Self(sets.collect(), members.nodes().map(|(node, _)| *node).collect())
    }
}

impl TryFrom<Voters> for Members {
    type Error = &'static str;

    fn try_from(Voters(sets, nodes): Voters) -> Result<Self, Self::Error> {
        let sets: Vec<BTreeSet<u32>> = sets.into_iter().map(|set| set.into_iter().collect()).collect();
        let nodes: BTreeMap<u32, EmptyNode> = nodes.into_iter().map(|node| (node, EmptyNode::new())).collect();
        Self::new(sets, nodes).map_err(|_| "a voter is not a valid node")
    }
}

/// What stands for the entries that were purged, and for the votes and starts among them.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(super) struct Base {
    #[n(0)]
    pub(super) incarnation: Incarnation,
    #[n(1)]
    pub(super) vote: Option<Ballot>,
    /// The last entry that was purged, and the timestamps of the last command and of the last end of a block up to it.
    #[n(2)]
    pub(super) purged: Option<Place>,
    #[n(3)]
    pub(super) timestamp: Timestamp,
    #[n(4)]
    pub(super) closed: Timestamp,
    /// The members as of then, and where the log says so.
    #[n(5)]
    pub(super) members: Option<(Place, Voters)>,
}

impl Base {
    pub(super) fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }
}

fn encode<T: Encode<()>>(value: &T) -> Bytes {
    let mut out = vec![VERSION];
    minicbor::encode(value, &mut out).expect("writing to a vector cannot fail");
    out.into()
}

fn decode<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Option<T> {
    let (version, rest) = bytes.split_first()?;
    (*version == VERSION).then(|| minicbor::decode(rest).ok())?
}

fn header(kind: RecordKind, position: u64) -> RecordHeader {
    RecordHeader {
        kind,
        flags: 0,
        epoch: FIRST,
        position,
        id: CommandId::default(),
        timestamp: Timestamp::ZERO,
        ballot: 0,
        aux: 0,
        body_len: 0,
        body_hash: [0; 32],
    }
}

/// The record of an entry. `timestamp`: that of the last command up to it.
pub(super) fn of_entry(entry: &Entry, position: u64, timestamp: Timestamp) -> Record {
    let Place(term, index) = entry.log_id.into();
    let bare = RecordHeader { ballot: term, aux: index, timestamp, ..header(RecordKind::Entry, position) };
    let (header, salt, body) = match &entry.payload {
        EntryPayload::Blank => (RecordHeader { flags: BLANK, ..bare }, [0; 32], Bytes::new()),
        EntryPayload::Normal(order) => {
            let flags = if order.closes { CLOSES } else { ORDER };
            let (id, body_hash) = (order.id, order.body_hash);
            (RecordHeader { flags, id, body_hash, ..bare }, order.salt, order.body.clone())
        }
        EntryPayload::Membership(members) => {
            let body = encode(&Voters::from(members));
            (RecordHeader { flags: MEMBERS, body_hash: body_hash(&[0; 32], &body), ..bare }, [0; 32], body)
        }
    };
    let body_len = u32::try_from(body.len()).expect("a command is far below 4 GiB");
    Record { header: RecordHeader { body_len, ..header }, salt, body }
}

pub(super) fn of_vote(vote: Vote, position: u64) -> Record {
    let Ballot(term, node, committed) = vote.into();
    let header = header(RecordKind::Vote, position);
    let header = RecordHeader { ballot: term, aux: u64::from(node), flags: u16::from(committed), ..header };
    Record { header, salt: [0; 32], body: Bytes::new() }
}

pub(super) fn of_start(id: CommandId, position: u64) -> Record {
    let header = RecordHeader { id, ..header(RecordKind::Open, position) };
    Record { header, salt: [0; 32], body: Bytes::new() }
}

/// Of a state that is installed, or about to be.
pub(super) fn of_install(installed: &Installed, is_done: bool, position: u64) -> Record {
    let Place(term, index) = installed.at.into();
    let body = encode(&members_of(&installed.members));
    let header = RecordHeader {
        flags: if is_done { INSTALLED } else { INSTALLS },
        timestamp: installed.cut,
        ballot: term,
        aux: index,
        body_len: u32::try_from(body.len()).expect("members are few"),
        body_hash: body_hash(&[0; 32], &body),
        ..header(RecordKind::Entry, position)
    };
    Record { header, salt: [0; 32], body }
}

/// The inverse of these.
pub(super) fn read(record: StoredRecord) -> Result<Said, ForeignRecord> {
    let RecordHeader { kind, flags, position, id, timestamp, ballot, aux, body_len, body_hash, .. } = record.header;
    let foreign = |reason| ForeignRecord { position, reason };
    let (salt, body) = match record.body {
        StoredBody::Present { salt, bytes } => (salt, bytes),
        StoredBody::None => ([0; 32], Bytes::new()),
        StoredBody::Erased => return Err(foreign("its body was erased")),
    };
    if body.len() != body_len as usize {
        return Err(foreign("its body has the wrong length"));
    }
    let payload = match (kind, flags) {
        (RecordKind::Open, _) => return Ok(Said::Open(id.incarnation)),
        (RecordKind::Vote, 0 | 1) => {
            let node = u32::try_from(aux).map_err(|_| foreign("a vote for an invalid node"))?;
            return Ok(Said::Vote(Ballot(ballot, node, flags == 1).into()));
        }
        (RecordKind::Entry, BLANK) => EntryPayload::Blank,
        (RecordKind::Entry, ORDER | CLOSES) => {
            let closes = flags == CLOSES;
            EntryPayload::Normal(Order { id, timestamp, closes, salt, body, body_hash, decoded: None })
        }
        (RecordKind::Entry, INSTALLS | INSTALLED) => {
            let said = decode(&body).ok_or_else(|| foreign("its members cannot be decoded"))?;
            let members = stored_members(said).map_err(foreign)?;
            let state = Installed { cut: timestamp, at: Place(ballot, aux).into(), members };
            return Ok(if flags == INSTALLED { Said::Installed(state) } else { Said::Installs(state) });
        }
        (RecordKind::Entry, MEMBERS) => {
            let voters: Voters = decode(&body).ok_or_else(|| foreign("its members cannot be decoded"))?;
            EntryPayload::Membership(voters.try_into().map_err(foreign)?)
        }
        _ => return Err(foreign("unexpected record kind")),
    };
    Ok(Said::Entry(Entry { log_id: Place(ballot, aux).into(), payload }))
}

/// Members as they are stored in a base and sent with a snapshot.
pub(super) fn members_of(stored: &StoredMembers) -> Option<(Place, Voters)> {
    let at = (*stored.log_id())?;
    Some((at.into(), stored.membership().into()))
}

/// The inverse of [`members_of`].
pub(super) fn stored_members(said: Option<(Place, Voters)>) -> Result<StoredMembers, &'static str> {
    let Some((at, voters)) = said else { return Ok(StoredMembers::default()) };
    Ok(StoredMembers::new(Some(at.into()), voters.try_into()?))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::ReplicaId;

    use super::*;

    fn stored(record: Record) -> StoredRecord {
        let body = if record.body.is_empty() {
            StoredBody::None
        } else {
            StoredBody::Present { salt: record.salt, bytes: record.body }
        };
        StoredRecord { header: record.header, body }
    }

    fn members() -> Members {
        Voters(vec![vec![1, 2], vec![1, 2, 3]], vec![1, 2, 3, 4]).try_into().unwrap()
    }

    #[test]
    fn entries_votes_and_starts_read_back() {
        let id = CommandId { replica: ReplicaId(2), incarnation: Incarnation(3), counter: 4 };
        let at = Timestamp(99);
        let order = Order::read(id, (at, true), [7; 32], Bytes::from_static(b"body"));
        let end = Order::read(id, (at, true), [0; 32], Bytes::new());
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(order),
            EntryPayload::Normal(end),
            EntryPayload::Membership(members()),
        ];
        for (index, payload) in (5..).zip(payloads) {
            let entry = Entry { log_id: Place(2, index).into(), payload };
            let record = of_entry(&entry, 10, at);
            assert_eq!((record.header.ballot, record.header.aux, record.header.timestamp), (2, index, at));
            let Said::Entry(read) = read(stored(record)).unwrap() else { panic!("not an entry") };
            assert_eq!(format!("{read:?}"), format!("{entry:?}"));
            if let (EntryPayload::Normal(read), EntryPayload::Normal(order)) = (read.payload, entry.payload) {
                let parts = |order: &Order| (order.closes, order.salt, order.body.clone(), order.body_hash);
                assert_eq!(parts(&read), parts(&order));
            }
        }
        for vote in [Vote::new(3, 1), Vote::new_committed(4, 2)] {
            assert!(matches!(read(stored(of_vote(vote, 1))), Ok(Said::Vote(read)) if read == vote));
        }
        assert!(matches!(read(stored(of_start(id, 1))), Ok(Said::Open(Incarnation(3)))));
        let members = StoredMembers::new(Some(Place(1, 2).into()), members());
        let installed = Installed { cut: at, at: Place(2, 9).into(), members };
        for is_done in [false, true] {
            let (found, done) = match read(stored(of_install(&installed, is_done, 1))).unwrap() {
                Said::Installs(found) => (found, false),
                Said::Installed(found) => (found, true),
                other => panic!("not an installation: {other:?}"),
            };
            assert_eq!((format!("{found:?}"), done), (format!("{installed:?}"), is_done));
        }
        let other = StoredRecord { header: header(RecordKind::Ack, 1), body: StoredBody::None };
        assert!(read(other).is_err());
    }

    /// The vectors of `docs/internals/formats/raft.md`.
    #[test]
    fn a_base_has_the_documented_bytes() {
        let base = Base {
            incarnation: Incarnation(2),
            vote: Some(Ballot(3, 1, true)),
            purged: Some(Place(3, 9)),
            timestamp: Timestamp(100),
            closed: Timestamp(90),
            members: Some((Place(0, 0), Voters(vec![vec![1, 2, 3]], vec![1, 2, 3]))),
        };
        let bytes = base.to_bytes();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "018602830301f58203091864185a8282000082818301020383010203");
        assert_eq!(Base::from_bytes(&bytes), Some(base));
        assert_eq!(Base::from_bytes(&bytes[1..]), None);
        assert_eq!(Base::from_bytes(&[]), None);
    }
}
