//! The directory of nodes, which the group replicates: every node learns from it whom to link with, and who has taken a
//! newcomer in writes it down there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh::links::Endpoint;
use mesh::links::keying::ClusterPolicies;
use node::Node;
use parking_lot::Mutex;
use tokio::sync::watch;
use types::command::PutNode;
use types::{GroupId, ReplicaId};

use super::links::peers;
use super::record::{KnownNode, Record, Standing};
use super::{ClusterError, qkd_policies};

/// Between two looks at the directory.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What is needed to follow it.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) endpoint: Endpoint,
    pub(super) record: Arc<Mutex<Record>>,
    pub(super) keys: PathBuf,
    pub(super) node: Node,
}

impl Directory {
    /// Until the node has ended. `heard` tells of newcomers.
    pub(super) async fn follow(self, mut heard: watch::Receiver<()>) {
        let (mut policies, mut has_caught_up) = (None, false);
        let mut later_nodes = BTreeSet::new();
        // These rows can be older than the addresses in `cluster.toml`, which an operator edits when all nodes move.
        let mut at_start: Vec<PutNode> =
            self.node.nodes().unwrap_or_default().into_iter().map(|row| row.node).collect();
        at_start.retain(|row| self.record.lock().node(row.member.replica).is_some());
        loop {
            match tokio::time::timeout(LOOK_EVERY, heard.changed()).await {
                Ok(Ok(())) => self.set_peers(&mut later_nodes),
                Ok(Err(_)) => return,
                Err(_) => {}
            }
            let own = self.endpoint.identity().replica();
            // A node that is no member has no state: others tell it.
            let said = if self.node.membership().has(own) {
                let is_current = |row: &PutNode| has_caught_up || !at_start.contains(row);
                self.node.nodes().map(|rows| rows.into_iter().map(|row| row.node).filter(is_current).collect())
            } else {
                Ok(self.node.ask_for_nodes().await)
            };
            let mut applied = said
                .map_err(ClusterError::from)
                .and_then(|said| self.learn(said))
                .map_err(|reason| format!("cannot apply the cluster's list of nodes: {reason}"));
            self.set_peers(&mut later_nodes);
            // Until the node has been ready once, its state can be older than the stored policies. It need not be ready
            // now: a peer that applies `require` first can take the quorum away.
            has_caught_up = has_caught_up || self.node.ready_in_group().is_ok();
            if has_caught_up && let Err(reason) = self.apply_qkd_policies(&mut policies) {
                applied = Err(format!("cannot apply the cluster's QKD policies: {reason}"));
            }
            match applied {
                Ok(()) => self.node.job_succeeded(),
                Err(reason) => self.node.job_failed(&reason),
            }
            self.tell().await;
        }
    }

    /// Links with the known nodes, and accepts callers that joined after all of those. A node whose peers were all replaced
    /// while it was away can learn the new directory only from such callers.
    fn set_peers(&self, later_nodes: &mut BTreeSet<ReplicaId>) {
        let mut peers = peers(&self.record.lock());
        if self.node.ready_in_group().is_err() {
            *later_nodes = self.endpoint.unknown_callers();
        }
        // Replica numbers only rise, so an unknown node with a lower number has left.
        later_nodes.retain(|node| peers.keys().all(|known| known < node));
        peers.extend(later_nodes.iter().map(|node| (*node, Vec::new())));
        self.endpoint.set_peers(peers);
    }

    /// Stores and applies the replicated policies, if they differ from those that were `applied` last.
    fn apply_qkd_policies(&self, applied: &mut Option<ClusterPolicies>) -> Result<(), ClusterError> {
        let Some(row) = self.node.qkd_policies()? else { return Ok(()) };
        let policies: ClusterPolicies = row.rules.into_iter().collect();
        if applied.as_ref() != Some(&policies) {
            qkd_policies::write(&self.keys, &policies)?;
            self.endpoint.set_qkd_policies(policies.clone());
            *applied = Some(policies);
        }
        Ok(())
    }

    /// Takes over what the directory says of other nodes.
    fn learn(&self, said: Vec<PutNode>) -> Result<(), ClusterError> {
        let group = Standing::of(&self.node)?;
        let own = self.endpoint.identity().replica();
        let known = |PutNode { member, region, mesh, label }| {
            let mesh = Some(mesh).filter(|mesh| !mesh.is_empty());
            KnownNode { replica: member.replica, name: label, region, key: member.key, mesh, founder: false }
        };
        let mut record = self.record.lock();
        let mut updated = record.clone();
        updated.update(own, said.into_iter().map(known), &group);
        if self.node.group_id() != GroupId::ROOT {
            // For newcomers and a rescue, which have no map yet.
            updated.origin.root = self.node.group_addresses(GroupId::ROOT);
        }
        if updated == *record {
            return Ok(());
        }
        updated.write(&self.keys)?;
        *record = updated;
        Ok(())
    }

    /// Writes down what is known here and not there: itself, and whom it took in.
    async fn tell(&self) {
        if self.node.ready_in_group().is_err() {
            return;
        }
        let Ok(rows) = self.node.nodes() else { return };
        let there: BTreeMap<ReplicaId, PutNode> =
            rows.into_iter().map(|row| (row.node.member.replica, row.node)).collect();
        let identity = self.endpoint.identity();
        let (own, cluster) = (identity.replica(), identity.cluster());
        let missing: Vec<PutNode> = {
            let record = self.record.lock();
            let entry = |known: &KnownNode| PutNode {
                member: known.member(cluster),
                region: known.region.clone(),
                mesh: known.mesh.clone().unwrap_or_default(),
                label: known.name.clone(),
            };
            let news = |known: &&KnownNode| match there.get(&known.replica) {
                None => true,
                // Each knows best how it is reached itself.
                Some(said) => known.replica == own && *said != entry(known),
            };
            record.nodes.iter().filter(news).map(entry).collect()
        };
        for node in missing {
            let replica = node.member.replica;
            if let Err(error) = self.node.put_node("", node).await {
                tracing::debug!(
                    %replica,
                    %error,
                    "the cluster's list of nodes does not include this node yet; trying again"
                );
                return;
            }
        }
    }
}
