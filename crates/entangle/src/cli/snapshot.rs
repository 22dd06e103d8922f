//! The flags of `entangle snapshot`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::{PolicyArgs, RemoteArgs};

const POINTS: &str = "A point is the name of a snapshot, or a time in the bucket's window: 2027-01-31T09:00:00Z, or @15m \
    for 15 minutes ago.";

/// `entangle snapshot …`
#[derive(Subcommand, Debug)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot of a bucket; it copies nothing
    #[command(visible_alias = "add")]
    Create(CreateArgs),
    /// List the snapshots of a bucket, with its window, schedule and retained bytes
    List(BucketArgs),
    /// Show the keys that differ between two points, or between a point and the present
    #[command(after_help = POINTS)]
    Diff(DiffArgs),
    /// Delete a snapshot
    #[command(visible_alias = "remove")]
    Delete(NamedArgs),
    /// Protect a snapshot from deletion until a date, which nobody can shorten
    Retain(RetainArgs),
    /// Take snapshots at an interval, and keep the newest
    Schedule(ScheduleArgs),
    /// Keep a window of history, in which the bucket can be read as of any time
    Window(WindowArgs),
    /// Make a whole bucket what it was at a point; takes a snapshot first, which undoes the rollback
    #[command(after_help = POINTS)]
    Rollback(RollbackArgs),
    /// Make one object or a prefix what it was at a point
    #[command(after_help = POINTS)]
    Restore(RestoreArgs),
    /// Create a writable bucket that starts from a point and shares its bytes
    #[command(after_help = POINTS)]
    Fork(ForkArgs),
    /// Make a fork independent of its source
    Detach(DetachArgs),
    /// Record in the ledger exactly which objects a snapshot holds
    #[command(visible_alias = "seal")]
    Attest(AttestArgs),
    /// Remove the attestation of a snapshot; earlier exports stay valid
    #[command(visible_alias = "unseal")]
    Unattest(NamedArgs),
    /// Download an attested snapshot with its proof into a directory
    #[command(after_help = "Run the same command again to resume an interrupted export.")]
    Export(ExportArgs),
    /// Verify offline that a directory holds exactly the objects of an attested snapshot
    Verify(VerifyArgs),
}

/// A bucket at a node.
#[derive(Args, Debug)]
pub(crate) struct BucketArgs {
    /// The bucket: s3://BUCKET
    #[arg(value_name = "BUCKET", value_parser = bucket)]
    pub(crate) bucket: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// A snapshot at a node.
#[derive(Args, Debug)]
pub(crate) struct NamedArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// The name of the snapshot
    pub(crate) name: String,
}

/// `entangle snapshot create`
#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// Its name: lower-case letters, digits, dots and hyphens
    pub(crate) name: String,
    /// Protect it from deletion until this time or for this long, such as 30d; this cannot be shortened
    #[arg(long, value_name = "TIME")]
    pub(crate) retain: Option<String>,
}

/// `entangle snapshot diff`
#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// The objects: s3://BUCKET or s3://BUCKET/PREFIX
    pub(crate) objects: String,
    /// The older point
    pub(crate) from: String,
    /// The newer point [default: the present]
    pub(crate) to: Option<String>,
    /// Show at most this many keys
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
    /// Show only keys above this one
    #[arg(long, value_name = "KEY")]
    pub(crate) after: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle snapshot retain`
#[derive(Args, Debug)]
pub(crate) struct RetainArgs {
    #[command(flatten)]
    pub(crate) snapshot: NamedArgs,
    /// A time or a duration from now, such as 2027-01-31 or 30d
    #[arg(long, value_name = "TIME")]
    pub(crate) until: String,
}

/// `entangle snapshot schedule`
#[derive(Args, Debug)]
pub(crate) struct ScheduleArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// The interval, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = period, requires = "keep", required_unless_present = "off")]
    pub(crate) every: Option<Duration>,
    /// Number of scheduled snapshots to keep; older ones are deleted
    #[arg(long, value_name = "COUNT", requires = "every")]
    pub(crate) keep: Option<u32>,
    /// Remove the schedule; its snapshots stay
    #[arg(long, conflicts_with_all = ["every", "keep"])]
    pub(crate) off: bool,
}

/// `entangle snapshot window`
#[derive(Args, Debug)]
pub(crate) struct WindowArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// The length of the window, such as 7d
    #[arg(long = "duration", visible_alias = "keep", value_name = "DURATION", value_parser = period, required_unless_present = "off")]
    pub(crate) keep: Option<Duration>,
    /// Remove the window, and the history that no snapshot holds
    #[arg(long, conflicts_with = "keep")]
    pub(crate) off: bool,
    /// Discard the history outside the new window at once; otherwise a longer window restores it for up to 24 hours
    #[arg(long)]
    pub(crate) now: bool,
}

/// `entangle snapshot rollback`
#[derive(Args, Debug)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// The point to go back to
    pub(crate) point: String,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Leave lifecycle rules enabled that were set after the point; they may delete the objects again
    #[arg(long)]
    pub(crate) keep_lifecycle: bool,
    /// Also restore the snapshot's policy, ACL, lifecycle rules and other bucket settings, and the ACLs of all objects
    #[arg(long, conflicts_with = "keep_lifecycle")]
    pub(crate) settings: bool,
    /// Also wait for the background work, after which the bucket accepts snapshots and rollbacks again
    #[arg(long)]
    pub(crate) wait: bool,
}

/// `entangle snapshot restore`
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// One object, as s3://BUCKET/KEY; or a prefix, if it ends with a slash or --recursive is given
    pub(crate) objects: String,
    /// The point to restore from
    pub(crate) point: String,
    /// Restore every key that begins with the given one
    #[arg(long)]
    pub(crate) recursive: bool,
    /// Also delete the objects that did not exist at that point
    #[arg(long)]
    pub(crate) delete: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle snapshot fork`
#[derive(Args, Debug)]
pub(crate) struct ForkArgs {
    #[command(flatten)]
    pub(crate) source: BucketArgs,
    /// The point to start from
    pub(crate) point: String,
    /// The new bucket: s3://FORK
    #[arg(value_parser = bucket)]
    pub(crate) fork: String,
}

/// `entangle snapshot detach`
#[derive(Args, Debug)]
pub(crate) struct DetachArgs {
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// Discard the objects that the fork has not written, instead of keeping them
    #[arg(long)]
    pub(crate) drop: bool,
    /// Return without waiting for the background work
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// `entangle snapshot attest`
#[derive(Args, Debug)]
pub(crate) struct AttestArgs {
    #[command(flatten)]
    pub(crate) snapshot: NamedArgs,
    /// Return without waiting for a majority of the members to agree
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// `entangle snapshot export`
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub(crate) snapshot: NamedArgs,
    /// A new or empty directory
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Write only the proof, for files that another tool has copied; the directory need not be empty
    #[arg(long)]
    pub(crate) proof_only: bool,
    #[command(flatten)]
    pub(crate) customer_keys: CustomerKeyArgs,
}

/// `entangle snapshot verify`
#[derive(Args, Debug)]
pub(crate) struct VerifyArgs {
    /// The directory with the data set
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Take the proof from this export, such as one made with --proof-only [default: DIR]
    #[arg(long, value_name = "EXPORT")]
    pub(crate) proof: Option<PathBuf>,
    /// Also require the attestation to have this root, which identifies the data set
    #[arg(long, value_name = "HEX")]
    pub(crate) root: Option<String>,
    #[command(flatten)]
    pub(crate) customer_keys: CustomerKeyArgs,
    #[command(flatten)]
    pub(crate) policy: PolicyArgs,
}

/// The keys of SSE-C objects.
#[derive(Args, Debug)]
pub(crate) struct CustomerKeyArgs {
    /// File with the key of SSE-C objects: 32 bytes, raw or in base64; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) customer_key: Vec<PathBuf>,
}

fn bucket(text: &str) -> Result<String, &'static str> {
    let name = text.strip_prefix("s3://").unwrap_or(text);
    let name = name.strip_suffix('/').unwrap_or(name);
    if name.is_empty() || name.contains('/') {
        return Err("this command takes a whole bucket; write it as s3://BUCKET");
    }
    Ok(name.to_owned())
}

fn period(text: &str) -> Result<Duration, &'static str> {
    let period = humantime::parse_duration(text).ok().filter(|period| period.as_secs() > 0);
    period.ok_or("give a duration of at least one second, such as 1h or 7d")
}
