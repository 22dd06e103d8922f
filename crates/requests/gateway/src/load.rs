//! Admission of requests, and the figures by which a pool of gateways is scaled.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use api::gateway::Load as Figures;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) const SAMPLE_INTERVAL_MS: u64 = 100;
/// Samples that the figures average over: five seconds.
pub const SAMPLES: usize = 50;
/// Requests that may wait for admission.
const QUEUE_MAX: u64 = 4096;
/// Time that a request waits for admission before it gets `SlowDown`.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Load {
    slots: Arc<Semaphore>,
    slots_max: usize,
    queued: AtomicU64,
    /// Requests that have left the queue since the last sample, and their time in it.
    dequeued: AtomicU64,
    waited_us: AtomicU64,
    samples: Mutex<VecDeque<Sample>>,
}

struct Sample {
    demand: u64,
    dequeued: u64,
    waited_us: u64,
}

/// Counts a request as queued until it is dropped, also when its client disconnects.
struct Queued<'a>(&'a Load, Instant);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.queued.fetch_sub(1, Relaxed);
        self.0.dequeued.fetch_add(1, Relaxed);
        self.0.waited_us.fetch_add(u64::try_from(self.1.elapsed().as_micros()).unwrap_or(0), Relaxed);
    }
}

impl Load {
    pub fn new(slots_max: usize) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(slots_max)),
            slots_max,
            queued: AtomicU64::new(0),
            dequeued: AtomicU64::new(0),
            waited_us: AtomicU64::new(0),
            samples: Mutex::default(),
        }
    }

    /// Waits for a slot. `None` if the queue is full or the wait is too long.
    pub async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let ahead = self.queued.fetch_add(1, Relaxed);
        let _queued = Queued(self, Instant::now());
        if ahead >= QUEUE_MAX {
            return None;
        }
        tokio::time::timeout(QUEUE_TIMEOUT, Arc::clone(&self.slots).acquire_owned()).await.ok()?.ok()
    }

    /// Requests that hold a slot.
    pub(crate) fn in_flight(&self) -> usize {
        self.slots_max - self.slots.available_permits()
    }

    pub fn sample(&self) {
        let demand = self.in_flight() as u64 + self.queued.load(Relaxed);
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        let (dequeued, waited_us) = (self.dequeued.swap(0, Relaxed), self.waited_us.swap(0, Relaxed));
        samples.push_back(Sample { demand, dequeued, waited_us });
    }

    pub fn figures(&self) -> Figures {
        let samples = self.samples.lock();
        let sum = |field: fn(&Sample) -> u64| samples.iter().map(field).sum::<u64>() as f64;
        Figures {
            requests_in_flight: sum(|sample| sample.demand) / samples.len().max(1) as f64,
            queue_delay_seconds: sum(|sample| sample.waited_us) / 1e6 / sum(|sample| sample.dequeued).max(1.0),
        }
    }
}
