//! The flags of `entangle import`.

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::RemoteArgs;
use crate::bucket_path;
use crate::settings::size_of;

/// Below this rate, parallel transfers would wait so long for their turn that connections time out.
const RATE_MIN: u64 = 256 << 10;

/// `entangle import`
#[derive(Args, Debug)]
#[command(after_help = "Give the source's key in ENTANGLE_SOURCE_ACCESS_KEY and ENTANGLE_SOURCE_SECRET_KEY (and \
    ENTANGLE_SOURCE_SESSION_TOKEN), or with --source-credentials. Run the command again to resume, or to copy what has \
    changed. Exits with 1 if something was not carried over, and with 3 if the comparison finds a difference.")]
pub(crate) struct ImportArgs {
    /// S3 endpoint of the store to read, such as `https://minio.example.com:9000`
    pub(crate) source: String,
    /// Bucket to import; may be repeated [default: all]
    #[arg(long, value_name = "NAME", value_parser = bucket_path::parse_name)]
    pub(crate) bucket: Vec<String>,
    /// Location of the buckets that the import creates. An existing bucket in another location is not imported
    #[arg(long, value_name = "NAME")]
    pub(crate) location: Option<String>,
    /// File with the source's key, in the format of the AWS credentials file. It is read again when the key expires
    #[arg(long, value_name = "FILE")]
    pub(crate) source_credentials: Option<PathBuf>,
    /// Profile in that file [default: the profile named default, or the only one]
    #[arg(long, value_name = "NAME", requires = "source_credentials")]
    pub(crate) source_profile: Option<String>,
    /// Name under which earlier runs recorded this source, as the report shows it; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) same_source: Vec<String>,
    /// Region of the source. A bucket in another region is followed there
    #[arg(long, value_name = "REGION", default_value = "us-east-1")]
    pub(crate) source_region: String,
    /// Certificates (PEM) to trust for the source, instead of the system's
    #[arg(long, value_name = "FILE")]
    pub(crate) source_ca: Option<PathBuf>,
    /// Also import the users and policies in this file from `mc admin cluster iam export`
    #[arg(long, value_name = "FILE")]
    pub(crate) users: Option<PathBuf>,
    /// Write nothing; report what would be copied, and what cannot be carried over
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Remove imported versions that the source no longer has
    #[arg(long)]
    pub(crate) delete: bool,
    /// Make this the last run: enable the imported lifecycle rules, notifications and quotas
    #[arg(long)]
    pub(crate) switch_over: bool,
    /// Replace or remove bucket settings, and update imported keys, that differ from the source's
    #[arg(long)]
    pub(crate) replace_settings: bool,
    /// Allow CORS requests from every origin in the imported buckets, as MinIO does
    #[arg(long)]
    pub(crate) minio_cors: bool,
    /// Ignore a leading slash in the keys of the imported buckets, as MinIO does
    #[arg(long)]
    pub(crate) minio_leading_slash: bool,
    /// What the final comparison reads: the listings, or also every header and byte
    #[arg(long, value_name = "MODE", default_value = "listing")]
    pub(crate) compare: CompareMode,
    /// Send no request for a version that the listing shows as unchanged. Its tags and locks are then not compared
    #[arg(long)]
    pub(crate) skip_unchanged: bool,
    /// Leave out archived versions, and copy the newer versions of their keys
    #[arg(long)]
    pub(crate) skip_archived: bool,
    /// Copy versions whose ETag looks like an MD5 sum but does not match their bytes
    #[arg(long)]
    pub(crate) accept_etag_mismatch: bool,
    /// Keys in progress at once; a quarter as many large objects or parts
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) parallel: u16,
    /// Most bytes to read from the source per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub(crate) limit_rate: Option<NonZeroU64>,
    /// Most versions to copy or check per second
    #[arg(long, value_name = "N")]
    pub(crate) limit_objects: Option<NonZeroU64>,
    /// Write every finding to this file, as lines of JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) findings: Option<PathBuf>,
    /// Write the old and the new ID of every imported version to this file, as lines of JSON
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub(crate) mapping: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// The value of `--compare`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum CompareMode {
    Listing,
    Bytes,
}

fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let rate = size_of(text).filter(|rate| *rate >= RATE_MIN).and_then(NonZeroU64::new);
    rate.ok_or_else(|| "write it as 50MiB or a number of bytes, at least 256KiB".to_owned())
}
