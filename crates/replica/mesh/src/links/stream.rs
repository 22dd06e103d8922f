//! Streams of a connection as things that frames are read from and written to.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quinn::{ConnectionError, ReadError, RecvStream, SendStream, WriteError};

use super::frame::{FrameError, Header, Kind, Reader, Source};
use super::keying::{Seal, Session};

/// Why a stream came to nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum StreamError {
    /// The connection is gone.
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// The other side gave up on this stream.
    #[error("the peer abandoned a stream")]
    GivenUp,
    /// What came is not what the protocol allows.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// The receiving half.
pub(super) struct Incoming(RecvStream, Option<Arc<Seal>>);

/// Reads the frames of a stream that carries no payload.
pub(super) fn frames(stream: RecvStream) -> Reader<Incoming> {
    Reader::new(Incoming(stream, None))
}

/// Reads the frames of a stream of a link, and opens those that are sealed.
pub(super) fn link_frames(stream: RecvStream, keys: &Session) -> Reader<Incoming> {
    Reader::new(Incoming(stream, keys.seal.clone()))
}

impl Source for Incoming {
    type Error = StreamError;

    async fn read(&mut self, buffer: &mut [u8]) -> Result<usize, StreamError> {
        match self.0.read(buffer).await {
            Ok(len) => Ok(len.unwrap_or(0)),
            Err(ReadError::ConnectionLost(error)) => Err(error.into()),
            Err(_) => Err(StreamError::GivenUp),
        }
    }

    fn open(&self, header: Header, payload: BytesMut) -> Result<Bytes, FrameError> {
        match &self.1 {
            Some(seal) => seal.open(header, payload),
            None if header.is_sealed => Err(FrameError::Seal(header.kind)),
            None => Ok(payload.freeze()),
        }
    }
}

/// The sending half. Dropped without [`Outgoing::finish`], it is finished too, by the library: whoever reads must know the
/// end by its frames.
pub(super) struct Outgoing(SendStream, Option<Arc<Seal>>);

impl Outgoing {
    /// A stream that carries no payload.
    pub(super) fn new(stream: SendStream) -> Self {
        Self(stream, None)
    }

    /// A stream of a link, whose data goes before that of streams with a lower priority. Its payload is sealed as `keys` asks.
    pub(super) fn of_link(stream: SendStream, priority: i32, keys: &Session) -> Self {
        // a stream that is closed already says so at the first write
        let _ = stream.set_priority(priority);
        Self(stream, keys.seal.clone())
    }

    /// Writes one frame; waits while the other side does not read. The caller has checked the length.
    pub(super) async fn write(&mut self, kind: Kind, payload: Bytes) -> Result<(), StreamError> {
        let (header, payload) = match &self.1 {
            // Without its required key, the link is being closed.
            Some(seal) => seal.seal(kind, payload).map_err(|_| StreamError::GivenUp)?,
            None => (Header::plain(kind, payload.len()), payload),
        };
        let mut chunks = [Bytes::copy_from_slice(&header.encode()), payload];
        self.0.write_all_chunks(&mut chunks).await.map_err(|error| match error {
            WriteError::ConnectionLost(error) => error.into(),
            WriteError::Stopped(_) | WriteError::ClosedStream | WriteError::ZeroRttRejected => StreamError::GivenUp,
        })
    }

    /// Says that nothing more comes.
    pub(super) fn finish(&mut self) -> Result<(), StreamError> {
        self.0.finish().map_err(|_| StreamError::GivenUp)
    }

    /// Says that what should have come does not.
    pub(super) fn abandon(&mut self) {
        let _ = self.0.reset(quinn::VarInt::from_u32(0));
    }
}
