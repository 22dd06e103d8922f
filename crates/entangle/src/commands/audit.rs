//! `entangle ledger log`

use api::audit::{LogEntry, LogOutcome, LogQuery};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::LedgerLogArgs;
use crate::console::{Report, escaped};
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

/// The entries of a page as the node sent them, for `--json`.
#[derive(Deserialize)]
struct Printed {
    entries: Vec<Value>,
}

pub(super) async fn run(args: &LedgerLogArgs, environment: &Environment) -> anyhow::Result<Report> {
    let path = args.bucket.as_deref().map(|path| path.trim_start_matches("s3://"));
    let (bucket, prefix) = path.map(|path| path.split_once('/').unwrap_or((path, ""))).unzip();
    let mut query = LogQuery {
        bucket: bucket.map(str::to_owned),
        prefix: prefix.map(str::to_owned),
        principal: args.principal.clone(),
        since_ms: args.since.as_deref().map(|text| when::past("since", text)).transpose()?,
        until_ms: args.until.as_deref().map(|text| when::past("until", text)).transpose()?,
        ..LogQuery::default()
    };
    let remote = Remote::open(&args.remote, environment)?;
    let (limit, mut next) = (args.limit as usize, Some(args.from));
    let (mut report, mut entries) = (String::new(), Vec::new());
    while let Some(from) = next.filter(|_| entries.len() < limit) {
        (query.from, query.limit) = (from, Some((limit - entries.len()) as u64));
        let page = remote.request(|api| api.log(&query)).await?;
        next = page.next;
        report.extend(page.entries.iter().map(line));
        entries.extend(serde_json::from_value::<Printed>(page.into_json())?.entries);
    }
    match next {
        Some(next) => report += &format!("There may be more; continue with --from {next}."),
        None if entries.is_empty() => report += "No entry matches.",
        None => {}
    }
    Ok(Report::done(json!({ "entries": entries, "next": next }), report))
}

fn line(entry: &LogEntry) -> String {
    let (bucket, key) = (escaped(&entry.bucket), escaped(&entry.key));
    let target = if bucket.is_empty() { key } else { format!("s3://{bucket}/{key}") };
    let principal = if entry.principal.is_empty() { "the cluster".to_owned() } else { escaped(&entry.principal) };
    let outcome = if entry.outcome == LogOutcome::Applied { String::new() } else { format!("  ({})", entry.outcome) };
    let kind = format!("{}{}", if entry.import.is_some() { "import " } else { "" }, escaped(&entry.kind));
    format!("{}  {kind:<16}  {target}  by {principal}{outcome}\n", when::format(entry.time_ms))
}
