//! `entangle backup` and `entangle restore` with a repository. `folder.rs` has the forms for a stopped node.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::Request;
use node::backup::BackupError;
use node::repository::{self, BackupKey, RESPONSE_LEN_MAX, Repository, RepositoryError, Restore, Restored};
use node::repository::{Source, SourceError, Summary, Taken};
use serde_json::json;
use server::cluster::ClusterError;

use super::folder::{self, blocking, show};
use super::receipt::read_policy;
use super::serve::{absolute, quoted};
use crate::cli::{BackupArgs, RepositoryArgs, RestoreArgs};
use crate::console::{Console, Report, bytes, columns, count, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::{Environment, Origin, Sourced, reached, region};
use crate::when;

/// Longer than a member waits for the sources of a chunk.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(150);
/// The pauses before each repetition of a request that may succeed later.
const RETRY_PAUSES_MS: [u64; 6] = [100, 400, 1_000, 2_000, 4_000, 8_000];
/// Missing objects that are named in the text; the JSON document has all.
const NAMED_MAX: usize = 20;

pub(super) async fn run_backup(
    args: BackupArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    if let Some(data) = args.data {
        return folder::run_backup(data, args.remote.keys, args.to, console).await;
    }
    let remote = Remote::open_for(&args.remote, environment, REQUEST_TIMEOUT)?;
    let repository = open(&args.to, &args.repository, true, console)?;
    // A wrong endpoint or access key fails here, at once and before anything is written.
    remote.client.status().await.map_err(|error| remote.failure(&error))?;
    let mut progress = Progress::new(&console);
    let options = repository::TakeOptions { verify: args.verify, keep: args.keep, without_bodies: args.without_bodies };
    let taken = repository::take(&repository, &remote, options, &mut |step| show(&mut progress, &step)).await?;
    drop(progress);

    let mut rows = describe(&taken.backup);
    rows.push(("written", bytes(taken.written_bytes)));
    if taken.repaired > 0 {
        rows.push(("repaired", counted(taken.repaired, "damaged file", "damaged files")));
    }
    let mut json = json!({ "backup": args.to.display().to_string(), "report": taken });
    if let Some(verified) = &taken.verified {
        rows.push((
            "verified",
            format!("{} can be restored", counted(verified.intact.len() as u64, "backup", "backups")),
        ));
    }
    // Older backups may hold what is missing or damaged, so none is deleted.
    if let Some(head) = defects(&taken, &mut rows) {
        rows.extend(args.keep.map(|_| ("deleted", "nothing".to_owned())));
        let text = format!("{}\n\n{}", console.style.bad(&head), columns(console.style, &rows));
        return Ok(Report { exit: Exit::Unverified, json, text });
    }
    if let Some(keep) = args.keep {
        match repository::prune(&repository, keep).await {
            Ok(pruned) => {
                let deleted = counted(pruned.backups.len() as u64, "old backup", "old backups");
                rows.push(("deleted", format!("{deleted}, {}", bytes(pruned.bytes))));
                json["pruned"] = json!(pruned);
            }
            Err(RepositoryError::Locked) => rows.push(("deleted", "nothing, because another backup runs".to_owned())),
            Err(error) => {
                let Failure { exit, sentence } = Failure::from(&error);
                let sentence = format!("the backup {} is complete, but --keep failed: {sentence}", taken.backup.id);
                return Err(Failure { exit, sentence }.into());
            }
        }
    }
    let head = console.style.good("The backup is complete.");
    Ok(Report::done(json, format!("{head}\n\n{}", columns(console.style, &rows))))
}

/// Adds rows for missing bodies and damaged backups, and returns a headline if there are any.
fn defects(taken: &Taken, rows: &mut Vec<(&'static str, String)>) -> Option<String> {
    rows.extend(taken.missing.iter().take(NAMED_MAX).map(|name| ("missing", name.clone())));
    let damaged = taken.verified.as_ref().map_or(&[][..], |verified| &verified.damaged);
    for backup in damaged {
        let advice = if backup.only_bodies { "; it can be restored with --without-bodies" } else { "" };
        rows.push(("damaged", format!("{}: {}{advice}", backup.id, backup.reason)));
    }
    if !taken.missing.is_empty() {
        return Some(format!("The backup lacks {}.", counted(taken.missing.len() as u64, "body", "bodies")));
    }
    let others = counted(damaged.len() as u64, "backup is", "backups are");
    (!damaged.is_empty()).then(|| format!("The new backup is written, but {others} damaged."))
}

pub(super) async fn run_restore(args: RestoreArgs, console: Console) -> anyhow::Result<Report> {
    let is_repository = args.from.is_dir() || args.from.to_string_lossy().contains("://") && !args.from.exists();
    let data = match args.data {
        Some(data) if args.repository.key_file.is_none() && !is_repository => {
            return folder::run_restore(args.from, (data, args.disk), args.keys, console).await;
        }
        Some(data) => data,
        None => return list(&open(&args.from, &args.repository, false, console)?).await,
    };
    let repository = open(&args.from, &args.repository, false, console)?;
    let flag = |text: &str, name| Sourced { text: text.to_owned(), origin: Origin::Flag(name) };
    let region = region(&flag(&args.region, "region"))?;
    let wanted = Restore {
        backup: args.backup,
        policy: args.policy.map(|path| read_policy(&path, "--policy")).transpose()?,
        keys: absolute(&args.keys.unwrap_or_else(|| node::keys_beside(&data))),
        data: absolute(&data),
        disks: args.disk,
        name: args.name.unwrap_or_else(|| server::cluster::name_in(&region)),
        region,
        mesh: reached(&flag(&args.mesh, "mesh"))?,
        without_bodies: args.without_bodies,
    };
    let (runtime, mut progress, asked) = (tokio::runtime::Handle::current(), Progress::new(&console), wanted.clone());
    let restore =
        move || server::cluster::restore(&repository, &asked, &runtime, &mut |step| show(&mut progress, &step));
    let restored = blocking(restore).await?.map_err(|error| {
        let Failure { exit, mut sentence } = Failure::from(&error);
        let is_refusal =
            matches!(error, ClusterError::Restore(RepositoryError::Target(BackupError::OtherRestore { .. })));
        if !is_refusal && node::backup::refuse_unfinished(&wanted.data).is_err() {
            sentence +=
                &format!(". {} keeps what was downloaded, and the next run continues there", wanted.data.display());
        }
        Failure { exit, sentence }
    })?;
    let json = json!({
        "backup": args.from.display().to_string(),
        "data": wanted.data.display().to_string(),
        "keys": wanted.keys.display().to_string(),
        "name": wanted.name,
        "report": restored,
    });
    Ok(Report::done(json, restored_text(&restored, &wanted, &console)))
}

fn restored_text(restored: &Restored, wanted: &Restore, console: &Console) -> String {
    let (style, mut rows) = (console.style, describe(&restored.backup));
    if restored.resumed {
        rows.push(("resumed", format!("this run downloaded {}", bytes(restored.downloaded_bytes))));
    }
    rows.push(("objects", counted(restored.objects, "version", "versions")));
    let Restored { replica, epoch, missing, vaults, .. } = restored;
    rows.push(("node", format!("{}, replica {replica}, the only member of epoch {epoch}", wanted.name)));
    let head = if missing.is_empty() {
        style.good("The backup is restored, and the ledger proves that nothing is missing.")
    } else {
        style.bad(&format!("The backup is restored without {}.", counted(missing.len() as u64, "body", "bodies")))
    };
    let mut text = format!("{head}\n\n{}", columns(style, &rows));
    missing.iter().take(NAMED_MAX).for_each(|missing| text.push_str(&format!("  missing: {missing}\n")));
    if missing.len() > NAMED_MAX {
        text.push_str("  … (--json names all)\n");
    }
    if !vaults.is_empty() {
        let (names, directory) = (vaults.join(", "), wanted.keys.join("vaults"));
        text.push_str(&format!(
            "\nThe cluster uses the vaults {names}. Put their credentials in {}.\n",
            directory.display()
        ));
    }
    let [data, keys] = [&wanted.data, &wanted.keys].map(|path| quoted(&path.display().to_string()));
    text + &format!("\n  entangle serve --data {data} --keys {keys}\n")
}

async fn list(repository: &Repository) -> anyhow::Result<Report> {
    let (backups, unreadable) = repository.list().await?;
    if backups.is_empty() {
        return Err(unreadable.last().cloned().map_or(RepositoryError::Empty, RepositoryError::WrongKey).into());
    }
    let line = |backup: &Summary| {
        let (time, entries) = (when::format(backup.created_ms), counted(backup.tree_size, "entry", "entries"));
        format!("{:<24}  {time}  {:>10}  {entries}\n", backup.id, bytes(backup.bytes))
    };
    let closed = unreadable
        .iter()
        .map(|id| format!("{id:<24}  does not open: it is damaged, or was made with another key or a newer release\n"));
    let text: String = backups.iter().map(line).chain(closed).collect();
    Ok(Report::done(json!({ "backups": backups, "unreadable": unreadable }), text))
}

pub(super) fn open(url: &Path, args: &RepositoryArgs, create: bool, console: Console) -> anyhow::Result<Repository> {
    let advice = if create {
        "; create one with `openssl rand -hex 32 > backup.key`, and store a copy away from the cluster"
    } else {
        ""
    };
    let key_file =
        args.key_file.as_ref().ok_or_else(|| Failure::usage(format!("a repository needs --key-file{advice}")))?;
    let key = BackupKey::read(key_file).map_err(|error| Failure::usage(format!("{error}{advice}")))?;
    let url = url.to_str().ok_or_else(|| Failure::usage("the repository's URL is not valid UTF-8"))?;
    let repository =
        Repository::open(url, (args.store_endpoint.as_deref(), args.store_credentials.as_deref()), key, create)?;
    let repository = args.store_timeout.into_iter().fold(repository, Repository::with_stall_timeout);
    Ok(repository.with_retry_notice(Arc::new(move |error| {
        console.remark(&format!("retrying a request to the repository: {error}"));
    })))
}

fn describe(backup: &Summary) -> Vec<(&'static str, String)> {
    vec![
        ("backup", format!("{}, taken at {}", backup.id, when::format(backup.created_ms))),
        ("ledger", format!("{} entries, root {}", count(backup.tree_size), backup.root)),
        ("size", bytes(backup.bytes)),
    ]
}

impl Source for Remote {
    fn call(&self, body: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, SourceError>> + '_>> {
        Box::pin(async move {
            let mut pauses = RETRY_PAUSES_MS.into_iter();
            loop {
                let request = Request::new(http::Method::POST, "/_entangle/v1/backup").body(body.clone());
                let response = async { self.client.send_ok(request).await?.bytes(RESPONSE_LEN_MAX).await };
                let failure = match response.await {
                    Ok(bytes) => return Ok(bytes),
                    Err(error) => self.failure(&error),
                };
                match pauses.next().filter(|_| failure.exit == Exit::Unavailable) {
                    Some(pause) => tokio::time::sleep(Duration::from_millis(pause)).await,
                    None => return Err(failure.into()),
                }
            }
        })
    }
}
