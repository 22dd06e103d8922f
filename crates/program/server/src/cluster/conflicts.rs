//! Stops a node that is not the one that others take it for: a new cluster at the address of an existing one's member, a
//! clone of a running node, or a member whose ledger has diverged.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh::links::{BindError, Conflict, ForeignCall, listen_for_members};
use node::Node;
use tokio::sync::mpsc;

use super::ClusterError;
use super::record::write_privately;
use crate::config::ServerConfig;
use crate::error::Stopped;

/// How long a new cluster listens before it serves. A member sends to an absent peer at least every 1.6 s.
const LISTEN_TIME: Duration = Duration::from_secs(2);
/// An empty file in the keys directory of a node that has stopped because another cluster dialled it.
const ADDRESS_CONFLICT: &str = "address-conflict";
/// An empty file in the keys directory of a node that has stopped because a majority signed a different ledger.
const DIVERGED: &str = "diverged";
const QUEUE_MAX: usize = 16;
/// How often a node that has never been ready is checked.
const READY_POLL: Duration = Duration::from_millis(50);

/// Refuses to bootstrap an empty node at an address that the members of an existing cluster dial. Creates nothing, so that
/// the node can join that cluster instead.
pub async fn check_address_unused(config: &ServerConfig) -> Result<(), ClusterError> {
    let address = config.mesh.bind_address(None);
    if address.port() == 0 || config.node.data.join("cluster").exists() {
        return Ok(());
    }
    let call =
        listen_for_members(address, LISTEN_TIME).await.map_err(|source| BindError::Socket { address, source })?;
    call.map_or(Ok(()), |call| Err(ClusterError::AddressInUse(call)))
}

/// Refuses to start a node that has diverged. Restarted by a supervisor, it would serve its own history until it notices
/// again, and execute later writes over objects of which it may have the only copy.
pub(super) fn check_not_diverged(keys: &Path) -> Result<(), ClusterError> {
    let marker = keys.join(DIVERGED);
    if marker.exists() { Err(ClusterError::Diverged(marker)) } else { Ok(()) }
}

/// The conflicts that the mesh endpoint of a running node reports.
pub(crate) struct Conflicts {
    reported: mpsc::Receiver<Conflict>,
    marker: PathBuf,
    /// Whether this process has ever been ready.
    was_ready: bool,
    /// The buckets that the command line creates, also on a reimaged machine.
    start_buckets: Vec<String>,
}

impl Conflicts {
    pub(super) fn new(keys: &Path, start_buckets: Vec<String>) -> (mpsc::Sender<Conflict>, Self) {
        let (sender, reported) = mpsc::channel(QUEUE_MAX);
        (sender, Self { reported, marker: keys.join(ADDRESS_CONFLICT), was_ready: false, start_buckets })
    }

    /// Listens again if the last process stopped for another cluster. Otherwise a supervisor that restarts the node would
    /// let it serve for a moment each time, and one write in such a moment would keep it running for good.
    pub(crate) async fn check_before_serving(&mut self, node: &Node) -> Result<(), Stopped> {
        if !self.marker.exists() {
            return Ok(());
        }
        if let Ok(reason) = tokio::time::timeout(LISTEN_TIME, self.fatal(node)).await {
            return Err(reason);
        }
        // If the marker stays, the next start only listens again.
        let _ = std::fs::remove_file(&self.marker);
        Ok(())
    }

    /// Waits for a conflict that must stop the node.
    pub(crate) async fn fatal(&mut self, node: &Node) -> Stopped {
        loop {
            let received = tokio::select! {
                conflict = self.reported.recv() => Some(conflict),
                () = tokio::time::sleep(READY_POLL), if !self.was_ready => None,
            };
            self.was_ready |= node.ready().is_ok();
            let Some(received) = received else { continue };
            let Some(conflict) = received else { break };
            match conflict {
                // A process that has served is the original, even if a copy took its links during a partition.
                Conflict::AlreadyRunning(by) if !self.was_ready => return Stopped::AlreadyRunning(by),
                // Anybody can make such a call, so it never stops a cluster that has something to lose.
                Conflict::OtherCluster(call) if is_unused(node, &self.start_buckets) => return self.stop_for(call),
                Conflict::AlreadyRunning(_) | Conflict::OtherCluster(_) => {}
            }
        }
        std::future::pending().await
    }

    /// Keeps the node from starting again.
    pub(crate) fn record_divergence(&self) {
        if let Err(error) = write_privately(&self.marker.with_file_name(DIVERGED), "") {
            tracing::warn!(%error, "the divergence was not recorded, so do not start this node again");
        }
    }

    fn stop_for(&self, call: ForeignCall) -> Stopped {
        if let Err(error) = write_privately(&self.marker, "") {
            tracing::warn!(%error, "the address conflict was not recorded for the next start");
        }
        Stopped::OtherCluster(call)
    }
}

/// Whether the cluster holds only the access key and the buckets that a start creates, and no other node has ever joined it.
fn is_unused(node: &Node, start_buckets: &[String]) -> bool {
    let is_alone = node.membership().members == [node.replica()]
        && node.nodes().is_ok_and(|rows| rows.iter().all(|row| row.node.member.replica == node.replica()));
    is_alone
        && !node.has_groups()
        && node.has_objects().is_ok_and(|has_objects| !has_objects)
        && node.access_keys().is_ok_and(|keys| keys.len() <= 1)
        && node.has_bucket_except(start_buckets).is_ok_and(|has_bucket| !has_bucket)
}
