//! The command line, as clap reads it. `docs/cli.md` and the man pages are generated from the help texts here.

mod autopilot;
mod backup;
mod backup_schedule;
mod bench;
pub(crate) mod ca;
mod check;
mod cluster;
mod disks;
pub(crate) mod doctor;
mod erase;
mod evidence;
mod gateway;
mod groups;
mod help;
mod identity;
mod import;
pub(crate) mod kit;
mod kms_keys;
pub(crate) mod login;
mod mesh;
mod moves;
pub(crate) mod plan;
#[cfg(test)]
mod reference;
mod replication;
mod seal;
mod serve;
pub(crate) mod snapshot;
mod storage;
mod targets;
mod tokens;
pub(crate) mod up;
mod witness;

use std::path::PathBuf;

use clap::{Args, FromArgMatches as _, Parser, Subcommand};

pub(crate) use self::autopilot::{AutopilotCommand, RecordArgs, ReplayArgs};
pub(crate) use self::import::{CompareMode, ImportArgs};
pub(crate) use backup::{
    BackupArgs, BackupCommand, BackupListArgs, BucketRestoreArgs, DrillArgs, GroupRepositoryArgs, RepositoryArgs,
    RestoreArgs,
};
pub(crate) use backup_schedule::*;
pub(crate) use bench::{BenchApi, BenchArgs, BenchCommand, RaceArgs, RaceOp};
pub(crate) use check::KeysCheckArgs;
pub(crate) use cluster::{
    ClusterAddArgs, ClusterChangeArgs, ClusterCommand, ClusterFaultsArgs, ClusterInitArgs, ClusterNodesArgs,
    ClusterReplaceArgs, ClusterRescueArgs, ClusterRevokeArgs, ClusterRoleArgs, ClusterSalvageArgs, ClusterStatusArgs,
    ClusterStrictArgs, ClusterTokenArgs, ClusterZoneArgs, MaintenanceCommand,
};
pub(crate) use disks::{DiskArgs, DiskCommand};
pub(crate) use erase::EraseArgs;
pub(crate) use evidence::{LedgerEvidenceArgs, LedgerProveArgs};
pub(crate) use gateway::GatewayArgs;
pub(crate) use groups::{
    BucketCreateArgs, GroupAddArgs, GroupAdoptArgs, GroupCommand, GroupPurgeArgs, GroupRemoveArgs, GroupTokenArgs,
    LocationCommand, TokenArgs,
};
pub(crate) use identity::{
    BucketCommand, BucketDeleteArgs, BucketInlineLimitArgs, BucketQuotaArgs, BucketShowArgs, BucketUploadsArgs,
    ClusterRotateKeysArgs, KeyArgs, KeysAddArgs, KeysCommand, KeysRecoverArgs, KeysRotateArgs, KeysUpdateArgs,
    LedgerLogArgs, RightsArgs, RolesAddArgs, RolesCommand,
};
pub(crate) use kms_keys::KmsCommand;
pub(crate) use mesh::{KmeArgs, MeshCommand, MeshExplainArgs, MeshQkdArgs};
pub(crate) use moves::{BucketMoveArgs, BucketSplitArgs, GroupDrainArgs, MoveArgs};
pub(crate) use replication::{
    CopyArgs, ReplicationAddArgs, ReplicationCheckArgs, ReplicationCommand, ReplicationResyncArgs, TargetStoreArgs,
};
pub(crate) use seal::{SealCommand, SealMembersArgs};
pub(crate) use serve::ServeArgs;
pub(crate) use storage::{
    LedgerRebuildArgs, LedgerRetentionArgs, PlacementArgs, ScrubArgs, VaultChangeArgs, VaultCommand,
};
pub(crate) use targets::{TargetAddArgs, TargetCommand};
pub(crate) use tokens::ClusterFingerprintArgs;
pub(crate) use witness::{ReceiptUpgradeArgs, WitnessArgs};

/// S3-compatible object storage that spans regions, with a signed receipt for every write.
#[derive(Parser, Debug)]
#[command(name = "entangle", version = crate::VERSION, max_term_width = 110)]
#[command(after_help = "A bucket can be written as NAME or s3://NAME.\n\
    Exit codes: 0 success, 1 failure, 2 invalid usage, 3 verification failed, 4 not found, 5 unavailable.")]
pub(crate) struct Cli {
    /// Print one JSON document instead of text, also for errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long, global = true)]
    pub(crate) yes: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the arguments of the process. A request for help is returned as an error, as in clap.
    pub(crate) fn from_arguments() -> Result<Self, clap::Error> {
        Self::from_arg_matches(&help::command().try_get_matches()?)
    }
}

/// What to do.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a node
    #[command(
        after_help = "Flags override environment variables, which override the configuration file. SIGTERM or SIGINT \
        drains the node; a second signal stops it at once."
    )]
    Serve(Box<ServeArgs>),
    /// Make this host a member of the cluster that the cluster file describes
    Up(Box<up::UpArgs>),
    /// Run a stateless gateway in front of a cluster
    #[command(
        after_help = "Also reads the ENTANGLE_ variables of the same settings of `serve`. SIGTERM drains the gateway."
    )]
    Gateway(GatewayArgs),
    /// Run three regions in one process, and show writes, a partition and receipts
    Demo(DemoArgs),
    /// Create a cluster and manage its members
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Add groups of nodes, which give a cluster more capacity or keep buckets in a region
    #[command(subcommand)]
    Group(GroupCommand),
    /// Manage the locations that buckets can be created in
    #[command(subcommand)]
    Location(LocationCommand),
    /// Show the cluster's health, and the status of one node
    Status(StatusArgs),
    /// Check how the cluster is set up, and give the command for each finding
    Doctor(doctor::DoctorArgs),
    /// Show the background jobs of one node, with their progress and last errors
    #[command(after_help = "Exits with 1 if a job is failing, has panicked or is stalled.")]
    Jobs(NodeViewArgs),
    /// Read every copy of large objects now, repair what can be repaired, and name lost objects
    Scrub(ScrubArgs),
    /// Manage the disks that hold the large objects of one node
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Encrypt the keys directories of the members with a key service
    #[command(subcommand)]
    Seal(SealCommand),
    /// Manage external vaults: cloud buckets and shared directories
    #[command(subcommand)]
    Vault(VaultCommand),
    /// Inspect the links between the nodes of a cluster
    #[command(subcommand)]
    Mesh(MeshCommand),
    /// Inspect and control the automatic choice of read leases and homes
    #[command(subcommand)]
    Autopilot(AutopilotCommand),
    /// Run a simulated quantum key distribution (QKD) server for development and tests
    #[command(hide = true)]
    Kme(KmeArgs),
    /// Print every change under a prefix, once and in order
    #[command(
        after_help = "Reconnects when a node stops or is unreachable, and fails over to the nodes in --also. When \
        interrupted, prints the position from which to resume."
    )]
    Watch(WatchArgs),
    /// Keep a plain copy of a bucket in another S3 store
    #[command(subcommand)]
    Replication(ReplicationCommand),
    /// Manage the targets of notifications and replication: webhooks, NATS JetStream and S3 stores
    #[command(subcommand)]
    Target(TargetCommand),
    /// Fetch and verify receipts
    #[command(subcommand)]
    Receipt(ReceiptCommand),
    /// Audit the ledger of all writes
    #[command(subcommand)]
    Ledger(LedgerCommand),
    /// Run a witness that cosigns the checkpoints of other clusters
    Witness(WitnessArgs),
    /// Permanently erase an object and its history from every member
    #[command(
        after_help = "Existing proofs stay valid. Refused while a version is locked. Does not reach copies under other \
        keys, backups, receipts already given out, or the directories of former members."
    )]
    Erase(EraseArgs),
    /// Check a connection to a cluster, and save it for later commands
    Login(login::LoginArgs),
    /// Forget a saved connection
    Logout(login::LogoutArgs),
    /// Print the certificate and the fingerprint of the private CA for HTTPS
    Ca(ca::CaArgs),
    /// Manage access keys
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Manage roles, which give temporary credentials
    #[command(subcommand)]
    Roles(RolesCommand),
    /// Register the keys with which S3 clients may encrypt objects (SSE-KMS)
    #[command(subcommand)]
    Kms(KmsCommand),
    /// Create buckets, show their usage, and set quotas and placement
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Take snapshots of a bucket, roll it back, fork it, and prove what it held
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Copy buckets, versions and users from MinIO or another S3 store
    Import(Box<ImportArgs>),
    /// Back up a running node or cluster, or a stopped single node
    Backup(BackupCommand),
    /// Restore a backup into a new data directory, and verify it
    Restore(Box<RestoreArgs>),
    /// Test a backup: restore every group in isolation, read all data, and delete the copy
    Drill(Box<DrillArgs>),
    /// Write and check the recovery kit, which holds what a restore needs after the loss of every machine
    #[command(subcommand)]
    Kit(kit::KitCommand),
    /// Generate load and measure throughput and latency
    Bench(Box<BenchArgs>),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Write a man page for every command
    Man(ManArgs),
    /// Print the version of this program, and the newest cluster version that it supports
    Version,
}

/// `entangle demo`
#[derive(Args, Debug)]
pub(crate) struct DemoArgs {
    /// Three or five regions, separated by commas [default: us-east4,europe-west2,asia-northeast1]
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    pub(crate) regions: Vec<String>,
    /// Keep the nodes running afterwards, and print their endpoints and consoles
    #[arg(long)]
    pub(crate) stay: bool,
    /// S3 port of the first region; the others use the next ports. 0 picks free ports
    #[arg(long, default_value_t = 0)]
    pub(crate) port: u16,
    /// Log level or filter
    #[arg(long, value_name = "FILTER", default_value = "error")]
    pub(crate) log: String,
}

/// How to reach a running node.
#[derive(Args, Debug, Default, Clone)]
pub(crate) struct RemoteArgs {
    /// URL of the node's S3 port [env: ENTANGLE_ENDPOINT, AWS_ENDPOINT_URL] [default: http://127.0.0.1:9000]
    #[arg(long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Access key id [env: ENTANGLE_ACCESS_KEY, AWS_ACCESS_KEY_ID] [default: from the keys directory or an AWS profile]
    #[arg(long, value_name = "ID", requires = "secret_key")]
    pub(crate) access_key: Option<String>,
    /// Secret key. Other users can see flags, so prefer the environment [env: ENTANGLE_SECRET_KEY,
    /// AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "SECRET", requires = "access_key", allow_hyphen_values = true)]
    pub(crate) secret_key: Option<String>,
    /// Keys directory whose credentials file is used if no access key is given [default: entangle-data-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// Profile in ~/.aws/credentials or ~/.aws/config to take the access key from [env: AWS_PROFILE]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["access_key", "keys"])]
    pub(crate) profile: Option<String>,
    /// CA certificate (PEM) to trust for HTTPS instead of the system's [env: ENTANGLE_CA, AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Name or number of the group to administer; the node passes the requests on
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Option<String>,
}

/// The node that a command is about.
#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// Name or number of the node; any member passes the requests on [default: the node that responds]
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
}

/// A command that only shows the state of one node.
#[derive(Args, Debug)]
pub(crate) struct NodeViewArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle status`
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// Also show identifiers, the ledger, the journal, the disks, the autopilot and the links between nodes
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// Exit by the cluster's health: 0 if healthy, 1 if degraded, 5 if unavailable or unknown
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle watch`
#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    /// What to watch: s3://BUCKET or s3://BUCKET/PREFIX
    pub(crate) objects: String,
    /// Resume after this position from an earlier watch at any node, or `beginning` [default: now]
    #[arg(long, value_name = "POSITION")]
    pub(crate) after: Option<String>,
    /// Another node to fail over to; may be repeated
    #[arg(long, value_name = "URL")]
    pub(crate) also: Vec<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle receipt …`
#[derive(Subcommand, Debug)]
pub(crate) enum ReceiptCommand {
    /// Fetch the receipt of an object version
    Get(ReceiptGetArgs),
    /// Verify a receipt, proof or evidence file offline
    Verify(ReceiptVerifyArgs),
    /// Replace a receipt with the strongest proof now available for the same write
    Upgrade(ReceiptUpgradeArgs),
}

/// `entangle receipt get`
#[derive(Args, Debug)]
pub(crate) struct ReceiptGetArgs {
    /// The object: s3://BUCKET/KEY
    pub(crate) object: String,
    /// Version to prove [default: the current one]
    #[arg(long, value_name = "ID")]
    pub(crate) version_id: Option<String>,
    /// Write the receipt to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle receipt verify`
#[derive(Args, Debug)]
pub(crate) struct ReceiptVerifyArgs {
    /// A receipt, a saved x-entangle-receipt header value, or the output of `ledger prove` or `ledger evidence`; `-`
    /// reads standard input
    pub(crate) file: PathBuf,
    /// Also require cosignatures from enough of the trust file's witnesses
    #[arg(long)]
    pub(crate) witnessed: bool,
    /// Also show the content digest, the order key, the entry in the ledger and the names of the signers
    #[arg(long, short)]
    pub(crate) verbose: bool,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
}

/// Whom to trust.
#[derive(Args, Debug, Default)]
pub(crate) struct PolicyArgs {
    /// Trust file with the cluster's public keys and quorum, or a directory with one for each group [env:
    /// ENTANGLE_POLICY] [default: entangle-data-keys/policy]
    #[arg(long = "trust-file", visible_alias = "policy", value_name = "PATH")]
    pub(crate) policy: Option<PathBuf>,
}

/// `entangle ledger …`
#[derive(Subcommand, Debug)]
pub(crate) enum LedgerCommand {
    /// Verify the whole ledger of every group of a running cluster, or a stopped data directory
    Verify(LedgerVerifyArgs),
    /// List who wrote what, oldest first
    Log(LedgerLogArgs),
    /// Print the newest signed checkpoint of a running node
    Checkpoint(LedgerCheckpointArgs),
    /// Print the cluster's trust file; compare it with another source before you trust it
    #[command(name = "trust-file", visible_alias = "policy")]
    Policy(LedgerPolicyArgs),
    /// Fetch proofs of an object's history, or of the entry at an order key
    Prove(LedgerProveArgs),
    /// Search signed files for a node that contradicted itself, and assemble the evidence
    Evidence(LedgerEvidenceArgs),
    /// Show the ledger's archive, or set for how long it keeps the details of old writes
    Retention(LedgerRetentionArgs),
    /// Let a stopped single node start again after its ledger directory was lost. Never for a volume that is only not mounted
    Rebuild(LedgerRebuildArgs),
}

/// `entangle ledger verify`
#[derive(Args, Debug)]
pub(crate) struct LedgerVerifyArgs {
    /// Check the ledger, journal, state and bodies in this data directory of a stopped node
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoint", "access_key", "profile", "ca", "node"])]
    pub(crate) data: Option<PathBuf>,
    /// Pass although these entries are lost, as the operator has confirmed; may be repeated
    #[arg(long, value_name = "GROUP:FIRST-LAST", conflicts_with = "data")]
    pub(crate) allow_gap: Vec<String>,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle ledger checkpoint`
#[derive(Args, Debug)]
pub(crate) struct LedgerCheckpointArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle ledger trust-file`
#[derive(Args, Debug)]
pub(crate) struct LedgerPolicyArgs {
    /// Write the trust file here instead of standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Write the trust file of every group into this directory
    #[arg(long, value_name = "DIR", conflicts_with = "out")]
    pub(crate) out_dir: Option<PathBuf>,
    /// Derive the trust file from this earlier one, the root's, or a directory of them, verifying every membership
    /// change since
    #[arg(long, value_name = "PATH")]
    pub(crate) from: Option<PathBuf>,
    /// Make the trust file require this many witness cosignatures
    #[arg(long, value_name = "COUNT")]
    pub(crate) witnesses: Option<usize>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle completions`
#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    pub(crate) shell: clap_complete::Shell,
}

/// `entangle man`
#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// Directory for the pages, such as ~/.local/share/man/man1; created if missing
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::settings::TABLE;

    #[test]
    fn clap_finds_no_fault() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_setting_has_its_flag_and_reaches_its_key() {
        let command = Cli::command();
        let serve = command.find_subcommand("serve").unwrap();
        for row in TABLE {
            assert!(serve.get_arguments().any(|flag| flag.get_long() == Some(row.flag)), "--{}", row.flag);
            let cli = Cli::parse_from(["entangle", "serve", &format!("--{}", row.flag), "given"]);
            let Command::Serve(serve) = cli.command else { panic!("not serve") };
            assert_eq!(serve.layer().get(row.key).map(String::as_str), Some("given"), "--{}", row.flag);
        }
    }

    #[test]
    fn bucket_flags_take_the_scheme() {
        let cli = Cli::parse_from(["entangle", "import", "http://127.0.0.1:1", "--bucket=s3://a/", "--bucket=b"]);
        let Command::Import(import) = cli.command else { panic!("not import") };
        assert_eq!(import.bucket, ["a", "b"]);
        let cli = Cli::parse_from(["entangle", "bench", "--bucket=s3://a"]);
        let Command::Bench(bench) = cli.command else { panic!("not bench") };
        assert_eq!(bench.bucket, "a");
    }

    #[test]
    fn an_access_key_needs_its_secret() {
        assert!(Cli::try_parse_from(["entangle", "status", "--access-key", "x"]).is_err());
        assert!(Cli::try_parse_from(["entangle", "status", "--access-key", "x", "--secret-key", "y"]).is_ok());
        // One in 64 generated secrets begins with a hyphen.
        assert!(Cli::try_parse_from(["entangle", "status", "--access-key", "x", "--secret-key", "-6y"]).is_ok());
    }
}
