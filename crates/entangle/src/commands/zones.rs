//! `entangle cluster zones` and `zone`

use api::cluster::{Leases, SetZone, Zone, Zones};
use client::Parsed;

use crate::bucket_path;
use crate::cli::{ClusterNodesArgs, ClusterZoneArgs};
use crate::console::{Console, Report, Style, columns};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run_zones(
    args: &ClusterNodesArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    Ok(report(Remote::open(&args.remote, environment)?.request(|api| api.zones()).await?, console.style))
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
    Ok(report(remote.request(|api| api.set_zone(&request)).await?, console.style))
}

/// `[s3://]BUCKET`, `[s3://]BUCKET/PREFIX` or `s3://` as a prefix of `bucket/key`.
pub(super) fn zone_of(text: &str) -> Result<String, Failure> {
    let name = bucket_path::path(text)?;
    Ok(if name.is_empty() || name.contains('/') { name.to_owned() } else { format!("{name}/") })
}

fn report(zones: Parsed<Zones>, style: Style) -> Report {
    let text = describe(&zones.zones, style);
    Report::done(zones.into_json(), text)
}

fn describe(zones: &[Zone], style: Style) -> String {
    if zones.is_empty() {
        return "No key range has a lease or a home set by hand. `entangle autopilot status` shows the automatic ones."
            .to_owned();
    }
    let row = |zone: &Zone| {
        let leases = match &zone.leases {
            Leases::Nobody => "not leased".to_owned(),
            Leases::Everyone => "leased by every member".to_owned(),
            Leases::These(nodes) => format!("leased by {}", nodes.join(", ").escape_debug()),
            Leases::Other(holders) => format!("leased by {}", holders.escape_debug()),
        };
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
    fn a_zone_is_a_bucket_a_part_of_one_or_everything() {
        assert_eq!(zone_of("s3://photos").unwrap(), "photos/");
        assert_eq!(zone_of("s3://photos/").unwrap(), "photos/");
        assert_eq!(zone_of("s3://photos/2026/").unwrap(), "photos/2026/");
        assert_eq!(zone_of("s3://").unwrap(), "");
        assert_eq!(zone_of("photos").unwrap(), "photos/");
        assert!(zone_of("").is_err());
    }
}
