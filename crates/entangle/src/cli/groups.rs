//! The flags of `entangle group`, `entangle location` and `entangle bucket create`.

use std::num::NonZeroU16;

use clap::{Args, Subcommand};

use super::{ClusterNodesArgs, RemoteArgs};

/// `entangle group …`
#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// Add a group, and print a join token for each of its members
    #[command(after_help = "Start each node with `entangle serve --join`, in any order.")]
    #[command(visible_alias = "create")]
    Add(GroupAddArgs),
    /// Print a join token for one more member of a group
    Token(GroupTokenArgs),
    /// List the groups with their health, size and load, and the moves in progress
    List(ClusterNodesArgs),
    /// Move all buckets out of a group, so that it can be removed
    Drain(super::GroupDrainArgs),
    /// Remove a group that is drained, unused, or lost for good
    #[command(visible_alias = "delete")]
    Remove(GroupRemoveArgs),
    /// Make a group copy all keys and bucket settings from the root group again
    Resync(NamedArgs),
    /// Let a restored root continue without the newer keys and buckets of a silent group
    #[command(after_help = "Unless another group has reported, keys that were revoked since the backup work again, \
                            and this command needs a key from `entangle keys recover`.")]
    Skip(NamedArgs),
    /// Serve a bucket's missing objects from the orphan or spare copy in a group
    Adopt(GroupAdoptArgs),
    /// Permanently delete a group's orphan or spare copy of a bucket, or give up missing objects
    Purge(GroupPurgeArgs),
}

/// `entangle group add`
#[derive(Args, Debug)]
pub(crate) struct GroupAddArgs {
    /// Name: lower-case letters, digits and hyphens
    pub(crate) name: String,
    /// Refuse nodes and vaults outside these regions; cannot be changed later [default: any region]
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub(crate) regions: Vec<String>,
    /// Members that the group needs before it gets buckets
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=32))]
    pub(crate) members: u32,
    #[command(flatten)]
    pub(crate) token: TokenArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle group token`
#[derive(Args, Debug)]
pub(crate) struct GroupTokenArgs {
    /// Name or number of the group
    pub(crate) name: String,
    /// The node only joins, and waits for `cluster add` or `cluster replace`
    #[arg(long)]
    pub(crate) spare: bool,
    /// Admit only the node on which `entangle cluster fingerprint` has printed this
    #[arg(long = "for", value_name = "FINGERPRINT")]
    pub(crate) fingerprint: Option<mesh::links::identity::Fingerprint>,
    #[command(flatten)]
    pub(crate) token: TokenArgs,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// What a group's join tokens say.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    /// Days until a token expires [default: 7]
    #[arg(long, value_name = "N", value_parser = parse_days)]
    pub(crate) days: Option<NonZeroU16>,
    /// Time until a token expires, such as `15m`; instead of --days
    #[arg(long, value_name = "DURATION", value_parser = super::tokens::parse_valid, conflicts_with = "days")]
    pub(crate) valid: Option<std::num::NonZeroU32>,
    /// Mesh address that a new node contacts first [default: the responding node and two others]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) address: Option<String>,
}

/// `entangle group remove`
#[derive(Args, Debug)]
pub(crate) struct GroupRemoveArgs {
    /// Name or number of the group
    pub(crate) name: String,
    /// Continue even if the group holds orphaned buckets or spare copies, or its heir is degraded, smaller or short of space
    #[arg(long)]
    pub(crate) force: bool,
    /// Group that keeps its ledger [default: the one with most of its former buckets]
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["lost", "discard_ledger"])]
    pub(crate) heir: Option<String>,
    /// Do not hand over its ledger: give up its audit log, its trust file, and new receipts for the objects that it wrote
    #[arg(long, conflicts_with = "lost")]
    pub(crate) discard_ledger: bool,
    /// The group is lost for good and has no backup: permanently delete its buckets, and take it out of its locations
    #[arg(long)]
    pub(crate) lost: bool,
    /// Let sharded buckets continue without the objects that the lost group held
    #[arg(long, requires = "lost")]
    pub(crate) drop_shards: bool,
    /// How long the lost group must have left a change unconfirmed [default: 300]
    #[arg(long, value_name = "SECONDS", requires = "lost", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) silent_for: Option<u32>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle group adopt`
#[derive(Args, Debug)]
pub(crate) struct GroupAdoptArgs {
    /// Name or number of the group
    pub(crate) name: String,
    /// The bucket, as `group list` names it
    pub(crate) bucket: String,
    /// Serve the orphan in place of the bucket's present objects, which become an orphan
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle group purge`
#[derive(Args, Debug)]
pub(crate) struct GroupPurgeArgs {
    /// Name or number of the group
    pub(crate) name: String,
    /// The bucket, as `group list` names it
    pub(crate) bucket: String,
    /// Also delete the only copy of versions with a legal hold or a retention in governance mode
    #[arg(long)]
    pub(crate) bypass_locks: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle group resync`, `entangle group skip` and `entangle location remove`
#[derive(Args, Debug)]
pub(crate) struct NamedArgs {
    /// Its name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle location …`
#[derive(Subcommand, Debug)]
pub(crate) enum LocationCommand {
    /// Add a location, which clients choose for a new bucket with the location constraint
    #[command(visible_alias = "create")]
    Add(LocationAddArgs),
    /// List the locations
    List(ClusterNodesArgs),
    /// Remove a location that has no bucket
    #[command(visible_alias = "delete")]
    Remove(NamedArgs),
}

/// `entangle location add`
#[derive(Args, Debug)]
pub(crate) struct LocationAddArgs {
    /// Name: lower-case letters, digits and hyphens
    pub(crate) name: String,
    /// Groups that hold its buckets
    #[arg(long, value_name = "A,B", value_delimiter = ',', required = true)]
    pub(crate) groups: Vec<String>,
    /// Spread each new bucket over this many of the groups, by the hash of the key. Such a bucket has no snapshots
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) shards: u16,
    /// Nodes outside the groups' regions refuse requests for its objects, instead of forwarding them
    #[arg(long)]
    pub(crate) strict: bool,
    /// Also use it for buckets that are created without a location
    #[arg(long)]
    pub(crate) default: bool,
    /// Change the location if it exists. Its buckets stay where they are
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket create`
#[derive(Args, Debug)]
pub(crate) struct BucketCreateArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// Location that holds its objects [default: the default location, or the root group]
    #[arg(long, value_name = "NAME")]
    pub(crate) location: Option<String>,
    /// If the bucket exists, leave it unchanged and succeed. It must be in the location that --location names
    #[arg(long)]
    pub(crate) if_absent: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

fn parse_days(text: &str) -> Result<NonZeroU16, &'static str> {
    text.parse().ok().filter(|days: &NonZeroU16| days.get() <= 365).ok_or("give a number from 1 to 365")
}
