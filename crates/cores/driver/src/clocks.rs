//! Measures the members' clocks, and makes the hybrid clock follow when the wall clocks of a majority step forward.
//!
//! Probes travel on the urgent lane, so they do not queue behind bodies. A reply was made between the probe's departure
//! and its own arrival. It therefore bounds the peer's clock from both sides, and a delay only widens the bounds.

use std::collections::{BTreeMap, VecDeque};

use types::limits::{CLOCK_AHEAD_NS_MAX, READING_FRESH_NS};
use types::versions::LOGIC_WITH_CLOCK_PROBES;
use types::{Now, ReplicaId, Timestamp};

use crate::context::Context;
use crate::effect::Observation;
use crate::frame::{ClockReply, Frame};
use crate::peers::Peers;

const SECOND: u64 = 1_000_000_000;

/// Probes are sent at this multiple of the interval between notices in a hurried group, and otherwise half as often.
const NOTICES_PER_PROBE: u64 = 2;
/// Replies kept per member.
const SAMPLES_MAX: usize = 8;
/// A later reply is ignored. It may be meant for an earlier process.
const ROUND_TRIP_NS_MAX: u64 = 30 * SECOND;
/// The largest step that is followed. It covers a clock that was set in the wrong time zone. A step cannot be taken back,
/// and it ends retention periods, so the operator confirms a larger one by restarting the members.
const STEP_NS_MAX: u64 = 26 * 3_600 * SECOND;
/// A node whose wall clock is further off than this rejects the signatures of clients with a correct one.
const SIGNATURE_SKEW_NS_MAX: u64 = 15 * 60 * SECOND;

/// What a replica knows about its own clock and those of the members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClockReport {
    /// The hybrid clock, which gives commands their timestamps, and the monotonic time of that reading.
    pub time: Option<(Timestamp, u64)>,
    /// Why the clock keeps this replica from serving writes.
    pub fault: Option<ClockFault>,
    /// The other members that have replied recently.
    pub peers: Vec<PeerClock>,
}

/// How a replica's clock is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockFault {
    /// The hybrid clock is too far ahead of the others, so the core refuses to propose.
    Ahead,
    /// The wall clock is so far from those of a majority that clients' signatures are rejected.
    Skewed,
}

/// A member's wall clock, compared with the local one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerClock {
    /// The member.
    pub replica: ReplicaId,
    /// Positive if the member's clock is ahead.
    pub offset_ns: i64,
    /// The largest possible error of the offset: at most half the shortest recent round trip.
    pub error_ns: u64,
}

#[derive(Default)]
pub(crate) struct Clocks {
    /// The newest replies of each member, oldest first.
    samples: BTreeMap<ReplicaId, VecDeque<Sample>>,
    probe_due_ns: u64,
    /// Since when the wall clocks of a majority seem to be far ahead of the hybrid clock.
    behind_since_ns: Option<u64>,
    /// Whether they are too far ahead to be followed.
    is_step_refused: bool,
    /// Since when the core finds its clock too far ahead.
    ahead_since_ns: Option<u64>,
    pub(crate) report: ClockReport,
}

struct Sample {
    reply: ClockReply,
    received_ns: u64,
}

/// The least and the most that a clock can show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Bounds {
    low: u64,
    high: u64,
}

impl Clocks {
    pub(crate) fn handle_probe<W, R>(context: &mut Context<W, R>, peers: &Peers, from: ReplicaId, sent_ns: u64) {
        let reading = context.consensus.read_clock(context.now).map(|clock| clock.reading);
        peers.send(context, from, Frame::ClockReply(ClockReply { sent_ns, wall_ns: context.now.wall_ns, reading }));
    }

    pub(crate) fn handle_reply<W, R>(&mut self, context: &mut Context<W, R>, from: ReplicaId, reply: ClockReply) {
        let now = context.now;
        let is_timely = now.mono_ns.checked_sub(reply.sent_ns).is_some_and(|ns| ns <= ROUND_TRIP_NS_MAX);
        if !is_timely || !context.membership.has(from) {
            return;
        }
        let samples = self.samples.entry(from).or_default();
        if samples.back().is_some_and(|newest| newest.reply.sent_ns >= reply.sent_ns) {
            return;
        }
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(Sample { reply, received_ns: now.mono_ns });
        if let Some(bounds) = bounds(samples, now.mono_ns, |reply| Some(reply.reading?.0)) {
            context.consensus.handle_clock_bound(now, from, Timestamp(bounds.high));
        }
    }

    /// Steps the hybrid clock and sends probes if either is due, and renews the report.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers, is_hurried: bool) {
        let now = context.now;
        self.samples.retain(|id, _| context.membership.has(*id));
        self.follow_step(context);
        let interval_ns = NOTICES_PER_PROBE * context.timers.notice_ns * if is_hurried { 1 } else { 2 };
        if context.membership.logic >= LOGIC_WITH_CLOCK_PROBES && context.is_due(&mut self.probe_due_ns, interval_ns) {
            for member in context.membership.members.clone() {
                peers.send(context, member, Frame::ClockProbe { sent_ns: now.mono_ns });
            }
        }

        let clock = context.consensus.read_clock(now);
        let is_ahead = clock.is_some_and(|clock| clock.is_ahead);
        self.ahead_since_ns = is_ahead.then(|| self.ahead_since_ns.unwrap_or(now.mono_ns));
        let measured = self.offsets(now);
        // A majority whose step is refused does not show that a clock which stayed with the cluster's time is wrong.
        let has_stayed =
            self.is_step_refused && clock.is_some_and(|clock| clock.reading.0.abs_diff(now.wall_ns) <= STEP_NS_MAX);
        let fault = if !has_stayed && is_skewed(&measured, majority(context)) {
            Some(ClockFault::Skewed)
        } else {
            // Writes wait this long before they are refused.
            let has_lasted = |since_ns: &u64| now.mono_ns >= since_ns + context.timers.grace_ns;
            self.ahead_since_ns.filter(has_lasted).map(|_| ClockFault::Ahead)
        };
        if fault != self.report.fault {
            context.observe(Observation::ClockFault(fault));
        }
        self.report = ClockReport { time: clock.map(|clock| (clock.reading, now.mono_ns)), fault, peers: measured };
    }

    /// Slewing would need eight hours for each hour of a step. Only replies to probes sent after the step was noticed
    /// confirm it, so that clocks which were wrong one after the other are not taken for a majority.
    fn follow_step<W, R>(&mut self, context: &mut Context<W, R>) {
        let now = context.now;
        let Some(clock) = context.consensus.read_clock(now) else { return };
        let step_ns = self.majority_wall_ns(context, 0).saturating_sub(clock.reading.0);
        let was_refused = core::mem::replace(&mut self.is_step_refused, step_ns > STEP_NS_MAX);
        if self.is_step_refused && !was_refused {
            context.observe(Observation::ClockStepRefused { by_ns: step_ns });
        }
        if step_ns <= CLOCK_AHEAD_NS_MAX || self.is_step_refused {
            self.behind_since_ns = None;
            return;
        }
        if self.behind_since_ns.is_none() {
            self.probe_due_ns = 0;
        }
        let since_ns = *self.behind_since_ns.get_or_insert(now.mono_ns);
        let time = self.majority_wall_ns(context, since_ns);
        let by_ns = time.saturating_sub(clock.reading.0);
        if by_ns > CLOCK_AHEAD_NS_MAX {
            context.consensus.handle_clock_step(now, Timestamp(time));
            context.observe(Observation::ClockStepped { by_ns });
            self.behind_since_ns = None;
        }
    }

    /// The latest time that the wall clocks of a majority have reached, by the replies to probes sent since `since_ns`.
    /// Zero if too few members have replied.
    fn majority_wall_ns<W, R>(&self, context: &Context<W, R>, since_ns: u64) -> u64 {
        let recent = self.samples.values().filter(|of| of.back().is_some_and(|last| last.reply.sent_ns >= since_ns));
        let mut walls: Vec<u64> = recent.filter_map(|of| Some(wall_bounds(of, context.now.mono_ns)?.low)).collect();
        walls.extend(context.is_member().then_some(context.now.wall_ns));
        walls.sort_unstable_by(|a, b| b.cmp(a));
        walls.get(majority(context) - 1).copied().unwrap_or(0)
    }

    fn offsets(&self, now: Now) -> Vec<PeerClock> {
        let measure = |(replica, samples): (&ReplicaId, &VecDeque<Sample>)| {
            let Bounds { low, high } = wall_bounds(samples, now.mono_ns)?;
            let offset_ns = low.midpoint(high).wrapping_sub(now.wall_ns).cast_signed();
            Some(PeerClock { replica: *replica, offset_ns, error_ns: (high - low) / 2 })
        };
        self.samples.iter().filter_map(measure).collect()
    }
}

fn majority<W, R>(context: &Context<W, R>) -> usize {
    context.membership.members.len() / 2 + 1
}

fn is_skewed(peers: &[PeerClock], majority: usize) -> bool {
    let far = || peers.iter().filter(|peer| peer.offset_ns.unsigned_abs() > SIGNATURE_SKEW_NS_MAX + peer.error_ns);
    let ahead = far().filter(|peer| peer.offset_ns > 0).count();
    ahead.max(far().count() - ahead) >= majority
}

fn wall_bounds(samples: &VecDeque<Sample>, now_ns: u64) -> Option<Bounds> {
    bounds(samples, now_ns, |reply| Some(reply.wall_ns))
}

/// Intersects the bounds that the fresh samples give for a clock at `now_ns`. A sample that contradicts the newer ones
/// was taken before the clock stepped, so it and all older ones are left out.
fn bounds(samples: &VecDeque<Sample>, now_ns: u64, clock: impl Fn(&ClockReply) -> Option<u64>) -> Option<Bounds> {
    let mut each = samples.iter().rev().map_while(|Sample { reply, received_ns }| {
        let (shown, age_ns) = (clock(reply)?, now_ns.saturating_sub(*received_ns));
        let low = shown.saturating_add(age_ns);
        (age_ns <= READING_FRESH_NS).then(|| Bounds { low, high: low.saturating_add(received_ns - reply.sent_ns) })
    });
    let mut common = each.next()?;
    for older in each {
        if older.low > common.high || older.high < common.low {
            break;
        }
        common = Bounds { low: common.low.max(older.low), high: common.high.min(older.high) };
    }
    Some(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bounds at second 10, from the seconds at which a probe left, the peer's clock showed, and the reply arrived.
    fn at_ten(samples: &[(u64, u64, u64)]) -> Option<(u64, u64)> {
        let sample = |(sent, shown, received): &(u64, u64, u64)| Sample {
            reply: ClockReply { sent_ns: sent * SECOND, wall_ns: shown * SECOND, reading: None },
            received_ns: received * SECOND,
        };
        let found = wall_bounds(&samples.iter().map(sample).collect(), 10 * SECOND)?;
        Some((found.low / SECOND, found.high / SECOND))
    }

    #[test]
    fn a_queued_reply_does_not_widen_the_bounds_of_a_quick_one() {
        assert_eq!(at_ten(&[(6, 106, 10)]), Some((106, 110)));
        assert_eq!(at_ten(&[(5, 105, 6), (6, 106, 10)]), Some((109, 110)));
    }

    #[test]
    fn replies_from_before_a_step_and_old_replies_are_left_out() {
        assert_eq!(at_ten(&[(5, 105, 6), (8, 7308, 10)]), Some((7308, 7310)));
        assert_eq!(at_ten(&[(5, 105, 6), (8, 8, 10)]), Some((8, 10)));
        assert_eq!(at_ten(&[(3, 103, 4)]), None);
    }
}
