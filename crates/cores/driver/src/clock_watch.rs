//! Notices that this machine may have been frozen.
//!
//! The monotonic clock of a virtual machine stands still while the machine is frozen, so an expired lease would still
//! look valid afterwards. There are two signs: the wall clock jumps when it is corrected, and until then the clocks of
//! the clients are ahead of it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use dace::LeaseTiming;
use types::Now;

/// A larger difference between the two clocks' progress is a jump. Slewing moves both clocks alike.
const TOLERANCE_NS: u64 = 50_000_000;
/// A request's date has whole seconds, so its lead varies by this much.
const LEAD_NOISE_S: u64 = 1;
/// For how long a client's lead stays known after its last request.
const LEAD_MEMORY_NS: u64 = 60_000_000_000;

/// The wall clock minus the monotonic clock, modulo 2^64.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClockOffset(pub(crate) u64);

impl ClockOffset {
    pub(crate) fn of(now: Now) -> Self {
        Self(now.wall_ns.wrapping_sub(now.mono_ns))
    }

    /// Whether the clocks have kept this offset.
    pub(crate) fn holds_at(self, now: Now) -> bool {
        self.distance_ns(Self::of(now)) <= TOLERANCE_NS
    }

    pub(crate) fn distance_ns(self, other: Self) -> u64 {
        self.0.wrapping_sub(other.0).cast_signed().unsigned_abs()
    }
}

/// How far the clients' clocks are ahead of this node's. A client whose clock is wrong suspends the leases only once.
#[derive(Default)]
pub(crate) struct ClientClocks {
    /// The largest recent lead, and until when it counts.
    lead_s: AtomicU64,
    lead_until_ns: AtomicU64,
    suspended_until_ns: AtomicU64,
}

impl ClientClocks {
    pub(crate) fn note(&self, lead_s: u64, now_ns: u64) {
        let known_s = if now_ns < self.lead_until_ns.load(SeqCst) { self.lead_s.load(SeqCst) } else { 0 };
        if lead_s > known_s + LEAD_NOISE_S {
            // No grant is longer than the default term. A thread that sees the new lead must also see the suspension.
            self.suspended_until_ns.fetch_max(now_ns + LeaseTiming::default().term_ns, SeqCst);
            self.lead_s.store(lead_s, SeqCst);
        }
        if lead_s > LEAD_NOISE_S && lead_s + LEAD_NOISE_S >= known_s {
            self.lead_until_ns.store(now_ns + LEAD_MEMORY_NS, SeqCst);
        }
    }

    /// Whether leases may be used.
    pub(crate) fn agree_at(&self, now_ns: u64) -> bool {
        now_ns >= self.suspended_until_ns.load(SeqCst)
    }
}
