//! The command line of the mesh and of the simulated key server.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{NodeViewArgs, RemoteArgs};

/// `entangle mesh`
#[derive(Subcommand, Debug)]
pub(crate) enum MeshCommand {
    /// Show every link of the cluster: delay, loss, direct or relayed, key exchange and QKD state
    Status(NodeViewArgs),
    /// Explain which path one node uses to another, and why
    Explain(MeshExplainArgs),
    /// Show or set the cluster's mode of quantum key distribution (QKD), on all links or on one
    Qkd(MeshQkdArgs),
}

/// `entangle mesh qkd`
#[derive(Args, Debug)]
pub(crate) struct MeshQkdArgs {
    /// The new mode; `default` removes it
    #[arg(value_parser = ["off", "prefer", "require", "default"])]
    pub(crate) policy: Option<String>,
    /// The two ends of one link, by name or number
    #[arg(long, num_args = 2, value_name = "NODE", requires = "policy", action = clap::ArgAction::Set)]
    pub(crate) link: Vec<String>,
    /// Require keys although a link has no real QKD key now. That link stops carrying data
    #[arg(long, requires = "policy")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle mesh explain`
#[derive(Args, Debug)]
pub(crate) struct MeshExplainArgs {
    /// The sending node, by name or number
    pub(crate) from: String,
    /// The receiving node, by name or number
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle kme`
#[derive(Args, Debug)]
pub(crate) struct KmeArgs {
    /// Simulate the E91 protocol. Required: Entangle has no other source of QKD keys
    #[arg(long, required = true)]
    pub(crate) simulate: bool,
    /// IDs of the applications (SAEs) that share keys, separated by commas; for a cluster, the node names
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', default_value = "alice,bob")]
    pub(crate) sae: Vec<String>,
    /// Directory of the CA and the client certificates; missing files are created
    #[arg(long, value_name = "DIR", default_value = "entangle-kme")]
    pub(crate) dir: PathBuf,
    /// Address of the HTTPS port
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9900")]
    pub(crate) listen: String,
    /// Another name or IP address under which clients reach the server; may be repeated
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Vec<String>,
    /// Length of the fibre between any two sites
    #[arg(long, value_name = "KM", default_value_t = 20.0)]
    pub(crate) fibre_km: f64,
    /// Detector noise: clicks per second without a photon
    #[arg(long, value_name = "RATE", default_value_t = 500.0)]
    pub(crate) dark_counts: f64,
    /// Quality of the entangled source, from 0 to 1
    #[arg(long, value_name = "SHARE", default_value_t = 0.98)]
    pub(crate) visibility: f64,
    /// Share of the photons that an eavesdropper intercepts, from 0 to 1; all of them if no value is given
    #[arg(long, value_name = "SHARE", default_value_t = 0.0, num_args = 0..=1, default_missing_value = "1")]
    pub(crate) eavesdrop: f64,
}
