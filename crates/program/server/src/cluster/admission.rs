//! Admits joining nodes. Each admission is a replicated command, so a token is used once and a replica number is given
//! once, whichever members are asked.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use mesh::links::identity::Authority;
use mesh::links::{Admitted, Newcomer, Porter, RefusalKind};
use node::keys::{RotatedKeys, read_cluster_key};
use node::{ChangeError, FirstStart, Node, SealState};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use types::command::AdmitNode;
use types::groups::GroupRefusal;
use types::{GroupId, Outcome, Refusal, ReplicaId};

use super::ClusterError;
use super::founding;
use super::handshake::{Introduction, OWN_SEAL, Welcome};
use super::record::{KnownNode, Origin, Record, Standing};
use super::succession::{Downtime, Holder};

/// How long the group is asked: less than a newcomer waits for its answer.
pub(super) const ADMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// The refusal that is sent to the joining node.
pub(super) type Rejection = (RefusalKind, String);

/// Handles join requests.
pub(super) struct Admission {
    pub(super) keys: PathBuf,
    pub(super) record: Arc<Mutex<Record>>,
    /// Set once the node runs.
    pub(super) node: Arc<OnceLock<Node>>,
    pub(super) downtime: Arc<Downtime>,
    /// Told of every newcomer.
    pub(super) news: watch::Sender<()>,
}

impl Admission {
    pub(super) fn porter(self, runtime: Handle) -> Porter {
        Porter::from_fn(move |newcomer| self.admit(newcomer, &runtime))
    }

    /// A restored root has no other way to find this group. A node that is new or has moved records its address only a
    /// moment after it is ready, so the restore must wait for that.
    fn running_groups(&self, node: &Node) -> Result<Vec<u8>, Rejection> {
        let own = node.replica();
        let mesh = self.record.lock().node(own).and_then(|known| known.mesh.clone()).unwrap_or_default();
        if !node.nodes().map_err(busy)?.iter().any(|row| row.node.member.replica == own && row.node.mesh == mesh) {
            return Err(busy("the contacted node has not advertised its address yet"));
        }
        node.running_groups().map_err(busy)
    }

    fn admit(&self, newcomer: &Newcomer, runtime: &Handle) -> Result<Admitted, Rejection> {
        let introduction = Introduction::parse(&newcomer.introduction)
            .map_err(|reason| other(format!("the join request {reason}; use the same version on all nodes")))?;
        let node = self.node.get().ok_or_else(|| busy("the contacted node is starting"))?;
        check_seal(node, &introduction)?;
        if newcomer.group != node.group_id() {
            let (founder, origin) = runtime.block_on(founding::found_group(node, newcomer, &introduction))?;
            return self.hand_keys(founder.replica, newcomer, (vec![founder], origin), false, FirstStart::default());
        }
        node.ready_in_group().map_err(busy)?;
        if self.record.lock().origin.first_token == Some(newcomer.token) {
            return Err((RefusalKind::TokenUsed, RefusalKind::TokenUsed.to_string()));
        }
        if let Some(replica) = introduction.restores {
            let is_root = GroupId::of(replica) == GroupId::ROOT;
            let running_groups = if is_root { self.running_groups(node)? } else { Vec::new() };
            let origin = runtime.block_on(founding::admit_restored(node, newcomer, replica, &introduction))?;
            // A group that joins a copy is part of that copy.
            let first_start = FirstStart { is_quarantined: node.is_quarantined(), is_isolated: false, running_groups };
            // Every welcome lists its recipient. The other nodes of its group are in its backup.
            let (name, Introduction { key, region, mesh, .. }) = (newcomer.name.clone(), introduction);
            let restored = KnownNode { replica, name, region, key, mesh, founder: false };
            return self.hand_keys(replica, newcomer, (vec![restored], origin), false, first_start);
        }
        if let Some(region) = node.other_spelling(&introduction.region).map_err(busy)? {
            let given = &introduction.region;
            return Err(other(format!(
                "the region {region} exists, and {given} would count as another; start this node with --region {region}"
            )));
        }
        let succeeds = self.predecessor(node, &newcomer.name, runtime)?;
        let admit = AdmitNode {
            token: newcomer.token,
            expires_s: newcomer.expires_s,
            identity: newcomer.key,
            key: introduction.key,
            region: introduction.region.clone(),
            mesh: introduction.mesh.clone().unwrap_or_default(),
            label: newcomer.name.clone(),
            succeeds,
        };
        let asked = async { tokio::time::timeout(ADMIT_TIMEOUT, node.admit_node(admit)).await };
        let outcome = runtime.block_on(asked).map_err(|_| busy("its members did not agree in time"))?;
        let outcome = outcome.map_err(|error| match (error, succeeds) {
            (error @ ChangeError::Unready { .. }, Some(old)) => other(format!(
                "replica {old} is called {}: choose another name with --name. To reuse a name, {error}",
                newcomer.name
            )),
            (error, _) => busy(error),
        });
        let replica = match outcome? {
            // A token admits its node again, but not after that node was removed.
            Outcome::Admitted(replica) if node.departed().map_err(busy)?.contains(&replica) => {
                return Err(other(format!(
                    "this token has admitted replica {replica}, which was removed; join with a new token"
                )));
            }
            Outcome::Admitted(replica) => replica,
            Outcome::Refused(Refusal::NameTaken(replica)) => return Err(name_taken(&newcomer.name, replica)),
            refused => return Err(rejection_of(refused)),
        };
        let known = KnownNode {
            replica,
            name: newcomer.name.clone(),
            region: introduction.region,
            key: introduction.key,
            mesh: introduction.mesh,
            founder: false,
        };
        let (told, replaces_member) = self.remember(node, known).map_err(|error| internal(&error))?;
        self.news.send_replace(());
        self.hand_keys(replica, newcomer, told, replaces_member, FirstStart::default())
    }

    /// The node whose name the newcomer takes over. With `None`, the admission is refused if the name is taken.
    fn predecessor(&self, node: &Node, name: &str, runtime: &Handle) -> Result<Option<ReplicaId>, Rejection> {
        match runtime.block_on(self.downtime.holder(node, name)).map_err(busy)? {
            Holder::Gone(newest) => Ok(Some(newest)),
            Holder::Silent(holder) => Err(busy(format!(
                "replica {holder} is called {name}, and has not been down for long enough to be replaced"
            ))),
            Holder::Running(_) => Ok(None),
            // A founder enters the directory a moment after its first start.
            Holder::Nobody => match self.record.lock().nodes.iter().find(|known| known.founder && known.name == name) {
                Some(founder) => Err(name_taken(name, founder.replica)),
                None => Ok(None),
            },
        }
    }

    /// Remembers the newcomer, durably. Returns what it must know, and whether it has the name of a member.
    fn remember(&self, node: &Node, newcomer: KnownNode) -> Result<(Told, bool), ClusterError> {
        let (group, replica) = (Standing::of(node)?, newcomer.replica);
        let replaces_member = node.nodes_named(&newcomer.name)?.iter().any(|named| group.members.contains(named));
        let mut known = self.record.lock();
        let mut updated = known.clone();
        updated.update(node.replica(), [newcomer], &group);
        updated.write(&self.keys)?;
        known.clone_from(&updated);
        Ok(((updated.for_newcomer(replica, &group), updated.origin), replaces_member))
    }

    /// Gives an admitted node the keys of the cluster, unless a rotation has replaced the CA that made its token since the
    /// token was verified.
    fn hand_keys(
        &self,
        replica: ReplicaId,
        newcomer: &Newcomer,
        (nodes, origin): Told,
        replaces_member: bool,
        first_start: FirstStart,
    ) -> Result<Admitted, Rejection> {
        let read = || -> Result<_, ClusterError> {
            Ok((read_cluster_key(&self.keys)?, RotatedKeys::read(&self.keys)?.in_use(), Authority::open(&self.keys)?))
        };
        let (cluster_key, rotated_keys, authority) = read().map_err(|error| internal(&error))?;
        let authority_key = authority.seed();
        if authority.pin() != newcomer.authority
            || rotated_keys.authority().current.is_some_and(|key| key != authority_key)
        {
            return Err(other("the cluster's keys were rotated; create a new token".to_owned()));
        }
        let seal = self.node.get().and_then(|node| node.key_seal().policy);
        let welcome =
            Welcome { cluster_key, authority_key, rotated_keys, replaces_member, nodes, origin, first_start, seal };
        Ok(Admitted { replica, welcome: Bytes::from(welcome.to_text().as_bytes().to_vec()) })
    }
}

/// The nodes of its group that a newcomer must know, and where the root is.
type Told = (Vec<KnownNode>, Origin);

/// One member with plain keys would undo the seals of all others. A restored node also gets keys that its backup lacks.
fn check_seal(node: &Node, newcomer: &Introduction) -> Result<(), Rejection> {
    let (own, offered) = (node.key_seal(), newcomer.seal.as_deref());
    let can_inherit =
        own.policy.is_some() && node.config().kms.as_ref().is_some_and(|service| offered == Some(service.kind()));
    if own.state == SealState::Plain || can_inherit || offered == Some(OWN_SEAL) {
        return Ok(());
    }
    if newcomer.restores.is_some() {
        return Err(other(
            "the cluster's keys are sealed; restore with ENTANGLE_SEAL_KEY, ENTANGLE_SEAL_RECOVERY and the kms \
             settings, or accept plain keys with ENTANGLE_SEAL_KEY=off"
                .to_owned(),
        ));
    }
    Err(other(
        "the cluster's keys are sealed; give the new node the kms settings of the members, or its own seal.key"
            .to_owned(),
    ))
}

/// The refusal for a command that has not admitted a node.
pub(super) fn rejection_of(outcome: Outcome) -> Rejection {
    let of_kind = |kind: RefusalKind| (kind, kind.to_string());
    match outcome {
        Outcome::Refused(Refusal::TokenUsed) => of_kind(RefusalKind::TokenUsed),
        Outcome::Refused(Refusal::TokenExpired) => of_kind(RefusalKind::TokenExpired),
        Outcome::Refused(Refusal::Invalid(rule)) => other(rule),
        Outcome::Refused(Refusal::Group(refusal @ GroupRefusal::Stale)) => busy(refusal),
        Outcome::Refused(Refusal::Group(refusal)) => other(refusal.to_string()),
        refused => other(format!("the cluster returned {refused:?}")),
    }
}

fn internal(error: &ClusterError) -> Rejection {
    tracing::error!(%error, "a joining node could not be admitted");
    other("the contacted node could not record the join; see its log".to_owned())
}

pub(super) fn other(reason: String) -> Rejection {
    (RefusalKind::Other, reason)
}

pub(super) fn busy(reason: impl std::fmt::Display) -> Rejection {
    (RefusalKind::Busy, reason.to_string())
}

fn name_taken(name: &str, replica: ReplicaId) -> Rejection {
    other(format!(
        "replica {replica} is called {name}: choose another name with --name, or stop that node to replace it"
    ))
}
