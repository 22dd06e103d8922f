//! The rates of background repair. Each member reads and writes at its own rate, and each link between two regions has a limit.
//!
//! A member without a fixed rate uses what clients leave free: it has no limit while there are no requests, and otherwise the
//! `Throttle` holds their latency near what it is without repair.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use types::ReplicaId;

/// Bytes per second and disk when clients become active, and while their requests have no comparable latency.
const RATE_INITIAL: u64 = 32 << 20;

/// The lowest rate. Redundancy must return even if clients use everything.
const RATE_MIN: u64 = 4 << 20;
const RATE_MAX: u64 = 1 << 30;

/// The rate falls while requests take longer than this multiple of their time without repair.
const SLOWDOWN_MAX: f64 = 1.25;

/// Repair pauses for the first two of so many observations, to measure the clients without it. In the first, transfers end.
const CYCLE: u32 = 40;

/// A lane may begin work that was due this long ago, because timers fire late.
const CREDIT_NS: u64 = 20_000_000;

/// Something whose bytes per second are limited.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// What a member reads from its disks, or from vaults.
    Read(ReplicaId),
    /// What a member writes.
    Write(ReplicaId),
    /// What goes from one region to another.
    Link(String, String),
}

/// A member's limit, and its clients' requests since it was last asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Load {
    /// Its fixed rate in bytes per second, if it has one.
    #[n(0)]
    pub rate: Option<u64>,
    /// Its working disks for large bodies; at least one.
    #[n(1)]
    pub disks: u32,
    /// The requests.
    #[n(2)]
    pub requests: u32,
    /// The median latency of small reads, and of small writes, in microseconds.
    #[n(3)]
    pub latency_us: [Option<u32>; 2],
}

/// Admits transfers.
pub struct Pacer {
    loads: BTreeMap<ReplicaId, Load>,
    /// For a member that has not reported.
    default: Load,
    link_rate: u64,
    throttle: Throttle,
    /// When each lane is free again.
    free_at_ns: BTreeMap<Lane, u64>,
}

impl Pacer {
    /// `rate` is the fixed rate of members that do not report their own.
    #[must_use]
    pub fn new(rate: Option<u64>, link_rate: u64) -> Self {
        let default = Load { rate, disks: 1, ..Load::default() };
        Self { loads: BTreeMap::new(), default, link_rate, throttle: Throttle::default(), free_at_ns: BTreeMap::new() }
    }

    /// Takes the members' reports. Call it at even intervals while there is work.
    pub fn observe(&mut self, loads: BTreeMap<ReplicaId, Load>) {
        self.throttle.observe(&loads);
        self.loads = loads;
    }

    /// Charges a transfer to all its lanes, or returns for how many nanoseconds it should wait. Nothing is reserved for a
    /// transfer that waits, so a more urgent one can pass it.
    pub fn admit(&mut self, costs: &[(Lane, u64)], now_ns: u64) -> Result<(), u64> {
        let wait = |(lane, _): &(Lane, u64)| match self.rate(lane) {
            None => 0,
            Some(0) => u64::MAX,
            Some(_) => self.free_at_ns.get(lane).map_or(0, |at| at.saturating_sub(now_ns)),
        };
        if let Some(wait_ns) = costs.iter().map(wait).max().filter(|wait_ns| *wait_ns > 0) {
            return Err(wait_ns);
        }
        for (lane, len) in costs {
            let Some(rate) = self.rate(lane) else { continue };
            let free_at_ns = self.free_at_ns.entry(lane.clone()).or_default();
            let cost_ns = u64::try_from(u128::from(*len) * 1_000_000_000 / u128::from(rate)).unwrap_or(u64::MAX);
            *free_at_ns = (*free_at_ns).max(now_ns.saturating_sub(CREDIT_NS)).saturating_add(cost_ns);
        }
        Ok(())
    }

    /// `None`: no limit. Zero: paused.
    fn rate(&self, lane: &Lane) -> Option<u64> {
        let (Lane::Read(member) | Lane::Write(member)) = lane else { return Some(self.link_rate.max(1)) };
        let load = self.loads.get(member).unwrap_or(&self.default);
        let adaptive = || Some(self.throttle.rate()? * u64::from(load.disks.max(1)));
        load.rate.map(|rate| rate.max(1)).or_else(adaptive)
    }
}

/// Finds the rate for each disk at which clients hardly notice repair. A write waits for the disks of several members, so one
/// rate serves the group.
struct Throttle {
    rate: u64,
    /// The observations since clients became active; `None` while they are not.
    active_for: Option<u32>,
    has_latencies: bool,
    /// The latencies of each member during the last pause.
    baseline_us: BTreeMap<ReplicaId, [Option<u32>; 2]>,
}

impl Default for Throttle {
    /// Clients are taken to be active until the members have reported.
    fn default() -> Self {
        Self { rate: RATE_INITIAL, active_for: Some(0), has_latencies: false, baseline_us: BTreeMap::new() }
    }
}

impl Throttle {
    fn rate(&self) -> Option<u64> {
        let is_paused = self.active_for? % CYCLE < 2 && self.has_latencies;
        Some(if is_paused { 0 } else { self.rate })
    }

    fn observe(&mut self, loads: &BTreeMap<ReplicaId, Load>) {
        let was_paused = self.rate() == Some(0);
        if loads.values().all(|load| load.requests == 0) {
            (self.active_for, self.rate) = (None, self.rate.min(RATE_INITIAL));
            return;
        }
        let had_latencies = self.has_latencies && self.active_for.is_some();
        self.has_latencies = loads.values().any(|load| load.latency_us != [None; 2]);
        self.active_for = Some(match self.active_for {
            Some(count) if had_latencies => count.wrapping_add(1),
            // Requests that come and go must not cause a pause each time.
            _ if !self.baseline_us.is_empty() => 2,
            _ => 0,
        });
        if was_paused {
            self.baseline_us = loads.iter().map(|(member, load)| (*member, load.latency_us)).collect();
        } else {
            self.rate = match self.slowdown(loads) {
                Some(slowdown) if slowdown > SLOWDOWN_MAX => (self.rate / 2).max(RATE_MIN),
                Some(_) => (self.rate + self.rate / 8).min(RATE_MAX),
                None => RATE_INITIAL,
            };
        }
    }

    /// The mean over the requests of their latency relative to the last pause.
    fn slowdown(&self, loads: &BTreeMap<ReplicaId, Load>) -> Option<f64> {
        let (mut sum, mut weight) = (0.0, 0.0);
        for (member, load) in loads {
            let pairs = load.latency_us.into_iter().zip(self.baseline_us.get(member).copied().unwrap_or_default());
            if let Some(worst) =
                pairs.filter_map(|(now, then)| Some(f64::from(now?) / f64::from(then?.max(1)))).reduce(f64::max)
            {
                sum += worst * f64::from(load.requests);
                weight += f64::from(load.requests);
            }
        }
        (weight > 0.0).then(|| sum / weight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The transfers of 1 MiB that begin within ten seconds, if each of these is offered all the time.
    fn admitted(pacer: &mut Pacer, offers: &[Vec<Lane>]) -> u64 {
        let mut count = 0;
        for now_ns in (1000..11_000).map(|ms| ms * 1_000_000) {
            for lanes in offers {
                let costs: Vec<_> = lanes.iter().map(|lane| (lane.clone(), MIB)).collect();
                count += u64::from(pacer.admit(&costs, now_ns).is_ok());
            }
        }
        count
    }

    #[test]
    fn members_work_side_by_side_and_share_a_link_between_regions() {
        let copy = |from, to| vec![Lane::Read(ReplicaId(from)), Lane::Write(ReplicaId(to))];
        let ring: Vec<_> = (0..5).map(|from| copy(from, (from + 1) % 5)).collect();
        assert!((500..=505).contains(&admitted(&mut Pacer::new(Some(10 * MIB), MIB), &ring)));
        let link = Lane::Link("a".to_owned(), "b".to_owned());
        let remote: Vec<_> = ring.into_iter().map(|lanes| [lanes, vec![link.clone()]].concat()).collect();
        assert!((10..=11).contains(&admitted(&mut Pacer::new(Some(10 * MIB), MIB), &remote)));
    }

    #[test]
    fn the_rate_follows_what_clients_leave_free() {
        let (mut pacer, member) = (Pacer::new(None, MIB), ReplicaId(1));
        // Requests take 1 ms, and as much again for each 400 MiB/s of repair.
        let mut rates = Vec::new();
        for _ in 0..400 {
            let rate = pacer.rate(&Lane::Write(member)).unwrap_or(RATE_MAX);
            let latency_us = [None, Some(1000 + (rate * 1000 / (400 * MIB)) as u32)];
            pacer.observe([(member, Load { rate: None, disks: 1, requests: 50, latency_us })].into());
            rates.push(rate / MIB);
        }
        assert!(rates.iter().all(|rate| *rate < 120), "{rates:?}");
        assert!(rates.iter().sum::<u64>() / 400 > 60, "{rates:?}");
        pacer.observe([(member, Load::default())].into());
        assert_eq!(pacer.rate(&Lane::Write(member)), None);
    }
}
