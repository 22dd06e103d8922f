//! The members of a group as this node knows them.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use catalog::query;
use catalog::rows::NodeRow;
use dace::Membership;
use ledger::note::{KeyKind, VerifierKey};
use tokio::sync::watch;
use types::ReplicaId;
use types::command::Member;
use types::state::ReadError;

use crate::group::identity::Identity;
use crate::group::state::{StateStore, decode_membership};

/// The newest known epoch, the suspected peers, and the directory of nodes.
pub(crate) struct Members {
    identity: Arc<Identity>,
    state: Arc<StateStore>,
    current: watch::Sender<Arc<Membership>>,
    /// Peers that the engine suspects to have failed.
    suspects: ArcSwap<BTreeSet<ReplicaId>>,
    announcement: Announcement,
}

/// While a clone of this lives, the node tells the other members that it is changing the members.
#[derive(Clone, Default)]
pub(crate) struct Announcement(Arc<()>);

impl Members {
    pub(crate) fn new(identity: Arc<Identity>, state: Arc<StateStore>, current: Membership) -> Self {
        let current = watch::Sender::new(Arc::new(current));
        Self { identity, state, current, suspects: ArcSwap::default(), announcement: Announcement::default() }
    }

    /// The newest epoch that is known here.
    pub(crate) fn current(&self) -> Arc<Membership> {
        self.current.borrow().clone()
    }

    /// Notifies the receiver of every new epoch.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Membership>> {
        self.current.subscribe()
    }

    /// Publishes a newer epoch. Engines call `Group::set_membership`, which also tells the ledger.
    pub(super) fn set_current(&self, membership: Membership) {
        self.current.send_replace(Arc::new(membership));
    }

    pub(crate) fn announce_change(&self) -> Announcement {
        self.announcement.clone()
    }

    pub(crate) fn is_change_announced(&self) -> bool {
        Arc::strong_count(&self.announcement.0) > 1
    }

    pub(crate) fn is_suspected(&self, peer: ReplicaId) -> bool {
        self.suspects.load().contains(&peer)
    }

    pub(crate) fn set_suspects(&self, suspects: BTreeSet<ReplicaId>) {
        if **self.suspects.load() != suspects {
            self.suspects.store(Arc::new(suspects));
        }
    }

    /// The nodes in the directory. Founders may be missing.
    pub(crate) fn nodes(&self) -> Result<Vec<NodeRow>, ReadError> {
        self.state.read(|rows| query::nodes(rows))
    }

    /// The nodes that have left for good: former members, and nodes that were forgotten before they became members.
    pub(crate) fn departed(&self) -> Result<BTreeSet<ReplicaId>, ReadError> {
        let forgotten = self.nodes()?.into_iter().filter_map(|row| row.forgotten.map(|_| row.node.member.replica));
        let Some(row) = self.state.read(|rows| query::epoch(rows))? else { return Ok(forgotten.collect()) };
        let stated = decode_membership(&row.membership)?;
        // The state may record an epoch just before it is published. A node that joins with that epoch has not left.
        let known = self.current();
        let newest: &Membership = if stated.epoch > known.epoch { &stated } else { &known };
        Ok(row.ever.into_iter().chain(forgotten).filter(|node| !newest.has(*node)).collect())
    }

    /// The founders and the nodes in the directory, with their keys, ordered by replica ID.
    pub(crate) fn known(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.identity.genesis.members.clone();
        let joined = self.nodes().unwrap_or_default().into_iter().map(|row| row.node.member);
        members.extend(joined.filter(|joined| !self.identity.is_founder(joined.replica)));
        members.sort_by_key(|member| member.replica);
        members
    }

    /// The key that verifies a member's signatures on ledger heads.
    pub(crate) fn key_of(&self, replica: ReplicaId) -> Option<VerifierKey> {
        let member = self.known().into_iter().find(|member| member.replica == replica)?;
        VerifierKey::new(&member.name, KeyKind::Cosignature, &member.key).ok()
    }
}
