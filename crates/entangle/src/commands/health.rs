//! The lines about the health of all groups, which `status`, `scrub` and the commands for members and vaults share.

use api::health::{ClusterHealth, HealthState, RegionLoss, Tolerance};

use crate::console::{Align, Style, counted, escaped, table};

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

/// A table of what the loss of each region would cost, with each reason once below it.
pub(super) fn region_losses(losses: &[RegionLoss], style: Style) -> String {
    let (mut rows, mut reasons) = (Vec::new(), Vec::<(&str, Vec<String>)>::new());
    for loss in losses {
        let region = escaped(&loss.region);
        let serves = loss.serves.map_or("unknown", |serves| if serves { "yes" } else { "no" });
        let survive = match (loss.keeps_writes, loss.keeps_older_writes) {
            (Some(true), _) => "yes",
            (Some(false), Some(true)) => "all but the newest",
            (Some(false), _) => "no",
            (None, _) => "unknown",
        };
        for reason in &loss.reasons {
            match reasons.iter_mut().find(|(known, _)| *known == reason.as_str()) {
                Some((_, regions)) => regions.push(style.bad(&region)),
                None => reasons.push((reason.as_str(), vec![style.bad(&region)])),
            }
        }
        rows.push([region, serves.to_owned(), survive.to_owned()]);
    }
    let notes: String = reasons
        .iter()
        .map(|(reason, regions)| format!("  without {}, {}\n", regions.join(" or "), escaped(reason)))
        .collect();
    format!("\n{}{notes}", table(style, Align::Right, ["without region", "keeps serving", "writes survive"], rows))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_regions_tells_an_outage_from_a_loss() {
        let losses = serde_json::json!([
            { "region": "a", "serves": false, "keeps_writes": true, "reasons": ["outage: large writes fail"] },
            { "region": "b", "serves": false, "keeps_writes": false, "keeps_older_writes": true,
              "reasons": ["outage: large writes fail", "data loss: it decides alone"] },
            { "region": "c", "reasons": [] },
        ]);
        assert_eq!(
            region_losses(&serde_json::from_value::<Vec<RegionLoss>>(losses).unwrap(), Style::default()),
            "
  without region  keeps serving      writes survive
  a                          no                 yes
  b                          no  all but the newest
  c                     unknown             unknown
  without a or b, outage: large writes fail
  without b, data loss: it decides alone
"
        );
    }
}
