//! The dialling side: keeps a connection to every member of one group, and picks one for each request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use gateway::{MemberLink, MemberStatus, Members};
use mesh::links::gateway::LinkError;
use mesh::links::group::Dialled;
use mesh::links::identity::Token;
use mesh::links::{Refusal, RefusalKind};
use mesh::routing::Transport;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use types::limits::MEMBERS_MAX;
use types::{GroupId, ReplicaId};

use super::caller::Caller;
use super::connection::Connection;
use super::{DRAINED_ACK, Heartbeat};

/// Time between two rounds of resolving names and dialling.
const DIAL_INTERVAL: Duration = Duration::from_secs(1);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Members this much farther away than the nearest one share the requests with it.
const NEAR_MARGIN: Duration = Duration::from_millis(5);
/// For this long, a connection to a rescued node yields to its source. After that, old members that return do not displace it.
const RESCUE_PROBATION: Duration = Duration::from_secs(10);

/// The cluster does not accept the gateway's token.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the cluster refused the gateway token: {0}")]
pub struct Rejected(pub Refusal);

/// The connections of a gateway, or of a node of another group, to the members of one group.
pub struct MemberPool {
    caller: Caller,
    /// For the pool of a gateway's token, the group of the first member that responds.
    group: OnceLock<GroupId>,
    /// The addresses that are dialled while no member is ready.
    seeds: Mutex<Vec<String>>,
    /// Whether this is the pool of a gateway's token. The gateway is useless without it, so its failures are warnings.
    is_home: bool,
    is_retired: AtomicBool,
    /// Why the last connection failed or ended.
    trouble: Mutex<Option<String>>,
    links: Mutex<BTreeMap<SocketAddr, (Arc<Connection>, Heartbeat)>>,
    /// The members' addresses, from the last heartbeat of a ready member.
    directory: Mutex<Vec<String>>,
    directory_changed: Notify,
    is_ready: watch::Sender<bool>,
    turn: AtomicUsize,
}

impl MemberPool {
    /// A pool without connections. [`MemberPool::run`] makes them.
    #[must_use]
    pub fn new(token: Token) -> Arc<Self> {
        let seeds = Mutex::new(token.addresses().to_vec());
        Arc::new(Self { seeds, is_home: true, ..Self::empty(Caller::Gateway(token), OnceLock::new()) })
    }

    /// A pool that dials once it has [seeds](MemberPool::set_seeds).
    pub(super) fn of_group(caller: Caller, group: GroupId) -> Arc<Self> {
        Arc::new(Self::empty(caller, OnceLock::from(group)))
    }

    fn empty(caller: Caller, group: OnceLock<GroupId>) -> Self {
        Self {
            caller,
            group,
            seeds: Mutex::default(),
            is_home: false,
            is_retired: AtomicBool::new(false),
            trouble: Mutex::default(),
            links: Mutex::default(),
            directory: Mutex::default(),
            directory_changed: Notify::new(),
            is_ready: watch::Sender::new(false),
            turn: AtomicUsize::new(0),
        }
    }

    pub(super) fn group(&self) -> Option<GroupId> {
        self.group.get().copied()
    }

    pub(super) fn token(&self) -> Option<&Token> {
        match &self.caller {
            Caller::Gateway(token) => Some(token),
            Caller::Node { .. } => None,
        }
    }

    pub(super) fn set_seeds(&self, addresses: &[String]) {
        let mut seeds = self.seeds.lock();
        if *seeds != addresses {
            *seeds = addresses.to_vec();
            self.directory_changed.notify_one();
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        *self.is_ready.borrow()
    }

    /// Why there is no connection.
    pub(super) fn trouble(&self) -> String {
        self.trouble.lock().clone().unwrap_or_else(|| "no member responds".to_owned())
    }

    /// Takes the connections out of use. Each closes with its last stream.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        std::mem::take(&mut *self.links.lock()).values().for_each(|(connection, _)| connection.set_replaced());
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// A member outside `tried`. One that refuses clients is the last choice, since it may only be waiting for the caller.
    pub(super) fn choose_for_call(&self, tried: &[u32]) -> Option<Arc<Connection>> {
        self.pick(tried).or_else(|| {
            let links = self.links.lock();
            let untried = links.values().find(|(_, heartbeat)| !tried.contains(&heartbeat.replica));
            untried.map(|(connection, _)| Arc::clone(connection))
        })
    }

    /// Returns once a member is slow, while a ready one outside `tried` is not.
    pub(super) async fn outpaced(&self, replica: u32, tried: &[u32]) {
        loop {
            tokio::time::sleep(SLOW_POLL_INTERVAL).await;
            let is_slow = self.links.lock().values().any(|(member, _)| member.replica() == replica && member.is_slow());
            if is_slow && self.nearest(tried).iter().any(|other| !other.is_slow()) {
                return;
            }
        }
    }

    /// Waits until a ready member is connected.
    pub async fn ready(&self) {
        // The sender is alive as long as `self` is.
        let _ = self.is_ready.subscribe().wait_for(|ready| *ready).await;
    }

    /// Keeps the connections, until the cluster refuses the token.
    pub async fn run(self: &Arc<Self>) -> Rejected {
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
        loop {
            running.retain(|_, task| !task.is_finished());
            let mut names = self.directory.lock().clone();
            if !*self.is_ready.borrow() {
                names.extend_from_slice(&self.seeds.lock());
            }
            for name in names {
                running.entry(name.clone()).or_insert_with(|| tasks.spawn(Arc::clone(self).connect(name)));
            }
            tokio::select! {
                () = tokio::time::sleep(DIAL_INTERVAL) => {}
                () = self.directory_changed.notified() => {}
            }
            while let Some(ended) = tasks.try_join_next() {
                // One member with a wrong clock or an old CA does not stop a gateway that others accept.
                if let Ok(Some(rejected)) = ended
                    && !*self.is_ready.borrow()
                {
                    return rejected;
                }
            }
        }
    }

    /// Tells the members that this gateway or node is gone.
    pub fn close(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        for (connection, _) in std::mem::take(&mut *self.links.lock()).values() {
            connection.link.close(RefusalKind::Closing, "the caller is stopping");
        }
    }

    /// Connects to every address of a name, and returns when the first connection ends.
    async fn connect(self: Arc<Self>, name: String) -> Option<Rejected> {
        let Ok(Ok(addresses)) = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(&name)).await else {
            self.log(&name, &"the name cannot be resolved");
            return None;
        };
        let follow = |address| {
            let pool = Arc::clone(&self);
            // Not tied to this task: a connection outlives the failure of another address of the same name.
            tokio::spawn(async move { pool.follow(address).await })
        };
        let followers: Vec<_> = addresses.take(MEMBERS_MAX).map(follow).collect();
        if followers.is_empty() {
            return None;
        }
        let error = futures::future::select_all(followers).await.0.ok()??;
        self.log(&name, &error);
        match error {
            LinkError::Refused(refusal) if is_permanent(refusal.kind) => Some(Rejected(refusal)),
            _ => None,
        }
    }

    /// Reads the heartbeats of one member, and returns why they ended. `None` if the member is connected already.
    async fn follow(&self, address: SocketAddr) -> Option<LinkError> {
        if self.links.lock().contains_key(&address) {
            return None;
        }
        let Dialled { mut link, mut control, mut trust } = match self.caller.dial(address).await {
            Ok(connected) => connected,
            Err(error) => return Some(error),
        };
        let (mut is_first, connected) = (true, Instant::now());
        loop {
            let transport = link.transport();
            if transport == Transport::Tcp {
                let caller = if self.token().is_some() { "gateway" } else { "node" };
                tracing::warn!(member = %address, "UDP to a member does not pass; the {caller} uses TCP");
            }
            let mut current = None;
            let listen = async {
                while let Ok(heartbeat) = Heartbeat::read(&mut control).await {
                    // Another group's node may have taken over the address.
                    let group = GroupId::of(ReplicaId(heartbeat.replica));
                    if *self.group.get_or_init(|| group) != group {
                        break;
                    }
                    // So may a rescued copy that cannot reach its source, and takes it for lost.
                    if heartbeat.rescued
                        && connected.elapsed() < RESCUE_PROBATION
                        && self.has_ready_below(heartbeat.replica)
                    {
                        break;
                    }
                    let connection = current.get_or_insert_with(|| Arc::new(Connection::new(link.clone(), &heartbeat)));
                    connection.note_heartbeat(&heartbeat);
                    if heartbeat.drained && !connection.is_drained() {
                        connection.set_drained();
                        // If this fails, the connection has ended, and so does the next read.
                        let _ = control.write_all(&[DRAINED_ACK]).await;
                    }
                    let mut links = self.links.lock();
                    if self.is_retired() || (std::mem::take(&mut is_first) && links.contains_key(&address)) {
                        return None;
                    }
                    if heartbeat.ready && *self.directory.lock() != heartbeat.members {
                        self.directory.lock().clone_from(&heartbeat.members);
                        self.directory_changed.notify_one();
                    }
                    links.insert(address, (Arc::clone(connection), heartbeat));
                    self.is_ready.send_replace(links.values().any(|(_, heartbeat)| heartbeat.ready));
                }
                Some(())
            };
            // The old link closes by itself when its last request has ended.
            Dialled { link, control, trust } = tokio::select! {
                replacement = self.caller.replacement(&link, trust) => replacement,
                ended = listen => break ended?,
            };
            if let Some(replaced) = current {
                replaced.set_replaced();
            }
            // A key rotation replaces connections too.
            if link.transport() != transport {
                tracing::info!(member = %address, transport = link.transport().name(), "changed the transport to a member");
            }
        }
        if !is_first {
            let mut links = self.links.lock();
            links.remove(&address);
            self.is_ready.send_replace(links.values().any(|(_, heartbeat)| heartbeat.ready));
        }
        // Keeps the member's reason if the member has closed the connection.
        let closed = tokio::time::timeout(Duration::ZERO, link.closed()).await;
        link.close(RefusalKind::Garbage, "the heartbeats ended");
        Some(closed.unwrap_or_else(|_| LinkError::Unreachable("the heartbeats ended".to_owned())))
    }

    fn has_ready_below(&self, replica: u32) -> bool {
        self.links.lock().values().any(|(_, heartbeat)| heartbeat.ready && heartbeat.replica < replica)
    }

    fn log(&self, member: &str, error: &dyn std::fmt::Display) {
        *self.trouble.lock() = Some(format!("{member}: {error}"));
        if self.is_ready() || !self.is_home {
            tracing::debug!(member, %error, "no connection to a member");
        } else {
            tracing::warn!(member, %error, "no connection to any member; check that UDP or TCP reaches the mesh port");
        }
    }

    /// One of [`MemberPool::nearest`]. A gateway takes them in turn. A node keeps to one, which makes its batches larger;
    /// its number spreads the nodes of a group over the members.
    fn pick(&self, tried: &[u32]) -> Option<Arc<Connection>> {
        let mut nearest = self.nearest(tried);
        let turn = match &self.caller {
            Caller::Gateway(_) => self.turn.fetch_add(1, Ordering::Relaxed),
            Caller::Node { own, .. } => own.0 as usize,
        };
        let index = turn.checked_rem(nearest.len())?;
        Some(nearest.swap_remove(index))
    }

    /// The ready members outside `tried` that are about as near as the nearest of them. Slow members count only if all are slow,
    /// and arbiters only if no full member is as healthy.
    fn nearest(&self, tried: &[u32]) -> Vec<Arc<Connection>> {
        let links = self.links.lock();
        let usable = links.values().filter(|(_, heartbeat)| heartbeat.ready && !tried.contains(&heartbeat.replica));
        let ranked =
            usable.map(|(member, heartbeat)| (member, (member.is_slow(), heartbeat.arbiter, member.link.round_trip())));
        best_ranked(ranked.collect()).map(Arc::clone).collect()
    }
}

/// The members within [`NEAR_MARGIN`] of the best. A rank is whether the member is slow, whether it is an arbiter, and then its round trip.
fn best_ranked<T>(members: Vec<(T, (bool, bool, Duration))>) -> impl Iterator<Item = T> {
    let limit = members
        .iter()
        .map(|(_, (is_slow, is_arbiter, round_trip))| (*is_slow, *is_arbiter, *round_trip + NEAR_MARGIN))
        .min();
    members.into_iter().filter(move |(_, rank)| Some(*rank) <= limit).map(|(member, _)| member)
}

fn is_permanent(kind: RefusalKind) -> bool {
    matches!(kind, RefusalKind::TokenUnknown | RefusalKind::TokenExpired | RefusalKind::ForeignCluster)
}

impl Members for MemberPool {
    fn choose(&self, tried: &[u32]) -> Option<Arc<dyn MemberLink>> {
        Some(self.pick(tried)?)
    }

    fn status(&self) -> Vec<MemberStatus> {
        let used = self.nearest(&[]);
        let status = |(address, (connection, heartbeat)): (&SocketAddr, &(Arc<Connection>, Heartbeat))| MemberStatus {
            replica: heartbeat.replica,
            address: address.to_string(),
            ready: heartbeat.ready,
            used: used.iter().any(|used| used.replica() == heartbeat.replica),
            busy: heartbeat.busy,
            round_trip_us: u64::try_from(connection.link.round_trip().as_micros()).unwrap_or(u64::MAX),
        };
        self.links.lock().iter().map(status).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_arbiter_is_chosen_only_without_a_healthy_full_member() {
        for (is_slow, expected) in [(false, "full"), (true, "arbiter")] {
            let ranked =
                vec![("arbiter", (false, true, Duration::ZERO)), ("full", (is_slow, false, Duration::from_millis(80)))];
            assert_eq!(best_ranked(ranked).collect::<Vec<_>>(), [expected]);
        }
    }

    #[test]
    fn a_slow_member_is_chosen_only_if_all_are_slow() {
        let chosen = |slow: &[u32]| -> Vec<u32> {
            let members = [(1, 1), (2, 4), (3, 200)];
            let ranked =
                members.map(|(member, ms)| (member, (slow.contains(&member), false, Duration::from_millis(ms))));
            best_ranked(ranked.to_vec()).collect()
        };
        assert_eq!(chosen(&[]), [1, 2]);
        assert_eq!(chosen(&[1]), [2]);
        assert_eq!(chosen(&[1, 2]), [3]);
        assert_eq!(chosen(&[1, 2, 3]), [1, 2]);
    }
}
