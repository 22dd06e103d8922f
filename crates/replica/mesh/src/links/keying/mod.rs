//! Keys from quantum key distribution (QKD) on a link. `docs/internals/formats/mesh.md`, QKD keys.
//!
//! TLS as this crate uses it cannot take an external key, so payload frames are encrypted a second time, inside QUIC. The
//! key of that inner layer is derived from both the TLS session and a QKD key, and stays secret if either does. The two
//! ends of a link run the exchange themselves, so a relay between them changes nothing.

mod message;
mod schedule;
mod seal;
mod session;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use types::ReplicaId;
use types::command::QkdScope;
use zeroize::Zeroizing;

use crate::routing::{KeyFault, KeyState};

pub(super) use message::{Confirmation, Message, Terms, is_identifier};
pub(super) use schedule::{Context, Secrets};
pub(super) use seal::Seal;
pub(super) use session::Session;

pub use types::command::QkdPolicy as Policy;

/// The policies that the cluster has agreed on.
pub type ClusterPolicies = BTreeMap<QkdScope, Policy>;

/// A key that two nodes share.
#[derive(Clone)]
pub struct SharedKey {
    /// The identifier with which the other node fetches the key: 1 to 128 printable ASCII characters.
    pub id: String,
    /// The key: 32 to 1,024 bytes.
    pub bytes: Zeroizing<Vec<u8>>,
    /// Whether it comes from a simulator.
    pub is_simulated: bool,
}

/// Why a link got no key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct KeyError {
    /// The kind of failure.
    pub fault: KeyFault,
    /// What happened, for an operator. It holds no key material.
    pub detail: String,
}

impl KeyError {
    pub(super) fn new(fault: KeyFault, detail: impl Into<String>) -> Self {
        Self { fault, detail: detail.into() }
    }
}

/// The result of a request to a [`KeySource`].
pub type KeyFuture<'a> = Pin<Box<dyn Future<Output = Result<SharedKey, KeyError>> + Send + 'a>>;

/// This node's key server. Nodes are known to key servers by the ID of their secure application entity (SAE).
pub trait KeySource: Send + Sync {
    /// This node's SAE ID: 1 to 128 printable ASCII characters.
    fn sae_id(&self) -> &str;

    /// Fetches a new key that is shared with the SAE `peer`.
    fn new_key<'a>(&'a self, peer: &'a str) -> KeyFuture<'a>;

    /// Fetches the key that the SAE `peer` was given under `id`.
    fn key_by_id<'a>(&'a self, peer: &'a str, id: &'a str) -> KeyFuture<'a>;
}

impl fmt::Debug for dyn KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeySource({})", self.sae_id())
    }
}

/// How an endpoint uses QKD.
#[derive(Debug, Clone)]
pub struct Qkd {
    /// The key server, if this node has one.
    pub source: Option<Arc<dyn KeySource>>,
    /// The policy for peers that `peer_policies` does not name.
    pub policy: Policy,
    /// Policies by the node name in a peer's certificate.
    pub peer_policies: BTreeMap<String, Policy>,
    /// The cluster's policies at the start; see [`Endpoint::set_qkd_policies`](super::Endpoint::set_qkd_policies).
    pub cluster_policies: ClusterPolicies,
    /// Whether this node treats [`Policy::Require`] as [`Policy::Prefer`]. The other end of a link can still require a key.
    pub overrides_require: bool,
    /// Whether simulated keys satisfy [`Policy::Require`]; for development only.
    pub allows_simulated: bool,
    /// Time between two keys of a link.
    pub renew_interval: Duration,
    /// A key is no longer used at this age.
    pub key_age_max: Duration,
    /// Time before the next attempt after a failed one.
    pub retry_interval: Duration,
    /// The longest that a request to the key server may take.
    pub fetch_timeout: Duration,
    /// Under [`Policy::Prefer`], how long a new link waits for its first key before it starts without one.
    pub first_key_wait: Duration,
}

impl Default for Qkd {
    fn default() -> Self {
        Self {
            source: None,
            policy: Policy::Off,
            peer_policies: BTreeMap::new(),
            cluster_policies: ClusterPolicies::new(),
            overrides_require: false,
            allows_simulated: false,
            renew_interval: Duration::from_secs(120),
            key_age_max: Duration::from_secs(300),
            retry_interval: Duration::from_secs(2),
            fetch_timeout: Duration::from_secs(5),
            first_key_wait: Duration::from_secs(2),
        }
    }
}

impl Qkd {
    /// The policy that this node asks for on a link: the stricter of its own setting and the cluster's.
    pub(super) fn policy_for(
        &self,
        cluster: &ClusterPolicies,
        (a, b): (ReplicaId, ReplicaId),
        peer_name: &str,
    ) -> Policy {
        let own = self.peer_policies.get(peer_name).copied().unwrap_or(self.policy);
        let agreed = cluster.get(&Some((a.min(b), a.max(b)))).or_else(|| cluster.get(&None));
        let stricter = own.max(agreed.copied().unwrap_or_default());
        if self.overrides_require { stricter.min(Policy::Prefer) } else { stricter }
    }

    /// What this node proposes to a peer.
    pub(super) fn terms(&self, policy: Policy) -> Terms {
        Terms { policy, sae_id: self.source.as_ref().map(|source| source.sae_id().to_owned()) }
    }
}

/// The QKD state of one connection. Counters start with the connection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyStatus {
    /// The policy in force.
    pub policy: Policy,
    /// What protects the link.
    pub state: KeyState,
    /// Why the last attempt to get a key failed; `None` after one that succeeded.
    pub error: Option<KeyError>,
    /// The age of the key in use.
    pub key_age: Option<Duration>,
    /// Keys that were agreed on.
    pub keys: u64,
    /// Attempts that failed.
    pub failures: u64,
}
