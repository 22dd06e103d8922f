//! The health of all groups and the last backup, as metrics. A figure that is unknown has no sample.

use std::fmt;

use node::{HealthState, Node, NodeStatus, RegionLoss};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use s3wire::request::dates;

pub(super) fn encode(node: &Node, status: &NodeStatus, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let health = &status.health.cluster;
    let members = health.tolerance_of(status.group).map(|tolerance| u64::from(tolerance.members));
    let backup_age_s = health.last_backup_ms.map(|at| dates::now_ms().saturating_sub(at) / 1000);
    let backup_key = crate::backup_key::check(node).ok().filter(|key| key.access_key.is_some());
    for (name, help, value) in [
        (
            "healthy",
            "1 while every group is known to be healthy",
            Some(u64::from(health.state == HealthState::Healthy)),
        ),
        ("failures_tolerated", "Further member failures that the node's group tolerates", members),
        ("backup_recorded", "Whether a complete backup is recorded", Some(u64::from(backup_age_s.is_some()))),
        ("backup_age_seconds", "Time since the newest complete backup was taken", backup_age_s),
        (
            "backup_key_changed",
            "1 if the credentials of the last backup were replaced or no longer work",
            backup_key.map(|key| u64::from(key.warning.is_some())),
        ),
    ] {
        let mut metric = encoder.encode_descriptor(name, help, None, Gauge)?;
        if let Some(value) = value {
            metric.encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX))?;
        }
    }
    let mut family = encoder.encode_descriptor("group_health", "1 for the state that a group is in", None, Gauge)?;
    for group in &health.groups {
        for state in HealthState::ALL {
            let labels = [("group", group.name.as_str()), ("state", state.name())];
            family.encode_family(&labels)?.encode_gauge(&i64::from(group.state == state))?;
        }
    }
    let help = "Further failures of a kind that leave every object of a group readable";
    let mut family = encoder.encode_descriptor("group_failures_tolerated", help, None, Gauge)?;
    for group in &health.groups {
        let Some(node::Tolerance { members, regions, disks, vaults }) = group.tolerates else { continue };
        for (kind, count) in [("member", Some(members)), ("region", Some(regions)), ("disk", disks), ("vault", vaults)]
        {
            if let Some(count) = count {
                family
                    .encode_family(&[("group", group.name.as_str()), ("kind", kind)])?
                    .encode_gauge(&i64::from(count))?;
            }
        }
    }
    super::space::encode(node, health, encoder)?;
    encode_regions(&health.region_losses(), encoder)
}

/// An unknown answer is -1, so that a rule which asks for 1 notices it.
fn encode_regions(losses: &[RegionLoss], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let questions = [
        ("region_loss_serves", "1 if the cluster serves without the region, 0 if not, -1 if unknown"),
        ("region_loss_keeps_writes", "1 if all acknowledged writes survive the region, 0 if not, -1 if unknown"),
        (
            "region_loss_keeps_older_writes",
            "1 if all but the newest writes survive the region, 0 if not, -1 if unknown",
        ),
    ];
    for (at, (name, help)) in questions.into_iter().enumerate() {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        for loss in losses {
            // Scrape configurations often set the label `region` themselves.
            let labels = [("lost_region", loss.region.as_str())];
            family.encode_family(&labels)?.encode_gauge(&loss.answers()[at].map_or(-1, i64::from))?;
        }
    }
    Ok(())
}
