//! `entangle restore` from a repository, and `entangle backup list`. `folder.rs` has the form for the backup file of a stopped node.

mod member;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use mesh::links::identity::{JoinError, Role, Token};
use recovery::backup::BackupError;
use recovery::repository::{Repository, RepositoryError, Restore, Restored, SOURCE_NAME, Summary};
use serde_json::{Value, json};
use server::cluster::ClusterError;
use types::GroupId;

use super::backup::parts::Parts;
use super::backup::{NAMED_MAX, describe, kit_for, open, open_group, other_history_warning};
use super::folder::{self, blocking, show};
use super::join::{read_token, refused};
use super::kit::access;
use super::release::QUARANTINED;
use super::serve::{absolute, quoted};
use super::trust::Trust;
use crate::cli::{BackupListArgs, GroupRepositoryArgs, RepositoryArgs, RestoreArgs};
use crate::console::{Console, Report, bytes, columns, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::settings::{Environment, Origin, Sourced, kms, new_region, reached};
use crate::when;

const DEFAULT_MESH: &str = "127.0.0.1:9700";
const REPEAT_REVOCATIONS: &str = "Access keys, roles and bucket settings are those of the backup. Repeat later revocations \
    and changes before clients connect.";
const RECOVERS_ROWS: &str = "The root takes newer access keys, roles and buckets from the running groups. Its own buckets, \
    the locations and the backup schedule are those of the backup, so repeat later changes to them.";

/// The node that a restore creates.
struct NewNode {
    data: PathBuf,
    keys: PathBuf,
    disks: Vec<PathBuf>,
    name: String,
    region: String,
    mesh: String,
}

/// A restore that has succeeded.
struct Finished {
    restored: Restored,
    wanted: Restore,
    /// The repository that was read.
    url: PathBuf,
    /// Whether the node has joined running groups.
    has_joined: bool,
}

pub(super) async fn run(
    args: RestoreArgs,
    yes: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let Some(data) = args.data.clone() else {
        if let Some(kit) = args.repository.kit.as_ref().filter(|_| !args.list) {
            return Box::pin(member::run(&args, kit, yes, console, environment)).await;
        }
        let from = args.repository.url(args.from.as_deref())?;
        let (url, repository, _) = locate(from, &args.repository, args.group.as_deref(), None, console).await?;
        return list(&repository, &url, &args.repository, console).await;
    };
    recovery::backup::await_data(&data).map_err(|error| Failure::failed(error.to_string()))?;
    let from = args.repository.url(args.from.as_deref())?.to_owned();
    let is_repository = from.is_dir() || from.to_string_lossy().contains("://") && !from.exists();
    if args.repository.key_file.is_none() && args.repository.kit.is_none() && !is_repository {
        return folder::run_restore(from, (data, args.disk), args.keys, console).await;
    }
    let region = new_region(args.region.as_deref(), environment, None)?;
    let node = NewNode {
        keys: args.keys.clone().unwrap_or_else(|| node::keys_beside(&data)),
        data,
        disks: args.disk.clone(),
        name: args.name.clone().unwrap_or_else(|| server::cluster::name_in(&region)),
        region,
        mesh: reached(&flag(args.mesh.as_deref().unwrap_or(DEFAULT_MESH), "mesh"))?,
    };
    let finished = Box::pin(restore(&args, node, console, environment)).await?;
    Ok(Report::done(finished.json(), restored_text(&finished, console)))
}

pub(super) async fn run_list(args: &BackupListArgs, console: Console) -> anyhow::Result<Report> {
    let from = args.repository.url(args.from.as_deref())?;
    let (url, repository, _) = locate(from, &args.repository, args.group.as_deref(), None, console).await?;
    list(&repository, &url, &args.repository, console).await
}

fn flag(text: &str, name: &'static str) -> Sourced {
    Sourced { text: text.to_owned(), origin: Origin::Flag(name) }
}

async fn restore(
    args: &RestoreArgs,
    node: NewNode,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Finished> {
    let join = args.join.as_deref().map(|text| flag(text, "join"));
    let token = join.as_ref().map(read_token).transpose()?;
    let has_seal_key = token.is_some() && kms::has_seal_key(environment)?;
    let trust = args.policy.as_deref().map(|path| Trust::read(path, "--trust-file")).transpose()?;
    let (from, data) = (args.repository.url(args.from.as_deref())?, &node.data);
    let (url, repository, backup) =
        locate(from, &args.repository, args.group.as_deref(), args.backup.as_deref(), console).await?;
    // All backups of a repository are of one group, and the restore itself reports a backup that does not open.
    let known = match repository.summary(backup.as_deref()).await {
        Ok(known) => Some(known),
        Err(error @ RepositoryError::Store(_)) => return Err(failure(&error.into(), data, None).into()),
        Err(_) => repository.list().await?.0.pop(),
    };
    if backup.is_none()
        && let Ok(Some(warning)) = other_history_warning(&repository).await
    {
        console.remark(&format!("warning: {warning}"));
    }
    let mut policy = None;
    if let Some(known) = &known {
        check_token(known, token.as_ref(), console)?;
        let log = format!("{}.entangle/group/{}", known.cluster, known.group);
        let unverified = |reason| Failure::new(Exit::Unverified, format!("the backup does not verify: {reason}"));
        policy = trust.as_ref().map(|trust| trust.for_log(&log)).transpose().map_err(unverified)?;
    }
    let wanted = Restore {
        backup,
        policy: policy.or_else(|| trust.as_ref().map(Trust::first)).map(|(_, policy)| policy.clone()),
        keys: absolute(&node.keys),
        data: absolute(data),
        disks: node.disks,
        name: node.name,
        region: node.region,
        mesh: node.mesh,
        without_bodies: args.without_bodies,
        replica_above: 0,
        members: args.members,
    };
    let (runtime, mut progress, asked) = (tokio::runtime::Handle::current(), Progress::new(&console), wanted.clone());
    let restore = move || {
        let mut report = |step| show(&mut progress, &step);
        let restored =
            server::cluster::restore(&repository, &asked, token.as_ref(), has_seal_key, &runtime, &mut report);
        restored.map_err(|error| failure(&error, &asked.data, token.as_ref().zip(join.as_ref())))
    };
    let restored = blocking(restore).await??;
    if args.members.is_some() {
        let target = source_credentials(&wanted);
        keep_credentials(&args.repository, &url, &target).with_context(|| {
            format!("the backup is restored, but put the repository's credentials in {}", target.display())
        })?;
    }
    if !files::sealed::has_sealed_keys(&wanted.keys) {
        console.remark(&format!(
            "the keys in {} are plain files; if the cluster was sealed, seal it again (docs/encryption.md#seal-the-keys)",
            wanted.keys.display()
        ));
    }
    let remark = part_remark(&restored, known.as_ref().filter(|_| wanted.backup.is_none()));
    remark.iter().for_each(|remark| console.remark(remark));
    Ok(Finished { restored, wanted, url, has_joined: args.join.is_some() })
}

/// The URL and the repository to read, and the backup in it. With `--group`, the root's backups say where those are.
async fn locate(
    from: &Path,
    access: &RepositoryArgs,
    group: Option<&str>,
    backup: Option<&str>,
    console: Console,
) -> anyhow::Result<(PathBuf, Repository, Option<String>)> {
    let (repository, wanted) = (open(from, access, false, console)?, backup.map(str::to_owned));
    let Some(name) = group else { return Ok((from.to_owned(), repository, wanted)) };
    let is_meant = |id: u32, known: &str| known == name || id.to_string() == name;
    let (backups, unreadable) = repository.list().await?;
    let own = backups.last().ok_or_else(|| nothing_opens(&unreadable))?.group;
    if is_meant(own, if own == GroupId::ROOT.0 { "root" } else { "" }) {
        return Ok((from.to_owned(), repository, wanted));
    }
    // `--backup` may name a backup of the root, or one in the group's repository.
    let of_root = backups.iter().find(|backup| Some(&backup.id) == wanted.as_ref());
    let records = of_root.into_iter().chain(backups.iter().rev().filter(|_| of_root.is_none()));
    let record = records.flat_map(|backup| &backup.other_groups).find(|group| is_meant(group.id, &group.name));
    let record = record.filter(|record| of_root.is_none() || record.backup.is_some());
    let record = record.ok_or_else(|| RepositoryError::NoGroup(name.to_owned()))?;
    let flags = (access, &GroupRepositoryArgs::default());
    let (url, repository) = open_group(from, record, flags, false, console)?;
    let backup = if of_root.is_some() { record.backup.clone() } else { wanted };
    Ok((url, repository, backup))
}

/// Says when a group does not get the backup that its restored root expects, or not its `newest` one.
fn part_remark(restored: &Restored, newest: Option<&Summary>) -> Option<String> {
    let (part, id) = (restored.part_of_root.as_ref()?, &restored.backup.id);
    if part != id {
        return Some(format!(
            "warning: the root was restored from a backup whose part for this group is {part}, so the two may disagree \
             about buckets; check `entangle status` once the node serves"
        ));
    }
    let newer = &newest.filter(|newest| newest.id != *id)?.id;
    Some(format!(
        "{id} is this group's part of the backup from which the root was restored; its newer backup {newer} needs --backup"
    ))
}

/// Refuses before the download what would fail after it.
fn check_token(backup: &Summary, token: Option<&Token>, console: Console) -> Result<(), Failure> {
    let advice = if backup.group == GroupId::ROOT.0 {
        "print one with `entangle cluster token` at a running node of another group"
    } else {
        "print one with `entangle cluster token` at a running node of the root group"
    };
    match token {
        Some(token) if token.role() == Role::Gateway => {
            Err(Failure::usage(format!("--join is a gateway token; {advice}")))
        }
        Some(token) if token.node().is_some() => {
            Err(Failure::usage(format!("a restore cannot use a token that was created with --for; {advice}")))
        }
        Some(token) if token.cluster().to_string() != backup.cluster => Err(Failure::usage(format!(
            "--join is a token of the cluster {}, and the backup is of the cluster {}; {advice}",
            token.cluster(),
            backup.cluster
        ))),
        None if backup.group != GroupId::ROOT.0 => Err(Failure::usage(format!(
            "this is a backup of group {}, which needs a join token in --join; {advice}. If the root is lost too, restore \
             it first",
            backup.group
        ))),
        None if !backup.other_groups.is_empty() => {
            console
                .remark("without --join this is a separate cluster with its own CA, so restore its other groups too");
            Ok(())
        }
        _ => Ok(()),
    }
}

fn failure(error: &ClusterError, data: &Path, join: Option<(&Token, &Sourced)>) -> Failure {
    let Failure { exit, mut sentence } = match (error, join) {
        (ClusterError::Join(JoinError::Unusable(reason)), _) => Failure::failed(reason.clone()),
        (ClusterError::Join(error), Some((token, given))) => refused(error, token, given),
        (ClusterError::RestoreToken(_), _) => Failure::usage(error.to_string()),
        _ => Failure::from(error),
    };
    let is_refusal = matches!(error, ClusterError::Restore(RepositoryError::Target(BackupError::OtherRestore { .. })));
    if !is_refusal && recovery::backup::refuse_unfinished(data).is_err() {
        sentence += &format!(". {} keeps what was downloaded, and the next run continues there", data.display());
    }
    Failure { exit, sentence }
}

fn nothing_opens(unreadable: &[String]) -> RepositoryError {
    unreadable.last().cloned().map_or(RepositoryError::Empty, RepositoryError::WrongKey)
}

/// Where a member looks for the credentials of the repository.
fn source_credentials(wanted: &Restore) -> PathBuf {
    wanted.keys.join("vaults").join(format!("{SOURCE_NAME}.env"))
}

/// Gives the new node the credentials with which it fetches the large bodies.
fn keep_credentials(args: &RepositoryArgs, url: &Path, target: &Path) -> anyhow::Result<()> {
    let text = match (&args.kit, &args.store_credentials) {
        (Some(file), _) => access::settings(&kit_for(file.read()?, url, args)?),
        (None, Some(file)) => Some(files::read_text(file)?.as_str().to_owned()),
        (None, None) => None,
    };
    Ok(text.map_or(Ok(()), |text| write_private(target, &text))?)
}

fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    path.parent().map_or(Ok(()), |parent| std::fs::DirBuilder::new().recursive(true).mode(0o700).create(parent))?;
    files::write_private(path, text)
}

impl Finished {
    fn json(&self) -> Value {
        json!({
            "backup": self.url.display().to_string(),
            "data": self.wanted.data.display().to_string(),
            "keys": self.wanted.keys.display().to_string(),
            "name": self.wanted.name,
            "region": self.wanted.region,
            "report": self.restored,
        })
    }

    /// What the members need in order to fetch the large bodies; empty unless those stay in the repository.
    fn fetch_text(&self) -> String {
        let Some(members) = self.wanted.members else { return String::new() };
        let access = if self.url.to_string_lossy().contains("://") {
            format!("the repository's credentials, in KEYS/vaults/{SOURCE_NAME}.env or in its environment")
        } else {
            format!("the repository at {}", absolute(&self.url).display())
        };
        let members = counted(members.into(), "member", "members");
        let mut text = format!(
            "\nThe cluster serves reads at once, and fetches the large objects once it has {members}; `entangle status` \
             shows the progress. Each member needs {access}.\n"
        );
        if !self.restored.is_locked {
            text.push_str("The repository cannot be locked. Suspend `backup --keep` there until the restore ends.\n");
        }
        text
    }

    /// The flags that name the new node's directories.
    fn directory_flags(&self) -> String {
        let [data, keys] = [&self.wanted.data, &self.wanted.keys].map(|path| quoted(&path.display().to_string()));
        format!("--data {data} --keys {keys}")
    }
}

fn restored_text(finished: &Finished, console: Console) -> String {
    let mut text = summary_text(finished, console);
    text.push_str(&format!("\n  entangle serve {}\n{}", finished.directory_flags(), finished.fetch_text()));
    if finished.restored.group == GroupId::ROOT.0 {
        text.push_str(&format!("\n{}\n", if finished.has_joined { RECOVERS_ROWS } else { REPEAT_REVOCATIONS }));
    }
    if finished.restored.quarantined {
        text.push_str(&format!("\n{QUARANTINED}\n"));
    }
    text + &group_commands(finished)
}

/// What was restored, and what was not.
fn summary_text(Finished { restored, wanted, .. }: &Finished, console: Console) -> String {
    let (style, mut rows) = (console.style, describe(&restored.backup));
    if restored.resumed {
        rows.push(("resumed", format!("this run downloaded {}", bytes(restored.downloaded_bytes))));
    }
    rows.push(("objects", counted(restored.objects, "version", "versions")));
    let Restored { replica, epoch, missing, vaults, .. } = restored;
    if restored.group != GroupId::ROOT.0 {
        rows.push(("group", restored.group.to_string()));
    }
    rows.push((
        "node",
        format!("{}, replica {replica}, the only member of epoch {epoch}, in {}", wanted.name, wanted.region),
    ));
    let failed = restored.backup.other_groups.iter().filter(|group| group.backup.is_none());
    let failed: Vec<&str> = failed.map(|group| group.name.as_str()).collect();
    if !failed.is_empty() {
        rows.push(("lacks groups", failed.join(", ")));
    }
    let head = if missing.is_empty() && (restored.backup.lacks_data || !failed.is_empty()) {
        style.bad(
            "The backup is restored, but it was incomplete when it was taken. Check `entangle status` once the node serves, \
             or choose another from `entangle backup list`.",
        )
    } else if missing.is_empty() && wanted.members.is_some() {
        style.good(&format!(
            "The metadata is restored, and {} of large objects wait in the repository.",
            bytes(restored.pending_bytes)
        ))
    } else if missing.is_empty() {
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
    text
}

/// How to restore the other groups; empty if there are none.
fn group_commands(finished: &Finished) -> String {
    let groups = &finished.restored.backup.other_groups;
    if groups.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "\nThen restore each group that is lost too, with a new token from this node:\n\n  entangle cluster token {} > token\n",
        finished.directory_flags()
    );
    text.extend(groups.iter().map(|group| format!("  entangle restore --group {} --join @token …\n", group.name)));
    text
}

async fn list(
    repository: &Repository,
    url: &Path,
    access: &RepositoryArgs,
    console: Console,
) -> anyhow::Result<Report> {
    let (backups, unreadable) = repository.list().await?;
    if backups.is_empty() {
        return Err(nothing_opens(&unreadable).into());
    }
    let flags = GroupRepositoryArgs::default();
    let mut parts = Parts::new(url, access, &flags, console);
    let mut incomplete: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for backup in &backups {
        for gap in parts.gaps(backup).await {
            incomplete.entry(&backup.id).or_default().push(gap.reason);
        }
    }
    let line = |backup: &Summary| {
        let (time, entries) = (when::format(backup.created_ms), counted(backup.tree_size, "entry", "entries"));
        let names: Vec<&str> = backup.other_groups.iter().map(|group| group.name.as_str()).collect();
        let note = match incomplete.get(backup.id.as_str()) {
            Some(reasons) => format!("; INCOMPLETE: {}", reasons.join("; ")),
            None if names.is_empty() => String::new(),
            None => format!("; with the groups {}", names.join(", ")),
        };
        format!("{:<24}  {time}  {:>10}  {entries}{note}\n", backup.id, bytes(backup.bytes))
    };
    let closed = unreadable
        .iter()
        .map(|id| format!("{id:<24}  does not open: it is damaged, or was made with another key or a newer release\n"));
    let text: String = backups.iter().map(line).chain(closed).collect();
    Ok(Report::done(json!({ "backups": backups, "unreadable": unreadable, "incomplete": incomplete }), text))
}
