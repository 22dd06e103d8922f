//! Shows the effect of a command that cannot be undone, and asks before it runs.
//!
//! Only a person at a terminal is asked, and `--yes` answers in advance. A lookup that fails only makes the description
//! less exact, because a key may have the right to make a change without the right to read what it affects.
//!
//! Some commands ask by themselves, because the question depends on their first steps: `bucket delete`, `bucket split`,
//! `keys add`, `group remove --lost`, `ledger retention`, `replication resync`, `snapshot rollback` and `target skip`.

use std::time::Duration;

use super::{erase, members, snapshot};
use crate::cli::{
    BackupCommand, BucketCommand, ClusterCommand, ClusterRotateKeysArgs, Command, DiskCommand, GroupCommand,
    KeysCommand, LedgerCommand, RemoteArgs, RolesCommand, ScheduleCommand, TargetCommand, VaultCommand,
};
use crate::console::{Console, counted, escaped, wrap};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const WIDTH: usize = 100;

/// What a command is about to do for good.
pub(super) struct Effect {
    description: String,
    question: String,
}

impl Effect {
    /// Both texts may quote names, and so are escaped here.
    pub(super) fn new(description: impl AsRef<str>, question: impl AsRef<str>) -> Self {
        Self { description: escaped(description.as_ref()), question: escaped(question.as_ref()) }
    }
}

/// Fails if the user declines.
pub(super) async fn confirm(command: &Command, console: Console, environment: &Environment) -> Result<(), Failure> {
    if !console.can_ask() {
        return Ok(());
    }
    let Some(Effect { description, question }) = effect(command, environment).await? else { return Ok(()) };
    let cluster = connection(command).map(|args| connect(args, environment)).transpose()?;
    let cluster = cluster.as_ref().map(cluster_line).unwrap_or_default();
    if console.confirm(&format!("{cluster}{}\n{question}", wrap(&description, WIDTH, ""))) {
        return Ok(());
    }
    Err(Failure::failed("nothing was changed"))
}

/// A connection for the lookups of a description.
pub(super) fn connect(args: &RemoteArgs, environment: &Environment) -> Result<Remote, Failure> {
    Remote::open_for(args, environment, LOOKUP_TIMEOUT)
}

/// The first line of a question. The endpoint may come from a saved connection, and clusters often have the same names.
pub(super) fn cluster_line(remote: &Remote) -> String {
    format!("Cluster at {}\n", remote.client.endpoint())
}

/// The connection of a command that has an effect on a cluster.
fn connection(command: &Command) -> Option<&RemoteArgs> {
    Some(match command {
        Command::Snapshot(command) => snapshot::effects::connection(command)?,
        Command::Backup(BackupCommand::Schedule(command)) => match &**command {
            ScheduleCommand::Set(args) => &args.remote,
            _ => return None,
        },
        Command::Erase(args) => &args.remote,
        Command::Cluster(ClusterCommand::Revoke(args)) => &args.remote,
        Command::Cluster(ClusterCommand::RotateKeys(args)) => &args.remote,
        Command::Cluster(ClusterCommand::Release(args) | ClusterCommand::Upgrade(args)) => &args.remote,
        Command::Cluster(ClusterCommand::Remove(args)) => &args.remote,
        Command::Cluster(ClusterCommand::Replace(args)) => &args.remote,
        Command::Cluster(ClusterCommand::Add(args)) => &args.remote,
        Command::Cluster(ClusterCommand::Role(args)) => &args.remote,
        Command::Keys(KeysCommand::Remove(args)) => &args.remote,
        Command::Keys(KeysCommand::Rotate(args)) => &args.key.remote,
        Command::Roles(RolesCommand::Remove(args)) => &args.remote,
        Command::Group(GroupCommand::Remove(args)) => &args.remote,
        Command::Group(GroupCommand::Purge(args)) => &args.remote,
        Command::Group(GroupCommand::Skip(args)) => &args.remote,
        Command::Bucket(BucketCommand::Uploads(args)) => &args.remote,
        Command::Bucket(BucketCommand::Restore(args)) => &args.remote,
        Command::Import(args) => &args.remote,
        Command::Disk(DiskCommand::Replace(args)) => &args.remote,
        Command::Disk(DiskCommand::Remove(args)) => &args.disk.remote,
        Command::Vault(VaultCommand::Adopt(args)) => &args.remote,
        Command::Vault(VaultCommand::Remove(args)) => &args.remote,
        Command::Target(TargetCommand::Remove(args)) => &args.target.remote,
        Command::Scrub(args) => &args.remote,
        _ => return None,
    })
}

async fn effect(command: &Command, environment: &Environment) -> Result<Option<Effect>, Failure> {
    Ok(match command {
        Command::Snapshot(command) => Box::pin(snapshot::effects::of(command, environment)).await?,
        Command::Erase(args) => Some(Box::pin(erase::effect(args, environment)).await?),
        Command::Cluster(ClusterCommand::Revoke(_)) => Some(Effect::new(
            "Every gateway that uses this token is disconnected and exits. The token never works again.",
            "Revoke the token?",
        )),
        Command::Cluster(ClusterCommand::RotateKeys(args)) => Some(of_rotation(args)),
        Command::Cluster(ClusterCommand::Release(_)) => Some(Effect::new(
            "A released copy takes the place of its source for good: it expires objects, sends events, asks the witnesses, \
             and writes to the vaults. The source must not run again.",
            "Release this cluster?",
        )),
        Command::Cluster(command) => Box::pin(members::effect(command, environment)).await?,
        Command::Keys(KeysCommand::Remove(args)) => {
            Box::pin(of_key_removal(&args.old_key, &connect(&args.remote, environment)?)).await
        }
        Command::Keys(KeysCommand::Rotate(args)) => Some(Effect::new(
            format!("The present secret stops working {}, and cannot be read back.", after(args.grace)),
            format!("Give the access key {} a new secret?", args.key.id),
        )),
        Command::Roles(RolesCommand::Remove(args)) => Some(Effect::new(
            "The role is deleted with its rights, and its sessions end at once.",
            format!("Remove the role {}?", args.name),
        )),
        Command::Group(command) => of_group(command),
        command => of_stored_data(command),
    })
}

fn of_rotation(args: &ClusterRotateKeysArgs) -> Effect {
    let mut description =
        "All join tokens, gateway tokens and temporary credentials stop working, and nodes that are not \
                           members are locked out. The cluster's backup schedule, if it has one, is suspended until you \
                           replace or keep its key."
            .to_owned();
    if args.access_keys {
        description += &format!(" The present secret of every access key stops working {}.", after(args.grace));
    }
    Effect::new(description, "Rotate the keys of the cluster?")
}

/// `None` if there is no such key.
async fn of_key_removal(id: &str, remote: &Remote) -> Option<Effect> {
    let used_ms = match remote.request(|api| api.keys()).await {
        Ok(listed) => listed.keys.iter().find(|key| key.access_key == id)?.last_used_ms,
        Err(_) => None,
    };
    let used = used_ms.map(|ms| format!(" It was last used {}.", when::ago(ms))).unwrap_or_default();
    Some(Effect::new(
        format!(
            "The key is deleted with its secret and its rights, and its sessions end.{used} `entangle keys disable` \
             refuses a key, and can be undone."
        ),
        format!("Remove the access key {id}?"),
    ))
}

fn of_group(command: &GroupCommand) -> Option<Effect> {
    Some(match command {
        GroupCommand::Remove(args) if !args.lost => {
            let mut description = "The nodes of the group can only return as new nodes.".to_owned();
            if args.force {
                description += " Its orphaned buckets and spare copies are given up.";
            }
            if args.discard_ledger {
                description += " Its audit log and trust file are lost, and its objects get no new receipts.";
            }
            Effect::new(description, format!("Remove the group {}?", args.name))
        }
        GroupCommand::Purge(args) => {
            let locks =
                if args.bypass_locks { ", even versions with a legal hold or a governance retention" } else { "" };
            Effect::new(
                format!(
                    "The group {} deletes its orphan or spare copy of {} for good{locks}. Missing objects are given up.",
                    args.name, args.bucket
                ),
                "Purge the bucket from this group?",
            )
        }
        GroupCommand::Skip(args) => Effect::new(
            "The root continues without the access keys and bucket settings that only this group has. Keys that were \
             revoked since the backup may work again.",
            format!("Skip the group {}?", args.name),
        ),
        _ => return None,
    })
}

fn of_stored_data(command: &Command) -> Option<Effect> {
    Some(match command {
        Command::Backup(BackupCommand::Take(args)) => Effect::new(
            format!(
                "After this backup, the repository keeps only the newest {}. Older ones are deleted.",
                counted(args.keep?.get() as u64, "backup", "backups")
            ),
            "Back up, and delete the older backups?",
        ),
        Command::Backup(BackupCommand::Schedule(command)) => {
            let ScheduleCommand::Set(args) = &**command else { return None };
            Effect::new(
                format!(
                    "After each backup, the repository keeps only the newest {}. Older ones are deleted, also those that \
                     it has now.",
                    counted(args.keep?.get().into(), "backup", "backups")
                ),
                "Set this schedule?",
            )
        }
        Command::Bucket(BucketCommand::Uploads(args)) if args.abort => {
            let which = match args.idle?.as_secs() {
                0 => "including running ones".to_owned(),
                seconds => format!("if they have been idle for {}", when::period(seconds)),
            };
            let prefix = args.prefix.as_ref().map(|prefix| format!(" below {prefix}")).unwrap_or_default();
            Effect::new(
                format!(
                    "The unfinished uploads of {}{prefix} lose their parts, {which}. Without --abort, this command lists them.",
                    args.bucket
                ),
                "Abort these uploads?",
            )
        }
        Command::Bucket(BucketCommand::Restore(args)) if args.with_locks => Effect::new(
            "Versions in compliance mode get their retention back. Nobody can delete them or their bucket before it ends.",
            format!("Restore {} with its locks?", args.source),
        ),
        Command::Import(args) if args.delete && !args.dry_run => Effect::new(
            "Imported versions that the source no longer has are deleted here too. With --dry-run, this command reports them.",
            "Import, and delete those versions?",
        ),
        Command::Disk(DiskCommand::Replace(args)) => Effect::new(
            "The node gives up what the old disk held, and objects without another copy are lost. If the disk is only not \
             mounted, mount it instead.",
            format!("Replace the disk {}?", args.path.display()),
        ),
        Command::Disk(DiskCommand::Remove(args)) if args.force => Effect::new(
            "Unless the disk is drained, objects without a copy elsewhere are lost.",
            format!("Remove the disk {}?", args.disk.path.display()),
        ),
        Command::Vault(VaultCommand::Adopt(args)) => Effect::new(
            "The cluster gives up what the vault held before, and refills it from other copies. If the directory is only \
             not mounted, mount it instead.",
            format!("Adopt the vault {}?", args.name),
        ),
        Command::Vault(VaultCommand::Remove(args)) if args.force => Effect::new(
            "Objects that cannot be moved out of the vault, and have no copy elsewhere, are lost.",
            format!("Remove the vault {}?", args.name),
        ),
        Command::Target(TargetCommand::Remove(args)) if args.force => Effect::new(
            "The events or objects that wait for the target are dropped, and are never sent.",
            format!("Remove the target {}?", args.target.name),
        ),
        Command::Scrub(args) if args.accept_loss => Effect::new(
            "Ledger entries without a good copy become a permanent gap, and undeletable objects without one are recorded \
             as lost. If a backup may have them, run `entangle scrub --from URL` first.",
            "Accept the loss?",
        ),
        Command::Ledger(LedgerCommand::Rebuild(args)) => Effect::new(
            "The node continues without the entries of its lost ledger directory. If that volume is only not mounted, \
             mount it instead.",
            format!("Rebuild the ledger of {}?", args.data.display()),
        ),
        _ => return None,
    })
}

fn after(grace: Duration) -> String {
    if grace.as_secs() == 0 { "at once".to_owned() } else { format!("in {}", when::period(grace.as_secs())) }
}
