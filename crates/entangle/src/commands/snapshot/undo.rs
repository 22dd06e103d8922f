//! `entangle snapshot rollback`, `restore`, `fork` and `detach`

use api::snapshots::{HistoryChange, Origin, Point, RestoreRequest, Scope};
use serde_json::json;

use super::{Bucket, describe_point, parse_point};
use crate::bucket_path::bucket_and_prefix;
use crate::cli::snapshot::{DetachArgs, ForkArgs, RestoreArgs, RollbackArgs};
use crate::console::{Console, Report, counted, escaped};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn rollback(
    args: &RollbackArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, at) = (Bucket::open(&args.target, environment)?, parse_point(&args.point)?);
    let (name, point) = (bucket.name, describe_point(&at));
    let (what, flag) = if args.settings { ("object and setting", " --settings") } else { ("object", "") };
    let question = format!(
        "{}Old tags return, and so do deleted objects that were public. Make every {what} of s3://{name} what it was at {point}?",
        crate::commands::effects::cluster_line(&bucket.remote)
    );
    if !args.yes && !console.confirm(&question) {
        return Err(Failure::usage(format!(
            "nothing was changed; `entangle snapshot diff` shows what a rollback of s3://{name} would undo, and --yes \
             confirms it"
        ))
        .into());
    }
    let restores_acls = args.settings || is_undo(&bucket, &at).await?;
    let change = HistoryChange::Rollback { at, keep_lifecycle: args.keep_lifecycle, settings: args.settings };
    let changed = bucket.change(&change).await?;
    let undo = escaped(changed.snapshot.as_deref().unwrap_or_default());
    let mut text = format!(
        "Rolled s3://{name} back to {point}.\nTo undo this: entangle snapshot rollback s3://{name} {undo}{flag}\n"
    );
    text.push_str(if restores_acls {
        "Current objects have the ACLs that they had then, including public ones.\n\
         Older versions keep their present ACLs; IgnorePublicAcls closes public ones.\n"
    } else {
        "Any deleted objects are back with their ACLs, including public ones.\n"
    });
    if !changed.restored_settings.is_empty() {
        text.push_str(&format!("Restored these settings: {}\n", escaped(&changed.restored_settings.join(", "))));
    }
    if !changed.disabled_rules.is_empty() {
        let rules = escaped(&changed.disabled_rules.join(", "));
        text.push_str(&format!("Disabled the lifecycle rules that were set since: {rules}\n"));
    }
    if !changed.newer_settings.is_empty() {
        let (warning, settings) = (console.style.bad("Review"), escaped(&changed.newer_settings.join(", ")));
        text.push_str(&format!("{warning} these settings, which changed since and were not rolled back: {settings}\n"));
    }
    if args.wait {
        wait_until_independent(&bucket).await?;
    }
    Ok(Report::done(changed.into_json(), text))
}

pub(super) async fn restore(args: &RestoreArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, key) = bucket_and_prefix(&args.objects)?;
    let scope = if is_prefix(args, key) { Scope::Prefix(key.to_owned()) } else { Scope::Key(key.to_owned()) };
    let mut request = RestoreRequest { at: parse_point(&args.point)?, scope, delete: args.delete, after: None };
    let remote = Remote::open(&args.remote, environment)?;
    let (mut written, mut deleted, mut progress) = (0, 0, Progress::new(&console));
    loop {
        let page = remote.request(|api| api.restore(bucket, &request)).await.map_err(|mut failure| {
            if request.after.is_some() {
                failure.sentence.push_str("; some objects may be restored already, and the same command resumes");
            }
            failure
        })?;
        (written, deleted) = (written + page.written, deleted + page.deleted);
        progress.show("restoring", written + deleted, 0, false);
        request.after = page.into_inner().next;
        if request.after.is_none() {
            break;
        }
    }
    let point = describe_point(&request.at);
    let text = match (written, deleted) {
        (0, 0) => format!("Nothing had to be restored from {point}."),
        (_, 0) => format!("Restored {} from {point}.", counted(written, "object", "objects")),
        _ => format!("Restored {} from {point}, and deleted {deleted}.", counted(written, "object", "objects")),
    };
    if written > 0 {
        console.remark(
            "the objects have their old tags, and deleted ones are back with their ACLs, including public ones",
        );
    }
    Ok(Report::done(json!({ "bucket": bucket, "written": written, "deleted": deleted }), text))
}

pub(super) fn is_prefix(args: &RestoreArgs, key: &str) -> bool {
    args.recursive || key.is_empty() || key.ends_with('/')
}

pub(super) async fn fork(args: &ForkArgs, environment: &Environment) -> anyhow::Result<Report> {
    let (source, at) = (&args.source.bucket, parse_point(&args.point)?);
    let text = format!("Created s3://{} as a fork of s3://{source} at {}.", args.fork, describe_point(&at));
    let fork = Bucket { remote: Remote::open(&args.source.remote, environment)?, name: &args.fork };
    Ok(Report::done(fork.change(&HistoryChange::Fork { source: source.clone(), at }).await?.into_json(), text))
}

pub(super) async fn detach(args: &DetachArgs, environment: &Environment) -> anyhow::Result<Report> {
    let bucket = Bucket::open(&args.target, environment)?;
    let changed = bucket.change(&if args.drop { HistoryChange::Drop {} } else { HistoryChange::Detach {} }).await?;
    let text = if args.no_wait && !args.drop {
        format!("s3://{} is being detached; `entangle snapshot list` shows when that has finished.", bucket.name)
    } else {
        wait_until_independent(&bucket).await?;
        format!("s3://{} no longer depends on its source.", bucket.name)
    };
    Ok(Report::done(changed.into_json(), text))
}

/// The origin of a snapshot decides, because anyone can choose a name that begins with `undo-`.
async fn is_undo(bucket: &Bucket<'_>, point: &Point) -> Result<bool, Failure> {
    let Point::Snapshot(name) = point else { return Ok(false) };
    let snapshots = bucket.history().await?.snapshots;
    Ok(snapshots.iter().any(|snapshot| snapshot.name == *name && snapshot.origin == Origin::Undo))
}

async fn wait_until_independent(bucket: &Bucket<'_>) -> Result<(), Failure> {
    bucket.wait_for(|history| Ok(history.base.is_none().then_some(()))).await
}
