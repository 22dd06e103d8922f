//! The encoding of frames (`docs/internals/formats/peer.md`).

use bytes::Bytes;
use dace::{
    Beat, Claim, Claims, Entry, EpochClaim, Fetched, Hello, INCARNATIONS_LISTED_MAX, Membership, Message, Notice,
    PeerBase, Record, Standing, Vouch, Watermark, Zone,
};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use types::journal::{BatchHead, BodyHash, RecordHeader, body_hash};
use types::limits::{MEMBERS_MAX, NARROW_SLOTS, PEER_FRAME_LEN_MAX};
use types::{CommandId, Epoch, Incarnation, ReplicaId, Slot, SlotSet, Timestamp};

use super::{ClockReply, Frame, Piece, Probe, Receipt, Resume, Seal, SignedHead};
use crate::tail::len_of;

/// The version byte that opens every frame.
pub const VERSION: u8 = 2;

/// Why bytes are not a frame.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// No bytes, or more than a frame may have.
    #[error("a frame of {0} bytes")]
    Len(usize),
    /// A version that this build does not know.
    #[error("frame version {0} is not known to this build")]
    Version(u8),
    /// Not the CBOR of a frame, or fields that make no sense.
    #[error("malformed frame: {0}")]
    Malformed(String),
}

#[derive(Encode, Decode)]
enum Wire {
    #[n(0)]
    Hello(#[n(0)] Epoch, #[n(1)] Option<Entry>, #[n(2)] u64, #[n(3)] WireHello),
    #[n(1)]
    Want(#[n(0)] u64, #[n(1)] u64, #[n(2)] Option<Resume>),
    #[n(40)]
    Grant(#[n(0)] u64, #[n(1)] u64),
    #[n(41)]
    CatchingUp,
    #[n(2)]
    Piece(#[n(0)] WirePiece),
    #[n(3)]
    Stop(#[n(0)] u64),
    #[n(4)]
    Refused(#[n(0)] u64, #[n(1)] String),
    #[n(5)]
    Message(#[n(0)] Epoch, #[n(1)] WireMessage),
    #[n(6)]
    Claims(#[n(0)] u64, #[n(1)] Vec<WireClaim>, #[n(2)] Epoch),
    #[n(7)]
    Vouch(#[n(0)] u64, #[n(1)] Vec<Epoch>, #[n(2)] Epoch),
    #[n(8)]
    Unvouched(#[n(0)] u64, #[n(1)] String),
    #[n(9)]
    Notice(#[n(0)] Vec<WireStanding>, #[n(1)] Epoch, #[n(2)] Option<Vec<SignedHead>>),
    #[n(30)]
    Backlog(#[n(0)] Epoch),
    #[n(31)]
    Receipt(#[n(0)] Receipt),
    #[n(10)]
    RoundTrips(#[n(0)] Vec<(ReplicaId, u64)>),
    #[n(20)]
    ClockProbe(#[n(0)] u64),
    #[n(21)]
    ClockReply(#[n(0)] ClockReply),
    #[n(11)]
    Hurry,
    #[n(12)]
    Probe(#[n(0)] Probe),
}

#[derive(Encode, Decode)]
struct WireClaim {
    #[n(0)]
    epoch: Epoch,
    #[n(1)]
    entry: Option<Entry>,
    #[n(2)]
    last: WireHello,
    #[n(3)]
    position: u64,
}

#[derive(Encode, Decode)]
struct WireStanding {
    #[n(0)]
    membership: Membership,
    #[n(1)]
    entered: bool,
    #[n(2)]
    have: bool,
}

#[derive(Encode, Decode)]
struct WireHello {
    #[n(0)]
    incarnation: Incarnation,
    #[n(1)]
    opened: u64,
    #[n(2)]
    opened_at: Timestamp,
}

#[derive(Encode, Decode)]
struct WirePiece {
    #[n(0)]
    session: u64,
    #[n(1)]
    base: Option<WireBase>,
    #[n(2)]
    records: Vec<WireRecord>,
    #[n(3)]
    beat: Option<WireBeat>,
    #[n(4)]
    seals: Option<Vec<WireSeal>>,
    #[n(5)]
    is_quiet: Option<bool>,
    #[n(6)]
    is_replayed: Option<bool>,
}

#[derive(Encode, Decode)]
struct WireSeal {
    #[cbor(n(0), with = "minicbor::bytes")]
    head: [u8; BatchHead::LEN],
    #[cbor(n(1), with = "minicbor::bytes")]
    signature: [u8; 64],
}

#[derive(Encode, Decode)]
struct WireBase {
    #[n(0)]
    position: u64,
    #[n(1)]
    cut: Timestamp,
    #[n(2)]
    opened: WireHello,
    #[n(3)]
    counter: Option<u64>,
}

#[derive(Encode, Decode)]
struct WireBeat {
    #[n(0)]
    appended: u64,
    #[n(1)]
    durable: u64,
    #[n(2)]
    promise: Timestamp,
    #[n(3)]
    reading: Timestamp,
    #[n(4)]
    stored: Timestamp,
}

#[derive(Encode, Decode)]
struct WireRecord {
    #[cbor(n(0), with = "minicbor::bytes")]
    header: [u8; RecordHeader::LEN],
    /// Salt and body; absent where the record has no body.
    #[n(1)]
    body: Option<WireBody>,
}

#[derive(Encode, Decode)]
struct WireBody {
    #[cbor(n(0), with = "minicbor::bytes")]
    salt: [u8; 32],
    #[cbor(n(1), with = "types::object::cbor_bytes")]
    bytes: Bytes,
}

#[derive(Encode, Decode)]
enum WireMessage {
    #[n(0)]
    Fetch(#[n(0)] CommandId),
    #[n(1)]
    Fetched(#[n(0)] WireFetched),
    #[n(2)]
    Settled(#[n(0)] CommandId, #[n(1)] Timestamp, #[n(2)] Option<Vec<CommandId>>),
    #[n(3)]
    Ask(#[n(0)] u64, #[n(1)] Vec<u16>, #[n(2)] Option<ByteVec>),
    #[n(4)]
    Answer(#[n(0)] WireAnswer),
    #[n(5)]
    FetchDecision(#[n(0)] CommandId),
    #[n(6)]
    Decided(#[n(0)] CommandId, #[n(1)] Timestamp),
}

#[derive(Encode, Decode)]
struct WireFetched {
    #[n(0)]
    id: CommandId,
    #[n(1)]
    t0: Timestamp,
    #[n(2)]
    quorum: u64,
    #[n(3)]
    body: WireBody,
    #[cbor(n(4), with = "minicbor::bytes")]
    body_hash: [u8; 32],
    #[n(5)]
    decision: Option<Timestamp>,
}

#[derive(Encode, Decode)]
struct WireAnswer {
    #[n(0)]
    read: u64,
    #[n(1)]
    by: WireHello,
    #[n(2)]
    pending: Vec<CommandId>,
    /// The last place executed in each slot that was asked for; absent: all at or below `cut`.
    #[n(3)]
    slots: Option<Vec<WirePlace>>,
    #[n(4)]
    cut: Option<Timestamp>,
}

#[derive(Encode, Decode)]
struct WirePlace(#[n(0)] Timestamp, #[n(1)] CommandId);

impl Frame {
    /// The frame's bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let len = match self {
            Self::Piece(piece) => piece.records.iter().map(len_of).sum::<usize>() + size_of_val(&piece.seals[..]),
            _ => 0,
        };
        let wire = match self {
            Self::Hello { epoch, entry, session, hello } => Wire::Hello(*epoch, *entry, *session, (*hello).into()),
            Self::Want { session, position, resume } => Wire::Want(*session, *position, resume.clone()),
            Self::Grant { session, len } => Wire::Grant(*session, *len),
            Self::CatchingUp => Wire::CatchingUp,
            Self::Piece(piece) => Wire::Piece(piece.into()),
            Self::Stop { session } => Wire::Stop(*session),
            Self::Backlog(epoch) => Wire::Backlog(*epoch),
            Self::Receipt(receipt) => Wire::Receipt(*receipt),
            Self::Refused { session, reason } => Wire::Refused(*session, reason.clone()),
            Self::Message(epoch, message) => Wire::Message(*epoch, message.into()),
            Self::Claims { life, claims } => {
                Wire::Claims(*life, claims.epochs.iter().copied().map(Into::into).collect(), claims.over)
            }
            Self::Vouch { life, vouch } => Wire::Vouch(*life, vouch.epochs.clone(), vouch.over),
            Self::Unvouched { life, reason } => Wire::Unvouched(*life, reason.clone()),
            Self::RoundTrips(report) => Wire::RoundTrips(report.clone()),
            Self::ClockProbe { sent_ns } => Wire::ClockProbe(*sent_ns),
            Self::ClockReply(reply) => Wire::ClockReply(*reply),
            Self::Hurry => Wire::Hurry,
            Self::Probe(probe) => Wire::Probe(*probe),
            Self::Notice(notice, signed) => {
                let epochs = notice.epochs.iter().cloned().map(Into::into).collect();
                Wire::Notice(epochs, notice.over, (!signed.is_empty()).then(|| signed.clone()))
            }
        };
        encode(&wire, len)
    }

    /// The inverse of [`Frame::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FrameError> {
        Self::from_bytes_with(bytes, body_hash)
    }

    /// The same with another implementation of the hash that checks the bodies of records.
    pub fn from_bytes_with(bytes: &[u8], hash: BodyHash) -> Result<Self, FrameError> {
        let malformed = |error: &dyn core::fmt::Display| FrameError::Malformed(error.to_string());
        let (version, rest) = bytes.split_first().ok_or(FrameError::Len(0))?;
        if bytes.len() > PEER_FRAME_LEN_MAX {
            return Err(FrameError::Len(bytes.len()));
        }
        if *version != VERSION {
            return Err(FrameError::Version(*version));
        }
        let mut decoder = minicbor::Decoder::new(rest);
        let wire: Wire = decoder.decode().map_err(|error| malformed(&error))?;
        if decoder.position() != rest.len() {
            return Err(malformed(&"bytes are left over"));
        }
        Ok(match wire {
            Wire::Hello(epoch, entry, session, hello) => Self::Hello { epoch, entry, session, hello: hello.into() },
            Wire::Want(.., Some(resume)) if resume.bodies.len() > INCARNATIONS_LISTED_MAX => {
                return Err(malformed(&"too many incarnations"));
            }
            Wire::Want(session, position, resume) => Self::Want { session, position, resume },
            Wire::Grant(session, len) => Self::Grant { session, len },
            Wire::CatchingUp => Self::CatchingUp,
            Wire::Piece(piece) => Self::Piece(check_bodies(piece.try_into()?, hash)?),
            Wire::Stop(session) => Self::Stop { session },
            Wire::Backlog(epoch) => Self::Backlog(epoch),
            Wire::Receipt(receipt) => Self::Receipt(receipt),
            Wire::Refused(session, reason) => Self::Refused { session, reason },
            Wire::Message(epoch, message) => Self::Message(epoch, message.try_into()?),
            Wire::Claims(life, epochs, over) => {
                Self::Claims { life, claims: Claims { epochs: epochs.into_iter().map(Into::into).collect(), over } }
            }
            Wire::Vouch(life, epochs, over) => Self::Vouch { life, vouch: Vouch { epochs, over } },
            Wire::Unvouched(life, reason) => Self::Unvouched { life, reason },
            Wire::RoundTrips(report) if report.len() > MEMBERS_MAX => return Err(malformed(&"too many round trips")),
            Wire::RoundTrips(report) => Self::RoundTrips(report),
            Wire::ClockProbe(sent_ns) => Self::ClockProbe { sent_ns },
            Wire::ClockReply(reply) => Self::ClockReply(reply),
            Wire::Hurry => Self::Hurry,
            Wire::Probe(probe) => Self::Probe(probe),
            Wire::Notice(epochs, over, signed) => {
                let epochs = epochs.into_iter().map(Into::into).collect();
                Self::Notice(Notice { epochs, over }, signed.unwrap_or_default())
            }
        })
    }
}

/// A body must be as long as its header says, and have the hash that stands there.
fn check_bodies(piece: Piece, hash: BodyHash) -> Result<Piece, FrameError> {
    for Record { header, salt, body } in piece.records.iter().filter(|record| !record.body.is_empty()) {
        if body.len() != header.body_len as usize || hash(salt, body) != header.body_hash {
            return Err(FrameError::Malformed(format!("the body of record {} does not match", header.position)));
        }
    }
    Ok(piece)
}

/// `records_len`: about how many bytes of it are records and their seals.
fn encode(wire: &Wire, records_len: usize) -> Bytes {
    let mut out = Vec::with_capacity(records_len + 256);
    out.push(VERSION);
    minicbor::encode(wire, &mut out).expect("writing to a vector cannot fail");
    out.into()
}

impl From<EpochClaim> for WireClaim {
    fn from(claim: EpochClaim) -> Self {
        let EpochClaim { epoch, entry, claim: Claim { last, position } } = claim;
        Self { epoch, entry, last: last.into(), position }
    }
}

impl From<WireClaim> for EpochClaim {
    fn from(claim: WireClaim) -> Self {
        let WireClaim { epoch, entry, last, position } = claim;
        Self { epoch, entry, claim: Claim { last: last.into(), position } }
    }
}

impl From<Standing> for WireStanding {
    fn from(standing: Standing) -> Self {
        let Standing { membership, entered, have } = standing;
        Self { membership, entered, have }
    }
}

impl From<WireStanding> for Standing {
    fn from(standing: WireStanding) -> Self {
        let WireStanding { membership, entered, have } = standing;
        Self { membership, entered, have }
    }
}

impl From<Hello> for WireHello {
    fn from(hello: Hello) -> Self {
        Self { incarnation: hello.incarnation, opened: hello.opened, opened_at: hello.opened_at }
    }
}

impl From<WireHello> for Hello {
    fn from(hello: WireHello) -> Self {
        Self { incarnation: hello.incarnation, opened: hello.opened, opened_at: hello.opened_at }
    }
}

impl From<&Piece> for WirePiece {
    fn from(piece: &Piece) -> Self {
        Self {
            session: piece.session,
            base: piece.base.map(Into::into),
            records: piece.records.iter().map(Into::into).collect(),
            beat: piece.beat.map(Into::into),
            seals: (!piece.seals.is_empty()).then(|| piece.seals.iter().map(Into::into).collect()),
            is_quiet: piece.is_quiet.then_some(true),
            is_replayed: piece.is_replayed.then_some(true),
        }
    }
}

impl From<&Seal> for WireSeal {
    fn from(seal: &Seal) -> Self {
        Self { head: seal.head.to_bytes(), signature: seal.signature }
    }
}

impl TryFrom<WireSeal> for Seal {
    type Error = FrameError;

    fn try_from(seal: WireSeal) -> Result<Self, FrameError> {
        let head = BatchHead::from_bytes(&seal.head).map_err(|error| FrameError::Malformed(error.to_string()))?;
        Ok(Self { head, signature: seal.signature })
    }
}

impl TryFrom<WirePiece> for Piece {
    type Error = FrameError;

    fn try_from(piece: WirePiece) -> Result<Self, FrameError> {
        Ok(Self {
            session: piece.session,
            base: piece.base.map(Into::into),
            records: piece.records.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            beat: piece.beat.map(Into::into),
            seals: piece.seals.unwrap_or_default().into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            is_quiet: piece.is_quiet == Some(true),
            is_replayed: piece.is_replayed == Some(true),
        })
    }
}

impl From<PeerBase> for WireBase {
    fn from(base: PeerBase) -> Self {
        let opened = WireHello { incarnation: base.incarnation, opened: base.opened, opened_at: base.opened_at };
        Self { position: base.position, cut: base.cut, opened, counter: base.counter }
    }
}

impl From<WireBase> for PeerBase {
    fn from(base: WireBase) -> Self {
        let WireBase { position, cut, opened: WireHello { incarnation, opened, opened_at }, counter } = base;
        Self { position, cut, incarnation, opened, opened_at, counter }
    }
}

impl From<Beat> for WireBeat {
    fn from(beat: Beat) -> Self {
        let Beat { appended, durable, promise, reading, stored } = beat;
        Self { appended, durable, promise, reading, stored }
    }
}

impl From<WireBeat> for Beat {
    fn from(beat: WireBeat) -> Self {
        let WireBeat { appended, durable, promise, reading, stored } = beat;
        Self { appended, durable, promise, reading, stored }
    }
}

impl From<&Record> for WireRecord {
    fn from(record: &Record) -> Self {
        let body = WireBody { salt: record.salt, bytes: record.body.clone() };
        Self { header: record.header.to_bytes(), body: (!record.body.is_empty()).then_some(body) }
    }
}

impl TryFrom<WireRecord> for Record {
    type Error = FrameError;

    fn try_from(record: WireRecord) -> Result<Self, FrameError> {
        let malformed = |reason: &dyn core::fmt::Display| FrameError::Malformed(reason.to_string());
        let header = RecordHeader::from_bytes(&record.header).map_err(|error| malformed(&error))?;
        let (salt, body) = match record.body {
            Some(body) => (body.salt, body.bytes),
            None => ([0; 32], Bytes::new()),
        };
        Ok(Self { header, salt, body })
    }
}

impl From<&Message> for WireMessage {
    fn from(message: &Message) -> Self {
        match message {
            Message::Fetch { id } => Self::Fetch(*id),
            Message::FetchDecision { id } => Self::FetchDecision(*id),
            Message::Decided { id, timestamp } => Self::Decided(*id, *timestamp),
            Message::Fetched(fetched) => Self::Fetched(WireFetched {
                id: fetched.id,
                t0: fetched.t0,
                quorum: fetched.quorum,
                body: WireBody { salt: fetched.salt, bytes: fetched.body.clone() },
                body_hash: fetched.body_hash,
                decision: fetched.decision,
            }),
            Message::Settled { id, more, cut } => Self::Settled(*id, *cut, (!more.is_empty()).then(|| more.clone())),
            Message::Ask { read, slots, keys } => {
                Self::Ask(*read, from_slots(slots), keys.as_ref().map(|keys| keys.0.to_vec().into()))
            }
            Message::Answer { read, by, pending, watermark } => {
                let (slots, cut) = match watermark {
                    Watermark::Slots(places) => {
                        (Some(places.iter().map(|(timestamp, id)| WirePlace(*timestamp, *id)).collect()), None)
                    }
                    Watermark::Cut(cut) => (None, Some(*cut)),
                };
                Self::Answer(WireAnswer { read: *read, by: (*by).into(), pending: pending.clone(), slots, cut })
            }
        }
    }
}

impl TryFrom<WireMessage> for Message {
    type Error = FrameError;

    fn try_from(message: WireMessage) -> Result<Self, FrameError> {
        Ok(match message {
            WireMessage::Fetch(id) => Self::Fetch { id },
            WireMessage::FetchDecision(id) => Self::FetchDecision { id },
            WireMessage::Decided(id, timestamp) => Self::Decided { id, timestamp },
            WireMessage::Fetched(fetched) => Self::Fetched(Fetched {
                id: fetched.id,
                t0: fetched.t0,
                quorum: fetched.quorum,
                salt: fetched.body.salt,
                body: fetched.body.bytes,
                body_hash: fetched.body_hash,
                decision: fetched.decision,
            }),
            WireMessage::Settled(id, cut, more) => Self::Settled { id, more: more.unwrap_or_default(), cut },
            WireMessage::Ask(read, slots, keys) => {
                Self::Ask { read, slots: to_slots(slots)?, keys: keys.map(|keys| Zone(Vec::from(keys).into())) }
            }
            WireMessage::Answer(answer) => {
                let watermark = match (answer.slots, answer.cut) {
                    (Some(places), None) => {
                        Watermark::Slots(places.into_iter().map(|place| (place.0, place.1)).collect())
                    }
                    (None, Some(cut)) => Watermark::Cut(cut),
                    _ => return Err(FrameError::Malformed("a watermark is by slots or by a cut".to_owned())),
                };
                Self::Answer { read: answer.read, by: answer.by.into(), pending: answer.pending, watermark }
            }
        })
    }
}

/// Slots as numbers; none stands for all.
fn from_slots(slots: &SlotSet) -> Vec<u16> {
    match slots {
        SlotSet::All => Vec::new(),
        SlotSet::Some(slots) => slots.iter().map(|slot| slot.0).collect(),
    }
}

fn to_slots(slots: Vec<u16>) -> Result<SlotSet, FrameError> {
    if slots.is_empty() {
        return Ok(SlotSet::All);
    }
    let rise = slots.windows(2).all(|pair| pair[0] < pair[1]);
    if !rise || slots.len() > usize::from(NARROW_SLOTS) {
        return Err(FrameError::Malformed("the slots do not rise, or are too many".to_owned()));
    }
    Ok(SlotSet::Some(slots.into_iter().map(Slot).collect()))
}

#[cfg(test)]
mod tests;
