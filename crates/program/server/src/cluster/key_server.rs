//! A key server of ETSI GS QKD 014 as the source of the mesh's QKD keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh::links::keying::{KeyError, KeyFuture, KeySource, Policy, Qkd, SharedKey};
use mesh::routing::KeyFault;
use qkd::client::{Client, Error, Options, OptionsError};

const KEY_BITS: usize = 256;
/// A key may always be used this long after its renewal was due.
const GRACE_MIN: Duration = Duration::from_secs(5);

/// How a node uses quantum key distribution (QKD).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QkdConfig {
    /// The node's key server, if it has one.
    pub server: Option<Options>,
    /// The node's SAE ID at that server; by default the node's name.
    pub sae_id: Option<String>,
    /// The policy for peers that `peers` does not name.
    pub policy: Policy,
    /// Policies by node name.
    pub peers: BTreeMap<String, Policy>,
    /// Whether simulated keys satisfy `require`.
    pub allows_simulated: bool,
    /// Whether this node treats the policy `require` as `prefer`.
    pub overrides_require: bool,
    /// Time between two keys of a link.
    pub renew_interval: Duration,
}

impl Default for QkdConfig {
    fn default() -> Self {
        let Qkd { policy, peer_policies: peers, allows_simulated, renew_interval, .. } = Qkd::default();
        Self { server: None, sae_id: None, policy, peers, allows_simulated, overrides_require: false, renew_interval }
    }
}

impl QkdConfig {
    /// The mesh's configuration for the node called `name`.
    pub(super) fn open(&self, name: &str) -> Result<Qkd, OptionsError> {
        let sae_id = self.sae_id.as_deref().unwrap_or(name).to_owned();
        let client = self.server.as_ref().map(Client::new).transpose()?;
        if self.allows_simulated {
            tracing::warn!("simulated QKD keys satisfy the policy `require`; use this setting only for development");
        }
        if self.overrides_require {
            tracing::warn!("--qkd-override is set: this node treats the QKD policy `require` as `prefer`");
        }
        Ok(Qkd {
            overrides_require: self.overrides_require,
            source: client.map(|client| Arc::new(KeyServer { client, sae_id }) as Arc<dyn KeySource>),
            policy: self.policy,
            peer_policies: self.peers.clone(),
            allows_simulated: self.allows_simulated,
            renew_interval: self.renew_interval,
            key_age_max: self.renew_interval + (self.renew_interval * 3 / 2).max(GRACE_MIN),
            ..Qkd::default()
        })
    }
}

struct KeyServer {
    client: Client,
    sae_id: String,
}

impl KeySource for KeyServer {
    fn sae_id(&self) -> &str {
        &self.sae_id
    }

    fn new_key<'a>(&'a self, peer: &'a str) -> KeyFuture<'a> {
        Box::pin(async move { convert(self.client.new_key(peer, KEY_BITS).await) })
    }

    fn key_by_id<'a>(&'a self, peer: &'a str, id: &'a str) -> KeyFuture<'a> {
        Box::pin(async move { convert(self.client.key_by_id(peer, id).await) })
    }
}

fn convert(fetched: Result<qkd::Key, Error>) -> Result<SharedKey, KeyError> {
    fetched.map(|qkd::Key { id, bytes, is_simulated }| SharedKey { id, bytes, is_simulated }).map_err(|error| {
        let fault = match error {
            Error::Unreachable(_) => KeyFault::Unreachable,
            Error::Timeout(_) => KeyFault::Slow,
            Error::Unavailable(..) => KeyFault::Empty,
            Error::Tls(_) | Error::Unauthorized(_) | Error::Rejected(..) => KeyFault::Refused,
            Error::KeyNotFound(_) | Error::Malformed(_) => KeyFault::WrongKey,
        };
        KeyError { fault, detail: error.to_string() }
    })
}
