//! The parts of an endpoint that its tasks share, and the delivery of its events.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use types::ReplicaId;

use super::config::Config;
use super::conflict_report::Conflict;
use super::connect::{Connector, Target};
use super::credentials::Credentials;
use super::event::Event;
use super::identity::{Authority, Identity, replica_name};
use super::keying::{ClusterPolicies, Policy};
use super::peers::PeerTable;
use super::refusal::{Refusal, RefusalKind};
use super::router::Router;
use super::transport;

pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) own: ReplicaId,
    /// Random for each bind, so that peers can detect a restart.
    pub(super) instance: u64,
    pub(super) connector: Connector,
    pub(super) credentials: Arc<Credentials>,
    pub(super) peers: PeerTable,
    pub(super) router: Arc<Router>,
    pub(super) qkd_policies: RwLock<ClusterPolicies>,
    /// `None` once the endpoint is closed and its tasks have ended.
    pub(super) events: Mutex<Option<mpsc::Sender<Event>>>,
    pub(super) closing: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl Shared {
    pub(super) fn qkd_policy(&self, peer: ReplicaId, name: &str) -> Policy {
        self.config.qkd.policy_for(&self.qkd_policies.read(), (self.own, peer), name)
    }

    /// How to dial `peer` at `address`.
    pub(super) fn target(&self, peer: ReplicaId, address: SocketAddr) -> Target {
        let name = replica_name(self.credentials.identity().cluster(), peer);
        let in_tunnel = Some(transport::in_tunnel(self.config.idle_timeout, transport::MEMBER_STREAM_WINDOW_LEN));
        Target { address, name, in_tunnel, config: self.credentials.client_config(), timeout: self.config.dial_timeout }
    }

    /// Uses this identity for all further handshakes.
    pub(super) fn replace_identity(
        &self,
        identity: Identity,
        authority: Option<Arc<Authority>>,
    ) -> Result<(), rustls::Error> {
        self.credentials.replace(identity, authority)?;
        self.connector.quinn.set_server_config(Some(self.credentials.server_config()));
        Ok(())
    }

    /// Delivers an event, and waits while the queue is full. The event is dropped if the receiver is gone.
    pub(super) async fn emit(&self, event: Event) {
        let events = self.events.lock().clone();
        if let Some(events) = events {
            let _ = events.send(event).await;
        }
    }

    /// Records a refusal by either side. Emits an event if the refusal is new and the queue has space.
    pub(super) fn refused(&self, peer: Option<ReplicaId>, address: SocketAddr, refusal: Refusal) {
        if let (Some(peer), RefusalKind::AlreadyRunning, true) = (peer, refusal.kind, refusal.by_peer) {
            self.report(Conflict::AlreadyRunning(peer));
        }
        let is_routine = matches!(refusal.kind, RefusalKind::Duplicate | RefusalKind::Closing);
        if is_routine || peer.is_some_and(|peer| !self.peers.record_refusal(peer, &refusal)) {
            return;
        }
        tracing::debug!(?peer, %address, %refusal, "no link");
        if let Some(events) = self.events.lock().as_ref() {
            let _ = events.try_send(Event::Refused { peer, address, refusal });
        }
    }

    pub(super) fn report(&self, conflict: Conflict) {
        if let Some(conflicts) = &self.config.conflicts {
            let _ = conflicts.try_send(conflict);
        }
    }

    pub(super) fn close(&self) {
        self.closing.cancel();
        self.peers.close();
        self.connector.quinn.close(RefusalKind::Closing.wire_code(), RefusalKind::Closing.to_string().as_bytes());
        self.tasks.close();
    }
}
