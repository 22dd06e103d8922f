//! Reads that do not wait for a quorum: their staleness bound, and waiting for a position.
//!
//! The bound needs no synchronized clocks. If this replica asked a majority for the commands in flight at some
//! instant and has since executed them, its state has every write that was acknowledged before that instant. While
//! stale reads arrive, the replica repeats that request in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use types::{OrderKey, Slot, SlotSet};

use super::Reads;
use crate::error::WriteError;
use crate::group::inbox::{Following, Submitted};
use crate::host::clock;
use driver::leases::Check;

/// A majority is asked anew when the last answer is older than this, in ns, and somebody wants to know: 250 ms.
const REFRESH_NS: u64 = 250_000_000;

/// A position in the ledger of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    /// Behind the entry with this order key.
    Order(OrderKey),
    /// Behind so many entries.
    Size(u64),
}

/// Since when the state here is known to have everything.
#[derive(Default)]
pub(crate) struct FreshSince {
    /// In ns of the monotonic clock; 0: not since the start.
    at_ns: AtomicU64,
    is_asking: AtomicBool,
}

/// An instant of which a read knows that it sees every write that anyone was told of before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AsOf {
    /// In ns of the monotonic clock; `None`: nothing is known since the start.
    at_ns: Option<u64>,
}

impl AsOf {
    /// How long ago that is.
    #[must_use]
    pub fn age(self) -> Option<Duration> {
        self.at_ns.map(|at_ns| Duration::from_nanos(clock::now().mono_ns.saturating_sub(at_ns)))
    }
}

impl Reads {
    /// As of when the state here is known to have everything; to be asked before the state is read. An empty key: of the whole bucket.
    pub(crate) fn as_of(self: &Arc<Self>, bucket: &str, key: &str) -> AsOf {
        let now_ns = clock::now().mono_ns;
        let holds = |zone: &[u8]| catalog::zone::holds_key(zone, bucket, key);
        let is_leased = || !key.is_empty() && self.check_lease(Slot::of(bucket, key), holds) == Check::Ready;
        if self.readiness.is_alone() || is_leased() {
            return AsOf { at_ns: Some(now_ns) };
        }
        let at_ns = self.fresh_since.at_ns.load(Ordering::Acquire);
        let is_old = at_ns == 0 || now_ns.saturating_sub(at_ns) > REFRESH_NS;
        if is_old && !self.fresh_since.is_asking.swap(true, Ordering::AcqRel) {
            let reads = self.clone();
            tokio::spawn(async move {
                if reads.catch_up_everywhere().await.is_ok() {
                    reads.fresh_since.at_ns.fetch_max(now_ns, Ordering::AcqRel);
                }
                reads.fresh_since.is_asking.store(false, Ordering::Release);
            });
        }
        AsOf { at_ns: Some(at_ns).filter(|at_ns| *at_ns > 0) }
    }

    /// Returns when the state here has everything that the position covers and a read of the key can see; an empty key: of every
    /// key.
    pub(crate) async fn reach(&self, position: Position, bucket: &str, key: &str) -> Result<(), WriteError> {
        self.host.running()?;
        let reached = async {
            match position {
                Position::Order(order) => self.follow(order, bucket, key).await,
                Position::Size(size) => {
                    let (mut published, _hurry) = (self.ledger.subscribe(), self.ledger.demand.hurry());
                    // Ends with an error only when the node is dropped; then nobody waits.
                    let _ = published.wait_for(|head| head.size >= size).await;
                    Ok(())
                }
            }
        };
        let within = self.host.config.write_timeout;
        tokio::time::timeout(within, reached).await.unwrap_or_else(|_| {
            let reason = format!("it has not reached the requested position within {} s", within.as_secs());
            Err(WriteError::NotReady(reason))
        })
    }

    async fn follow(&self, order: OrderKey, bucket: &str, key: &str) -> Result<(), WriteError> {
        if self.ledger.head().cut >= order.timestamp {
            return Ok(());
        }
        let slots = if key.is_empty() { SlotSet::All } else { SlotSet::of(vec![Slot::of(bucket, key)]) };
        let (answer, answered) = oneshot::channel();
        let following = Following { slots, place: (order.timestamp, order.id), answer };
        self.inbox.request(&self.host, Submitted::Follow(following))?;
        // The loop drops the sender when it ends before it can answer.
        answered.await.unwrap_or_else(|_| Err(self.host.stop_error()))
    }
}
