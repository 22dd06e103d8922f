//! The methods of [`Node`] for restores: the quarantine of a copy, and what a running group knows about a restored root.

use async_recursion::async_recursion as boxed;
use catalog::query;
use catalog::rows::{GroupRow, TakeoverRow};
use types::ReplicaId;
use types::groups::{GroupInfo, GroupState};
use types::limits::{MEMBERS_MAX, MESH_WELCOME_LEN_MAX};
use types::state::ReadError;
use types::takeover::StateSource;

use super::Node;
use crate::error::WriteError;
use crate::host::folder::ALLOW_ADMIN;
use crate::jobs::restored;

/// Bytes of [`Node::running_groups`]. A welcome carries them in hex, beside up to 30 KiB of rotated keys.
const RUNNING_GROUPS_LEN_MAX: usize = MESH_WELCOME_LEN_MAX / 4;

impl Node {
    /// Whether this group is a restored copy that was not released, by the local state.
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        self.group().cluster.is_quarantined()
    }

    /// The last restore or rescue of this group, if it was recorded.
    pub fn takeover(&self) -> Result<Option<TakeoverRow>, ReadError> {
        self.group().state.read(|rows| query::takeover(rows))
    }

    /// In a restored root: a group's part of the root's backup, unless that group has run since the restore.
    pub fn part_to_restore(&self, group: &GroupRow) -> Result<Option<String>, ReadError> {
        let Some(StateSource::Backup { parts, .. }) = self.takeover()?.map(|row| row.takeover.source) else {
            return Ok(None);
        };
        // `entangle group resync` also leaves a term unconfirmed, but begins no generation.
        let term = group.outbox.term;
        let is_first_term = term.generation.is_some_and(|generation| generation.since == term.since);
        let is_awaited = group.outbox.may_outbid && (is_first_term || self.is_quarantined());
        Ok(parts.into_iter().find(|(id, _)| is_awaited && *id == group.profile.group).map(|(_, part)| part))
    }

    /// Whether this node was rescued from a group that still has a quorum. Other groups and gateways must not use it.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.group().cluster.standing.is_cut_off()
    }

    /// Ends this group's quarantine, and returns whether there was one.
    #[boxed]
    pub async fn release(&self, principal: &str) -> Result<bool, WriteError> {
        Box::pin(restored::release(self.group(), principal)).await
    }

    /// Whether an operator with access to the data directory accepts the administrator keys of an outdated copy.
    #[must_use]
    pub fn allows_stale_administration(&self) -> bool {
        self.config().data.join(ALLOW_ADMIN).exists()
    }

    /// Outside the root: the first member of the root's generation that this group follows. A restore has replaced all nodes of
    /// the root with lower numbers.
    pub fn root_founder(&self) -> Result<ReplicaId, ReadError> {
        let generation = self.standing()?.and_then(|standing| standing.position.term.generation);
        Ok(generation.map(|generation| generation.founder).unwrap_or_default())
    }

    /// Outside the root: the encoded groups that have nodes, for a restored root. Each has as many members as fit.
    pub fn running_groups(&self) -> Result<Vec<u8>, ReadError> {
        let (own, membership) = (self.group_id(), self.membership());
        // This group may have moved since the root was lost.
        let nodes = self.nodes()?.into_iter().map(|row| row.node);
        let members = nodes.filter(|node| membership.has(node.member.replica)).collect();
        let profile = self.standing()?.and_then(|standing| standing.profile);
        let name = profile.map_or_else(|| format!("group-{own}"), |profile| profile.name);
        let mut groups = self.group().cluster.other_groups();
        groups.push(GroupInfo { id: own, name, regions: Vec::new(), state: GroupState::Complete, members });
        let mut encoded = Vec::new();
        for members_max in (0..=MEMBERS_MAX).rev() {
            groups.iter_mut().for_each(|info| info.members.truncate(members_max));
            encoded = minicbor::to_vec(&groups).expect("writing to a vector cannot fail");
            if encoded.len() <= RUNNING_GROUPS_LEN_MAX {
                break;
            }
        }
        Ok(encoded)
    }
}
