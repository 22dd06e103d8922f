//! The mesh's socket: a UDP socket and the TCP tunnels, which QUIC sees as one datagram socket.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::transport;
use super::tunnel::{Inbound, Tunnels, is_tunnel};
use super::udp_check::UdpChecks;

/// Dropping the socket closes its tunnels.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) tunnels: Arc<Tunnels>,
    pub(super) checks: UdpChecks,
    udp: Arc<dyn AsyncUdpSocket>,
    inbox: Mutex<mpsc::Receiver<Inbound>>,
    /// Alternates, so that neither UDP nor the tunnels can starve the other.
    udp_is_first: AtomicBool,
    _close_tunnels: DropGuard,
}

impl Socket {
    pub(super) fn bind(address: SocketAddr, tunnel_idle_timeout: Duration) -> io::Result<Arc<Self>> {
        let (udp, closing) = (transport::socket(address)?, CancellationToken::new());
        let (tunnels, inbox) = Tunnels::new(udp.local_addr()?, tunnel_idle_timeout, closing.clone());
        Ok(Arc::new(Self {
            tunnels,
            checks: UdpChecks::new(udp.clone()),
            udp,
            inbox: Mutex::new(inbox),
            udp_is_first: AtomicBool::new(true),
            _close_tunnels: closing.drop_guard(),
        }))
    }

    fn poll_udp(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.udp.poll_recv(context, buffers, metas))?;
        for (buffer, meta) in buffers.iter_mut().zip(metas).take(count) {
            meta.len =
                remove_datagrams(&mut buffer[..meta.len], meta.stride, |datagram| self.checks.receive(datagram, meta));
        }
        Poll::Ready(Ok(count))
    }

    fn poll_tunnels(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let (mut inbox, mut filled) = (self.inbox.lock(), 0);
        while filled < buffers.len().min(metas.len())
            && let Poll::Ready(Some((addr, datagram))) = inbox.poll_recv(context)
        {
            if let Some(buffer) = buffers[filled].get_mut(..datagram.len()) {
                buffer.copy_from_slice(&datagram);
                metas[filled] = RecvMeta { addr, len: datagram.len(), stride: datagram.len(), ecn: None, dst_ip: None };
                filled += 1;
            }
        }
        if filled > 0 { Poll::Ready(Ok(filled)) } else { Poll::Pending }
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.udp.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if !is_tunnel(transmit.destination) {
            return self.udp.try_send(transmit);
        }
        let datagram_len = transmit.segment_size.unwrap_or(transmit.contents.len());
        self.tunnels.send(transmit.destination, transmit.contents, datagram_len);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let udp_is_first = self.udp_is_first.fetch_not(Ordering::Relaxed);
        for is_udp in [udp_is_first, !udp_is_first] {
            let polled = if is_udp {
                self.poll_udp(context, buffers, metas)
            } else {
                self.poll_tunnels(context, buffers, metas)
            };
            if polled.is_ready() {
                return polled;
            }
        }
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.udp.may_fragment()
    }
}

/// `buffer` holds datagrams that the kernel has joined, each `stride` long except the last. Removes those for which `take`
/// returns `true`, moves the others together, and returns their length.
pub(super) fn remove_datagrams(buffer: &mut [u8], stride: usize, mut take: impl FnMut(&[u8]) -> bool) -> usize {
    let (stride, mut kept) = (stride.max(1), 0);
    for start in (0..buffer.len()).step_by(stride) {
        let end = buffer.len().min(start + stride);
        if take(&buffer[start..end]) {
            continue;
        }
        if kept != start {
            buffer.copy_within(start..end, kept);
        }
        kept += end - start;
    }
    kept
}
