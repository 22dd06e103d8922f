//! openraft's network: concurrent calls over the ordered lane of the mesh. Consecutive entries are pipelined, as the
//! journals of the DACE engine are.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{EmptyNode, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::ReplicaId;

use super::machine::Fetched;
use super::wire::{Answer, Append, Call, Frame, ask_for_vote};
use super::{Snapshot, Types, Vote};
use crate::net::Links;

/// Requests to one member that wait for their answers: more than there are in a round trip around the world.
const PIPELINED_MAX: usize = 1024;
/// A call that nobody answers for so long is given up. Links that break are noticed at once, so this is for peers that hang.
const PATIENCE: Duration = Duration::from_secs(10);
/// A state takes longer.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(600);

/// Why a call has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum CallFailed {
    #[error("there is no link to this member")]
    Unlinked,
    #[error("the link broke, or the member did not respond in time")]
    Lost,
}

type Open = HashMap<(ReplicaId, u64), oneshot::Sender<Answer>>;

/// Calls to other members that wait for their answers.
pub(super) struct Calls {
    links: Arc<Links>,
    last: AtomicU64,
    open: Mutex<Open>,
}

impl Calls {
    pub(super) fn new(links: Arc<Links>) -> Self {
        Self { links, last: AtomicU64::new(0), open: Mutex::default() }
    }

    /// Sends a call, behind those before it. The answer comes through what is given back.
    async fn begin(&self, to: ReplicaId, call: Call<'_>) -> Result<oneshot::Receiver<Answer>, CallFailed> {
        let link = self.links.link_to(to).ok_or(CallFailed::Unlinked)?;
        let number = self.last.fetch_add(1, Ordering::Relaxed);
        let frame = Frame::Call(number, call).to_bytes();
        let (answer, answered) = oneshot::channel();
        self.open.lock().insert((to, number), answer);
        if link.send(frame).await.is_err() {
            self.open.lock().remove(&(to, number));
            return Err(CallFailed::Lost);
        }
        Ok(answered)
    }

    /// Sends a call and waits for the answer.
    pub(super) async fn ask(&self, to: ReplicaId, call: Call<'_>, within: Duration) -> Result<Answer, CallFailed> {
        let asked = async { self.begin(to, call).await?.await.map_err(|_| CallFailed::Lost) };
        tokio::time::timeout(within, asked).await.unwrap_or(Err(CallFailed::Lost))
    }

    /// An answer came.
    pub(super) fn answered(&self, from: ReplicaId, number: u64, answer: Answer) {
        if let Some(asker) = self.open.lock().remove(&(from, number)) {
            // Who asked may have given up.
            let _ = asker.send(answer);
        }
    }

    /// The link to a member is down, or is another one: what was asked on the old one is not answered any more.
    pub(super) fn lost(&self, peer: ReplicaId) {
        self.open.lock().retain(|(of, _), asker| *of != peer && !asker.is_closed());
    }
}

/// Makes the way to each member.
pub(super) struct Ways(pub(super) Arc<Calls>);

/// The way to one member.
pub(super) struct Way {
    calls: Arc<Calls>,
    target: ReplicaId,
}

impl RaftNetworkFactory<Types> for Ways {
    type Network = Way;

    async fn new_client(&mut self, target: u32, _: &EmptyNode) -> Way {
        Way { calls: self.0.clone(), target: ReplicaId(target) }
    }
}

impl From<CallFailed> for RPCError<Types> {
    fn from(failed: CallFailed) -> Self {
        match failed {
            CallFailed::Unlinked => Self::Unreachable(Unreachable::new(&failed)),
            CallFailed::Lost => Self::Network(NetworkError::new(&failed)),
        }
    }
}

/// Why this answer is none to the question.
fn none_of_it(answer: Answer) -> NetworkError<Types> {
    match answer {
        Answer::Refused(reason) => NetworkError::from_string(reason),
        _ => NetworkError::from_string("the response does not match the request"),
    }
}

impl Way {
    async fn ask(&self, call: Call<'_>, within: Duration) -> Result<Answer, RPCError<Types>> {
        Ok(self.calls.ask(self.target, call, within).await?)
    }

    async fn ask_for_vote(
        &self,
        request: &VoteRequest<Types>,
        is_trial: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(ask_for_vote(request, is_trial), PATIENCE).await? {
            Answer::Voted(vote, last, granted) => {
                Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted))
            }
            other => Err(none_of_it(other).into()),
        }
    }
}

fn appended(answer: Answer) -> Result<AppendResult<Types>, RPCError<Types>> {
    answer.appended().map(|result| result.map_err(Into::into)).map_err(|other| none_of_it(other).into())
}

impl RaftNetworkV2<Types> for Way {
    type SnapshotData = Fetched;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        appended(self.ask(Call::Append(Append::from(&request)), PATIENCE).await?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let (calls, target) = (self.calls.clone(), self.target);
        // Each is sent before the next one is taken; answers are waited for beside that. Links are reliable and in order while they last.
        let sent = input.then(move |request| {
            let calls = calls.clone();
            async move { calls.begin(target, Call::Append(Append::from(&request))).await }
        });
        let answers = sent.map(|begun| async move {
            // An answer may have gone by a link that was given up meanwhile.
            let answer = tokio::time::timeout(PATIENCE, begun?).await;
            appended(answer.ok().and_then(Result::ok).ok_or(CallFailed::Lost)?)
        });
        let answers: BoxStream<'s, _> = Box::pin(answers.buffered(PIPELINED_MAX));
        Box::pin(async move { Ok(answers) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(&request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let answer = tokio::select! {
            answer = self.ask(Call::Snapshot(vote.into()), SNAPSHOT_PATIENCE) => answer,
            closed = cancel => return Err(closed.into()),
        };
        match answer {
            Ok(Answer::Installed(vote)) => Ok(SnapshotResponse::new(vote.into())),
            Ok(other) => Err(StreamingError::Network(none_of_it(other))),
            Err(error) => Err(StreamingError::Network(NetworkError::new(&error))),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let from = (*request.from_leader()).into();
        let last = request.last_log_id().map(|last| (*last).into());
        match self.ask(Call::Transfer(from, *request.to_node_id(), last), PATIENCE).await? {
            Answer::Done => Ok(Ok(())),
            other => Err(none_of_it(other).into()),
        }
    }
}
