//! Membership changes. openraft first changes its voters through joint consensus. A Reconfig command then starts the
//! epoch that the ledger, the directory and the policy use. A member that leaves keeps receiving entries until the
//! next change, so it learns of that epoch and exits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dace::{Membership, Reconfig};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, EmptyNode};
use tokio::sync::oneshot;
use types::{CommandId, Epoch, ReplicaId};

use super::Engine;
use super::error::RaftFailure;
use super::proposals::Held;
use super::wire::{Answer, Call};
use crate::error::{ChangeError, WriteError};
use crate::group::inbox::{Changing, Event};
use crate::host::clock;

/// How long a change may take at the leader: a new member gets the log first.
const PATIENCE: Duration = Duration::from_secs(50);
/// How long the leader is waited for: longer than that.
const ANSWERED_WITHIN: Duration = Duration::from_secs(60);

impl Engine {
    /// Somebody wants other members: the leader changes them.
    pub(super) fn change(self: &Arc<Self>, changing: Changing) {
        let engine = self.clone();
        self.runtime.spawn(async move {
            let Changing { base, next, answer } = changing;
            let present = engine.group.upgrade().map(|group| group.members.current());
            if let Some(present) = present.filter(|present| present.epoch > base && !is_of(present, &next)) {
                return drop(answer.send(Err(ChangeError::Overtaken(present.epoch.0))));
            }
            let changed = match engine.leading() {
                None => Err(RaftFailure::NoLeader),
                Some(leading) if leading.leader == engine.replica => engine.change_here(Some(base), next).await,
                Some(leading) => engine.change_there(leading.leader, base, &next).await,
            };
            // Who asked may be gone. Whatever failed is tried again for a while.
            let _ = answer.send(changed.map_err(|failure| ChangeError::Unfinished(failure.to_string())));
        });
    }

    async fn change_there(
        &self,
        leader: ReplicaId,
        base: Epoch,
        next: &Reconfig,
    ) -> Result<(Epoch, CommandId), RaftFailure> {
        match self.calls.ask(leader, Call::Change(&next.to_body(), Some(base)), ANSWERED_WITHIN).await {
            Ok(Answer::Changes(epoch, id)) => Ok((epoch, id)),
            Ok(Answer::Refused(reason)) => Err(RaftFailure::Refused(reason)),
            Ok(_) => Err(RaftFailure::WrongResponse),
            Err(error) => Err(error.into()),
        }
    }

    /// As the leader. Gives the epoch that is over, and the command that ended it.
    pub(super) async fn change_here(
        &self,
        base: Option<Epoch>,
        next: Reconfig,
    ) -> Result<(Epoch, CommandId), RaftFailure> {
        let changed = tokio::time::timeout(PATIENCE, async {
            // One change at a time.
            let _turn = self.changes.lock().await;
            self.begin_epoch(base, next).await
        });
        changed.await.unwrap_or_else(|_| Err(WriteError::TimedOut.into()))
    }

    async fn begin_epoch(&self, base: Option<Epoch>, next: Reconfig) -> Result<(Epoch, CommandId), RaftFailure> {
        let group = self.group.upgrade().ok_or(RaftFailure::Stopping)?;
        let mut memberships = group.members.subscribe();
        let present = memberships.borrow_and_update().clone();
        if is_of(&present, &next)
            && let Some(entry) = &present.entry
        {
            // Whoever asks again had no answer.
            return Ok((Epoch(present.epoch.0.saturating_sub(1)), entry.reconfig));
        }
        if base.is_some_and(|base| base != present.epoch) {
            return Err(RaftFailure::Refused(format!("the leader is in epoch {}", present.epoch.0)));
        }
        self.change_voters(&present, &next).await?;
        // It is proposed for as long as this waits.
        let (wanted, _waits) = oneshot::channel();
        self.proposals.hold(Held::change(&next, wanted, clock::now().mono_ns));
        group.inbox.tell(Event::Look);
        drop(group);
        let begun = memberships.wait_for(|membership| membership.epoch > present.epoch).await;
        let begun = begun.map_err(|_| RaftFailure::Stopping)?.clone();
        let entry = begun.entry.as_ref().ok_or(RaftFailure::NoEntry)?;
        Ok((present.epoch, entry.reconfig))
    }

    /// Has other members vote. Those that do no more are fed all the same.
    async fn change_voters(&self, present: &Membership, next: &Reconfig) -> Result<(), RaftFailure> {
        let voters: BTreeSet<u32> = next.members.iter().map(|member| member.0).collect();
        let is_needed = |node: &u32| present.has(ReplicaId(*node)) || voters.contains(node);
        let gone: BTreeSet<u32> = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().non_write_voter_ids().filter(|node| !is_needed(node)).collect()
        };
        if !gone.is_empty() {
            let removal = self.raft.change_membership(ChangeMembers::RemoveNodes(gone), true);
            removal.await.map_err(RaftFailure::library)?;
        }
        for new in voters.iter().filter(|node| !present.has(ReplicaId(**node))) {
            self.raft.add_learner(*new, EmptyNode::new(), true).await.map_err(RaftFailure::library)?;
        }
        self.raft.change_membership(voters, true).await.map(drop).map_err(RaftFailure::library)
    }
}

/// Whether an epoch is as a Reconfig wants it.
fn is_of(membership: &Membership, wanted: &Reconfig) -> bool {
    let Reconfig { members, f, logic, arbiters } = wanted;
    (&membership.members, &membership.f, &membership.logic, &membership.arbiters) == (members, f, logic, arbiters)
}
