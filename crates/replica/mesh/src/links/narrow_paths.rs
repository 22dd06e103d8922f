//! Tests congestion control: two QUIC connections with the mesh's settings, across a path with a bandwidth and a queue, in virtual time.

#![allow(clippy::unwrap_used)]

use std::cell::Cell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quinn::congestion::CubicConfig;
use quinn_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, Event, ServerConfig, StreamEvent,
    StreamId,
};
use rustls_pki_types::PrivatePkcs8KeyDer;

use super::congestion::Factory;
use super::transport::{INITIAL_WINDOW_LEN, MEMBER_STREAM_WINDOW_LEN, transport};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const IP_AND_UDP_LEN: usize = 28;
/// Each end sends a vote of this length on the journal lane, 20 times a second.
const VOTE_LEN: usize = 200;
static ZEROS: [u8; 16 * 1024] = [0; 16 * 1024];

thread_local! {
    static NOW: Cell<Instant> = Cell::new(Instant::now());
}

/// The same in both directions.
#[derive(Clone, Copy, Debug)]
struct Wire {
    mbit: u32,
    round_trip_ms: u32,
    queue_ms: u32,
}

const fn wire(mbit: u32, round_trip_ms: u32, queue_ms: u32) -> Wire {
    Wire { mbit, round_trip_ms, queue_ms }
}

/// What one end has sent in a period.
#[derive(Debug, Default)]
struct Figures {
    /// The bulk data that arrived, as a share of the path's bandwidth.
    goodput: f64,
    /// The share of packets that the full queue dropped.
    dropped: f64,
    /// The delay beyond the one-way latency within which nine of ten votes arrived.
    vote_delay: Duration,
}

#[derive(Default)]
struct Counts {
    delivered: usize,
    packets: usize,
    dropped: usize,
    vote_delays: Vec<Duration>,
}

/// One end, and the direction of the path on which it sends.
struct End {
    address: SocketAddr,
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
    /// The streams of the journal and of bulk data, once the handshake is complete.
    streams: Option<[StreamId; 2]>,
    /// The bulk data that it keeps in flight, as admission would allow, and what is in flight now.
    upload_len_max: usize,
    upload_len: usize,
    /// When each vote was cast that has not arrived yet.
    votes: VecDeque<Instant>,
    votes_read_len: usize,
    free_at: Instant,
    packets: VecDeque<(Instant, BytesMut)>,
    counts: Counts,
}

struct Network {
    path: Wire,
    now: Instant,
    ends: [End; 2],
}

impl Network {
    /// Connects two ends, and leaves them idle for a moment.
    fn new(path: Wire) -> Self {
        let certified = rcgen::generate_simple_self_signed(["peer".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certified.cert.der().clone()).unwrap();
        let mut server = ServerConfig::with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap();
        let mut client = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
        let mut cubic = CubicConfig::default();
        cubic.initial_window(INITIAL_WINDOW_LEN);
        let mut transport = transport(3 * SECOND, MEMBER_STREAM_WINDOW_LEN);
        transport.congestion_controller_factory(Arc::new(Factory { clock: || NOW.get(), ..Factory::new(cubic) }));
        let (transport, now) = (Arc::new(transport), NOW.get());
        server.transport_config(transport.clone());
        client.transport_config(transport);
        let mut ends = [End::new(now, 1, None), End::new(now, 2, Some(server))];
        let address = ends[1].address;
        ends[0].connection = Some(ends[0].endpoint.connect(now, client, address, "peer").unwrap());
        let mut network = Self { path, now, ends };
        network.run(3);
        network
    }

    fn upload(&mut self, kib: [usize; 2]) {
        self.ends.iter_mut().zip(kib).for_each(|(end, kib)| end.upload_len_max = kib * 1024);
    }

    fn run(&mut self, seconds: u32) -> [Figures; 2] {
        for ms in 0..seconds * 1000 {
            self.now += MS;
            NOW.set(self.now);
            for _ in 0..2 {
                let [end, other] = &mut self.ends;
                end.receive(self.now, other, self.path);
                end.write(self.now, ms % 50 == 0);
                end.transmit(self.now, self.path);
                self.ends.swap(0, 1);
            }
        }
        self.ends.each_mut().map(|end| {
            let Counts { delivered, packets, dropped, mut vote_delays } = std::mem::take(&mut end.counts);
            vote_delays.sort_unstable();
            Figures {
                goodput: delivered as f64 * 8e-6 / f64::from(self.path.mbit * seconds),
                dropped: dropped as f64 / packets as f64,
                vote_delay: vote_delays.get(vote_delays.len() * 9 / 10).copied().unwrap_or(Duration::MAX),
            }
        })
    }
}

impl End {
    fn new(now: Instant, host: u8, server: Option<ServerConfig>) -> Self {
        Self {
            address: ([127, 0, 0, host], 1).into(),
            endpoint: Endpoint::new(Arc::default(), server.map(Arc::new), true, Some([host; 32])),
            connection: None,
            streams: None,
            upload_len_max: 0,
            upload_len: 0,
            votes: VecDeque::new(),
            votes_read_len: 0,
            free_at: now,
            packets: VecDeque::new(),
            counts: Counts::default(),
        }
    }

    fn receive(&mut self, now: Instant, sender: &mut Self, path: Wire) {
        while let Some((_, packet)) = sender.packets.pop_front_if(|(due, _)| *due <= now) {
            match self.endpoint.handle(now, sender.address, None, None, packet, &mut Vec::new()) {
                Some(DatagramEvent::NewConnection(incoming)) => {
                    self.connection = Some(self.endpoint.accept(incoming, now, &mut Vec::new(), None).unwrap());
                }
                Some(DatagramEvent::ConnectionEvent(_, event)) => {
                    self.connection.as_mut().unwrap().1.handle_event(event);
                }
                _ => {}
            }
        }
        let Some((handle, connection)) = &mut self.connection else { return };
        if connection.poll_timeout().is_some_and(|due| due <= now) {
            connection.handle_timeout(now);
        }
        while let Some(event) = connection.poll_endpoint_events() {
            self.endpoint.handle_event(*handle, event).into_iter().for_each(|event| connection.handle_event(event));
        }
        while let Some(event) = connection.poll() {
            match event {
                Event::Connected => {
                    self.streams = Some([1, 0].map(|priority| {
                        let stream = connection.streams().open(Dir::Uni).unwrap();
                        connection.send_stream(stream).set_priority(priority).unwrap();
                        stream
                    }));
                }
                Event::Stream(StreamEvent::Opened { dir }) => while connection.streams().accept(dir).is_some() {},
                Event::ConnectionLost { reason } => panic!("{reason}"),
                _ => {}
            }
        }
        let Some([journal, bulk]) = sender.streams else { return };
        let len = read(connection, bulk);
        sender.counts.delivered += len;
        sender.upload_len -= len;
        sender.votes_read_len += read(connection, journal);
        while sender.votes_read_len >= VOTE_LEN {
            sender.votes_read_len -= VOTE_LEN;
            let delay = now - sender.votes.pop_front().unwrap();
            sender.counts.vote_delays.push(delay.saturating_sub(path.round_trip_ms * MS / 2));
        }
    }

    fn write(&mut self, now: Instant, votes: bool) {
        let (Some((_, connection)), Some([journal, bulk])) = (&mut self.connection, self.streams) else { return };
        if votes {
            self.votes.push_back(now);
            assert_eq!(connection.send_stream(journal).write(&ZEROS[..VOTE_LEN]), Ok(VOTE_LEN));
        }
        while self.upload_len < self.upload_len_max {
            let chunk = Bytes::from_static(&ZEROS);
            let Ok(written) = connection.send_stream(bulk).write_chunks(&mut [chunk]) else { return };
            self.upload_len += written.bytes;
        }
    }

    fn transmit(&mut self, now: Instant, path: Wire) {
        let Some((_, connection)) = &mut self.connection else { return };
        let mut buffer = Vec::new();
        while let Some(transmit) = connection.poll_transmit(now, 10, &mut buffer) {
            for packet in buffer[..transmit.size].chunks(transmit.segment_size.unwrap_or(transmit.size)) {
                let (start, len) = (self.free_at.max(now), packet.len() + IP_AND_UDP_LEN);
                self.counts.packets += 1;
                if start - now > path.queue_ms * MS {
                    self.counts.dropped += 1;
                } else if len <= 1500 {
                    self.free_at = start + Duration::from_nanos(len as u64 * 8000 / u64::from(path.mbit));
                    self.packets.push_back((self.free_at + path.round_trip_ms * MS / 2, packet.into()));
                }
            }
            buffer.clear();
        }
    }
}

fn read(connection: &mut Connection, stream: StreamId) -> usize {
    let mut stream = connection.recv_stream(stream);
    let Ok(mut chunks) = stream.read(true) else { return 0 };
    let len = std::iter::from_fn(|| chunks.next(usize::MAX).ok().flatten()).map(|chunk| chunk.bytes.len()).sum();
    let _ = chunks.finalize();
    len
}

/// Asserts that both ends fill the path, lose little, and get their votes through.
#[track_caller]
fn assert_healthy(figures: &[Figures; 2], goodput_min: f64, vote_delay_max: Duration) {
    let is_healthy = |end: &Figures| end.goodput >= goodput_min && end.dropped < 0.1 && end.vote_delay < vote_delay_max;
    assert!(figures.iter().all(is_healthy), "{figures:?}");
}

#[test]
fn two_ends_with_data_fill_a_narrow_path_within_seconds() {
    for (path, goodput_min) in [(wire(1, 76, 50), 0.75), (wire(1, 215, 50), 0.75), (wire(10, 146, 50), 0.8)] {
        let mut network = Network::new(path);
        network.upload([2048, 2048]);
        network.run(5);
        assert_healthy(&network.run(8), goodput_min, 500 * MS);
    }
}

#[test]
fn bulk_data_does_not_keep_votes_waiting_in_a_deep_queue() {
    let mut network = Network::new(wire(10, 100, 1000));
    network.upload([2048, 2048]);
    network.run(6);
    assert_healthy(&network.run(12), 0.6, 200 * MS);
}

#[test]
fn after_a_burst_the_window_of_a_long_path_holds_a_burst_of_that_size() {
    const MIB: u64 = 1 << 20;
    let mut network = Network::new(wire(1000, 300, 50));
    network.upload([12 * 1024, 0]);
    network.ends[0].write(network.now, false);
    network.upload([0, 0]);
    network.run(4);
    let window = network.ends[0].connection.as_ref().unwrap().1.stats().path.cwnd;
    assert!((11 * MIB..16 * MIB).contains(&window), "{window}");
}
