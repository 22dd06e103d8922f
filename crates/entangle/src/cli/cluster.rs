//! The flags of `entangle cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{GroupRepositoryArgs, RemoteArgs, RepositoryArgs};

/// `entangle cluster …`
#[derive(Subcommand, Debug)]
pub(crate) enum ClusterCommand {
    /// Initialise the first node of a cluster, with its keys and certificate authority (CA)
    Init(ClusterInitArgs),
    /// Print a token that lets one node join, or gateways connect
    Token(ClusterTokenArgs),
    /// On a new node, create a key and print its fingerprint, to which `cluster token --for` binds a token
    Fingerprint(super::ClusterFingerprintArgs),
    /// Revoke a gateway token, and disconnect its gateways
    Revoke(ClusterRevokeArgs),
    /// Take and return the permit to stop a member, which one member holds at a time
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
    /// Show the cluster's health, and the region, state, version and free space of every member of every group
    #[command(after_help = "Exits with 5 if a group does not respond.")]
    Status(ClusterStatusArgs),
    /// List the nodes and show which are members
    Nodes(ClusterNodesArgs),
    /// Predict write latency, usable space and the cost of losing each region, for present or proposed members
    Plan(Box<super::plan::ClusterPlanArgs>),
    /// Make a node that has joined a member
    Add(ClusterAddArgs),
    /// Remove a member. Unless it is lost, keep it running until this returns
    Remove(ClusterChangeArgs),
    /// Replace a member, running or lost, with a node that has joined
    Replace(ClusterReplaceArgs),
    /// Make a member an arbiter or a full member
    Role(ClusterRoleArgs),
    /// List the key ranges that have read leases or a home
    #[command(name = "ranges", visible_alias = "zones")]
    Zones(ClusterNodesArgs),
    /// Set the read lease holders or the home of a key range
    #[command(name = "range", visible_alias = "zone")]
    Zone(ClusterZoneArgs),
    /// Raise the cluster version once all members run a newer build; cannot be undone
    Upgrade(ClusterNodesArgs),
    /// Set how many member failures are tolerated. With five or more members, tolerating fewer lowers write latency
    Faults(ClusterFaultsArgs),
    /// Show or set strict mode, which refuses a new access key without stated rights
    Strict(ClusterStrictArgs),
    /// Replace the cluster key and the CA key, which removed nodes still have
    RotateKeys(super::ClusterRotateKeysArgs),
    /// End the quarantine of a restored copy, which then sends events and writes to vaults in place of its source
    Release(ClusterNodesArgs),
    /// Build a new one-node cluster from a surviving member after the permanent loss of a quorum
    Rescue(ClusterRescueArgs),
    /// List the object writes that a stopped member has and the cluster lacks, and save them to files
    Salvage(ClusterSalvageArgs),
}

/// `entangle cluster status`
#[derive(Args, Debug)]
pub(crate) struct ClusterStatusArgs {
    /// Exit by the cluster's health: 0 if healthy, 1 if degraded, 5 if unavailable or unknown
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster salvage`
#[derive(Args, Debug)]
pub(crate) struct ClusterSalvageArgs {
    /// Data directory of the stopped member; its data is not modified
    #[arg(long, value_name = "DIR")]
    pub(crate) from: PathBuf,
    /// Its keys directory [default: FROM-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) from_keys: Option<PathBuf>,
    /// Save the objects and `manifest.json` in this new directory [default: only list them]
    #[arg(long, value_name = "DIR")]
    pub(crate) to: Option<PathBuf>,
    /// Data directory of another member, as a source of large objects; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) also: Vec<PathBuf>,
    /// Directory for a temporary copy of the member's state and ledger [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) scratch: Option<PathBuf>,
    /// A running member
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster rescue`
#[derive(Args, Debug)]
pub(crate) struct ClusterRescueArgs {
    /// Data directory of a stopped surviving member; it is not modified
    #[arg(long, value_name = "DIR")]
    pub(crate) from: PathBuf,
    /// Its keys directory [default: FROM-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) from_keys: Option<PathBuf>,
    /// Data directory or disk of an old member, as a source of large objects; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) also: Vec<PathBuf>,
    /// Data directory of the new node
    #[arg(long, value_name = "DIR", default_value = "entangle-data")]
    pub(crate) data: PathBuf,
    /// Its keys directory [default: DATA-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// Directory for large objects, on a disk of the new node; may be repeated [default: the data directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) disk: Vec<PathBuf>,
    /// Name of the new node: lower-case letters, digits and hyphens [default: derived from the region]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Region of the new node [default: the setting `region`, or else that of the surviving member]
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Address at which other nodes reach it
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9700")]
    pub(crate) mesh: String,
    /// Continue even if the bodies of some large objects are missing; they are listed
    #[arg(long)]
    pub(crate) without_bodies: bool,
    /// If one of several groups was rescued or restored since that member stopped: the highest replica number it has had
    #[arg(long, value_name = "NUMBER")]
    pub(crate) replica_above: Option<u32>,
    /// Backup repository; the rescue says what its newest backup has that the member lacks [default: that of --kit]
    #[arg(long, value_name = "URL", requires = "repository_key")]
    pub(crate) repository: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: RepositoryArgs,
    #[command(flatten)]
    pub(crate) groups: GroupRepositoryArgs,
}

/// `entangle cluster range`
#[derive(Args, Debug)]
pub(crate) struct ClusterZoneArgs {
    /// The key range: s3://BUCKET, s3://BUCKET/PREFIX, or s3:// for everything
    #[arg(value_name = "RANGE")]
    pub(crate) zone: String,
    /// Members that serve reads locally: `everyone`, `nobody`, or node names. Every write waits for all of them
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    pub(crate) leases: Option<Vec<String>>,
    /// Member that coordinates all writes to the range, or `nobody`. Helps when several regions write the same keys
    #[arg(long, value_name = "NODE")]
    pub(crate) home: Option<String>,
    /// A member
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster nodes`
#[derive(Args, Debug)]
pub(crate) struct ClusterNodesArgs {
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster remove`
#[derive(Args, Debug)]
pub(crate) struct ClusterChangeArgs {
    /// Name or replica number of the node
    pub(crate) node: String,
    /// Continue even if some large objects cannot be given enough copies, or would lie on one member or in one region
    #[arg(long)]
    pub(crate) force: bool,
    /// A member that stays
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster add`
#[derive(Args, Debug)]
pub(crate) struct ClusterAddArgs {
    /// Name or replica number of the node
    pub(crate) node: String,
    /// An arbiter votes, but holds no large bodies, leases or homes
    #[arg(long, value_parser = ["full", "arbiter"], default_value = "full")]
    pub(crate) role: String,
    /// Continue even if some large objects cannot be given enough copies
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster role`
#[derive(Args, Debug)]
pub(crate) struct ClusterRoleArgs {
    /// Name or replica number of the member
    pub(crate) node: String,
    /// An arbiter votes, but holds no large bodies, leases or homes
    #[arg(value_parser = ["full", "arbiter"])]
    pub(crate) role: String,
    /// Continue even if large objects would have fewer copies, or lie in one region
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster replace`
#[derive(Args, Debug)]
pub(crate) struct ClusterReplaceArgs {
    /// Name or replica number of the member that leaves
    pub(crate) old: String,
    /// Name or replica number of the node that replaces it
    pub(crate) new: String,
    /// Continue even if some large objects cannot be given enough copies, or if fewer regions could fail
    #[arg(long)]
    pub(crate) force: bool,
    /// A member that stays
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster strict`
#[derive(Args, Debug)]
pub(crate) struct ClusterStrictArgs {
    /// The new mode [default: show the current one]
    #[arg(value_parser = ["on", "off"])]
    pub(crate) mode: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster faults`
#[derive(Args, Debug)]
pub(crate) struct ClusterFaultsArgs {
    /// Failures to tolerate: at least 1, and fewer than half of the members
    pub(crate) number: u32,
    /// A member
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster init`
#[derive(Args, Debug)]
pub(crate) struct ClusterInitArgs {
    /// Data directory: a new one, or that of a stopped single node, whose data is kept [default: from this host's
    /// settings, or else entangle-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Keys directory [default: DATA-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// Name of the node: lower-case letters, digits and hyphens [default: from this host's settings, or else derived from the region]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Region of the node [default: the setting `region`, or else us-east-1]
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Address at which other nodes reach this one [default: from this host's settings, or else 127.0.0.1:9700]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) mesh: Option<String>,
}

/// `entangle cluster token`
#[derive(Args, Debug)]
pub(crate) struct ClusterTokenArgs {
    /// Data directory of any node of the cluster, running or not [default: from this host's settings, or else entangle-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Its keys directory [default: DATA-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// The node becomes a member by itself, without `cluster add`
    #[arg(long)]
    pub(crate) member: bool,
    /// A reusable token for `entangle gateway`, which admits no node
    #[arg(long, conflicts_with = "member")]
    pub(crate) gateway: bool,
    /// Members refuse administration through the gateways of this token
    #[arg(long, requires = "gateway", conflicts_with_all = ["member", "fingerprint"])]
    pub(crate) data_only: bool,
    /// Admit only the node on which `entangle cluster fingerprint` has printed this
    #[arg(long = "for", value_name = "FINGERPRINT", conflicts_with = "gateway")]
    pub(crate) fingerprint: Option<mesh::links::identity::Fingerprint>,
    /// Days until the token expires [default: 7; never with --gateway]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=365))]
    pub(crate) days: Option<u16>,
    /// Time until the token expires, such as `15m`; instead of --days
    #[arg(long, value_name = "DURATION", value_parser = super::tokens::parse_valid, conflicts_with = "days")]
    pub(crate) valid: Option<std::num::NonZeroU32>,
    /// Address that the new node contacts [default: this node and two others]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) address: Option<String>,
}

/// `entangle cluster revoke`
#[derive(Args, Debug)]
pub(crate) struct ClusterRevokeArgs {
    /// The token's ID, as `cluster token` and the gateway print it, or @FILE with the token
    pub(crate) token: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster maintenance …`
#[derive(Subcommand, Debug)]
pub(crate) enum MaintenanceCommand {
    /// Take the permit; refused while another member holds it, or if the quorum or any object needs this member
    Begin(MaintenanceArgs),
    /// Return the permit once the member is ready again
    End(MaintenanceArgs),
}

/// `entangle cluster maintenance begin` and `end`
#[derive(Args, Debug)]
pub(crate) struct MaintenanceArgs {
    /// Name or replica number of the node
    pub(crate) node: String,
    /// With `begin`: take the permit even if objects cannot be read without the node
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}
