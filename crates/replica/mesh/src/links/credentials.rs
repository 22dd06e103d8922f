//! The endpoint's current certificate and CA, and the TLS configurations made from them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustls_pki_types::CertificateDer;
use types::ReplicaId;

use super::clock::Clock;
use super::identity::{self, Authority, Identity, PublicKey};
use super::refusal::RefusalKind;
use super::transport;

pub(super) struct Credentials {
    pub(super) clock: Clock,
    /// Held while the identity is changed, so that a renewal cannot undo a CA rotation.
    pub(super) changing: Mutex<()>,
    /// Incremented when the accepted CAs change. Each link then checks its peer again.
    pub(super) trust_version: AtomicU64,
    pub(super) of_other_groups: LatestCertificates,
    idle_timeout: Duration,
    current: RwLock<Current>,
}

struct Current {
    identity: Identity,
    authority: Option<Arc<Authority>>,
    client: quinn::ClientConfig,
    server: quinn::ServerConfig,
    server_for_members: Arc<quinn::ServerConfig>,
}

impl Credentials {
    pub(super) fn new(
        identity: Identity,
        authority: Option<Arc<Authority>>,
        clock: Clock,
        idle_timeout: Duration,
    ) -> Result<Self, rustls::Error> {
        let current = RwLock::new(Current::new(identity, authority, &clock, idle_timeout)?);
        let (trust_version, of_other_groups) = (AtomicU64::new(0), LatestCertificates::default());
        Ok(Self { clock, changing: Mutex::default(), trust_version, of_other_groups, idle_timeout, current })
    }

    pub(super) fn replace(&self, identity: Identity, authority: Option<Arc<Authority>>) -> Result<(), rustls::Error> {
        let current = Current::new(identity, authority, &self.clock, self.idle_timeout)?;
        *self.current.write() = current;
        Ok(())
    }

    pub(super) fn identity(&self) -> Identity {
        self.current.read().identity.clone()
    }

    pub(super) fn authority(&self) -> Option<Arc<Authority>> {
        self.current.read().authority.clone()
    }

    pub(super) fn client_config(&self) -> quinn::ClientConfig {
        self.current.read().client.clone()
    }

    pub(super) fn server_config(&self) -> quinn::ServerConfig {
        self.current.read().server.clone()
    }

    /// The server configuration with larger windows, for addresses at which a member is expected.
    pub(super) fn server_config_for_members(&self) -> Arc<quinn::ServerConfig> {
        self.current.read().server_for_members.clone()
    }
}

impl Current {
    fn new(
        identity: Identity,
        authority: Option<Arc<Authority>>,
        clock: &Clock,
        idle_timeout: Duration,
    ) -> Result<Self, rustls::Error> {
        let client = transport::client_config(identity::client(&identity, clock)?, idle_timeout);
        let server = transport::server_config(identity::server(&identity, clock, authority.is_some())?, idle_timeout);
        let server_for_members = transport::for_members(server.clone(), idle_timeout);
        Ok(Self { identity, authority, client, server, server_for_members })
    }
}

type Latest = Mutex<CertificateDer<'static>>;

/// The certificate of a node that has connected from another group.
pub(super) struct PeerCertificate {
    pub(super) replica: ReplicaId,
    pub(super) shown: CertificateDer<'static>,
    /// What the same node has shown on its latest connection.
    pub(super) latest: Arc<Latest>,
    /// The trust version under which it was last verified.
    pub(super) verified: AtomicU64,
}

impl PeerCertificate {
    /// Verifies the certificate again if the accepted CAs have changed. A node that has reconnected with a new one keeps
    /// this connection too, or a key rotation would break the requests in flight, including the one that has started it.
    pub(super) fn check(&self, credentials: &Credentials) -> Result<(), RefusalKind> {
        let version = credentials.trust_version.load(Ordering::SeqCst);
        if self.verified.load(Ordering::Relaxed) != version {
            let (own, latest) = (credentials.identity(), self.latest.lock().clone());
            if [&self.shown, &latest].into_iter().all(|shown| identity::member_of_link(&own, shown).is_err()) {
                return Err(RefusalKind::Certificate);
            }
            self.verified.store(version, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// The certificate that each connected node of another group has shown last, by its replica number and key.
#[derive(Default)]
pub(super) struct LatestCertificates(Mutex<BTreeMap<Holder, Weak<Latest>>>);

/// A node's number and its identity.
type Holder = (ReplicaId, [u8; 32]);

impl LatestCertificates {
    /// Records a verified certificate. All connections of the node share the result, and its entry ends with the last of them.
    pub(super) fn record(&self, replica: ReplicaId, key: PublicKey, shown: &CertificateDer<'static>) -> Arc<Latest> {
        let mut all = self.0.lock();
        all.retain(|_, latest| latest.strong_count() > 0);
        let entry = all.entry((replica, key.0)).or_default();
        let latest = entry.upgrade().unwrap_or_else(|| Arc::new(Mutex::new(shown.clone())));
        *latest.lock() = shown.clone();
        *entry = Arc::downgrade(&latest);
        latest
    }
}
