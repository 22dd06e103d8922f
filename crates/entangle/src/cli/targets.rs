//! The flags of `entangle target`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ClusterNodesArgs, RemoteArgs, TargetStoreArgs};
use crate::bucket_path;

/// `entangle target …`
#[derive(Subcommand, Debug)]
pub(crate) enum TargetCommand {
    /// List the targets with their ARNs and their lag
    List(ClusterNodesArgs),
    /// Define a webhook or a NATS JetStream subject to which buckets can send events
    #[command(visible_alias = "create")]
    Add(Box<TargetAddArgs>),
    /// Define an S3 store to which the replication rules of buckets can copy
    AddStore(Box<TargetAddStoreArgs>),
    /// Send a test event and wait for its confirmation, or check that a store can be listed and written
    Test(TargetArgs),
    /// Drop all events that wait for a target
    Skip(TargetSkipArgs),
    /// Remove a target
    #[command(visible_alias = "delete")]
    Remove(TargetRemoveArgs),
}

/// `entangle target test`
#[derive(Args, Debug)]
pub(crate) struct TargetArgs {
    /// Name of the target
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle target add`
#[derive(Args, Debug)]
pub(crate) struct TargetAddArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// `http://` or `https://` for a webhook; `nats://` or `tls://` for NATS, with commas between servers
    pub(crate) url: String,
    /// NATS subject, which a JetStream stream must cover
    #[arg(long, value_name = "SUBJECT")]
    pub(crate) subject: Option<String>,
    /// Whose event names and JSON the target expects
    #[arg(long, value_name = "FORMAT", value_parser = ["s3", "minio"], default_value = "s3")]
    pub(crate) format: String,
    /// Bucket that may use the target; may be repeated [default: all]
    #[arg(long, value_name = "NAME", value_parser = bucket_path::parse_name)]
    pub(crate) bucket: Vec<String>,
    /// File with a key in base64 that signs webhook requests
    #[arg(long, value_name = "FILE")]
    pub(crate) signing_secret_file: Option<PathBuf>,
    /// File with a bearer token for a webhook, or a NATS token
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// User for HTTP basic authentication or NATS
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub(crate) user: Option<String>,
    /// File with that user's password
    #[arg(long, value_name = "FILE", requires = "user")]
    pub(crate) password_file: Option<PathBuf>,
    /// NATS credentials file, or a file with an NKey seed
    #[arg(long, value_name = "FILE")]
    pub(crate) nats_credentials: Option<PathBuf>,
    /// Certificates (PEM) to trust for the target, instead of the system's
    #[arg(long, value_name = "FILE")]
    pub(crate) target_ca: Option<PathBuf>,
    /// Replace all settings of an existing target, and keep the events that wait for it
    #[arg(long)]
    pub(crate) replace: bool,
}

/// `entangle target add-store`
#[derive(Args, Debug)]
pub(crate) struct TargetAddStoreArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// `https://HOST/BUCKET` for the copy of one bucket, or `https://HOST` if each copy has the name of its source
    pub(crate) url: String,
    /// Bucket that may use the target; may be repeated
    #[arg(long, value_name = "NAME", required = true, value_parser = bucket_path::parse_name)]
    pub(crate) bucket: Vec<String>,
    #[command(flatten)]
    pub(crate) store: TargetStoreArgs,
}

/// `entangle target skip`
#[derive(Args, Debug)]
pub(crate) struct TargetSkipArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// `entangle target remove`
#[derive(Args, Debug)]
pub(crate) struct TargetRemoveArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Remove a target that rules name, or for which events wait; those events are dropped
    #[arg(long)]
    pub(crate) force: bool,
}
