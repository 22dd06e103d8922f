//! `entangle erase`

use std::time::Duration;

use api::objects::{Erase, Erasure};
use api::replication::StartedErasure;
use client::{Error, List, Parsed, Request};
use http::Method;
use types::{GroupId, OrderKey};

use super::effects::{Effect, connect};
use crate::bucket_path::bucket_and_key;
use crate::cli::{EraseArgs, RemoteArgs};
use crate::console::{Console, Report, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

/// How often the members are asked how far they are.
const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(args: &EraseArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, key) = bucket_and_key(&args.object)?;
    // `--group` adds a group. An erasure in that group alone would leave the object in the others.
    let remote = Remote::open(&RemoteArgs { group: None, ..args.remote.clone() }, environment)?;
    let request = Erase { bucket: bucket.to_owned(), key: key.to_owned() };
    let first = begin(&remote, &request, args.remote.group.as_deref()).await?;
    let mistake = find_mistake(&remote, &request).await;
    let (erasure, others) = (first.erasure.clone(), first.others.clone().unwrap_or_default());
    let forks = first.forks.clone().unwrap_or_default();
    let stores = Parsed::<StartedErasure>::from_json(first.clone().into_json())?.into_inner().targets;
    let standing = wait(&remote, first, args, console).await?;
    let (is_final, waiting) = (standing.r#final, waits_for(&standing));
    let (mut entries, mut json) = (standing.entries.unwrap_or_default(), standing.into_json());
    for other in others.iter().filter(|_| !args.no_wait) {
        let other = wait(&remote, remote.request(|api| api.erasure(other)).await?, args, console).await?;
        entries += other.entries.unwrap_or_default();
        json["entries"] = entries.into();
    }
    let object = escaped(&args.object);
    let mut text = if !is_final {
        format!("The erasure {erasure} of {object} has begun, and is not final yet: {waiting}.")
    } else if entries == 0 {
        format!(
            "{} No object or ledger entry has the name {object}. Unless it was erased before, check the spelling.",
            console.style.bad("Nothing matched.")
        )
    } else {
        format!(
            "{} {object} is erased at every member. {} of the ledger referred to it; their proofs stay valid.",
            console.style.good("Final."),
            counted(entries, "entry", "entries")
        )
    };
    if !others.is_empty() {
        if !is_final {
            text +=
                &format!("\nThese erasures in other groups must become final too: {}.", escaped(&others.join(", ")));
        }
        json["others"] = others.into();
    }
    for fork in &forks {
        let kept = escaped(&format!("s3://{fork}/{key}"));
        text += &format!("\nA fork has its own object under this key, which remains. Erase it separately: {kept}");
    }
    if !forks.is_empty() {
        json["forks"] = forks.into();
    }
    for store in &stores {
        let (name, copy) = (escaped(&store.name), escaped(&format!("{}/{key}", store.destination)));
        text += &format!("\nThe replication target {name} may hold the object. Delete all its versions there: {copy}");
    }
    if !stores.is_empty() {
        json["targets"] = serde_json::json!(stores);
    }
    let exit = if is_final && entries == 0 && matches!(mistake, Ok(Some(_))) { Exit::NotFound } else { Exit::Done };
    let unknown = |failure| Some(format!("It is unknown whether objects remain below that name: {failure}."));
    if let Some(warning) = mistake.unwrap_or_else(unknown) {
        text += &format!("\n{}", escaped(&warning));
        json["warning"] = warning.into();
    }
    Ok(Report { exit, json, text })
}

pub(super) async fn effect(args: &EraseArgs, environment: &Environment) -> Result<Effect, Failure> {
    let ((bucket, key), remote) = (bucket_and_key(&args.object)?, connect(&args.remote, environment)?);
    let stored = match remote.client.list(&List::versions(bucket).prefix(key)).await {
        Ok(page) => {
            let count = page.entries.iter().filter(|version| version.key == key).count();
            let least = if count == page.entries.len() && page.next.is_some() { "at least " } else { "" };
            format!("The bucket has {least}{} of this key. ", counted(count as u64, "version", "versions"))
        }
        Err(_) => String::new(),
    };
    let description = format!(
        "{stored}An erasure removes all its versions from the bucket, its snapshots and its window, and its name from the \
         ledger. Only a backup can bring the object back."
    );
    Ok(Effect::new(description, format!("Erase {}?", args.object)))
}

async fn begin(remote: &Remote, request: &Erase, also: Option<&str>) -> Result<Parsed<Erasure>, Failure> {
    let (group, begun) = match also {
        Some(name) => {
            let id = remote.group_named(name).await?.id;
            (Some(GroupId(id)), remote.client.api().erase_also_in(request, id).await)
        }
        None => (None, remote.client.api().erase(request).await),
    };
    let begun = match begun {
        Ok(begun) => begun,
        Err(error) => return Err(explain(remote, &request.bucket, &error).await),
    };
    let is_in_group = |order: &String| OrderKey::from_hex(order).and_then(OrderKey::group) == group;
    if group.is_some() && !begun.others.iter().flatten().chain([&begun.erasure]).any(is_in_group) {
        return Err(Failure::failed(
            "the erasure has begun, but not in the group of --group; upgrade the nodes to 0.4.0, and repeat the command",
        ));
    }
    Ok(begun)
}

/// Looks for a sign that the user meant something else: the bucket does not exist, or the key names a folder.
async fn find_mistake(remote: &Remote, Erase { bucket, key }: &Erase) -> Result<Option<String>, Failure> {
    let prefix = format!("{}/", key.strip_suffix('/').unwrap_or(key));
    match remote.client.list(&List::versions(bucket).prefix(&prefix).page_len(1)).await {
        Ok(page) => Ok((!page.entries.is_empty()).then(|| {
            format!("Objects below s3://{bucket}/{prefix} remain. An erasure covers one key: erase each of them.")
        })),
        Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => {
            Ok(Some(format!("The bucket {bucket} does not exist.")))
        }
        Err(error) => Err(remote.failure(&error)),
    }
}

/// Follows the erasure of one group until it is final, unless the user does not want to wait.
async fn wait(
    remote: &Remote,
    mut standing: Parsed<Erasure>,
    args: &EraseArgs,
    console: Console,
) -> Result<Parsed<Erasure>, Failure> {
    let (erasure, mut told) = (standing.erasure.clone(), String::new());
    while !args.no_wait && !standing.r#final {
        let waits_for = waits_for(&standing);
        if waits_for != told {
            console.remark(&format!("the erasure of {} is not final yet: {waits_for}", escaped(&args.object)));
            told = waits_for;
        }
        tokio::time::sleep(EVERY).await;
        standing = super::polling::patiently(|| remote.request(|api| api.erasure(&erasure))).await?;
    }
    Ok(standing)
}

/// S3 reports a locked object and a missing right with the same code, so this asks whether the bucket has object lock.
async fn explain(remote: &Remote, bucket: &str, error: &Error) -> Failure {
    let configuration = Request::new(Method::GET, format!("/{bucket}")).query("object-lock", "");
    if let Error::Refused(refused) = error
        && refused.code == "AccessDenied"
        && remote.client.send_ok(configuration).await.is_ok()
    {
        return Failure::failed(format!(
            "{}; the bucket has object lock: an administrator can erase the object once its retention has ended and it \
             has no legal hold",
            refused.message.trim_end_matches('.')
        ));
    }
    remote.failure(error)
}

/// Which members are not done yet, and why.
fn waits_for(erasure: &Erasure) -> String {
    let waiting = erasure.members.iter().filter(|member| !member.done);
    let reasons: Vec<String> = waiting
        .map(|member| {
            format!("member {}: {}", member.replica, escaped(member.waits_for.as_deref().unwrap_or_default()))
        })
        .collect();
    reasons.join("; ")
}
