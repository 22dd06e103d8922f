//! The cluster methods of [`Node`]: members, the node directory and key ranges (zones).

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use catalog::query;
use catalog::rows::NodeRow;
use dace::Membership;
use tokio::sync::watch;
use types::command::{AdmitNode, Holders, PutNode, PutZone};
use types::state::ReadError;
use types::{Op, Outcome, ReplicaId};

use super::Node;
use crate::config::Engine;
use crate::error::{ChangeError, WriteError};
use crate::group::reconfig::{Change, forget, succession};

/// What is said of a zone, and how it is with this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZoneState {
    /// What is said.
    pub zone: PutZone,
    /// Whether this node holds its lease now.
    pub is_held: bool,
}

impl Node {
    /// The newest epoch that is known here: who the members are, and how many may fail.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.group().members.current()
    }

    /// The replica that this node is.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.group().identity.replica
    }

    /// To be told of every new epoch.
    #[must_use]
    pub fn memberships(&self) -> watch::Receiver<Arc<Membership>> {
        self.group().members.subscribe()
    }

    /// The nodes that the directory of the cluster names; founders may be missing.
    pub fn nodes(&self) -> Result<Vec<NodeRow>, ReadError> {
        self.group().members.nodes()
    }

    /// The former members and the forgotten nodes, as far as the state here tells.
    pub fn departed(&self) -> Result<BTreeSet<ReplicaId>, ReadError> {
        self.group().members.departed()
    }

    /// The nodes that have or had a name, oldest first. A node that replaces a failed one may take over its name.
    pub fn nodes_named(&self, name: &str) -> Result<Vec<ReplicaId>, ReadError> {
        let named = self.nodes()?.into_iter().filter(|row| row.node.label == name);
        let mut named: Vec<ReplicaId> = named.map(|row| row.node.member.replica).collect();
        named.sort_unstable();
        Ok(named)
    }

    /// How this group writes `region`, if it has a node or a vault there and differs from `region` only in case.
    pub fn other_spelling(&self, region: &str) -> Result<Option<String>, ReadError> {
        let (rows, departed, vaults) = (self.nodes()?, self.departed()?, self.group().blobs.vaults()?);
        let present = rows.iter().filter(|row| !departed.contains(&row.node.member.replica));
        let mut known: BTreeSet<&str> = present.map(|row| row.node.region.as_str()).collect();
        known.extend(vaults.handles.iter().map(|vault| vault.region()));
        // A single node is not in the directory, and a founder enters it a moment after its first start.
        if !rows.iter().any(|row| row.node.member.replica == self.replica()) {
            known.insert(self.group().host.config.region.as_str());
        }
        Ok(placement::regions::other_spelling(&known, region).filter(|_| !known.contains(region)).map(str::to_owned))
    }

    /// Tells the node how to count its clients' requests in flight, which it finishes before it is removed from its
    /// cluster. `count` returns `None` once the ports are closed.
    pub fn count_requests_with(&self, count: impl Fn() -> Option<usize> + Send + Sync + 'static) {
        self.group().host.departure.set_counter(Box::new(count));
    }

    /// Call this for each request of a client. Returns whether the node is about to be removed, so that the client
    /// should send its next request elsewhere.
    #[must_use]
    pub fn observe_request(&self) -> bool {
        self.group().host.departure.observe_request()
    }

    /// Whether a node responds to a request now.
    #[boxed]
    pub async fn is_responding(&self, node: ReplicaId) -> bool {
        succession::responds(self.group(), node).await
    }

    /// Whether there is a bucket other than the named ones.
    pub fn has_bucket_except(&self, names: &[String]) -> Result<bool, ReadError> {
        let buckets = self.group().state.read(|rows| query::buckets(rows))?;
        Ok(buckets.iter().any(|(name, _)| !names.contains(name)))
    }

    /// Whether any bucket holds an object, a version or an uploaded part.
    pub fn has_objects(&self) -> Result<bool, ReadError> {
        self.group().state.read(|rows| {
            let mut is_found = false;
            query::each_object(rows, |_, _| {
                is_found = true;
                ControlFlow::Break(())
            })?;
            query::each_part(rows, |_, _, _| {
                is_found = true;
                ControlFlow::Break(())
            })?;
            Ok(is_found)
        })
    }

    /// Adds a node to the directory, or replaces what stands there of it; durable when it returns.
    #[boxed]
    pub async fn put_node(&self, principal: &str, node: PutNode) -> Result<Outcome, WriteError> {
        self.group().writes.execute(principal, Op::PutNode(node)).await
    }

    /// What is said of zones, in byte order.
    pub fn zones(&self) -> Result<Vec<ZoneState>, ReadError> {
        let rows = self.group().state.read(|rows| query::zones(rows))?;
        let held = self.group().reads.leased.held_zones(self.replica(), crate::host::clock::now().mono_ns);
        let is_held = |zone: &PutZone| zone.holders.has(self.replica()) && held.contains(&zone.zone);
        Ok(rows.into_iter().map(|row| ZoneState { is_held: is_held(&row.zone), zone: row.zone }).collect())
    }

    /// Says who is to hold the lease of a zone, and where its writes are at home; durable when it returns. Each holder asks
    /// for its lease once it has executed that.
    #[boxed]
    pub async fn put_zone(&self, principal: &str, zone: PutZone) -> Result<Outcome, ChangeError> {
        if self.group().host.config.engine != Engine::Dace {
            return Err(ChangeError::Consensus(
                "key ranges (zones) require `--engine dace`: with `--engine raft` one member leads".to_owned(),
            ));
        }
        let (has, needed) = (self.group().cluster.logic(), catalog::LOGIC_WITH_ZONES);
        if has < needed {
            return Err(ChangeError::Unready { has, needed });
        }
        let is_named = |member: &ReplicaId| {
            zone.home == Some(*member) || (zone.holders != Holders::Everyone && zone.holders.has(*member))
        };
        if let Some(arbiter) = self.membership().arbiters.iter().copied().find(is_named) {
            return Err(ChangeError::Arbiter(arbiter));
        }
        Ok(self.group().writes.execute(principal, Op::PutZone(zone)).await?)
    }

    /// Takes a node in that shows a join token: [`Outcome::Admitted`] with its number, whichever members are asked how often.
    #[boxed]
    pub async fn admit_node(&self, admit: AdmitNode) -> Result<Outcome, ChangeError> {
        let membership = self.membership();
        let admit = Op::AdmitNode(admit);
        let (has, needed) = (membership.logic, catalog::logic_needed(&admit));
        // A group begins with the first version, and while it has one member nobody has an older build.
        if has < needed && membership.members != [self.replica()] {
            return Err(ChangeError::Unready { has, needed });
        }
        Ok(self.group().writes.execute("", admit).await?)
    }

    /// Changes the members. Returns when the new epoch has begun here, and as many of its members as must have all bodies of
    /// large objects. Whoever leaves has to run until then, unless it is lost.
    #[boxed]
    pub async fn change(&self, change: Change) -> Result<Arc<Membership>, ChangeError> {
        Box::pin(self.forget_or_change(change, false)).await
    }

    /// The same, even if some large objects cannot be given enough copies.
    #[boxed]
    pub async fn force_change(&self, change: Change) -> Result<Arc<Membership>, ChangeError> {
        Box::pin(self.forget_or_change(change, true)).await
    }

    async fn forget_or_change(&self, change: Change, force: bool) -> Result<Arc<Membership>, ChangeError> {
        if let Change::Remove(node) = change
            && Box::pin(forget::if_waiting(self.group(), node)).await?
        {
            return Ok(self.membership());
        }
        Box::pin(self.change_with_permit(change, force)).await
    }
}
