//! A stateless gateway in this process, linked to its members by in-memory streams.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use frontend::ForwardedRequests;
use gateway::{Duplex, Gateway, GatewayConfig, MemberLink, MemberStatus, Members};

/// A connection to one member.
pub(crate) struct Link {
    replica: u32,
    pub(crate) member: ForwardedRequests,
    accepts_batches: bool,
    streams: AtomicUsize,
    /// Streams open only while nobody holds this.
    pub(crate) outage: tokio::sync::Mutex<()>,
}

impl Link {
    pub(crate) fn new(replica: u32, member: &ForwardedRequests) -> Arc<Self> {
        Self::to(replica, member.for_connection(), true)
    }

    fn to(replica: u32, member: ForwardedRequests, accepts_batches: bool) -> Arc<Self> {
        Arc::new(Self { replica, member, accepts_batches, streams: 0.into(), outage: tokio::sync::Mutex::default() })
    }

    /// The member does not announce batch streams, like one of release 0.2.0.
    pub(crate) fn without_batches(member: &ForwardedRequests) -> Arc<Self> {
        Self::to(1, member.for_connection(), false)
    }

    /// The gateway has a data-only token.
    pub(crate) fn data_only(member: &ForwardedRequests, accepts_batches: bool) -> Arc<Self> {
        Self::to(1, member.for_data_only_connection(), accepts_batches)
    }

    /// The streams that the gateway has opened so far.
    pub(crate) fn streams(&self) -> usize {
        self.streams.load(Ordering::Relaxed)
    }
}

#[async_trait::async_trait]
impl MemberLink for Link {
    fn replica(&self) -> u32 {
        self.replica
    }

    async fn open(&self) -> Option<Box<dyn Duplex>> {
        self.streams.fetch_add(1, Ordering::Relaxed);
        drop(self.outage.lock().await);
        let ((near, far), member) = (tokio::io::duplex(1 << 18), self.member.clone());
        tokio::spawn(async move { member.serve(Box::new(far)).await });
        Some(Box::new(near))
    }

    fn accepts_batches(&self) -> bool {
        self.accepts_batches
    }

    fn clock_ms(&self) -> Option<u64> {
        Some(self.member.clock_ms())
    }

    fn is_replaced(&self) -> bool {
        false
    }

    fn is_drained(&self) -> bool {
        self.member.is_drained()
    }
}

/// Prefers the first link, and never hears that a member is not ready.
struct InOrder(Vec<Arc<Link>>);

impl Members for InOrder {
    fn choose(&self, tried: &[u32]) -> Option<Arc<dyn MemberLink>> {
        let link: Arc<Link> = Arc::clone(self.0.iter().find(|link| !tried.contains(&link.replica))?);
        Some(link)
    }

    fn status(&self) -> Vec<MemberStatus> {
        Vec::new()
    }
}

pub(crate) fn config() -> GatewayConfig {
    let any: SocketAddr = ([127, 0, 0, 1], 0).into();
    GatewayConfig {
        admin_tls: None,
        s3: any,
        admin: Some(any),
        tls: None,
        trusted_proxies: gateway::TrustedProxies::default(),
        requests_max: 256,
        allows_administration: false,
        accesses_vaults: true,
        vault_credentials: None,
        transfer_memory_len: 256 << 20,
    }
}

/// Starts a gateway that runs until the test ends. Returns its S3 address and its admin address.
pub(crate) async fn start(config: GatewayConfig, links: &[Arc<Link>]) -> (SocketAddr, SocketAddr) {
    let gateway = Gateway::bind(config).await.unwrap();
    let (s3, admin) = gateway.addresses();
    tokio::spawn(gateway.run(Arc::new(InOrder(links.to_vec())), Box::pin(std::future::pending())));
    (s3, admin.unwrap())
}
