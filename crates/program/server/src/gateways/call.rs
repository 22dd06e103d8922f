//! Calls: streams that carry one request and one response, each behind its length. Nodes exchange what their groups share in
//! them, and gateways ask for the addresses of a group.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use node::groups::CallError;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use super::connection::Connection;

/// The first byte of such a stream.
pub(super) const MARK: u8 = 7;
/// How long a request may take to arrive, and a response to leave.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request, and waits for a response of up to `len_max` bytes. The caller sets the time limit.
pub(super) async fn send(connection: &Connection, request: &[u8], len_max: usize) -> Result<Bytes, CallError> {
    let opened = gateway::MemberLink::open(connection).await;
    let mut stream = opened.ok_or_else(|| CallError::NotSent("the connection has ended".to_owned()))?;
    let exchange = async {
        stream.write_u8(MARK).await?;
        write(&mut stream, request).await?;
        read(&mut stream, len_max).await
    };
    exchange.await.map_err(|error| CallError::Lost(error.to_string()))
}

/// Serves a stream that begins with [`MARK`], and has a request of up to `len_max` bytes.
pub(super) async fn serve<F: Future<Output = Bytes>>(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    len_max: usize,
    respond: impl FnOnce(Bytes) -> F,
) -> io::Result<()> {
    stream.read_u8().await?;
    let request = timeout(TRANSFER_TIMEOUT, read(&mut stream, len_max)).await??;
    let response = respond(request).await;
    timeout(TRANSFER_TIMEOUT, write(&mut stream, &response)).await??;
    timeout(TRANSFER_TIMEOUT, stream.shutdown()).await?
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(message.len()).map_err(io::Error::other)?).await?;
    stream.write_all(message).await
}

async fn read(stream: &mut (impl AsyncRead + Unpin), len_max: usize) -> io::Result<Bytes> {
    let len = stream.read_u32().await?;
    if len as usize > len_max {
        return Err(io::Error::other(format!("a message of {len} bytes exceeds the limit of {len_max}")));
    }
    // The buffer grows with what arrives, not with what is announced.
    let mut message = Vec::new();
    stream.take(len.into()).read_to_end(&mut message).await?;
    if message.len() == len as usize { Ok(message.into()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_that_is_too_long_or_cut_short_is_refused() {
        let mut bytes = Vec::new();
        write(&mut bytes, b"hello").await.unwrap();
        assert_eq!(bytes, b"\0\0\0\x05hello");
        assert_eq!(read(&mut &bytes[..], 5).await.unwrap(), "hello");
        assert!(read(&mut &bytes[..], 4).await.is_err());
        assert!(read(&mut &bytes[..8], 5).await.is_err());
    }
}
