//! The connections of a node or a gateway to other groups. A group is dialled when it is first needed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::{MemberLink as _, Members};
use mesh::links::group::GroupDialer;
use node::Node;
use node::groups::{CallError, GroupLinks, Response};
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use types::GroupId;
use types::groups::GROUPS_MAX;

use super::call;
use super::caller::Caller;
use super::pool::MemberPool;

/// Connections to a group end when it has not been used for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time between two lookups of a group's addresses.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// A gateway that has a ready member of the group asks only at every tenth of them.
const GATEWAY_LOOKUP_ROUNDS: u32 = 10;
/// How long a gateway waits for the addresses of a group.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of those addresses.
const ADDRESSES_LEN_MAX: usize = 64 * 1024;
/// How long a call waits for a connection. The TCP fallback needs less.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_POLL: Duration = Duration::from_millis(10);
/// Groups that are dialled at a time. Those that were removed count until they are idle.
const POOLS_MAX: usize = 2 * GROUPS_MAX;

/// One [`MemberPool`] for each other group that is in use.
pub struct GroupPools {
    owner: Owner,
    pools: RwLock<BTreeMap<GroupId, Arc<Used>>>,
    runtime: Handle,
    this: Weak<Self>,
}

enum Owner {
    /// The pool of the group that issued the token.
    Gateway(Arc<MemberPool>),
    Node(Node, GroupDialer),
}

struct Used {
    pool: Arc<MemberPool>,
    /// Set by each use, and cleared by each lookup.
    is_used: AtomicBool,
}

impl GroupPools {
    /// For a gateway, which asks the members of `home` where other groups are.
    #[must_use]
    pub fn of_gateway(home: Arc<MemberPool>) -> Arc<Self> {
        Self::new(Owner::Gateway(home))
    }

    /// For a node, which also dials the other members of its own group.
    #[must_use]
    pub fn of_node(node: Node, dialer: GroupDialer) -> Arc<Self> {
        Self::new(Owner::Node(node, dialer))
    }

    fn new(owner: Owner) -> Arc<Self> {
        Arc::new_cyclic(|this| Self { owner, pools: RwLock::default(), runtime: Handle::current(), this: this.clone() })
    }

    /// Closes all connections, and tells their members.
    pub fn close(&self) {
        std::mem::take(&mut *self.pools.write()).values().for_each(|used| used.pool.close());
    }

    fn pool(&self, group: GroupId) -> Option<Arc<MemberPool>> {
        if let Some(used) = self.pools.read().get(&group) {
            // A store in every request would move the cache line between all cores.
            if !used.is_used.load(Ordering::Relaxed) {
                used.is_used.store(true, Ordering::Relaxed);
            }
            return Some(used.pool.clone());
        }
        let caller = match &self.owner {
            Owner::Gateway(home) if home.group() == Some(group) => return Some(home.clone()),
            Owner::Gateway(home) => Caller::Gateway(home.token()?.clone()),
            Owner::Node(node, _) if addresses_at(node, group).is_empty() => return None,
            Owner::Node(node, dialer) => Caller::Node { dialer: dialer.clone(), own: node.replica(), to: group },
        };
        let mut pools = self.pools.write();
        if pools.len() >= POOLS_MAX {
            return None;
        }
        let used = pools.entry(group).or_insert_with(|| {
            let used = Arc::new(Used { pool: MemberPool::of_group(caller, group), is_used: AtomicBool::new(true) });
            self.runtime.spawn(keep(self.this.clone(), group, used.clone()));
            used
        });
        Some(used.pool.clone())
    }

    /// Where a group is; `None` if that cannot be found out now.
    async fn addresses(&self, group: GroupId) -> Option<Vec<String>> {
        match &self.owner {
            Owner::Node(node, _) => Some(addresses_at(node, group)),
            Owner::Gateway(home) => {
                let (member, request) = (home.choose_for_call(&[])?, group.0.to_be_bytes());
                let asked = timeout(LOOKUP_TIMEOUT, call::send(&member, &request, ADDRESSES_LEN_MAX)).await;
                serde_json::from_slice(&asked.ok()?.ok()?).ok()
            }
        }
    }
}

/// The mesh addresses of the members of a node's own group.
pub(super) fn member_addresses(node: &Node) -> Vec<String> {
    let membership = node.membership();
    let nodes = node.nodes().unwrap_or_default().into_iter().map(|row| row.node);
    nodes.filter(|node| membership.has(node.member.replica) && !node.mesh.is_empty()).map(|node| node.mesh).collect()
}

/// A node dials its own group for requests that name another member. A cluster of one group has no map.
fn addresses_at(node: &Node, group: GroupId) -> Vec<String> {
    if group == node.group_id() { member_addresses(node) } else { node.group_addresses(group) }
}

/// Keeps the connections to one group, until it is idle or has moved.
async fn keep(pools: Weak<GroupPools>, group: GroupId, used: Arc<Used>) {
    let connect = async {
        loop {
            // A member that refuses this node or gateway now may accept it later, or be replaced.
            used.pool.run().await;
        }
    };
    tokio::select! {
        () = connect => {}
        () = follow_addresses(&pools, group, &used) => {}
    }
    if let Some(pools) = pools.upgrade() {
        pools.pools.write().retain(|_, other| !Arc::ptr_eq(other, &used));
    }
    used.pool.retire();
}

async fn follow_addresses(pools: &Weak<GroupPools>, group: GroupId, used: &Used) {
    let (mut known, mut last_used, mut round) = (Vec::new(), Instant::now(), 0_u32);
    while last_used.elapsed() < IDLE_TIMEOUT && !used.pool.is_retired() {
        let Some(pools) = pools.upgrade() else { return };
        let is_due = matches!(pools.owner, Owner::Node(..))
            || !used.pool.is_ready()
            || round.is_multiple_of(GATEWAY_LOOKUP_ROUNDS);
        if is_due && let Some(addresses) = pools.addresses(group).await {
            // The group was restored elsewhere. Its former members may still run, and must get no more requests.
            if !known.is_empty() && !addresses.iter().any(|address| known.contains(address)) {
                return;
            }
            used.pool.set_seeds(&addresses);
            known = addresses;
        }
        drop(pools);
        sleep(LOOKUP_INTERVAL).await;
        round = round.wrapping_add(1);
        if used.is_used.swap(false, Ordering::Relaxed) {
            last_used = Instant::now();
        }
    }
}

/// A member's response to a gateway that asks where a group is.
pub(super) async fn serve_addresses(node: &Node, request: &[u8]) -> Bytes {
    let Ok(group) = request.try_into().map(|number| GroupId(u32::from_be_bytes(number))) else { return Bytes::new() };
    if node.group_addresses(group).is_empty() {
        // Without the root, the gateway is told that no address is known.
        let _ = node.refresh_map().await;
    }
    serde_json::to_vec(&node.group_addresses(group)).unwrap_or_default().into()
}

impl gateway::Groups for GroupPools {
    fn members(&self, group: GroupId) -> Option<Arc<dyn Members>> {
        Some(self.pool(group)?)
    }
}

impl GroupLinks for GroupPools {
    fn call<'a>(
        &'a self,
        group: GroupId,
        tried: &'a mut Vec<u32>,
        request: Bytes,
        response: Response,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + CONNECT_TIMEOUT;
            let (pool, member) = loop {
                let pool = self.pool(group).ok_or_else(|| CallError::NotSent("no address is known".to_owned()))?;
                match pool.choose_for_call(tried) {
                    Some(member) => break (pool, member),
                    None if Instant::now() >= deadline || !tried.is_empty() => {
                        return Err(CallError::NotSent(pool.trouble()));
                    }
                    None => sleep(CONNECT_POLL).await,
                }
            };
            tried.push(member.replica());
            let lost = |reason: &str| CallError::Lost(format!("replica {} {reason}", member.replica()));
            let sent = timeout(response.timeout, call::send(&member, &request, response.len_max));
            tokio::select! {
                sent = sent => sent.unwrap_or_else(|_| Err(lost("does not respond"))),
                () = pool.outpaced(member.replica(), tried), if response.leaves_slow_member => Err(lost("is slow")),
            }
        })
    }
}
