//! The flags of `entangle keys`, `roles`, `bucket`, `ledger log` and `cluster rotate-keys`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::RemoteArgs;

/// `entangle keys …`
#[derive(Subcommand, Debug)]
pub(crate) enum KeysCommand {
    /// Add an access key and print its secret once. Without rights it is an administrator
    #[command(visible_alias = "create")]
    Add(KeysAddArgs),
    /// List access keys with their rights and their last use
    List(ListArgs),
    /// Show the rights of an access key
    Show(KeyArgs),
    /// Explain whether a request would be allowed; exits with 1 if not
    Check(super::KeysCheckArgs),
    /// Change an access key. Any rights given replace all its rights
    Update(KeysUpdateArgs),
    /// Give an access key a new secret
    Rotate(KeysRotateArgs),
    /// Refuse an access key and end its sessions, but keep its secret and its rights
    Disable(KeyArgs),
    /// Accept a disabled access key again
    Enable(KeyArgs),
    /// Remove an access key
    #[command(visible_alias = "delete")]
    Remove(KeysRemoveArgs),
    /// Get a new administrator's key without having one; run it on the host of a running member
    Recover(KeysRecoverArgs),
}

/// `entangle keys recover`
#[derive(Args, Debug)]
pub(crate) struct KeysRecoverArgs {
    /// Keys directory of the member; its credentials file gets the key [env: ENTANGLE_KEYS] [default: entangle-data-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
    /// How long to wait for the member
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Duration,
}

/// `entangle roles …`
#[derive(Subcommand, Debug)]
pub(crate) enum RolesCommand {
    /// Add or replace a role
    #[command(visible_alias = "create")]
    Add(Box<RolesAddArgs>),
    /// List roles
    List(ListArgs),
    /// Show a role
    Show(RoleArgs),
    /// Remove a role and end its sessions
    #[command(visible_alias = "delete")]
    Remove(RoleArgs),
}

/// `entangle bucket …`
#[derive(Subcommand, Debug)]
pub(crate) enum BucketCommand {
    /// Create a bucket
    #[command(visible_alias = "add")]
    Create(super::BucketCreateArgs),
    /// Delete a bucket
    #[command(visible_alias = "remove")]
    Delete(BucketDeleteArgs),
    /// List buckets with their usage, quotas and locations
    List(ListArgs),
    /// Show the usage, settings, placement and snapshots of a bucket
    #[command(after_help = "A setting that the access key may not read is shown as unknown.")]
    Show(BucketShowArgs),
    /// Set the quota of a bucket
    Quota(BucketQuotaArgs),
    /// List a bucket's unfinished multipart uploads, or abort them
    Uploads(BucketUploadsArgs),
    /// Set the size up to which a bucket's new objects are stored on every member
    InlineLimit(BucketInlineLimitArgs),
    /// Set whether a bucket ignores the leading slash of a key, as MinIO does
    LeadingSlash(BucketLeadingSlashArgs),
    /// Show or set where a bucket's bodies over its inline limit are stored
    Placement(super::PlacementArgs),
    /// Move a bucket to another location, while clients use it
    Move(super::BucketMoveArgs),
    /// Spread a bucket over more groups, while clients use it
    Split(super::BucketSplitArgs),
    /// Restore one bucket or prefix from a backup into the running cluster
    Restore(Box<super::BucketRestoreArgs>),
}

/// `entangle bucket show`
#[derive(Args, Debug)]
pub(crate) struct BucketShowArgs {
    /// Bucket name
    pub(crate) bucket: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket delete`
#[derive(Args, Debug)]
pub(crate) struct BucketDeleteArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// Also delete all its objects and their versions; this cannot be undone
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// The rights of a key or a role.
#[derive(Args, Debug)]
pub(crate) struct RightsArgs {
    /// Grant read, write or owner access, as LEVEL:s3://BUCKET/PREFIX; may be repeated
    #[arg(long, value_name = "GRANT")]
    pub(crate) allow: Vec<String>,
    /// Attach an IAM policy document
    #[arg(long, value_name = "FILE")]
    pub(crate) policy: Option<PathBuf>,
    /// Allow reading the cluster's status and configuration
    #[arg(long)]
    pub(crate) monitor: bool,
    /// Allow everything
    #[arg(long, conflicts_with_all = ["allow", "policy", "monitor"])]
    pub(crate) admin: bool,
}

/// A command that takes nothing but a node.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle keys add`
#[derive(Args, Debug)]
pub(crate) struct KeysAddArgs {
    /// Access key id [default: generated]
    pub(crate) new_key: Option<String>,
    /// Read the secret from this file, or `-` for standard input [default: generated]
    #[arg(long, value_name = "FILE", requires = "new_key")]
    pub(crate) secret_file: Option<PathBuf>,
    /// Description shown by `keys list`
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) description: String,
    #[command(flatten)]
    pub(crate) rights: RightsArgs,
    /// When the key expires: `90d`, or an RFC 3339 time
    #[arg(long, value_name = "WHEN")]
    pub(crate) expires: Option<String>,
    /// If the key exists, leave it unchanged and succeed, instead of replacing its secret
    #[arg(long, requires = "new_key")]
    pub(crate) if_absent: bool,
    /// Replace the secret of an existing key without asking at a terminal
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle keys show`, `disable` and `enable`
#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    /// Access key id
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle keys update`
#[derive(Args, Debug)]
pub(crate) struct KeysUpdateArgs {
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    /// New description
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    #[command(flatten)]
    pub(crate) rights: RightsArgs,
    /// New expiry, or `never`
    #[arg(long, value_name = "WHEN")]
    pub(crate) expires: Option<String>,
}

/// `entangle keys rotate`
#[derive(Args, Debug)]
pub(crate) struct KeysRotateArgs {
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    /// How long the old secret stays valid
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = humantime::parse_duration)]
    pub(crate) grace: Duration,
    /// Read the new secret from this file [default: generated]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
}

/// `entangle keys remove`
#[derive(Args, Debug)]
pub(crate) struct KeysRemoveArgs {
    /// Access key id
    pub(crate) old_key: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle roles show` and `remove`
#[derive(Args, Debug)]
pub(crate) struct RoleArgs {
    /// Role name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle roles add`
#[derive(Args, Debug)]
pub(crate) struct RolesAddArgs {
    #[command(flatten)]
    pub(crate) role: RoleArgs,
    #[command(flatten)]
    pub(crate) rights: RightsArgs,
    /// URL of the OIDC issuer to trust
    #[arg(long, value_name = "URL", requires_all = ["audience", "trusted"])]
    pub(crate) issuer: Option<String>,
    /// Audience that tokens must have
    #[arg(long, requires = "issuer")]
    pub(crate) audience: Option<String>,
    /// Subject to trust, with `*` and `?`; may be repeated
    #[arg(long, requires = "issuer", group = "trusted")]
    pub(crate) subject: Vec<String>,
    /// Instead of subjects, a claim that tokens must have, such as `groups=storage`; repeat a name to accept more values
    #[arg(long, value_name = "NAME=VALUE", requires = "issuer", group = "trusted")]
    pub(crate) claim: Vec<String>,
    /// Certificates (PEM) that verify the issuer [default: the system's]
    #[arg(long, value_name = "FILE", requires = "issuer")]
    pub(crate) issuer_ca: Option<PathBuf>,
    /// Access key that may assume the role; may be repeated
    #[arg(long, value_name = "ID")]
    pub(crate) trust_key: Vec<String>,
    /// Longest session, from 15m to 12h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = humantime::parse_duration)]
    pub(crate) max_session: Duration,
    /// Description shown by `roles list`
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) description: String,
}

/// `entangle bucket quota`
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("limit").required(true).multiple(true))]
pub(crate) struct BucketQuotaArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// Size limit, such as `500GiB`, or `none`
    #[arg(long, value_name = "SIZE", group = "limit")]
    pub(crate) size: Option<String>,
    /// Limit on object versions, or `none`
    #[arg(long, value_name = "N", group = "limit")]
    pub(crate) objects: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket uploads`
#[derive(Args, Debug)]
pub(crate) struct BucketUploadsArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// Only uploads whose key begins with this text
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Only uploads that have got no part for this long, such as `1h`; `0s` includes running ones
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) idle: Option<Duration>,
    /// Abort these uploads and delete their parts; needs `--idle`
    #[arg(long, requires = "idle")]
    pub(crate) abort: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket inline-limit`
#[derive(Args, Debug)]
pub(crate) struct BucketInlineLimitArgs {
    /// Bucket name, or s3:// for the cluster default
    pub(crate) bucket: String,
    /// A size of at most `128KiB`, or `default`. Larger objects follow the bucket's placement
    pub(crate) size: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle bucket leading-slash`
#[derive(Args, Debug)]
pub(crate) struct BucketLeadingSlashArgs {
    /// Bucket name
    pub(crate) bucket: String,
    /// With `ignore`, a request for `/key` addresses `key`. With `keep`, they are two objects, as in Amazon S3
    #[arg(value_parser = ["ignore", "keep"])]
    pub(crate) mode: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle ledger log`
#[derive(Args, Debug)]
pub(crate) struct LedgerLogArgs {
    /// Only this bucket, or BUCKET/PREFIX
    #[arg(long)]
    pub(crate) bucket: Option<String>,
    /// Only this access key, or role/NAME
    #[arg(long)]
    pub(crate) principal: Option<String>,
    /// Start: `2h` ago, or an RFC 3339 time
    #[arg(long, value_name = "WHEN")]
    pub(crate) since: Option<String>,
    /// End, likewise
    #[arg(long, value_name = "WHEN")]
    pub(crate) until: Option<String>,
    /// Start at this entry index; with several groups, of the one in --group
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    pub(crate) from: u64,
    /// Entries to list
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle cluster rotate-keys`
#[derive(Args, Debug)]
pub(crate) struct ClusterRotateKeysArgs {
    /// Also give every access key a new secret, and print them
    #[arg(long)]
    pub(crate) access_keys: bool,
    /// How long their old secrets stay valid
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration, requires = "access_keys")]
    pub(crate) grace: Duration,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}
