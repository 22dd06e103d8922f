//! The health of one direct path, computed from the probes sent on it and their echoes.

use std::collections::VecDeque;
use std::time::Duration;

use super::Measurement;

/// The delay and the loss are computed from the probes of this many intervals.
const WINDOW: u32 = 128;
/// A path without traffic and without loss is probed at this multiple of the interval.
const IDLE_INTERVALS: u32 = 10;
/// A path whose traffic is being acknowledged is probed at this multiple of the interval.
const ACKNOWLEDGED_INTERVALS: u32 = 4;
/// Acknowledgements excuse missing echoes for this many timeouts. They do not prove the way back, since the peer may send
/// them through a relay.
const ACKNOWLEDGED_TIMEOUTS: u32 = 5;
/// A path is probed in every interval until it has this many probes.
const PROBES_MIN: usize = 8;
/// A link that carries this many bytes in one interval has traffic. Heartbeats stay well below it.
const TRAFFIC_LEN_MIN: u64 = 1024;
/// A link that carries this many bytes in one interval may fill a queue by itself.
const HEAVY_TRAFFIC_LEN_MIN: u64 = 2048;
/// A round trip this far above the shortest one has met a queue.
const QUEUEING_MIN: Duration = Duration::from_millis(10);
/// The probes on each side of a lost one that show whether it met a queue.
const NEIGHBOURS: usize = 2;
/// A path that loses more than this share of at least [`LOSS_SAMPLES_MIN`] probes counts as down.
const USABLE_LOSS_PERMILLE_MAX: usize = 500;
/// With fewer probes, one loss would look like a high loss rate.
const LOSS_SAMPLES_MIN: usize = 32;

#[derive(Debug)]
struct Probe {
    number: u64,
    sent: Duration,
    round_trip: Option<Duration>,
    /// Whether the link carried heavy traffic when it was sent.
    is_under_load: bool,
}

/// Tracks the probes of one direct path.
#[derive(Debug)]
pub(crate) struct PathMonitor {
    interval: Duration,
    timeout: Duration,
    /// Probes that fit into `timeout`. They must really have been sent, so that a pause of this process fails no path.
    missed_max: u32,
    /// Stands in for the round trip until the first echo.
    handshake_round_trip: Duration,
    probes: VecDeque<Probe>,
    last_echo: Duration,
    /// When the echo of the last omitted probe would have arrived. Silence before then is no sign of a failure.
    omitted_echo: Duration,
    sent_since_echo: u32,
    has_echo: bool,
    bandwidth_kib_per_s: u32,
    /// The bytes that the link had carried one interval ago.
    carried_len: u64,
    is_under_load: bool,
    /// Whether the link sends on this path.
    is_direct: bool,
    /// The acknowledgements that the link had received one interval ago, and when it last received one on this path.
    acks: u64,
    last_ack: Option<Duration>,
    /// If the path is a TCP tunnel: the datagrams that have arrived through it, and when the last one did.
    tunnel: Option<(u64, Duration)>,
}

impl PathMonitor {
    /// A path on which a handshake has just completed. It is down after `timeout` without an echo.
    pub(crate) fn new(interval: Duration, timeout: Duration, handshake_round_trip: Duration, now: Duration) -> Self {
        Self {
            interval,
            timeout,
            missed_max: u32::try_from(timeout.as_micros() / interval.as_micros().max(1)).unwrap_or(u32::MAX),
            handshake_round_trip,
            probes: VecDeque::new(),
            // The peer can verify probes only once it has the link too, which takes up to one more round trip.
            last_echo: now + 2 * handshake_round_trip,
            omitted_echo: now,
            sent_since_echo: 0,
            has_echo: false,
            bandwidth_kib_per_s: 0,
            carried_len: 0,
            is_under_load: false,
            is_direct: true,
            acks: 0,
            last_ack: None,
            tunnel: None,
        }
    }

    /// Records how many acknowledgements the link has received. `is_direct`: it sends on this path.
    pub(crate) fn observe_acks(&mut self, acks: u64, is_direct: bool, now: Duration) {
        self.is_direct = is_direct;
        if std::mem::replace(&mut self.acks, acks) != acks && is_direct {
            self.last_ack = Some(now);
        }
    }

    /// Records how many datagrams have arrived on a path that is a TCP tunnel. Echoes and acknowledgements wait there behind
    /// all earlier bytes, but TCP keeps delivering only while both directions work.
    pub(crate) fn observe_tunnel(&mut self, received: u64, now: Duration) {
        if self.tunnel.is_none_or(|(before, _)| before != received) {
            self.tunnel = Some((received, now));
        }
    }

    /// Whether to send a probe in this interval. `carried_len` counts the bytes of the link in both directions.
    ///
    /// A failure matters only to traffic, and unacknowledged traffic or a missing echo restores the full rate. So a write
    /// waits no longer for a new route than if the path had failed just as the write began.
    pub(crate) fn is_probe_due(&mut self, carried_len: u64, now: Duration) -> bool {
        let traffic_len = carried_len.saturating_sub(std::mem::replace(&mut self.carried_len, carried_len));
        self.is_under_load = self.is_direct && traffic_len >= HEAVY_TRAFFIC_LEN_MIN;
        let is_idle = traffic_len < TRAFFIC_LEN_MIN;
        let round_trip = self.round_trip();
        // On a longer path, the echoes of the full rate would return too late when acknowledgements pause.
        let is_acknowledged = self.last_ack == Some(now) && round_trip < self.timeout;
        if self.probes.len() < PROBES_MIN || !(is_idle || is_acknowledged) {
            return true;
        }
        let timeout = round_trip + self.interval / 2;
        let is_missing = |(at, probe): (usize, &Probe)| {
            probe.round_trip.is_none()
                && probe.sent + timeout <= now
                && !(is_acknowledged && self.met_own_queue(at, round_trip))
        };
        let pause = self.interval * if is_idle { IDLE_INTERVALS } else { ACKNOWLEDGED_INTERVALS };
        let is_old = |last: &Probe| last.sent + pause <= now + self.interval / 2;
        let is_due = self.probes.back().is_some_and(is_old) || self.probes.iter().enumerate().any(is_missing);
        if !is_due {
            // An acknowledgement stands in for an echo that has just arrived.
            self.omitted_echo = self.omitted_echo.max(if is_idle { now + round_trip } else { now });
        }
        is_due
    }

    pub(crate) fn sent(&mut self, number: u64, now: Duration) {
        let window = self.interval * WINDOW;
        // Some old probes stay, so that the round trip is still known after a pause of this process.
        while self.probes.len() >= PROBES_MIN && self.probes.front().is_some_and(|first| first.sent + window <= now) {
            self.probes.pop_front();
        }
        self.probes.push_back(Probe { number, sent: now, round_trip: None, is_under_load: self.is_under_load });
        self.sent_since_echo = self.sent_since_echo.saturating_add(1);
    }

    /// Records an echo. An echo of an unknown or already answered probe is ignored.
    pub(crate) fn echoed(&mut self, number: u64, now: Duration) {
        let is_open = |probe: &Probe| probe.number == number && probe.round_trip.is_none();
        let Some(at) = self.probes.iter().rposition(is_open) else { return };
        self.probes[at].round_trip = Some(now.saturating_sub(self.probes[at].sent));
        // The probes of an outage say nothing about the loss rate after it.
        if !self.has_echo || self.is_silent(now) {
            self.probes.drain(..at);
        } else if self.silence(now).is_some() {
            // The path stayed up. Its earlier probes still tell the round trip without a queue.
            let echoed = self.probes.range(..at).rposition(|probe| probe.round_trip.is_some());
            self.probes.drain(echoed.map_or(0, |echoed| echoed + 1)..at);
        }
        (self.last_echo, self.sent_since_echo, self.has_echo) = (now, 0, true);
    }

    /// Records the congestion window of a connection that uses this path.
    pub(crate) fn observe_window(&mut self, window_len: u64) {
        let rate = u128::from(window_len) * 1_000_000 / 1024 / self.round_trip().as_micros().max(1);
        self.bandwidth_kib_per_s = self.bandwidth_kib_per_s.max(u32::try_from(rate).unwrap_or(u32::MAX));
    }

    /// Whether no echo has arrived for the failure timeout. A burst that overflows a router's queue also drops the probes,
    /// so a path that delivers the link's own packets gets more time.
    pub(crate) fn is_silent(&self, now: Duration) -> bool {
        let is_delivering = self.last_ack.is_some_and(|at| now < at + self.timeout / 2)
            || self.tunnel.is_some_and(|(_, at)| now < at + self.timeout);
        self.silence(now).is_some_and(|silence| !is_delivering || silence >= self.timeout * ACKNOWLEDGED_TIMEOUTS)
    }

    /// The time of the last echo, if the path is silent.
    pub(crate) fn silent_since(&self, now: Duration) -> Option<Duration> {
        self.is_silent(now).then_some(self.last_echo)
    }

    /// The current measurement, or `None` while the path is down.
    pub(crate) fn measurement(&self, now: Duration) -> Option<Measurement> {
        if self.is_silent(now) {
            return None;
        }
        let round_trip = self.round_trip();
        let mut count =
            self.probes.partition_point(|probe| probe.sent + 2 * round_trip + self.timeout <= self.last_echo);
        if self.tunnel.is_some() {
            // TCP keeps the order, so the probes after the newest echoed one are only late.
            count = count.min(self.probes.iter().rposition(|probe| probe.round_trip.is_some()).unwrap_or(0));
        }
        let lost = || (0..count).filter(|at| self.probes[*at].round_trip.is_none());
        let permille = |lost: usize| lost * 1000 / count.max(LOSS_SAMPLES_MIN);
        let loss_permille = permille(lost().filter(|at| !self.met_own_queue(*at, round_trip)).count());
        (permille(lost().count()) <= USABLE_LOSS_PERMILLE_MAX).then(|| Measurement {
            round_trip_us: u32::try_from(round_trip.as_micros()).unwrap_or(u32::MAX),
            loss_permille: u16::try_from(loss_permille).unwrap_or(1000),
            bandwidth_kib_per_s: self.bandwidth_kib_per_s,
        })
    }

    /// For how long no echo has arrived, once that exceeds the timeout.
    fn silence(&self, now: Duration) -> Option<Duration> {
        let silence = now.saturating_sub(self.last_echo.max(self.omitted_echo));
        (self.sent_since_echo >= self.missed_max && silence >= self.timeout).then_some(silence)
    }

    /// Whether a probe was sent into a queue that the link's own traffic explains. Its loss must not raise the path's cost:
    /// the traffic would move to a relay, load two links instead of one, and overload those too.
    fn met_own_queue(&self, at: usize, shortest: Duration) -> bool {
        let mut near = self.probes.iter().take(at + NEIGHBOURS + 1).skip(at.saturating_sub(NEIGHBOURS));
        self.probes[at].is_under_load
            && near.any(|probe| probe.round_trip.is_some_and(|round_trip| round_trip >= shortest + QUEUEING_MIN))
    }

    fn round_trip(&self) -> Duration {
        self.probes.iter().filter_map(|probe| probe.round_trip).min().unwrap_or(self.handshake_round_trip)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::ops::Range;

    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn monitor() -> PathMonitor {
        PathMonitor::new(ms(50), ms(400), ms(30), ms(0))
    }

    /// Sends one probe every 50 ms; `round_trip_ms` gives the fate of each.
    fn probe(monitor: &mut PathMonitor, numbers: Range<u64>, round_trip_ms: impl Fn(u64) -> Option<u64>) {
        for number in numbers {
            monitor.sent(number, ms(number * 50));
            if let Some(round_trip) = round_trip_ms(number) {
                monitor.echoed(number, ms(number * 50 + round_trip));
            }
        }
    }

    #[test]
    fn it_reports_the_shortest_round_trip_and_the_loss_rate() {
        let mut monitor = monitor();
        probe(&mut monitor, 0..1000, |number| (number % 4 != 0).then_some(20 + number % 7));
        monitor.observe_window(20 * 1024);
        let found = monitor.measurement(ms(50_000)).unwrap();
        assert_eq!((found.round_trip_us, found.bandwidth_kib_per_s), (20_000, 1000));
        assert!(found.loss_permille.abs_diff(250) < 15, "{found:?}");
        probe(&mut monitor, 1000..1200, |number| (number % 3 == 0).then_some(20));
        assert_eq!(monitor.measurement(ms(60_000)), None, "two of three probes are lost");
    }

    #[test]
    fn an_outage_is_detected_and_does_not_count_as_loss_afterwards() {
        let mut monitor = monitor();
        probe(&mut monitor, 0..100, |_| Some(20));
        probe(&mut monitor, 100..107, |_| None);
        assert!(monitor.measurement(ms(5340)).is_some());
        probe(&mut monitor, 107..140, |_| None);
        assert_eq!(monitor.measurement(ms(7000)), None);
        probe(&mut monitor, 140..180, |_| Some(20));
        assert_eq!(monitor.measurement(ms(9000)).unwrap().loss_permille, 0);
    }

    #[test]
    fn late_echoes_fail_a_tunnel_only_if_nothing_else_arrives() {
        let mut monitor = monitor();
        probe(&mut monitor, 0..10, |_| Some(20));
        probe(&mut monitor, 10..40, |_| None);
        monitor.observe_tunnel(100, ms(1950));
        assert!(!monitor.is_silent(ms(1950)));
        monitor.echoed(10, ms(1950));
        assert_eq!(monitor.measurement(ms(1950)).unwrap().loss_permille, 0);
        probe(&mut monitor, 40..48, |_| None);
        monitor.observe_tunnel(100, ms(2350));
        assert!(monitor.is_silent(ms(2350)));
    }

    /// Probes when due, over intervals of 50 ms in which the link carries `len` bytes each. Returns the number of probes.
    fn run(monitor: &mut PathMonitor, intervals: Range<u64>, len: u64, is_up: bool) -> usize {
        let is_probed = |number: &u64| {
            let is_due = monitor.is_probe_due(monitor.carried_len + len, ms(number * 50));
            if is_due {
                probe(monitor, *number..number + 1, |_| is_up.then_some(20));
            }
            is_due
        };
        intervals.filter(is_probed).count()
    }

    #[test]
    fn only_an_idle_path_without_loss_is_probed_rarely() {
        let mut monitor = monitor();
        run(&mut monitor, 0..200, 300, true);
        assert_eq!(run(&mut monitor, 200..400, 300, true), 20);
        assert_eq!(run(&mut monitor, 400..420, 2_000, true), 20);
        run(&mut monitor, 420..421, 2_000, false);
        assert_eq!(run(&mut monitor, 421..521, 300, true), 100);
        run(&mut monitor, 521..600, 300, true);
        assert_eq!(run(&mut monitor, 600..800, 300, true), 20);
    }

    #[test]
    fn a_failed_idle_path_is_down_one_timeout_after_the_first_write() {
        let mut monitor = monitor();
        run(&mut monitor, 0..200, 300, true);
        run(&mut monitor, 200..201, 2_000, false);
        run(&mut monitor, 201..208, 300, false);
        assert!(monitor.is_silent(ms(200 * 50 + 400)));
    }

    #[test]
    fn a_long_idle_path_survives_a_lost_probe_and_the_start_of_traffic() {
        let mut monitor = PathMonitor::new(ms(50), ms(400), ms(1_000), Duration::ZERO);
        for number in 0..700 {
            let now = ms(number * 50);
            // Exactly one of these ten intervals has a probe. Echoes of omitted probes are ignored.
            if number >= 20 && !(200..210).contains(&(number - 20)) {
                monitor.echoed(number - 20, now);
            }
            let len = if number < 600 { 300 } else { 2_000 };
            if monitor.is_probe_due(monitor.carried_len + len, now) {
                monitor.sent(number, now);
            }
            assert!(monitor.measurement(now).is_some(), "down in interval {number}");
        }
    }

    /// Like [`run`], while acknowledgements arrive in every interval.
    fn run_acknowledged(
        monitor: &mut PathMonitor,
        intervals: Range<u64>,
        len: u64,
        round_trip_ms: impl Fn(u64) -> Option<u64>,
    ) -> usize {
        let is_probed = |number: &u64| {
            monitor.observe_acks(monitor.acks + 1, true, ms(number * 50));
            let is_due = monitor.is_probe_due(monitor.carried_len + len, ms(number * 50));
            if is_due {
                probe(monitor, *number..number + 1, &round_trip_ms);
            }
            is_due
        };
        intervals.filter(is_probed).count()
    }

    #[test]
    fn acknowledged_traffic_needs_fewer_probes_and_a_cut_is_still_found_in_one_timeout() {
        let mut monitor = monitor();
        run_acknowledged(&mut monitor, 0..200, 5_000, |_| Some(20));
        assert_eq!(run_acknowledged(&mut monitor, 200..400, 5_000, |_| Some(20)), 50);
        assert_eq!(run(&mut monitor, 400..409, 5_000, false), 9);
        assert!(monitor.is_silent(ms(400 * 50 + 400)));
    }

    #[test]
    fn only_loss_in_the_links_own_queue_is_free() {
        for (len, queue_ms, is_free) in [(6_000, 40, true), (6_000, 0, false), (1_500, 40, false)] {
            let mut monitor = monitor();
            let fate =
                |number: u64| (!number.is_multiple_of(5)).then_some(if number % 7 == 1 { 20 } else { 20 + queue_ms });
            run_acknowledged(&mut monitor, 0..600, len, fate);
            let loss_permille = monitor.measurement(ms(30_000)).unwrap().loss_permille;
            assert!(
                if is_free { loss_permille == 0 } else { loss_permille > 150 },
                "{len}, {queue_ms}: {loss_permille}"
            );
        }
    }

    #[test]
    fn a_path_that_delivers_traffic_survives_two_seconds_without_an_echo() {
        let mut monitor = monitor();
        run_acknowledged(&mut monitor, 0..200, 6_000, |_| Some(20));
        run_acknowledged(&mut monitor, 200..230, 6_000, |_| None);
        assert!(monitor.measurement(ms(230 * 50)).is_some());
        run_acknowledged(&mut monitor, 230..250, 6_000, |_| None);
        assert_eq!(monitor.measurement(ms(250 * 50)), None);
    }

    #[test]
    fn a_gap_in_the_echoes_keeps_the_shortest_round_trip() {
        let mut monitor = monitor();
        run_acknowledged(&mut monitor, 0..200, 6_000, |_| Some(20));
        run_acknowledged(&mut monitor, 200..230, 6_000, |_| None);
        run_acknowledged(&mut monitor, 230..260, 6_000, |_| Some(45));
        assert_eq!(monitor.measurement(ms(260 * 50)).unwrap().round_trip_us, 20_000);
    }

    #[test]
    fn a_large_write_into_a_cut_path_with_jitter_restores_the_full_rate() {
        let mut monitor = monitor();
        probe(&mut monitor, 0..100, |number| Some(if number < 90 { 20 } else { 40 }));
        run(&mut monitor, 100..101, 6_000, false);
        assert_eq!(run(&mut monitor, 101..108, 300, false), 7);
    }

    #[test]
    fn relayed_traffic_excuses_no_loss() {
        let mut monitor = monitor();
        monitor.observe_acks(1, false, Duration::ZERO);
        for number in 0..200 {
            assert!(monitor.is_probe_due(monitor.carried_len + 6_000, ms(number * 50)));
            probe(&mut monitor, number..number + 1, |number| [None, Some(20), Some(45)][number as usize % 3]);
        }
        assert!(monitor.measurement(ms(10_000)).unwrap().loss_permille > 300);
    }

    #[test]
    fn a_pause_of_this_process_fails_no_path() {
        let mut monitor = monitor();
        probe(&mut monitor, 0..100, |_| Some(20));
        monitor.sent(100, ms(60_000));
        assert!(monitor.measurement(ms(60_000)).is_some());
    }
}
