//! The route `plan`: measures the layout of this node's group, and evaluates it. It needs no quorum.

use std::collections::BTreeMap;

use api::mesh::Topology;
use api::plan::{Layout, Member, Placement, RoundTrip};
use http::StatusCode;
use s3s::{Body, S3Error, S3Response, S3Result};
use s3wire::error;
use types::ReplicaId;
use types::state::ReadError;

use super::{NativeRoutes, json};
use crate::plan::evaluate_layout;
use crate::status;

impl NativeRoutes {
    pub(super) async fn cluster_plan(&self) -> S3Result<S3Response<Body>> {
        let layout = self.present_layout().await.map_err(|error| error::read(&error))?;
        let plan = tokio::task::spawn_blocking(|| evaluate_layout(layout)).await.map_err(S3Error::internal_error)?;
        json(StatusCode::OK, &plan.map_err(S3Error::internal_error)?)
    }

    async fn present_layout(&self) -> Result<Layout, ReadError> {
        let node = &self.node;
        let capacities = node.capacities().await;
        let (membership, rows, departed) = (node.membership(), node.nodes()?, node.departed()?);
        let status = status::of(node, self.links.as_ref());
        let describe = |id: ReplicaId| {
            let mut member = Member::default();
            (member.replica, member.arbiter) = (Some(id.0), membership.is_arbiter(id));
            (member.name, member.region) = match rows.iter().find(|row| row.node.member.replica == id) {
                Some(row) => (row.node.label.clone(), row.node.region.clone()),
                // A node outside a cluster has no directory.
                None => (format!("node {}", id.0), status.region.clone()),
            };
            (member.disk_bytes, member.disks) = capacities.get(&id).copied().unzip();
            member
        };
        let joined = rows.iter().map(|row| row.node.member.replica);

        let mut layout = Layout::default();
        layout.members = membership.members.iter().copied().map(describe).collect();
        layout.waiting = joined.filter(|id| !membership.has(*id) && !departed.contains(id)).map(describe).collect();
        (layout.faults, layout.logic, layout.placement) =
            (membership.f, node.cluster_version(), self.present_placement()?);
        if let Some(policy) = node.member_policy()? {
            (layout.chosen_faults, layout.default_copies_max) = (policy.faults, Some(policy.copies_max));
            let code = layout.placement.code.filter(|_| layout.placement.vaults.is_empty());
            layout.placement.code_stays = code.is_some_and(|code| !policy.replaced_codes.contains(&code));
        }
        layout.flush_us = status.journal.flush_us / status.journal.flushes.max(1);
        if let Some(topology) = status.mesh.as_ref().and_then(|mesh| mesh.topology.as_ref()) {
            layout.round_trips = round_trips(&layout, topology);
        }
        Ok(layout)
    }

    fn present_placement(&self) -> Result<Placement, ReadError> {
        let (rule, regions) = self.node.default_placement()?;
        let mut placement = Placement::default();
        placement.code = (rule.data > 1).then_some((rule.data, rule.parity));
        placement.copies = (rule.data == 1 && rule.parity > 0).then_some(rule.parity.saturating_add(1));
        (placement.min_copies, placement.accepted_faults) = (rule.min_copies, rule.accepted);
        placement.vaults = rule.vaults.into_iter().zip(regions).collect();
        Ok(placement)
    }
}

/// The median of the working links between each pair of regions.
fn round_trips(layout: &Layout, topology: &Topology) -> Vec<RoundTrip> {
    let nodes = layout.members.iter().chain(&layout.waiting);
    let regions: BTreeMap<u32, &str> = nodes.filter_map(|node| Some((node.replica?, node.region.as_str()))).collect();
    let mut measured: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
    for node in &topology.nodes {
        for link in node.links.iter().flatten().filter(|link| link.connected) {
            let ends = regions.get(&node.replica).zip(regions.get(&link.replica));
            if let Some(((&from, &to), us)) = ends.zip(link.round_trip_us) {
                measured.entry((from.min(to), from.max(to))).or_default().push(us);
            }
        }
    }
    let median = |((from, to), mut times_us): ((&str, &str), Vec<u64>)| {
        times_us.sort_unstable();
        RoundTrip::new(from, to, times_us[(times_us.len() - 1) / 2])
    };
    measured.into_iter().map(median).collect()
}
