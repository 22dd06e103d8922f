//! `entangle vault` and `bucket placement`, and the health lines that other commands share.

use std::time::Duration;

use api::status::RepairQueue;
use api::storage::{Archive, Health, NewVault, Placement, PlacementChange, RepairReport, Storage};
use api::storage::{
    PlacementRequest, Restore, ScrubPace, StorageChange, StorageSettings, VaultChange, VaultName, VaultUpkeep,
};
use client::Parsed;

use super::every_group;
use crate::bucket_path;
use crate::cli::{PlacementArgs, VaultChangeArgs, VaultCommand};
use crate::console::{Console, Report, Style, bytes, columns, count, counted, escaped};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when::{ago, period, span};

/// Removing a vault moves its contents first.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn run_vault(
    command: &VaultCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let vault = |args: &VaultChangeArgs| VaultChange { name: args.name.clone(), force: Some(args.force) };
    let (remote, change) = match command {
        VaultCommand::List(args) => (&args.remote, None),
        VaultCommand::Add(args) => {
            let vault = NewVault {
                name: args.name.clone(),
                url: args.url.clone(),
                region: args.region.clone(),
                endpoint: args.vault_endpoint.clone(),
            };
            (&args.remote, Some(StorageChange::Add(vault)))
        }
        VaultCommand::Drain(args) => (&args.remote, Some(StorageChange::Drain(vault(args)))),
        VaultCommand::Remove(args) => (&args.remote, Some(StorageChange::Remove(vault(args)))),
        VaultCommand::Adopt(args) => (&args.remote, Some(StorageChange::Adopt(VaultName { name: args.name.clone() }))),
    };
    let storage = ask(&Remote::open_for(remote, environment, REMOVE_TIMEOUT)?, change).await?;
    let mut rows = health_rows(&storage.health, console.style);
    for vault in &storage.health.vaults {
        rows.extend(
            vault.monthly.as_ref().map(|monthly| (format!("upkeep {}", escaped(&vault.name)), upkeep(monthly))),
        );
    }
    rows.push(("default".to_owned(), rule(&storage.default)));
    rows.extend(
        storage.buckets.iter().map(|(bucket, placement)| (format!("s3://{}", escaped(bucket)), rule(placement))),
    );
    rows.extend(warning_rows(&storage, console.style));
    Ok(Report::done(storage.into_json(), columns(console.style, &rows)))
}

pub(super) async fn run_placement(
    args: &PlacementArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, "") = bucket_path::split(&args.bucket)? else {
        return Err(Failure::usage("a placement applies to a whole bucket; write BUCKET or s3://BUCKET").into());
    };
    if args.members && args.copies == Some(1) {
        return Err(Failure::usage(
            "--copies: the members keep at least two copies; --min-copies 1 allows one during an outage",
        )
        .into());
    }
    let (data, parity) = match &args.code {
        None => (1, args.copies.map(|copies| copies - 1)),
        Some(code) => {
            let parsed = code
                .split_once('+')
                .and_then(|(data, parity)| data.trim().parse::<u8>().ok().zip(parity.trim().parse().ok()));
            let (data, parity) =
                parsed.ok_or_else(|| Failure::usage(format!("--code: {code:?} is not of the form 2+1")))?;
            if args.members && data < 2 {
                return Err(Failure::usage("--code: a code on the members needs at least two data shards").into());
            }
            (data, Some(parity))
        }
    };
    let change = PlacementChange {
        bucket: (!bucket.is_empty()).then(|| bucket.to_owned()),
        vaults: (!args.reset).then(|| args.vaults.clone()),
        data: Some(data),
        parity,
        force: Some(args.force),
    };
    let change = PlacementRequest::new(change, args.min_copies);
    let change = (args.members || args.reset || !args.vaults.is_empty()).then_some(change);
    let remote = Remote::open(&args.remote, environment)?;
    let place = async |remote: &Remote| {
        let settings = match &change {
            Some(change) => remote.request(|api| api.set_placement(change)).await?,
            None => remote.request(|api| api.storage_settings()).await?,
        };
        // A misspelt name would be shown with the default placement.
        if change.is_none() && !bucket.is_empty() && !settings.storage.buckets.contains_key(bucket) {
            remote.expect_bucket(bucket).await?;
        }
        Ok::<_, Failure>(placement_report(args, bucket, settings, console))
    };
    // The default placement belongs to one group, as its vaults do.
    if bucket.is_empty() {
        return Ok(place(&remote).await?);
    }
    let groups = remote.groups_of(bucket).await?;
    // A deleted bucket counts as the root's. The node finds the groups that have kept its placement.
    if args.reset && groups.len() == 1 {
        return Ok(place(&remote).await?);
    }
    Ok(every_group::run(&remote, groups, console, place).await?)
}

fn placement_report(args: &PlacementArgs, bucket: &str, settings: Parsed<StorageSettings>, console: Console) -> Report {
    let storage = &settings.storage;
    let (placement, min_copies) = match storage.buckets.get(bucket) {
        None => (format!("{} (the cluster default)", rule(&storage.default)), settings.default_min_copies),
        Some(own) => (rule(own), settings.min_copies.get(bucket).copied()),
    };
    let mut rows = vec![(args.bucket.clone(), placement)];
    let at_least = |fewest: u8| format!("at least {}", counted(fewest.into(), "copy", "copies"));
    rows.extend(min_copies.map(|fewest| ("during an outage".to_owned(), at_least(fewest))));
    rows.extend(settings.default_inline_limit.map(|len| ("default inline limit".to_owned(), bytes(len.into()))));
    rows.extend(warning_rows(storage, console.style));
    rows.extend(health_rows(&storage.health, console.style));
    let note = "  Metadata, and objects up to the inline limit, are on every member whatever the placement.";
    Report::done(settings.into_json(), format!("{}\n{}", columns(console.style, &rows), console.style.dim(note)))
}

pub(super) async fn ask(remote: &Remote, change: Option<StorageChange>) -> Result<Parsed<Storage>, Failure> {
    match &change {
        Some(change) => remote.request(|api| api.change_storage(change)).await,
        None => remote.request(|api| api.storage()).await,
    }
}

fn warning_rows(storage: &Storage, style: Style) -> impl Iterator<Item = (String, String)> {
    storage.warnings.iter().flatten().map(move |warning| ("warning".to_owned(), style.bad(&escaped(warning))))
}

pub(super) fn rule(placement: &Placement) -> String {
    let vaults = escaped(&placement.vaults.join(", "));
    match (placement.data, placement.parity) {
        (1, 0) if vaults.is_empty() => "the disks of the members".to_owned(),
        (1, parity) if vaults.is_empty() => format!("{} copies on the disks of the members", u64::from(parity) + 1),
        (data, parity) if vaults.is_empty() => format!("code {data}+{parity} over the disks of the members"),
        (1, parity) => format!("{} in {vaults}", counted(u64::from(parity) + 1, "copy", "copies")),
        (data, parity) => format!("code {data}+{parity} over {vaults}"),
    }
}

pub(super) fn objects(report: &RepairReport, style: Style) -> String {
    let kinds = [
        (report.lost, "lost"),
        (report.unavailable, "unavailable"),
        (report.under_replicated, "under-replicated"),
        (report.restoring.unwrap_or(0), "restoring"),
        (report.moving, "moving"),
    ];
    let found = kinds.iter().filter(|(number, _)| *number > 0);
    let found: Vec<String> = found.map(|(number, label)| format!("{number} {label}")).collect();
    if found.is_empty() { style.good("none under-replicated or lost") } else { style.bad(&found.join(", ")) }
}

fn lateness(pace: &ScrubPace) -> String {
    let period = period(pace.period_seconds);
    match pace.needed_seconds.filter(|needed| *needed > pace.period_seconds) {
        Some(needed) => {
            format!("it needs {} and its period is {period}: raise repair.rate or scrub.period", span(needed))
        }
        None => format!("it is {} past its period of {period}", span(pace.overdue_seconds)),
    }
}

fn upkeep(monthly: &VaultUpkeep) -> String {
    let (requests, listings) =
        (counted(monthly.requests, "request", "requests"), counted(monthly.listings, "listing", "listings"));
    format!("about {requests} ({listings}) and {} of egress a month", bytes(monthly.egress_bytes))
}

pub(super) fn archive(archive: &Archive) -> String {
    let kept = archive.retention_seconds.map_or("for ever".to_owned(), |seconds| format!("for {}", period(seconds)));
    format!("{} ledger entries in {}; details are kept {kept}", count(archive.entries), bytes(archive.bytes))
}

fn restore_progress(restore: &Restore, style: Style) -> String {
    let amount = match restore.bytes.zip(restore.pending_bytes) {
        Some((all, pending)) => format!("{} of {} fetched", bytes(all.saturating_sub(pending)), bytes(all)),
        None => "fetching".to_owned(),
    };
    let waiting = restore.waits_for.as_deref().map(|what| style.bad(&format!("; waiting for {}", escaped(what))));
    format!("{amount} from {}{}", escaped(&restore.repository), waiting.unwrap_or_default())
}

/// What waits in the queue of repair, and for how long.
pub(super) fn queued(queue: &RepairQueue) -> impl Iterator<Item = String> + use<> {
    let work = [(queue.repair_bytes, "rebuild", queue.repair_seconds), (queue.move_bytes, "move", queue.queue_seconds)];
    work.into_iter().filter(|(len, ..)| *len > 0).map(|(len, verb, seconds)| {
        let time = seconds.map(|seconds| format!(", about {} left", span(seconds))).unwrap_or_default();
        format!("{} to {verb}{time}", bytes(len))
    })
}

/// Members, objects, scrub and vaults.
pub(super) fn health_rows(health: &Health, style: Style) -> Vec<(String, String)> {
    let (reachable, absent) = (health.reachable, health.unreachable.len() as u64);
    let mut members = format!("{reachable} of {} reachable", reachable.saturating_add(absent));
    if health.cluster.is_none() {
        let tolerated = counted(health.failures_tolerated.into(), "more failure", "more failures");
        members.push_str(&format!(", {tolerated} tolerated"));
    }
    let mut state = match &health.repair {
        Some(report) if report.checked_ms > 0 => {
            format!("{} (checked {})", objects(report, style), ago(report.checked_ms))
        }
        _ => "not checked yet".to_owned(),
    };
    if let Some(percent) = health.repair.as_ref().and_then(|report| report.running_percent) {
        state.push_str(&format!("; a repair pass is at {percent} %"));
    } else if health.repair.is_some() && !health.repair_is_current {
        state.push_str("; the newest placement is not applied yet");
    }
    let mut scrub =
        health.scrubbed_ms.map_or("none completed yet".to_owned(), |at| format!("every copy read since {}", ago(at)));
    if health.restore.is_some() {
        scrub.push_str(", except what is only in the repository");
    }
    if let Some(pace) = health.scrub.as_ref().filter(|pace| pace.behind) {
        scrub.push_str(&format!("; {}", style.bad(&lateness(pace))));
    }
    let mut rows = vec![
        ("members".to_owned(), if absent == 0 { members } else { style.bad(&members) }),
        ("objects".to_owned(), state),
        ("scrub".to_owned(), scrub),
    ];
    if let Some(cluster) = &health.cluster {
        rows.splice(0..0, super::health::rows(cluster, style));
        rows.push(("last backup".to_owned(), cluster.last_backup_ms.map_or("none recorded".to_owned(), ago)));
    }
    if let Some((report, shards)) = health.repair.as_ref().and_then(|report| Some((report, report.shard_bytes?)))
        && shards > 0
    {
        let copies = report.member_bytes.values().sum::<u64>().saturating_sub(shards);
        rows.push(("stored".to_owned(), format!("{} in shards, {} in full copies", bytes(shards), bytes(copies))));
    }
    rows.extend(health.restore.iter().map(|restore| ("restore".to_owned(), restore_progress(restore, style))));
    rows.extend(
        health.archive.iter().filter(|archive| archive.entries > 0).map(|of| ("archive".to_owned(), archive(of))),
    );
    if let Some(len) = health.garbage_bytes.filter(|len| *len > 0) {
        rows.push(("garbage".to_owned(), format!("{} of deleted and replaced bodies will be freed here", bytes(len))));
    }
    for vault in &health.vaults {
        let stored = vault.stored_bytes.map(|len| format!(", {}", bytes(len))).unwrap_or_default();
        let trouble = vault.trouble.as_deref().map(|trouble| style.bad(&format!(", failing: {}", escaped(trouble))));
        let (url, region, trouble) = (escaped(&vault.url), escaped(&vault.region), trouble.unwrap_or_default());
        rows.push((
            format!("vault {}", escaped(&vault.name)),
            format!("{url} in {region}, {}{stored}{trouble}", vault.state),
        ));
    }
    rows
}

/// The health lines of `status` and `cluster nodes`; empty for a node of release 0.1.0.
pub(super) fn describe_health(health: Option<&Health>, style: Style) -> String {
    health.map(|health| format!("\n{}", columns(style, &health_rows(health, style)))).unwrap_or_default()
}
