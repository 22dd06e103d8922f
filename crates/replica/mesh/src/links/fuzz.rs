//! The door for fuzzing: arbitrary bytes in the place of what a peer sends.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

#[cfg(test)]
use super::frame::{self, Kind};
use super::frame::{FrameError, Header, Reader, SEAL_LEN, Source};
use super::greeting::{Hello, Welcome};
use super::identity::{JoinAnswer, JoinRequest, Token};
use super::keying::{Message, Seal, Terms};
use super::port_check;
use super::probe::Datagram;
use super::relay::{self, Body, Envelope, Reassembly};
use super::udp_check::{self, LARGE_LEN, SMALL_LEN, UdpChecks};
use crate::routing::Announcement;

/// Bytes in memory as a stream that ends.
struct Memory<'a>(&'a [u8]);

impl Source for Memory<'_> {
    type Error = FrameError;

    async fn read(&mut self, buffer: &mut [u8]) -> Result<usize, FrameError> {
        // in small pieces, as a network gives it
        let len = buffer.len().min(self.0.len()).min(7);
        let (now, rest) = self.0.split_at(len);
        buffer[..len].copy_from_slice(now);
        self.0 = rest;
        Ok(len)
    }

    async fn append(&mut self, buffer: &mut Vec<u8>, len: usize) -> Result<usize, FrameError> {
        let (now, rest) = self.0.split_at(len.min(self.0.len()).min(7));
        buffer.extend_from_slice(now);
        self.0 = rest;
        Ok(now.len())
    }

    fn open(&self, header: Header, payload: BytesMut) -> Result<Bytes, FrameError> {
        let seal = Seal::new(false);
        seal.receive_with(0, &[0; 32]);
        assert_eq!(seal.open(header, payload.clone()).is_ok(), !header.is_sealed, "nobody guesses a tag");
        Ok(payload.freeze())
    }
}

/// Reads `bytes` as a stream of frames, and as everything else that arrives from a network. Whatever is read is written
/// again and compared. Never panics.
pub fn fuzz_frames(bytes: &[u8]) {
    let mut stream = pin!(read_all(bytes));
    // nothing in memory is waited for
    let done = stream.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(done.is_ready(), "bytes in memory are there at once");
    read_message(&Bytes::copy_from_slice(bytes));
    if let Ok(text) = core::str::from_utf8(bytes)
        && let Ok(token) = text.parse::<Token>()
    {
        let again: Result<Token, _> = token.to_string().parse();
        assert!(again.is_ok_and(|again| again == token), "a token that was read can be written");
    }
}

/// Reads `bytes` as an announcement, and as envelopes that each follow their length (u8). Whatever is decoded is encoded
/// again and compared, and pieces are reassembled. Never panics.
pub fn fuzz_routing(bytes: &[u8]) {
    if let Some(announcement) = Announcement::decode(bytes) {
        assert_eq!(announcement.encode(), bytes);
        assert!(announcement.links.values().filter_map(|link| link.direct).all(|path| path.cost_us() < 1 << 40));
    }
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"fuzz");
    let mut reassembly = Reassembly::default();
    let mut read = |datagram: &[u8]| {
        let Some(envelope) = Envelope::decode(datagram) else { return };
        let again = relay::seal(&key, envelope.sender, envelope.counter, envelope.body);
        assert_eq!(again[..again.len() - 16], datagram[..datagram.len() - 16], "all but the tag");
        if let Body::Deliver(_, piece) = envelope.body {
            assert!(reassembly.add(piece).is_none_or(|packet| packet.len() >= piece.bytes.len()));
        }
    };
    read(bytes);
    let mut rest = bytes;
    while let Some((len, tail)) = rest.split_first()
        && let Some((datagram, tail)) = tail.split_at_checked(usize::from(*len))
    {
        read(datagram);
        rest = tail;
    }
}

/// Reads `bytes` as the messages of port checks, which anyone can send. The first byte also serves as the kind of a datagram
/// with a valid start. Responses must go to the sender's address, and must not be longer than the request. Never panics.
pub fn fuzz_checks(bytes: &[u8]) {
    const NONCE: u64 = 7;
    let Some((&kind, rest)) = bytes.split_first() else { return };
    let mut datagrams = vec![bytes.to_vec()];
    for len in [SMALL_LEN, SMALL_LEN + rest.len(), LARGE_LEN] {
        let mut datagram = udp_check::encode(kind, NONCE, SMALL_LEN);
        datagram.extend_from_slice(rest);
        datagram.resize(len, 0);
        datagrams.push(datagram);
    }
    let (sent, sender) = (Arc::new(Sent::default()), SocketAddr::from(([192, 0, 2, 1], 4000)));
    let checks = UdpChecks::new(sent.clone());
    let _running = checks.begin(sender);
    for datagram in datagrams {
        let len = datagram.len();
        checks.receive(&datagram, &RecvMeta { addr: sender, len, stride: len, ecn: None, dst_ip: None });
        let responses = std::mem::take(&mut *sent.0.lock());
        assert!(responses.iter().all(|(to, _)| to.ip() == sender.ip()), "a response went to a third party");
        assert!(responses.iter().map(|(_, len)| *len).sum::<usize>() <= len, "the responses amplify the request");
        let is_accepted = port_check::called_address(&datagram, NONCE).is_some();
        assert!(!(is_accepted && port_check::is_response(&datagram, NONCE)), "a datagram has two meanings");
    }
    assert!(!port_check::is_tcp_greeting(bytes) || bytes.len() == port_check::tcp_greeting().len());
}

/// A socket that only records the destination and the length of each datagram.
#[derive(Debug, Default)]
struct Sent(Mutex<Vec<(SocketAddr, usize)>>);

impl AsyncUdpSocket for Sent {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        unreachable!("checks never wait for the socket")
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.0.lock().push((transmit.destination, transmit.contents.len()));
        Ok(())
    }

    fn poll_recv(&self, _: &mut Context<'_>, _: &mut [IoSliceMut<'_>], _: &mut [RecvMeta]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

async fn read_all(bytes: &[u8]) {
    let mut frames = Reader::new(Memory(bytes));
    while let Ok(Some(header)) = frames.header().await {
        assert!(header.len <= header.kind.len_max() + SEAL_LEN);
        assert_eq!(Header::decode(header.encode()), Ok(header));
        match frames.expect(&[header.kind]).await {
            Ok((kind, payload)) => {
                assert_eq!((kind, payload.len()), (header.kind, header.len));
                read_message(&payload);
            }
            Err(error) => {
                assert_eq!(error, FrameError::Torn);
                return;
            }
        }
    }
}

fn read_message(payload: &Bytes) {
    if let Some(hello) = Hello::decode(payload) {
        assert!(payload.starts_with(&hello.encode()));
    }
    if let Some(welcome) = Welcome::decode(payload) {
        assert!(payload.starts_with(&welcome.encode()));
    }
    if let Some(terms) = Terms::decode(2, payload) {
        assert!(payload.starts_with(&terms.append_to(&[])));
    }
    if let Some(message) = Message::decode(payload) {
        assert_eq!(Message::decode(&message.encode()), Some(message));
    }
    if let Some(datagram) = Datagram::decode(payload) {
        assert_eq!(datagram.encode(), *payload);
    }
    if let Some(request) = JoinRequest::decode(payload.clone())
        && request.name.len() < 64
    {
        assert_eq!(request.encode(), *payload);
    }
    if let Some(answer @ JoinAnswer::Admitted { .. }) = JoinAnswer::decode(payload.clone()) {
        assert_eq!(answer.encode(), *payload);
    }
    super::identity::read_certificate(payload);
}

/// A stream as a peer may write it, for property tests.
#[cfg(test)]
fn write_all(frames: &[(Kind, Vec<u8>)]) -> Vec<u8> {
    frames.iter().flat_map(|(kind, payload)| frame::encode(*kind, payload)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn poll<T>(work: impl Future<Output = T>) -> T {
        match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => done,
            Poll::Pending => panic!("bytes in memory are there at once"),
        }
    }

    fn frames() -> impl Strategy<Value = Vec<(Kind, Vec<u8>)>> {
        let kind = proptest::sample::select(&Kind::ALL[..]);
        let one = (kind, proptest::collection::vec(any::<u8>(), 0..200)).prop_map(|(kind, mut payload)| {
            payload.truncate(kind.len_max());
            (kind, payload)
        });
        proptest::collection::vec(one, 0..6)
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(frames in frames()) {
            let bytes = write_all(&frames);
            let mut reader = Reader::new(Memory(&bytes));
            for (kind, payload) in frames {
                let header = poll(reader.header()).expect("a header").expect("one more");
                prop_assert_eq!(header, Header::plain(kind, payload.len()));
                prop_assert_eq!(poll(reader.next(&[kind])), Ok(Some((kind, payload.into()))));
            }
            prop_assert_eq!(poll(reader.header()), Ok(None));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            fuzz_frames(&bytes);
        }

        #[test]
        fn any_envelope_is_read_without_panic(kind in 0_u8..7, rest in proptest::collection::vec(0_u8..4, 0..80)) {
            fuzz_routing(&rest);
            fuzz_routing(&[&[2, kind], &rest[..]].concat());
        }

        #[test]
        fn no_check_is_amplified_or_redirected(kind in 0_u8..6, rest in proptest::collection::vec(any::<u8>(), 0..20)) {
            fuzz_checks(&[&[kind], &rest[..]].concat());
        }

        #[test]
        fn damaged_frames_are_read_without_panic(frames in frames(), at in any::<prop::sample::Index>(), by in 1_u8..) {
            let mut bytes = write_all(&frames);
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] ^= by;
                bytes.truncate(bytes.len() - usize::from(by) % 3);
            }
            fuzz_frames(&bytes);
        }
    }

    #[test]
    fn a_header_is_believed_only_where_every_byte_is_right() {
        let decode = Header::decode;
        assert_eq!(decode([1, 16, 0, 0, 0, 1, 0, 0]), Ok(Header::plain(Kind::Urgent, 65_536)));
        assert_eq!(decode([2, 16, 0, 0, 0, 0, 0, 0]), Err(FrameError::Version(2)));
        assert_eq!(decode([1, 3, 0, 0, 0, 0, 0, 0]), Err(FrameError::Kind(3)));
        assert_eq!(decode([1, 16, 0, 1, 0, 0, 0, 0]), Err(FrameError::Reserved));
        let too_long = FrameError::TooLong { kind: Kind::Urgent, len: 65_537 };
        assert_eq!(decode([1, 16, 0, 0, 0, 1, 0, 1]), Err(too_long));
        let mut torn = Reader::new(Memory(&[1, 16, 0]));
        assert_eq!(poll(torn.header()), Err(FrameError::Torn));
        let mut misplaced = Reader::new(Memory(&[1, 64, 0, 0, 0, 0, 0, 0]));
        assert_eq!(poll(misplaced.expect(&[Kind::Hello])), Err(FrameError::Misplaced(Kind::Renew)));
    }
}
