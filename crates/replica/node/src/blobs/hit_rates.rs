//! Learns which members hold the bodies that each member writes, so that a read asks a holder first.
//!
//! No row records the holders, because repair and changes of membership move copies. But a writer chooses the same near
//! members again and again, and an object's order key names the member that coordinated its write.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use types::ReplicaId;

/// A member that is no longer asked gets another try after this time.
const AGE_MAX: Duration = Duration::from_secs(60);
/// A member that is this many times nearer than a holder is always asked first.
const PENALTY_MAX: f64 = 4.0;
/// The pairs of a writer and a member that are remembered.
const PAIRS_MAX: usize = 1024;

/// A writer, if it is known, and a member.
type Pair = (Option<ReplicaId>, ReplicaId);

/// For each pair: the recent share of requests that found a copy, and when the last one ended.
#[derive(Default)]
pub(crate) struct HitRates(Mutex<BTreeMap<Pair, (f64, Instant)>>);

impl HitRates {
    pub(super) fn note(&self, now: Instant, writer: Option<ReplicaId>, member: ReplicaId, is_hit: bool) {
        let rate = f64::midpoint(self.rate(now, writer, member), f64::from(u8::from(is_hit)));
        let mut rates = self.0.lock();
        if rates.len() >= PAIRS_MAX {
            rates.clear();
        }
        rates.insert((writer, member), (rate, now));
    }

    /// The time that is spent on a member for each copy found there. Asking in this order finds a copy soonest on average.
    pub(super) fn cost(&self, now: Instant, writer: Option<ReplicaId>, member: ReplicaId, rank: Duration) -> Duration {
        rank.mul_f64(self.rate(now, writer, member).recip().min(PENALTY_MAX))
    }

    fn rate(&self, now: Instant, writer: Option<ReplicaId>, member: ReplicaId) -> f64 {
        let known = self.0.lock().get(&(writer, member)).copied();
        known.filter(|(_, at)| now.saturating_duration_since(*at) < AGE_MAX).map_or(1.0, |(rate, _)| rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_count_against_a_member_for_one_writer_and_for_a_while() {
        let (rates, now, member) = (HitRates::default(), Instant::now(), ReplicaId(4));
        let (writer, other) = (Some(ReplicaId(1)), Some(ReplicaId(2)));
        let cost_s = |at, writer| rates.cost(at, writer, member, Duration::from_secs(1)).as_secs();
        rates.note(now, writer, member, false);
        assert_eq!([cost_s(now, writer), cost_s(now, other), cost_s(now + AGE_MAX, writer)], [2, 1, 1]);
        (0..2_000).for_each(|_| rates.note(now, writer, member, false));
        assert_eq!(cost_s(now, writer), 4);
        rates.note(now, writer, member, true);
        assert_eq!(cost_s(now, writer), 2);
    }
}
