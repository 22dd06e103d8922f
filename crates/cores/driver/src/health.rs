//! Failure detection for one peer. A suspected peer is left out of new quorums, and its commands are recovered.

use std::time::Duration;

use detector::Detector;

use crate::config::Timers;
use crate::frame::{Frame, Piece};

/// The link to a peer, and what its silences mean.
pub(crate) struct Health {
    pub(crate) has_link: bool,
    pub(crate) is_suspected: bool,
    /// Whether a journal of the peer cannot be read. Its votes do not arrive then, whatever else does.
    pub(crate) is_unreadable: bool,
    /// The newest measurement on this link.
    pub(crate) round_trip_ns: Option<u64>,
    /// How often the peer was suspected for its silence and then heard again on the same link.
    pub(crate) false_suspicions: u64,
    detector: Detector,
    /// Whether heartbeats arrive. Until then the peer sends at no known interval, so its silences teach nothing.
    has_heartbeats: bool,
    cadence: Cadence,
    /// Whether the peer has passed its rollback check, as far as this link shows. Until then it votes on nothing.
    is_running: bool,
    /// Whether silence was the only reason for the current suspicion.
    was_only_silent: bool,
}

/// When the peer's next heartbeat is expected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cadence {
    /// Within the usual interval.
    Steady,
    /// Its last one said that it is quiet.
    Quiet,
    /// It was quiet, and has been sent something that ends that. A heartbeat follows within a round trip.
    Roused,
}

/// A change of opinion about a peer.
pub(crate) enum Verdict {
    Suspected { silence_ns: u64 },
    Trusted { was_alive: bool },
}

impl Health {
    pub(crate) fn new(timers: &Timers, now_ns: u64) -> Self {
        Self {
            has_link: false,
            is_suspected: true,
            is_unreadable: false,
            round_trip_ns: None,
            false_suspicions: 0,
            detector: Detector::new(timers.detector(), Duration::from_nanos(now_ns)),
            has_heartbeats: false,
            cadence: Cadence::Steady,
            is_running: false,
            was_only_silent: false,
        }
    }

    /// A new link replaces the previous one, or the link is down.
    pub(crate) fn set_link(&mut self, has_link: bool, timers: &Timers, now_ns: u64) {
        let Self { is_suspected, false_suspicions, .. } = *self;
        *self = Self { has_link, is_suspected, false_suspicions, ..Self::new(timers, now_ns) };
    }

    /// Forgets the silences seen so far.
    pub(crate) fn reset_detector(&mut self, timers: &Timers, now_ns: u64) {
        self.detector = Detector::new(timers.detector(), Duration::from_nanos(now_ns));
    }

    /// A frame arrived. `is_read`: a journal of the peer is read here. `is_heartbeat`: the frame is a heartbeat of it.
    pub(crate) fn heard(&mut self, frame: &Frame, is_read: bool, is_heartbeat: bool, timers: &Timers, now_ns: u64) {
        // A member whose journal no longer arrives must be suspected, even if its probes do.
        if matches!(frame, Frame::ClockProbe { .. } | Frame::ClockReply(_) | Frame::Probe(_)) {
            return;
        }
        self.has_heartbeats &= is_read;
        match (self.has_heartbeats, self.cadence) {
            (true, Cadence::Steady) => self.detector.heard(Duration::from_nanos(now_ns)),
            (true, Cadence::Quiet | Cadence::Roused) => self.detector.restart(Duration::from_nanos(now_ns)),
            (false, _) => self.reset_detector(timers, now_ns),
        }
        self.has_heartbeats |= is_heartbeat;
        if is_heartbeat {
            let is_quiet = matches!(frame, Frame::Piece(Piece { is_quiet: true, .. }));
            self.cadence = if is_quiet { Cadence::Quiet } else { Cadence::Steady };
        }
        let may_precede_start =
            matches!(frame, Frame::Claims { .. } | Frame::Vouch { .. } | Frame::Unvouched { .. } | Frame::Stop { .. });
        self.is_running |= !may_precede_start;
    }

    /// The peer is being sent a record or a question. So a write waits no longer for a dead peer that was quiet than
    /// for one that died as the write began.
    pub(crate) fn rouse(&mut self, now_ns: u64) {
        if self.cadence == Cadence::Quiet && !self.is_suspected {
            self.cadence = Cadence::Roused;
            self.detector.restart(Duration::from_nanos(now_ns));
        }
    }

    /// Updates the suspicion. This replica did not listen for the last `stall_ns`, which so is not the peer's silence.
    pub(crate) fn evaluate(&mut self, is_read: bool, stall_ns: u64, timers: &Timers, now_ns: u64) -> Option<Verdict> {
        self.detector.excuse(Duration::from_nanos(stall_ns), Duration::from_nanos(now_ns));
        let silence_ns = self.silence_ns(now_ns);
        let is_up = self.has_link && self.is_running && !self.is_unreadable;
        let is_suspected = !is_up || silence_ns > self.timeout_ns(is_read, timers);
        if is_suspected == self.is_suspected {
            return None;
        }
        self.is_suspected = is_suspected;
        if is_suspected {
            self.was_only_silent = is_up;
            return Some(Verdict::Suspected { silence_ns });
        }
        let was_alive = core::mem::take(&mut self.was_only_silent);
        self.false_suspicions += u64::from(was_alive);
        Some(Verdict::Trusted { was_alive })
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.has_link && !self.is_suspected
    }

    /// The silence after which the peer is suspected.
    pub(crate) fn timeout_ns(&self, is_read: bool, timers: &Timers) -> u64 {
        match (is_read, self.cadence) {
            (false, _) => timers.suspect_unread_ns,
            (true, Cadence::Quiet) => self.response_ns().saturating_add(timers.suspect_unread_ns),
            (true, Cadence::Steady | Cadence::Roused) => self.response_ns(),
        }
    }

    /// The round trip plus the longest silence that is expected while the peer is not quiet.
    pub(crate) fn response_ns(&self) -> u64 {
        nanos(self.detector.limit()).saturating_add(self.round_trip_ns.unwrap_or(0))
    }

    /// When the peer will be suspected if it stays silent.
    pub(crate) fn deadline(&self, is_read: bool, timers: &Timers, now_ns: u64) -> Option<u64> {
        let left_ns = self.timeout_ns(is_read, timers).saturating_sub(self.silence_ns(now_ns));
        self.is_reachable().then(|| now_ns.saturating_add(left_ns).saturating_add(1))
    }

    pub(crate) fn phi(&self, timers: &Timers, now_ns: u64) -> f64 {
        let announced_ns = if self.cadence == Cadence::Quiet { timers.heartbeat_quiet_ns() } else { 0 };
        self.detector.phi(Duration::from_nanos(now_ns.saturating_sub(announced_ns)))
    }

    fn silence_ns(&self, now_ns: u64) -> u64 {
        nanos(self.detector.silence(Duration::from_nanos(now_ns)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const TIMERS: &Timers = &Timers::DEFAULT;

    fn heartbeat(health: &mut Health, at_ms: u64) {
        health.heard(&Frame::Piece(Piece::default()), true, true, TIMERS, at_ms * MS);
    }

    fn before_start(health: &mut Health, at_ms: u64) {
        health.heard(&Frame::Unvouched { life: 1, reason: String::new() }, false, false, TIMERS, at_ms * MS);
    }

    fn linked() -> Health {
        let mut health = Health::new(TIMERS, 0);
        health.set_link(true, TIMERS, 0);
        health
    }

    #[test]
    fn a_slow_start_does_not_lengthen_the_timeout() {
        for start_ms in [15, 720, 10_000] {
            let mut health = linked();
            before_start(&mut health, start_ms / 2);
            (0..=40).for_each(|beat| heartbeat(&mut health, start_ms + beat * 50));
            assert_eq!(health.timeout_ns(true, TIMERS), 150 * MS, "first heartbeat after {start_ms} ms");
        }
    }

    #[test]
    fn irregular_heartbeats_lengthen_the_timeout_until_the_stream_ends() {
        let mut health = linked();
        let mut at_ms = 0;
        for beat in 0..200 {
            at_ms += if beat % 4 == 0 { 190 } else { 50 };
            heartbeat(&mut health, at_ms);
        }
        assert!(health.timeout_ns(true, TIMERS) > 250 * MS);
        assert_eq!(health.timeout_ns(false, TIMERS), TIMERS.suspect_unread_ns);
        before_start(&mut health, at_ms + 5_000);
        heartbeat(&mut health, at_ms + 5_400);
        assert_eq!(health.timeout_ns(true, TIMERS), linked().timeout_ns(true, TIMERS));
    }

    #[test]
    fn a_quiet_peer_has_more_time_until_it_is_roused_and_its_silences_teach_nothing() {
        let mut health = linked();
        (0..=40).for_each(|beat| heartbeat(&mut health, beat * 50));
        let quiet = Frame::Piece(Piece { is_quiet: true, ..Piece::default() });
        (0..20).for_each(|beat| health.heard(&quiet, true, true, TIMERS, (2_050 + beat * 500) * MS));
        health.evaluate(true, 0, TIMERS, 12_400 * MS);
        assert!(!health.is_suspected, "850 ms after a quiet heartbeat");
        health.rouse(12_400 * MS);
        assert!(health.evaluate(true, 0, TIMERS, 12_550 * MS).is_none());
        assert!(matches!(health.evaluate(true, 0, TIMERS, 12_551 * MS), Some(Verdict::Suspected { .. })));
    }

    #[test]
    fn a_peer_is_suspected_until_it_has_started() {
        let mut health = linked();
        before_start(&mut health, 5);
        health.heard(&Frame::Stop { session: 7 }, false, false, TIMERS, 6 * MS);
        assert!(health.evaluate(false, 0, TIMERS, 6 * MS).is_none() && health.is_suspected);
        heartbeat(&mut health, 7);
        assert!(matches!(health.evaluate(true, 0, TIMERS, 7 * MS), Some(Verdict::Trusted { was_alive: false })));
    }

    #[test]
    fn a_local_stall_is_not_the_silence_of_the_peer() {
        let mut health = linked();
        (0..40).for_each(|beat| heartbeat(&mut health, beat * 50));
        health.evaluate(true, 0, TIMERS, 1_950 * MS);
        assert!(health.evaluate(true, 900 * MS, TIMERS, 2_900 * MS).is_none());
        assert!(matches!(health.evaluate(true, 0, TIMERS, 3_100 * MS), Some(Verdict::Suspected { .. })));
        heartbeat(&mut health, 3_110);
        assert!(matches!(health.evaluate(true, 0, TIMERS, 3_110 * MS), Some(Verdict::Trusted { was_alive: true })));
        assert_eq!(health.false_suspicions, 1);
    }
}
