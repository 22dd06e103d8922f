//! Handles frames from other members. The frames of one member are handled in order, so entries and commands reach
//! openraft in the order in which they were sent. Slow calls are awaited in separate tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::poll;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::StreamAppendError;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};
use types::{ReplicaId, Timestamp};

use super::error::RaftFailure;
use super::order::Order;
use super::record::{Ballot, Place, members_of, stored_members};
use super::wire::{Answer, Append, Call, Frame, WireOrder, read, vote_request};
use super::{Engine, LogId, Snapshot, SnapshotMeta};
use crate::group::handle::Group;
use crate::host::clock;
use driver::FrameError;

/// How long the leader has to name the entry that a state was stored with.
const NAMED_WITHIN: core::time::Duration = core::time::Duration::from_secs(5);

impl Engine {
    /// A frame of a member came.
    pub(crate) async fn hear(self: &Arc<Self>, from: ReplicaId, bytes: &[u8]) -> Result<(), FrameError> {
        match read(bytes)? {
            Frame::Answer(number, answer) => self.calls.answered(from, number, answer),
            Frame::Propose(term, orders) => self.take_up(from, term, orders).await,
            Frame::Call(number, Call::Append(append)) => self.append(from, number, append).await?,
            Frame::Call(number, call) => self.call(from, number, &call),
        }
        Ok(())
    }

    fn answer_with(
        self: &Arc<Self>,
        to: ReplicaId,
        number: u64,
        answer: impl Future<Output = Answer> + Send + 'static,
    ) {
        let engine = self.clone();
        tokio::spawn(async move {
            let answer = answer.await;
            engine.answer(to, number, answer).await;
        });
    }

    async fn answer(&self, to: ReplicaId, number: u64, answer: Answer) {
        let link = self.group.upgrade().and_then(|group| group.links.link_to(to));
        if let Some(link) = link {
            // A link that breaks tells the asker.
            let _ = link.send(Frame::Answer(number, answer).to_bytes()).await;
        }
    }

    /// Entries of the leader. openraft has them, in order, when this returns; the answer follows when they are durable.
    async fn append(self: &Arc<Self>, from: ReplicaId, number: u64, append: Append<'_>) -> Result<(), FrameError> {
        let request: AppendEntriesRequest<super::Types> = append.try_into()?;
        self.heard_ns.store(clock::now().mono_ns, Ordering::Relaxed);
        let raft = self.raft.clone();
        let appending = async move {
            match raft.append_entries(request).await {
                Ok(result) => result.map_err(StreamAppendError::from).into(),
                Err(error) => RaftFailure::library(error).into(),
            }
        };
        // The first poll hands them over, whatever this task has done before.
        let mut appending = Box::pin(tokio::task::unconstrained(appending));
        match poll!(&mut appending) {
            core::task::Poll::Ready(answer) => self.answer(from, number, answer).await,
            core::task::Poll::Pending => self.answer_with(from, number, appending),
        }
        Ok(())
    }

    /// Commands of another node, if this one leads in the term that they were sent for: those that it has not taken up, in order.
    async fn take_up(&self, from: ReplicaId, term: u64, orders: Vec<WireOrder<'_>>) {
        let mut taken = self.taken.lock().await;
        let (of, last) = taken.entry(from).or_default();
        if term < *of {
            return;
        }
        if term > *of {
            (*of, *last) = (term, types::CommandId::default());
        }
        let mut next = Vec::with_capacity(orders.len());
        for order in orders.into_iter().filter(|order| order.id.replica == from) {
            if order.id > *last {
                *last = order.id;
                next.push(Order::from(order));
            }
        }
        self.propose(term, next).await;
    }

    /// Gives openraft commands, for this term alone. Where that has passed, whoever sent them finds out by the log.
    pub(super) async fn propose(&self, term: u64, orders: Vec<Order>) {
        let leader = *LogId::new_term_index(term, 0).committed_leader_id();
        for order in orders {
            // openraft takes what is queued together. An error says that it has ended, which the loop notices.
            if self.raft.write(order).with_leader(leader).await.is_err() {
                return;
            }
        }
    }

    fn call(self: &Arc<Self>, from: ReplicaId, number: u64, call: &Call<'_>) {
        let engine = self.clone();
        match *call {
            // Taken in order, by the caller.
            Call::Append(_) => {}
            Call::Vote(vote, last, transfer, is_trial) => self.answer_with(from, number, async move {
                if !transfer && clock::now().mono_ns < engine.votes_from_ns {
                    return Answer::Refused("this replica has just started".to_owned());
                }
                let transfer_from = transfer.then(|| engine.raft.metrics().borrow_watched().vote);
                let request = vote_request(vote, last, transfer_from);
                let voted =
                    if is_trial { engine.raft.pre_vote(request).await } else { engine.raft.vote(request).await };
                voted.map_or_else(|error| RaftFailure::library(error).into(), Into::into)
            }),
            Call::Read => self.answer_with(from, number, async move {
                engine.confirm().await.map_or_else(Answer::from, Answer::ReadAt)
            }),
            Call::Snapshot(vote) => {
                // Fetching hashes and deletes files, which must not hold up the threads of the mesh.
                let _serving = self.runtime.enter();
                self.answer_with(from, number, async move {
                    let installed = engine.fetch(from, vote).await;
                    installed.map_or_else(Answer::from, Answer::Installed)
                });
            }
            Call::Stored(cut) => {
                let named = self.log.place_of(cut);
                let answer = named.map(|(at, members)| Answer::StoredAt(at.into(), members_of(&members)));
                let answer = answer.unwrap_or_else(|| Answer::Refused(format!("the log does not know {cut}")));
                self.answer_with(from, number, core::future::ready(answer));
            }
            Call::Transfer(leader, to, last) => self.answer_with(from, number, async move {
                let request = TransferLeaderRequest::new(leader.into(), to, last.map(Into::into));
                match engine.raft.handle_transfer_leader(request).await {
                    Ok(Ok(())) => Answer::Done,
                    Ok(Err(refused)) => Answer::Refused(refused.to_string()),
                    Err(error) => RaftFailure::library(error).into(),
                }
            }),
            Call::Change(body, base) => {
                let next = dace::Reconfig::from_body(body);
                self.answer_with(from, number, async move {
                    let Some(next) = next else { return Answer::Refused("no members".to_owned()) };
                    match engine.change_here(base, next).await {
                        Ok((epoch, id)) => Answer::Changes(epoch, id),
                        Err(failure) => failure.into(),
                    }
                });
            }
        }
    }

    /// Fetches the state of the leader and installs it.
    async fn fetch(self: &Arc<Self>, leader: ReplicaId, vote: Ballot) -> Result<Ballot, RaftFailure> {
        let group: Arc<Group> = self.group.upgrade().ok_or(RaftFailure::Stopping)?;
        let link = group.links.link_to(leader).ok_or(RaftFailure::LinkClosed)?;
        tracing::info!(%leader, "a snapshot from the leader is needed");
        let incoming = group.transfer.fetcher.fetch(vec![link], Timestamp::ZERO).await?;
        let named = self.calls.ask(leader, Call::Stored(incoming.cut), NAMED_WITHIN).await;
        let (at, members): (Place, _) = match named? {
            Answer::StoredAt(at, members) => (at, stored_members(members).map_err(RaftFailure::Malformed)?),
            Answer::Refused(reason) => return Err(RaftFailure::Refused(reason)),
            _ => return Err(RaftFailure::WrongResponse),
        };
        let meta = SnapshotMeta { last_log_id: Some(at.into()), last_membership: members };
        let snapshot = Snapshot { meta, snapshot: Some(Box::new(incoming)) };
        let installed = self.raft.install_full_snapshot(vote.into(), snapshot).await;
        installed.map(|response| response.vote.into()).map_err(RaftFailure::library)
    }
}
