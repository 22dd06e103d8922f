//! `entangle ledger log`

use http::Method;
use serde_json::{Value, json};

use super::rights::{items, text};
use crate::cli::LedgerLogArgs;
use crate::console::Report;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

pub(super) async fn run(args: &LedgerLogArgs, environment: &Environment) -> anyhow::Result<Report> {
    let mut filter: Vec<(&str, String)> =
        args.principal.iter().map(|principal| ("principal", principal.clone())).collect();
    if let Some(path) = args.bucket.as_deref().map(|path| path.trim_start_matches("s3://")) {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        filter.extend([("bucket", bucket.to_owned()), ("prefix", prefix.to_owned())]);
    }
    for (flag, parameter, value) in [("since", "since_ms", &args.since), ("until", "until_ms", &args.until)] {
        if let Some(value) = value {
            filter.push((parameter, when::past(flag, value)?.to_string()));
        }
    }
    let remote = Remote::open(&args.remote, environment)?;
    let (limit, mut entries, mut next) = (args.limit as usize, Vec::new(), Some(args.from));
    while let Some(from) = next.filter(|_| entries.len() < limit) {
        let query =
            [&filter[..], &[("from", from.to_string()), ("limit", (limit - entries.len()).to_string())]].concat();
        let page = remote.client.call_native(Method::GET, "log", &query, None).await;
        let page = page.map_err(|error| remote.failure(&error))?;
        entries.extend_from_slice(items(&page["entries"]));
        next = page["next"].as_u64();
    }
    let mut report: String = entries.iter().map(line).collect();
    match next {
        Some(next) => report += &format!("There may be more; continue with --from {next}."),
        None if entries.is_empty() => report += "No entry matches.",
        None => {}
    }
    Ok(Report::done(json!({ "entries": entries, "next": next }), report))
}

fn line(entry: &Value) -> String {
    let (bucket, key) = (text(&entry["bucket"]), text(&entry["key"]));
    let target = if bucket.is_empty() { key } else { format!("s3://{bucket}/{key}") };
    let principal =
        Some(text(&entry["principal"])).filter(|name| !name.is_empty()).unwrap_or_else(|| "the cluster".to_owned());
    let outcome =
        if entry["outcome"] == "applied" { String::new() } else { format!("  ({})", text(&entry["outcome"])) };
    let time = when::format(entry["time_ms"].as_u64().unwrap_or_default());
    format!("{time}  {:<16}  {target}  by {principal}{outcome}\n", text(&entry["kind"]))
}
