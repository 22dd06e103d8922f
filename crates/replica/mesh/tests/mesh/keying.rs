//! QKD keys on links, from key servers in memory whose faults the tests switch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::links::keying::{KeyError, KeyFuture, KeySource, KeyStatus, Policy, Qkd, SharedKey};
use mesh::links::{Config, DownReason, Event, RefusalKind, Versions};
use mesh::routing::{KeyFault, KeyState, Route};
use parking_lot::Mutex;
use testkit::wait::until;
use types::ReplicaId;

use crate::support::{LIMIT, Mesh};

/// The key servers of all nodes.
#[derive(Default)]
struct Network {
    keys: HashMap<String, Vec<u8>>,
    /// What goes wrong at the server of each SAE.
    faults: HashMap<String, KeyFault>,
    is_simulated: bool,
}

struct Server(String, Arc<Mutex<Network>>);

impl Server {
    async fn fetch(&self, id: Option<&str>) -> Result<SharedKey, KeyError> {
        let fault = self.1.lock().faults.get(&self.0).copied();
        if fault == Some(KeyFault::Slow) {
            std::future::pending::<()>().await;
        }
        let mut network = self.1.lock();
        let id = id.map_or_else(|| format!("key-{}", network.keys.len()), str::to_owned);
        let mut bytes = network.keys.entry(id.clone()).or_insert_with(|| rand::random::<[u8; 32]>().into()).clone();
        match fault {
            Some(KeyFault::WrongKey) => bytes[0] ^= 1,
            Some(fault) => return Err(KeyError { fault, detail: "switched off".into() }),
            None => {}
        }
        Ok(SharedKey { id, bytes: bytes.into(), is_simulated: network.is_simulated })
    }
}

impl KeySource for Server {
    fn sae_id(&self) -> &str {
        &self.0
    }

    fn new_key<'a>(&'a self, _: &'a str) -> KeyFuture<'a> {
        Box::pin(self.fetch(None))
    }

    fn key_by_id<'a>(&'a self, _: &'a str, id: &'a str) -> KeyFuture<'a> {
        Box::pin(self.fetch(Some(id)))
    }
}

/// Only node 1 has the policy, so every test also shows that it binds the other end.
fn qkd(network: &Arc<Mutex<Network>>, replica: u32, policy: Policy) -> Qkd {
    let ms = Duration::from_millis;
    Qkd {
        source: Some(Arc::new(Server(replica.to_string(), network.clone()))),
        policy: if replica == 1 { policy } else { Policy::Off },
        renew_interval: ms(20),
        retry_interval: ms(20),
        fetch_timeout: ms(300),
        key_age_max: LIMIT,
        ..Qkd::default()
    }
}

fn status(mesh: &Mesh, from: u32, to: u32) -> KeyStatus {
    let peers = mesh.node(from).endpoint.peers();
    peers.into_iter().find(|peer| peer.peer == ReplicaId(to)).and_then(|peer| peer.keys).unwrap_or_default()
}

/// Waits until both ends of the link between nodes 1 and 2 report this.
async fn both_report(mesh: &Mesh, state: KeyState, fault: Option<KeyFault>) {
    let reports = |status: KeyStatus| (status.state, status.error.map(|error| error.fault)) == (state, fault);
    until(async || reports(status(mesh, 1, 2)) && reports(status(mesh, 2, 1))).await;
}

async fn carries(mesh: &mut Mesh) {
    mesh.link(1, 2).send_urgent(Bytes::from_static(b"there")).unwrap();
    mesh.link(2, 1).send_journal(Bytes::from_static(b"back")).await.unwrap();
    assert_eq!(mesh.node_mut(2).urgent().await, "there");
    assert_eq!(mesh.node_mut(1).journal().await, "back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rekeying_under_load_fails_no_request() {
    let network = Arc::default();
    let mut mesh = Mesh::linked(2, |replica, config| config.qkd = qkd(&network, replica, Policy::Require)).await;
    let link = mesh.link(1, 2);
    let mut echo = mesh.take(2);
    tokio::spawn(async move {
        while let Some(event) = echo.events.next().await {
            if let Event::Request { bytes, mut responder, .. } = event {
                tokio::spawn(async move { responder.send(bytes).await.and(responder.finish().await) });
            }
        }
    });
    // This response is read only after all the renewals.
    let unread = link.request(Bytes::from_static(b"early")).await.unwrap();
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..8 {
        let (link, endpoint) = (link.clone(), mesh.node(1).endpoint.clone());
        clients.spawn(async move {
            while endpoint.peers()[0].keys.as_ref().unwrap().keys < 30 {
                let request = Bytes::from(vec![client; 1 + 8000 * usize::from(client)]);
                assert_eq!(link.request(request.clone()).await.unwrap().collect(1 << 16).await, Ok(request));
            }
        });
    }
    crate::support::within(clients.join_all()).await;
    assert_eq!(unread.collect(10).await.unwrap(), "early");
    assert_eq!(status(&mesh, 1, 2).state, KeyState::Active);
}

#[tokio::test]
async fn with_prefer_every_fault_is_named_and_the_link_continues() {
    let network: Arc<Mutex<Network>> = Arc::default();
    let key_age_max = Duration::from_millis(300);
    let configure =
        |replica, config: &mut Config| config.qkd = Qkd { key_age_max, ..qkd(&network, replica, Policy::Prefer) };
    let mut mesh = Mesh::linked(2, configure).await;
    let link = mesh.link(1, 2);
    for (sae, fault) in
        [("1", KeyFault::Unreachable), ("1", KeyFault::Empty), ("2", KeyFault::Slow), ("2", KeyFault::WrongKey)]
    {
        both_report(&mesh, KeyState::Active, None).await;
        carries(&mut mesh).await;
        network.lock().faults.insert(sae.into(), fault);
        both_report(&mesh, KeyState::Fallback, Some(fault)).await;
        carries(&mut mesh).await;
        network.lock().faults.clear();
    }
    assert!(link.is_up());
}

#[tokio::test]
async fn with_require_a_link_carries_nothing_without_a_key_even_through_a_relay() {
    let network: Arc<Mutex<Network>> = Arc::default();
    network.lock().faults.insert("2".into(), KeyFault::WrongKey);
    let mut mesh = Mesh::new(3, |replica, config| {
        let peer_policies = [("node-2".to_owned(), Policy::Require)].into_iter().filter(|_| replica == 1).collect();
        config.qkd = Qkd { peer_policies, key_age_max: Duration::from_secs(3), ..qkd(&network, replica, Policy::Off) };
    });
    mesh.cut(1, 2);
    mesh.introduce().await;
    both_report(&mesh, KeyState::Blocked, Some(KeyFault::WrongKey)).await;
    assert_eq!((mesh.route(1, 2), status(&mesh, 1, 3).state), (Route::Relay(ReplicaId(3)), KeyState::Off));
    assert!(mesh.node(1).endpoint.link(ReplicaId(2)).is_none() && mesh.node(2).endpoint.link(ReplicaId(1)).is_none());
    let seen_by_relay = || mesh.node(3).endpoint.topology().get(&ReplicaId(2))?.links.get(&ReplicaId(1)).copied();
    until(async || seen_by_relay().is_some_and(|link| link.key_fault == Some(KeyFault::WrongKey))).await;

    network.lock().faults.clear();
    let _ = (mesh.node_mut(1).up(2).await, mesh.node_mut(2).up(1).await);
    carries(&mut mesh).await;

    network.lock().faults.insert("1".into(), KeyFault::Empty);
    let reason = mesh.node_mut(2).down(1).await;
    assert!(matches!(&reason, DownReason::Refused(refusal) if refusal.kind == RefusalKind::NoKey), "{reason}");
    both_report(&mesh, KeyState::Blocked, Some(KeyFault::Empty)).await;
}

#[tokio::test]
async fn require_refuses_simulated_keys_unless_both_ends_allow_them() {
    let network = Arc::new(Mutex::new(Network { is_simulated: true, ..Network::default() }));
    for (policy, allowing, state, fault) in [
        (Policy::Prefer, &[][..], KeyState::Simulated, None),
        (Policy::Require, &[1], KeyState::Blocked, Some(KeyFault::Simulated)),
        (Policy::Require, &[2], KeyState::Blocked, Some(KeyFault::Simulated)),
        (Policy::Require, &[1, 2], KeyState::Simulated, None),
    ] {
        let mesh = Mesh::new(2, |replica, config| {
            config.qkd = Qkd { allows_simulated: allowing.contains(&replica), ..qkd(&network, replica, policy) };
        });
        mesh.introduce().await;
        both_report(&mesh, state, fault).await;
    }
}

#[tokio::test]
async fn a_peer_of_version_1_is_served_under_prefer_and_refused_under_require() {
    let start = |policy| {
        Mesh::new(2, move |replica, config| match replica {
            1 => config.qkd = qkd(&Arc::default(), replica, policy),
            _ => config.versions = Versions { min: 1, max: 1 },
        })
    };
    let mut mesh = start(Policy::Prefer);
    mesh.connect().await;
    carries(&mut mesh).await;
    assert_eq!(status(&mesh, 1, 2).state, KeyState::Fallback);
    let mut mesh = start(Policy::Require);
    mesh.introduce().await;
    let first = mesh.node_mut(2).next().await;
    assert!(matches!(&first, Event::Refused { refusal, .. } if refusal.kind == RefusalKind::Version), "{first:?}");
}

#[tokio::test]
async fn require_binds_a_link_over_tcp() {
    let network: Arc<Mutex<Network>> = Arc::default();
    network.lock().faults.insert("2".into(), KeyFault::Empty);
    let mut mesh = Mesh::new(2, |replica, config| {
        config.qkd = qkd(&network, replica, Policy::Require);
        config.routing.uses_tcp = true;
    });
    mesh.set(1, 2, crate::tcp::NO_UDP);
    mesh.introduce().await;
    both_report(&mesh, KeyState::Blocked, Some(KeyFault::Empty)).await;
    assert!(mesh.node(1).endpoint.link(ReplicaId(2)).is_none());
    network.lock().faults.clear();
    both_report(&mesh, KeyState::Active, None).await;
    assert_eq!(mesh.link(1, 2).transport(), mesh::routing::Transport::Tcp);
    carries(&mut mesh).await;
}
