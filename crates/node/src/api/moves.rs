//! The methods of [`Node`] for buckets that move, or have moved, between groups.

use async_recursion::async_recursion as boxed;
use types::state::ReadError;
use types::{GroupId, OrderKey, Timestamp};

use super::Node;
use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::ledger::receipt::RECEIPT_TIMEOUT;
use crate::jobs::moves::report;
use crate::net::groups::{Call, GroupMoves};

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

    /// When this group last learned that keys of a bucket have changed groups, if ever.
    #[must_use]
    pub fn last_move(&self, bucket: &str) -> Option<Timestamp> {
        let row = self.has_groups().then(|| self.bucket(bucket))?.ok()??;
        Some(row.gate()?.changed).filter(|changed| *changed != Timestamp::default())
    }

    /// The receipt file of an entry, from the group that has ordered it. `None` if there is no such entry, it was erased, it is
    /// not about the bucket and the key in `names`, or its group was removed.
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
        if self.map().group(id).is_none() && self.refresh_map().await?.group(id).is_none() {
            return Ok(None);
        }
        let call = Call::Receipt(order, names.map(|(bucket, key)| (bucket.to_owned(), key.to_owned())));
        let called = Box::pin(group.cluster.call(id, &call, RECEIPT_TIMEOUT + CALL_TIMEOUT)).await;
        called.map_err(|failure| error_of(id, failure))
    }
}
