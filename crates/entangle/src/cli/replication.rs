//! The flags of `entangle replication`, and those of a target that is a store.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::RemoteArgs;
use crate::bucket_path;
use crate::settings::size_of;

/// `entangle replication …`
#[derive(Subcommand, Debug)]
pub(crate) enum ReplicationCommand {
    /// Keep a plain copy of a bucket or prefix in another S3 store
    Add(Box<ReplicationAddArgs>),
    /// Show the lag of each copy, and the objects that are refused or held
    #[command(visible_alias = "list")]
    Status(ReplicationStatusArgs),
    /// Compare a bucket with its copies, and exit with 3 if one differs
    Check(ReplicationCheckArgs),
    /// Compare a bucket with its copies in the background, and send what differs
    Resync(ReplicationResyncArgs),
    /// Remove a bucket's rules, and leave its copies as they are
    #[command(visible_alias = "delete")]
    Remove(CopyArgs),
}

/// `entangle replication add`
#[derive(Args, Debug)]
pub(crate) struct ReplicationAddArgs {
    /// What to copy: `s3://BUCKET` or `s3://BUCKET/PREFIX`
    pub(crate) source: String,
    /// Existing bucket for the copy: `https://HOST/BUCKET`
    pub(crate) url: String,
    /// Name of the target and of the rule [default: the name of the source bucket]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Delete a key in the copy when it gets a delete marker
    #[arg(long)]
    pub(crate) delete_markers: bool,
    /// Also copy objects with SSE-KMS, as plain bytes
    #[arg(long)]
    pub(crate) kms: bool,
    #[command(flatten)]
    pub(crate) store: TargetStoreArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// How a store is reached, and what it gets.
#[derive(Args, Debug)]
pub(crate) struct TargetStoreArgs {
    /// AWS credentials file with a key for the other store
    #[arg(long, value_name = "FILE")]
    pub(crate) store_credentials: PathBuf,
    /// Profile in that file [default: `default`, or the only one]
    #[arg(long, value_name = "NAME")]
    pub(crate) store_profile: Option<String>,
    /// Pass permanent deletions on, which includes every deletion in a bucket without versioning
    #[arg(long)]
    pub(crate) deletions: bool,
    /// Region that the store is in, as a strict location names it; not the signing region
    #[arg(long, value_name = "NAME")]
    pub(crate) store_region: Option<String>,
    /// Region of the signatures [default: that of an Amazon endpoint, or us-east-1]
    #[arg(long, value_name = "NAME")]
    pub(crate) signing_region: Option<String>,
    /// Certificates (PEM) to trust for the store, instead of the system's
    #[arg(long, value_name = "FILE")]
    pub(crate) target_ca: Option<PathBuf>,
    /// Copy objects without their tags, for a store that has none
    #[arg(long)]
    pub(crate) no_tags: bool,
    /// Requests that each group has in flight [default: 64]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    pub(crate) parallel: Option<u32>,
    /// Bytes per second that each group sends, such as 50MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub(crate) rate: Option<u64>,
    /// Replace all settings of an existing target, and keep the changes that wait for it
    #[arg(long)]
    pub(crate) replace: bool,
}

/// `entangle replication status`
#[derive(Args, Debug)]
pub(crate) struct ReplicationStatusArgs {
    /// Show only the copies of this bucket, with all objects that they name
    #[arg(value_parser = bucket_path::parse_name)]
    pub(crate) bucket: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// The copies of one bucket.
#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// Bucket name
    #[arg(value_parser = bucket_path::parse_name)]
    pub(crate) bucket: String,
    /// Only the copy in this target
    #[arg(long, value_name = "NAME")]
    pub(crate) target: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle replication check`
#[derive(Args, Debug)]
pub(crate) struct ReplicationCheckArgs {
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
    /// Compare the bytes of every object, even if the ETags are equal
    #[arg(long)]
    pub(crate) download: bool,
}

/// `entangle replication resync`
#[derive(Args, Debug)]
pub(crate) struct ReplicationResyncArgs {
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
    /// Also replace the held objects of the copy, and delete them where the rules pass deletions on
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    size_of(text).filter(|rate| *rate >= 64 * 1024).ok_or("write it as 50MiB or a number of bytes, at least 64KiB")
}
