//! Envelopes: the UDP datagrams of the mesh that are not QUIC packets. `docs/internals/formats/mesh.md`, envelopes.

use aws_lc_rs::{constant_time, hmac};
use bytes::{Buf as _, BufMut as _};
use types::ReplicaId;

/// The first byte. Every QUIC packet has one of the two highest bits set.
const MARKER: u8 = 2;
const HEADER_LEN: usize = 14;
const PIECE_HEADER_LEN: usize = 11;
const TAG_LEN: usize = 16;
/// The datagram size that QUIC requires of every path (RFC 9000, section 14).
const ENVELOPE_LEN_MAX: usize = 1200;
/// Bytes of a packet that fit into one envelope.
pub(super) const PIECE_LEN_MAX: usize = ENVELOPE_LEN_MAX - HEADER_LEN - PIECE_HEADER_LEN - TAG_LEN;
/// Pieces of the largest packet.
pub(super) const PIECES_MAX: u8 = 6;

/// What an envelope carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::links) enum Body<'a> {
    /// Asks for an echo on the direct path.
    Probe,
    /// Repeats the counter of a probe.
    Echo(u64),
    /// Asks the receiver to pass a piece on to this target.
    Forward(ReplicaId, Piece<'a>),
    /// A piece that the sender passes on from this origin.
    Deliver(ReplicaId, Piece<'a>),
    /// The sender cannot forward to this target, as of its announcement with this sequence number.
    PathError(ReplicaId, u64),
}

/// Part of an encrypted QUIC packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::links) struct Piece<'a> {
    /// Chosen by the origin; the same for all pieces of a packet.
    pub(in crate::links) packet: u32,
    pub(in crate::links) index: u8,
    pub(in crate::links) count: u8,
    /// Whether the packet's connection was dialled through a relay.
    pub(in crate::links) is_virtual: bool,
    pub(in crate::links) bytes: &'a [u8],
}

/// A decoded envelope. Nothing in it can be trusted before [`Envelope::is_authentic`].
#[derive(Debug, Clone, Copy)]
pub(in crate::links) struct Envelope<'a> {
    pub(in crate::links) sender: ReplicaId,
    pub(in crate::links) counter: u64,
    pub(in crate::links) body: Body<'a>,
    signed: &'a [u8],
    tag: &'a [u8],
}

/// Whether a datagram is meant as an envelope and not as a QUIC packet.
pub(super) fn is_envelope(datagram: &[u8]) -> bool {
    datagram.first() == Some(&MARKER)
}

/// Encodes and authenticates an envelope.
pub(in crate::links) fn seal(key: &hmac::Key, sender: ReplicaId, counter: u64, body: Body<'_>) -> Vec<u8> {
    let kind = match body {
        Body::Probe => 1,
        Body::Echo(_) => 2,
        Body::Forward(..) => 3,
        Body::Deliver(..) => 4,
        Body::PathError(..) => 5,
    };
    let mut out = Vec::with_capacity(ENVELOPE_LEN_MAX);
    out.put_slice(&[MARKER, kind]);
    out.put_u32(sender.0);
    out.put_u64(counter);
    match body {
        Body::Probe => {}
        Body::Echo(probe) => out.put_u64(probe),
        Body::Forward(peer, piece) | Body::Deliver(peer, piece) => {
            out.put_u32(peer.0);
            out.put_u32(piece.packet);
            out.put_slice(&[piece.index, piece.count, piece.is_virtual.into()]);
            out.put_slice(piece.bytes);
        }
        Body::PathError(target, sequence) => {
            out.put_u32(target.0);
            out.put_u64(sequence);
        }
    }
    let tag = hmac::sign(key, &out);
    out.put_slice(&tag.as_ref()[..TAG_LEN]);
    out
}

impl<'a> Envelope<'a> {
    /// `None` if the datagram is malformed.
    pub(in crate::links) fn decode(datagram: &'a [u8]) -> Option<Self> {
        let (signed, tag) = datagram.split_at(datagram.len().checked_sub(TAG_LEN)?);
        let (mut header, mut rest) = signed.split_at_checked(HEADER_LEN)?;
        let (marker, kind, sender, counter) = (header.get_u8(), header.get_u8(), header.get_u32(), header.get_u64());
        let body = match (marker, kind, rest.len()) {
            (MARKER, 1, 0) => Body::Probe,
            (MARKER, 2, 8) => Body::Echo(rest.get_u64()),
            (MARKER, 3, _) => decode_piece(rest).map(|(target, piece)| Body::Forward(target, piece))?,
            (MARKER, 4, _) => decode_piece(rest).map(|(origin, piece)| Body::Deliver(origin, piece))?,
            (MARKER, 5, 12) => Body::PathError(ReplicaId(rest.get_u32()), rest.get_u64()),
            _ => return None,
        };
        Some(Self { sender: ReplicaId(sender), counter, body, signed, tag })
    }

    pub(super) fn is_authentic(&self, key: &hmac::Key) -> bool {
        constant_time::verify_slices_are_equal(&hmac::sign(key, self.signed).as_ref()[..TAG_LEN], self.tag).is_ok()
    }
}

fn decode_piece(body: &[u8]) -> Option<(ReplicaId, Piece<'_>)> {
    let (mut header, bytes) = body.split_at_checked(PIECE_HEADER_LEN)?;
    let (peer, packet) = (ReplicaId(header.get_u32()), header.get_u32());
    let (index, count, flags) = (header.get_u8(), header.get_u8(), header.get_u8());
    let is_valid = index < count && count <= PIECES_MAX && flags <= 1 && (1..=PIECE_LEN_MAX).contains(&bytes.len());
    is_valid.then_some((peer, Piece { packet, index, count, is_virtual: flags == 1, bytes }))
}
