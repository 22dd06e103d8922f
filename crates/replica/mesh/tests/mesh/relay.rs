//! Links survive the failure of their direct path by taking a relay, and return to it afterwards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::links::emulate::Path;
use mesh::links::{Config, Event, Link, Versions};
use mesh::routing::{Reason, Route};
use parking_lot::Mutex;
use testkit::wait::until;
use types::ReplicaId;

use crate::support::Mesh;

const fn via(relay: u32) -> Route {
    Route::Relay(ReplicaId(relay))
}

/// Sends numbered journal frames from node 1 to node 2, and checks that all arrive in order on the same link.
async fn stream(mesh: &mut Mesh, link: &Link, frames: u8) {
    let send = async {
        for number in 0..frames {
            link.send_journal(vec![number; 20_000].into()).await.unwrap();
        }
    };
    let receive = async {
        for number in 0..frames {
            assert!(mesh.node_mut(2).journal().await == vec![number; 20_000]);
        }
    };
    tokio::join!(send, receive);
    assert!(link.is_up());
}

#[tokio::test]
async fn a_link_survives_a_cut_and_returns_to_the_direct_path() {
    let mut mesh = Mesh::linked(3, |_, _| {}).await;
    let link = mesh.link(1, 2);
    for one_way in [false, true] {
        mesh.sea.set(1, 2, Path { cut: true, ..Path::default() });
        mesh.sea.set(2, 1, Path { cut: !one_way, ..Path::default() });
        stream(&mut mesh, &link, 50).await;
        mesh.routed(1, 2, via(3)).await;
        let seen_by_relay = || mesh.node(3).endpoint.topology().get(&ReplicaId(1))?.links.get(&ReplicaId(2)).copied();
        until(async || seen_by_relay().is_some_and(|link| link.reason == Reason::DirectDown && link.direct.is_none()))
            .await;
        until(async || link.detour().is_some_and(|(relay, age)| relay == ReplicaId(3) && !age.is_zero())).await;
        mesh.set(1, 2, Path::default());
        mesh.routed(1, 2, Route::Direct).await;
        until(async || link.detour().is_none()).await;
        mesh.routed(2, 1, Route::Direct).await;
        stream(&mut mesh, &link, 5).await;
    }
    assert!(mesh.node(3).endpoint.relay_counters().forwarded_bytes > 2 * 50 * 20_000);
}

#[tokio::test]
async fn a_link_moves_to_another_relay_when_its_relay_dies() {
    let mut mesh = Mesh::linked(4, |_, _| {}).await;
    let link = mesh.link(1, 2);
    mesh.cut(1, 2);
    until(async || mesh.route(1, 2) != Route::Direct).await;
    let first = mesh.route(1, 2).relay().unwrap().0;
    (1..=4).filter(|other| *other != first).for_each(|other| mesh.cut(first, other));
    stream(&mut mesh, &link, 10).await;
    mesh.routed(1, 2, via(7 - first)).await;
}

#[tokio::test]
async fn a_node_with_one_working_path_is_dialled_through_it_and_later_directly() {
    let mut mesh = Mesh::new(5, |_, _| {});
    [2, 3, 4].into_iter().for_each(|other| mesh.cut(1, other));
    mesh.connect().await;
    for other in [2, 3, 4] {
        mesh.routed(1, other, via(5)).await;
    }
    let relayed = mesh.link(1, 2);
    stream(&mut mesh, &relayed, 10).await;
    until(async || relayed.detour().is_some_and(|(relay, _)| relay == ReplicaId(5))).await;
    mesh.set(1, 2, Path::default());
    until(async || !relayed.is_up()).await;
    let has_direct_path = |from: u32, to: u32| {
        mesh.node(from).endpoint.topology()[&ReplicaId(from)].links[&ReplicaId(to)].direct.is_some()
    };
    until(async || has_direct_path(1, 2) && has_direct_path(2, 1)).await;
    mesh.routed(1, 2, Route::Direct).await;
}

#[tokio::test]
async fn a_much_slower_direct_path_is_left_for_a_relay() {
    let mesh = Mesh::new(3, |_, _| {});
    mesh.set(1, 2, Path { delay: Duration::from_millis(150), ..Path::default() });
    mesh.connect().await;
    let report = || mesh.node(1).endpoint.topology()[&ReplicaId(1)].links.get(&ReplicaId(2)).copied();
    until(async || report().is_some_and(|link| (link.route, link.reason) == (via(3), Reason::RelayBetter))).await;
    until(async || mesh.route(1, 2) == via(3) && mesh.link(1, 2).detour().is_none()).await;
}

/// Consensus picks its quorums by round trip, so samples of the old path must not linger.
#[tokio::test]
async fn a_rerouted_link_reports_the_round_trip_of_its_new_path() {
    let (mesh, delay) = (Mesh::new(3, |_, _| {}), Duration::from_millis(100));
    mesh.set(1, 3, Path { delay, ..Path::default() });
    mesh.connect().await;
    let link = mesh.link(1, 2);
    until(async || link.observation().round_trip.is_some()).await;
    mesh.cut(1, 2);
    mesh.routed(1, 2, via(3)).await;
    until(async || link.observation().round_trip.is_some()).await;
    assert!(link.observation().round_trip.unwrap().min >= 2 * delay);
}

/// Envelopes are authenticated but not encrypted, so the capture holds exactly what the relay can read.
#[tokio::test]
async fn a_capture_at_the_relay_shows_no_plaintext() {
    const SECRET: &[u8] = b"for the two ends only";
    let mut mesh = Mesh::new(3, |_, _| {});
    let capture: Arc<Mutex<Vec<u8>>> = Arc::default();
    let tap = capture.clone();
    mesh.sea.set_tap(Arc::new(move |from, to, bytes| {
        if from == 3 || to == 3 {
            tap.lock().extend_from_slice(bytes);
        }
    }));
    mesh.cut(1, 2);
    mesh.connect().await;
    let (link, payload) = (mesh.link(1, 2), Bytes::from(SECRET.repeat(1000)));
    link.send_urgent(payload.clone()).unwrap();
    assert_eq!(mesh.node_mut(2).urgent().await, payload);
    let response = link.request(payload.clone()).await.unwrap();
    let is_request = |event| if let Event::Request { responder, .. } = event { Some(responder) } else { None };
    let mut responder = mesh.node_mut(2).until(is_request).await;
    responder.send(payload.clone()).await.unwrap();
    responder.finish().await.unwrap();
    assert_eq!(response.collect(payload.len()).await.unwrap(), payload);
    assert!(mesh.node(3).endpoint.relay_counters().forwarded_bytes > 3 * payload.len() as u64);
    let capture = capture.lock();
    for plain in [SECRET, b"node-1", b"node-2"] {
        assert!(!capture.windows(plain.len()).any(|window| window == plain), "{}", String::from_utf8_lossy(plain));
    }
}

#[tokio::test]
async fn a_node_of_version_1_gets_no_envelopes_and_unwilling_nodes_do_not_relay() {
    let configure = |replica, config: &mut Config| match replica {
        3 => config.versions = Versions { min: 1, max: 1 },
        4 => config.routing.relay_rate = 0,
        _ => {}
    };
    let mut mesh = Mesh::new(5, configure);
    // The only possible relay is also the worst.
    mesh.set(1, 5, Path { delay: Duration::from_millis(20), ..Path::default() });
    mesh.connect().await;
    let link = mesh.link(1, 2);
    mesh.cut(1, 2);
    stream(&mut mesh, &link, 5).await;
    mesh.routed(1, 2, via(5)).await;
    assert_eq!(mesh.link(1, 3).version(), 1);
    assert_eq!(mesh.node(3).endpoint.relay_counters(), mesh::links::RelayCounters::default());
    assert!(!mesh.node(1).endpoint.topology().contains_key(&ReplicaId(3)));
    assert_eq!(mesh.node(4).endpoint.relay_counters().over_limit, 0);
}

#[tokio::test]
async fn with_relaying_off_a_cut_loses_the_link() {
    let configure = |_, config: &mut Config| {
        config.routing.uses_relays = false;
        config.idle_timeout = Duration::from_secs(1);
    };
    let mesh = Mesh::linked(3, configure).await;
    mesh.cut(1, 2);
    until(async || mesh.node(1).endpoint.peers()[0].links_lost > 0).await;
    assert_eq!(mesh.node(3).endpoint.relay_counters().forwarded_packets, 0);
}

#[tokio::test]
async fn malformed_envelopes_are_counted_and_disturb_no_link() {
    let mut mesh = Mesh::linked(2, |_, _| {}).await;
    let (link, before) = (mesh.link(1, 2), mesh.node(2).endpoint.relay_counters());
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let forged_probe = [&[2, 1, 0, 0, 0, 1][..], &[9; 24]].concat();
    for datagram in [&[2][..], &[2; 700], &forged_probe] {
        socket.send_to(datagram, mesh.node(2).address()).unwrap();
    }
    let counters = || mesh.node(2).endpoint.relay_counters();
    until(async || counters().malformed == 2 && counters().unauthenticated > before.unauthenticated).await;
    stream(&mut mesh, &link, 2).await;
}

#[tokio::test]
async fn a_link_is_direct_again_after_a_nat_has_forgotten_its_mapping() {
    let mesh = Mesh::linked(3, |_, _| {}).await;
    let old = mesh.link(1, 2);
    mesh.sea.rebind(1, 2).await.unwrap();
    let has_direct_path = |from: u32, to: u32| {
        let link = mesh.node(from).endpoint.topology()[&ReplicaId(from)].links[&ReplicaId(to)];
        link.direct.is_some() && link.route == Route::Direct
    };
    until(async || !old.is_up() && has_direct_path(1, 2) && has_direct_path(2, 1)).await;
    assert_eq!(mesh.node(1).endpoint.peers()[0].links_lost, 0);
}
