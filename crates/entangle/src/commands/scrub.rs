//! `entangle scrub`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::storage::{AffectedObject, Condition, Scrub, ScrubScope};
use client::Parsed;
use recovery::repository::{Repository, RepositoryError, supply_spares};

use super::retention::describe_gaps;
use super::storage::objects;
use super::{backup, every_group};
use crate::bucket_path;
use crate::cli::ScrubArgs;
use crate::console::{Console, Report, Style, bytes, columns, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(300);
/// The losses that one scrub names. The backups are searched only for those.
const NAMED_MAX: usize = 10_000;

pub(super) async fn run(args: &ScrubArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let scope = args.objects.as_deref().map(bucket_path::split).transpose()?.filter(|scope| *scope != ("", ""));
    let scope = scope.map(|(bucket, prefix)| ScrubScope { bucket: bucket.to_owned(), prefix: prefix.to_owned() });
    let remote = Remote::open(&args.remote, environment)?;
    let groups = match &scope {
        Some(scope) => remote.groups_of(&scope.bucket).await?,
        None => remote.groups().await?,
    };
    if args.cancel {
        return Ok(every_group::run(&remote, groups, console, async |remote: &Remote| cancel(remote).await).await?);
    }
    if args.from.is_none() && args.repository.key_file.is_some() {
        return Err(Failure::usage("--key-file needs the repository in --from").into());
    }
    let root = args.from.as_deref().map(|url| backup::open(url, &args.repository, false, console)).transpose()?;
    if let Some(root) = &root {
        // A wrong URL or key fails before the scrub.
        root.summary(None).await?;
    }
    let check = async |remote: &Remote| {
        // Only the member that runs the scrub knows its progress and its result.
        let resumed = if args.resume { resume(remote, scope.as_ref()).await? } else { None };
        if let Some((remote, running)) = resumed {
            return Ok(follow(&remote, args, running, console).await?.0);
        }
        let remote = remote.at_one_member().await?;
        let waiting = if args.accept_loss { targets_behind(&remote).await? } else { Vec::new() };
        // A loss is accepted only after the backups were searched.
        let (mut report, mut losses) =
            scrub(&remote, args, scope.as_ref(), args.accept_loss && root.is_none(), console).await?;
        if let Some(root) = root.as_ref().filter(|_| report.exit != Exit::Done || !losses.is_empty()) {
            // A scrub names a limited number of losses, so a large one takes several rounds.
            let (mut sent, mut before) = (0, None);
            while (report.exit != Exit::Done || !losses.is_empty()) && before.as_ref() != Some(&losses) {
                before = Some(losses.clone());
                let more = supply(&remote, args, root, console)
                    .await
                    .map_err(|error| Failure::failed(format!("{error:#}")))?;
                if more > 0 {
                    (report, losses) = scrub(&remote, args, scope.as_ref(), false, console).await?;
                }
                sent += more;
            }
            if args.accept_loss && losses.len() >= NAMED_MAX {
                return Err(Failure::new(
                    Exit::Unverified,
                    "no loss was accepted: 10,000 or more remain, and the backups were searched only for the first 10,000. \
                     Repair or delete the lost objects and try again, or run `entangle scrub --accept-loss` without --from",
                ));
            }
            if args.accept_loss {
                (report, _) = scrub(&remote, args, scope.as_ref(), true, console).await?;
            }
            report.text = format!("Took {} from the backups.\n{}", counted(sent, "copy", "copies"), report.text);
            report.json["from_backups"] = sent.into();
        }
        if args.resume {
            report.text =
                format!("No interrupted scrub was found, so this one started from the beginning.\n{}", report.text);
        }
        if args.accept_loss {
            let gaps = remote.request(|api| api.ledger_storage()).await?.into_inner().gaps;
            if !gaps.is_empty() {
                report.text = format!("The ledger records {} as lost.\n{}", describe_gaps(&gaps), report.text);
            }
            if !waiting.is_empty() {
                report.text += &format!(
                    "\nThese notification targets were behind, and get no events for lost entries: {}.",
                    escaped(&waiting.join(", "))
                );
            }
            report.json["targets_behind"] = serde_json::json!(waiting);
            report.json["gaps"] = serde_json::json!(gaps);
        }
        Ok(report)
    };
    Ok(every_group::run(&remote, groups, console, check).await?)
}

/// Asks every member of a group, because a scrub runs at the member that happened to receive its request.
async fn cancel(remote: &Remote) -> Result<Report, Failure> {
    let (mut cancelled, mut failed, mut reasons) = (Vec::new(), Vec::new(), String::new());
    for member in remote.request(|api| api.status()).await?.into_inner().members {
        match remote.at_replica(member).request(|api| api.cancel_scrub()).await {
            Ok(response) => cancelled.extend(response.cancelled.then_some(member)),
            Err(failure) => {
                failed.push(member);
                reasons += &format!("\nNode {member} may still run a scrub: {}", failure.sentence);
            }
        }
    }
    let text = format!("Cancelled {}.{reasons}", counted(cancelled.len() as u64, "scrub", "scrubs"));
    let exit = if failed.is_empty() { Exit::Done } else { Exit::Unavailable };
    Ok(Report { exit, json: serde_json::json!({ "cancelled": cancelled, "failed": failed }), text })
}

/// Asks every member in turn, because only the member that ran a scrub has its position.
async fn resume(remote: &Remote, scope: Option<&ScrubScope>) -> Result<Option<(Remote, Parsed<Scrub>)>, Failure> {
    for member in remote.request(|api| api.status()).await?.into_inner().members {
        let remote = remote.at_replica(member);
        // Whatever the reason of a failure is, a scrub from the beginning misses nothing.
        if let Ok(running) = remote.request(|api| api.resume_scrub(scope)).await {
            return Ok(Some((remote, running)));
        }
    }
    Ok(None)
}

/// The notification targets that may not have received the events of entries that are about to be given up.
async fn targets_behind(remote: &Remote) -> Result<Vec<String>, Failure> {
    let targets = remote.request(|api| api.targets()).await?.into_inner().targets;
    Ok(targets
        .into_iter()
        .filter(|target| target.lag_ms > 0 || target.trouble.is_some())
        .map(|target| target.name)
        .collect())
}

/// Sends the member what it lacks, from the repository of its group.
async fn supply(remote: &Remote, args: &ScrubArgs, root: &Repository, console: Console) -> anyhow::Result<u64> {
    let (status, newest) = (remote.request(|api| api.status()).await?, root.summary(None).await?);
    let mut repository = root.clone();
    if let Some(url) = args.from.as_deref().filter(|_| newest.group != status.group) {
        let record = newest.other_groups.iter().find(|group| group.id == status.group);
        let record = record.ok_or_else(|| RepositoryError::NoGroup(status.group.to_string()))?;
        repository = backup::open_group(url, record, (&args.repository, &args.groups), false, console)?.1;
    }
    Ok(supply_spares(&repository, remote, backup::spool()?).await?)
}

/// Also returns the keys of what remains lost or unavailable.
async fn scrub(
    remote: &Remote,
    args: &ScrubArgs,
    scope: Option<&ScrubScope>,
    accepts_loss: bool,
    console: Console,
) -> Result<(Report, Vec<String>), Failure> {
    let started = if accepts_loss {
        remote.request(|api| api.accept_ledger_loss()).await?
    } else {
        remote.request(|api| api.start_scrub(scope)).await?
    };
    follow(remote, args, started, console).await
}

/// Waits for the end of a running scrub.
async fn follow(
    remote: &Remote,
    args: &ScrubArgs,
    mut scrub: Parsed<Scrub>,
    console: Console,
) -> Result<(Report, Vec<String>), Failure> {
    let (began_ms, mut progress) = (scrub.began_ms, Progress::new(&console));
    while !scrub.done {
        let (percent, len) = (scrub.report.running_percent.unwrap_or(0), bytes(scrub.report.bytes));
        progress.say(format!("scrubbing: {percent} %, {len} checked, {} repaired", scrub.report.repaired));
        tokio::time::sleep(POLL_EVERY).await;
        scrub = remote.request(|api| api.scrub()).await?;
        if scrub.began_ms != began_ms {
            return Err(Failure::new(Exit::Unavailable, "another scrub replaced the result; run this one again"));
        }
    }
    drop(progress);
    if let Some(error) = &scrub.error {
        return Err(Failure::new(Exit::Unavailable, format!("the scrub did not finish: {}", escaped(error))));
    }
    let mut losses: Vec<_> = scrub.objects.iter().map(|object| object.key.clone()).collect();
    losses.sort();
    let report = &scrub.report;
    let exit = match (report.lost, report.unavailable + report.under_replicated + report.restoring.unwrap_or(0)) {
        (0, 0) if scrub.problems.is_empty() => Exit::Done,
        (0, _) => Exit::Unavailable,
        _ => Exit::Unverified,
    };
    let hidden = hidden_copies(remote, &scrub).await;
    let mut text = describe_scrub(&scrub, hidden.as_ref().ok(), console.style) + &advice(&scrub, args.from.is_some());
    text += &match &hidden {
        Ok(hidden) => advice_for_lost_objects(&scrub, hidden),
        Err(failure) => format!("\nDelete nothing yet: another group may serve these objects ({}).", failure.sentence),
    };
    Ok((Report { exit, json: scrub.into_json(), text }, losses))
}

/// The next steps, from the one that loses nothing to those that give data up.
fn advice(scrub: &Scrub, has_tried_backups: bool) -> String {
    let steps = [
        (
            !scrub.problems.is_empty() || scrub.report.under_replicated > 0,
            "\nNot everything was checked and repaired. Correct the problems above, and run `entangle scrub` again.",
        ),
        (
            !scrub.objects.is_empty() && !has_tried_backups,
            "\nA backup may have good copies: `entangle scrub --from URL --key-file FILE`.",
        ),
        (
            scrub.objects.iter().any(is_ledger_loss),
            "\nTo give up ledger entries that no backup has: `entangle scrub --accept-loss`.",
        ),
    ];
    steps.into_iter().filter_map(|(applies, step)| applies.then_some(step)).collect()
}

/// The response marks these only by their names. An entry is `unavailable` in a cluster even if every member has lost it.
fn is_ledger_loss(object: &AffectedObject) -> bool {
    let is_lost_segment = object.key.starts_with("ledger entries ") && object.condition == Condition::Lost;
    object.bucket.is_empty() && (is_lost_segment || object.key.starts_with("ledger entry "))
}

/// For each lost key that the scrubbed group has only in a copy that no client sees, the command that deletes that copy.
type HiddenCopies = BTreeMap<(String, String), String>;

/// Deleting an object that is lost only in a spare copy or an orphan would delete the intact one in another group.
async fn hidden_copies(remote: &Remote, scrub: &Scrub) -> Result<HiddenCopies, Failure> {
    let buckets: BTreeSet<&String> = lost_objects(scrub).map(|object| &object.bucket).collect();
    let mut hidden = HiddenCopies::new();
    if buckets.is_empty() {
        return Ok(hidden);
    }
    let own = remote.request(|api| api.status()).await?.group;
    for bucket in buckets {
        let holders = remote.request(|api| api.bucket_groups(bucket)).await?.into_inner().groups;
        for object in lost_objects(scrub).filter(|object| object.bucket == *bucket) {
            let mut is_served = holders.iter().any(|group| group.id == own);
            if is_served && holders.len() > 1 {
                // After a split, a group serves some keys and keeps a spare copy of the others.
                let owner = remote.request(|api| api.group_of_key(bucket, &object.key)).await?;
                is_served = owner.groups.iter().any(|group| group.id == own);
            }
            if !is_served {
                hidden.insert(path_of(object), format!("entangle group purge {own} {}", escaped(bucket)));
            }
        }
    }
    Ok(hidden)
}

fn path_of(object: &AffectedObject) -> (String, String) {
    (object.bucket.clone(), object.key.clone())
}

fn lost_objects(scrub: &Scrub) -> impl Iterator<Item = &AffectedObject> {
    scrub.objects.iter().filter(|object| !object.bucket.is_empty() && object.condition == Condition::Lost)
}

fn advice_for_lost_objects(scrub: &Scrub, hidden: &HiddenCopies) -> String {
    let served = || lost_objects(scrub).filter(|object| !hidden.contains_key(&path_of(object)));
    if scrub.report.lost == 0 && served().next().is_some() {
        return "\nThe loss of these locked versions was accepted, so they are not counted. Delete them once their locks end.".to_owned();
    }
    let mut text = String::new();
    for command in hidden.values().collect::<BTreeSet<_>>() {
        text += &format!("\nDo not delete the objects of a hidden copy through S3. To give up the copy: `{command}`.");
    }
    if served().any(|object| object.upload) {
        text += "\nTo give up a lost upload: `aws s3api abort-multipart-upload --bucket BUCKET --key KEY --upload-id UPLOAD`.";
    }
    if served().any(|object| !object.upload) {
        text += "\nTo give up a lost object: `aws s3api delete-object --bucket BUCKET --key KEY --version-id VERSION`. \
                 Object Lock still applies.\nIf the version stays in this list, the bucket's history holds it. Delete the \
                 snapshots that have it with `entangle snapshot delete s3://BUCKET NAME`, and discard a window with \
                 `entangle snapshot window s3://BUCKET --off --now`.\nIf a legal hold or a retention in compliance mode \
                 keeps the version, record its loss with `entangle scrub --accept-loss`.";
    }
    text
}

fn describe_scrub(scrub: &Scrub, hidden: Option<&HiddenCopies>, style: Style) -> String {
    let report = &scrub.report;
    let mut lines = vec![format!(
        "Checked {} ({}): {} damaged, {} written.",
        counted(report.bodies, "large body", "large bodies"),
        bytes(report.bytes),
        counted(report.damaged, "copy", "copies"),
        report.repaired
    )];
    if let Some(resumed) = scrub.resumed {
        let (percent, began) = (resumed.percent, super::storage::age(resumed.began_ms));
        lines.insert(0, format!("Resumed at {percent} % a scrub that began {began}. The figures cover the rest."));
    }
    lines.extend(scrub.metadata.iter().map(|checked| {
        let (members, len) = (counted(checked.members.into(), "member", "members"), bytes(checked.bytes));
        format!(
            "Checked the state, small objects, ledger and journals of {members} ({len}): {} damaged, {} repaired.",
            checked.damaged, checked.repaired
        )
    }));
    lines.extend(scrub.problems.iter().map(|problem| format!("  {}", escaped(problem))));
    for object in &scrub.objects {
        let kind = if object.upload { "upload" } else { "version" };
        let name = match object.bucket.as_str() {
            "" => object.key.clone(),
            bucket if hidden.is_some_and(|hidden| hidden.contains_key(&path_of(object))) => {
                format!("{} in a hidden copy of {bucket}", object.key)
            }
            bucket => format!("s3://{bucket}/{} ({kind} {})", object.key, object.version),
        };
        lines.push(format!("  {} {}", style.bad(&object.condition.to_string()), escaped(&name)));
    }
    if report.restoring > Some(0) {
        lines.push("What is still only in the repository of the restore was not checked.".to_owned());
    }
    let has_others = scrub.objects.iter().any(|object| object.bucket.is_empty());
    let subject = if has_others { "Objects and metadata" } else { "Objects" };
    lines.push(format!("{subject}: {}.", objects(report, style)));
    lines
        .extend(scrub.health.iter().map(|health| format!("\n{}", columns(style, &super::health::rows(health, style)))));
    lines.join("\n")
}
