//! The loop of the Raft engine. It reads the same inbox and feeds the same sealer as the DACE loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use dace::Notice;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use types::limits::{MEMBERS_MAX, PEER_PIECE_LEN_MAX};
use types::{Epoch, ReplicaId, Timestamp};

use super::error::RaftFailure;
use super::order::Order;
use super::proposals::{Held, Reply};
use super::wire::Frame;
use super::{Engine, Leading};
use crate::error::{StopReason, WriteError};
use crate::group::handle::Group;
use crate::group::inbox::{Event, Heard, Inbox, Reading, Submitted};
use crate::group::read::barrier::ReadIndex as _;
use crate::group::readiness::ReadinessInputs;
use crate::group::runtime::sealing::SealingMessage;
use crate::group::runtime::threads::end_loop;
use crate::host::clock;
use crate::net::{Link, PeerAccount};
use driver::Frame as PeerFrame;

const MS: u64 = 1_000_000;
/// A leader says at least so often that it is there. openraft gives up a heartbeat that is not answered before the next one is due: so
/// this is longer than the way to a majority and back between any regions that we measure.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(250);
/// A follower that hears nothing for the longer of these, and then for a time between the two, stands for election. The longer one is the
/// leader's lease, too.
pub(super) const ELECTION_MIN: Duration = Duration::from_millis(500);
/// See [`ELECTION_MIN`].
pub(super) const ELECTION_MAX: Duration = Duration::from_millis(1000);

/// Between two looks at how things stand; more often while the group is not founded.
const LOOK_NS: u64 = 100 * MS;
const FOUND_NS: u64 = 10 * MS;
/// A node that has heard of no majority for so long refuses work. It is longer than an election takes that succeeds at once.
const SILENCE_NS: u64 = 3_000 * MS;
/// How long a head of the ledger waits for entries to share a flush with, as in the other engine.
const HEAD_WAIT_NS: u64 = 4 * MS;
/// How long a block stays open behind its last command: a tick.
const OPEN_NS: u64 = types::time::TICK_NS;
/// A command that is not executed after so long may have been lost on its way to the leader.
const FENCE_NS: u64 = 1_000 * MS;
/// Between two notices of signed heads, and between two attempts to have another member lead.
const NOTICE_NS: u64 = 250 * MS;
const TRANSFER_NS: u64 = 3_000 * MS;
/// How far behind a member may be that is to lead.
const LAG_NS: u64 = 500 * MS;
/// How long a leader that was removed waits for another one.
const HANDED_OVER_NS: u64 = 1_000 * MS;
/// How long a member leaves it to those before it to begin the log, for each of them.
const FOUND_PATIENCE_NS: u64 = 2_000 * MS;
/// How long those are waited for who are to be answered when the node ends.
const STOP_NS: u64 = 5_000 * MS;

/// See the file's documentation.
pub(super) struct Loop {
    pub(super) group: Arc<Group>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) engine: Arc<Engine>,
    pub(super) sealing: Sender<SealingMessage>,
    /// Who is to lead, if that was said.
    pub(super) preferred: Option<ReplicaId>,
    /// The entry that it must have for that, and until when that one will do.
    pub(super) heir_needs: Option<(u64, u64)>,
    pub(super) started_ns: u64,
    pub(super) links: BTreeMap<ReplicaId, Arc<dyn Link>>,
    /// Commands on their way to a leader, in order.
    pub(super) outboxes: BTreeMap<ReplicaId, UnboundedSender<Bytes>>,
    pub(super) due: Due,
    /// The term in which this replica proposed the founding, and whether it began the log.
    pub(super) founded_in: u64,
    pub(super) has_begun: bool,
    /// Whether openraft may begin elections.
    pub(super) may_be_elected: bool,
    pub(super) readiness: ReadinessInputs,
    /// Resolves when the first read after the start has caught up with the leader.
    pub(super) catching_up: Option<oneshot::Receiver<()>>,
    /// Since when this node is known to be a member no more.
    pub(super) leaves_ns: Option<u64>,
}

/// When what is due, in ns of the monotonic clock.
#[derive(Default)]
pub(super) struct Due {
    look: u64,
    heads: Option<u64>,
    end: Option<u64>,
    fence: u64,
    notice: u64,
    transfer: u64,
}

impl Loop {
    /// Runs until it is told to stop and everybody is answered, or until something fails for good.
    pub(super) fn run(mut self) {
        let served = self.serve();
        let end = end_loop(&self.group, served);
        let engine = &self.engine;
        engine.proposals.end(&end, &WriteError::TimedOut);
        // Whatever it says: it has ended.
        let _ = engine.runtime.block_on(engine.raft.shutdown());
        engine.log.stop();
        // The sealer ends only after the loop, or by a failure that it has reported itself.
        let _ = self.sealing.send(SealingMessage::Stop);
    }

    fn serve(&mut self) -> Result<(), StopReason> {
        let (mut submitted, mut events) = (Vec::new(), Vec::new());
        let mut stops_at = None;
        loop {
            let patience = self.patience(clock::now().mono_ns);
            self.inbox.take(&mut submitted, &mut events, Some(patience));
            let now = clock::now().mono_ns;
            for event in events.drain(..) {
                match event {
                    Event::JournalFailed(reason) => return Err(StopReason::Journal(reason)),
                    Event::SealingFailed => return Err(StopReason::SealerEnded),
                    Event::Stop => stops_at = stops_at.or(Some(now + STOP_NS)),
                    Event::Keep(head) => {
                        self.engine.log.keep(head);
                        self.due.heads.get_or_insert(now + HEAD_WAIT_NS);
                    }
                    Event::Trim(cut) => self.stored(cut),
                    Event::Signed => self.due.notice = 0,
                    Event::Zones | Event::Body(_) | Event::LedgerAwaited | Event::TrimFailed(_) => {}
                    Event::Peer(from, heard) => self.hear(from, heard),
                    // The sealer ends only after the loop, or by a failure that it has reported itself.
                    Event::Store => drop(self.sealing.send(SealingMessage::Checkpoint)),
                    // The other engine's, and what only wakes this one. Copies of the state are for erasures, which are not forgotten here.
                    Event::Durable(..) | Event::Fetched(_) | Event::Copy(_) | Event::Copied(_) | Event::Look => {}
                }
            }
            for submitted in submitted.drain(..) {
                match submitted {
                    Submitted::Write(write) => {
                        let Some(proposal) = write.into_proposal() else { continue };
                        let reply = Reply::Client(proposal.answer);
                        self.engine.proposals.hold(Held::new(proposal.command, proposal.submission, reply, now));
                    }
                    Submitted::Read(reading) => self.read(reading),
                    Submitted::Follow(following) => {
                        let engine = self.engine.clone();
                        self.engine.runtime.spawn(async move {
                            // Who asked may be gone.
                            let _ = following.answer.send(engine.follow(following.place.0).await);
                        });
                    }
                    Submitted::Change(changing) => self.engine.change(changing),
                }
            }
            let leading = self.engine.leading();
            self.end_block(leading, now);
            self.propose(leading);
            self.look(leading, now)?;
            if self.catching_up.take_if(|done| done.try_recv().is_ok()).is_some() {
                self.readiness.caught_up = true;
            }
            self.group.publish_readiness(&self.readiness, &self.group.members.current());
            let is_over = |at: u64| now >= at || self.engine.proposals.is_empty();
            if stops_at.is_some_and(is_over) {
                return Ok(());
            }
        }
    }

    fn patience(&self, now: u64) -> Duration {
        let due = [Some(self.due.look), self.due.heads, self.due.end].into_iter().flatten().min().unwrap_or(now);
        Duration::from_nanos(due.saturating_sub(now).max(1))
    }

    /// Hands over what waits for a leader.
    fn propose(&mut self, leading: Option<Leading>) {
        let Some(Leading { term, leader }) = leading.filter(|_| self.engine.proposals.has_held()) else { return };
        let orders = self.engine.proposals.hand_over(term);
        if leader == self.group.identity.replica {
            return self.engine.runtime.block_on(self.engine.propose(term, orders));
        }
        let outbox = self.outbox(leader);
        for orders in pieces(&orders) {
            let frame = Frame::Propose(term, orders.iter().map(Into::into).collect());
            // It ends with the loop.
            let _ = outbox.send(frame.to_bytes());
        }
    }

    /// The way of commands to a leader. What a broken link loses is proposed again.
    fn outbox(&mut self, to: ReplicaId) -> UnboundedSender<Bytes> {
        let (peers, runtime) = (self.group.links.clone(), self.engine.runtime.clone());
        let begin = || {
            let (outbox, mut frames) = unbounded_channel::<Bytes>();
            runtime.spawn(async move {
                while let Some(frame) = frames.recv().await {
                    if let Some(link) = peers.link_to(to) {
                        let _ = link.send(frame).await;
                    }
                }
            });
            outbox
        };
        self.outboxes.entry(to).or_insert_with(begin).clone()
    }

    /// As the leader: ends the block of the last commands when nothing comes behind them.
    fn end_block(&mut self, leading: Option<Leading>, now: u64) {
        let is_leader = leading.is_some_and(|leading| leading.leader == self.group.identity.replica);
        if !is_leader || !self.engine.log.is_open() {
            self.due.end = None;
            return;
        }
        if now >= *self.due.end.get_or_insert(now + OPEN_NS) {
            self.due.end = Some(now + OPEN_NS);
            self.engine.proposals.hold(Held::fence(now));
        }
    }

    fn read(&self, reading: Reading) {
        let (engine, group) = (self.engine.clone(), self.group.clone());
        self.engine.runtime.spawn(async move {
            let caught_up = engine.wait_for_read_index(group.host.config.write_timeout).await;
            let answer = caught_up.map(|()| reading.whole.then(|| group.state.view()));
            // Who asked may be gone.
            let _ = reading.answer.send(answer);
        });
    }

    /// The state is stored at this cut: the log behind the one before is not needed any more.
    fn stored(&self, cut: Timestamp) {
        let Some(purge) = self.engine.log.stored(cut) else { return };
        let engine = self.engine.clone();
        self.engine.runtime.spawn(async move {
            // An error says that openraft has ended, which is noticed elsewhere.
            if engine.raft.trigger().snapshot().await.is_ok() {
                let _ = engine.raft.trigger().purge_log(purge.index()).await;
            }
        });
    }

    fn hear(&mut self, from: ReplicaId, heard: Heard) {
        match heard {
            Heard::Up(link) => {
                self.links.insert(from, link);
                self.due.notice = 0;
            }
            Heard::Down => drop(self.links.remove(&from)),
            Heard::Frame(frame, ..) => {
                // Heads of the ledger were taken out before; all else is of the other engine.
                if let PeerFrame::Claims { .. } = *frame {
                    tracing::warn!(
                        peer = %from,
                        "a member runs the dace engine, and this node runs raft: start all with the same --engine"
                    );
                }
                return;
            }
        }
        self.engine.calls.lost(from);
        self.note_peers();
    }

    /// What others may know of the peers: who is linked.
    fn note_peers(&self) {
        let members = self.group.members.current();
        let others = members.members.iter().copied().filter(|member| *member != self.group.identity.replica);
        let suspects: BTreeSet<ReplicaId> = others.filter(|member| !self.links.contains_key(member)).collect();
        let account = |replica: &ReplicaId| PeerAccount {
            replica: replica.0,
            suspected: suspects.contains(replica),
            suspicion: 0.0,
            suspected_after_ms: u64::try_from(ELECTION_MAX.as_millis()).unwrap_or(0),
            false_suspicions: 0,
        };
        self.group.links.note(self.links.keys().chain(&suspects).map(account).collect());
        self.group.members.set_suspects(suspects);
    }

    /// Does what is due.
    fn look(&mut self, leading: Option<Leading>, now: u64) -> Result<(), StopReason> {
        if self.due.heads.is_some_and(|due| now >= due) {
            self.due.heads = None;
            self.engine.log.keep_now().map_err(StopReason::journal)?;
        }
        if now >= self.due.notice && !self.links.is_empty() {
            self.due.notice = now + NOTICE_NS;
            let notice = Notice { epochs: Vec::new(), over: Epoch(0) };
            let bytes = PeerFrame::Notice(notice, self.group.ledger.heads_to_announce()).to_bytes();
            self.links.values().for_each(|link| link.send_urgent(bytes.clone()));
        }
        if now < self.due.look {
            return Ok(());
        }
        let is_founded = self.readiness.founded;
        self.due.look = now + if is_founded { LOOK_NS } else { FOUND_NS };
        self.look_after_readiness(now)?;
        if !self.may_be_elected && now >= self.engine.votes_from_ns {
            self.may_be_elected = true;
            self.engine.raft.runtime_config().elect(true);
        }
        let oldest = self.engine.proposals.oldest_ns();
        if leading.is_some() && now >= self.due.fence && oldest.is_some_and(|since| now >= since + FENCE_NS) {
            self.due.fence = now + FENCE_NS;
            self.engine.proposals.hold(Held::fence(now));
        }
        if !is_founded {
            self.found(leading, now)?;
        }
        self.place_leader(leading, now);
        if self.has_left(leading, now)? { Err(StopReason::Removed) } else { Ok(()) }
    }

    /// Whether this node was a member, and nobody needs it any more. Where it leads, another one is to lead first: nobody waits for an
    /// election then.
    fn has_left(&mut self, leading: Option<Leading>, now: u64) -> Result<bool, StopReason> {
        let membership = self.group.members.current();
        if membership.has(self.group.identity.replica) {
            return Ok(false);
        }
        let departed = self.group.members.departed().map_err(StopReason::state)?;
        if !departed.contains(&self.group.identity.replica) {
            return Ok(false);
        }
        let leads = leading.is_some_and(|leading| leading.leader == self.group.identity.replica);
        let linked = membership.members.iter().filter(|member| self.links.contains_key(member));
        let heir = linked.max_by_key(|member| (self.follows(**member), self.matched(**member))).filter(|_| leads);
        let Some(heir) = heir.copied() else { return Ok(true) };
        if self.leaves_ns.is_none() {
            self.let_lead(heir);
        }
        Ok(now >= *self.leaves_ns.get_or_insert(now) + HANDED_OVER_NS)
    }

    /// Whether this node hears from a majority, or from a leader. That a leader has lost its majority, its followers cannot tell: their
    /// requests time out.
    fn look_after_readiness(&mut self, now: u64) -> Result<(), StopReason> {
        let group = &self.group;
        let membership = group.members.current();
        let acknowledged = {
            let metrics = self.engine.raft.metrics();
            let metrics = metrics.borrow_watched();
            if let Err(fatal) = &metrics.running_state {
                return Err(StopReason::consensus(RaftFailure::library(fatal)));
            }
            let leads_alone = metrics.state.is_leader() && membership.members == [group.identity.replica];
            if leads_alone { Some(Duration::ZERO) } else { metrics.last_quorum_acked.map(|last| last.elapsed()) }
        };
        // One time for both roles: who begins or ceases to lead does not lose touch by that.
        if let Some(ago_ns) = acknowledged.and_then(|ago| u64::try_from(ago.as_nanos()).ok()) {
            self.engine.heard_ns.fetch_max(now.saturating_sub(ago_ns), Ordering::Relaxed);
        }
        let is_in_touch = now.saturating_sub(self.engine.heard_ns.load(Ordering::Relaxed)) < SILENCE_NS;
        // Enough for any members: an epoch may begin before the next look, and only by a majority of its own.
        self.readiness.set_reachable(if is_in_touch { MEMBERS_MAX } else { 1 }, membership.recovery_size(), now);
        self.readiness.opened = true;
        let asks = is_in_touch && self.catching_up.is_none() && !self.readiness.caught_up;
        if asks {
            let (done, caught_up) = oneshot::channel();
            self.catching_up = Some(caught_up);
            let (engine, group) = (self.engine.clone(), group.clone());
            self.engine.runtime.spawn(async move {
                while engine.clone().wait_for_read_index(ELECTION_MAX).await.is_err() && group.host.running().is_ok() {}
                // The loop may have ended.
                let _ = done.send(());
                group.inbox.tell(Event::Look);
            });
        }
        Ok(())
    }

    /// Begins the log of a new group, and founds the group in it.
    fn found(&mut self, leading: Option<Leading>, now: u64) -> Result<(), StopReason> {
        let group = &self.group;
        if let Some(found) = group.state.read_now(|rows| catalog::query::genesis(rows)).map_err(StopReason::state)? {
            if found.genesis != group.identity.genesis {
                return Err(StopReason::OtherGenesis);
            }
            self.readiness.founded = true;
            return Ok(());
        }
        let founders = &group.identity.genesis.members;
        let place = founders.iter().position(|member| member.replica == group.identity.replica);
        let Some(place) = place else { return Ok(()) };
        // Who is to lead begins.
        let place = if self.preferred == Some(group.identity.replica) {
            0
        } else {
            place + usize::from(self.preferred.is_some())
        };
        let turn = self.started_ns + FOUND_PATIENCE_NS * u64::try_from(place).unwrap_or(0);
        let is_linked = self.links.len() + 1 >= group.members.current().recovery_size();
        if leading.is_none() && !self.has_begun && is_linked && now >= turn {
            self.has_begun = true;
            let members: BTreeSet<u32> = founders.iter().map(|member| member.replica.0).collect();
            // Refused where there is a log already.
            let _ = self.engine.runtime.block_on(self.engine.raft.initialize(members));
        }
        let leads =
            leading.filter(|leading| leading.leader == group.identity.replica && leading.term > self.founded_in);
        if let Some(Leading { term, .. }) = leads {
            self.founded_in = term;
            let founding = crate::replica::command::founding(&group.identity.genesis).map_err(StopReason::consensus)?;
            self.engine.proposals.hold(Held::new(founding.0, founding.1, Reply::Nobody, now));
            // It is handed over at the next turn.
            self.due.look = now;
        }
        Ok(())
    }

    /// Has the member lead that is to, if it is there.
    fn place_leader(&mut self, leading: Option<Leading>, now: u64) {
        let Some(preferred) = self.preferred.filter(|preferred| *preferred != self.group.identity.replica) else {
            return;
        };
        let leads = leading.is_some_and(|leading| leading.leader == self.group.identity.replica);
        if !leads || !self.group.members.current().has(preferred) || !self.follows(preferred) {
            self.heir_needs = None;
        } else if self.keeps_up(preferred, now) && now >= self.due.transfer {
            self.due.transfer = now + TRANSFER_NS;
            self.let_lead(preferred);
        }
    }

    /// Whether a member has all that the log had a moment ago. One that is far behind declines to lead, and then nobody does.
    fn keeps_up(&mut self, member: ReplicaId, now: u64) -> bool {
        let last = self.engine.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let (needed, until) = *self.heir_needs.get_or_insert((last, now + LAG_NS));
        if now >= until {
            self.heir_needs = None;
        }
        self.matched(member) >= Some(needed)
    }

    /// The last entry that a member has of this leader.
    fn matched(&self, member: ReplicaId) -> Option<u64> {
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        Some(metrics.replication.as_ref()?.get(&member.0)?.as_ref()?.index())
    }

    /// Whether a member has answered this leader lately. A link outlasts a dead node, and a leader that hands over to one takes no
    /// writes until the next election.
    fn follows(&self, member: ReplicaId) -> bool {
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let answered = metrics.heartbeat.as_ref().and_then(|answered| answered.get(&member.0)?.as_ref());
        answered.is_some_and(|at| at.elapsed() < ELECTION_MAX)
    }

    fn let_lead(&self, heir: ReplicaId) {
        tracing::info!(%heir, "this node is transferring leadership");
        let engine = self.engine.clone();
        self.engine.runtime.spawn(async move {
            // An error says that openraft has ended, which is noticed elsewhere.
            let _ = engine.raft.trigger().transfer_leader(heir.0).await;
        });
    }
}

/// Commands in pieces that make frames of a moderate length.
fn pieces(orders: &[Order]) -> impl Iterator<Item = &[Order]> {
    let mut rest = orders;
    core::iter::from_fn(move || {
        let mut len = 0;
        let fits = |order: &&Order| {
            let is_first = len == 0;
            len += order.len();
            is_first || len <= PEER_PIECE_LEN_MAX
        };
        let count = rest.iter().take_while(fits).count();
        let (piece, others) = rest.split_at(count);
        rest = others;
        (!piece.is_empty()).then_some(piece)
    })
}
