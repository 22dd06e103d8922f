//! Draining before a removal from the cluster.
//!
//! A removed member cannot commit the writes that it has accepted. It therefore reports that it is not ready before its
//! removal is proposed, and keeps serving until gateways and load balancers have moved their requests elsewhere.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::clock;

const NS_PER_MS: u64 = 1_000_000;
/// A drain that is not renewed ends after this time, because the member that asked for it may have failed.
const LEASE_NS: u64 = 30_000 * NS_PER_MS;
/// Time without a new request after which clients count as having moved.
const QUIET_NS: u64 = 300 * NS_PER_MS;
/// Time that load balancers get to notice. Clients that ignore readiness never stop sending.
const NOTICE_NS: u64 = 5_000 * NS_PER_MS;

/// Counts the client requests in flight. `None` once the ports are closed.
pub(crate) type RequestCounter = Box<dyn Fn() -> Option<usize> + Send + Sync>;

/// The state of a drain. Times are those of the monotonic clock.
#[derive(Default)]
pub(crate) struct Departure {
    /// When the drain ends; 0 if none was asked for.
    until_ns: AtomicU64,
    began_ns: AtomicU64,
    last_request_ns: AtomicU64,
    counter: Mutex<Option<RequestCounter>>,
}

impl Departure {
    pub(crate) fn set_counter(&self, counter: RequestCounter) {
        *self.counter.lock() = Some(counter);
    }

    pub(crate) fn is_draining(&self) -> bool {
        let until_ns = self.until_ns.load(Ordering::Relaxed);
        until_ns != 0 && clock::now().mono_ns < until_ns
    }

    /// Records a client's request if the node is draining, and returns whether it is.
    pub(crate) fn observe_request(&self) -> bool {
        let is_draining = self.is_draining();
        if is_draining {
            self.last_request_ns.store(clock::now().mono_ns, Ordering::Relaxed);
        }
        is_draining
    }

    /// Starts or renews a drain, and returns whether it is complete. `exempt` requests in flight are not waited for.
    pub(crate) fn drain(&self, now_ns: u64, exempt: usize) -> bool {
        if self.until_ns.swap(now_ns + LEASE_NS, Ordering::Relaxed) <= now_ns {
            tracing::info!("this member is about to be removed; draining its requests");
            self.began_ns.store(now_ns, Ordering::Relaxed);
            self.last_request_ns.store(now_ns, Ordering::Relaxed);
        }
        let Some(in_flight) = self.counter.lock().as_ref().and_then(|count| count()) else { return true };
        let since = |time: &AtomicU64| now_ns.saturating_sub(time.load(Ordering::Relaxed));
        in_flight <= exempt && (since(&self.last_request_ns) >= QUIET_NS || since(&self.began_ns) >= NOTICE_NS)
    }

    pub(crate) fn cancel(&self) {
        self.until_ns.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_requests(in_flight: usize) -> Departure {
        let departure = Departure::default();
        departure.set_counter(Box::new(move || Some(in_flight)));
        departure
    }

    #[test]
    fn a_drain_waits_for_requests_in_flight_except_exempt_ones() {
        let departure = with_requests(2);
        assert!(!departure.drain(1, 2), "a request may be on its way");
        assert!(!departure.drain(1 + NOTICE_NS, 1));
        assert!(departure.drain(1 + NOTICE_NS, 2));
    }

    #[test]
    fn new_requests_prolong_a_drain_up_to_a_limit() {
        let departure = with_requests(0);
        departure.drain(1, 0);
        assert!(departure.drain(1 + QUIET_NS, 0));
        departure.last_request_ns.store(NOTICE_NS - 1, Ordering::Relaxed);
        assert!(!departure.drain(NOTICE_NS, 0));
        assert!(departure.drain(1 + NOTICE_NS, 0));
    }

    #[test]
    fn a_cancelled_drain_makes_the_node_ready_again() {
        let departure = Departure::default();
        assert!(departure.drain(clock::now().mono_ns, 0), "a node without ports has no requests");
        assert!(departure.observe_request());
        departure.cancel();
        assert!(!departure.observe_request());
    }
}
