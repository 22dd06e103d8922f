//! This group's place in a cluster of several groups: what it may serve, where the others are, and calls to them.
//!
//! | file | purpose |
//! | --- | --- |
//! | `standing.rs` | whether there are other groups, and whether this group's copy of the root's rows may be used |
//! | `map.rs` | the map: built from the state in the root, and cached in a file elsewhere |
//! | `confirm.rs` | in the root, waiting for other groups |
//! | `moves.rs` | what this member knows of moves beside the state, and the group's load |
//! | `shards.rs` | the usage of the other shards of buckets |
//! | `version.rs` | the cluster version by which this group executes |
//!
//! `jobs::exchange` keeps all of this current, and serves the calls of other groups.

mod confirm;
mod map;
mod moves;
mod shards;
mod standing;
mod version;

use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use catalog::query;
use catalog::rows::BucketRow;
use minicbor::Decode;
use types::command::PutNode;
use types::groups::{GroupInfo, GroupRefusal, GroupState, Map};
use types::{GroupId, Refusal, ReplicaId};

use crate::error::WriteError;
use crate::group::members::Members;
use crate::group::read::Reads;
use crate::group::state::StateStore;
use crate::host::Host;
use crate::host::first_start::{CUT_OFF, QUARANTINE, REJOIN};
use crate::net::groups::{Call, CallError, Failure, GroupLinks, Poll, Polled, RESPONSE_LEN_MAX, Response};
use crate::net::requests::{decode, encode};
use crate::replica::usage::Usage;
pub(crate) use confirm::unconfirmed;
use map::MapCache;
use moves::MoveNotes;
use shards::OtherShards;
use standing::Standing;

/// How long a member may take to respond to a call for which it has nothing to wait.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long members that are not connected or not ready get, before their group is taken to have no quorum.
const QUORUM_WAIT: Duration = Duration::from_secs(3);
const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(200);
/// A node tells its peers where the root is only if it has been in contact this recently.
const RECENT_CONTACT: Duration = Duration::from_secs(15);

/// What one node knows of the other groups.
pub(crate) struct Cluster {
    host: Arc<Host>,
    state: Arc<StateStore>,
    members: Arc<Members>,
    reads: Arc<Reads>,
    replica: ReplicaId,
    /// Weak, because the transport refers to the node.
    links: OnceLock<Weak<dyn GroupLinks>>,
    /// When the last [`Cluster::refresh_map`] began, and how it ended.
    refreshed: tokio::sync::Mutex<Option<(Instant, Result<(), WriteError>)>>,
    /// In a root of one member, the highest cluster version that all groups have had since this node started.
    common_version: AtomicU32,
    pub(crate) standing: Standing,
    pub(crate) maps: MapCache,
    pub(crate) shards: OtherShards,
    pub(crate) moves: MoveNotes,
}

impl Cluster {
    pub(crate) fn new(
        host: Arc<Host>,
        state: Arc<StateStore>,
        members: Arc<Members>,
        reads: Arc<Reads>,
        replica: ReplicaId,
    ) -> Self {
        let (is_root, is_rejoining) = (GroupId::of(replica) == GroupId::ROOT, host.config.data.join(REJOIN).exists());
        let standing = Standing::new(state.clone(), is_root, host.config.root_age_max, is_rejoining);
        standing.set_cut_off(host.config.data.join(CUT_OFF).exists());
        Self {
            standing,
            maps: if is_root { MapCache::default() } else { MapCache::load(&host.config.data) },
            shards: OtherShards::default(),
            moves: MoveNotes::default(),
            links: OnceLock::new(),
            common_version: AtomicU32::new(0),
            refreshed: tokio::sync::Mutex::default(),
            host,
            state,
            members,
            reads,
            replica,
        }
    }

    pub(crate) fn is_root(&self) -> bool {
        self.standing.is_root
    }

    pub(crate) fn has_groups(&self) -> bool {
        self.standing.has_groups()
    }

    /// Whether this group is a restored copy that was not released. A state that cannot be read counts as yes.
    pub(crate) fn is_quarantined(&self) -> bool {
        // In this order, because the file is removed after the row is written.
        self.host.config.data.join(QUARANTINE).exists()
            || !self.state.read(|rows| query::storage(rows)).is_ok_and(|row| row.quarantine.is_none())
    }

    /// Whether this group serves a key of a bucket, or its part of the bucket, by the local state.
    pub(crate) fn admits(&self, bucket: &str, key: Option<&str>) -> Result<(), WriteError> {
        if !self.has_groups() {
            return Ok(());
        }
        let row = self.reads.buckets.read(&self.state, bucket, |rows| query::bucket(rows, bucket));
        self.admits_row(row.map_err(WriteError::unreadable)?.as_deref(), key)
    }

    /// The same for a bucket's row. Only the root may say that a bucket does not exist.
    pub(crate) fn admits_row(&self, row: Option<&BucketRow>, key: Option<&str>) -> Result<(), WriteError> {
        match row.map(|row| row.admits(key)) {
            Some(Ok(())) => Ok(()),
            None if self.is_root() => Ok(()),
            Some(Err(Refusal::Group(GroupRefusal::Closing))) => Err(WriteError::Closing),
            Some(Err(Refusal::Group(GroupRefusal::Orphaned))) => Err(WriteError::Orphaned),
            Some(Err(Refusal::Group(GroupRefusal::Missing))) => Err(WriteError::Missing),
            Some(Err(Refusal::Group(GroupRefusal::Stale))) => Err(standing::stale()),
            Some(Err(_)) | None => Err(WriteError::WrongGroup),
        }
    }

    /// The usage of a bucket in this group, without a copy that it keeps beside its shard; `None` while that is unknown.
    pub(crate) fn usage(&self, bucket: &str) -> Option<Usage> {
        let stored = self.state.overlay.usage().of(bucket)?;
        if !self.has_groups() {
            return Some(stored);
        }
        let row = self.reads.buckets.read(&self.state, bucket, |rows| query::bucket(rows, bucket)).ok()?;
        let (objects, bytes) = row.as_deref().and_then(BucketRow::gate).map_or((0, 0), |gate| gate.kept_size);
        Some(Usage { objects: stored.objects.saturating_sub(objects), bytes: stored.bytes.saturating_sub(bytes) })
    }

    /// Refuses to change a bucket of a restored group while it may have moved to a group that has not reported.
    pub(crate) fn ensure_unmoved(&self, bucket: &str) -> Result<(), WriteError> {
        if !self.standing.has_unheard_groups() {
            return Ok(());
        }
        let owner = self.state.read_shared(|rows| catalog::groups::moves::possible_owner(rows, bucket));
        owner.map_err(WriteError::unreadable)?.map_or(Ok(()), |group| {
            Err(WriteError::NotReady(format!(
                "the root group was restored, and the bucket may since have moved to {group}, which has not \
                 reported; start or restore that group, or continue without it with `entangle group skip`"
            )))
        })
    }

    /// Waits until the local state has every delivery that was confirmed before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), WriteError> {
        self.reads.catch_up_shared().await
    }

    /// The map, without waiting.
    pub(crate) fn map(&self) -> Arc<Map> {
        if self.is_root() && self.has_groups() {
            self.maps.of_state(&self.state, &self.members)
        } else {
            self.maps.get()
        }
    }

    /// The groups in the map that have nodes, except for the root and this one, and without their regions.
    pub(crate) fn other_groups(&self) -> Vec<GroupInfo> {
        let (map, excluded) = (self.map(), [GroupId::ROOT, GroupId::of(self.replica)]);
        let others = map.groups.iter().filter(|info| !excluded.contains(&info.id) && info.state != GroupState::Waiting);
        others.map(|info| GroupInfo { regions: Vec::new(), ..info.clone() }).collect()
    }

    /// A map that has every change that was acknowledged before the call.
    pub(crate) async fn refresh_map(&self) -> Result<Arc<Map>, WriteError> {
        if self.is_root() {
            self.reads.catch_up_shared().await?;
            return Ok(self.map());
        }
        let asked = Instant::now();
        let mut last = self.refreshed.lock().await;
        // Requests for unknown buckets can arrive by the thousand. All that have waited here share the next poll.
        if let Some((_, result)) = last.as_ref().filter(|(began, _)| *began > asked) {
            return result.clone().map(|()| self.map());
        }
        let began = Instant::now();
        let result = self.poll(Poll::default()).await.map(drop).map_err(|failure| error_of(GroupId::ROOT, failure));
        *last = Some((began, result.clone()));
        result.map(|()| self.map())
    }

    /// Polls the root, and installs the map that it returns.
    pub(crate) async fn poll(&self, poll: Poll) -> Result<Polled, Failure> {
        let (began, timeout) = (Instant::now(), CALL_TIMEOUT + Duration::from_millis(poll.hold_ms.into()));
        let call = Call::Poll(Box::new(Poll { version: self.maps.version(), ..poll }));
        let mut polled: Polled = self.call(GroupId::ROOT, &call, timeout).await?;
        // A rescued copy may listen at the address of the member that it was made from.
        if let Some(other) = polled.root.clone().filter(|root| self.is_later_root(root))
            && let Some(own) = Box::pin(self.call_quorum(GroupId::ROOT, &other.members, &call, timeout)).await
        {
            polled = own;
        }
        // A root that a restore has replaced must not draw this node to itself.
        if !matches!(polled.reply, Some(types::groups::Reply::Superseded)) {
            self.maps.install(polled.map.take(), polled.root.take(), began);
        }
        Ok(polled)
    }

    /// Whether all members of a root have joined after all that this node knows, as after a rescue.
    fn is_later_root(&self, root: &GroupInfo) -> bool {
        let map = self.maps.get();
        let highest = map.group(GroupId::ROOT).and_then(|own| own.members.iter().map(|node| node.member.replica).max());
        highest.is_some_and(|highest| root.members.iter().all(|node| node.member.replica > highest))
    }

    /// Sends a call that needs a quorum to a group's members other than `except`. Returns `None` if none serves it.
    pub(crate) async fn call_quorum<T: for<'b> Decode<'b, ()>>(
        &self,
        group: GroupId,
        except: &[PutNode],
        call: &Call,
        timeout: Duration,
    ) -> Option<T> {
        let (began, except): (_, Vec<_>) = (Instant::now(), except.iter().map(|node| node.member.replica.0).collect());
        while began.elapsed() < QUORUM_WAIT {
            if let Ok(response) = self.call_others(group, except.clone(), call, timeout).await {
                return Some(response);
            }
            tokio::time::sleep(QUORUM_RETRY_DELAY).await;
        }
        None
    }

    /// The mesh addresses of a group's members.
    pub(crate) fn addresses(&self, group: GroupId) -> Vec<String> {
        if self.standing.is_cut_off() && group != GroupId::of(self.replica) {
            return Vec::new();
        }
        let mut addresses = self.map().group(group).map(map::addresses).unwrap_or_default();
        if group == GroupId::ROOT {
            let mut seeds = self.maps.root_seeds();
            seeds.retain(|seed| !addresses.contains(seed));
            addresses.extend(seeds);
        }
        addresses
    }

    /// The root's members, if they have responded lately.
    pub(crate) fn reachable_root(&self) -> Option<GroupInfo> {
        let is_recent = self.maps.last_response().is_some_and(|at| at.elapsed() < RECENT_CONTACT);
        self.maps.get().group(GroupId::ROOT).filter(|_| is_recent).cloned()
    }

    /// Only the first call has an effect.
    pub(crate) fn connect(&self, links: Weak<dyn GroupLinks>) {
        let _ = self.links.set(links);
    }

    /// Asks the members of a group in turn, until one serves the call. `timeout` applies to each.
    pub(crate) async fn call<T: for<'b> Decode<'b, ()>>(
        &self,
        group: GroupId,
        call: &Call,
        timeout: Duration,
    ) -> Result<T, Failure> {
        self.call_others(group, Vec::new(), call, timeout).await
    }

    /// The same without the members that are in `tried`.
    async fn call_others<T: for<'b> Decode<'b, ()>>(
        &self,
        group: GroupId,
        mut tried: Vec<u32>,
        call: &Call,
        timeout: Duration,
    ) -> Result<T, Failure> {
        if self.standing.is_cut_off() {
            return Err(Failure::declined("this node was rescued from a group that still has a quorum"));
        }
        let links = self.links.get().and_then(Weak::upgrade);
        let links = links.ok_or_else(|| Failure::declined("this node has no connections to other groups"))?;
        let response = Response { len_max: RESPONSE_LEN_MAX, leaves_slow_member: call.leaves_slow_member(), timeout };
        let (request, mut last) = (encode(call), None);
        loop {
            let count = tried.len();
            let sent = links.call(group, &mut tried, request.clone(), response).await;
            let failure = match sent.map(|bytes| decode::<Result<T, Failure>>(&bytes)) {
                Ok(Ok(Ok(response))) => return Ok(response),
                Ok(Ok(Err(failure))) => failure,
                Ok(Err(malformed)) => Failure::Unknown(malformed.to_string()),
                Err(CallError::Lost(reason)) => Failure::Unknown(reason),
                // No further member is connected.
                Err(CallError::NotSent(reason)) if tried.len() == count => {
                    return Err(Failure::Declined(last.unwrap_or(reason)));
                }
                Err(CallError::NotSent(reason)) => Failure::Declined(reason),
            };
            last = Some(match failure {
                Failure::Declined(reason) => reason,
                Failure::Unknown(reason) if call.is_repeatable() => reason,
                failure => return Err(failure),
            });
        }
    }
}

/// The error for a call to `group` that has failed.
pub(crate) fn error_of(group: GroupId, failure: Failure) -> WriteError {
    match failure {
        Failure::Declined(reason) => WriteError::GroupUnreachable { group, reason },
        Failure::Unknown(reason) => {
            tracing::debug!(%group, reason, "the outcome of a command in another group is unknown");
            WriteError::TimedOut
        }
        Failure::Unconfirmed(groups) => WriteError::Unconfirmed { groups },
        Failure::Unproved => WriteError::Unproved,
    }
}

/// The inverse of [`error_of`], at the member that serves the call.
pub(crate) fn failure_of(error: WriteError) -> Failure {
    match error {
        WriteError::Unconfirmed { groups } => Failure::Unconfirmed(groups),
        WriteError::Unproved => Failure::Unproved,
        error if error.is_outcome_unknown() => Failure::Unknown(error.to_string()),
        error => Failure::declined(error),
    }
}
