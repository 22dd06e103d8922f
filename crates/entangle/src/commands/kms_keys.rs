//! `entangle kms`: registers the keys of SSE-KMS.

use api::kms::{KmsKey, KmsKeys, NeededKey, NewKmsKey};
use serde_json::json;

use crate::cli::KmsCommand;
use crate::console::{Align, Console, Report, Style, count, escaped, table};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(command: &KmsCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    Ok(match command {
        KmsCommand::Add(args) => {
            let mut request = NewKmsKey::default();
            (request.service_key, request.replace) = (args.service_key.clone(), args.replace);
            request.buckets = args
                .bucket
                .iter()
                .map(|name| name.trim_start_matches("s3://").trim_end_matches('/').to_owned())
                .collect();
            request.cache_s = Some(u32::try_from(args.cache.as_secs()).unwrap_or(u32::MAX));
            let remote = Remote::open(&args.key.remote, environment)?;
            let key = remote.request(|api| api.put_kms_key(&args.key.name, &request)).await?;
            Box::pin(check_members(&remote, &key.name)).await?;
            let text = format!(
                "Registered the KMS key {} for {}.\nDisabling it in the key service ends reads within {}.",
                escaped(&key.name),
                buckets(&key),
                cache(&key)
            );
            Report::done(key.into_json(), text)
        }
        KmsCommand::List(args) => {
            let remote = Remote::open(&args.remote, environment)?.at_node(&args.node).await?;
            let mut listed = remote.request(|api| api.kms_keys()).await?.into_inner();
            let is_one_group = args.node.node.is_some() || args.remote.group.is_some();
            let gaps = if is_one_group { Vec::new() } else { Box::pin(add_groups(&remote, &mut listed)).await? };
            let text = describe(&listed.keys, console.style) + &describe_needed(&listed, &gaps, console.style);
            let mut json = json!(listed);
            json["unknown_because"] = json!(gaps);
            Report::done(json, text)
        }
        KmsCommand::Remove(args) => {
            Remote::open(&args.remote, environment)?.request(|api| api.remove_kms_key(&args.name)).await?;
            let text = format!(
                "Removed the KMS key {}. Writes that name it, or whose bucket has it as the default, are refused.\n\
                 Its objects stay readable until you disable the key in the key service; `entangle kms list` counts them.",
                escaped(&args.name)
            );
            Report::done(json!({ "name": args.name }), text)
        }
    })
}

/// Fails unless every member can use the key. With a service that is bound to one machine, objects would be lost with that machine.
async fn check_members(remote: &Remote, key: &str) -> Result<(), Failure> {
    let unchecked = |place: &str, failure: Failure| {
        let sentence = format!(
            "the KMS key {key} is registered, but was not checked at {} ({}). Run the command again before you write objects",
            escaped(place),
            failure.sentence
        );
        Failure::new(failure.exit, sentence)
    };
    for group in remote.groups().await.map_err(|failure| unchecked("the other members", failure))? {
        let listed = remote.for_group(group.id)?.request(|api| api.members()).await;
        let listed = listed.map_err(|failure| unchecked(&format!("the group {}", group.name), failure))?;
        for &replica in &listed.members {
            let node = listed.nodes.iter().find(|node| node.replica == replica);
            let name = node.map_or_else(|| format!("r{replica}"), |node| node.name.clone());
            let checked = remote.at_replica(replica).request(|api| api.check_kms_key(key)).await;
            let checked = checked.map_err(|failure| unchecked(&name, failure))?;
            if let Some(error) = &checked.error {
                return Err(Failure::failed(format!(
                    "the KMS key {key} is registered, but {} cannot use it: {}. Give all members the same key service \
                     before you write objects, or run `entangle kms remove {key}`",
                    escaped(&name),
                    escaped(error)
                )));
            }
        }
    }
    Ok(())
}

/// Replaces the needed keys by those of all groups. If a group cannot tell, there is no list, and the result says why.
async fn add_groups(remote: &Remote, listed: &mut KmsKeys) -> Result<Vec<String>, Failure> {
    let (groups, mut all, mut gaps) = (remote.groups().await?, Vec::new(), Vec::new());
    if groups.len() == 1 {
        return Ok(gaps);
    }
    for group in groups {
        match remote.for_group(group.id)?.request(|api| api.kms_keys()).await.map(|listed| listed.into_inner().needed) {
            Ok(Some(needed)) => all.extend(needed),
            Ok(None) => gaps.push(format!("the group {} has not counted its versions yet", group.name)),
            Err(failure) => gaps.push(format!("the group {} cannot be asked: {}", group.name, failure.sentence)),
        }
    }
    listed.needed = gaps.is_empty().then_some(all);
    Ok(gaps)
}

fn describe_needed(listed: &KmsKeys, gaps: &[String], style: Style) -> String {
    let Some(needed) = &listed.needed else {
        let reason = if gaps.is_empty() { "the node has not counted them yet".to_owned() } else { gaps.join("; ") };
        return format!("\nIt is unknown which keys the stored versions need: {}.", escaped(&reason));
    };
    if needed.is_empty() {
        return "\nNo stored version needs a KMS key.".to_owned();
    }
    let row = |key: &NeededKey| {
        let version = key.key_version.map(|version| format!(", version {version}")).unwrap_or_default();
        let more = (key.buckets.values().sum::<u64>() < key.versions).then_some("…");
        let buckets: Vec<_> = key.buckets.keys().map(String::as_str).chain(more).collect();
        let service_key = format!("{}{version}{}", key.service_key, if key.former { " (former)" } else { "" });
        [&key.name, &key.state, &count(key.versions), &buckets.join(", "), &service_key].map(|cell| escaped(cell))
    };
    let header = ["name", "state", "versions", "in", "service key"];
    let rows = table(style, Align::Left, header, needed.iter().map(row).collect());
    let mut text = format!("\nStored versions need these keys:\n\n{rows}");
    for key in needed {
        let name = style.bad(&escaped(&key.service_key));
        text.extend(key.error.as_ref().map(|error| format!("\n  {name}: {}", escaped(error))));
    }
    text
}

fn describe(keys: &[KmsKey], style: Style) -> String {
    if keys.is_empty() {
        return "There are no KMS keys. Register one with `entangle kms add`.".to_owned();
    }
    let row =
        |key: &KmsKey| [escaped(&key.name), escaped(&key.state), cache(key), buckets(key), escaped(&key.service_key)];
    let mut text =
        table(style, Align::Left, ["name", "state", "cache", "for", "service key"], keys.iter().map(row).collect());
    for key in keys {
        text.extend(
            key.error.as_ref().map(|error| format!("\n  {}: {}", style.bad(&escaped(&key.name)), escaped(error))),
        );
    }
    text
}

fn buckets(key: &KmsKey) -> String {
    if key.buckets.is_empty() { "all buckets".to_owned() } else { escaped(&key.buckets.join(", ")) }
}

fn cache(key: &KmsKey) -> String {
    crate::when::period(key.cache_s.into())
}
