//! How the QUIC library is set up: windows, time-outs, and what strangers may take.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, ClientConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, Runtime as _,
    ServerConfig, TransportConfig, VarInt,
};
use rustls_pki_types::CertificateDer;
use types::limits::{
    MESH_BRIEF_REQUESTS_MAX, MESH_INCOMING_LEN_MAX, MESH_INCOMING_MAX, MESH_INCOMING_TOTAL_LEN_MAX, MESH_REQUESTS_MAX,
    MESH_STREAM_WINDOW_LEN, MESH_TRANSFERS_LEN_MAX, MESH_TRANSFERS_MAX,
};

/// Streams in one direction that a peer may open: urgent, journal and control.
const UNI_STREAMS_MAX: u32 = 3;
/// Streams in both directions beside those of requests: the greeting, and a renewal.
const EXTRA_STREAMS_MAX: u32 = 2;
/// The library gives closed streams back only when they are an eighth of all.
const SPARE_STREAMS: u32 = MESH_BRIEF_REQUESTS_MAX / 4;
/// Streams that may be left unread, and one more for brief requests, which are read as they come.
const UNREAD_STREAMS_MAX: u32 = MESH_REQUESTS_MAX + EXTRA_STREAMS_MAX + UNI_STREAMS_MAX + 1;
/// Bytes of probes that wait to be sent or read: a few hundred of them.
const DATAGRAM_BUFFER_LEN: usize = 16 * 1024;
/// Bytes that the UDP socket holds while the process is not scheduled. What does not fit is lost, which the sender takes for
/// congestion; on a long path it then stays slow for many seconds.
const UDP_BUFFER_LEN: usize = 4 * 1024 * 1024;
/// Bytes that may be under way on a link that has carried little so far. The window grows only while it is full, so with the usual ten
/// packets a burst of some dozen small writes waits for round trips of slow start. Loss makes it smaller as ever.
///
/// The window also sets the pacing rate, 1.25 windows per round trip. At this size a body of 200 kB leaves in 0.08 round trips.
pub(super) const INITIAL_WINDOW_LEN: u64 = 2 * 1024 * 1024;
/// Packets that may come before one has to be acknowledged at once. With the usual one, every third packet of a link is a bare
/// acknowledgement, and costs as much as any other.
const UNACKNOWLEDGED_MAX: u32 = 7;
/// How long an acknowledgement may wait for a packet that is sent anyway. This is above the interval of heartbeats. The
/// library lowers it to the round trip, or to 25 ms, so it delays the recovery of a loss by no more than that.
const ACK_DELAY_MAX: Duration = Duration::from_millis(60);
/// Bytes of a packet, where the path is found to carry them, as within a data centre. Ten go to the system in one call, of 64 KiB at most.
const PACKET_LEN_MAX: u16 = super::tunnel::DATAGRAM_LEN_MAX;

/// What a round trip is taken for before it was measured. The usual third of a second means that a first packet that was lost is
/// missed after a second; what is sent again too early on a longer path does no harm.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(100);

/// Bytes of one stream that may be unread on a link between members. A journal is one stream, so this limits it to 80 MiB/s
/// at a round trip of 200 ms. Below that, congestion control sizes what is in flight by the path's bandwidth and delay.
/// It applies to every connection from the IP address of a member. Others get [`MESH_STREAM_WINDOW_LEN`].
pub const MEMBER_STREAM_WINDOW_LEN: u32 = 16 * 1024 * 1024;

/// Silence after which a gateway takes a member for dead.
pub(super) const GATEWAY_IDLE_TIMEOUT_MS: u32 = 3000;
/// Bytes of one response that a gateway holds for a client that is not reading.
const GATEWAY_STREAM_WINDOW_LEN: u32 = 512 * 1024;

/// Windows and time-outs of every connection.
///
/// The connection's window holds those of all streams that may be left unread, so that these hold up no other. That is the most
/// that a stranger can make us keep. A link gets more from [`raise_limits`].
pub(super) fn transport(idle_timeout: Duration, stream_window_len: u32) -> TransportConfig {
    let idle_timeout = IdleTimeout::try_from(idle_timeout).unwrap_or(IdleTimeout::from(VarInt::from_u32(3000)));
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW_LEN);
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_MAX)).max_ack_delay(Some(ACK_DELAY_MAX));
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_LEN_MAX);
    let mut transport = TransportConfig::default();
    transport
        .ack_frequency_config(Some(acknowledgements))
        .mtu_discovery_config(Some(discovery))
        .congestion_controller_factory(Arc::new(super::congestion::Factory::new(congestion)))
        .initial_rtt(INITIAL_ROUND_TRIP)
        .max_idle_timeout(Some(idle_timeout))
        // A link has its probes, but a joining node sends nothing while the members agree on it.
        .keep_alive_interval(Some(Duration::from_secs(1)))
        .max_concurrent_bidi_streams(VarInt::from_u32(
            MESH_REQUESTS_MAX + MESH_BRIEF_REQUESTS_MAX + SPARE_STREAMS + EXTRA_STREAMS_MAX,
        ))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS_MAX))
        .stream_receive_window(VarInt::from_u32(stream_window_len))
        .receive_window(VarInt::from_u32(stream_window_len * UNREAD_STREAMS_MAX))
        .send_window(u64::from(MESH_STREAM_WINDOW_LEN) * u64::from(2 * UNREAD_STREAMS_MAX))
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_LEN))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_LEN);
    transport
}

/// Adds the streams and the window for transfers, once the peer is known to be a member.
///
/// Priorities do not apply to the connection's window or to the send buffer, so neither may ever fill: a vote would then wait
/// behind bodies. The buffer only refers to messages that are limited already.
pub(super) fn raise_limits(connection: &quinn::Connection) {
    // The library announces freed streams and bytes only when they are an eighth of the limit.
    let with_spare = |needed: u64| VarInt::from_u64(needed + needed / 6).unwrap_or(VarInt::MAX);
    let streams = MESH_REQUESTS_MAX + MESH_BRIEF_REQUESTS_MAX + 2 * MESH_TRANSFERS_MAX + EXTRA_STREAMS_MAX;
    let window_len = u64::from(MEMBER_STREAM_WINDOW_LEN * UNREAD_STREAMS_MAX) + 2 * MESH_TRANSFERS_LEN_MAX as u64;
    connection.set_max_concurrent_bi_streams(with_spare(streams.into()));
    connection.set_receive_window(with_spare(window_len));
    connection.set_send_window(u64::MAX);
}

/// For a connection through a TCP tunnel. A burst waits in TCP's buffers, where heartbeats cannot overtake it, so the window
/// starts small. Packets keep the size of Ethernet: a tunnel carries larger ones however narrow its path is, and congestion
/// control, whose minimum is counted in packets, could then not slow down to that path.
pub(super) fn in_tunnel(idle_timeout: Duration, stream_window_len: u32) -> Arc<TransportConfig> {
    let mut transport = transport(idle_timeout, stream_window_len);
    transport
        .mtu_discovery_config(Some(MtuDiscoveryConfig::default()))
        .congestion_controller_factory(Arc::new(super::congestion::Factory::new(CubicConfig::default())));
    Arc::new(transport)
}

/// For dialling.
pub(super) fn client_config(tls: QuicClientConfig, idle_timeout: Duration) -> ClientConfig {
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport(idle_timeout, MEMBER_STREAM_WINDOW_LEN)));
    config
}

/// For a gateway. Its connection has no window of its own, so that clients who read slowly hold up nobody else; the
/// gateway limits its streams instead.
pub(super) fn gateway_config(tls: QuicClientConfig) -> ClientConfig {
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_LEN_MAX);
    let mut transport = TransportConfig::default();
    transport
        .mtu_discovery_config(Some(discovery))
        .initial_rtt(INITIAL_ROUND_TRIP)
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(GATEWAY_IDLE_TIMEOUT_MS))))
        .keep_alive_interval(Some(Duration::from_millis(u64::from(GATEWAY_IDLE_TIMEOUT_MS) / 6)))
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(GATEWAY_STREAM_WINDOW_LEN));
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport));
    config
}

/// For accepting.
pub(super) fn server_config(tls: QuicServerConfig, idle_timeout: Duration) -> ServerConfig {
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config
        .transport_config(Arc::new(transport(idle_timeout, MESH_STREAM_WINDOW_LEN)))
        .max_incoming(MESH_INCOMING_MAX)
        .incoming_buffer_size(MESH_INCOMING_LEN_MAX)
        .incoming_buffer_size_total(MESH_INCOMING_TOTAL_LEN_MAX)
        // Relaying identifies a connection by its address. A peer whose address changes is dialled again (see `reroute`).
        .migration(false);
    config
}

/// For accepting from an address at which a member is expected.
pub(super) fn for_members(mut config: ServerConfig, idle_timeout: Duration) -> Arc<ServerConfig> {
    config.transport_config(Arc::new(transport(idle_timeout, MEMBER_STREAM_WINDOW_LEN)));
    Arc::new(config)
}

/// Binds a UDP socket with large buffers.
pub(super) fn socket(address: SocketAddr) -> std::io::Result<Arc<dyn AsyncUdpSocket>> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::DGRAM, None)?;
    if address.is_ipv6() {
        // `[::]` is to serve IPv4 peers too, whatever the system's default. Some systems do not allow that.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&address.into())?;
    // The system may cap the sizes (Linux: `net.core.rmem_max`). Links work with smaller buffers too.
    let _ = socket.set_recv_buffer_size(UDP_BUFFER_LEN);
    let _ = socket.set_send_buffer_size(UDP_BUFFER_LEN);
    quinn::TokioRuntime.wrap_udp_socket(socket.into())
}

/// The library's endpoint on a socket of ours.
pub(super) fn endpoint(
    socket: Arc<dyn AsyncUdpSocket>,
    server: Option<ServerConfig>,
) -> std::io::Result<quinn::Endpoint> {
    let mut config = EndpointConfig::default();
    // Peers must keep QUIC's fixed bit set, which tells their packets from envelopes.
    config.grease_quic_bit(false);
    config.max_udp_payload_size(PACKET_LEN_MAX).map_err(std::io::Error::other)?;
    quinn::Endpoint::new_with_abstract_socket(config, server, socket, Arc::new(quinn::TokioRuntime))
}

/// The certificate that the other side proved to own.
pub(super) fn peer_certificate(connection: &quinn::Connection) -> Option<CertificateDer<'static>> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.into_iter().next()
}

/// The protocol that was agreed on.
pub(super) fn protocol(connection: &quinn::Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<quinn::crypto::rustls::HandshakeData>().ok()?.protocol
}
