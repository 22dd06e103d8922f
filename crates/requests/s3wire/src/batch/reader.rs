//! Splits a batch stream into its messages.

use std::io;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::MESSAGE_LEN_MAX;
use super::message::Malformed;

/// Bytes that one read can take at least.
const READ_LEN: usize = 64 * 1024;

/// Reads all bytes that have arrived at once, and yields the messages in them.
pub struct MessageReader<R> {
    stream: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    /// `stream` is behind its first byte.
    pub fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::new() }
    }

    /// The next message, if it has arrived completely. It is a copy, so that a slow request does not hold the whole buffer.
    pub fn take(&mut self) -> io::Result<Option<Bytes>> {
        let Some((len, rest)) = self.buffer.split_first_chunk::<4>() else { return Ok(None) };
        let len = u32::from_be_bytes(*len) as usize;
        if len > MESSAGE_LEN_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, Malformed));
        }
        let Some(message) = rest.get(..len).map(Bytes::copy_from_slice) else { return Ok(None) };
        self.buffer.advance(4 + len);
        Ok(Some(message))
    }

    /// Waits for more bytes. The end of the stream is an error.
    pub async fn fill(&mut self) -> io::Result<()> {
        self.buffer.reserve(READ_LEN);
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
