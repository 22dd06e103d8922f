//! Signs that an endpoint is not the node that others take it for: members of another cluster dial its address, or a
//! second process runs with its identity.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::crypto::rustls::HandshakeData;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::time::{Instant, sleep, timeout};
use types::{ClusterId, ReplicaId};

use super::conflict_report::ForeignCall;
use super::link_state::LinkState;
use super::{identity, transport};

/// A link that has been silent for this long is taken to belong to a process that has ended. Probes are at most 500 ms
/// apart, and faster once one is lost.
const SILENCE_MAX: Duration = Duration::from_millis(1_250);
/// The same once the link is probed every 50 ms and the first echo is due.
const PROBED_SILENCE_MAX: Duration = Duration::from_millis(300);
/// How long an echo is awaited on a link that is not silent, beyond its round trip. Less than the dial timeout of the waiting process.
const ECHO_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long [`listen_for_members`] waits for the rest of one `ClientHello`, and for its socket to be released.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Listens at an address at which a new cluster is about to start, and returns the first call of an existing cluster.
/// If there is none, the address is free again when this returns.
///
/// # Errors
/// When the address cannot be bound.
pub async fn listen_for_members(address: SocketAddr, duration: Duration) -> std::io::Result<Option<ForeignCall>> {
    let dialled = Arc::new(DialledName::default());
    let tls = identity::listener(dialled.clone()).map_err(std::io::Error::other)?;
    let endpoint = transport::endpoint(transport::socket(address)?, Some(transport::server_config(tls, STEP_TIMEOUT)))?;
    let first_call = async {
        loop {
            let incoming = endpoint.accept().await?;
            let from = incoming.remote_address();
            if let Ok(connecting) = incoming.accept() {
                // The handshake fails as soon as the name is known, since there is no certificate.
                let _ = timeout(STEP_TIMEOUT, connecting).await;
            }
            let named = *dialled.0.lock();
            if let Some((cluster, replica)) = named {
                return Some(ForeignCall { from, cluster, replica });
            }
        }
    };
    let call = timeout(duration, first_call).await.ok().flatten();
    endpoint.close(0_u32.into(), b"");
    drop(endpoint);
    // The library's tasks hold the socket until its connections have drained.
    let deadline = Instant::now() + 5 * STEP_TIMEOUT;
    while call.is_none() && UdpSocket::bind(address).is_err() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    Ok(call)
}

/// The call that an incoming connection is, if it names a replica of another cluster than `own`.
pub(super) async fn foreign_call(
    connecting: &mut quinn::Connecting,
    from: SocketAddr,
    own: ClusterId,
) -> Option<ForeignCall> {
    let handshake = connecting.handshake_data().await.ok()?.downcast::<HandshakeData>().ok()?;
    let (cluster, replica) = identity::dialled_replica(handshake.server_name.as_deref()?)?;
    (cluster != own).then_some(ForeignCall { from, cluster, replica })
}

/// Whether the process at the other end of a link still runs; `None` if that stays unclear.
///
/// Only the echo of a probe that is sent from now on proves it. Other packets may be the last ones of a killed process.
pub(super) async fn is_peer_running(link: &LinkState) -> Option<bool> {
    let asked = link.now();
    let echo_due = asked + link.record.lock().shortest();
    link.record.lock().hurry(echo_due + ECHO_TIMEOUT);
    loop {
        let (echoed, heard) = link.record.lock().signs_of_life();
        let now = link.now();
        if echoed > asked {
            return Some(true);
        }
        let is_silent = now >= heard + SILENCE_MAX || now >= heard.max(echo_due) + PROBED_SILENCE_MAX;
        if link.down.is_cancelled() || is_silent {
            return Some(false);
        }
        if now >= echo_due + ECHO_TIMEOUT {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Records the replica that a `ClientHello` names, and offers no certificate.
#[derive(Debug, Default)]
struct DialledName(Mutex<Option<(ClusterId, ReplicaId)>>);

impl ResolvesServerCert for DialledName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let Some(named) = hello.server_name().and_then(identity::dialled_replica) {
            *self.0.lock() = Some(named);
        }
        None
    }
}
