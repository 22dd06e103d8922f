//! `entangle ledger log`

use std::collections::VecDeque;

use api::audit::{LogEntry, LogOutcome, LogQuery};
use api::ledger::Gap;
use serde::Deserialize;
use serde_json::{Value, json};

use super::retention::describe_gaps;
use crate::cli::LedgerLogArgs;
use crate::console::{Report, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::{GroupName, Remote};
use crate::settings::Environment;
use crate::when;

/// The entries of a page as the node sent them, for `--json`.
#[derive(Deserialize)]
struct Printed {
    entries: Vec<Value>,
    #[serde(default)]
    gaps: Vec<Gap>,
}

/// The matching entries of one group's ledger that are not printed yet.
#[derive(Default)]
struct Found {
    entries: VecDeque<(LogEntry, Value)>,
    /// Where the search stopped.
    next: Option<u64>,
    gaps: Vec<Gap>,
}

impl Found {
    /// The index at which a later command continues.
    fn continuation(&self) -> Option<u64> {
        self.entries.front().map(|(entry, _)| entry.index).or(self.next)
    }
}

pub(super) async fn run(args: &LedgerLogArgs, environment: &Environment) -> anyhow::Result<Report> {
    let path = args.bucket.as_deref().map(|path| path.trim_start_matches("s3://"));
    let (bucket, prefix) = path.map(|path| path.split_once('/').unwrap_or((path, ""))).unzip();
    let query = LogQuery {
        bucket: bucket.map(str::to_owned),
        prefix: prefix.map(str::to_owned),
        principal: args.principal.clone(),
        since_ms: args.since.as_deref().map(|text| when::past("since", text)).transpose()?,
        until_ms: args.until.as_deref().map(|text| when::past("until", text)).transpose()?,
        from: args.from,
        limit: None,
    };
    let (remote, limit) = (Remote::open(&args.remote, environment)?, args.limit as usize);
    let mut groups = remote.ledgers().await?;
    if groups.len() < 2 {
        let Found { entries, next, gaps } = search(&remote, query, limit).await?;
        let mut text: String = entries.iter().map(|(entry, _)| line(entry, "")).collect();
        if !gaps.is_empty() {
            text += &format!("The ledger has lost {}.\n", describe_gaps(&gaps));
        }
        match next {
            Some(next) => text += &format!("There may be more; continue with --from {next}."),
            None if entries.is_empty() => text += "No entry matches.",
            None => {}
        }
        let entries: Vec<Value> = entries.into_iter().map(|(_, json)| json).collect();
        return Ok(Report::done(json!({ "entries": entries, "next": next, "gaps": gaps }), text));
    }
    if args.from > 0 {
        return Err(
            Failure::usage("--from is an index in the ledger of one group; name that group with --group").into()
        );
    }
    // The root's ledger has the changes to the bucket itself.
    if let Some(bucket) = bucket.filter(|bucket| !bucket.is_empty())
        && let Some(mut ledgers) = remote.request(|api| api.bucket_groups(bucket)).await?.into_inner().ledgers
    {
        let mut retired = remote.retired().await?;
        retired.retain(|retired| ledgers.contains(&retired.heir.id));
        ledgers.extend(retired.iter().map(|retired| retired.group.id));
        groups.retain(|group| group.id == types::GroupId::ROOT.0 || ledgers.contains(&group.id));
    }
    let mut results = Vec::new();
    for group in groups {
        let found = search(&remote.for_group(group.id)?, query.clone(), limit).await;
        results.push((group, found));
    }
    Ok(merge(results, limit))
}

async fn search(remote: &Remote, mut query: LogQuery, limit: usize) -> Result<Found, Failure> {
    let mut found = Found { next: Some(query.from), ..Found::default() };
    while let Some(from) = found.next.filter(|_| found.entries.len() < limit) {
        (query.from, query.limit) = (from, Some((limit - found.entries.len()) as u64));
        let page = remote.request(|api| api.log(&query)).await?;
        found.next = page.next;
        let entries = page.entries.clone();
        let printed = serde_json::from_value::<Printed>(page.into_json());
        let printed = printed.map_err(|error| Failure::failed(format!("unexpected response: {error}")))?;
        found.gaps = printed.gaps;
        found.entries.extend(entries.into_iter().zip(printed.entries));
    }
    Ok(found)
}

/// The oldest `limit` entries of several ledgers. A group that could not be searched is named, and fails the command.
fn merge(mut results: Vec<(GroupName, Result<Found, Failure>)>, limit: usize) -> Report {
    let width = results.iter().map(|(group, _)| group.name.len()).max().unwrap_or(0);
    let (mut text, mut entries) = (String::new(), Vec::new());
    while entries.len() < limit {
        let searched = results.iter_mut().filter_map(|(group, found)| Some((&*group, found.as_mut().ok()?)));
        let oldest = searched
            .filter_map(|(group, found)| Some((found.entries.front()?.0.time_ms, group, found)))
            .min_by_key(|(time_ms, ..)| *time_ms);
        let Some((group, (entry, mut json))) =
            oldest.and_then(|(_, group, found)| Some((group, found.entries.pop_front()?)))
        else {
            break;
        };
        text += &line(&entry, &format!("{:<width$}  ", escaped(&group.name)));
        json["group"] = json!(group.id);
        entries.push(json);
    }
    let (mut exit, mut groups, mut first_next) = (Exit::Done, Vec::new(), None);
    for (GroupName { id, name }, found) in results {
        let next = found.as_ref().ok().and_then(Found::continuation);
        first_next = first_next.or(next);
        if let Some(next) = next {
            text += &format!("There may be more; continue with --group {} --from {next}.\n", escaped(&name));
        }
        let gaps = found.as_ref().map(|found| found.gaps.clone()).unwrap_or_default();
        if !gaps.is_empty() {
            text += &format!("The ledger of the group {} has lost {}.\n", escaped(&name), describe_gaps(&gaps));
        }
        let error = found.err().map(|failure| {
            exit = exit.or_worse(failure.exit);
            text += &format!("The entries of the group {} are missing: {}.\n", escaped(&name), failure.sentence);
            failure.sentence
        });
        groups.push(json!({ "id": id, "name": name, "next": next, "error": error, "gaps": gaps }));
    }
    if text.is_empty() {
        text += "No entry matches.";
    }
    // A script that follows `next` must not take a cut list for the whole. Its next call is told to name a group.
    Report { exit, json: json!({ "entries": entries, "next": first_next, "groups": groups }), text }
}

fn line(entry: &LogEntry, group: &str) -> String {
    let (bucket, key) = (escaped(&entry.bucket), escaped(&entry.key));
    let target = if bucket.is_empty() { key } else { format!("s3://{bucket}/{key}") };
    let principal = if entry.principal.is_empty() { "the cluster".to_owned() } else { escaped(&entry.principal) };
    let outcome = if entry.outcome == LogOutcome::Applied { String::new() } else { format!("  ({})", entry.outcome) };
    let point = entry.point.as_deref().map(|point| format!(" at {}", escaped(point))).unwrap_or_default();
    let action = escaped(entry.action.as_ref().unwrap_or(&entry.kind));
    let kind = format!("{}{action}", if entry.import.is_some() { "import " } else { "" });
    format!("{}  {group}{kind:<16}  {target}{point}  by {principal}{outcome}\n", when::timestamp(entry.time_ms))
}
