//! The flags that restrict tokens, and those of `entangle cluster fingerprint`.

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::Args;

/// The longest life of a token that expires.
const VALID_S_MAX: u32 = 365 * 24 * 60 * 60;

/// `entangle cluster fingerprint`
#[derive(Args, Debug)]
pub(crate) struct ClusterFingerprintArgs {
    /// Data directory that the new node will use [default: from this host's settings, or else entangle-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Its keys directory [default: DATA-keys]
    #[arg(long, value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
}

/// Parses `--valid` into seconds.
pub(super) fn parse_valid(text: &str) -> Result<NonZeroU32, &'static str> {
    let seconds = humantime::parse_duration(text).ok().and_then(|valid| u32::try_from(valid.as_secs()).ok());
    seconds.filter(|seconds| *seconds <= VALID_S_MAX).and_then(NonZeroU32::new).ok_or("give 1s to 365d, such as 15m")
}
