//! Tracks what each member has received of this replica's proposals.
//!
//! Votes cannot tell that: they wait for the member's disk, and behind the member's own bodies. So a reader sends
//! receipts on the urgent lane. A writer with a backlog asks for them, which also shows that it is alive while its
//! heartbeats are stuck behind bodies.

use std::collections::{BTreeMap, VecDeque};

use dace::{Record, SlowMutant};
use types::journal::RecordKind;
use types::limits::IN_FLIGHT_MAX;
use types::{Epoch, ReplicaId};

use super::LOCAL_ROUND_TRIP_NS;
use super::window::{Sample, Window};
use crate::context::Context;
use crate::frame::{Frame, Piece, Receipt};
use crate::peers::Peers;
use crate::tail::len_of;

const MS: u64 = 1_000_000;
const KIB: u64 = 1024;

/// A reader confirms proposals each time that it has read this many bytes of them.
const RECEIPT_LEN: u64 = 16 * KIB;
/// Above [`RECEIPT_LEN`], so that a full window always causes a receipt.
const WINDOW_LEN_MIN: u64 = 32 * KIB;
/// Passes a modest burst in one round trip, and queues for less than half a second at 10 Mbit/s.
const WINDOW_LEN_INITIAL: u64 = 512 * KIB;
const WINDOW_LEN_LOCAL: u64 = 16 * 1024 * KIB;
/// The queueing delay to aim for is one round trip, within these limits. It keeps the link busy across a retransmission.
const TARGET_NS: (u64, u64) = (100 * MS, 250 * MS);
/// How much further than the quorum another member may fall behind before it counts as lagging.
const SLACK_NS: u64 = 500 * MS;
/// A loop that runs later than this is short of CPU time.
const BUSY_LAG_NS: u64 = 50 * MS;
const LAG_NS_MAX: u64 = 1_000 * MS;

/// The deliveries to and from all members of the newest epoch.
#[derive(Default)]
pub(crate) struct Deliveries {
    epoch: Epoch,
    /// The bytes that this process has proposed.
    proposed: u64,
    by_member: BTreeMap<ReplicaId, Delivery>,
    /// The recent peak of how late this replica's timers ran.
    lag_ns: u64,
    /// The shortest queueing delay among the links, at the last turn.
    pub(crate) queueing_ns: u64,
}

struct Delivery {
    window: Window,
    /// The unconfirmed proposals, oldest first. At most [`IN_FLIGHT_MAX`].
    marks: VecDeque<Mark>,
    /// The part of [`Deliveries::proposed`] that is confirmed.
    confirmed: u64,
    confirmed_ns: u64,
    polled_ns: u64,
    /// The round trip without queues.
    base_ns: Option<u64>,
    /// How late the member's timers run.
    lag_ns: u64,
    /// Bytes per second, from the last receipt.
    rate: u64,
    /// The bytes of the member's own proposals that were read here since the last receipt for them.
    unreported: u64,
}

#[derive(Clone, Copy)]
struct Mark {
    position: u64,
    /// [`Deliveries::proposed`] after this proposal.
    end: u64,
    in_flight: u64,
    sent_ns: u64,
}

/// The writer's side.
impl Deliveries {
    /// Follows the epoch, and asks for the receipts that are overdue.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers) {
        self.follow_epoch(context);
        let (now_ns, interval_ns) = (context.now.mono_ns, context.timers.heartbeat_idle_ns * 3 / 2);
        let mut shortest_ns = None;
        for (member, delivery) in &mut self.by_member {
            let age_ns = delivery.age_ns(now_ns);
            let quiet_ns = now_ns.saturating_sub(delivery.confirmed_ns.max(delivery.polled_ns));
            // A replica that hears nobody must not keep itself trusted by asking.
            if age_ns.min(quiet_ns) >= interval_ns && peers.is_reachable(*member) {
                delivery.polled_ns = now_ns;
                peers.send(context, *member, Frame::Backlog(self.epoch));
            }
            let queueing_ns = age_ns.saturating_sub(delivery.base_ns.unwrap_or(0));
            shortest_ns = Some(queueing_ns.min(shortest_ns.unwrap_or(u64::MAX)));
        }
        self.queueing_ns = shortest_ns.unwrap_or(0);
    }

    /// A `Propose` was appended.
    pub(crate) fn handle_proposal(&mut self, now_ns: u64, epoch: Epoch, record: &Record) {
        if epoch != self.epoch {
            return;
        }
        self.proposed += len_of(record) as u64;
        for delivery in self.by_member.values_mut() {
            if delivery.marks.len() == IN_FLIGHT_MAX {
                delivery.marks.pop_back();
            }
            let (position, end) = (record.header.position, self.proposed);
            delivery.marks.push_back(Mark { position, end, in_flight: end - delivery.confirmed, sent_ns: now_ns });
        }
    }

    pub(crate) fn handle_receipt(&mut self, now_ns: u64, from: ReplicaId, receipt: Receipt) {
        let Some(delivery) = self.by_member.get_mut(&from).filter(|_| receipt.epoch == self.epoch) else { return };
        delivery.lag_ns = receipt.lag_ns.min(LAG_NS_MAX);
        let count = delivery.marks.partition_point(|mark| mark.position <= receipt.position);
        let Some(mark) = delivery.marks.drain(..count).next_back() else { return };
        (delivery.confirmed, delivery.confirmed_ns) = (mark.end, now_ns);
        if let Some(base_ns) = delivery.base_ns.filter(|_| receipt.is_prompt) {
            let delay_ns = now_ns.saturating_sub(mark.sent_ns).max(1);
            delivery.rate = mark.in_flight.saturating_mul(1_000 * MS) / delay_ns;
            // A smaller window does not shorten the time that the two loops wait for a CPU.
            let (base_ns, target_ns) = (base_ns + self.lag_ns + delivery.lag_ns, delivery.target_ns());
            delivery.window.observe(now_ns, Sample { in_flight: mark.in_flight, delay_ns, base_ns, target_ns });
        }
    }

    /// The link to a member has measured its shortest recent round trip.
    pub(crate) fn handle_round_trip(&mut self, member: ReplicaId, shortest_ns: u64) {
        let Some(delivery) = self.by_member.get_mut(&member) else { return };
        // Under load a longer round trip may be this replica's own queue in a router. Adopting it would grow that queue.
        let may_rise =
            self.proposed - delivery.confirmed < delivery.window.limit() / 2 || delivery.window.is_smallest();
        if may_rise || delivery.base_ns.is_none_or(|base_ns| shortest_ns < base_ns) {
            delivery.base_ns = Some(shortest_ns);
        }
    }

    /// A periodic timer ran this late.
    pub(crate) fn handle_lag(&mut self, lag_ns: u64) {
        self.lag_ns = lag_ns.min(LAG_NS_MAX).max(self.lag_ns - self.lag_ns / 8);
    }

    /// The bytes that may be proposed now: the free window of the last member of the freest majority.
    pub(crate) fn free_len(&self, now_ns: u64, peers: &Peers) -> u64 {
        let free = |delivery: &Delivery| delivery.limit().saturating_sub(self.proposed - delivery.confirmed);
        let is_excused = |member| peers.is_slow(member) && peers.mutant != Some(SlowMutant::AdmissionWaitsForSlow);
        let is_awaited = |(member, delivery): (&ReplicaId, &Delivery)| {
            delivery.nearly_keeps_up(now_ns, self.proposed) && peers.is_reachable(*member) && !is_excused(*member)
        };
        if self.by_member.iter().any(is_awaited) {
            return 0;
        }
        let needed = self.by_member.len().div_ceil(2);
        let has_quorum = |len: &u64| self.by_member.values().filter(|other| free(other) >= *len).count() >= needed;
        self.by_member.values().map(free).filter(has_quorum).max().unwrap_or(u64::MAX)
    }

    /// Whether a full window is due to the links, and not to the CPU time of a majority.
    pub(crate) fn are_links_the_limit(&self) -> bool {
        let is_limit = |delivery: &&Delivery| !delivery.is_local() && delivery.lag_ns < BUSY_LAG_NS;
        self.lag_ns < BUSY_LAG_NS && 2 * self.by_member.values().filter(is_limit).count() > self.by_member.len()
    }

    /// Whether a member is so far behind that fast quorums should avoid it.
    pub(crate) fn is_lagging(&self, now_ns: u64, member: ReplicaId) -> bool {
        self.by_member.get(&member).is_some_and(|delivery| delivery.age_ns(now_ns) > delivery.allowance_ns())
    }

    /// Positions begin anew in each epoch. What is known about the links stays.
    fn follow_epoch<W, R>(&mut self, context: &Context<W, R>) {
        let membership = &context.membership;
        if membership.epoch == self.epoch {
            return;
        }
        self.epoch = membership.epoch;
        let mut before = core::mem::take(&mut self.by_member);
        let has_receipts = context.has_flow_control(self.epoch) && context.is_member();
        for member in membership.members.iter().filter(|member| has_receipts && **member != context.replica) {
            let mut delivery = before.remove(member).unwrap_or_else(Delivery::new);
            (delivery.marks, delivery.confirmed) = (VecDeque::new(), self.proposed);
            self.by_member.insert(*member, delivery);
        }
    }
}

/// The reader's side.
impl Deliveries {
    /// The receipt for a piece that has just arrived, if one is due.
    pub(crate) fn handle_piece(&mut self, from: ReplicaId, epoch: Epoch, piece: &Piece) -> Option<Frame> {
        let delivery = self.by_member.get_mut(&from).filter(|_| epoch == self.epoch)?;
        let proposals = piece.records.iter().filter(|record| record.header.kind == RecordKind::Propose);
        delivery.unreported += proposals.map(len_of).sum::<usize>() as u64;
        let position = piece.records.last().filter(|_| delivery.unreported >= RECEIPT_LEN)?.header.position;
        delivery.unreported = 0;
        Some(Frame::Receipt(Receipt { epoch, position, is_prompt: true, lag_ns: self.lag_ns }))
    }

    /// The response to [`Frame::Backlog`].
    pub(crate) fn receipt<W, R>(&self, context: &Context<W, R>, from: ReplicaId, epoch: Epoch) -> Option<Frame> {
        let (position, _) = context.consensus.core(epoch)?.read_of(from)?;
        Some(Frame::Receipt(Receipt { epoch, position, is_prompt: false, lag_ns: self.lag_ns }))
    }
}

impl Delivery {
    fn new() -> Self {
        Self {
            window: Window::new(WINDOW_LEN_INITIAL, WINDOW_LEN_MIN),
            marks: VecDeque::new(),
            confirmed: 0,
            confirmed_ns: 0,
            polled_ns: 0,
            base_ns: None,
            lag_ns: 0,
            rate: 0,
            unreported: 0,
        }
    }

    fn is_local(&self) -> bool {
        self.base_ns.is_some_and(|base_ns| base_ns < LOCAL_ROUND_TRIP_NS)
    }

    fn limit(&self) -> u64 {
        self.window.limit().max(if self.is_local() { WINDOW_LEN_LOCAL } else { 0 })
    }

    fn target_ns(&self) -> u64 {
        self.base_ns.unwrap_or(0).clamp(TARGET_NS.0, TARGET_NS.1)
    }

    fn allowance_ns(&self) -> u64 {
        self.base_ns.unwrap_or(0).saturating_add(self.target_ns() + SLACK_NS)
    }

    /// For how long the next receipt has been owed.
    fn age_ns(&self, now_ns: u64) -> u64 {
        let first = self.marks.partition_point(|mark| mark.end - self.confirmed < RECEIPT_LEN);
        self.marks.get(first).map_or(0, |mark| now_ns.saturating_sub(mark.sent_ns))
    }

    /// Whether the member lags, but receives at two thirds of the rate of proposals or more. Links of equal capacity
    /// differ that much by their losses. Without a pause for it, such a member would fall ever further behind, and its
    /// own writes would wait for the commands that it lacks. A slower member is left to catch up later.
    fn nearly_keeps_up(&self, now_ns: u64, proposed: u64) -> bool {
        let (age_ns, allowance_ns) = (self.age_ns(now_ns), self.allowance_ns());
        let is_receiving = now_ns.saturating_sub(self.confirmed_ns) < SLACK_NS;
        let reach = self.rate.saturating_mul(allowance_ns / MS) / 1_000;
        let is_near = age_ns / 2 < allowance_ns && proposed - self.confirmed <= reach.saturating_add(reach / 2);
        age_ns > allowance_ns && is_near && is_receiving && !self.is_local()
    }
}
