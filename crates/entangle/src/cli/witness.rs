//! The command line of witnesses, and of receipts that are to have their word.

use std::path::PathBuf;

use clap::Args;

use super::{PolicyArgs, RemoteArgs};

/// `entangle witness`
#[derive(Args, Debug)]
pub(crate) struct WitnessArgs {
    /// Directory for the witness's keys, its signed checkpoints and the clusters' trust files (in `logs`). Never run
    /// a copy of it
    #[arg(long, value_name = "DIR", default_value = "entangle-witness")]
    pub(crate) dir: PathBuf,
    /// HTTP listen address
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9800")]
    pub(crate) listen: String,
    /// Permanent name, such as witness.example.org/1 [default: derived from its key]
    #[arg(long)]
    pub(crate) name: Option<String>,
}

/// `entangle receipt upgrade`
#[derive(Args, Debug)]
pub(crate) struct ReceiptUpgradeArgs {
    /// A receipt or a saved x-entangle-receipt header value; the file is overwritten
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}
