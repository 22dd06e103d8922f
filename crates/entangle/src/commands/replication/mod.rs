//! `entangle replication`

mod check;
pub(super) mod describe;
mod rules;

use api::Secret;
use api::replication::{BucketCopy, NewStore, Replication, ReplicationChange, Resync, StoreSettings};
use api::targets::{TargetChange, TargetRemoval};
use client::{Error, List, Parsed};
use import::{Profile, ProfileError};
use serde_json::json;

use crate::bucket_path;
use crate::cli::{
    CopyArgs, RemoteArgs, ReplicationAddArgs, ReplicationCommand, ReplicationResyncArgs, TargetStoreArgs,
};
use crate::console::{Console, Report, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, is_unknown_route};
use crate::settings::Environment;
use rules::Rules;

pub(super) async fn run(
    command: &ReplicationCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    // Every group has a part of a copy, so a report of one group could pass for all of it.
    let open = |args: &RemoteArgs| Remote::open(&RemoteArgs { group: None, ..args.clone() }, environment);
    match command {
        ReplicationCommand::Add(args) => add(&open(&args.remote)?, args).await,
        ReplicationCommand::Status(args) => {
            let mut all = open(&args.remote)?.request(|api| api.replication()).await?.into_inner();
            if let Some(bucket) = &args.bucket {
                all.copies = copies_of(all.copies, bucket, None)?;
            }
            let text = match describe::copies(&all.copies, args.bucket.is_some(), console.style) {
                text if text.is_empty() => {
                    "No bucket has a copy. Start one with `entangle replication add`.".to_owned()
                }
                text => text,
            };
            Ok(Report::done(json!(all), text))
        }
        ReplicationCommand::Check(args) => Ok(check::run(&open(&args.copy.remote)?, args, console).await?),
        ReplicationCommand::Resync(args) => Ok(resync(&open(&args.copy.remote)?, args, console).await?),
        ReplicationCommand::Remove(args) => Ok(remove(&open(&args.remote)?, args).await?),
    }
}

/// The targets and the copies; none at a node of an earlier release.
pub(super) async fn read(remote: &Remote) -> Result<Replication, Failure> {
    match remote.client.api().replication().await {
        Err(error) if is_unknown_route(&error) => Ok(Replication::default()),
        read => read.map(Parsed::into_inner).map_err(|error| remote.failure(&error)),
    }
}

/// A target that is defined without a test.
pub(super) fn new_store(
    name: &str,
    url: &str,
    buckets: Vec<String>,
    args: &TargetStoreArgs,
) -> anyhow::Result<NewStore> {
    let profile = Profile { path: args.store_credentials.clone(), name: args.store_profile.clone() };
    let unusable =
        |exit, reason: &str| Failure::new(exit, format!("--store-credentials {}: {reason}", profile.path.display()));
    let credentials = profile.read().map_err(|error| match &error {
        ProfileError::NoSuchProfile(name) => {
            unusable(Exit::Usage, &format!("it has no profile {name:?}; choose one with --store-profile"))
        }
        error => unusable(if error.is_usage() { Exit::Usage } else { Exit::Failed }, &error.to_string()),
    })?;
    if credentials.session_token().is_some() {
        return Err(unusable(Exit::Usage, "it has temporary credentials, which would expire; use an access key").into());
    }
    let settings = StoreSettings {
        access_key: credentials.access_key().to_owned(),
        secret_key: Secret(credentials.secret_key().to_owned()),
        signing_region: args.signing_region.clone(),
        ca: args.target_ca.as_deref().map(|path| crate::settings::read_ca("--target-ca", path)).transpose()?,
        no_tags: args.no_tags,
        parallel: args.parallel,
        rate: args.rate,
    };
    let (name, url, region) = (name.to_owned(), url.to_owned(), args.store_region.clone());
    Ok(NewStore {
        name,
        url,
        buckets,
        settings,
        region,
        deletions: args.deletions,
        replace: args.replace,
        test_prefix: None,
    })
}

async fn add(remote: &Remote, args: &ReplicationAddArgs) -> anyhow::Result<Report> {
    let (bucket, prefix) = bucket_path::bucket_and_prefix(&args.source)?;
    let name = args.name.clone().unwrap_or_else(|| bucket.replace('.', "-"));
    let new = NewStore {
        test_prefix: Some(prefix.to_owned()),
        ..new_store(&name, &args.url, vec![bucket.to_owned()], &args.store)?
    };
    let mut rules = Rules::read(remote, bucket).await?;
    let existing =
        remote.request(|api| api.replication()).await?.into_inner().targets.into_iter().find(|it| it.name == name);
    let selects_more = rules.select_other_keys(&name, prefix, args.delete_markers, args.kms);
    match &existing {
        Some(target) if target.buckets != [bucket] => {
            return Err(Failure::usage(format!(
                "the target {name} serves other buckets; choose another name with --name"
            ))
            .into());
        }
        Some(target) if !args.store.replace => {
            let address = &target.address;
            let advice = "add --replace to change it and its rule, or --name for a second copy";
            return Err(Failure::usage(format!("the target {name} exists, at {address}; {advice}")).into());
        }
        // The target changes before the rule does, so the new store would get what the present rules select.
        Some(target) if target.address != args.url.trim_end_matches('/') && selects_more => {
            return Err(Failure::usage(format!(
                "the target {name} is at {}, and its rules select other objects or delete markers than this command, which would \
                 reach the new address too; run `entangle replication remove s3://{bucket} --target {name}` first",
                target.address
            ))
            .into());
        }
        _ => {}
    }
    let change = ReplicationChange::AddTarget(Box::new(new));
    remote.request(|api| api.change_replication(&change)).await?;
    rules.set(&name, prefix, args.delete_markers, args.kms);
    if let Err(error) = rules.write(remote).await {
        if existing.is_none() && matches!(&error, Error::Refused(refused) if refused.status < 500) {
            let removal = TargetChange::Remove(TargetRemoval { name, force: false });
            // The error of the rule matters more. A target that stays does nothing.
            let _ = remote.client.api().change_target(&removal).await;
        }
        return Err(remote.failure(&error).into());
    }
    let mut all = remote.request(|api| api.replication()).await?.into_inner();
    all.copies.retain(|copy| copy.bucket == bucket && copy.target == name);
    let destination = all.copies.first().map_or(&args.url, |copy| &copy.destination);
    let passed = match (args.delete_markers, args.store.deletions) {
        (false, false) => "Deletions are not passed on.",
        (true, false) => "Delete markers are passed on, but permanent deletions are not.",
        (false, true) => "Permanent deletions are passed on, but delete markers are not.",
        (true, true) => "Deletions are passed on.",
    };
    let source = format!("s3://{bucket}{}{prefix}", if prefix.is_empty() { "" } else { "/" });
    let mut text = format!("{} is being copied to {}. {passed}", escaped(&source), escaped(destination));
    text.extend(all.copies.iter().filter_map(|copy| Some(format!("\nWarning: {}.", escaped(copy.warning.as_ref()?)))));
    // A slip in the prefix would otherwise give an empty copy without any lag.
    let listed = remote.client.list(&List::objects(bucket).prefix(prefix).page_len(1)).await;
    if !prefix.is_empty() && listed.is_ok_and(|page| page.entries.is_empty() && page.next.is_none()) {
        text += " No object has this prefix yet.";
    }
    Ok(Report::done(json!(all), text + "\nWatch the progress with `entangle replication status`."))
}

async fn resync(remote: &Remote, args: &ReplicationResyncArgs, console: Console) -> Result<Report, Failure> {
    let CopyArgs { bucket, target, .. } = &args.copy;
    let question =
        format!("Replace or delete the objects in the copy of {} that are newer than their source?", escaped(bucket));
    let is_confirmed = !args.overwrite || args.yes || (console.can_ask() && console.confirm(&question));
    if !is_confirmed {
        return Err(Failure::usage("--overwrite can destroy the only copy of an object; confirm with --yes"));
    }
    let change =
        ReplicationChange::Resync(Resync { bucket: bucket.clone(), target: target.clone(), overwrite: args.overwrite });
    let all = remote.request(|api| api.change_replication(&change)).await?;
    Ok(Report::done(all.into_json(), "The comparison has begun. Watch it with `entangle replication status`."))
}

async fn remove(remote: &Remote, CopyArgs { bucket, target, .. }: &CopyArgs) -> Result<Report, Failure> {
    let mut rules = Rules::read(remote, bucket).await?;
    let removed = rules.remove(target.as_deref());
    if removed.is_empty() {
        return Err(no_copy(bucket, target.as_deref()));
    }
    rules.write(remote).await.map_err(|error| remote.failure(&error))?;
    let mut text = format!(
        "s3://{} is no longer copied to {}. The copy stays as it is, and may lack some changes.",
        escaped(bucket),
        escaped(&removed.join(", "))
    );
    text += "\nThe target keeps its key until you run `entangle target remove`.";
    Ok(Report::done(json!({ "bucket": bucket, "targets": removed }), text))
}

fn copies_of(mut copies: Vec<BucketCopy>, bucket: &str, target: Option<&str>) -> Result<Vec<BucketCopy>, Failure> {
    copies.retain(|copy| copy.bucket == bucket && target.is_none_or(|target| copy.target == target));
    if copies.is_empty() { Err(no_copy(bucket, target)) } else { Ok(copies) }
}

fn no_copy(bucket: &str, target: Option<&str>) -> Failure {
    let which = target.map(|target| format!(" for the target {target}")).unwrap_or_default();
    let sentence =
        format!("s3://{bucket} has no replication rule{which}; `entangle replication status` shows the copies");
    Failure::new(Exit::NotFound, sentence)
}
