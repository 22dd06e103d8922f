//! The gateway's side: one connection to a member, as the requests use it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gateway::{Duplex, MemberLink};
use mesh::links::gateway::GatewayLink;
use parking_lot::Mutex;

use super::Heartbeat;

/// Time after which a member that grants no further stream is passed over.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// A member whose last heartbeat is this old has missed two, and may be too slow to say that it is slow.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_millis(1250);
/// How far a heartbeat may set the member's clock back. That follows a slower clock, but not a heartbeat that has waited in a queue.
const CLOCK_DRIFT_MS_MAX: u64 = 10;

pub(super) struct Connection {
    pub(super) link: GatewayLink,
    replica: u32,
    accepts_batches: bool,
    is_replaced: AtomicBool,
    is_drained: AtomicBool,
    /// When the last heartbeat arrived, unless it said that the member is slow.
    well_at: Mutex<Option<Instant>>,
    /// The member's clock in milliseconds, and when it showed that.
    clock: Mutex<Option<(u64, Instant)>>,
}

impl Connection {
    /// `heartbeat` is the first one on `link`.
    pub(super) fn new(link: GatewayLink, heartbeat: &Heartbeat) -> Self {
        Self {
            link,
            replica: heartbeat.replica,
            accepts_batches: heartbeat.batches >= gateway::BATCH_VERSION,
            is_replaced: AtomicBool::new(false),
            is_drained: AtomicBool::new(false),
            well_at: Mutex::default(),
            clock: Mutex::default(),
        }
    }

    pub(super) fn note_heartbeat(&self, heartbeat: &Heartbeat) {
        *self.well_at.lock() = (!heartbeat.slow).then(Instant::now);
        let lowest_ms = self.clock_ms().unwrap_or(0).saturating_sub(CLOCK_DRIFT_MS_MAX);
        *self.clock.lock() = heartbeat.clock_ms.map(|ms| (ms.max(lowest_ms), Instant::now()));
    }

    pub(super) fn is_slow(&self) -> bool {
        self.well_at.lock().is_none_or(|at| at.elapsed() > HEARTBEAT_AGE_MAX)
    }

    pub(super) fn set_replaced(&self) {
        self.is_replaced.store(true, Ordering::Release);
    }

    pub(super) fn set_drained(&self) {
        self.is_drained.store(true, Ordering::Release);
    }
}

#[async_trait::async_trait]
impl MemberLink for Connection {
    fn replica(&self) -> u32 {
        self.replica
    }

    async fn open(&self) -> Option<Box<dyn Duplex>> {
        Some(Box::new(tokio::time::timeout(OPEN_TIMEOUT, self.link.open()).await.ok()?.ok()?))
    }

    fn accepts_batches(&self) -> bool {
        self.accepts_batches
    }

    fn clock_ms(&self) -> Option<u64> {
        let (ms, at) = (*self.clock.lock())?;
        Some(ms.saturating_add(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)))
    }

    fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Acquire)
    }
}
