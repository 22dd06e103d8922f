//! `entangle backup`, with a repository for each group. `folder.rs` has the form for a stopped node.

pub(super) mod kms_keys;
mod layout;
mod outcome;
pub(super) mod parts;
mod retention;
mod run;
pub(super) mod scheduled;

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use client::Request;
use recovery::repository::{
    BackupKey, GroupBackup, RESPONSE_LEN_MAX, Repository, RepositoryError, Source, SourceError, Summary,
};
use serde_json::json;
use types::GroupId;

use super::folder;
use super::kit::access;
use super::serve::absolute;
use crate::cli::{BackupArgs, GroupRepositoryArgs, RepositoryArgs};
use crate::console::{Console, Report, bytes, count};
use crate::exit::{Exit, Failure};
use crate::kit::Kit;
use crate::remote::Remote;
use crate::settings::{self, Environment};
use crate::when;

/// Longer than a member waits for the sources of a chunk.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(150);
/// The pauses before each repetition of a request that may succeed later.
const RETRY_PAUSES_MS: [u64; 6] = [100, 400, 1_000, 2_000, 4_000, 8_000];
/// Missing objects that are named in the text; the JSON document has all.
pub(super) const NAMED_MAX: usize = 20;

pub(super) async fn run_backup(
    args: BackupArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    if let Some(data) = args.data {
        return folder::run_backup(data, args.remote.keys, args.to, console).await;
    }
    let remote = Remote::open_for(&args.remote, environment, REQUEST_TIMEOUT)?;
    let service = if args.verify { settings::kms::service(environment)? } else { None };
    let repository = open(&args.to, &args.repository, true, console)?;
    // A wrong endpoint or access key fails here, at once and before anything is written.
    let is_quarantined = remote.request(|api| api.status()).await?.quarantined == Some(true);
    let groups = remote.groups().await?;
    args.groups.check(groups.iter().map(|group| (group.id, group.name.as_str())).skip(1))?;
    let warnings = if groups.len() > 1 { Some(residency_warnings(&args, &remote).await) } else { None };
    warnings.iter().flatten().for_each(|warning| console.remark(&format!("warning: {warning}")));
    let run = run::Run { args: &args, remote: &remote, repository, is_quarantined, service, console };
    let mut report = Box::pin(run.execute(groups)).await?;
    if let Some(warnings) = warnings {
        report.json["warnings"] = json!(warnings);
    }
    Ok(report)
}

/// Names the groups that are held to regions, and whose backups go to the root's repository for want of another.
async fn residency_warnings(args: &BackupArgs, remote: &Remote) -> Vec<String> {
    let Ok(listed) = remote.request(|api| api.groups()).await else { return Vec::new() };
    let held = listed.groups.iter().filter(|group| group.id != GroupId::ROOT.0 && !group.regions.is_empty());
    let warning = |group: &api::groups::Group| {
        let (name, regions, url) = (&group.name, group.regions.join(", "), args.to.display());
        format!(
            "the group {name} is held to {regions}, and its encrypted backup goes below {url}; to keep it elsewhere, \
             give --group-repository {name}=URL"
        )
    };
    held.filter(|group| args.groups.repository_of(group.id, &group.name).is_none()).map(warning).collect()
}

pub(super) fn open(url: &Path, args: &RepositoryArgs, create: bool, console: Console) -> Result<Repository, Failure> {
    open_with(url, args, args.store_credentials.as_deref(), create, console)
}

/// The repository of a group other than the root, and its URL. A flag takes precedence over the root's record.
pub(super) fn open_group(
    root: &Path,
    group: &GroupBackup,
    (args, flags): (&RepositoryArgs, &GroupRepositoryArgs),
    create: bool,
    console: Console,
) -> Result<(PathBuf, Repository), Failure> {
    let named = flags.repository_of(group.id, &group.name).or(group.repository.as_deref());
    let url = named.map_or_else(|| root.join(format!("groups/{}", group.id)), PathBuf::from);
    let credentials = flags.credentials_of(group.id, &group.name).or(args.store_credentials.as_deref());
    let repository = open_with(&url, args, credentials, create, console)?;
    Ok((url, repository))
}

/// What the backups at a URL say of the other groups' repositories: the newest record of each, newest first.
pub(super) fn recorded_groups(backups: &[Summary]) -> Vec<&GroupBackup> {
    let mut seen = std::collections::BTreeSet::new();
    let records = backups.iter().rev().flat_map(|backup| &backup.other_groups).filter(|record| record.backup.is_some());
    records.filter(|record| seen.insert((record.id, &record.repository))).collect()
}

/// The kit as it applies to the repository at `url`, with the flags that override it.
pub(super) fn kit_for(kit: &Kit, url: &Path, args: &RepositoryArgs) -> Result<Kit, Failure> {
    kit_with(kit, url, args, args.store_credentials.as_deref())
}

fn kit_with(kit: &Kit, url: &Path, args: &RepositoryArgs, credentials: Option<&Path>) -> Result<Kit, Failure> {
    let read = |path: &Path| {
        files::read_text(path).map_err(|error| Failure::from(&RepositoryError::Io(path.to_owned(), error)))
    };
    let (url, text) = (absolute_url(url_text(url)?), credentials.map(read).transpose()?);
    Ok(access::for_repository(kit, &url, args.store_endpoint.as_deref(), text.as_deref().map(String::as_str)))
}

fn url_text(url: &Path) -> Result<&str, Failure> {
    url.to_str().ok_or_else(|| Failure::usage("the repository's URL is not valid UTF-8"))
}

/// A URL that means the same in any working directory.
fn absolute_url(url: &str) -> String {
    if url.contains("://") { url.to_owned() } else { absolute(Path::new(url)).display().to_string() }
}

fn open_with(
    url: &Path,
    args: &RepositoryArgs,
    credentials: Option<&Path>,
    create: bool,
    console: Console,
) -> Result<Repository, Failure> {
    let opened = match &args.kit {
        Some(file) => {
            let kit = kit_with(file.read()?, url, args, credentials)?;
            let key = BackupKey::parse(kit.backup_key.as_bytes())
                .map_err(|error| Failure::usage(format!("the backup key in the kit {file} cannot be used: {error}")))?;
            let settings = access::settings(&kit);
            Repository::open_with(&kit.repository, (kit.store_endpoint.as_deref(), settings.as_deref()), key, create)
        }
        None => {
            let key = read_key(args.key_file.as_deref(), create)?;
            Repository::open(url_text(url)?, (args.store_endpoint.as_deref(), credentials), key, create)
        }
    };
    let repository = opened.map_err(|error| Failure::from(&error))?;
    let repository = args.store_timeout.into_iter().fold(repository, Repository::with_stall_timeout);
    Ok(repository.with_retry_notice(Arc::new(move |error| {
        console.remark(&format!("retrying a request to the repository: {error}"));
    })))
}

fn read_key(file: Option<&Path>, create: bool) -> Result<BackupKey, Failure> {
    let advice = if create {
        "; create one with `openssl rand -hex 32 > backup.key`, and store a copy away from the cluster"
    } else {
        ""
    };
    let file = file.ok_or_else(|| Failure::usage(format!("a repository needs --key-file{advice}")))?;
    // Its text would pass for a key, with which no backup opens and new ones could not be restored from the kit.
    if file.is_file() && files::read_text(file).is_ok_and(|text| Kit::decode(&text).is_ok()) {
        return Err(Failure::usage(format!("{} is a recovery kit; give it with --kit", file.display())));
    }
    BackupKey::read(file).map_err(|error| Failure::usage(format!("{error}{advice}")))
}

pub(super) fn describe(backup: &Summary) -> Vec<(&'static str, String)> {
    vec![
        ("backup", format!("{}, taken at {}", backup.id, when::format(backup.created_ms))),
        ("ledger", format!("{} entries, root {}", count(backup.tree_size), backup.root)),
        ("size", bytes(backup.bytes)),
    ]
}

/// The file in which the segments of one backup are cached.
pub(super) fn spool() -> anyhow::Result<std::fs::File> {
    tempfile::tempfile().context("cannot create a temporary file; set TMPDIR to a writable directory")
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

/// For a command that reads the newest backup by default. After a restore or a rescue, an older one may have more.
pub(super) async fn other_history_warning(repository: &Repository) -> Result<Option<String>, RepositoryError> {
    let others = Box::pin(recovery::repository::other_histories(repository)).await?;
    Ok(others
        .first()
        .map(|id| format!("another history may have writes that the newest backup lacks; read it with --backup {id}")))
}
