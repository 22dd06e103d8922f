//! `entangle cluster ranges` and `range`. The API calls a key range a zone.

use std::time::Duration;

use api::cluster::{Leases, Node, SetZone, Zone, Zones};
use client::Parsed;
use futures::future::join_all;

use crate::bucket_path;
use crate::cli::{ClusterNodesArgs, ClusterZoneArgs};
use crate::console::{Console, Report, Style, columns, escaped};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

/// A member that is down must not hold up the output for long.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run_zones(
    args: &ClusterNodesArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?;
    let zones = remote.request(|api| api.zones()).await?;
    Ok(report(&remote, zones, console).await)
}

pub(super) async fn run_zone(
    args: &ClusterZoneArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let zone = zone_of(&args.zone)?;
    if args.leases.is_none() && args.home.is_none() {
        return Err(Failure::usage("name what to set for the key range: --leases, --home, or both").into());
    }
    let remote = Remote::open(&args.remote, environment)?;
    let known = remote.request(|api| api.zones()).await?.into_inner();
    let before = known.zones.into_iter().find(|known| known.zone == zone);
    let (leases_before, home_before) = before.map(|before| (before.leases, before.home)).unwrap_or_default();
    let leases = match args.leases.as_deref() {
        None => leases_before,
        Some([one]) if one == "everyone" => Leases::Everyone,
        Some([one]) if one == "nobody" => Leases::Nobody,
        Some(nodes) => Leases::These(nodes.to_vec()),
    };
    let home = match args.home.as_deref() {
        None => home_before,
        Some("nobody") => None,
        Some(node) => Some(node.to_owned()),
    };
    let request = SetZone { zone, leases, home };
    let zones = remote.request(|api| api.set_zone(&request)).await?;
    Ok(report(&remote, zones, console).await)
}

/// `[s3://]BUCKET`, `[s3://]BUCKET/PREFIX` or `s3://` as a prefix of `bucket/key`.
pub(super) fn zone_of(text: &str) -> Result<String, Failure> {
    let name = bucket_path::path(text)?;
    Ok(if name.is_empty() || name.contains('/') { name.to_owned() } else { format!("{name}/") })
}

async fn report(remote: &Remote, zones: Parsed<Zones>, console: Console) -> Report {
    let has_leases = zones.zones.iter().any(|zone| zone.leases != Leases::Nobody);
    let holders = if has_leases && !console.json { Box::pin(holders(remote)).await } else { Vec::new() };
    let text = describe(&zones.zones, &holders, console.style);
    Report::done(zones.into_json(), text)
}

/// A full member, and whether its own settings let it hold a lease; `None` if it does not say.
struct Holder {
    name: String,
    may_hold: Option<bool>,
}

/// Asks each member, because a lease can be assigned to one that runs with `--leases-hold=false`.
async fn holders(remote: &Remote) -> Vec<Holder> {
    let Ok(members) = remote.client.api().member_roles().await else { return Vec::new() };
    let full = members.listed.nodes.iter().filter(|node| node.member && !members.arbiters.contains(&node.replica));
    join_all(full.map(|node| ask(remote, node))).await
}

async fn ask(remote: &Remote, node: &Node) -> Holder {
    let member = remote.at_replica(node.replica);
    let status = tokio::time::timeout(MEMBER_TIMEOUT, member.client.api().status()).await.ok().and_then(Result::ok);
    // A node of release 0.4.0 or earlier serves a request for another member itself.
    let status = status.filter(|status| status.replica == node.replica);
    let may_hold = status.and_then(|status| status.into_inner().autopilot).map(|local| local.may_hold_leases);
    Holder { name: node.name.clone(), may_hold }
}

/// The setting of a range, and the members for which it has no effect.
fn describe_leases(leases: &Leases, holders: &[Holder], style: Style) -> String {
    let (assignees, assigned): (String, Vec<&Holder>) = match leases {
        Leases::Nobody => return "not leased".to_owned(),
        Leases::Everyone => ("every member".to_owned(), holders.iter().collect()),
        Leases::These(nodes) => {
            (escaped(&nodes.join(", ")), holders.iter().filter(|holder| nodes.contains(&holder.name)).collect())
        }
        Leases::Other(other) => (escaped(other), Vec::new()),
    };
    let names = |may_hold: Option<bool>| -> Vec<String> {
        assigned.iter().filter(|holder| holder.may_hold == may_hold).map(|holder| escaped(&holder.name)).collect()
    };
    let (declining, silent) = (names(Some(false)), names(None));
    let mut text = match declining.len() {
        0 => format!("leased by {assignees}"),
        len if len == assigned.len() => style
            .bad(&format!("not leased: it is assigned to {assignees}, but --leases-hold=false turns leases off there")),
        _ => format!("leased by {assignees} except {} (--leases-hold=false)", declining.join(", ")),
    };
    if !silent.is_empty() {
        text += &format!(" (no response from {})", silent.join(", "));
    }
    text
}

fn describe(zones: &[Zone], holders: &[Holder], style: Style) -> String {
    if zones.is_empty() {
        return "No key range has a lease or a home set by hand. `entangle autopilot status` shows the automatic ones."
            .to_owned();
    }
    let row = |zone: &Zone| {
        let leases = describe_leases(&zone.leases, holders, style);
        let home = zone.home.as_ref().map(|home| format!(", at home in {}", home.escape_debug()));
        let held = if zone.held { style.good(", held here now") } else { String::new() };
        (format!("s3://{}", zone.zone.escape_debug()), format!("{leases}{}{held}", home.unwrap_or_default()))
    };
    columns(style, &zones.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_may_hold_no_lease_is_not_called_a_holder() {
        let holders = [("a", Some(true)), ("b", Some(false)), ("c", None)]
            .map(|(name, may_hold)| Holder { name: name.to_owned(), may_hold });
        let only = |name: &str| Leases::These(vec![name.to_owned()]);
        for (leases, expected) in [
            (Leases::Everyone, "leased by every member except b (--leases-hold=false) (no response from c)"),
            (only("a"), "leased by a"),
            (only("b"), "not leased: it is assigned to b, but --leases-hold=false turns leases off there"),
            (Leases::Nobody, "not leased"),
        ] {
            assert_eq!(describe_leases(&leases, &holders, Style::default()), expected);
        }
    }

    #[test]
    fn a_zone_is_a_bucket_a_part_of_one_or_everything() {
        assert_eq!(zone_of("s3://photos").unwrap(), "photos/");
        assert_eq!(zone_of("s3://photos/").unwrap(), "photos/");
        assert_eq!(zone_of("s3://photos/2026/").unwrap(), "photos/2026/");
        assert_eq!(zone_of("s3://").unwrap(), "");
        assert_eq!(zone_of("photos").unwrap(), "photos/");
        assert!(zone_of("").is_err());
    }
}
