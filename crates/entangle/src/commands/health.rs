//! The lines about the health of all groups, which `status`, `scrub` and the commands for members and vaults share.

use api::health::{ClusterHealth, HealthState, Tolerance};

use crate::console::{Style, counted, escaped};

/// The cluster, each group if there are several, and what is wrong.
pub(super) fn rows(health: &ClusterHealth, style: Style) -> Vec<(String, String)> {
    let mut rows = vec![("health".to_owned(), summary(&health.state, health.tolerates, style))];
    for group in &health.groups {
        if health.groups.len() > 1 {
            rows.push((format!("group {}", escaped(&group.name)), summary(&group.state, group.tolerates, style)));
        }
        rows.extend(group.problems.iter().map(|problem| (String::new(), style.bad(&escaped(problem)))));
    }
    rows
}

pub(super) fn summary(state: &HealthState, tolerates: Option<Tolerance>, style: Style) -> String {
    let word = if *state == HealthState::Healthy { style.good("healthy") } else { style.bad(&state.to_string()) };
    let Some(Tolerance { members, regions, disks, vaults }) = tolerates.filter(|_| *state != HealthState::Unavailable)
    else {
        return word;
    };
    let kinds = [(Some(members), "member"), (Some(regions), "region"), (disks, "disk"), (vaults, "vault")];
    let figure = |(count, kind): (Option<u32>, &str)| Some(counted(count?.into(), kind, &format!("{kind}s")));
    format!("{word}; can lose {}", kinds.into_iter().filter_map(figure).collect::<Vec<_>>().join(", "))
}
