//! What this node has seen of one external vault: faults, latency and traffic, and when the next check is due. Does no IO.

use std::time::{Duration, Instant};

use store::external::ExternalError;

/// The pause between two probes of a failing vault is a tenth of the outage so far, within these bounds.
const PROBE_PAUSE: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];

/// What this node has asked of one vault since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct VaultTraffic {
    /// Requests, with retries and the pages of listings.
    pub requests: u64,
    /// Those that failed or returned wrong bytes.
    pub errors: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Bytes read or written, if the vault is in another region than this node.
    pub cross_region_bytes: u64,
}

/// Since when requests fail, and the last reason.
type Fault = (Instant, ExternalError);

#[derive(Default)]
pub(super) struct Seen {
    traffic: VaultTraffic,
    /// Moving average of reads.
    latency: Duration,
    /// Reads, listings or deletions fail.
    down: Option<Fault>,
    /// Writes fail. A full vault refuses only those.
    refusing: Option<Fault>,
    was_marked: bool,
    is_being_checked: bool,
    /// When the last check ended.
    checked_at: Option<Instant>,
    /// When the round trip was measured, and the result.
    round_trip: Option<(Instant, Duration)>,
}

impl Seen {
    pub(super) fn new(was_marked: bool) -> Self {
        Self { was_marked, ..Self::default() }
    }

    /// Since when the vault cannot be read, listed or deleted from, and why.
    pub(super) fn outage(&self) -> Option<&Fault> {
        self.down.as_ref()
    }

    /// Since when the vault takes no writes, and why.
    pub(super) fn write_fault(&self) -> Option<Fault> {
        let faults = || self.down.iter().chain(&self.refusing);
        Some((faults().map(|(since, _)| *since).min()?, faults().next()?.1.clone()))
    }

    /// Whether the last write failed, whatever other requests do.
    pub(super) fn is_refusing(&self) -> bool {
        self.refusing.is_some()
    }

    /// Records a failed read, listing or deletion. Returns whether an outage begins with it.
    pub(super) fn note_outage(&mut self, error: ExternalError) -> bool {
        let is_new = self.down.is_none();
        self.count_error();
        prolong(&mut self.down, error);
        is_new
    }

    /// Records a failed write. Returns whether the vault took writes until now.
    pub(super) fn note_refusal(&mut self, error: ExternalError) -> bool {
        let is_new = self.write_fault().is_none();
        self.count_error();
        prolong(&mut self.refusing, error);
        is_new
    }

    /// Returns whether there was an outage.
    pub(super) fn end_outage(&mut self) -> bool {
        self.down.take().is_some()
    }

    /// Returns whether writes were failing.
    pub(super) fn end_refusal(&mut self) -> bool {
        self.refusing.take().is_some()
    }

    /// Whether the first check, or a probe of the failing vault, is due and not running. If so, it counts as running.
    pub(super) fn begin_check(&mut self) -> bool {
        let pause = self.write_fault().map(|(since, _)| (since.elapsed() / 10).clamp(PROBE_PAUSE[0], PROBE_PAUSE[1]));
        let is_due = self.checked_at.is_none_or(|at| pause.is_some_and(|pause| at.elapsed() >= pause));
        is_due && !std::mem::replace(&mut self.is_being_checked, true)
    }

    pub(super) fn end_check(&mut self) {
        (self.is_being_checked, self.checked_at) = (false, Some(Instant::now()));
    }

    /// Ends the pause before the next probe of a failing vault.
    pub(super) fn check_soon(&mut self) {
        if self.write_fault().is_some() {
            self.checked_at = None;
        }
    }

    pub(super) fn was_marked(&self) -> bool {
        self.was_marked
    }

    /// Records that the marker was read. Returns whether that is the first time.
    pub(super) fn note_marker(&mut self) -> bool {
        !std::mem::replace(&mut self.was_marked, true)
    }

    pub(super) fn latency(&self) -> Duration {
        self.latency
    }

    pub(super) fn note_latency(&mut self, took: Duration) {
        self.latency = if self.latency.is_zero() { took } else { (self.latency * 3 + took) / 4 };
    }

    pub(super) fn round_trip(&self) -> Option<(Instant, Duration)> {
        self.round_trip
    }

    pub(super) fn note_round_trip(&mut self, took: Duration) {
        self.round_trip = Some((Instant::now(), took));
    }

    /// Without the requests, which the connection counts.
    pub(super) fn traffic(&self) -> VaultTraffic {
        self.traffic
    }

    pub(super) fn count(&mut self, read_len: u64, written_len: u64, is_remote: bool) {
        self.traffic.read_bytes += read_len;
        self.traffic.written_bytes += written_len;
        self.traffic.cross_region_bytes += if is_remote { read_len + written_len } else { 0 };
    }

    pub(super) fn count_error(&mut self) {
        self.traffic.errors += 1;
    }
}

fn prolong(fault: &mut Option<Fault>, error: ExternalError) {
    let since = fault.as_ref().map_or_else(Instant::now, |(since, _)| *since);
    *fault = Some((since, error));
}
