//! `entangle scrub`, `vault` and `bucket placement`, and the health lines that other commands share.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::cli::{PlacementArgs, ScrubArgs, VaultCommand};
use crate::console::{Console, Report, Style, bytes, columns, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(300);
/// Removing a vault moves its contents first.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// Text from the node, without control characters.
fn text(value: &Value) -> String {
    let escaped = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() };
    value.as_str().unwrap_or("?").chars().map(escaped).collect()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The bucket and the rest of `s3://BUCKET/PREFIX`.
fn split(url: &str) -> Result<(&str, &str), Failure> {
    let rest = url.strip_prefix("s3://").ok_or_else(|| Failure::usage(format!("{url:?} does not begin with s3://")))?;
    Ok(rest.split_once('/').unwrap_or((rest, "")))
}

pub(super) async fn run_scrub(args: &ScrubArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let scope = args.objects.as_deref().map(split).transpose()?.filter(|scope| *scope != ("", ""));
    let remote = Remote::open(&args.remote, environment)?;
    let mut scrub = remote.client.start_scrub(scope).await.map_err(|error| remote.failure(&error))?;
    let (began, mut progress) = (scrub["began_ms"].clone(), Progress::new(&console));
    while scrub["done"] != true {
        let (percent, len) = (number(&scrub["running_percent"]), bytes(number(&scrub["bytes"])));
        progress.say(format!("scrubbing: {percent} %, {len} checked, {} repaired", scrub["repaired"]));
        tokio::time::sleep(POLL_EVERY).await;
        scrub = remote.client.scrub().await.map_err(|error| remote.failure(&error))?;
        if scrub["began_ms"] != began {
            return Err(Failure::new(Exit::Unavailable, "another scrub replaced the result; run this one again").into());
        }
    }
    drop(progress);
    if scrub["error"].is_string() {
        return Err(
            Failure::new(Exit::Unavailable, format!("the scrub did not finish: {}", text(&scrub["error"]))).into()
        );
    }
    let mut lines = vec![format!(
        "Checked {} ({}): {} damaged, {} written.",
        counted(number(&scrub["bodies"]), "large body", "large bodies"),
        bytes(number(&scrub["bytes"])),
        counted(number(&scrub["damaged"]), "copy", "copies"),
        scrub["repaired"]
    )];
    lines.extend(items(&scrub["problems"]).iter().map(|problem| format!("  {}", text(problem))));
    for object in items(&scrub["objects"]) {
        let (condition, kind) = (
            console.style.bad(&text(&object["condition"])),
            if object["upload"] == true { "upload" } else { "version" },
        );
        lines.push(format!(
            "  {condition} s3://{}/{} ({kind} {})",
            text(&object["bucket"]),
            text(&object["key"]),
            text(&object["version"])
        ));
    }
    lines.push(format!("Objects: {}.", objects(&scrub, console.style)));
    let exit = match (number(&scrub["lost"]), number(&scrub["unavailable"])) {
        (0, 0) => Exit::Done,
        (0, _) => Exit::Unavailable,
        _ => Exit::Unverified,
    };
    Ok(Report { exit, json: scrub, text: lines.join("\n") })
}

pub(super) async fn run_vault(
    command: &VaultCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (remote, change) = match command {
        VaultCommand::List(args) => (&args.remote, None),
        VaultCommand::Add(args) => {
            let vault =
                json!({ "name": args.name, "url": args.url, "region": args.region, "endpoint": args.vault_endpoint });
            (&args.remote, Some(json!({ "add": vault })))
        }
        VaultCommand::Drain(args) => {
            (&args.remote, Some(json!({ "drain": { "name": args.name, "force": args.force } })))
        }
        VaultCommand::Remove(args) => {
            (&args.remote, Some(json!({ "remove": { "name": args.name, "force": args.force } })))
        }
    };
    let storage = ask(&Remote::open_for(remote, environment, REMOVE_TIMEOUT)?, change).await?;
    let mut rows = health_rows(&storage["health"], console.style);
    rows.push(("default".to_owned(), rule(&storage["default"])));
    rows.extend(
        storage["buckets"].as_object().into_iter().flatten().map(|(bucket, of)| (format!("s3://{bucket}"), rule(of))),
    );
    Ok(Report::done(storage, table(&rows, console.style)))
}

pub(super) async fn run_placement(
    args: &PlacementArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, "") = split(&args.bucket)? else {
        return Err(Failure::usage("a placement applies to a whole bucket; write s3://BUCKET").into());
    };
    let (data, parity) = match &args.code {
        None => (1, args.copies.map(|copies| copies - 1)),
        Some(code) => {
            let parsed = code
                .split_once('+')
                .and_then(|(data, parity)| data.trim().parse::<u8>().ok().zip(parity.trim().parse().ok()));
            let (data, parity) =
                parsed.ok_or_else(|| Failure::usage(format!("--code: {code:?} is not of the form 2+1")))?;
            (data, Some(parity))
        }
    };
    let (name, vaults) = (Some(bucket).filter(|bucket| !bucket.is_empty()), (!args.reset).then_some(&args.vaults));
    let wanted = json!({ "bucket": name, "vaults": vaults, "data": data, "parity": parity, "force": args.force });
    let change = (args.members || args.reset || !args.vaults.is_empty()).then(|| json!({ "placement": wanted }));
    let storage = ask(&Remote::open(&args.remote, environment)?, change).await?;
    let placement = match &storage["buckets"][bucket] {
        Value::Null => format!("{} (the cluster default)", rule(&storage["default"])),
        own => rule(own),
    };
    let mut rows = vec![(args.bucket.clone(), placement)];
    rows.extend(health_rows(&storage["health"], console.style));
    let note = "  Metadata, and objects of up to 128 KiB, are on every member whatever the placement.";
    Ok(Report::done(storage, format!("{}\n{}", table(&rows, console.style), console.style.dim(note))))
}

async fn ask(remote: &Remote, change: Option<Value>) -> Result<Value, Failure> {
    let response = match change {
        Some(change) => remote.client.change_storage(&change).await,
        None => remote.client.storage().await,
    };
    response.map_err(|error| remote.failure(&error))
}

fn rule(rule: &Value) -> String {
    let vaults = items(&rule["vaults"]).iter().map(text).collect::<Vec<_>>().join(", ");
    match (number(&rule["data"]), number(&rule["parity"])) {
        _ if vaults.is_empty() => "the disks of the members".to_owned(),
        (1, parity) => format!("{} in {vaults}", counted(parity + 1, "copy", "copies")),
        (data, parity) => format!("code {data}+{parity} over {vaults}"),
    }
}

fn objects(report: &Value, style: Style) -> String {
    let kinds = [
        ("lost", "lost"),
        ("unavailable", "unavailable"),
        ("under_replicated", "under-replicated"),
        ("moving", "moving"),
    ];
    let found = kinds.iter().filter(|(field, _)| number(&report[field]) > 0);
    let found: Vec<String> = found.map(|(field, label)| format!("{} {label}", report[field])).collect();
    if found.is_empty() { style.good("none under-replicated or lost") } else { style.bad(&found.join(", ")) }
}

fn age(unix_ms: u64) -> String {
    let seconds =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().saturating_sub(unix_ms / 1000);
    match seconds {
        0..120 => format!("{seconds} s ago"),
        120..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

/// Members, objects, scrub and vaults; nothing for a node of an older build.
fn health_rows(health: &Value, style: Style) -> Vec<(String, String)> {
    if health.is_null() {
        return Vec::new();
    }
    let (reachable, absent, report) =
        (number(&health["reachable"]), items(&health["unreachable"]).len() as u64, &health["repair"]);
    let tolerated = counted(number(&health["failures_tolerated"]), "more failure", "more failures");
    let members = format!("{reachable} of {} reachable, {tolerated} tolerated", reachable + absent);
    let mut state = match number(&report["checked_ms"]) {
        0 => "not checked yet".to_owned(),
        at => format!("{} (checked {})", objects(report, style), age(at)),
    };
    if let Some(percent) = report["running_percent"].as_u64() {
        state.push_str(&format!("; a repair pass is at {percent} %"));
    } else if !report.is_null() && health["repair_is_current"] != true {
        state.push_str("; the newest placement is not applied yet");
    }
    let scrub = health["scrubbed_ms"]
        .as_u64()
        .map_or("none completed yet".to_owned(), |at| format!("every copy read since {}", age(at)));
    let mut rows = vec![
        ("members".to_owned(), if absent == 0 { members } else { style.bad(&members) }),
        ("objects".to_owned(), state),
        ("scrub".to_owned(), scrub),
    ];
    for vault in items(&health["vaults"]) {
        let stored = vault["stored_bytes"].as_u64().map(|len| format!(", {}", bytes(len))).unwrap_or_default();
        let trouble = if vault["trouble"].is_string() {
            style.bad(&format!(", failing: {}", text(&vault["trouble"])))
        } else {
            String::new()
        };
        let (url, region, state) = (text(&vault["url"]), text(&vault["region"]), text(&vault["state"]));
        rows.push((format!("vault {}", text(&vault["name"])), format!("{url} in {region}, {state}{stored}{trouble}")));
    }
    rows
}

fn table(rows: &[(String, String)], style: Style) -> String {
    columns(style, &rows.iter().map(|(name, value)| (name.as_str(), value.clone())).collect::<Vec<_>>())
}

/// The health lines of `status` and `cluster nodes`.
pub(super) fn describe_health(health: &Value, style: Style) -> String {
    if health.is_null() { String::new() } else { format!("\n{}", table(&health_rows(health, style), style)) }
}
