//! The UDP socket as QUIC sees it: envelopes are taken out of what arrives, and relayed packets are put in.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::time::Instant;

use super::envelope::is_envelope;
use super::hop::{Hop, Wire};
use super::switch::Switch;
use crate::links::socket::{Socket, remove_datagrams};

/// A UDP socket with a [`Switch`] in front of it.
#[derive(Debug)]
pub(in crate::links) struct RelaySocket {
    pub(in crate::links) switch: Switch,
    pub(in crate::links) inner: Arc<Socket>,
    began: Instant,
    /// Relayed packets from the last batch of datagrams. The next batch is read only when these have been handed over.
    unpacked: Mutex<VecDeque<(SocketAddr, Vec<u8>)>>,
}

impl RelaySocket {
    pub(in crate::links) fn new(inner: Arc<Socket>, relay_rate: u64) -> io::Result<Self> {
        let switch = Switch::new(inner.local_addr()?.is_ipv6(), relay_rate);
        Ok(Self { switch, inner, began: Instant::now(), unpacked: Mutex::default() })
    }

    /// The clock of path monitors and routing tables.
    pub(in crate::links) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Handles `datagram` if it is an envelope, and returns whether it was.
    fn take_envelope(&self, datagram: &[u8]) -> bool {
        let is_taken = is_envelope(datagram);
        if is_taken {
            let packet = self.switch.receive(self, datagram, self.now());
            self.unpacked.lock().extend(packet);
        }
        is_taken
    }
}

impl Wire for RelaySocket {
    fn transmit(&self, hop: &Hop, datagram: &[u8]) {
        let (destination, src_ip) = (hop.address, hop.local_ip);
        let _ =
            self.inner.try_send(&Transmit { destination, ecn: None, contents: datagram, segment_size: None, src_ip });
    }
}

impl AsyncUdpSocket for RelaySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let packet_len = transmit.segment_size.unwrap_or(transmit.contents.len());
        if self.switch.divert(self, transmit.destination, transmit.contents, packet_len) {
            return Ok(());
        }
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // The QUIC library polls until it gets `Pending`, so packets unpacked by the previous call need no wake-up.
        let mut filled = 0;
        while filled < buffers.len().min(metas.len())
            && let Some((addr, packet)) = self.unpacked.lock().pop_front()
        {
            if let Some(buffer) = buffers[filled].get_mut(..packet.len()) {
                buffer.copy_from_slice(&packet);
                metas[filled] = RecvMeta { addr, len: packet.len(), stride: packet.len(), ecn: None, dst_ip: None };
                filled += 1;
            }
        }
        if filled > 0 {
            return Poll::Ready(Ok(filled));
        }
        let count = ready!(self.inner.poll_recv(context, buffers, metas))?;
        for (buffer, meta) in buffers.iter_mut().zip(metas).take(count) {
            meta.len = remove_datagrams(&mut buffer[..meta.len], meta.stride, |datagram| self.take_envelope(datagram));
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}
