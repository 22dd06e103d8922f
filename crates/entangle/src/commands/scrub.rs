//! `entangle scrub`

mod copies;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::storage::{AffectedObject, Condition, Scrub, ScrubOrigin, ScrubScope};
use client::Parsed;

use self::copies::{Copies, Searched};
use super::every_group;
use super::retention::describe_gaps;
use super::storage::objects;
use crate::bucket_path;
use crate::cli::ScrubArgs;
use crate::console::{Console, Report, Style, bytes, columns, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(300);
/// The losses that one scrub names. Copies are searched only for those.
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
    let copies = Box::pin(Copies::open(args, console, environment)).await?;
    let check = async |remote: &Remote| {
        // Only the member that runs the scrub knows its progress and its result.
        let resumed = if args.resume { resume(remote, scope.as_ref()).await? } else { None };
        if let Some((remote, running)) = resumed {
            let scrub = follow(&remote, running, console).await?;
            return Box::pin(repair(&remote, args, (scope.as_ref(), Some(scrub)), &copies, console)).await;
        }
        let remote = remote.at_one_member().await?;
        let waiting = if args.accept_loss { targets_behind(&remote).await? } else { Vec::new() };
        let mut report = Box::pin(repair(&remote, args, (scope.as_ref(), None), &copies, console)).await?;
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

/// Scrubs, supplies what other places have of the losses, and only then accepts the rest. `resumed` takes the place of the first scrub.
async fn repair(
    remote: &Remote,
    args: &ScrubArgs,
    (scope, resumed): (Option<&ScrubScope>, Option<Parsed<Scrub>>),
    copies: &Copies<'_>,
    console: Console,
) -> Result<Report, Failure> {
    let run = async || follow(remote, remote.request(|api| api.start_scrub(scope)).await?, console).await;
    let mut scrub = match resumed {
        Some(scrub) => scrub,
        None => run().await?,
    };
    let (mut total, mut before) = (Searched::default(), None);
    // A scrub names a limited number of losses, so a large one takes several rounds.
    while (exit_of(&scrub) != Exit::Done || !scrub.objects.is_empty()) && before.as_ref() != Some(&losses(&scrub)) {
        before = Some(losses(&scrub));
        let buckets: BTreeSet<_> = scrub.objects.iter().map(|object| &object.bucket).collect();
        let buckets: Vec<String> = buckets.into_iter().filter(|bucket| !bucket.is_empty()).cloned().collect();
        let round = copies.supply(remote, &buckets).await.map_err(|error| Failure::failed(format!("{error:#}")))?;
        if round.from_backups + round.from_groups > 0 {
            scrub = run().await?;
        }
        total.from_backups += round.from_backups;
        total.from_groups += round.from_groups;
        (total.failed, total.offering) = (round.failed, round.offering);
    }
    if args.accept_loss {
        if searches_backups(args) && scrub.objects.len() >= NAMED_MAX {
            return Err(Failure::new(
                Exit::Unverified,
                "no loss was accepted: 10,000 or more remain, and the backups were searched only for the first 10,000. \
                 Repair or delete the lost objects and try again, or run `entangle scrub --accept-loss` without --from",
            ));
        }
        let has_lost_bodies = scrub.report.lost > 0 && scrub.objects.iter().any(|object| !object.bucket.is_empty());
        if has_lost_bodies && !total.failed.is_empty() {
            let failed = total.failed.join("; ");
            return Err(Failure::new(
                Exit::Unavailable,
                format!(
                    "no loss was accepted, because these were not searched: {failed}. Try again when they respond, \
                     remove a group that is gone with `entangle group remove --lost`, or leave out --from if a repository is gone"
                ),
            ));
        }
        scrub = follow(remote, remote.request(|api| api.accept_ledger_loss()).await?, console).await?;
    }
    let mut report = report(remote, args, scrub, &total, console).await;
    let took = |copies: u64, place: &str| format!("Took {} from {place}.\n", counted(copies, "copy", "copies"));
    if total.from_groups > 0 {
        report.text.insert_str(0, &took(total.from_groups, "other groups"));
        report.json["from_groups"] = total.from_groups.into();
    }
    if searches_backups(args) && before.is_some() {
        report.text.insert_str(0, &took(total.from_backups, "the backups"));
        report.json["from_backups"] = total.from_backups.into();
    }
    Ok(report)
}

/// The keys of what remains lost or unavailable.
fn losses(scrub: &Scrub) -> Vec<String> {
    let mut keys: Vec<_> = scrub.objects.iter().map(|object| object.key.clone()).collect();
    keys.sort();
    keys
}

/// Waits for the end of a running scrub.
async fn follow(remote: &Remote, mut scrub: Parsed<Scrub>, console: Console) -> Result<Parsed<Scrub>, Failure> {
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
    Ok(scrub)
}

fn searches_backups(args: &ScrubArgs) -> bool {
    args.from.is_some() || args.repository.kit.is_some()
}

fn exit_of(scrub: &Scrub) -> Exit {
    let report = &scrub.report;
    match (report.lost, report.unavailable + report.under_replicated + report.restoring.unwrap_or(0)) {
        (0, 0) if scrub.problems.is_empty() => Exit::Done,
        (0, _) => Exit::Unavailable,
        _ => Exit::Unverified,
    }
}

/// Advises no deletion while a place that may have a copy could not be searched.
async fn report(
    remote: &Remote,
    args: &ScrubArgs,
    scrub: Parsed<Scrub>,
    searched: &Searched,
    console: Console,
) -> Report {
    let (exit, hidden) = (exit_of(&scrub), hidden_copies(remote, &scrub).await);
    let unsearched = if scrub.objects.is_empty() { &[][..] } else { &searched.failed[..] };
    let mut text =
        describe_scrub(&scrub, hidden.as_ref().ok(), console.style) + &advice(&scrub, searches_backups(args));
    text.extend(unsearched.iter().map(|place| format!("\nNot searched for copies: {}.", escaped(place))));
    if !searched.offering.is_empty() {
        text += &format!(
            "\nThese groups may have good bytes, as in a spare copy: {}. Delete nothing yet: fetch them by adding --from, or \
             --accept-loss, which also accepts every loss that remains. The bytes pass through this machine.",
            escaped(&searched.offering.join(", "))
        );
    }
    text += &match &hidden {
        Ok(_) if !unsearched.is_empty() => "\nDelete nothing yet: correct this, and run the scrub again.".to_owned(),
        Ok(_) if !searched.offering.is_empty() => String::new(),
        Ok(hidden) => advice_for_lost_objects(&scrub, hidden),
        Err(failure) => format!("\nDelete nothing yet: another group may serve these objects ({}).", failure.sentence),
    };
    let mut json = scrub.into_json();
    if let Some(resumed) = Parsed::<ScrubOrigin>::from_json(json.clone()).ok().and_then(|origin| origin.resumed) {
        let (percent, began) = (resumed.percent, crate::when::ago(resumed.began_ms));
        text.insert_str(
            0,
            &format!("Resumed at {percent} % a scrub that began {began}. The figures cover the rest.\n"),
        );
    }
    if !unsearched.is_empty() {
        json["not_searched"] = serde_json::json!(unsearched);
    }
    if !searched.offering.is_empty() {
        json["groups_with_copies"] = serde_json::json!(searched.offering);
    }
    Report { exit, json, text }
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
            "\nA backup may have good copies: `entangle scrub --from URL --key-file FILE`, or with `--kit FILE`.",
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
    if scrub.report.lost == 0 && lost_objects(scrub).next().is_some() {
        return "\nThe loss of these versions was accepted, so they are not counted. Delete them once nothing retains them.".to_owned();
    }
    let mut text = String::new();
    for command in hidden.values().collect::<BTreeSet<_>>() {
        text += &format!(
            "\nDo not delete the objects of a hidden copy through S3. To give up the copy: `{command}`. \
             To keep the rest of it: `entangle scrub --accept-loss`."
        );
    }
    if served().any(|object| object.upload) {
        text += "\nTo give up a lost upload: `aws s3api abort-multipart-upload --bucket BUCKET --key KEY --upload-id UPLOAD`.";
    }
    if served().any(|object| !object.upload) {
        text += "\nTo give up a lost object: `aws s3api delete-object --bucket BUCKET --key KEY --version-id VERSION`. \
                 Object Lock still applies.\nIf the version stays in this list, the bucket's history holds it. Delete the \
                 snapshots that have it with `entangle snapshot delete s3://BUCKET NAME`, and discard a window with \
                 `entangle snapshot window s3://BUCKET --off --now`.\nTo keep that history, or if a legal hold or a retention \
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
