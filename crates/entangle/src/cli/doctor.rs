//! The flags of `entangle doctor`.

use clap::{Args, ValueEnum};
use serde::Serialize;

use super::RemoteArgs;

/// `entangle doctor`
#[derive(Args, Debug)]
#[command(
    after_help = "Changes nothing. Exits with 1 after a problem or a warning, and otherwise with 5 if something \
    could not be checked."
)]
pub(crate) struct DoctorArgs {
    /// Checks to leave out, separated by commas
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    pub(crate) skip: Vec<Check>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// The checks, in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Check {
    Health,
    Addresses,
    Regions,
    Clocks,
    Certificates,
    Space,
    Backups,
    Drill,
    Kit,
    Keys,
    Leases,
}
