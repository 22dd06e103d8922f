//! `entangle cluster salvage`

use std::path::Path;

use anyhow::Context as _;
use ledger::SignedCheckpoint;
use ledger::tile::TilePath;
use recovery::salvage::{
    Body, ClusterLedger, FetchError, LostWrite, Operation, Salvage, SalvageError, Salvaged, salvage,
};
use serde_json::json;
use tokio::runtime::Handle;

use crate::cli::ClusterSalvageArgs;
use crate::console::{Console, Report, Style, bytes, counted};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

pub(super) async fn run(
    args: ClusterSalvageArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let wanted = Salvage {
        from_keys: args.from_keys.unwrap_or_else(|| node::keys_beside(&args.from)),
        from: args.from,
        also: args.also,
        scratch: args.scratch.unwrap_or_else(std::env::temp_dir),
        to: args.to,
    };
    let group = server::cluster::stored_group(&wanted.from_keys)?;
    let remote = Remote::open(&args.remote, environment)?.for_group(group.group().0)?.at_one_member().await?;
    let note = remote.client.checkpoint().await.map_err(|error| remote.failure(&error))?;
    let signed = SignedCheckpoint::from_bytes(&note).map_err(|error| {
        Failure::failed(format!("{} returned an invalid checkpoint: {error}", remote.client.endpoint()))
    })?;
    let (size, runtime, from, to) =
        (signed.checkpoint().size, Handle::current(), wanted.from.clone(), wanted.to.clone());
    let work = tokio::task::spawn_blocking(move || {
        let tile = |path: &TilePath| {
            let fetched = runtime.block_on(remote.client.tile(&path.to_string()));
            fetched.map_err(|error| FetchError::from(remote.failure(&error)))
        };
        salvage(&wanted, &group, &ClusterLedger { size, tile: &tile }, &runtime)
    });
    let salvaged =
        work.await.context("a thread panicked, which is a bug in Entangle; please report it")?.map_err(failure)?;
    let text = describe(&salvaged, &from, to.as_deref(), console.style);
    let Salvaged { writes, doubtful_objects } = salvaged;
    let from = from.display().to_string();
    Ok(Report::done(json!({ "from": from, "writes": writes, "doubtful_objects": doubtful_objects }), text))
}

fn failure(error: SalvageError) -> Failure {
    match error {
        SalvageError::Fetch(cause) => {
            cause.downcast_ref::<Failure>().cloned().unwrap_or_else(|| Failure::failed(cause.to_string()))
        }
        SalvageError::NotEmpty(_) => Failure::usage(error.to_string()),
        _ => Failure::failed(error.to_string()),
    }
}

fn describe(Salvaged { writes, doubtful_objects }: &Salvaged, from: &Path, to: Option<&Path>, style: Style) -> String {
    let mut parts = Vec::new();
    if !writes.is_empty() {
        parts.push(describe_writes(writes, from, to, style));
    }
    if !doubtful_objects.is_empty() {
        let mut text = format!(
            "{} the journal of {} has writes whose outcome it does not show, so the cluster may lack them. If another member's \
             directory exists, name it with --also.\n",
            style.bad("Possibly lost:"),
            from.display()
        );
        text.extend(doubtful_objects.iter().map(|object| format!("  check {}\n", object.escape_debug())));
        parts.push(text);
    }
    if parts.is_empty() {
        return format!("{} {}.", style.good("The cluster has every object write of"), from.display());
    }
    parts.join("\n")
}

fn describe_writes(writes: &[LostWrite], from: &Path, to: Option<&Path>, style: Style) -> String {
    let number = counted(writes.len() as u64, "object write", "object writes");
    let mut text = format!("{}\n\n", style.bad(&format!("The cluster lacks {number} of {}:", from.display())));
    text.extend(writes.iter().map(line));
    let count = |body| writes.iter().filter(|write| write.body == body).count() as u64;
    text.push_str(&match to {
        None => "\nTo save the objects to files, add --to DIR.\n".to_owned(),
        Some(to) => format!(
            "\nSaved {} in {}, where manifest.json has their keys, headers and tags. Clients may have written the same keys \
             since, so check before you upload them.\n",
            counted(count(Body::Saved), "object", "objects"),
            to.display()
        ),
    });
    if count(Body::Missing) + count(Body::CustomerKey) > 0 {
        text.push_str(&format!(
            "\n{} not every object can be saved, so keep this directory. For missing bodies, name the data \
             directories of other members with --also. To read objects with customer-provided or KMS keys, serve a copy of \
             the member with `entangle cluster rescue`.\n",
            style.bad("Note:")
        ));
    }
    text
}

fn line(write: &LostWrite) -> String {
    let operation = match write.operation {
        Operation::Put => "put",
        Operation::Delete => "delete",
        Operation::Change => "change",
    };
    let size = write.size.filter(|_| write.operation == Operation::Put).map(bytes).unwrap_or_default();
    let fate = match write.body {
        Body::None | Body::Listed => String::new(),
        Body::Saved => format!("  -> {}", write.file.as_deref().unwrap_or_default()),
        Body::Superseded => "  (replaced or deleted later)".to_owned(),
        Body::Missing => format!("  (not saved: {})", write.error.as_deref().unwrap_or_default()),
        Body::CustomerKey => "  (customer-provided key)".to_owned(),
    };
    let (time, bucket, key) = (when::timestamp(write.time_ms), &write.bucket, write.key.escape_debug());
    format!("  {time}  {operation:<6}  {size:>10}  s3://{bucket}/{key}{fate}\n")
}
