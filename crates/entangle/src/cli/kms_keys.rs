//! The flags of `entangle kms`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::{NodeViewArgs, RemoteArgs};

/// `entangle kms …`
#[derive(Subcommand, Debug)]
pub(crate) enum KmsCommand {
    /// Let S3 clients use a key of the key service
    Add(KmsAddArgs),
    /// List the registered keys and those that stored versions need, and whether the node can use them
    List(NodeViewArgs),
    /// Refuse a key for new objects; existing objects stay readable
    Remove(KmsKeyArgs),
}

/// `entangle kms remove`
#[derive(Args, Debug)]
pub(crate) struct KmsKeyArgs {
    /// Key ID that S3 clients send
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle kms add`
#[derive(Args, Debug)]
pub(crate) struct KmsAddArgs {
    #[command(flatten)]
    pub(crate) key: KmsKeyArgs,
    /// Name of the key in the key service [default: NAME]
    #[arg(long, value_name = "ID")]
    pub(crate) service_key: Option<String>,
    /// Bucket that may use the key, or a prefix and `*`; may be repeated [default: all]
    #[arg(long, value_name = "NAME")]
    pub(crate) bucket: Vec<String>,
    /// How long members keep using the key after it is disabled or the service fails, from 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = humantime::parse_duration)]
    pub(crate) cache: Duration,
    /// Replace all settings of a registered key, and start new data keys
    #[arg(long)]
    pub(crate) replace: bool,
}
