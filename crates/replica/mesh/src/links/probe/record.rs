//! The record of one link's probes: what was sent, what came back, what arrived from the peer. Pure: time is an argument.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::time::Duration;

use types::limits::{MESH_PROBES_MAX, MESH_SAMPLES_MAX};

use super::{RoundTrip, Suspicion};

/// A probe without an echo counts as lost after this many median round trips, and at least a second.
const LOST_AFTER_ROUND_TRIPS: u32 = 4;
/// See [`LOST_AFTER_ROUND_TRIPS`].
const LOST_AFTER_MIN: Duration = Duration::from_secs(1);

/// A steady link is probed at this multiple of the interval.
const STEADY_INTERVALS: u32 = 10;
/// Probes also keep a link open, so at least this many fit into its idle timeout.
const PROBES_PER_IDLE_TIMEOUT: u32 = 6;
/// A link is probed in every interval until it has this many samples.
const SAMPLES_MIN: usize = 20;
/// A round trip this far above the shortest one has met a queue.
const QUEUEING_MIN: Duration = Duration::from_millis(25);

/// Probes of one link. A round trip counts once for every interval since the probe before, so that the samples cover a
/// fixed time, and the many probes of a brief disturbance do not outweigh the others.
#[derive(Debug)]
pub(in crate::links) struct Record {
    interval: Duration,
    steady_interval: Duration,
    next: u64,
    last_sent: Duration,
    /// Until then a probe is sent in every interval.
    hurried_until: Duration,
    /// The probes whose echo has not come, oldest first.
    open: VecDeque<Probe>,
    /// The newest probes that count as lost.
    overdue: VecDeque<Probe>,
    round_trips: VecDeque<Duration>,
    /// Of those, once somebody has asked. They are asked for far more often than they change.
    quantiles: OnceCell<Option<RoundTrip>>,
    shortest: Duration,
    /// Whether each of the last probes was echoed.
    fates: VecDeque<bool>,
    suspicion: Suspicion,
    /// When the newest probe that has an echo was sent.
    last_echoed: Duration,
    /// When the peer's last probe arrived, and the last one that `suspicion` has learned from.
    last_heard: Duration,
    last_learned: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    number: u64,
    sent: Duration,
    /// The intervals that it stands for.
    weight: u32,
}

impl Record {
    pub(in crate::links) fn new(interval: Duration, idle_timeout: Duration, now: Duration) -> Self {
        let steady_interval = (interval * STEADY_INTERVALS).min(idle_timeout / PROBES_PER_IDLE_TIMEOUT).max(interval);
        Self {
            interval,
            steady_interval,
            next: 1,
            last_sent: now,
            hurried_until: now,
            open: VecDeque::new(),
            overdue: VecDeque::new(),
            round_trips: VecDeque::new(),
            quantiles: OnceCell::new(),
            shortest: Duration::ZERO,
            fates: VecDeque::new(),
            suspicion: Suspicion::new(steady_interval, now),
            last_echoed: now,
            last_heard: now,
            last_learned: now,
        }
    }

    /// An interval has passed. Returns the number of the probe to send, if one is due: always on a new path, and while
    /// echoes are late or missing.
    pub(in crate::links) fn tick(&mut self, now: Duration) -> Option<u64> {
        let late = self.shortest + QUEUEING_MIN;
        let is_steady = self.round_trips.len() >= SAMPLES_MIN
            && now >= self.hurried_until
            && self.round_trips.back().is_some_and(|last| *last < late)
            && self.open.front().is_none_or(|oldest| now < oldest.sent + late);
        (!is_steady || now + self.interval / 2 >= self.last_sent + self.steady_interval).then(|| self.sent(now))
    }

    /// Probes in every interval until this time.
    pub(in crate::links) fn hurry(&mut self, until: Duration) {
        self.hurried_until = until;
    }

    /// A probe is to be sent now: its number.
    fn sent(&mut self, now: Duration) -> u64 {
        let number = self.next;
        self.next += 1;
        let patience = self.patience();
        while let Some(&oldest) = self.open.front()
            && (self.open.len() >= MESH_PROBES_MAX || now.saturating_sub(oldest.sent) > patience)
        {
            if self.overdue.len() >= MESH_PROBES_MAX {
                self.overdue.pop_front();
            }
            self.overdue.extend(self.open.pop_front());
            remember(&mut self.fates, false, 1);
        }
        let gap = now.saturating_sub(std::mem::replace(&mut self.last_sent, now)) + self.interval / 2;
        let weight = (gap.div_duration_f32(self.interval) as u32).clamp(1, STEADY_INTERVALS);
        self.open.push_back(Probe { number, sent: now, weight });
        number
    }

    /// An echo came. One that matches no recent probe is ignored.
    pub(in crate::links) fn echoed(&mut self, number: u64, now: Duration) {
        let take = |probes: &mut VecDeque<Probe>| probes.remove(probes.iter().position(|sent| sent.number == number)?);
        let in_time = take(&mut self.open);
        // A late echo still tells the round trip. Otherwise a path that is slower than the timeout would never be measured.
        let Some(probe) = in_time.or_else(|| take(&mut self.overdue)) else { return };
        remember(&mut self.round_trips, now.saturating_sub(probe.sent), probe.weight);
        self.quantiles.take();
        self.shortest = self.round_trips.iter().copied().min().unwrap_or_default();
        if in_time.is_some() {
            remember(&mut self.fates, true, 1);
            self.last_echoed = self.last_echoed.max(probe.sent);
        }
    }

    /// The link has moved to another path, whose round trips are different.
    pub(in crate::links) fn rerouted(&mut self) {
        self.open.clear();
        self.overdue.clear();
        self.round_trips.clear();
        self.quantiles.take();
        self.fates.clear();
    }

    /// A probe of the peer came.
    pub(in crate::links) fn heard(&mut self, now: Duration) {
        self.last_heard = now;
        // Learning from a peer's quick probes would make its steady ones look late.
        if now + self.interval >= self.last_learned + self.steady_interval {
            self.suspicion.arrived(now);
            self.last_learned = now;
        }
    }

    /// The shortest recent round trip.
    pub(in crate::links) fn shortest(&self) -> Duration {
        self.shortest
    }

    /// When the newest echoed probe was sent, and when the peer's last probe arrived.
    pub(in crate::links) fn signs_of_life(&self) -> (Duration, Duration) {
        (self.last_echoed, self.last_heard)
    }

    pub(in crate::links) fn phi(&self, now: Duration) -> f64 {
        self.suspicion.phi(now)
    }

    /// Share of the last probes without an echo.
    pub(in crate::links) fn loss(&self) -> f64 {
        let lost = self.fates.iter().filter(|echoed| !**echoed).count();
        lost as f64 / self.fates.len().max(1) as f64
    }

    /// Quantiles by nearest rank: the smallest value that enough of the samples do not exceed.
    pub(in crate::links) fn round_trip(&self) -> Option<RoundTrip> {
        *self.quantiles.get_or_init(|| self.rank_round_trips())
    }

    fn rank_round_trips(&self) -> Option<RoundTrip> {
        let last = *self.round_trips.back()?;
        let mut sorted: Vec<Duration> = self.round_trips.iter().copied().collect();
        sorted.sort_unstable();
        let quantile = |percent: usize| sorted[(sorted.len() * percent).div_ceil(100).max(1) - 1];
        Some(RoundTrip {
            samples: sorted.len(),
            last,
            min: sorted[0],
            p50: quantile(50),
            p90: quantile(90),
            p99: quantile(99),
        })
    }

    fn patience(&self) -> Duration {
        let median = self.round_trip().map_or(Duration::ZERO, |round_trip| round_trip.p50);
        (median * LOST_AFTER_ROUND_TRIPS).max(LOST_AFTER_MIN)
    }
}

fn remember<T: Copy>(samples: &mut VecDeque<T>, sample: T, weight: u32) {
    for _ in 0..weight {
        if samples.len() == MESH_SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn quantiles_are_of_what_came_back() {
        let mut record = Record::new(ms(50), ms(3_000), Duration::ZERO);
        assert!(record.round_trip().is_none());
        for trip in 1..=100 {
            let sent = ms(trip * 50);
            let number = record.sent(sent);
            record.echoed(number, sent + ms(trip));
            record.echoed(number, sent + ms(9000));
        }
        let found = record.round_trip().unwrap();
        assert_eq!((found.min, found.p50, found.p90, found.p99), (ms(1), ms(50), ms(90), ms(99)));
        assert_eq!((found.samples, found.last), (100, ms(100)));
        assert_eq!(record.loss(), 0.0);
    }

    #[test]
    fn a_steady_link_is_probed_rarely_and_a_brief_queue_does_not_move_its_median() {
        let mut record = Record::new(ms(50), ms(3_000), Duration::ZERO);
        let mut probes = |intervals: std::ops::Range<u64>, round_trip_ms: u64| {
            let echo = |now| record.tick(now).map(|number| record.echoed(number, now + ms(round_trip_ms)));
            intervals.map(|interval| ms(interval * 50)).filter_map(echo).count()
        };
        assert_eq!(probes(0..20, 10), 20);
        assert_eq!(probes(20..620, 10), 60);
        assert_eq!(probes(620..720, 45), 91);
        assert_eq!(probes(720..731, 10), 2);
        assert_eq!(record.round_trip().map(|trip| (trip.p50, trip.p90)), Some((ms(10), ms(45))));
    }

    #[test]
    fn a_path_that_is_slower_than_the_timeout_is_measured() {
        let mut record = Record::new(ms(50), ms(3_000), Duration::ZERO);
        for probe in 0..1_000 {
            let number = record.sent(ms(probe * 50));
            record.echoed(number.saturating_sub(40), ms(probe * 50));
        }
        assert_eq!(record.round_trip().unwrap().p50, ms(2_000));
        assert_eq!(record.loss(), 0.0);
    }

    #[test]
    fn what_does_not_come_back_is_lost_and_nothing_grows() {
        let mut record = Record::new(ms(50), ms(3_000), Duration::ZERO);
        for probe in 0..10_000 {
            let number = record.sent(ms(probe * 50));
            if probe % 4 != 0 {
                record.echoed(number, ms(probe * 50 + 10));
            }
        }
        assert!((record.loss() - 0.25).abs() < 0.02, "{}", record.loss());
        assert!(record.open.len() <= MESH_PROBES_MAX);
        assert_eq!(record.round_trips.len(), MESH_SAMPLES_MAX);
        record.echoed(999_999, ms(1));
    }
}
