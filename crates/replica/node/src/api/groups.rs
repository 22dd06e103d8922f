//! The methods of [`Node`] for a cluster of several groups.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use catalog::groups;
use catalog::rows::{GroupRow, StandingRow, TokenRow};
use types::command::AccessVersion;
use types::groups::{GroupOp, Map};
use types::identity::RotationStage;
use types::state::ReadError;
use types::{GroupId, Op, Outcome, ReplicaId};

use super::Node;
use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::write::accept::{Wait, WriteRequest};
use crate::jobs::exchange;
use crate::net::groups::{Call, GroupLinks};
use crate::replica::usage::Usage;

impl Node {
    /// The group that this node belongs to.
    #[must_use]
    pub fn group_id(&self) -> GroupId {
        self.group().identity.group
    }

    /// Whether a group or a location was ever added to the cluster, by the local state. Takes no lock.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        self.group().cluster.has_groups()
    }

    /// The groups, and where the buckets are. Outside the root this is a cached copy. It is empty without groups.
    #[must_use]
    pub fn map(&self) -> Arc<Map> {
        self.group().cluster.map()
    }

    /// A map that has every change that was acknowledged before the call. Needs the root's quorum.
    #[boxed]
    pub async fn refresh_map(&self) -> Result<Arc<Map>, WriteError> {
        Box::pin(self.group().cluster.refresh_map()).await
    }

    /// The mesh addresses of a group's members, by the map.
    #[must_use]
    pub fn group_addresses(&self, group: GroupId) -> Vec<String> {
        self.group().cluster.addresses(group)
    }

    /// Whether this group serves a key, or with `None` its part of a bucket, by the local state.
    pub fn admits(&self, bucket: &str, key: Option<&str>) -> Result<(), WriteError> {
        self.group().cluster.admits(bucket, key)
    }

    /// Fails if clients must be refused, because this group's copy of the keys and rules may be out of date.
    pub fn check_root_contact(&self) -> Result<(), WriteError> {
        self.group().cluster.standing.check()
    }

    /// Fails if clients must be refused, because this is a restored root that waits for the rows of a group. A quarantined copy
    /// serves what its backup has.
    pub fn check_root_recovery(&self) -> Result<(), WriteError> {
        let cluster = &self.group().cluster;
        cluster
            .standing
            .check_recovered()
            .or_else(|waiting| if cluster.is_quarantined() { Ok(()) } else { Err(waiting) })
    }

    /// Fails if this is a restored root that cannot yet tell whether an access key has been revoked.
    pub fn check_key_is_current(&self, access_key: &str) -> Result<(), WriteError> {
        self.group().cluster.standing.check_key(access_key)
    }

    /// [`Node::ready`] without [`Node::check_root_contact`]: whether the group can look after its own members.
    pub fn ready_in_group(&self) -> Result<(), WriteError> {
        self.group().ready_in_group()
    }

    /// Outside the root, how long ago this node is last known to have had all of the root's changes; `None` if it has not
    /// since its start.
    #[must_use]
    pub fn root_contact(&self) -> Option<Duration> {
        self.group().cluster.standing.age()
    }

    /// Outside the root, how far the group has copied the root's rows.
    pub fn standing(&self) -> Result<Option<StandingRow>, ReadError> {
        self.group().state.read(|rows| groups::standing(rows))
    }

    /// In the root, what it has recorded of each group, including itself and removed groups.
    pub fn group_rows(&self) -> Result<Vec<GroupRow>, ReadError> {
        self.group().state.read_shared(|rows| groups::groups(rows))
    }

    /// In the root, waits for the confirmations that `op` would wait for, without executing it.
    #[boxed]
    pub async fn await_confirmations(&self, op: &Op) -> Result<(), WriteError> {
        self.group().cluster.await_groups(op).await
    }

    /// In the root, the age of the oldest change that a group has not confirmed.
    pub fn oldest_pending(&self, group: GroupId) -> Result<Option<Duration>, ReadError> {
        self.group().cluster.lag(group)
    }

    /// Changes groups or locations, from any group; durable when it returns.
    #[boxed]
    pub async fn change_groups(
        &self,
        principal: &str,
        judged: Vec<AccessVersion>,
        op: GroupOp,
    ) -> Result<Outcome, WriteError> {
        let (principal, op) = (principal.to_owned(), op.into());
        Ok(self.write(WriteRequest { principal, request: None, op, wait: Wait::Commit, judged }).await?.outcome)
    }

    /// The groups that hold or have held a bucket of this name; linearizable. Needs the root's quorum.
    #[boxed]
    pub async fn erasure_groups(&self, bucket: &str) -> Result<Vec<GroupId>, WriteError> {
        let group = self.group();
        if !group.cluster.is_root() {
            let call = Call::ErasureGroups(bucket.to_owned());
            let called = Box::pin(group.cluster.call(GroupId::ROOT, &call, CALL_TIMEOUT)).await;
            return called.map_err(|failure| error_of(GroupId::ROOT, failure));
        }
        self.catch_up_shared().await?;
        crate::jobs::erase::groups_of(group, bucket).await
    }

    /// In the root, waits for the groups as a write of `op` would. For a request that finds nothing to write: an earlier
    /// attempt may have been committed, and not have reached every group.
    #[boxed]
    pub async fn await_groups(&self, op: &Op) -> Result<(), WriteError> {
        if !self.group().cluster.is_root() {
            return Err(WriteError::WrongGroup);
        }
        Box::pin(self.group().cluster.await_rejoin()).await?;
        if !self.has_groups() {
            return Ok(());
        }
        // What the request has not found may be among the rows that a restored root has yet to recover.
        self.group().cluster.standing.check_recovered()?;
        self.catch_up_shared().await?;
        Box::pin(self.group().cluster.await_groups(op)).await
    }

    /// [`Node::usage`] plus what the other shards of a bucket with a quota held a few seconds ago, including their unfinished uploads.
    #[must_use]
    pub fn quota_usage(&self, bucket: &str) -> Option<Usage> {
        self.usage(bucket).map(|own| self.group().cluster.shards.add_to(bucket, own))
    }

    /// The use of a join token in this group, until the token expires.
    pub fn token_use(&self, token: &[u8; 32]) -> Result<Option<TokenRow>, ReadError> {
        self.group().state.read(|rows| catalog::query::token(rows, token))
    }

    /// The cluster version by which this group executes. With a single member, it can be above that of the epoch.
    #[must_use]
    pub fn cluster_version(&self) -> u32 {
        self.group().cluster.logic()
    }

    /// Whether a key rotation has begun and not ended.
    pub fn is_rotating_keys(&self) -> Result<bool, ReadError> {
        let rotation = self.group().state.read(|rows| catalog::query::rotation(rows))?;
        Ok(rotation.is_some_and(|rotation| rotation.stage != RotationStage::Done))
    }

    /// Gives the node its connections to other groups, and the root's addresses to try until the root responds.
    pub fn connect_groups(&self, links: Weak<dyn GroupLinks>, root: Vec<String>) {
        self.group().cluster.maps.set_root_seeds(root);
        self.group().cluster.connect(links);
    }

    /// Serves a call from `peer`, a node of another group whose certificate the transport has verified.
    #[boxed]
    pub async fn serve_group(&self, peer: ReplicaId, request: &[u8]) -> Bytes {
        exchange::serve(self.group(), peer, request).await
    }
}
