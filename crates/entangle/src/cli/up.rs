//! The flags of `entangle up`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::settings::Layer;

/// `entangle up`
#[derive(Args, Debug)]
pub(crate) struct UpArgs {
    /// Join, or replace a lost member, with the token that `entangle up` has printed on a member, or with @FILE. Other
    /// users can see arguments, so on a shared host prefer the file [env: ENTANGLE_JOIN]
    pub(crate) token: Option<String>,
    /// The cluster file [env: ENTANGLE_CONFIG] [default: /etc/entangle/entangle.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The member that this host is [default: from the token, the keys directory or the host's addresses]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Confirm that the cluster has never existed, so that its first member creates it. Without this, a terminal asks
    #[arg(long, conflicts_with = "token")]
    pub(crate) new: bool,
    /// Run the node in this process, even if the service is installed
    #[arg(long)]
    pub(crate) foreground: bool,
    /// Continue although other hosts do not respond, or the UDP port is closed
    #[arg(long)]
    pub(crate) skip_network_check: bool,
    /// File with the credentials of the repository in `[backup]`, which the cluster then stores [default: for a new
    /// repository, the provider's variables, such as AWS_ACCESS_KEY_ID]
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    pub(crate) store_credentials: Option<PathBuf>,
    /// File with the backup key of a repository that has backups of this cluster already [default: generated]
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    pub(crate) key_file: Option<PathBuf>,
    /// Give the cluster the schedule of `[backup]` although its present one was set elsewhere
    #[arg(long, conflicts_with = "token")]
    pub(crate) replace_schedule: bool,
    /// How long to wait for a node that runs in the background to become ready
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Duration,
    /// Do only this step. The command runs each as the user of the service
    #[arg(long, hide = true, conflicts_with = "foreground")]
    pub(crate) step: Option<UpStep>,
}

/// What `entangle up` does before and after it starts the node.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UpStep {
    Enrol,
    /// The same while the service is active. A node that is still starting has not locked its directory.
    EnrolStarted,
    Report,
}

impl UpArgs {
    /// What was given, by key of the settings table.
    pub(crate) fn layer(&self) -> Layer {
        self.name.iter().map(|name| ("name", name.clone())).collect()
    }
}
