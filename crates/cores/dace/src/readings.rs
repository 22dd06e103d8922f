//! Whether the own clock may be trusted to speak: the comparison with the readings of the others
//! (`docs/internals/consensus.md`, "Clocks").

use types::Timestamp;
use types::limits::{CLOCK_AHEAD_NS_MAX, MEMBERS_MAX, READING_FRESH_NS};

use crate::clock::SLEW_FRACTION;
use crate::config::Member;

/// What a peer's clock showed, and when that came here.
#[derive(Clone, Copy)]
struct Reading {
    timestamp: Timestamp,
    mono_ns: u64,
}

impl Reading {
    fn age_if_fresh(self, mono_ns: u64) -> Option<u64> {
        Some(mono_ns.saturating_sub(self.mono_ns)).filter(|age| *age <= READING_FRESH_NS)
    }

    /// What the clock shows by now, unless the reading is too old to tell.
    fn at(self, mono_ns: u64) -> Option<Timestamp> {
        Some(self.timestamp.plus_ns(self.age_if_fresh(mono_ns)?))
    }
}

/// The newest reading of each member.
#[derive(Clone)]
pub(crate) struct Readings {
    /// From heartbeats. They arrive late by the delay and the backlog of the stream, so they are lower bounds.
    of: Vec<Option<Reading>>,
    /// Upper bounds, from round trips.
    bounds: Vec<Option<Reading>>,
}

/// What the readings say of the own clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// It may propose, promise and recover.
    Speaks,
    /// Fewer than `n - f` fresh readings, the own one included.
    Alone,
    /// More than 500 ms above the `(f + 1)`-th largest upper bound, which is this.
    Ahead(Timestamp),
    /// It may speak, but is more than 500 ms below the `(f + 1)`-th largest, which is this.
    Behind(Timestamp),
}

impl Verdict {
    /// Whether the clock may propose, promise and recover.
    pub(crate) fn speaks(self) -> bool {
        matches!(self, Self::Speaks | Self::Behind(_))
    }
}

impl Readings {
    pub(crate) fn new(n: usize) -> Self {
        Self { of: vec![None; n], bounds: vec![None; n] }
    }

    /// A reading of `member` came in.
    pub(crate) fn handle(&mut self, member: Member, timestamp: Timestamp, mono_ns: u64) {
        self.of[member] = Some(Reading { timestamp, mono_ns });
    }

    /// The clock of `member` shows at most `timestamp`.
    pub(crate) fn handle_bound(&mut self, member: Member, timestamp: Timestamp, mono_ns: u64) {
        self.bounds[member] = Some(Reading { timestamp, mono_ns });
    }

    /// Takes over what is known of a member's clock elsewhere.
    pub(crate) fn inherit(&mut self, member: Member, others: &Self, other: Member) {
        self.of[member] = self.of[member].or(others.of[other]);
        self.bounds[member] = self.bounds[member].or(others.bounds[other]);
    }

    /// Compares `own` (the clock of member `me` at `mono_ns`) with the fresh readings, each advanced by the
    /// time since it came.
    pub(crate) fn judge(&self, me: Member, own: Timestamp, mono_ns: u64, f: usize) -> Verdict {
        let n = self.of.len();
        let low = |member: Member| if member == me { Some(own) } else { self.of[member]?.at(mono_ns) };
        let bound = |member: Member| self.bounds[member].filter(|_| member != me)?.at(mono_ns);
        // A bound alone does not make a member fresh. A replica that gets probes but no journals cannot finish a recovery,
        // and would keep displacing the ballots of those that can.
        let high = |member: Member| low(member).map(|low| bound(member).map_or(low, |bound| low.max(bound)));
        // Counting is enough in the usual case, which every proposal and heartbeat passes through.
        let (mut fresh, mut near, mut above) = (0, 0, 0);
        for member in 0..n {
            let Some(most) = high(member) else { continue };
            fresh += 1;
            near += usize::from(own <= most.plus_ns(CLOCK_AHEAD_NS_MAX));
            above += usize::from(low(member) > Some(own.plus_ns(CLOCK_AHEAD_NS_MAX)));
        }
        if fresh < n - f {
            Verdict::Alone
        } else if near <= f {
            Verdict::Ahead(ranked((0..n).filter_map(high), f + 1))
        } else if above > f {
            Verdict::Behind(ranked((0..n).filter_map(low), f + 1))
        } else {
            Verdict::Speaks
        }
    }

    /// The latest time that the clocks of `count` members may have reached. Those without a fresh bound count as ahead.
    pub(crate) fn reached_at_most(&self, me: Member, mono_ns: u64, count: usize) -> Timestamp {
        let most = |member: Member| {
            let bound = self.bounds[member].filter(|_| member != me)?.at(mono_ns)?;
            Some(self.of[member].and_then(|reading| reading.at(mono_ns)).map_or(bound, |low| low.max(bound)))
        };
        ranked((0..self.of.len()).map(|member| most(member).unwrap_or(Timestamp(u64::MAX))), count)
    }

    /// The latest time that the clocks of `count` members other than `me` have reached, even if they are being slowed.
    pub(crate) fn reached(&self, me: Member, mono_ns: u64, count: usize) -> Timestamp {
        let least = |member: Member| {
            let reading = self.of[member].filter(|_| member != me)?;
            let age = reading.age_if_fresh(mono_ns)?;
            Some(reading.timestamp.plus_ns(age - age / SLEW_FRACTION))
        };
        ranked((0..self.of.len()).filter_map(least), count)
    }
}

/// The `rank`-th largest of at most one time per member, counted from 1. Zero if there are fewer.
pub(crate) fn ranked(times: impl Iterator<Item = Timestamp>, rank: usize) -> Timestamp {
    let mut sorted = [Timestamp::ZERO; MEMBERS_MAX];
    let mut count = 0;
    for (place, time) in sorted.iter_mut().zip(times) {
        *place = time;
        count += 1;
    }
    sorted[..count].sort_unstable_by(|a, b| b.cmp(a));
    sorted[rank - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_clock_speaks_only_among_enough_others_and_not_far_above_them() {
        let mut readings = Readings::new(3);
        let own = Timestamp(100 * SECOND);
        assert_eq!(readings.judge(0, own, 0, 1), Verdict::Alone);
        readings.handle(1, Timestamp(100 * SECOND), 0);
        assert_eq!(readings.judge(0, own, 0, 1), Verdict::Speaks);
        assert_eq!(readings.judge(0, Timestamp(102 * SECOND), 0, 1), Verdict::Ahead(own));
        assert_eq!(readings.judge(0, Timestamp(102 * SECOND), 2 * SECOND, 1), Verdict::Speaks, "readings run on");
        assert_eq!(readings.judge(0, own, READING_FRESH_NS + 1, 1), Verdict::Alone);
        // One bad clock far ahead does not silence the others, only itself.
        readings.handle(2, Timestamp(9_000 * SECOND), 0);
        assert_eq!(readings.judge(0, own, 0, 1), Verdict::Speaks);
        readings.handle(0, own, 0);
        assert_eq!(readings.judge(2, Timestamp(9_000 * SECOND), 0, 1), Verdict::Ahead(own));
    }

    #[test]
    fn alone_in_its_group_a_clock_always_speaks() {
        assert_eq!(Readings::new(1).judge(0, Timestamp(5), 0, 0), Verdict::Speaks);
    }
}
