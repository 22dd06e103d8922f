//! Members, joining nodes and gateways fall back to TCP where UDP does not pass, and return to UDP when it does.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::links::emulate::{Path, Sea};
use mesh::links::gateway::{Accepted, GatewayLink};
use mesh::links::identity::{Grant, Role, Token, join};
use mesh::links::{Config, RefusalKind, Routing, Versions};
use mesh::routing::{LinkReport, Route, Transport, UdpFault};
use parking_lot::Mutex;
use testkit::wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use types::ReplicaId;

use crate::support::{Cluster, LIMIT, Mesh, Node, porter, within};

const OPEN: Path = Path { delay: Duration::ZERO, loss: 0.0, cut: false, rate: None, udp_len_max: None };
pub(crate) const NO_UDP: Path = Path { udp_len_max: Some(0), ..OPEN };
const SMALL_MTU: Path = Path { udp_len_max: Some(1100), ..OPEN };
const PREAMBLE: &[u8] = b"ENTMESH\x01\0\0";

fn use_tcp(_: u32, config: &mut Config) {
    config.routing.uses_tcp = true;
}

fn tcp_config(cluster: &Cluster) -> Config {
    Config { routing: Routing::default(), ..cluster.config() }
}

/// What `observer` knows of the link from one node to another.
fn report(mesh: &Mesh, observer: u32, (from, to): (u32, u32)) -> Option<LinkReport> {
    mesh.node(observer).endpoint.topology().get(&ReplicaId(from))?.links.get(&ReplicaId(to)).copied()
}

/// Waits until both ends of the link between nodes 1 and 2 use a working direct path on `transport`.
async fn direct_on(mesh: &Mesh, transport: Transport) {
    let is_direct = |(from, to)| {
        let link = mesh.node(from).endpoint.link(ReplicaId(to));
        link.is_some_and(|link| link.is_up() && link.transport() == transport)
            && report(mesh, from, (from, to))
                .is_some_and(|link| link.transport == transport && link.direct.is_some() && link.route == Route::Direct)
    };
    until(async || is_direct((1, 2)) && is_direct((2, 1))).await;
}

/// Sends 4 MiB from node 1 to node 2. It starts again if the link is replaced meanwhile.
async fn transfer(mesh: &mut Mesh, text: &[u8]) {
    let frame = Bytes::from(text.repeat(4 * 1024 * 1024 / text.len()));
    loop {
        until(async || mesh.node(1).endpoint.link(ReplicaId(2)).is_some_and(|link| link.is_up())).await;
        let Some(link) = mesh.node(1).endpoint.link(ReplicaId(2)) else { continue };
        let _ = link.send_journal(frame.clone()).await;
        tokio::select! {
            received = mesh.node_mut(2).journal() => if received == frame { return },
            () = until(async || !link.is_up()) => {}
        }
    }
}

#[tokio::test]
async fn a_link_uses_tcp_while_udp_fails_and_every_node_learns_why() {
    const SECRET: &[u8] = b"for the two ends only";
    let check = async |path: Path, fault: UdpFault| {
        let mut mesh = Mesh::new(3, use_tcp);
        let capture: Arc<Mutex<Vec<u8>>> = Arc::default();
        let tap = capture.clone();
        mesh.sea.set_tap(Arc::new(move |_, _, bytes| tap.lock().extend_from_slice(bytes)));
        // One direction is enough to make UDP unusable.
        mesh.sea.set(2, 1, path);
        mesh.connect().await;
        direct_on(&mesh, Transport::Tcp).await;
        let expected = Some((Transport::Tcp, Some(fault)));
        until(async || report(&mesh, 3, (1, 2)).map(|link| (link.transport, link.udp_fault)) == expected).await;
        transfer(&mut mesh, SECRET).await;
        assert!(capture.lock().len() > 4_000_000 && !capture.lock().windows(SECRET.len()).any(|bytes| bytes == SECRET));

        mesh.set(1, 2, OPEN);
        direct_on(&mesh, Transport::Udp).await;
        transfer(&mut mesh, b"over UDP").await;
        until(async || mesh.node(1).endpoint.peers()[0].udp_fault.is_none()).await;
        until(async || (1..=3).all(|node| mesh.node(node).endpoint.tcp_status().connections == 0)).await;
    };
    tokio::join!(check(NO_UDP, UdpFault::Blocked), check(SMALL_MTU, UdpFault::SmallMtu));
}

async fn moves_to_tcp(nodes: u32, path: Path) {
    let mut mesh = Mesh::linked(nodes, use_tcp).await;
    direct_on(&mesh, Transport::Udp).await;
    mesh.set(1, 2, path);
    transfer(&mut mesh, b"after the change").await;
    direct_on(&mesh, Transport::Tcp).await;
}

#[tokio::test]
async fn a_link_moves_to_tcp_when_udp_is_blocked_even_if_a_relay_keeps_it_up() {
    tokio::join!(moves_to_tcp(2, NO_UDP), moves_to_tcp(3, NO_UDP));
}

#[tokio::test]
async fn a_link_moves_to_tcp_when_the_mtu_shrinks() {
    moves_to_tcp(2, SMALL_MTU).await;
}

/// Only node 1 knows an address, and it sends nothing large, so it loses nothing.
#[tokio::test]
async fn the_dialler_notices_that_the_other_end_has_stalled() {
    let mesh = Mesh::linked(2, use_tcp).await;
    direct_on(&mesh, Transport::Udp).await;
    mesh.set(1, 2, SMALL_MTU);
    let _ = mesh.link(2, 1).send_journal(vec![0; 4 * 1024 * 1024].into()).await;
    direct_on(&mesh, Transport::Tcp).await;
}

#[tokio::test]
#[ignore = "a pause of the process looks like a failed path"]
async fn a_burst_in_both_directions_leaves_a_narrow_tunnel_in_use() {
    let mut mesh = Mesh::new(3, |_, config| config.routing = Routing::default());
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        mesh.set(one, other, Path { delay: Duration::from_millis(25), rate: Some(250_000), ..NO_UDP });
    }
    mesh.connect().await;
    direct_on(&mesh, Transport::Tcp).await;
    let changes = |mesh: &Mesh| {
        [1, 2].map(|node| mesh.node(node).endpoint.peers().remove(0)).map(|peer| (peer.route_changes, peer.links_lost))
    };
    let (before, frame) = (changes(&mesh), Bytes::from(vec![7; 1 << 20]));
    for (from, to) in [(1, 2), (2, 1)] {
        mesh.link(from, to).send_journal(frame.clone()).await.unwrap();
    }
    for node in [1, 2] {
        assert!(mesh.node_mut(node).journal().await == frame);
    }
    assert_eq!(changes(&mesh), before);
}

#[tokio::test]
async fn tunnels_carry_relayed_links() {
    let mut mesh = Mesh::new(3, use_tcp);
    mesh.set(1, 3, NO_UDP);
    mesh.set(2, 3, NO_UDP);
    mesh.cut(1, 2);
    mesh.connect().await;
    transfer(&mut mesh, b"through node 3").await;
    assert!(mesh.node(3).endpoint.relay_counters().forwarded_bytes > 4_000_000);
}

#[tokio::test]
async fn a_peer_of_version_2_understands_the_announcements_of_a_node_that_uses_tcp() {
    let mesh = Mesh::new(3, |replica, config| match replica {
        3 => config.versions = Versions { min: 1, max: 2 },
        _ => use_tcp(replica, config),
    });
    mesh.set(1, 2, NO_UDP);
    mesh.connect().await;
    direct_on(&mesh, Transport::Tcp).await;
    until(async || report(&mesh, 3, (1, 2)).is_some_and(|link| link.direct.is_some())).await;
    let link = report(&mesh, 3, (1, 2)).unwrap();
    assert_eq!((link.transport, link.udp_fault), (Transport::Udp, None), "version 2 has no flags for these");
}

#[tokio::test]
async fn without_tcp_a_small_mtu_is_named_as_the_reason() {
    let mesh = Mesh::new(2, |_, _| {});
    mesh.set(1, 2, SMALL_MTU);
    mesh.introduce().await;
    until(async || {
        let peer = &mesh.node(1).endpoint.peers()[0];
        peer.udp_fault == Some(UdpFault::SmallMtu) && peer.trouble.as_ref().is_some_and(|text| text.contains("MTU"))
    })
    .await;
    assert!(!mesh.node(2).endpoint.tcp_status().is_listening);
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused_over_tcp_too() {
    let (ours, theirs, sea) = (Cluster::new(1), Cluster::new(2), Sea::new(1));
    let one = Node::bind(tcp_config(&ours), ours.identity(1));
    let mut other = Node::bind(tcp_config(&theirs), theirs.identity(2));
    sea.set(2, 1, NO_UDP);
    one.expect(&[2]);
    other.dial(&[(1, sea.route(2, 1, one.address()).await.unwrap())]);
    assert_eq!(other.refusal().await.kind, RefusalKind::ForeignCluster);
    assert!(one.endpoint.link(ReplicaId(2)).is_none());
}

/// A member that admits nodes and gateways, and a token for the route to it through `sea`.
async fn member(cluster: &Cluster, sea: &Sea, role: Role) -> (Node, mpsc::Receiver<Accepted>, Token, SocketAddr) {
    let (gateways, accepted) = mpsc::channel(8);
    let authority = Some(cluster.authority.clone());
    let config = Config { authority, porter: Some(porter()), gateways: Some(gateways), ..tcp_config(cluster) };
    let node = Node::bind(config, cluster.identity(1));
    let address = sea.shared_route(9, 1, node.address()).await.unwrap();
    let grant = Grant { addresses: vec![address.to_string()], valid_s: 3600 };
    (node, accepted, cluster.authority.issue_token_for(role, &grant, &cluster.hands.clock()).unwrap(), address)
}

#[tokio::test]
async fn a_node_joins_over_tcp() {
    let (cluster, sea) = (Cluster::new(1), Sea::new(1));
    sea.set(9, 1, NO_UDP);
    let (_member, _, token, _) = member(&cluster, &sea, Role::Node).await;
    let joined = within(join(&token, "newcomer", Bytes::new(), &cluster.hands.clock())).await.unwrap();
    assert_eq!((joined.identity.replica(), &joined.welcome[..]), (ReplicaId(9), &b"welcome aboard"[..]));
}

#[tokio::test]
async fn a_gateway_uses_tcp_and_returns_to_udp_without_breaking_its_streams() {
    let (cluster, sea) = (Cluster::new(1), Sea::new(1));
    sea.set(9, 1, NO_UDP);
    let (_member, mut accepted, token, address) = member(&cluster, &sea, Role::Gateway).await;
    let clock = cluster.hands.clock();
    let (link, _control) = within(GatewayLink::dial(&token, address, &clock)).await.unwrap();
    let first = within(accepted.recv()).await.unwrap();
    assert_eq!((link.transport(), first.link.transport()), (Transport::Tcp, Transport::Tcp));
    assert!(first.link.address().ip().is_loopback());
    let mut stream = link.open().await.unwrap();

    sea.set(9, 1, OPEN);
    let (second, _control) = within(link.replacement(&token, &clock)).await;
    let at_member = within(accepted.recv()).await.unwrap();
    assert_eq!((second.transport(), at_member.link.transport()), (Transport::Udp, Transport::Udp));
    drop(link);
    // More than a client may send before it has authenticated.
    let (body, mut received) = (vec![7; 1024 * 1024], vec![0; 1024 * 1024]);
    let read = async { first.link.accept().await.unwrap().read_exact(&mut received).await };
    let (written, read) = within(async { tokio::join!(stream.write_all(&body), read) }).await;
    assert!(written.is_ok() && read.is_ok() && received == body);
}

#[tokio::test]
async fn a_gateway_moves_to_tcp_when_the_mtu_shrinks() {
    let (cluster, sea) = (Cluster::new(1), Sea::new(1));
    let (_member, mut accepted, token, address) = member(&cluster, &sea, Role::Gateway).await;
    let clock = cluster.hands.clock();
    let (link, _control) = within(GatewayLink::dial(&token, address, &clock)).await.unwrap();
    let _first = within(accepted.recv()).await.unwrap();
    sea.set(1, 9, SMALL_MTU);
    let (second, _control) = within(link.replacement(&token, &clock)).await;
    assert_eq!((link.transport(), second.transport()), (Transport::Udp, Transport::Tcp));
}

#[tokio::test]
async fn a_node_whose_tcp_port_is_taken_starts_and_listens_once_it_is_free() {
    let cluster = Cluster::new(1);
    let (taken, mut one) = loop {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config { bind: taken.local_addr().unwrap(), ..tcp_config(&cluster) };
        // The UDP port of that number may belong to another test.
        if let Ok((endpoint, events)) = mesh::links::Endpoint::bind(config, cluster.identity(1)) {
            break (taken, Node { endpoint, events });
        }
    };
    let status = one.endpoint.tcp_status();
    assert!(!status.is_listening && status.error.is_some(), "{status:?}");
    let two = cluster.node(2);
    one.expect(&[2]);
    two.dial(&[(1, one.address())]);
    assert_eq!(one.up(2).await.transport(), Transport::Udp);
    drop(taken);
    until(async || one.endpoint.tcp_status().is_listening).await;
}

/// Sends `bytes` on a new connection, and returns what the node sends until it closes the connection.
async fn response_to(node: &Node, bytes: &[u8]) -> Vec<u8> {
    let (mut stream, mut response) = (TcpStream::connect(node.address()).await.unwrap(), Vec::new());
    let _ = within(stream.write_all(bytes)).await;
    let _ = within(stream.read_to_end(&mut response)).await;
    response
}

#[tokio::test]
async fn unauthenticated_connections_are_limited_in_number_bytes_and_time() {
    let cluster = Cluster::new(1);
    let patient = Node::bind(Config { handshake_timeout: 2 * LIMIT, ..tcp_config(&cluster) }, cluster.identity(1));
    assert_eq!(response_to(&patient, b"GET / HTTP/1.1\r\n\r\n").await, b"");
    let flood = [&[0x03, 0xe8][..], &[0; 1000]].concat().repeat(200);
    for invalid in [&[0, 0][..], &[0xff, 0xff], &flood] {
        assert!(response_to(&patient, &[PREAMBLE, invalid].concat()).await.len() <= PREAMBLE.len());
    }
    until(async || patient.endpoint.tcp_status().unauthenticated == 0).await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(TcpStream::connect(patient.address()).await.unwrap());
    }
    until(async || patient.endpoint.tcp_status().rejected >= 4).await;
    assert_eq!(patient.endpoint.tcp_status().unauthenticated, 16);

    let config =
        Config { handshake_timeout: Duration::from_millis(50), idle_timeout: 2 * LIMIT, ..tcp_config(&cluster) };
    let hasty = Node::bind(config, cluster.identity(2));
    for silent in [&[][..], PREAMBLE] {
        assert!(response_to(&hasty, silent).await.len() <= silent.len());
    }
}

#[tokio::test]
async fn a_udp_check_gets_a_response_of_its_own_length_and_nothing_else_does() {
    let (node, socket) = (Cluster::new(1).node(1), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let check = |kind: u8, nonce: u8, len: usize| {
        [&b"\x03UDPCHK"[..], &[kind], &[nonce; 8], &[0; 1184]].concat()[..len].to_vec()
    };
    for datagram in [check(2, 1, 16), check(1, 2, 15), check(1, 3, 600), check(1, 4, 16), check(1, 5, 1200)] {
        socket.send_to(&datagram, node.address()).await.unwrap();
    }
    let mut response = [0; 2000];
    for expected in [check(2, 4, 16), check(2, 5, 1200)] {
        let len = within(socket.recv(&mut response)).await.unwrap();
        assert_eq!(response[..len], expected);
    }
}

#[tokio::test]
#[ignore = "waits for 15 s"]
async fn members_newcomers_and_gateways_connect_at_a_round_trip_of_two_seconds() {
    let connect = |path: Path, transport: Transport| async move {
        let path = Path { delay: Duration::from_secs(1), ..path };
        let link = async {
            let mesh = Mesh::new(2, use_tcp);
            mesh.set(1, 2, path);
            mesh.connect().await;
            assert_eq!(mesh.link(1, 2).transport(), transport);
        };
        let (cluster, sea) = (Cluster::new(1), Sea::new(1));
        sea.set(9, 1, path);
        sea.set(1, 9, path);
        let clock = cluster.hands.clock();
        let newcomer = async {
            let (_member, _, token, _) = member(&cluster, &sea, Role::Node).await;
            within(join(&token, "newcomer", Bytes::new(), &clock)).await.unwrap();
        };
        let gateway = async {
            let (_member, mut accepted, token, address) = member(&cluster, &sea, Role::Gateway).await;
            let _dialled = within(GatewayLink::dial(&token, address, &clock)).await.unwrap();
            assert_eq!(within(accepted.recv()).await.unwrap().link.transport(), transport);
        };
        tokio::join!(Box::pin(link), Box::pin(newcomer), Box::pin(gateway));
    };
    tokio::join!(connect(OPEN, Transport::Udp), connect(NO_UDP, Transport::Tcp));
}
