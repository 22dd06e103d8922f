//! `entangle backup schedule`

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use types::backups::{INTERVAL_S_MAX, INTERVAL_S_MIN};

use super::RemoteArgs;

/// `entangle backup schedule …`
#[derive(Subcommand, Debug)]
pub(crate) enum ScheduleCommand {
    /// Set or replace the schedule. The cluster tries a new repository first, and then takes a backup at once
    Set(Box<ScheduleSetArgs>),
    /// Show the schedule, its last runs and its problems
    Show(RemoteArgs),
    /// Start a backup now
    Run(ScheduleRunArgs),
    /// Resume the backups after a key rotation under their present key, which former members know
    KeepKey(RemoteArgs),
    /// Stop the scheduled backups. The backups and the backup key stay
    Remove(RemoteArgs),
    /// Carry out one run for the node that has started this process
    #[command(hide = true)]
    Worker,
}

/// `entangle backup schedule set`
#[derive(Args, Debug)]
pub(crate) struct ScheduleSetArgs {
    /// Repository: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or an absolute path on the members
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,
    /// Time from one backup to the next, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    pub(crate) every: Duration,
    /// After each backup, delete all but the newest N [default: delete none]
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<NonZeroU32>,
    /// Time between two verifications of all kept backups; each backup verifies what it adds [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    pub(crate) verify_every: Option<Duration>,
    /// Time from one drill to the next [default: no drills]
    #[arg(long, value_name = "DURATION", value_parser = interval, requires = "drill_on")]
    pub(crate) drill_every: Option<Duration>,
    /// Member that runs the drills
    #[arg(long, value_name = "NAME", requires = "drill_every")]
    pub(crate) drill_on: Option<String>,
    /// Directory on that member for the temporary copy, with space for the largest group [default: its data directory]
    #[arg(long, value_name = "DIR", requires = "drill_every")]
    pub(crate) drill_scratch: Option<String>,
    /// Key of a repository that has backups already [default: the cluster's backup key, which it generates once]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// URL of a compatible service that holds the repository, instead of the provider's
    #[arg(long, value_name = "URL")]
    pub(crate) store_endpoint: Option<String>,
    /// Region of a repository at s3://
    #[arg(long, value_name = "REGION")]
    pub(crate) store_region: Option<String>,
    /// File with the repository's credentials, which the cluster stores sealed [default: the stored ones, or each member's own]
    #[arg(long, value_name = "FILE")]
    pub(crate) store_credentials: Option<PathBuf>,
    /// Drop the stored credentials, so that each member uses its own environment
    #[arg(long, conflicts_with = "store_credentials")]
    pub(crate) member_credentials: bool,
    /// The directory in --to is mounted at that path on every member
    #[arg(long)]
    pub(crate) shared_directory: bool,
    /// Repository of one group; may be repeated [default: groups/NUMBER below the root's]
    #[arg(long, value_name = "GROUP=URL", value_parser = group_and_url)]
    pub(crate) group_repository: Vec<(String, String)>,
    /// Do not try the repository first
    #[arg(long)]
    pub(crate) skip_check: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle backup schedule run`
#[derive(Args, Debug)]
pub(crate) struct ScheduleRunArgs {
    /// Also verify all kept backups, and replace damaged files that the new one needs
    #[arg(long)]
    pub(crate) verify: bool,
    /// Start the scheduled drill instead
    #[arg(long, conflicts_with = "verify")]
    pub(crate) drill: bool,
    /// Wait for the result, and exit with 1 if the run fails
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let is_interval = |interval: &Duration| (INTERVAL_S_MIN..=INTERVAL_S_MAX).contains(&interval.as_secs());
    humantime::parse_duration(text).ok().filter(is_interval).ok_or("give a duration from 1m to 366d, such as 1d")
}

fn group_and_url(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(group, url)| !group.is_empty() && !url.is_empty());
    pair.map(|(group, url)| (group.to_owned(), url.to_owned())).ok_or("give a group's name, `=` and a URL")
}
