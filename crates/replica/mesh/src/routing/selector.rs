//! The choice among the paths to one peer. A failed path is left at once; every other change is damped.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Route;

/// A path replaces a working one only if it costs less than this percentage of it, and saves [`SAVING_US_MIN`].
const SWITCH_PERCENT: u64 = 90;
/// On a busy host, scheduling alone makes round trips differ by a few milliseconds.
const SAVING_US_MIN: u64 = 5000;
/// A relay is kept in favour of a working direct path only while it costs less than this percentage of it, and saves half
/// of [`SAVING_US_MIN`]. The gap to [`SWITCH_PERCENT`] is the hysteresis.
const KEEP_PERCENT: u64 = 97;
/// A path that fails twice within this many hold times is flapping.
const FLAP_HOLDS: u32 = 4;
/// A flapping path must work for the hold time, halved this often. Each further failure doubles that, up to the hold time.
const FLAP_HALVINGS: u32 = 3;
/// A relay must be quicker than a direct path without loss for this many settle times. A path reports its shortest round
/// trip of the last 6.4 s, a second late. When all paths get longer, the relay's may so look short for longer than the direct one.
const DETOUR_SETTLES: u32 = 3;

/// The timers of path selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// A direct path is down after this long without an echo.
    pub failure_timeout: Duration,
    /// A relayed path must have worked this long before it replaces a failed path. When a node comes back, its paths
    /// recover a few round trips apart, and the first of them must not attract the traffic of the others.
    pub takeover: Duration,
    /// A path must be preferable this long before it replaces a working path.
    pub settle: Duration,
    /// The least time between two changes from a working path to a relay. A flapping path must work for up to this long
    /// before it is used again.
    pub hold: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            failure_timeout: Duration::from_millis(400),
            takeover: Duration::from_secs(1),
            settle: Duration::from_secs(3),
            hold: Duration::from_secs(30),
        }
    }
}

/// Why a route is in use. The numbers are those of announcements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum Reason {
    /// The direct path works, and no relay is clearly better.
    #[default]
    DirectWorks = 0,
    /// The direct path is down.
    DirectDown = 1,
    /// The relay is clearly better than the direct path.
    RelayBetter = 2,
    /// Another path is preferable, but damping delays the change.
    Damped = 3,
    /// No path works.
    NoPath = 4,
}

impl Reason {
    pub(super) const ALL: [Self; 5] =
        [Self::DirectWorks, Self::DirectDown, Self::RelayBetter, Self::Damped, Self::NoPath];

    /// The name in JSON and in logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DirectWorks => "direct_works",
            Self::DirectDown => "direct_down",
            Self::RelayBetter => "relay_better",
            Self::Damped => "damped",
            Self::NoPath => "no_path",
        }
    }
}

/// The paths to a peer that work now, with their costs in microseconds.
pub(super) type Paths = BTreeMap<Route, u64>;

#[derive(Debug, Default)]
struct History {
    up_since: Option<Duration>,
    failed_at: Option<Duration>,
    /// The failures in a row that have soon followed another.
    flaps: u32,
}

/// Selects the route to one peer.
#[derive(Debug, Default)]
pub(super) struct Selector {
    route: Route,
    reason: Reason,
    history: BTreeMap<Route, History>,
    /// A preferable path, and since when it has been preferable without interruption.
    challenger: Option<(Route, Duration)>,
    /// When a working path was last left for a relay, or a relayed link was replaced.
    switched_at: Option<Duration>,
}

impl Selector {
    pub(super) fn route(&self) -> (Route, Reason) {
        (self.route, self.reason)
    }

    /// Whether the hold time allows leaving a working path.
    pub(super) fn may_switch(&self, timing: &Timing, now: Duration) -> bool {
        self.switched_at.is_none_or(|at| now.saturating_sub(at) >= timing.hold)
    }

    /// A handshake on the direct path has completed, and the new connection starts there.
    pub(super) fn connected_directly(&mut self, now: Duration) {
        if self.route != Route::Direct {
            self.switched_at = Some(now);
        }
        (self.route, self.reason, self.challenger) = (Route::Direct, Reason::DirectWorks, None);
    }

    /// Updates the route from the paths that work now. `has_loss`: the direct path loses packets.
    pub(super) fn select(&mut self, paths: &Paths, has_loss: bool, timing: &Timing, now: Duration) {
        self.record(paths, timing, now);
        if paths.contains_key(&self.route) {
            self.improve(paths, has_loss, timing, now);
        } else {
            self.fail_over(paths, timing, now);
        }
        self.reason = match self.route {
            route if !paths.contains_key(&route) => Reason::NoPath,
            Route::Relay(_) if !paths.contains_key(&Route::Direct) => Reason::DirectDown,
            _ if paths.keys().any(|other| self.is_preferable(*other, paths)) => Reason::Damped,
            Route::Relay(_) => Reason::RelayBetter,
            Route::Direct => Reason::DirectWorks,
        };
    }

    fn record(&mut self, paths: &Paths, timing: &Timing, now: Duration) {
        let is_recent = |at: Duration| now.saturating_sub(at) < timing.hold * FLAP_HOLDS;
        self.history.retain(|route, history| {
            if !paths.contains_key(route) && history.up_since.take().is_some() {
                history.flaps =
                    if history.failed_at.is_some_and(is_recent) { history.flaps.saturating_add(1) } else { 0 };
                history.failed_at = Some(now);
            }
            history.up_since.is_some() || history.failed_at.is_some_and(is_recent)
        });
        for route in paths.keys() {
            self.history.entry(*route).or_default().up_since.get_or_insert(now);
        }
    }

    /// Takes the best path that works. Without one, packets go to the direct path, which is the likeliest to recover.
    fn fail_over(&mut self, paths: &Paths, timing: &Timing, now: Duration) {
        let ready =
            paths.iter().filter(|(route, _)| **route == Route::Direct || self.up_for(**route, now) >= timing.takeover);
        let best = ready.min_by_key(|(route, cost)| (!self.is_stable(**route, timing, now), **cost));
        (self.route, self.challenger) = (best.map_or(Route::Direct, |(route, _)| *route), None);
    }

    fn improve(&mut self, paths: &Paths, has_loss: bool, timing: &Timing, now: Duration) {
        let qualifies = |route: Route| self.is_preferable(route, paths) && self.is_stable(route, timing, now);
        let best = || paths.iter().filter(|(route, _)| qualifies(**route)).min_by_key(|(_, cost)| **cost);
        self.challenger =
            self.challenger.filter(|(route, _)| qualifies(*route)).or_else(|| best().map(|(route, _)| (*route, now)));
        let Some((route, since)) = self.challenger else { return };
        let settles = if self.route == Route::Direct && !has_loss { DETOUR_SETTLES } else { 1 };
        if now.saturating_sub(since) < timing.settle * settles {
            return;
        }
        // A return needs no hold time: it follows a departure or a failure, and both are damped.
        if route == Route::Direct {
            (self.route, self.challenger) = (route, None);
        } else if self.may_switch(timing, now) {
            (self.route, self.challenger, self.switched_at) = (route, None, Some(now));
        }
    }

    fn is_preferable(&self, other: Route, paths: &Paths) -> bool {
        let (Some(&current), Some(&cost)) = (paths.get(&self.route), paths.get(&other)) else { return false };
        match other {
            _ if other == self.route => false,
            Route::Direct => !saves(current, cost, KEEP_PERCENT, SAVING_US_MIN / 2),
            Route::Relay(_) => saves(cost, current, SWITCH_PERCENT, SAVING_US_MIN),
        }
    }

    fn is_stable(&self, route: Route, timing: &Timing, now: Duration) -> bool {
        let wait = |flaps: u32| timing.hold / (1 << (FLAP_HALVINGS + 1).saturating_sub(flaps));
        let history = self.history.get(&route);
        history.is_some_and(|history| history.flaps == 0 || self.up_for(route, now) >= wait(history.flaps))
    }

    fn up_for(&self, route: Route, now: Duration) -> Duration {
        let since = self.history.get(&route).and_then(|history| history.up_since);
        since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

/// Whether `cost` is below `percent` of `other`, and lower by at least `saving_us`.
fn saves(cost: u64, other: u64, percent: u64, saving_us: u64) -> bool {
    cost * 100 < other * percent && cost + saving_us <= other
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::ReplicaId;

    use super::*;

    const NEAR: Route = Route::Relay(ReplicaId(3));
    const FAR: Route = Route::Relay(ReplicaId(4));
    const TICK: Duration = Duration::from_millis(100);

    /// A selector with default timers, in virtual time.
    #[derive(Default)]
    struct Run {
        selector: Selector,
        now: Duration,
        has_loss: bool,
        /// When a working path was left for a relay.
        switches: Vec<Duration>,
        /// How often a working relay was left for the direct path.
        returns: u32,
    }

    impl Run {
        /// Offers these paths (costs in ms) for `ticks` tenths of a second.
        fn offer(&mut self, ticks: u32, paths: &[(Route, u64)]) -> (Route, Reason) {
            let paths: Paths = paths.iter().map(|(route, ms)| (*route, ms * 1000)).collect();
            for _ in 0..ticks {
                self.now += TICK;
                let before = self.selector.route;
                self.selector.select(&paths, self.has_loss, &Timing::default(), self.now);
                if self.selector.route != before && paths.contains_key(&before) {
                    match self.selector.route {
                        Route::Direct => self.returns += 1,
                        Route::Relay(_) => self.switches.push(self.now),
                    }
                }
            }
            self.selector.route()
        }
    }

    const ALL: [(Route, u64); 3] = [(Route::Direct, 100), (NEAR, 130), (FAR, 200)];

    #[test]
    fn a_failed_path_is_left_at_once_and_the_direct_path_is_resumed_after_it_settles() {
        let mut run = Run::default();
        assert_eq!(run.offer(20, &ALL), (Route::Direct, Reason::DirectWorks));
        assert_eq!(run.offer(1, &ALL[1..]), (NEAR, Reason::DirectDown));
        assert_eq!(run.offer(1, &ALL[2..]), (FAR, Reason::DirectDown));
        assert_eq!(run.offer(29, &ALL), (FAR, Reason::Damped));
        assert_eq!(run.offer(2, &ALL), (Route::Direct, Reason::DirectWorks));
        assert_eq!(run.offer(1, &[]), (Route::Direct, Reason::NoPath));
    }

    #[test]
    fn a_returning_peer_is_not_relayed_because_one_path_recovers_first() {
        let mut run = Run::default();
        run.offer(50, &[]);
        assert_eq!(run.offer(5, &ALL[1..]).0, Route::Direct);
        assert_eq!(run.offer(100, &ALL).0, Route::Direct);
    }

    #[test]
    fn a_working_direct_path_is_left_only_for_a_clearly_better_relay() {
        let mut run = Run::default();
        assert_eq!(run.offer(600, &[(Route::Direct, 100), (NEAR, 91)]).0, Route::Direct, "saves under 10 %");
        assert_eq!(run.offer(600, &[(Route::Direct, 10), (NEAR, 6)]).0, Route::Direct, "saves under 5 ms");
        assert_eq!(run.offer(100, &[(Route::Direct, 100), (NEAR, 85)]), (NEAR, Reason::RelayBetter));
        assert_eq!(run.offer(600, &[(Route::Direct, 100), (NEAR, 95)]).0, NEAR, "inside the hysteresis");
        assert_eq!(run.offer(40, &[(Route::Direct, 100), (NEAR, 98)]).0, Route::Direct);
    }

    #[test]
    fn a_flapping_path_is_not_used_until_it_has_worked_for_the_hold_time() {
        let mut run = Run::default();
        for _ in 0..30 {
            run.offer(100, &ALL);
            run.offer(10, &ALL[1..]);
        }
        assert_eq!(run.returns, 2, "after the third failure, ten seconds are too few");
        assert_eq!(run.offer(290, &ALL), (NEAR, Reason::Damped));
        assert_eq!(run.offer(50, &ALL).0, Route::Direct);
    }

    #[test]
    fn a_relay_whose_round_trips_are_outdated_attracts_no_traffic_from_a_path_without_loss() {
        for (has_loss, expected) in [(false, Route::Direct), (true, NEAR)] {
            let mut run = Run { has_loss, ..Run::default() };
            assert_eq!(run.offer(80, &[(Route::Direct, 160), (NEAR, 2)]).0, expected);
        }
    }

    #[test]
    fn a_detour_ends_within_seconds_of_its_reason() {
        let mut run = Run::default();
        assert_eq!(run.offer(100, &[(Route::Direct, 160), (NEAR, 2)]).0, NEAR);
        assert_eq!(run.offer(31, &[(Route::Direct, 160), (NEAR, 320)]).0, Route::Direct);
        for _ in 0..2 {
            assert_eq!(run.offer(10, &ALL[1..]).0, NEAR);
            assert_eq!(run.offer(70, &ALL).0, Route::Direct, "a path that has failed twice returns too");
        }
    }

    proptest! {
        #[test]
        fn whatever_the_paths_do_a_working_route_is_left_for_a_relay_at_most_once_in_30_s(
            phases in prop::collection::vec((1_u32..120, prop::array::uniform3(prop::option::weighted(0.8, 1_u64..300))), 1..60),
        ) {
            let mut run = Run::default();
            for (ticks, costs) in phases {
                let paths: Vec<_> = [Route::Direct, NEAR, FAR].into_iter().zip(costs).filter_map(|(route, cost)| Some((route, cost?))).collect();
                let (route, _) = run.offer(ticks, &paths);
                if ticks > 10 && !paths.is_empty() {
                    prop_assert!(paths.iter().any(|(works, _)| *works == route), "{route:?} is down, unlike {paths:?}");
                }
            }
            prop_assert!(run.switches.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_secs(30)), "{:?}", run.switches);
        }

        #[test]
        fn jitter_of_20_percent_starts_a_detour_at_most_once_in_30_s(
            relay_ms in 70_u64..130,
            samples in prop::collection::vec((1_u32..50, 80_u64..=120, 80_u64..=120), 200),
        ) {
            let mut run = Run::default();
            for (ticks, direct_ms, percent) in samples {
                run.offer(ticks, &[(Route::Direct, direct_ms), (NEAR, relay_ms * percent / 100)]);
            }
            prop_assert!(run.switches.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_secs(30)), "{:?}", run.switches);
        }
    }
}
