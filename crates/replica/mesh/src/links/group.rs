//! Connections between nodes of different groups, on the mesh port (`docs/internals/formats/groups-exchange.md`). Both ends prove
//! their node certificates. The connection is then that of a gateway: it carries byte streams, and never becomes a link.
//! Members of one group use such a connection only for a request that names the member to serve it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quinn::VarInt;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use types::GroupId;

use super::connect::{Connector, Target};
use super::credentials::PeerCertificate;
use super::gateway::{
    Accepted, GatewayLink, IDLE_TIMEOUT, LinkError, Pass, Proof, STREAMS_MAX, Stream, UDP_CHECK_INTERVAL, unreachable,
};
use super::refusal::{Refusal, RefusalKind};
use super::shared::Shared;
use super::{identity, transport};
use crate::routing::Transport;

/// The only byte that the dialling node needs to write on the first stream, which QUIC opens with its first byte.
const GREETING: u8 = 1;
/// Time between two checks of whether the accepted CAs have changed.
const TRUST_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Dials nodes of other groups. It does not keep its endpoint open.
#[derive(Clone)]
pub struct GroupDialer {
    shared: Weak<Shared>,
}

/// A connection that a [`GroupDialer`] has made.
pub struct Dialled {
    /// The connection.
    pub link: GatewayLink,
    /// Its first stream.
    pub control: Stream,
    /// What [`GroupDialer::replacement`] needs to know of it.
    pub trust: TrustVersion,
}

/// Which CAs the endpoint accepted when it dialled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TrustVersion(u64);

impl GroupDialer {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::downgrade(shared) }
    }

    /// Connects to the node at `address`, over UDP or else TCP. Fails unless that node belongs to `group`.
    pub async fn dial(&self, group: GroupId, address: SocketAddr) -> Result<Dialled, LinkError> {
        self.dial_over(None, group, address).await
    }

    /// Waits until `link` should be replaced, and returns its successor: the other transport is better, or a key rotation
    /// has changed the certificates. Streams on the old link may finish, unless it has stalled or its peer is refused now.
    pub async fn replacement(&self, group: GroupId, link: &GatewayLink, trust: TrustVersion) -> Dialled {
        loop {
            let transport = tokio::select! {
                () = link.other_transport_is_better() => Some(match link.transport() {
                    Transport::Udp => Transport::Tcp,
                    Transport::Tcp => Transport::Udp,
                }),
                () = self.trust_changed(trust) => None,
            };
            if let Ok(dialled) = Box::pin(self.dial_over(transport, group, link.address)).await {
                if transport == Some(Transport::Tcp) {
                    link.close(RefusalKind::Duplicate, "the path's MTU is too small");
                }
                return dialled;
            }
            // Only now: a peer that has a new certificate may finish the requests that it has begun.
            if !self.accepts(link) {
                link.close(RefusalKind::Certificate, "the certificate is of a CA that was replaced");
            }
            tokio::time::sleep(UDP_CHECK_INTERVAL).await;
        }
    }

    async fn dial_over(
        &self,
        transport: Option<Transport>,
        group: GroupId,
        address: SocketAddr,
    ) -> Result<Dialled, LinkError> {
        let (connector, target, trust) = self.prepare(group, address)?;
        let connection = match transport {
            None => Box::pin(connector.connect(&target)).await?,
            Some(Transport::Udp) => connector.connect_udp(&target).await?,
            Some(Transport::Tcp) => connector.connect_tcp(&target).await?,
        };
        let link = GatewayLink { connection, address, connector: Some(connector) };
        let mut control = link.open().await?;
        control.write_u8(GREETING).await.map_err(unreachable)?;
        Ok(Dialled { link, control, trust })
    }

    fn prepare(&self, group: GroupId, address: SocketAddr) -> Result<(Connector, Target, TrustVersion), LinkError> {
        let shared = self.shared.upgrade().ok_or_else(|| unreachable(RefusalKind::Closing))?;
        // Read before the identity, so that a rotation in between causes a replacement.
        let trust = TrustVersion(shared.credentials.trust_version.load(Ordering::SeqCst));
        let own = shared.credentials.identity();
        let (tls, name) = identity::group_client(&own, group, &shared.config.clock).map_err(unreachable)?;
        let target =
            Target { address, name, in_tunnel: None, config: transport::gateway_config(tls), timeout: IDLE_TIMEOUT };
        Ok((shared.connector.clone(), target, trust))
    }

    async fn trust_changed(&self, TrustVersion(before): TrustVersion) {
        let now = || self.shared.upgrade().map(|shared| shared.credentials.trust_version.load(Ordering::SeqCst));
        while now().is_none_or(|now| now == before) {
            tokio::time::sleep(TRUST_CHECK_INTERVAL).await;
        }
    }

    fn accepts(&self, link: &GatewayLink) -> bool {
        let shown = transport::peer_certificate(&link.connection).zip(self.shared.upgrade());
        shown.is_some_and(|(shown, shared)| identity::member_of_link(&shared.credentials.identity(), &shown).is_ok())
    }
}

/// Checks that the other end is a node of this cluster, and hands its connection to the endpoint's user.
pub(super) async fn accept(
    shared: &Shared,
    connection: &quinn::Connection,
    address: SocketAddr,
) -> Result<(), Refusal> {
    let refuse = |kind: RefusalKind| Refusal::ours(kind, kind.to_string());
    let queue = shared.config.gateways.as_ref().ok_or_else(|| refuse(RefusalKind::Version))?;
    let verified = AtomicU64::new(shared.credentials.trust_version.load(Ordering::SeqCst));
    let shown = transport::peer_certificate(connection).ok_or_else(|| refuse(RefusalKind::Certificate))?;
    // The handshake also lets joining nodes and gateways through, whose certificates are signed by themselves.
    let member = identity::member(&shared.credentials.identity(), &shown, &shared.config.clock)
        .map_err(|fault| Refusal::ours(RefusalKind::Certificate, fault.to_string()))?;
    let link = GatewayLink { connection: connection.clone(), address, connector: None };
    let mut control = link.accept().await.map_err(|_| refuse(RefusalKind::Garbage))?;
    if control.read_u8().await.ok() != Some(GREETING) {
        return Err(refuse(RefusalKind::Garbage));
    }
    let latest = shared.credentials.of_other_groups.record(member.replica, member.key, &shown);
    let proof = Proof::Certificate(PeerCertificate { replica: member.replica, shown, latest, verified });
    let pass = Pass { proof, credentials: Arc::downgrade(&shared.credentials) };
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX));
    queue.try_send(Accepted { link, control, pass }).map_err(|_| refuse(RefusalKind::Busy))
}
