//! The methods of [`Node`] for buckets that move, or have moved, between groups.

use async_recursion::async_recursion as boxed;
use catalog::groups::moves::{self, LOGIC_WITH_KEPT_COPIES};
use types::groups::GroupOp;
use types::kms::Envelope;
use types::state::ReadError;
use types::storage::Rule;
use types::{GroupId, OrderKey, Outcome, Timestamp};

use super::Node;
use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::ledger::receipt::RECEIPT_TIMEOUT;
use crate::jobs::health::survey;
use crate::jobs::moves::{kept, report};
use crate::net::groups::{Call, GroupMoves};
use crate::net::survey::{KeyTrial, Survey};

impl Node {
    /// The size, the load and the moves of a group, which may be this node's own.
    #[boxed]
    pub async fn moves_in(&self, id: GroupId) -> Result<GroupMoves, WriteError> {
        let group = self.group();
        if id == self.group_id() {
            return report::of(group).await;
        }
        let moves: GroupMoves = Box::pin(group.cluster.call(id, &Call::Moves(false), CALL_TIMEOUT))
            .await
            .map_err(|failure| error_of(id, failure))?;
        // Only the member on duty knows why a move is stuck.
        let is_target =
            |(_, row): &(String, catalog::rows::BucketRow)| row.plan().is_some_and(|plan| plan.transfer.to == id);
        if group.state.read(|rows| catalog::query::buckets(rows)).is_ok_and(|rows| rows.iter().any(is_target)) {
            return Ok(Box::pin(group.cluster.call(id, &Call::Moves(true), CALL_TIMEOUT)).await.unwrap_or(moves));
        }
        Ok(moves)
    }

    /// The same for this node's group, by the local state.
    pub fn local_moves(&self) -> Result<GroupMoves, ReadError> {
        report::local(self.group())
    }

    /// Those buckets of a group that cannot move, or where that is asked be split, each with the reason.
    #[boxed]
    pub async fn move_obstacles(
        &self,
        id: GroupId,
        buckets: Vec<(String, bool)>,
    ) -> Result<Vec<(String, String)>, WriteError> {
        if id == self.group_id() {
            return report::obstacles(self.group(), &buckets).await;
        }
        let called = Box::pin(self.group().cluster.call(id, &Call::Obstacles(buckets), CALL_TIMEOUT)).await;
        called.map_err(|failure| error_of(id, failure))
    }

    /// Whether a group can give or take these buckets, each with the placement that it would bring. Needs cluster version 8.
    #[boxed]
    pub async fn survey(&self, id: GroupId, buckets: Vec<(String, Option<Rule>)>) -> Result<Survey, WriteError> {
        if id == self.group_id() {
            return survey::of(self.group(), &buckets).await;
        }
        let called = Box::pin(self.group().cluster.call(id, &Call::Survey(buckets), 2 * CALL_TIMEOUT)).await;
        called.map_err(|failure| error_of(id, failure))
    }

    /// Has every member of a group try to unwrap one or two data keys. Needs cluster version 9.
    #[boxed]
    pub async fn try_kms_keys(&self, id: GroupId, envelopes: Vec<Envelope>) -> Result<KeyTrial, WriteError> {
        if id == self.group_id() {
            return Ok(crate::jobs::needed_keys::try_at_members(self.group(), &envelopes).await);
        }
        let called = Box::pin(self.group().cluster.call(id, &Call::TryKeys(envelopes), 2 * CALL_TIMEOUT)).await;
        called.map_err(|failure| error_of(id, failure))
    }

    /// Makes this group the owner of those keys of its kept copy that their present owners lack. With `replaces`, the
    /// owners also give up the keys of an orphan that they serve.
    #[boxed]
    pub async fn reclaim_keys(&self, bucket: &str, replaces: bool) -> Result<Outcome, WriteError> {
        kept::reclaim(self.group(), bucket, replaces).await
    }

    /// Why this group's copy of a bucket must not be purged: the bucket lacks its objects or one of its retained snapshots.
    #[boxed]
    pub async fn purge_obstacle(&self, bucket: &str) -> Result<Option<String>, WriteError> {
        kept::purge_obstacle(self.group(), bucket).await
    }

    /// The command that purges a bucket in this group, or the key of a locked version that no other group is known to have.
    /// With `bypass`, legal holds and retention in governance mode do not count.
    #[boxed]
    pub async fn plan_purge(&self, bucket: &str, bypass: bool) -> Result<Result<GroupOp, String>, WriteError> {
        kept::plan_purge(self.group(), bucket, bypass).await
    }

    /// The time of the freeze before a bucket came here, if its former groups have sent one target all their events.
    #[boxed]
    pub async fn former_events_sent(&self, bucket: &str, target: &str) -> Option<Timestamp> {
        let group = self.group();
        let awaited = group.state.read_shared(|rows| moves::holding(rows, bucket)).ok()??.awaits_events;
        let (source, freeze) = awaited.filter(|_| self.cluster_version() >= LOGIC_WITH_KEPT_COPIES)?;
        let call = Call::EventsSentTo(bucket.to_owned(), freeze, target.to_owned());
        Box::pin(group.cluster.call::<bool>(source, &call, CALL_TIMEOUT)).await.ok()?.then_some(freeze.timestamp)
    }

    /// When this group last learned that keys of a bucket have changed groups, if ever.
    #[must_use]
    pub fn last_move(&self, bucket: &str) -> Option<Timestamp> {
        let row = self.has_groups().then(|| self.bucket(bucket))?.ok()??;
        Some(row.gate()?.changed).filter(|changed| *changed != Timestamp::default())
    }

    /// The receipt file of an entry, from the group that has ordered it. `None` if there is no such entry, it was erased, it is
    /// not about the bucket and the key in `names`, or its group was removed without an heir.
    #[boxed]
    pub async fn receipt_file(
        &self,
        order: OrderKey,
        names: Option<(&str, &str)>,
    ) -> Result<Option<String>, WriteError> {
        let group = self.group();
        let Some(id) = order.group().filter(|id| *id != self.group_id() && self.has_groups()) else {
            return group.ledger.receipt_file(order, names).await;
        };
        let Some(id) = self.ledger_keeper(id).await? else { return Ok(None) };
        if id == self.group_id() {
            return Box::pin(crate::jobs::archive::inherit::receipt_file(group, order, names)).await;
        }
        let call = Call::Receipt(order, names.map(|(bucket, key)| (bucket.to_owned(), key.to_owned())));
        let called = Box::pin(group.cluster.call(id, &call, RECEIPT_TIMEOUT + CALL_TIMEOUT)).await;
        called.map_err(|failure| error_of(id, failure))
    }
}
