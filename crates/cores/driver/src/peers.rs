//! The other nodes: which of them have a link, which are suspected, and what they were told about epochs.

use std::collections::BTreeMap;

use dace::{Membership, Message, Notice, SlowMutant};
use types::{Epoch, ReplicaId};

use crate::config::Timers;
use crate::context::Context;
use crate::effect::{Effect, Observation};
use crate::frame::{Frame, Piece};
use crate::health::{Health, Verdict};
use crate::measure::Measure;
use crate::measure::outliers::Outlier;
use crate::measure::probes::Probes;
use crate::sessions::{Outgoing, Session, Sessions};

/// While every linked peer receives heartbeats, an unchanged notice is repeated at this multiple of its interval.
const NOTICES_PER_REPEAT: u64 = 4;

/// What a replica thinks of a peer.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct PeerHealth {
    /// The peer.
    pub replica: ReplicaId,
    /// Whether its link is down, it has not started, it has been silent for too long, or its journal cannot be read.
    pub is_suspected: bool,
    /// Whether its journal contradicts what is known here, or is malformed.
    pub is_unreadable: bool,
    /// The accrual value φ of its current silence.
    pub phi: f64,
    /// The silence after which it is suspected.
    pub timeout_ns: u64,
    /// How often it was suspected for its silence and then heard again on the same link.
    pub false_suspicions: u64,
    /// How long it takes to respond durably.
    pub measure: Measure,
}

pub(crate) struct Peer {
    pub(crate) health: Health,
    pub(crate) sessions: Sessions,
    pub(crate) measure: Measure,
    pub(crate) probes: Probes,
    pub(crate) outlier: Outlier,
    /// Until when a quorum read of the peer may be waiting for any record.
    pub(crate) reads_until_ns: u64,
    /// Whether its last notice named other members than are known here.
    disagrees: bool,
}

/// Every node that has had a link since the start. Only nodes with a certificate of the cluster can have one.
pub(crate) struct Peers {
    pub(crate) by_id: BTreeMap<ReplicaId, Peer>,
    /// The measure of this replica itself.
    pub(crate) own: Measure,
    /// When the suspicions were last updated.
    evaluated_ns: u64,
    /// The next turn comes within this time of that, unless the process is stalled.
    turn_gap_ns: u64,
    /// The notice sent last, when that was, and when to repeat it.
    notice: Option<Notice>,
    notice_sent_ns: u64,
    pub(crate) notice_due_ns: u64,
    pub(crate) mutant: Option<SlowMutant>,
}

impl Peers {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self {
            by_id: BTreeMap::new(),
            own: Measure::default(),
            evaluated_ns: now_ns,
            turn_gap_ns: 0,
            notice: None,
            notice_sent_ns: 0,
            notice_due_ns: now_ns,
            mutant: None,
        }
    }

    pub(crate) fn get<W, R>(&mut self, context: &Context<W, R>, id: ReplicaId) -> &mut Peer {
        self.by_id.entry(id).or_insert_with(|| Peer {
            health: Health::new(&context.timers, context.now.mono_ns),
            sessions: Sessions::default(),
            measure: Measure::default(),
            probes: Probes::default(),
            outlier: Outlier::default(),
            reads_until_ns: 0,
            disagrees: false,
        })
    }

    /// A new link is up, or the link is down. All sessions of the previous link end.
    pub(crate) fn set_link<W, R>(&mut self, context: &mut Context<W, R>, id: ReplicaId, has_link: bool) {
        let peer = self.get(context, id);
        core::mem::take(&mut peer.sessions).by_epoch.into_values().for_each(|session| stop_feed(context, &session));
        peer.health.set_link(has_link, &context.timers, context.now.mono_ns);
        peer.probes = Probes::default();
    }

    /// Ends the sessions of an epoch that is no longer served.
    pub(crate) fn close_epoch<W, R>(&mut self, context: &mut Context<W, R>, epoch: Epoch) {
        let closed = self.by_id.values_mut().filter_map(|peer| peer.sessions.by_epoch.remove(&epoch));
        closed.for_each(|session| stop_feed(context, &session));
    }

    /// Whether a peer no longer has records that this replica needs.
    pub(crate) fn is_any_trimmed(&self) -> bool {
        self.by_id.values().flat_map(|peer| peer.sessions.by_epoch.values()).any(|session| session.is_trimmed)
    }

    /// A snapshot was installed, so journals that began too late may be of use now.
    pub(crate) fn forget_trimmed(&mut self) {
        let sessions = self.by_id.values_mut().flat_map(|peer| peer.sessions.by_epoch.values_mut());
        sessions.for_each(|session| session.is_trimmed = false);
    }

    /// Sends on the urgent lane, if there is a link.
    pub(crate) fn send<W, R>(&self, context: &mut Context<W, R>, to: ReplicaId, frame: Frame) {
        if self.has_link(to) {
            context.emit(Effect::Send(to, frame));
        }
    }

    /// Counts a frame as a sign of life.
    pub(crate) fn heard<W, R>(&mut self, context: &Context<W, R>, from: ReplicaId, frame: &Frame) {
        let Peer { health, sessions, reads_until_ns, .. } = self.get(context, from);
        if matches!(frame, Frame::Message(_, Message::Ask { .. })) {
            *reads_until_ns = context.now.mono_ns + context.timers.suspect_max_ns;
        }
        let is_heartbeat = matches!(frame, Frame::Piece(Piece { session, beat: Some(_), .. })
            if sessions.incoming_epoch(*session).is_some());
        health.heard(frame, sessions.is_read(), is_heartbeat, &context.timers, context.now.mono_ns);
    }

    /// Every member is being sent a record or a question.
    pub(crate) fn rouse(&mut self, now_ns: u64) {
        self.by_id.values_mut().for_each(|peer| peer.health.rouse(now_ns));
    }

    /// Updates the suspicions and tells the core. Returns whether one changed. The next call comes within `gap_ns`.
    pub(crate) fn evaluate<W, R>(&mut self, context: &mut Context<W, R>, gap_ns: u64) -> bool {
        let now = context.now;
        let elapsed_ns = now.mono_ns.saturating_sub(core::mem::replace(&mut self.evaluated_ns, now.mono_ns));
        // A turn this late means that this process was stalled, and could not have heard anything.
        let late_ns = core::mem::replace(&mut self.turn_gap_ns, gap_ns) + context.timers.heartbeat_idle_ns;
        let stall_ns = if elapsed_ns > late_ns { elapsed_ns } else { 0 };
        let mut has_changed = false;
        for (&peer, Peer { health, sessions, .. }) in &mut self.by_id {
            health.is_unreadable = sessions.is_unreadable();
            let observation = match health.evaluate(sessions.is_read(), stall_ns, &context.timers, now.mono_ns) {
                Some(Verdict::Suspected { silence_ns }) => {
                    Observation::Suspected { peer, has_link: health.has_link, silence_ns }
                }
                Some(Verdict::Trusted { was_alive }) => Observation::Trusted { peer, was_alive },
                None => continue,
            };
            context.observe(observation);
            context.consensus.suspect(now, peer, health.is_suspected);
            has_changed = true;
        }
        has_changed
    }

    /// When the next silent peer will be suspected.
    pub(crate) fn deadline(&self, timers: &Timers) -> Option<u64> {
        let deadline = |peer: &Peer| peer.health.deadline(peer.sessions.is_read(), timers, self.evaluated_ns);
        self.by_id.values().filter_map(deadline).min()
    }

    /// Sends the epoch notice when it has changed or is due.
    pub(crate) fn announce<W, R>(&mut self, context: &mut Context<W, R>) {
        if !context.is_started || self.by_id.is_empty() {
            return;
        }
        let is_due = context.now.mono_ns >= self.notice_due_ns;
        if !is_due && !context.consensus.is_changing() {
            return;
        }
        let notice = context.consensus.notice();
        if is_due || self.notice.as_ref() != Some(&notice) {
            let is_steady = self.notice.as_ref() == Some(&notice)
                && !context.consensus.is_changing()
                && self.are_fed(context.membership.epoch);
            let interval_ns = context.timers.notice_ns * if is_steady { NOTICES_PER_REPEAT } else { 1 };
            (self.notice_sent_ns, self.notice_due_ns) = (context.now.mono_ns, context.now.mono_ns + interval_ns);
            self.notice = Some(notice.clone());
            context.emit(Effect::Announce(notice));
        }
    }

    /// Whether every linked peer receives the journal of this epoch.
    pub(crate) fn are_fed(&self, epoch: Epoch) -> bool {
        let is_open = |session: &Session| matches!(session.outgoing, Outgoing::Open { .. });
        self.by_id.values().all(|peer| !peer.health.has_link || peer.sessions.by_epoch.get(&epoch).is_some_and(is_open))
    }

    /// Whether a member may soon need the votes that nobody waits for so far, because it reads or has lost its quorum.
    pub(crate) fn may_need_any_vote<W, R>(&self, context: &Context<W, R>) -> bool {
        let mut members = self.by_id.iter().filter(|(id, _)| context.membership.has(**id));
        members.any(|(_, peer)| {
            let is_slow = peer.measure.is_slow() && self.mutant != Some(SlowMutant::DefersFlush);
            peer.health.is_suspected || is_slow || context.now.mono_ns < peer.reads_until_ns
        })
    }

    pub(crate) fn announce_soon(&mut self) {
        self.notice_due_ns = 0;
    }

    /// Sends the next notice soon enough for newly signed heads. Several heads share a notice.
    pub(crate) fn announce_heads(&mut self, timers: &Timers, is_hurried: bool) {
        let interval_ns = if is_hurried { timers.heartbeat_idle_ns / 2 } else { 2 * timers.notice_ns };
        self.notice_due_ns = self.notice_due_ns.min(self.notice_sent_ns + interval_ns);
    }

    pub(crate) fn handle_notice<W, R>(&mut self, context: &mut Context<W, R>, from: ReplicaId, notice: &Notice) {
        let agrees = context.consensus.handle_notice(context.now, from, notice);
        let disagreed = core::mem::replace(&mut self.get(context, from).disagrees, !agrees);
        if disagreed == agrees {
            context.observe(Observation::Disagreement { peer: from, is_resolved: agrees });
        }
    }

    pub(crate) fn has_link(&self, id: ReplicaId) -> bool {
        self.by_id.get(&id).is_some_and(|peer| peer.health.has_link)
    }

    pub(crate) fn is_reachable(&self, id: ReplicaId) -> bool {
        self.by_id.get(&id).is_some_and(|peer| peer.health.is_reachable())
    }

    /// Whether a peer is slow or stalled.
    pub(crate) fn is_slow(&self, id: ReplicaId) -> bool {
        self.by_id.get(&id).is_some_and(|peer| peer.measure.is_slow())
    }

    /// The peers with a link, quickest first and those of unknown distance last.
    pub(crate) fn linked(&self) -> Vec<ReplicaId> {
        let linked = self.by_id.iter().filter(|(_, peer)| peer.health.has_link);
        let mut linked: Vec<_> = linked.map(|(id, peer)| (peer.measure.rank_ns.unwrap_or(u64::MAX), *id)).collect();
        linked.sort_unstable();
        linked.into_iter().map(|(_, id)| id).collect()
    }

    /// The peers that have a link and are not suspected.
    pub(crate) fn reachable(&self) -> Vec<ReplicaId> {
        self.by_id.iter().filter(|(_, peer)| peer.health.is_reachable()).map(|(id, _)| *id).collect()
    }

    /// The longest silence after which a healthy member is suspected, which includes the round trip to it.
    pub(crate) fn slowest_response_ns<W, R>(&self, context: &Context<W, R>) -> u64 {
        let members = self.by_id.iter().filter(|(id, peer)| context.membership.has(**id) && peer.health.is_reachable());
        members
            .filter(|(_, peer)| !peer.measure.is_slow() || self.mutant == Some(SlowMutant::TimeoutsFollowSlow))
            .map(|(_, peer)| peer.health.response_ns())
            .max()
            .unwrap_or(0)
    }

    /// Counts the members for which `test` holds, and `own` if it is a member.
    pub(crate) fn count(&self, own: ReplicaId, membership: &Membership, test: impl Fn(&Health) -> bool) -> usize {
        let counts = |id: &&ReplicaId| **id == own || self.by_id.get(*id).is_some_and(|peer| test(&peer.health));
        membership.members.iter().filter(counts).count()
    }

    pub(crate) fn health(&self, timers: &Timers, now_ns: u64) -> Vec<PeerHealth> {
        let describe = |(id, Peer { health, sessions, measure, .. }): (&ReplicaId, &Peer)| PeerHealth {
            replica: *id,
            is_suspected: health.is_suspected,
            is_unreadable: health.is_unreadable,
            phi: health.phi(timers, now_ns),
            timeout_ns: health.timeout_ns(sessions.is_read(), timers),
            false_suspicions: health.false_suspicions,
            measure: *measure,
        };
        self.by_id.iter().map(describe).collect()
    }
}

fn stop_feed<W, R>(context: &mut Context<W, R>, session: &Session) {
    if let Outgoing::Open { session } = session.outgoing {
        context.emit(Effect::StopFeed { session });
    }
}
