//! `entangle backup`, `entangle restore`, `entangle drill` and `entangle bucket restore`

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand as _};
use types::limits::MEMBERS_MAX;

use super::kit::KitFile;
use super::{RemoteArgs, ScheduleCommand};
use crate::exit::Failure;

/// How to open a backup repository.
#[derive(Args, Debug, Default)]
pub(crate) struct RepositoryArgs {
    /// Recovery kit, which has the repository, its credentials and its key; `-` reads standard input
    #[arg(long, value_name = "FILE", group = "repository_key")]
    pub(crate) kit: Option<KitFile>,
    /// File with the key that encrypts the repository, such as the output of `openssl rand -hex 32`
    #[arg(long, value_name = "FILE", group = "repository_key")]
    pub(crate) key_file: Option<PathBuf>,
    /// URL of a compatible service that holds the repository, instead of the provider's
    #[arg(long, value_name = "URL", requires = "repository_key")]
    pub(crate) store_endpoint: Option<String>,
    /// File of NAME=value lines with the repository's credentials [default: the provider's environment variables]
    #[arg(long, value_name = "FILE", requires = "repository_key")]
    pub(crate) store_credentials: Option<PathBuf>,
    /// Retry a request to the repository's service once it has made no progress for this long [default: 15s]
    #[arg(long, value_name = "DURATION", requires = "repository_key", value_parser = stall_timeout)]
    pub(crate) store_timeout: Option<Duration>,
}

impl RepositoryArgs {
    /// The repository that a flag has `given`, or else that of the kit.
    pub(crate) fn optional_url<'a>(&'a self, given: Option<&'a Path>) -> Result<Option<&'a Path>, Failure> {
        let kit = self.kit.as_ref().map(KitFile::read).transpose()?;
        Ok(given.or(kit.map(|kit| Path::new(&kit.repository))))
    }

    /// The same for a command that needs a repository.
    pub(crate) fn url<'a>(&'a self, given: Option<&'a Path>) -> Result<&'a Path, Failure> {
        self.optional_url(given)?.ok_or_else(|| Failure::usage("name the repository with --from, or give --kit"))
    }
}

fn stall_timeout(text: &str) -> Result<Duration, &'static str> {
    let timeout = humantime::parse_duration(text).ok().filter(|timeout| (1..=3600).contains(&timeout.as_secs()));
    timeout.ok_or("give a duration from 1s to 1h, such as 30s")
}

/// The repositories of the groups other than the root.
#[derive(Args, Debug, Default)]
pub(crate) struct GroupRepositoryArgs {
    /// Repository of one group; may be repeated [default: groups/NUMBER below the root's]
    #[arg(long, value_name = "GROUP=URL", requires = "repository_key", value_parser = of_group)]
    group_repository: Vec<(String, String)>,
    /// Credentials file for the repository of one group; may be repeated [default: that of the root's]
    #[arg(long, value_name = "GROUP=FILE", requires = "repository_key", value_parser = of_group)]
    group_credentials: Vec<(String, String)>,
}

impl GroupRepositoryArgs {
    pub(crate) fn repository_of(&self, id: u32, name: &str) -> Option<&str> {
        value_of(&self.group_repository, id, name)
    }

    pub(crate) fn credentials_of(&self, id: u32, name: &str) -> Option<&Path> {
        value_of(&self.group_credentials, id, name).map(Path::new)
    }

    /// Refuses a flag that names none of these groups: after a typo, a backup would leave its region.
    pub(crate) fn check<'a>(&self, groups: impl Iterator<Item = (u32, &'a str)>) -> Result<(), Failure> {
        let groups: Vec<_> = groups.collect();
        let mut named = self.group_repository.iter().chain(&self.group_credentials).map(|(group, _)| group);
        match named.find(|named| !groups.iter().any(|&(id, name)| is_group(named, id, name))) {
            Some(unknown) => Err(Failure::usage(format!(
                "--group-repository or --group-credentials names {unknown:?}, which is not one of the other groups; \
                 see `entangle group list`"
            ))),
            None => Ok(()),
        }
    }
}

fn is_group(text: &str, id: u32, name: &str) -> bool {
    text == name || text.parse() == Ok(id)
}

fn value_of<'a>(pairs: &'a [(String, String)], id: u32, name: &str) -> Option<&'a str> {
    pairs.iter().rfind(|(group, _)| is_group(group, id, name)).map(|(_, value)| value.as_str())
}

fn of_group(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(group, value)| !group.is_empty() && !value.is_empty());
    pair.map(|(group, value)| (group.to_owned(), value.to_owned())).ok_or("give a group's name, `=` and a value")
}

/// `entangle backup`, with or without its subcommand. Clap cannot derive a choice between required flags and a subcommand.
#[derive(Debug)]
pub(crate) enum BackupCommand {
    Take(Box<BackupArgs>),
    List(Box<BackupListArgs>),
    Schedule(Box<ScheduleCommand>),
}

impl Args for BackupCommand {
    fn augment_args(command: Command) -> Command {
        let list = BackupListArgs::augment_args(Command::new("list")).about("List the backups in a repository");
        let schedule = ScheduleCommand::augment_subcommands(Command::new("schedule"))
            .about("Let the cluster back itself up")
            .subcommand_required(true)
            .arg_required_else_help(true);
        BackupArgs::augment_args(command).subcommand(list).subcommand(schedule).subcommand_negates_reqs(true)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for BackupCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Some((name, of_subcommand)) = matches.subcommand() else {
            return Ok(Self::Take(Box::new(BackupArgs::from_arg_matches(matches)?)));
        };
        // Clap's `args_conflicts_with_subcommands` would also refuse global flags, as in `backup --json list`.
        let own = BackupArgs::augment_args(Command::new("backup"));
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if let Some(flag) = own.get_arguments().find(|flag| is_given(flag.get_id().as_str())) {
            let flag = flag.get_long().unwrap_or_default();
            let message = format!("--{flag} cannot stand before the subcommand `{name}`, whose flags follow it\n");
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        Ok(match name {
            "list" => Self::List(Box::new(BackupListArgs::from_arg_matches(of_subcommand)?)),
            _ => Self::Schedule(Box::new(ScheduleCommand::from_arg_matches(of_subcommand)?)),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// `entangle backup list`
#[derive(Args, Debug)]
pub(crate) struct BackupListArgs {
    /// Repository: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX [default: that of --kit]
    #[arg(long, value_name = "URL", requires = "repository_key", required_unless_present = "kit")]
    pub(crate) from: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    /// List the backups of this group, instead of those of the whole cluster
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
}

/// `entangle backup`
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// Repository: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. With --data: a new file
    #[arg(long, value_name = "URL")]
    pub(crate) to: PathBuf,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    #[command(flatten)]
    pub(crate) groups: GroupRepositoryArgs,
    /// Afterwards, delete all but the newest N backups
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<NonZeroUsize>,
    /// Also check that every kept backup can be restored, and replace damaged files that the new backup needs
    #[arg(long)]
    pub(crate) verify: bool,
    /// Continue even if the bodies of some large objects cannot be read; they are listed, and the exit code is 3
    #[arg(long, conflicts_with = "data")]
    pub(crate) without_bodies: bool,
    /// Back up this data directory of a stopped single node instead. Copy its keys directory (--keys, or DATA-keys) separately
    #[arg(long, value_name = "DIR", conflicts_with_all = ["key_file", "kit", "keep", "verify", "endpoint", "access_key", "profile", "ca"])]
    pub(crate) data: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle restore`
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Repository, with --key-file or --kit; otherwise the backup file of a stopped node [default: the repository of --kit]
    #[arg(long, value_name = "URL", required_unless_present = "kit")]
    pub(crate) from: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    /// Data directory to create: missing, empty, or that of an interrupted restore. With --kit and without this flag, the
    /// backup replaces a lost cluster, as this host's member of the cluster file
    #[arg(long, value_name = "DIR", required_unless_present_any = ["list", "kit"])]
    pub(crate) data: Option<PathBuf>,
    /// Directory for large objects, on a disk of the new node; may be repeated [default: the data directory]
    #[arg(long, value_name = "DIR", conflicts_with = "list")]
    pub(crate) disk: Vec<PathBuf>,
    /// Keys directory to create; for a backup file, that of the node that was backed up [default: DATA-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// List the backups in the repository, as `entangle backup list` does, and restore nothing
    #[arg(long, requires = "repository_key", conflicts_with_all = ["data", "backup"])]
    pub(crate) list: bool,
    /// Backup to restore [default: that of the interrupted restore, or the newest]
    #[arg(long, value_name = "ID", requires = "repository_key")]
    pub(crate) backup: Option<String>,
    /// Restore this group of a whole cluster's backup, instead of the root
    #[arg(long, value_name = "GROUP", requires = "repository_key")]
    pub(crate) group: Option<String>,
    /// Join token of the running root, or @FILE; to restore the root beside running groups, a token of one of them
    #[arg(long, value_name = "TOKEN", requires = "repository_key", conflicts_with = "list")]
    pub(crate) join: Option<String>,
    /// Trust file, or directory of them, that the backup's checkpoint must satisfy [default: the one in the backup]
    #[arg(long = "trust-file", visible_alias = "policy", value_name = "PATH", requires = "repository_key")]
    pub(crate) policy: Option<PathBuf>,
    /// Name of the new node: lower-case letters, digits and hyphens [default: derived from the region, or this host's member]
    #[arg(long, requires = "repository_key")]
    pub(crate) name: Option<String>,
    /// Region of the new node [default: the setting `region`, or else us-east-1]
    #[arg(long, requires = "repository_key")]
    pub(crate) region: Option<String>,
    /// Address at which other nodes reach it [default: 127.0.0.1:9700]
    #[arg(long, value_name = "HOST:PORT", requires = "repository_key")]
    pub(crate) mesh: Option<String>,
    /// Restore only the metadata here. The cluster reads large objects from the repository, and fetches them once it has N full members
    #[arg(long, value_name = "N", requires = "repository_key", conflicts_with = "list", value_parser = clap::value_parser!(u32).range(1..=MEMBERS_MAX as i64))]
    pub(crate) members: Option<u32>,
    /// Continue even if the bodies of some objects are missing or damaged; they are listed
    #[arg(long, requires = "repository_key")]
    pub(crate) without_bodies: bool,
    /// Without --data: continue although hosts of the lost cluster do not respond
    #[arg(long, requires = "kit", conflicts_with_all = ["data", "list"])]
    pub(crate) skip_network_check: bool,
    /// Without --data: expire nothing, send no events and take no backups until `entangle cluster release`
    #[arg(long, requires = "kit", conflicts_with = "list")]
    pub(crate) quarantine: bool,
    /// Without --data: restore as this user, for `entangle up --foreground`, even if the service is installed
    #[arg(long, requires = "kit", conflicts_with_all = ["data", "list"])]
    pub(crate) foreground: bool,
    /// This process already runs as the user of the service
    #[arg(long, hide = true, requires = "kit", conflicts_with_all = ["data", "list", "foreground"])]
    pub(crate) step: bool,
}

/// `entangle drill`
#[derive(Args, Debug)]
pub(crate) struct DrillArgs {
    /// Repository: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX [default: that of --kit]
    #[arg(long, value_name = "URL", requires = "repository_key", required_unless_present = "kit")]
    pub(crate) from: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    #[command(flatten)]
    pub(crate) groups: GroupRepositoryArgs,
    /// Backup to restore [default: the newest]
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
    /// Directory for the temporary copy, with space for the largest group
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) scratch: PathBuf,
    /// Fail if the backup is older than this, such as 2d
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) max_age: Option<Duration>,
    /// Trust file, or directory of them, that the backup's checkpoint must satisfy [default: the one in the backup]
    #[arg(long = "trust-file", visible_alias = "policy", value_name = "PATH")]
    pub(crate) policy: Option<PathBuf>,
    /// Record the result in the running cluster, for `status` and `doctor`. Only this uses the connection flags
    #[arg(long)]
    pub(crate) report: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket restore`
#[derive(Args, Debug)]
pub(crate) struct BucketRestoreArgs {
    /// What to restore, as s3://BUCKET or s3://BUCKET/PREFIX
    pub(crate) source: String,
    /// Repository: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX [default: that of --kit]
    #[arg(long, value_name = "URL", requires = "repository_key", required_unless_present = "kit")]
    pub(crate) from: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    #[command(flatten)]
    pub(crate) groups: GroupRepositoryArgs,
    /// Backup to restore from [default: that of the interrupted restore, or the newest]
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
    /// Bucket to create and restore into [default: BUCKET-restored]
    #[arg(long, value_name = "BUCKET")]
    pub(crate) into: Option<String>,
    /// Location of the new bucket [default: that of the bucket in the backup]
    #[arg(long, value_name = "NAME", conflicts_with = "merge")]
    pub(crate) location: Option<String>,
    /// Allow a bucket that exists. Keys with other contents there are left alone, and listed
    #[arg(long, requires = "into")]
    pub(crate) merge: bool,
    /// Read the orphan or spare copy in the group whose repository --from names, instead of the bucket that clients see
    #[arg(long)]
    pub(crate) orphan: bool,
    /// Also restore retention and legal holds. Nobody can delete a version in compliance mode before its date
    #[arg(long)]
    pub(crate) with_locks: bool,
    /// Continue even if some bodies are damaged or their KMS key is gone; they are listed, and the exit code is 3
    #[arg(long)]
    pub(crate) without_bodies: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}
