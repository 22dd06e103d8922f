//! The bytes on a tunnel's TCP connection: a preamble, then datagrams that each follow their length.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;

/// The longest datagram of the mesh, on UDP and in a tunnel.
pub(in crate::links) const DATAGRAM_LEN_MAX: u16 = 6500;

/// The protocol's name and version.
const MAGIC: [u8; 8] = *b"ENTMESH\x01";

pub(in crate::links) fn preamble(udp_port: u16) -> Vec<u8> {
    [&MAGIC[..], &udp_port.to_be_bytes()].concat()
}

/// Returns the UDP port that the other end states.
pub(super) async fn read_preamble(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<u16> {
    let mut magic = [0; MAGIC.len()];
    reader.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the other end is not a mesh endpoint"));
    }
    reader.read_u16().await
}

pub(in crate::links) fn append_frame(out: &mut Vec<u8>, datagram: &[u8]) {
    if let Ok(len @ 1..=DATAGRAM_LEN_MAX) = u16::try_from(datagram.len()) {
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(datagram);
    }
}

pub(super) async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = reader.read_u16().await?;
    if !(1..=DATAGRAM_LEN_MAX).contains(&len) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame has an invalid length"));
    }
    let mut datagram = vec![0; len.into()];
    reader.read_exact(&mut datagram).await?;
    Ok(datagram)
}

/// Sets the options that keep latency low. A tunnel also works without them.
pub(super) fn configure(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    // Otherwise megabytes wait in the kernel, where the send queue cannot limit their delay.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(16 * 1024);
}
