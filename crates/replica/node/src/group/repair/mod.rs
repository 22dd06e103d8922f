//! Performs the repairs that the crate `placement` decides.
//!
//! An *inventory* joins the catalog with the listings of members and vaults, and gives each chunk a [`placement::repair::Repair`].
//! A *pass* takes every chunk to its end, for a scrub, a change of members or the removal of a vault. Background repair
//! separates the two halves: a *round* measures the prefixes that may have changed, and leaves the transfers to a queue.
//!
//! | file | purpose |
//! | --- | --- |
//! | `inventory.rs`, `spool.rs`, `pieces.rs` | the catalog, joined with the files of members and the pieces in vaults |
//! | `perform.rs`, `write.rs`, `moved.rs`, `retire.rs` | the steps of a repair |
//! | `lanes.rs` | the limits on transfers |
//! | `account.rs`, `census.rs`, `findings.rs` | the results, as tallies, as a report and as named objects |
//! | `pass.rs`, `reach.rs`, `resume.rs` | a pass; the objects that a scrub covers, and its saved position |
//! | `holdings.rs`, `rounds.rs`, `backlog.rs` | what may have changed, a round, and the queue |
//! | `peers.rs`, `reports.rs`, `pulse.rs`, `metadata.rs` | requests between members |

mod account;
pub(crate) mod backlog;
pub(crate) mod census;
mod findings;
mod holdings;
mod inventory;
mod lanes;
pub(crate) mod metadata;
mod moved;
mod pass;
pub(crate) mod peers;
mod perform;
mod pieces;
pub(crate) mod pulse;
mod reach;
pub(crate) mod reports;
pub(crate) mod resume;
mod retire;
pub(crate) mod rounds;
mod spool;
mod write;

use std::sync::Arc;
use std::time::Duration;

use dace::Membership;
use parking_lot::Mutex;
pub use placement::repair::Condition;
use placement::repair::Options;
use types::ReplicaId;
use types::state::ReadError;

use crate::blobs::vaults::Vaults;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::Host;
use crate::host::lifetime::Stopping;
use crate::net::repair::Report;
use crate::net::requests::{Ask, Request};
use findings::NAMED_MAX;
pub use findings::{Affected, Findings};
pub use metadata::MetadataTotals;

/// What a pass is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// A round of background repair.
    Repair,
    /// Reads the pieces in external vaults of the bodies whose ID begins with this byte.
    VerifyVaults(u8),
    /// Reads every copy under a bucket and key prefix, or everywhere, and repairs at once.
    Scrub(Option<(String, String)>),
    /// Gives these full members the copies that a fault tolerance of `f` needs. Removes nothing. The copies of
    /// the second list of members do not count.
    Members(Vec<ReplicaId>, u32, Vec<ReplicaId>),
    /// Moves bodies off this vault, and counts the objects that still depend on it. Removes nothing.
    Without(String),
    /// Lists the members, to learn which of them are needed to read all objects. Writes and removes nothing.
    /// The copies of this member do not count.
    Assess(Option<ReplicaId>),
    /// Fetches from the repository of a restore the bodies whose IDs begin with these bytes, at full speed. Removes nothing.
    Fill(u8, u8),
}

impl Purpose {
    fn options(&self, vaults: &Vaults) -> Options {
        match self {
            Self::Repair => Options::REPAIR,
            Self::VerifyVaults(_) => Options::VERIFY_VAULTS,
            Self::Scrub(_) => Options::SCRUB,
            Self::Members(..) => Options::CHANGE,
            // A vault that is gone has no position, and then no piece matches.
            Self::Without(name) => Options {
                leaving_vault: Some(inventory::position(vaults, name).unwrap_or(u16::MAX)),
                ..Options::COMPLETE
            },
            Self::Assess(_) => Options::ASSESS,
            Self::Fill(..) => Options::FILL,
        }
    }

    /// Whether nobody waits for it. It then has a rate, and waits for holders that have only just become unreachable.
    fn is_background(&self) -> bool {
        matches!(self, Self::Repair | Self::VerifyVaults(_))
    }
}

/// Why a pass did not end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PassError {
    #[error(transparent)]
    Node(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("member {0} cannot list its vault; repair needs this build on all members")]
    Outdated(ReplicaId),
    #[error("it was cancelled")]
    Cancelled,
}

impl From<Stopping> for PassError {
    fn from(_: Stopping) -> Self {
        Self::Node(WriteError::Stopping)
    }
}

/// Runs `work` unless the node stops first.
pub(crate) async fn while_running<T>(host: &Host, work: impl Future<Output = T>) -> Result<T, WriteError> {
    host.lifetime.unless_stopped(work).await.map_err(|_| host.stop_error())
}

/// Runs a pass, and keeps `findings` current meanwhile.
pub(crate) fn run<'a>(
    group: &'a Group,
    purpose: &'a Purpose,
    findings: &'a Mutex<Findings>,
) -> futures::future::BoxFuture<'a, Result<(), PassError>> {
    Box::pin(async move { while_running(&group.host, Box::pin(pass::run(group, purpose, findings))).await? })
}

/// Sends a request to all members, this one included, and ignores the responses.
pub(crate) async fn tell(group: &Group, membership: &Arc<Membership>, request: &Ask<bool>) {
    let asked: Vec<_> = membership.members.iter().map(|member| peers::ask(group, *member, request)).collect();
    let _ = tokio::time::timeout(Duration::from_secs(5), futures::future::join_all(asked)).await;
}

/// Shares a report with all members.
pub(crate) async fn publish(group: &Group, report: Report) {
    tell(group, &group.members.current(), &Request::publish(Box::new(report))).await;
}
