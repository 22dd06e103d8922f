//! What an endpoint is told when it is bound.

use core::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use types::{GroupId, ReplicaId};

use super::clock::Clock;
use super::identity::Authority;
use super::keying::Qkd;
use super::refusal::RefusalKind;
use super::version::Versions;
use crate::routing::Timing;

/// A newcomer whose token is this cluster's and has not expired.
#[derive(Debug, Clone)]
pub struct Newcomer {
    /// The name of its token: a hash, which opens nothing.
    pub token: [u8; 32],
    /// When the token expires, in seconds since the Unix epoch.
    pub expires_s: u64,
    /// The group that the token admits it to.
    pub group: GroupId,
    /// Its Ed25519 key for the mesh, which it has proved to own.
    pub key: [u8; 32],
    /// The pin of the CA that made its token. A rotation may have replaced that CA since.
    pub authority: [u8; 32],
    /// How it calls itself.
    pub name: String,
    /// Where it came from.
    pub address: SocketAddr,
    /// What it said of itself ([`super::identity::join`]).
    pub introduction: Bytes,
}

/// How a newcomer is let in.
#[derive(Debug, Clone)]
pub struct Admitted {
    /// The replica id that it gets, and nobody else ever.
    pub replica: ReplicaId,
    /// What the cluster tells it; at most [`types::limits::MESH_WELCOME_LEN_MAX`] bytes.
    pub welcome: Bytes,
}

/// Judges newcomers, and remembers them.
type Judge = dyn Fn(&Newcomer) -> Result<Admitted, (RefusalKind, String)> + Send + Sync;

/// Who stands at the door of a node that keeps the authority. It is asked about each newcomer with a good token, before the
/// certificate leaves, on a thread where it may wait. It sees to it that a token is used once, by whichever node it is
/// used at, and that no replica id is given twice; a newcomer that comes again with the same token and key has lost the
/// answer, and is let in as before. [`RefusalKind::Busy`] sends it to the next address of its token, and
/// [`RefusalKind::Elsewhere`] to the addresses in the reason.
#[derive(Clone)]
pub struct Porter(Arc<Judge>);

impl Porter {
    /// A porter that does as `judge` does.
    #[must_use]
    pub fn from_fn(
        judge: impl Fn(&Newcomer) -> Result<Admitted, (RefusalKind, String)> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(judge))
    }

    pub(super) fn judge(&self, newcomer: &Newcomer) -> Result<Admitted, (RefusalKind, String)> {
        (self.0)(newcomer)
    }
}

impl fmt::Debug for Porter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Porter(..)")
    }
}

/// Which paths an endpoint uses, and how it takes part in relaying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Routing {
    /// Whether this node sends its own packets through relays.
    pub uses_relays: bool,
    /// Bytes per second that this node forwards for all other nodes together; 0 to forward nothing.
    pub relay_rate: u64,
    /// Whether this node dials and accepts TCP connections, for paths on which UDP does not pass.
    pub uses_tcp: bool,
    /// The timers of path selection.
    pub timing: Timing,
}

impl Default for Routing {
    fn default() -> Self {
        Self { uses_relays: true, uses_tcp: true, relay_rate: 32 * 1024 * 1024, timing: Timing::default() }
    }
}

/// How an endpoint behaves. [`Config::new`] gives what suits links between regions.
#[derive(Debug, Clone)]
pub struct Config {
    /// The address to listen on, for UDP and TCP.
    pub bind: SocketAddr,
    /// The protocol versions to speak; held down during a rolling upgrade, and by tests.
    pub versions: Versions,
    /// The shortest time between two probes of a link or a path. A steady one is probed up to ten times less often.
    pub probe_interval: Duration,
    /// A link on which nothing arrives for so long is down.
    pub idle_timeout: Duration,
    /// The limit for a handshake that a peer began. Its greeting gets the rest of this time, and a few round trips.
    pub handshake_timeout: Duration,
    /// How long each step of a dial waits for a response, which limits the round trip of a link. QUIC retransmits ever
    /// more rarely, so with a longer limit a link would return later after an outage.
    pub dial_timeout: Duration,
    /// Time before the first dial after a failed one; doubles with each, and is blurred by up to a half.
    pub redial_after: Duration,
    /// The longest time between two dials.
    pub redial_after_max: Duration,
    /// Time before a failed certificate renewal is tried again.
    pub certificate_check_interval: Duration,
    /// What time it is, for certificates and tokens.
    pub clock: Clock,
    /// The cluster's authority, where this node keeps it: it then takes in newcomers and renews certificates of its peers.
    pub authority: Option<Arc<Authority>>,
    /// Who is asked about newcomers. Without one, nobody is let in.
    pub porter: Option<Porter>,
    /// Receives the connections of gateways and of nodes of other groups. Without it, they are refused.
    pub gateways: Option<tokio::sync::mpsc::Sender<super::gateway::Accepted>>,
    /// Receives signs that this endpoint is not the node that others take it for. They repeat, and are dropped when the
    /// channel is full.
    pub conflicts: Option<tokio::sync::mpsc::Sender<super::conflict_report::Conflict>>,
    /// Path selection and relaying.
    pub routing: Routing,
    /// Keys from quantum key distribution.
    pub qkd: Qkd,
}

impl Config {
    /// The usual configuration, on this address.
    #[must_use]
    pub fn new(bind: SocketAddr) -> Self {
        Self {
            bind,
            versions: Versions::CURRENT,
            probe_interval: Duration::from_millis(50),
            idle_timeout: Duration::from_secs(3),
            handshake_timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(3),
            redial_after: Duration::from_millis(50),
            redial_after_max: Duration::from_millis(500),
            certificate_check_interval: Duration::from_secs(30),
            clock: Clock::system(),
            authority: None,
            porter: None,
            gateways: None,
            conflicts: None,
            routing: Routing::default(),
            qkd: Qkd::default(),
        }
    }
}
