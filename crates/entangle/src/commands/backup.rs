//! `entangle backup`, with a repository for each group. `folder.rs` has the form for a stopped node.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::Request;
use node::repository::{self, BackupKey, GroupBackup, RESPONSE_LEN_MAX, Repository, RepositoryError};
use node::repository::{Source, SourceError, Summary, TakeOptions, Taken};
use serde_json::json;
use types::GroupId;

use super::every_group;
use super::folder::{self, show};
use super::serve::absolute;
use crate::cli::{BackupArgs, GroupRepositoryArgs, RepositoryArgs};
use crate::console::{Console, Report, bytes, columns, count, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::{GroupName, Remote};
use crate::settings::Environment;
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
    let backup = Backup { repository: open(&args.to, &args.repository, true, console)?, url: args.to.clone() };
    // A wrong endpoint or access key fails here, at once and before anything is written.
    remote.client.status().await.map_err(|error| remote.failure(&error))?;
    let groups = remote.groups().await?;
    args.groups.check(groups.iter().map(|group| (group.id, group.name.as_str())).skip(1))?;
    if groups.len() > 1 {
        return Box::pin(run_for_groups(&args, &remote, (groups, backup), console)).await;
    }
    let taken = backup.take(&remote, &args, Vec::new(), console).await?;
    Ok(backup.conclude(&taken, args.keep, true, console).await?)
}

/// Backs up the root last, so that its backup knows every bucket and cluster key that the other backups refer to. A group that
/// fails does not stop the others.
async fn run_for_groups(
    args: &BackupArgs,
    remote: &Remote,
    (mut groups, root): (Vec<GroupName>, Backup),
    console: Console,
) -> anyhow::Result<Report> {
    let warnings = residency_warnings(args, remote).await;
    warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));
    let others = groups.split_off(1);
    let (mut results, mut records) = (Vec::new(), Vec::new());
    for group in others {
        let repository = args.groups.repository_of(group.id, &group.name).map(absolute_url);
        let mut record = GroupBackup { id: group.id, name: group.name.clone(), repository, backup: None };
        let result = async {
            let (url, repository) = open_group(&args.to, &record, (&args.repository, &args.groups), true, console)?;
            let backup = Backup { url, repository };
            let taken = backup.take(&remote.for_group(group.id)?, args, Vec::new(), console).await?;
            Ok::<_, Failure>((backup, taken))
        };
        let result = result.await;
        record.backup = result.as_ref().ok().map(|(_, taken)| taken.backup.id.clone());
        records.push(record);
        results.push((group, result));
    }
    let taken = root.take(&remote.for_group(GroupId::ROOT.0)?, args, records, console).await;
    results.insert(0, (groups.swap_remove(0), taken.map(|taken| (root, taken))));
    // The newest complete set of backups must stay, and it is an older one unless every group has succeeded.
    let is_complete = results.iter().all(|(_, result)| result.as_ref().is_ok_and(|(_, taken)| is_sound(taken)));
    let mut reports = Vec::new();
    for (group, result) in results {
        let report = match result {
            Ok((backup, taken)) => backup.conclude(&taken, args.keep, is_complete, console).await,
            Err(failure) => Err(failure),
        };
        reports.push((group, report));
    }
    let mut report = every_group::combine(reports, console);
    report.json["warnings"] = json!(warnings);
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

/// The repository of one group.
struct Backup {
    url: PathBuf,
    repository: Repository,
}

impl Backup {
    async fn take(
        &self,
        remote: &Remote,
        args: &BackupArgs,
        groups: Vec<GroupBackup>,
        console: Console,
    ) -> Result<Taken, Failure> {
        let mut progress = Progress::new(&console);
        let options = TakeOptions { verify: args.verify, keep: args.keep, without_bodies: args.without_bodies };
        let mut report = |step| show(&mut progress, &step);
        let taken = repository::take_with_groups(&self.repository, remote, (options, groups), &mut report).await;
        taken.map_err(|error| Failure::from(&error))
    }

    /// Describes a backup, and deletes old ones if that is safe.
    async fn conclude(
        &self,
        taken: &Taken,
        keep: Option<NonZeroUsize>,
        may_delete: bool,
        console: Console,
    ) -> Result<Report, Failure> {
        let mut rows = describe(&taken.backup);
        rows.push(("written", bytes(taken.written_bytes)));
        if taken.repaired > 0 {
            rows.push(("repaired", counted(taken.repaired, "damaged file", "damaged files")));
        }
        let mut json = json!({ "backup": self.url.display().to_string(), "report": taken });
        if let Some(verified) = &taken.verified {
            rows.push((
                "verified",
                format!("{} can be restored", counted(verified.intact.len() as u64, "backup", "backups")),
            ));
        }
        // Older backups may hold what is missing or damaged, so none is deleted.
        if let Some(head) = defects(taken, &mut rows) {
            rows.extend(keep.map(|_| ("deleted", "nothing".to_owned())));
            let text = format!("{}\n\n{}", console.style.bad(&head), columns(console.style, &rows));
            return Ok(Report { exit: Exit::Unverified, json, text });
        }
        if keep.is_some() && !may_delete {
            rows.push(("deleted", "nothing, because another group's backup failed".to_owned()));
        } else if let Some(keep) = keep {
            match repository::prune(&self.repository, keep).await {
                Ok(pruned) => {
                    let deleted = counted(pruned.backups.len() as u64, "old backup", "old backups");
                    rows.push(("deleted", format!("{deleted}, {}", bytes(pruned.bytes))));
                    json["pruned"] = json!(pruned);
                }
                Err(RepositoryError::Locked) => {
                    rows.push(("deleted", "nothing, because another backup runs".to_owned()));
                }
                Err(error) => {
                    let Failure { exit, sentence } = Failure::from(&error);
                    let sentence = format!("the backup {} is complete, but --keep failed: {sentence}", taken.backup.id);
                    return Err(Failure { exit, sentence });
                }
            }
        }
        let head = console.style.good("The backup is complete.");
        Ok(Report::done(json, format!("{head}\n\n{}", columns(console.style, &rows))))
    }
}

fn is_sound(taken: &Taken) -> bool {
    taken.missing.is_empty() && taken.verified.as_ref().is_none_or(|verified| verified.damaged.is_empty())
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
    let advice = if create {
        "; create one with `openssl rand -hex 32 > backup.key`, and store a copy away from the cluster"
    } else {
        ""
    };
    let key_file =
        args.key_file.as_ref().ok_or_else(|| Failure::usage(format!("a repository needs --key-file{advice}")))?;
    let key = BackupKey::read(key_file).map_err(|error| Failure::usage(format!("{error}{advice}")))?;
    let url = url.to_str().ok_or_else(|| Failure::usage("the repository's URL is not valid UTF-8"))?;
    let repository = Repository::open(url, (args.store_endpoint.as_deref(), credentials), key, create)
        .map_err(|error| Failure::from(&error))?;
    let repository = args.store_timeout.into_iter().fold(repository, Repository::with_stall_timeout);
    Ok(repository.with_retry_notice(Arc::new(move |error| {
        console.remark(&format!("retrying a request to the repository: {error}"));
    })))
}

pub(super) fn describe(backup: &Summary) -> Vec<(&'static str, String)> {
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
