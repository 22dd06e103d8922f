//! The flags of `entangle bucket move`, `entangle bucket split` and `entangle group drain`.

use clap::Args;

use super::RemoteArgs;
use crate::settings::size_of;

/// `entangle bucket move`
#[derive(Args, Debug)]
pub(crate) struct BucketMoveArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// Its new location
    #[arg(long, value_name = "NAME", required_unless_present = "cancel", conflicts_with = "cancel")]
    pub(crate) location: Option<String>,
    #[command(flatten)]
    pub(crate) common: MoveArgs,
}

/// `entangle bucket split`
#[derive(Args, Debug)]
pub(crate) struct BucketSplitArgs {
    #[command(flatten)]
    pub(crate) moved: BucketMoveArgs,
    /// Number of groups [default: all groups of the location]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(2..=64))]
    pub(crate) shards: Option<u16>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// `entangle group drain`
#[derive(Args, Debug)]
pub(crate) struct GroupDrainArgs {
    /// Name or number of the group
    pub(crate) name: String,
    /// Location for the buckets whose own location has no other group
    #[arg(long, value_name = "NAME", conflicts_with = "cancel")]
    pub(crate) location: Option<String>,
    #[command(flatten)]
    pub(crate) common: MoveArgs,
}

/// What the three commands share.
#[derive(Args, Debug)]
pub(crate) struct MoveArgs {
    /// Only show what would happen
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) dry_run: bool,
    /// Copy each bucket at no more than this many bytes a second, such as 50MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate, conflicts_with = "cancel")]
    pub(crate) rate: Option<u64>,
    /// Let a bucket leave a strict location
    #[arg(long)]
    pub(crate) leave_strict: bool,
    /// Store bodies by the new groups' default placement instead of the bucket's own
    #[arg(long)]
    pub(crate) default_placement: bool,
    /// Accept a new group that is degraded, short of space, or less redundant
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) force: bool,
    /// Return at once; `entangle group list` shows the progress
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Stop, and bring back the keys of buckets that have moved only in part
    #[arg(long)]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    size_of(text).filter(|rate| *rate >= 1024).ok_or("write it as 50MiB or a number of bytes, at least 1KiB")
}
