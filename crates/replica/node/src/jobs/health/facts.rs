//! Collects what this node has observed of its group, in the form in which `placement::health` decides with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::rows::NodeRow;
use dace::Membership;
use placement::health::evidence::{Evidence, MemberReport};
use placement::health::promise::Promise;
use placement::health::quorum::Voters;
use placement::holders::{Holders, Vault};
use types::ReplicaId;
use types::command::PutNode;
use types::state::ReadError;

use super::runbooks::Problem;
use super::{backups, default_keys, model, moves, promise};
use crate::blobs::vaults::Vaults;
use crate::group::handle::Group;
use crate::group::repair::pulse::Pulses;
use crate::net::repair::Report;

/// Everything that the health of a group follows from.
pub(super) struct Facts {
    pub(super) membership: Arc<Membership>,
    pub(super) holders: Holders,
    pub(super) voters: Voters,
    pub(super) pulses: Pulses,
    pub(super) promise: Promise,
    pub(super) vaults: Arc<Vaults>,
    pub(super) report: Report,
    pub(super) move_problems: Vec<Problem>,
    /// Only in the root, which has the settings of all buckets.
    pub(super) default_key_problem: Option<Problem>,
    /// Only in the root, which has the schedule.
    pub(super) backup_problems: Vec<Problem>,
    nodes: Vec<NodeRow>,
    member_reports: BTreeMap<ReplicaId, MemberReport>,
    vault_states: Vec<Vault>,
}

impl Facts {
    pub(super) fn read(group: &Group, pulses: Pulses, report: Option<Report>) -> Result<Self, ReadError> {
        let (membership, vaults) = (group.members.current(), group.blobs.vaults()?);
        let holders = model::reported(group, &membership, &pulses)?;
        let voter = |member: &ReplicaId| (*member, model::voter(group, *member, pulses.get(member)));
        Ok(Self {
            promise: promise::read(group, &holders)?,
            voters: membership.members.iter().map(voter).collect(),
            member_reports: pulses.iter().map(|(member, pulse)| (*member, model::member_report(pulse))).collect(),
            vault_states: vaults.handles.iter().map(|handle| model::vault(handle)).collect(),
            holders,
            membership,
            pulses,
            vaults,
            nodes: group.members.nodes()?,
            report: report.unwrap_or_default(),
            move_problems: group.state.read_shared(moves::problems)?,
            backup_problems: backups::problems(group)?,
            default_key_problem: if group.cluster.is_root() {
                group.state.read_shared(default_keys::problem)?
            } else {
                None
            },
        })
    }

    pub(super) fn evidence(&self) -> Evidence<'_> {
        let report = &self.report;
        Evidence {
            holders: &self.holders,
            promise: &self.promise,
            reports: &self.member_reports,
            vaults: &self.vault_states,
            last_census: report.census.as_ref(),
            has_same_rules: report.generation == self.vaults.row.generation,
            has_unreadable: report.lost + report.unavailable + report.restoring.unwrap_or(0) > 0,
        }
    }

    pub(super) fn label(&self, member: ReplicaId) -> String {
        self.node(member).map_or_else(|| format!("member {member}"), |node| node.label.clone())
    }

    pub(super) fn node(&self, member: ReplicaId) -> Option<&PutNode> {
        self.nodes.iter().map(|row| &row.node).find(|node| node.member.replica == member)
    }

    /// A connected node that has joined under the name of this member.
    pub(super) fn successor(&self, group: &Group, member: ReplicaId) -> Option<ReplicaId> {
        let label = &self.node(member)?.label;
        let namesakes = self.nodes.iter().filter(|row| row.node.label == *label && row.forgotten.is_none());
        let namesakes = namesakes.map(|row| row.node.member.replica);
        namesakes.filter(|id| *id > member && !self.membership.has(*id) && group.links.link_to(*id).is_some()).max()
    }
}
