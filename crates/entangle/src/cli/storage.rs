//! The flags of `entangle scrub`, `vault`, `bucket placement`, `ledger retention` and `ledger rebuild`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use types::archive::RETENTION_SECONDS_MIN;

use super::{ClusterNodesArgs, GroupRepositoryArgs, RemoteArgs, RepositoryArgs};

/// `entangle scrub`
#[derive(Args, Debug)]
pub(crate) struct ScrubArgs {
    /// What to check: s3://BUCKET or s3://BUCKET/PREFIX [default: everything]
    pub(crate) objects: Option<String>,
    /// Backup repository from which to repair what has no good copy in the cluster [default: that of --kit]
    #[arg(long, value_name = "URL", requires = "repository_key")]
    pub(crate) from: Option<PathBuf>,
    /// Record ledger entries and undeletable objects without any good copy as lost, so that backups and erasures work again. For the ledger, this cannot be undone
    #[arg(long, conflicts_with = "objects")]
    pub(crate) accept_loss: bool,
    /// Continue a scrub of the same objects that a restart, a failure or --cancel has interrupted
    #[arg(long, conflicts_with_all = ["from", "kit", "accept_loss", "cancel"])]
    pub(crate) resume: bool,
    /// Cancel the scrubs that this command or the console has started. The background scrub continues
    #[arg(long, conflicts_with_all = ["objects", "from", "kit", "accept_loss"])]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) repository: RepositoryArgs,
    #[command(flatten)]
    pub(crate) groups: GroupRepositoryArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle ledger retention`
#[derive(Args, Debug)]
pub(crate) struct LedgerRetentionArgs {
    /// Forget the key, author and other details of older writes whose versions are gone, such as 400d or 84months. A shorter retention takes effect after 24 hours
    #[arg(long = "duration", visible_alias = "keep", value_name = "TIME", value_parser = retention)]
    pub(crate) keep: Option<Duration>,
    /// Keep all details from now on, as by default
    #[arg(long, conflicts_with = "keep")]
    pub(crate) off: bool,
    /// Do not ask before shortening the retention
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

fn retention(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text).ok().filter(|time| time.as_secs() >= RETENTION_SECONDS_MIN);
    time.ok_or("give a duration of at least one hour, such as 400d or 7y")
}

/// `entangle vault …`
#[derive(Subcommand, Debug)]
pub(crate) enum VaultCommand {
    /// Test a bucket or shared directory from every member, and add it as a vault
    Add(VaultAddArgs),
    /// List the vaults, their background requests and egress a month, and the placements
    List(ClusterNodesArgs),
    /// Take a vault out of all placements; its contents move in the background
    Drain(VaultChangeArgs),
    /// Drain a vault, wait until nothing depends on it, and forget it
    Remove(VaultChangeArgs),
    /// Use a vault again that was emptied or replaced, and refill it. Never for a directory that is only not mounted
    Adopt(VaultAdoptArgs),
}

/// `entangle vault add`
#[derive(Args, Debug)]
pub(crate) struct VaultAddArgs {
    /// Lower-case letters, digits and hyphens
    pub(crate) name: String,
    /// s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or an absolute directory
    pub(crate) url: String,
    /// Failure domain of the vault; not the signing region
    #[arg(long)]
    pub(crate) region: String,
    /// Address of the service [default: the provider's]
    #[arg(long, value_name = "URL")]
    pub(crate) vault_endpoint: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle vault drain` and `remove`
#[derive(Args, Debug)]
pub(crate) struct VaultChangeArgs {
    /// Name of the vault
    pub(crate) name: String,
    /// Continue even if redundancy or objects are lost
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle vault adopt`
#[derive(Args, Debug)]
pub(crate) struct VaultAdoptArgs {
    /// Name of the vault
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket placement`
#[derive(Args, Debug)]
pub(crate) struct PlacementArgs {
    /// s3://BUCKET, or s3:// for the cluster default
    pub(crate) bucket: String,
    /// Vaults to use
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', group = "target")]
    pub(crate) vaults: Vec<String>,
    /// Full copies of each chunk [default: one in each vault; on the members, one more than the failures tolerated]
    #[arg(long, value_name = "N", requires = "target", conflicts_with_all = ["code", "reset"], value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) copies: Option<u8>,
    /// Fewest copies on the members with which a write succeeds while members are down [default: 2]
    #[arg(long, value_name = "N", requires = "target", conflicts_with_all = ["vaults", "reset"], value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) min_copies: Option<u8>,
    /// Reed-Solomon code with K data and M parity fragments, over the vaults or the members
    #[arg(long, value_name = "K+M", requires = "target", conflicts_with = "reset")]
    pub(crate) code: Option<String>,
    /// Use the disks of the members: full copies, or fragments with --code
    #[arg(long, group = "target")]
    pub(crate) members: bool,
    /// Follow the cluster default
    #[arg(long, group = "target")]
    pub(crate) reset: bool,
    /// Accept vaults that do not survive the loss of one region, or a placement on the members that survives less than the default
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle ledger rebuild`
#[derive(Debug, Args)]
pub(crate) struct LedgerRebuildArgs {
    /// Data directory of the node
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
}
