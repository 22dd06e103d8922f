//! openraft's state machine. It executes committed entries, responds to this node's clients and passes blocks to the
//! sealer.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use dace::Membership;
use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;
use types::Timestamp;

use super::log::Log;
use super::order::Order;
use super::proposals::Proposals;
use super::record::Installed;
use super::{Applied, Entry, LogId, Snapshot, SnapshotMeta, StoredMembers, Types};
use crate::error::StopReason;
use crate::group::handle::Group;
use crate::group::inbox::{Asker, Event};
use crate::group::ledger::receipts::{Answer, AnswerBatch};
use crate::group::runtime::sealing::SealingMessage;
use crate::group::transfer::fetch::Incoming;
use crate::host::folder::StateFolder;
use crate::replica::apply::{self, Executed};
use crate::replica::executor::{Block, resolve};

/// Commands between two answers: a long row of them keeps the first clients waiting no longer than that.
const ANSWERED_TOGETHER: usize = 64;

/// A state on its way: the leader names it, and the follower fetches it as members of the other engine do, before it is installed.
pub(super) type Fetched = Option<Box<Incoming>>;

/// See the file's documentation.
pub(super) struct Machine {
    pub(super) group: Arc<Group>,
    pub(super) log: Arc<Log>,
    pub(super) proposals: Arc<Proposals>,
    pub(super) sealing: std::sync::mpsc::Sender<SealingMessage>,
    pub(super) applied: watch::Sender<Applied>,
    /// The last entry that was executed, and the members as of then.
    pub(super) last: Option<LogId>,
    pub(super) members: StoredMembers,
    /// Executed since the last end of a block.
    pub(super) unsealed: Vec<Arc<Executed>>,
}

impl Machine {
    /// Executes an entry. Gives what a client of this node waits for.
    fn take(&mut self, entry: &Entry) -> Result<Option<(Arc<Executed>, Asker)>, StopReason> {
        let term = entry.log_id.committed_leader_id().term;
        if self.last.is_none_or(|last| last.committed_leader_id().term < term) {
            self.proposals.begins(term);
        }
        let mut answered = None;
        match &entry.payload {
            EntryPayload::Normal(order) => {
                let executed = self.execute(order)?;
                let asker = self.proposals.executed(term, order.id);
                answered = executed.zip(asker);
                if order.closes {
                    self.close(entry.log_id.index(), order.timestamp);
                }
            }
            EntryPayload::Membership(members) => {
                self.members = StoredMembers::new(Some(entry.log_id), members.clone());
            }
            EntryPayload::Blank => {}
        }
        self.last = Some(entry.log_id);
        Ok(answered)
    }

    fn execute(&mut self, order: &Order) -> Result<Option<Arc<Executed>>, StopReason> {
        if order.body.is_empty() {
            return Ok(None);
        }
        let (group, place) = (&self.group, (order.timestamp, order.id));
        let epoch = group.members.current().epoch;
        let resolved;
        let (slots, command, changed) = match &order.decoded {
            Some(decoded) => (decoded.0.clone(), &decoded.1, None),
            None => {
                let (slots, command, changed) = resolve(epoch, place, &order.body).map_err(StopReason::state)?;
                if changed.as_ref().is_some_and(|next| !self.may_begin(next)) {
                    return Ok(None);
                }
                resolved = command;
                (slots, &resolved, changed)
            }
        };
        let state = group.state.stored();
        let executed = apply::apply(&group.state.overlay, state.as_ref(), epoch, place, slots, command);
        let executed = executed.map_err(StopReason::state)?;
        self.unsealed.push(executed.clone());
        if let Some(membership) = changed {
            let members: Vec<u32> = membership.members.iter().map(|member| member.0).collect();
            tracing::info!(epoch = membership.epoch.0, ?members, "new epoch started");
            group.set_membership(membership);
            // The loop publishes the readiness for the new epoch.
            group.inbox.tell(Event::Look);
        }
        Ok(Some(executed))
    }

    /// The members of an epoch are those that openraft has. A Reconfig that another change has overtaken begins none.
    fn may_begin(&self, next: &Membership) -> bool {
        let present = self.group.members.current();
        let members: BTreeSet<u32> = next.members.iter().map(|member| member.0).collect();
        let is_new = (&next.members, next.f, next.logic) != (&present.members, present.f, present.logic);
        *self.members.membership().get_joint_config() == [members] && next.logic >= present.logic && is_new
    }

    /// A block ends with this entry.
    fn close(&mut self, index: u64, cut: Timestamp) {
        let executed = core::mem::take(&mut self.unsealed);
        if let Some(first) = executed.first() {
            let epoch = first.epoch;
            self.log.seal(index, Block { epoch, cut, executed });
        }
    }

    /// Shows how far the state is, and answers.
    fn answer(&mut self, answered: &mut Vec<(Arc<Executed>, Asker)>, timestamp: Timestamp) {
        let are_some = !answered.is_empty();
        let next = self.last.map_or(0, |last| last.index() + 1);
        self.applied.send_replace(Applied { next, timestamp });
        let (executed, askers): (Vec<_>, Vec<_>) = core::mem::take(answered).into_iter().unzip();
        let vouchers = executed.iter().map(|_| Vec::new()).collect();
        let batch = Arc::new(AnswerBatch::new(executed, None, vouchers));
        for (index, asker) in askers.into_iter().enumerate() {
            // The receiver may be gone: its client went away. The write stands all the same.
            let _ = asker.send(Ok(Answer::new(batch.clone(), index, None)));
        }
        if are_some {
            crate::faults::pass("answered");
        }
    }

    async fn run(
        &mut self,
        mut entries: impl Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    ) -> Result<(), StopReason> {
        let (mut answered, mut count) = (Vec::new(), 0);
        let mut timestamp = self.applied.borrow().timestamp;
        while let Some((entry, responder)) = entries.try_next().await.map_err(StopReason::consensus)? {
            answered.extend(self.take(&entry)?);
            if let EntryPayload::Normal(order) = &entry.payload {
                timestamp = order.timestamp;
                count += usize::from(!order.body.is_empty());
            }
            responder.into_iter().for_each(|responder| responder.send(()));
            if answered.len() >= ANSWERED_TOGETHER {
                self.answer(&mut answered, timestamp);
                // Others have work for this thread, too.
                tokio::task::yield_now().await;
            }
        }
        self.answer(&mut answered, timestamp);
        self.group.host.metrics.executed(count);
        if !self.unsealed.is_empty() {
            // The leader's loop sees to it that the block ends.
            self.group.inbox.tell(Event::Look);
        }
        Ok(())
    }

    /// Puts a state in place of the present one.
    fn install(&mut self, incoming: Incoming, installed: &Installed) -> Result<(), StopReason> {
        let Incoming { cut, state, folder } = incoming;
        let membership = self.group.membership_of(&state).map_err(StopReason::state)?;
        let state = Arc::new(state);
        let (done, sealed) = std::sync::mpsc::sync_channel(1);
        self.log.begin_install();
        let install = SealingMessage::Install(state.clone(), StateFolder::clone(&folder), self.unsealed.clone(), done);
        self.sealing.send(install).map_err(|_| StopReason::SealerEnded)?;
        sealed.recv().map_err(|_| StopReason::SealerEnded)??;
        self.log.installed(installed).map_err(StopReason::journal)?;
        let group = self.group.clone();
        // Nobody reads between the old state and the new one.
        let (exchange, _) = group.state.replace(state, StateFolder::clone(&folder));
        group.state.overlay.usage().reset();
        group.state.overlay.clear();
        self.unsealed.clear();
        if membership.epoch > group.members.current().epoch {
            group.set_membership(membership);
            // The loop publishes the readiness for the new epoch.
            group.inbox.tell(Event::Look);
        }
        (self.last, self.members) = (Some(installed.at), installed.members.clone());
        drop(exchange);
        self.proposals.lose();
        self.answer(&mut Vec::new(), cut);
        group.host.metrics.installed();
        tracing::info!(%cut, "installed a snapshot from another member");
        Ok(())
    }

    fn fail(&self, reason: StopReason) -> io::Error {
        tracing::error!(%reason, "the node is stopping");
        self.group.fail(reason.clone());
        io::Error::other(reason)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Fetched;
    type SnapshotBuilder = Stored;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembers)> {
        Ok((self.last, self.members.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        self.run(entries).await.map_err(|reason| self.fail(reason))
    }

    async fn get_snapshot_builder(&mut self) -> Stored {
        Stored(self.log.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Fetched) -> io::Result<()> {
        let (Some(incoming), Some(at)) = (snapshot, meta.last_log_id) else {
            return Err(self.fail(StopReason::state("cannot install a snapshot without rows")));
        };
        let installed = Installed { cut: incoming.cut, at, members: meta.last_membership.clone() };
        self.log.announce(&installed).await?;
        // The sealer ends its block first.
        let done = tokio::task::block_in_place(|| self.install(*incoming, &installed));
        done.map_err(|reason| self.fail(reason))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(Some(stored(&self.log)))
    }
}

/// Names the stored state as a snapshot: it is one, at any time.
pub(super) struct Stored(Arc<Log>);

fn stored(log: &Log) -> Snapshot {
    let (last_log_id, last_membership) = log.stored_at();
    Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: None }
}

impl RaftSnapshotBuilder<Types> for Stored {
    type SnapshotData = Fetched;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(stored(&self.0))
    }
}
