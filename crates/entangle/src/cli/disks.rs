//! The flags of `entangle disk`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{NodeArgs, NodeViewArgs, RemoteArgs};

/// `entangle disk …`
#[derive(Subcommand, Debug)]
pub(crate) enum DiskCommand {
    /// List the node's disks with their health and space
    List(NodeViewArgs),
    /// Add an empty directory as a disk, or end the drain of a disk
    Add(DiskArgs),
    /// Stop writing to a disk, and move its contents to the other disks in the background
    Drain(DiskDrainArgs),
    /// Use the new, empty disk at the path of a lost one. Never for a disk that is only not mounted
    Replace(DiskArgs),
    /// Forget a drained disk; nothing on it is deleted
    Remove(DiskRemoveArgs),
}

/// `entangle disk add` and `replace`
#[derive(Args, Debug)]
pub(crate) struct DiskArgs {
    /// Directory of the disk on the node
    pub(crate) path: PathBuf,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle disk drain`
#[derive(Args, Debug)]
pub(crate) struct DiskDrainArgs {
    #[command(flatten)]
    pub(crate) disk: DiskArgs,
    /// Wait until the disk is drained
    #[arg(long)]
    pub(crate) wait: bool,
    /// Drain even if the other disks are too few for an erasure code
    #[arg(long)]
    pub(crate) force: bool,
}

/// `entangle disk remove`
#[derive(Args, Debug)]
pub(crate) struct DiskRemoveArgs {
    #[command(flatten)]
    pub(crate) disk: DiskArgs,
    /// Remove a disk that is not drained; objects without a copy elsewhere are lost
    #[arg(long)]
    pub(crate) force: bool,
}
