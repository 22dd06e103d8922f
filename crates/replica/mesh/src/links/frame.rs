//! Frames: what every stream of the mesh is made of. `docs/internals/formats/mesh.md`, frames.

use bytes::{Bytes, BytesMut};
use types::limits::{
    MESH_ANSWER_FRAME_LEN_MAX, MESH_CERTIFICATE_LEN_MAX, MESH_JOURNAL_FRAME_LEN_MAX, MESH_PUSH_LEN_MAX,
    MESH_REASON_LEN_MAX, MESH_URGENT_LEN_MAX, MESH_WELCOME_LEN_MAX,
};

use crate::routing::Announcement;

/// Bytes that sealing adds to a payload: a nonce and a tag.
pub(super) const SEAL_LEN: usize = 12 + 16;

/// Version of the frame header.
const VERSION: u8 = 1;
/// Bytes of the frame header.
pub(super) const HEADER_LEN: usize = 8;
/// Payload bytes that are read, and room made for, at a time: no length is believed before its bytes are there.
const PIECE_LEN: usize = 64 * 1024;
/// Bytes of a greeting that this or a later version may send.
const GREETING_LEN_MAX: usize = 256;

/// What a frame carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// The dialler's greeting.
    Hello = 1,
    /// The answer to it.
    Welcome = 2,
    /// An urgent message.
    Urgent = 16,
    /// The sender's renewed certificate, on its urgent stream.
    Certificate = 17,
    /// The sender's links, on its control stream.
    Announcement = 24,
    /// A message of the QKD key exchange, on the control stream.
    Keying = 25,
    /// A frame of the journal stream.
    Journal = 32,
    /// A request of the user.
    Request = 48,
    /// A piece of an answer.
    Answer = 49,
    /// The end of a complete answer.
    AnswerEnd = 50,
    /// The end of an answer that is not complete, with the reason.
    AnswerFailed = 51,
    /// A request for a new certificate.
    Renew = 64,
    /// The new certificate.
    Renewed = 65,
    /// A newcomer's request.
    Join = 80,
    /// The answer to it.
    Joined = 81,
}

impl Kind {
    /// All of them.
    pub(super) const ALL: [Self; 15] = [
        Self::Hello,
        Self::Welcome,
        Self::Urgent,
        Self::Certificate,
        Self::Announcement,
        Self::Keying,
        Self::Journal,
        Self::Request,
        Self::Answer,
        Self::AnswerEnd,
        Self::AnswerFailed,
        Self::Renew,
        Self::Renewed,
        Self::Join,
        Self::Joined,
    ];

    /// Whether the frame carries bytes of the mesh's user. Only these are sealed with QKD keys.
    pub(super) const fn is_payload(self) -> bool {
        matches!(self, Self::Urgent | Self::Journal | Self::Request | Self::Answer | Self::AnswerFailed)
    }

    /// The longest payload, before it is sealed.
    pub(super) const fn len_max(self) -> usize {
        match self {
            Self::Hello | Self::Welcome => GREETING_LEN_MAX,
            Self::Urgent => MESH_URGENT_LEN_MAX,
            Self::Announcement => Announcement::LEN_MAX,
            Self::Keying => 1024,
            Self::Journal => MESH_JOURNAL_FRAME_LEN_MAX,
            Self::Request => MESH_PUSH_LEN_MAX,
            Self::Answer => MESH_ANSWER_FRAME_LEN_MAX,
            Self::AnswerEnd | Self::Renew => 0,
            Self::AnswerFailed => MESH_REASON_LEN_MAX,
            Self::Certificate | Self::Renewed => MESH_CERTIFICATE_LEN_MAX,
            Self::Join => MESH_WELCOME_LEN_MAX + 1024,
            Self::Joined => MESH_WELCOME_LEN_MAX + 2 * MESH_CERTIFICATE_LEN_MAX + 1024,
        }
    }
}

/// Why bytes are not a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    /// The header's version is not ours.
    #[error("a frame of version {0}, where version {VERSION} is spoken")]
    Version(u8),
    /// The kind is not known.
    #[error("a frame of unknown kind {0}")]
    Kind(u8),
    /// A kind that does not belong here.
    #[error("a frame of kind {0:?} where it does not belong")]
    Misplaced(Kind),
    /// Reserved bytes are not zero.
    #[error("a frame with reserved bytes set")]
    Reserved,
    /// More than the kind may have.
    #[error("a {kind:?} frame of {len} bytes, of {max} at most", max = kind.len_max())]
    TooLong {
        /// The kind.
        kind: Kind,
        /// The length that it claims.
        len: usize,
    },
    /// The stream ended inside a frame.
    #[error("the stream ended inside a frame")]
    Torn,
    /// The payload is not what the kind says.
    #[error("a {0:?} frame that cannot be read")]
    Content(Kind),
    /// The frame is sealed, but not with a key of this link.
    #[error("a sealed {0:?} frame that cannot be opened")]
    Seal(Kind),
    /// The frame is not sealed, although the link requires QKD.
    #[error("a {0:?} frame without the QKD seal that the link requires")]
    Unsealed(Kind),
}

/// The head of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) len: usize,
    /// Whether the payload is encrypted with a QKD key.
    pub(super) is_sealed: bool,
}

impl Header {
    pub(super) fn plain(kind: Kind, len: usize) -> Self {
        Self { kind, len, is_sealed: false }
    }

    /// Reads a header, and believes its length only within the kind's limit.
    pub(super) fn decode(bytes: [u8; HEADER_LEN]) -> Result<Self, FrameError> {
        let [version, kind, flags, reserved, a, b, c, d] = bytes;
        if version != VERSION {
            return Err(FrameError::Version(version));
        }
        let kind = Kind::ALL.into_iter().find(|known| *known as u8 == kind).ok_or(FrameError::Kind(kind))?;
        if reserved != 0 || flags > u8::from(kind.is_payload()) {
            return Err(FrameError::Reserved);
        }
        let len = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
        let is_sealed = flags == 1;
        if len > kind.len_max() + usize::from(is_sealed) * SEAL_LEN {
            return Err(FrameError::TooLong { kind, len });
        }
        Ok(Self { kind, len, is_sealed })
    }

    /// The header of a payload, whose length the caller has checked.
    pub(super) fn encode(self) -> [u8; HEADER_LEN] {
        let len = u32::try_from(self.len).expect("the longest payload of any kind is far below 4 GiB");
        let [a, b, c, d] = len.to_be_bytes();
        [VERSION, self.kind as u8, self.is_sealed.into(), 0, a, b, c, d]
    }
}

/// A whole frame in one buffer.
#[cfg(test)]
pub(super) fn encode(kind: Kind, payload: &[u8]) -> Bytes {
    [&Header::plain(kind, payload.len()).encode()[..], payload].concat().into()
}

/// Where frames are read from. A stream of the connection, or bytes in memory when fuzzed.
pub(super) trait Source {
    /// What can go wrong besides the frames.
    type Error: From<FrameError>;

    /// Puts what is there into the buffer, and says how much; waits for something; 0 at the end. May be dropped while it
    /// waits: nothing is lost then.
    async fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Self::Error>;

    /// The same, but appends up to `len` bytes to a buffer that has the capacity for them.
    async fn append(&mut self, buffer: &mut Vec<u8>, len: usize) -> Result<usize, Self::Error>;

    /// Turns the payload of a frame as it arrived into its plain form.
    fn open(&self, header: Header, payload: BytesMut) -> Result<Bytes, FrameError>;
}

/// Reads one frame after the other. Each of its futures may be dropped while it waits: the next one goes on where it was.
pub(super) struct Reader<S> {
    source: S,
    head: [u8; HEADER_LEN],
    head_filled: usize,
    /// The frame whose header was read: its payload as far as there is room for it, and how much of that has come.
    begun: Option<(Header, BytesMut, usize)>,
}

impl<S: Source> Reader<S> {
    pub(super) fn new(source: S) -> Self {
        Self { source, head: [0; HEADER_LEN], head_filled: 0, begun: None }
    }

    /// The header of the next frame, of which nothing is passed over; `None` where the stream ends between frames.
    pub(super) async fn header(&mut self) -> Result<Option<Header>, S::Error> {
        if let Some((header, _, _)) = &self.begun {
            return Ok(Some(*header));
        }
        while self.head_filled < HEADER_LEN {
            match self.source.read(&mut self.head[self.head_filled..]).await? {
                0 if self.head_filled == 0 => return Ok(None),
                0 => return Err(FrameError::Torn.into()),
                len => self.head_filled += len,
            }
        }
        let header = Header::decode(self.head)?;
        self.head_filled = 0;
        self.begun = Some((header, BytesMut::new(), 0));
        Ok(Some(header))
    }

    /// The next frame, which must be of one of these kinds; `None` where the stream ends between frames.
    pub(super) async fn next(&mut self, kinds: &[Kind]) -> Result<Option<(Kind, Bytes)>, S::Error> {
        let Some(header) = self.header().await? else { return Ok(None) };
        if !kinds.contains(&header.kind) {
            return Err(FrameError::Misplaced(header.kind).into());
        }
        if let Some((_, payload, filled)) = &mut self.begun {
            while *filled < header.len {
                if *filled == payload.len() {
                    // room is made as the bytes come
                    payload.resize(header.len.min(*filled + PIECE_LEN), 0);
                }
                match self.source.read(&mut payload[*filled..]).await? {
                    0 => return Err(FrameError::Torn.into()),
                    len => *filled += len,
                }
            }
        }
        let payload = self.begun.take().map(|(_, payload, _)| payload).unwrap_or_default();
        Ok(Some((header.kind, self.source.open(header, payload)?)))
    }

    /// Appends up to `len` further bytes of the frame whose header was read, which must not be sealed. Once a part of a frame
    /// was read this way, the rest must be too.
    pub(super) async fn append(&mut self, buffer: &mut Vec<u8>, len: usize) -> Result<(), S::Error> {
        let Some((header, payload, filled)) = &mut self.begun else { return Ok(()) };
        // This fails if the link requires a seal.
        self.source.open(*header, BytesMut::new())?;
        // A call of `next` that was dropped may have read the beginning.
        let beginning = core::mem::take(payload);
        buffer.extend_from_slice(&beginning[..beginning.len().min(*filled)]);
        let end = header.len.min(*filled + len);
        buffer.reserve(end - *filled);
        while *filled < end {
            match self.source.append(buffer, end - *filled).await? {
                0 => return Err(FrameError::Torn.into()),
                len => *filled += len,
            }
        }
        if end == header.len {
            self.begun = None;
        }
        Ok(())
    }

    /// As [`Reader::next`], where the stream must not end.
    pub(super) async fn expect(&mut self, kinds: &[Kind]) -> Result<(Kind, Bytes), S::Error> {
        Ok(self.next(kinds).await?.ok_or(FrameError::Torn)?)
    }
}
