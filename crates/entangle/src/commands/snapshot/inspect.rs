//! `entangle snapshot list` and `diff`

use api::snapshots::{DiffRequest, Difference, History, Snapshot};
use serde_json::json;

use super::{interval, parse_point, resumption};
use crate::bucket_path::bucket_and_prefix;
use crate::cli::snapshot::{BucketArgs, DiffArgs};
use crate::console::{Align, Console, Report, bytes, columns, count, counted, escaped, table};
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

pub(super) async fn list(args: &BucketArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let history = Remote::open(&args.remote, environment)?.request(|api| api.history(&args.bucket)).await?;
    let total = counted(history.snapshots.len() as u64, "snapshot", "snapshots");
    let mut text = format!("s3://{}: {total}\n{}", args.bucket, columns(console.style, &settings(&history)));
    if !history.snapshots.is_empty() {
        let rows = history.snapshots.iter().map(row).collect();
        text.push('\n');
        text.push_str(&table(console.style, Align::Left, ["name", "time", "origin", "protection", "alias"], rows));
    }
    Ok(Report::done(history.into_json(), text))
}

pub(super) async fn diff(args: &DiffArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, prefix) = bucket_and_prefix(&args.objects)?;
    let (from, to) = (parse_point(&args.from)?, args.to.as_deref().map(parse_point).transpose()?);
    let mut request = DiffRequest { from, to, prefix: prefix.to_owned(), after: args.after.clone() };
    let remote = Remote::open(&args.remote, environment)?;
    let (mut differences, limit) = (Vec::new(), args.limit as usize);
    // One more than the limit shows that the output is incomplete.
    while differences.len() <= limit {
        let page = remote.request(|api| api.diff(bucket, &request)).await?.into_inner();
        differences.extend(page.differences);
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
    }
    let next = (differences.len() > limit).then(|| differences[limit - 1].key.clone());
    differences.truncate(limit);
    let added = differences.iter().filter(|difference| difference.from.is_none()).count();
    let deleted = differences.iter().filter(|difference| difference.to.is_none()).count();
    let changed = differences.len().saturating_sub(added + deleted);
    let mut text: String = differences.iter().map(|difference| line(difference, console)).collect();
    let [added_text, changed_text, deleted_text] = [added, changed, deleted].map(|number| count(number as u64));
    text.push_str(&format!("{added_text} added, {changed_text} changed, {deleted_text} deleted"));
    if next.is_some() {
        text.push_str("; more keys differ: raise --limit, or pass the last key to --after");
    }
    let json = json!({
        "bucket": bucket, "added": added, "changed": changed, "deleted": deleted, "differences": differences, "next": next,
    });
    Ok(Report::done(json, text))
}

fn settings(history: &History) -> Vec<(&'static str, String)> {
    let mut rows = vec![("retained", history.retained_bytes.map_or_else(|| "(counting)".to_owned(), bytes))];
    let paused = resumption(history).map(|from| format!("; records {}", from.to_lowercase())).unwrap_or_default();
    if let Some(window) = history.window {
        let (keep, oldest) = (when::period(window.keep_s), when::format_exact(window.oldest_ms));
        let is_fork = history.base.as_ref().is_some_and(|base| base.source != history.bucket);
        let readable = if is_fork { "nothing is readable yet".to_owned() } else { format!("readable from {oldest}") };
        rows.push(("window", format!("{keep}, {readable}{paused}")));
    }
    if let Some(former) = history.former_window {
        let until = when::format(former.until_ms);
        rows.push((
            "former window",
            format!("{}, can be set again without loss until {until}", when::period(former.keep_s)),
        ));
    }
    if let Some(schedule) = history.schedule {
        rows.push(("schedule", format!("every {}, keeping {}{paused}", interval(schedule.every_s), schedule.keep)));
    }
    if let Some(base) = &history.base {
        let (source, snapshot) = (escaped(&base.source), escaped(&base.snapshot));
        rows.push(match (base.source == history.bucket, base.settling) {
            (true, _) => ("rollback", format!("to {snapshot}; in effect, and being completed in the background")),
            (false, true) => ("fork of", format!("{snapshot} of s3://{source}; being detached")),
            (false, false) => ("fork of", format!("{snapshot} of s3://{source}")),
        });
    }
    for fork in history.forks.iter().flatten() {
        rows.push(("fork", format!("s3://{}, of {}", escaped(&fork.bucket), escaped(&fork.snapshot))));
    }
    rows
}

fn row(snapshot: &Snapshot) -> [String; 5] {
    let retention = snapshot.retain_until_ms.filter(|until_ms| *until_ms > when::now_ms());
    let protection = [
        retention.map(|until_ms| format!("retained until {}", when::format(until_ms))),
        snapshot.seal.as_ref().map(|seal| if seal.proof.is_some() { "attested" } else { "being attested" }.to_owned()),
    ];
    [
        escaped(&snapshot.name),
        when::format(snapshot.time_ms),
        escaped(snapshot.origin.as_str()),
        protection.into_iter().flatten().collect::<Vec<_>>().join(", "),
        escaped(&snapshot.alias),
    ]
}

fn line(Difference { key, from, to }: &Difference, console: Console) -> String {
    let (mark, version) = match (from, to) {
        (None, to) => (console.style.good("+"), to),
        (from, None) => (console.style.bad("-"), from),
        (_, to) => ("~".to_owned(), to),
    };
    let size = version.as_ref().map_or(0, |version| version.size);
    format!("{mark} {:>10}  {}\n", bytes(size), escaped(key))
}
