//! `entangle target`, and the table of targets in `entangle status`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use api::Secret;
use api::replication::ReplicationChange;
use api::targets::{EventFormat, NewTarget, Target, TargetChange, TargetName, TargetRemoval, TargetSettings};

use super::replication;
use crate::cli::{TargetAddArgs, TargetCommand};
use crate::console::{Align, Console, Report, Style, count, escaped, table};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(
    command: &TargetCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (target, change, done) = match command {
        TargetCommand::List(args) => {
            let remote = Remote::open(&args.remote, environment)?;
            let (targets, stores) =
                (remote.request(|api| api.targets()).await?, replication::read(&remote).await?.targets);
            let text = match describe(&targets.targets, console.style)
                + &replication::describe::targets(&stores, console.style)
            {
                text if text.is_empty() => "There are no targets. Define one with `entangle target add`.".to_owned(),
                text => text,
            };
            let mut json = targets.into_json();
            json["stores"] = serde_json::json!(stores);
            return Ok(Report::done(json, text));
        }
        TargetCommand::AddStore(args) => {
            let new = replication::new_store(&args.target.name, &args.url, args.bucket.clone(), &args.store)?;
            let (name, change) = (escaped(&args.target.name), ReplicationChange::AddTarget(Box::new(new)));
            let all =
                Remote::open(&args.target.remote, environment)?.request(|api| api.change_replication(&change)).await?;
            let done = format!(
                "Replication rules can now name arn:aws:s3:::{name}. Check it with `entangle target test {name}`."
            );
            return Ok(Report::done(all.into_json(), done));
        }
        TargetCommand::Add(args) => {
            let name = escaped(&args.target.name);
            let done = format!(
                "Buckets can now send events to arn:aws:sqs:::{name}. Check it with `entangle target test {name}`."
            );
            (&args.target, TargetChange::Add(Box::new(new_target(args)?)), done)
        }
        TargetCommand::Test(args) => {
            let change = TargetChange::Test(TargetName { name: args.name.clone() });
            (args, change, "The target confirmed the test event.".to_owned())
        }
        TargetCommand::Skip(args) => {
            let question = format!("Drop all events that wait for {}?", escaped(&args.target.name));
            let is_confirmed = args.yes || (console.can_ask() && console.confirm(&question));
            if !is_confirmed {
                return Err(Failure::usage("no events were dropped; confirm with --yes").into());
            }
            let change = TargetChange::Skip(TargetName { name: args.target.name.clone() });
            (&args.target, change, "The waiting events were dropped.".to_owned())
        }
        TargetCommand::Remove(args) => {
            let change = TargetChange::Remove(TargetRemoval { name: args.target.name.clone(), force: args.force });
            (&args.target, change, "The target was removed.".to_owned())
        }
    };
    let targets = Remote::open(&target.remote, environment)?.request(|api| api.change_target(&change)).await?;
    // The response lists only the receivers of events.
    let is_store = matches!(change, TargetChange::Test(_)) && targets.targets.iter().all(|it| it.name != target.name);
    Ok(Report::done(
        targets.into_json(),
        if is_store { "The store can be listed and written.".to_owned() } else { done },
    ))
}

/// One row for each target, and below them what is wrong. Empty without targets.
pub(super) fn describe(targets: &[Target], style: Style) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for target in targets {
        if let Some(trouble) = &target.trouble {
            notes.push_str(&format!(
                "  {} {}: {}\n",
                style.bad("cannot send to"),
                escaped(&target.name),
                escaped(trouble)
            ));
        }
        let buckets = if target.buckets.is_empty() { "all".to_owned() } else { escaped(&target.buckets.join(",")) };
        let lag = match target.lag_known {
            Some(false) => "unknown".to_owned(),
            _ => crate::when::span(target.lag_ms / 1000),
        };
        rows.push([escaped(&target.arn), escaped(&target.address), buckets, count(target.delivered), lag]);
    }
    format!("\n{}{notes}", table(style, Align::Right, ["target", "address", "buckets", "delivered", "lag"], rows))
}

fn new_target(args: &TargetAddArgs) -> anyhow::Result<NewTarget> {
    let secret = |path: &Option<PathBuf>| anyhow::Ok(path.as_deref().map(read).transpose()?.map(Secret));
    let settings = TargetSettings {
        url: Secret(args.url.clone()),
        subject: args.subject.clone(),
        format: (args.format == "minio").then_some(EventFormat::Minio),
        token: secret(&args.token_file)?,
        user: args.user.clone(),
        password: secret(&args.password_file)?,
        credentials: secret(&args.nats_credentials)?,
        // `openssl rand -base64` wraps long output.
        signing_secret: secret(&args.signing_secret_file)?
            .map(|wrapped| Secret(wrapped.0.split_whitespace().collect())),
        ca: args.target_ca.as_deref().map(|path| crate::settings::read_ca("--target-ca", path)).transpose()?,
    };
    Ok(NewTarget { name: args.target.name.clone(), settings, buckets: args.bucket.clone(), replace: args.replace })
}

fn read(path: &Path) -> anyhow::Result<String> {
    let text = files::read_text(path).with_context(|| format!("{} cannot be read", path.display()))?;
    if text.trim().is_empty() {
        return Err(Failure::usage(format!("{} is empty", path.display())).into());
    }
    Ok(text.trim().to_owned())
}
