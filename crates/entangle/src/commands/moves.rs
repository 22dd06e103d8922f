//! `entangle bucket move`, `bucket split`, `group drain` and `group adopt`, and the moves in `group list` and `status`.

use std::time::{Duration, Instant};

use api::groups::GroupName;
use api::moves::{Drain, Move, MoveState, MoveTerms, MovesOverview, NewMove, PlannedMove};
use serde_json::json;

use super::polling::SILENCE_MAX;
use crate::bucket_path;
use crate::cli::{BucketMoveArgs, BucketSplitArgs, GroupAdoptArgs, GroupDrainArgs, MoveArgs};
use crate::console::{Align, Console, Report, Style, bytes, count, counted, escaped, table};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::signals::Shutdown;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `entangle status` waits for the root, which in turn waits for the other groups.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const WEAKER: &str = "A bucket in several groups has weaker guarantees:
  a listing is no longer one instant: each group's keys are read at their own time
  a transaction is refused if its keys are in different groups
  it has no snapshots, history window, rollbacks or forks
  its quota can be exceeded by a few seconds of writes
  its events and watches are in order only for each key";
const CONTINUES: &str = "`entangle group list` shows the progress.";

pub(super) async fn run(
    args: &BucketMoveArgs,
    split: Option<&BucketSplitArgs>,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, common) = (bucket_path::checked_name(&args.bucket)?, &args.common);
    crate::remote::refuse_group(&common.remote)?;
    let remote = Remote::open(&common.remote, environment)?;
    let Some(location) = args.location.clone() else { return cancel(&remote, bucket, common, console).await };
    let shards = split.map(|split| split.shards.unwrap_or(0));
    let mut request = NewMove { location, shards, terms: terms(common), dry_run: true };
    let preview = remote.request(|api| api.move_bucket_checked(bucket, &request, common.force)).await?;
    warn(preview.warnings.as_deref(), console);
    let is_weakened = preview.plan.from.len() == 1 && preview.plan.to.len() > 1;
    if common.dry_run {
        let weaker = if is_weakened { format!("\n{WEAKER}") } else { String::new() };
        let text =
            format!("{}{weaker}\nNothing was changed.", describe_plan(&preview.plan, size_of(&remote, bucket).await));
        return Ok(Report::done(preview.into_json(), text));
    }
    if is_weakened {
        console.remark(WEAKER);
        if !split.is_some_and(|split| split.yes) && !console.confirm(&format!("Split {}?", escaped(bucket))) {
            let shown = if console.json { format!(". {WEAKER}") } else { String::new() };
            return Err(Failure::usage(format!("nothing was changed; confirm with --yes{shown}")).into());
        }
    }
    request.dry_run = false;
    let begun = remote.request(|api| api.move_bucket_checked(bucket, &request, common.force)).await?;
    let plan = begun.plan.clone();
    if common.no_wait {
        let text = format!("{}\nThe move has begun. {CONTINUES}", describe_plan(&plan, size_of(&remote, bucket).await));
        return Ok(Report::done(begun.into_json(), text));
    }
    wait(&remote, &[bucket.to_owned()], &plan.to, console).await?;
    let found = remote.request(|api| api.bucket_groups(bucket)).await?;
    if found.groups != plan.to {
        if !remote.client.has_bucket(bucket).await.map_err(|error| remote.failure(&error))? {
            return Err(Failure::failed(format!("the bucket {bucket} was deleted during the move")).into());
        }
        return Err(Failure::failed(format!("the move was cancelled; {bucket} is in {}", names(&found.groups))).into());
    }
    let text =
        format!("s3://{} is in the location {}, in {}.", escaped(bucket), escaped(&plan.location), names(&plan.to));
    Ok(Report::done(begun.into_json(), text))
}

pub(super) async fn drain(
    args: &GroupDrainArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    crate::remote::refuse_group(&args.common.remote)?;
    let (remote, name) = (Remote::open(&args.common.remote, environment)?, escaped(&args.name));
    let group = remote.group_named(&args.name).await?.id;
    let has_group = |groups: &[GroupName]| groups.iter().any(|known| known.id == group);
    if args.common.cancel {
        remote.request(|api| api.cancel_drain(&args.name)).await?;
        for leaving in &remote.request(|api| api.moves()).await?.moves {
            if has_group(&leaving.from) && !has_group(&leaving.to) {
                remote.request(|api| api.cancel_move(&leaving.bucket)).await?;
            }
        }
        let text = format!("The group {name} gets new buckets again, and keeps those that it still has.");
        return Ok(Report::done(json!({ "group": args.name }), text));
    }
    let request = Drain { location: args.location.clone(), terms: terms(&args.common), dry_run: args.common.dry_run };
    let draining = remote.request(|api| api.drain_group_checked(&args.name, &request, args.common.force)).await?;
    warn(draining.warnings.as_deref(), console);
    let buckets = counted(draining.plan.buckets.len() as u64, "bucket", "buckets");
    let text = if args.common.dry_run {
        let listed: String = match &draining.moves {
            Some(moves) => moves.iter().map(|plan| format!("\n  {}", describe_plan(plan, None))).collect(),
            None => draining.plan.buckets.iter().map(|bucket| format!("\n  {}", escaped(bucket))).collect(),
        };
        format!("{buckets} would leave the group {name}.{listed}\nNothing was changed.")
    } else if args.common.no_wait {
        format!("The group {name} gets no new buckets, and has begun to move {buckets}. {CONTINUES}")
    } else {
        wait(&remote, &draining.plan.buckets, &[], console).await?;
        let preview = Drain { dry_run: true, ..request.clone() };
        let left = remote.request(|api| api.drain_group_checked(&args.name, &preview, true)).await?;
        if let Some(bucket) = left.plan.buckets.first() {
            return Err(Failure::failed(format!(
                "a move was cancelled, so the group {name} still holds the bucket {bucket}"
            ))
            .into());
        }
        let next = format!(" Keep it running until `entangle group remove {name}` has handed over its ledger.");
        format!("The group {name} holds no bucket.{}", if group == types::GroupId::ROOT.0 { "" } else { &next })
    };
    Ok(Report::done(draining.into_json(), text))
}

pub(super) async fn adopt(args: &GroupAdoptArgs, environment: &Environment) -> anyhow::Result<Report> {
    let (remote, bucket) = (Remote::open(&args.remote, environment)?, bucket_path::name(&args.bucket));
    if args.replace {
        remote.request(|api| api.replace_with_orphan(&args.name, bucket)).await?;
    } else {
        remote.request(|api| api.adopt_copy(&args.name, bucket)).await?;
    }
    let replaced = if args.replace { ", and the replaced objects are now an orphan" } else { "" };
    let text = format!(
        "The group {} serves its copy of s3://{}, which lacks any later writes. Take a backup, and see `entangle status`: the \
         bucket may be outside its location{replaced}.",
        escaped(&args.name),
        escaped(bucket)
    );
    Ok(Report::done(json!({ "group": args.name, "bucket": bucket }), text))
}

fn warn(warnings: Option<&[String]>, console: Console) {
    for warning in warnings.unwrap_or_default() {
        console.remark(&format!("warning: {}", escaped(warning)));
    }
}

async fn cancel(remote: &Remote, bucket: &str, args: &MoveArgs, console: Console) -> anyhow::Result<Report> {
    remote.request(|api| api.cancel_move(bucket)).await?;
    if args.no_wait {
        return Ok(Report::done(json!({ "bucket": bucket }), format!("The move is cancelled. {CONTINUES}")));
    }
    // A handover that the source has decided still takes place, and its keys then return.
    wait(remote, &[bucket.to_owned()], &[], console).await?;
    let found = remote.request(|api| api.bucket_groups(bucket)).await?;
    let text = format!("s3://{} is not moving. It is in {}.", escaped(bucket), names(&found.groups));
    Ok(Report::done(json!({ "bucket": bucket, "groups": found.groups }), text))
}

/// Returns when no group has work for these buckets, and the groups in `needed` have said so.
async fn wait(remote: &Remote, buckets: &[String], needed: &[GroupName], console: Console) -> anyhow::Result<()> {
    let mut signals = Shutdown::listen()?;
    let (_, number) = tokio::select! {
        ended = Box::pin(follow(remote, buckets, needed, console)) => return Ok(ended?),
        signal = signals.next() => signal,
    };
    console.remark("The move continues without this command. `entangle status` shows it, and --cancel stops it.");
    std::process::exit(128 + number)
}

async fn follow(remote: &Remote, buckets: &[String], needed: &[GroupName], console: Console) -> Result<(), Failure> {
    let (mut progress, mut heard, mut told) = (Progress::new(&console), Instant::now(), None);
    loop {
        match remote.request(|api| api.moves()).await {
            Err(failure) if failure.exit == Exit::Unavailable && heard.elapsed() < SILENCE_MAX => {}
            Err(failure) => return Err(Failure::new(failure.exit, format!("{failure}; the move continues by itself"))),
            Ok(listed) => {
                heard = Instant::now();
                let running: Vec<&Move> = listed.moves.iter().filter(|it| buckets.contains(&it.bucket)).collect();
                if let Some(failed) = running.iter().find(|it| it.state == MoveState::Failed) {
                    let reason = failed.trouble.as_deref().unwrap_or_default();
                    return Err(Failure::failed(format!("the move of {} was given up: {reason}", failed.bucket)));
                }
                let silent =
                    listed.groups.iter().filter(|it| needed.contains(&it.group)).find_map(|it| it.trouble.clone());
                let active = running.iter().find(|it| it.state != MoveState::Waiting).or(running.first());
                if active.is_none() && silent.is_none() {
                    return Ok(());
                }
                let trouble = running.iter().find_map(|it| it.trouble.clone()).or(silent);
                if let Some(trouble) = trouble.filter(|_| told.is_none_or(|told: Instant| told.elapsed() > SILENCE_MAX))
                {
                    progress.above(|| console.remark(&format!("waiting: {trouble}")));
                    told = Some(Instant::now());
                }
                progress.say(active.map(|it| describe_move(it)).unwrap_or_default());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The lines below the table of `entangle group list`.
pub(super) fn describe(overview: &MovesOverview, style: Style) -> String {
    let unknown = || "-".to_owned();
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for load in &overview.listed.groups {
        let name = escaped(&load.group.name);
        if load.draining {
            notes += &format!("  {name} is draining, and gets no new buckets\n");
        }
        if !load.missing.is_empty() {
            notes += &format!(
                "  {} lacks objects that moved to it after its backup: {}; adopt a copy, restore a later backup, or give them up with \
                 `entangle group purge`\n",
                style.bad(&name),
                escaped(&load.missing.join(", "))
            );
        }
        let writes = load.writes_per_s.map_or_else(unknown, |rate| format!("{rate:.0}"));
        rows.push([name, load.objects.map_or_else(unknown, count), load.bytes.map_or_else(unknown, bytes), writes]);
    }
    notes += &describe_moves(overview, style);
    format!("\n{}{notes}", table(style, Align::Left, ["group", "objects", "size", "writes/s"], rows))
}

/// The lines of `entangle status` in a cluster of several groups.
pub(super) async fn describe_status(remote: &Remote, style: Style) -> String {
    let lines = match tokio::time::timeout(STATUS_TIMEOUT, remote.request(|api| api.moves_overview())).await {
        Ok(Ok(overview)) => describe_moves(&overview, style),
        _ => "  unknown; see `entangle group list`\n".to_owned(),
    };
    if lines.is_empty() { lines } else { format!("\n  {}\n{lines}", style.bold("moves")) }
}

/// A line for each move, and for what moves have left.
fn describe_moves(overview: &MovesOverview, style: Style) -> String {
    let mut notes = String::new();
    for running in &overview.listed.moves {
        let trouble = running.trouble.as_ref().map(|trouble| format!("; {}", style.bad(&escaped(trouble))));
        notes += &format!("  {}{}\n", describe_move(running), trouble.unwrap_or_default());
    }
    for copy in overview.copies.iter().flatten() {
        let (group, bucket) = (escaped(&copy.group.name), escaped(&copy.bucket));
        notes += &if overview.listed.groups.iter().any(|load| load.missing.contains(&copy.bucket)) {
            format!("  {group} keeps a spare copy of {bucket}; serve it with `entangle group adopt {group} {bucket}`\n")
        } else {
            format!("  {group} keeps a spare copy of {bucket} until the next backup\n")
        };
    }
    if let Some(moved) = overview.moved_since_backup.as_ref().filter(|moved| !moved.is_empty()) {
        notes += &format!("  moved since the last backup: {}; run `entangle backup`\n", escaped(&moved.join(", ")));
    }
    notes
}

fn describe_move(running: &Move) -> String {
    let bucket = escaped(&running.bucket);
    if running.state == MoveState::Failed {
        return format!("{bucket}: its move was given up, and it is in {}", names(&running.from));
    }
    let mut text = format!("{bucket} to {}: {}", names(&running.to), running.state);
    if let Some((objects, len)) = running.copied_objects.zip(running.copied_bytes) {
        text += &format!(", {} ({}) copied", counted(objects, "object", "objects"), bytes(len));
    }
    if running.to.len() > 1 && running.share_left > 0.0 {
        text += &format!(", {:.0} % of the keys to go", running.share_left * 100.0);
    }
    text
}

fn describe_plan(plan: &PlannedMove, size: Option<(u64, u64)>) -> String {
    let (bucket, location) = (escaped(&plan.bucket), escaped(&plan.location));
    let size = size.map(|(objects, len)| format!(" of {} ({})", counted(objects, "object", "objects"), bytes(len)));
    format!(
        "s3://{bucket}: from {} to {}, in the location {location}. To copy: {:.0} %{}.",
        names(&plan.from),
        names(&plan.to),
        plan.share * 100.0,
        size.unwrap_or_default()
    )
}

/// The objects and bytes of a bucket, if they are known.
async fn size_of(remote: &Remote, bucket: &str) -> Option<(u64, u64)> {
    let usage = remote.request(|api| api.usage()).await.ok()?;
    let found = usage.buckets.iter().find(|found| found.name == bucket)?;
    found.objects.zip(found.bytes)
}

fn names(groups: &[GroupName]) -> String {
    let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
    format!("the {} {}", if names.len() == 1 { "group" } else { "groups" }, escaped(&names.join(", ")))
}

fn terms(args: &MoveArgs) -> MoveTerms {
    MoveTerms { rate: args.rate, leave_strict: args.leave_strict, default_placement: args.default_placement }
}
