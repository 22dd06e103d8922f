//! Streams of a connection as things that frames are read from and written to.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{ConnectionError, ReadError, RecvStream, SendStream, WriteError};
use tokio::io::AsyncReadExt;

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

    async fn append(&mut self, buffer: &mut Vec<u8>, len: usize) -> Result<usize, StreamError> {
        AsyncReadExt::read_buf(&mut self.0, &mut BufMut::limit(buffer, len)).await.map_err(|_| StreamError::GivenUp)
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
        let stream = Self(stream, keys.seal.clone());
        stream.set_priority(priority);
        stream
    }

    pub(super) fn set_priority(&self, priority: i32) {
        // a stream that is closed already says so at the first write
        let _ = self.0.set_priority(priority);
    }

    /// Writes one frame; waits while the other side does not read. The caller has checked the length.
    pub(super) async fn write(&mut self, kind: Kind, payload: Bytes) -> Result<(), StreamError> {
        self.write_chunks(kind, &mut [Bytes::new(), payload]).await
    }

    /// The same for a payload in several parts, which are not copied unless they are sealed.
    pub(super) async fn write_parts(&mut self, kind: Kind, mut parts: Vec<Bytes>) -> Result<(), StreamError> {
        parts.insert(0, Bytes::new());
        parts.resize(parts.len().max(2), Bytes::new());
        self.write_chunks(kind, &mut parts).await
    }

    /// There are at least two chunks. The first is empty, and takes the header.
    async fn write_chunks(&mut self, kind: Kind, chunks: &mut [Bytes]) -> Result<(), StreamError> {
        let sealed = match &self.1 {
            // Without its required key, the link is being closed.
            Some(seal) => seal.seal(kind, chunks).map_err(|_| StreamError::GivenUp)?,
            None => None,
        };
        let (header, chunks) = match sealed {
            Some((header, payload)) => {
                chunks[1] = payload;
                (header, &mut chunks[..2])
            }
            None => (Header::plain(kind, chunks.iter().map(Bytes::len).sum()), chunks),
        };
        chunks[0] = Bytes::copy_from_slice(&header.encode());
        self.0.write_all_chunks(chunks).await.map_err(|error| match error {
            WriteError::ConnectionLost(error) => error.into(),
            WriteError::Stopped(_) | WriteError::ClosedStream | WriteError::ZeroRttRejected => StreamError::GivenUp,
        })
    }

    /// Says that nothing more comes.
    pub(super) fn finish(&mut self) -> Result<(), StreamError> {
        self.0.finish().map_err(|_| StreamError::GivenUp)
    }

    /// Waits until the other side has acknowledged a finished stream or has stopped it, or the connection is gone.
    pub(super) async fn settled(&self) {
        let _ = self.0.stopped().await;
    }

    /// Says that what should have come does not.
    pub(super) fn abandon(&mut self) {
        let _ = self.0.reset(quinn::VarInt::from_u32(0));
    }
}
