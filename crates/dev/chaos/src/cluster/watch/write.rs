//! Who writes: each client has keys of its own, so that it knows whether a deletion changes anything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::bail;
use bench::random::Random;
use client::{Error, Request};
use http::Method;
use parking_lot::Mutex;

use super::super::worker::{BUCKET, Shared};
use super::judge::Order;

/// Keys of a client at the same time.
const KEYS: u64 = 24;
/// The last write of all is acknowledged within this.
const LAST_WITHIN: Duration = Duration::from_secs(60);

/// What was acknowledged.
pub(super) struct Written {
    wanted: u64,
    count: AtomicU64,
    pub(super) unknown: AtomicU64,
    pub(super) orders: Mutex<Vec<Order>>,
}

impl Written {
    pub(super) fn new(wanted: u64) -> Self {
        Self { wanted, count: AtomicU64::new(0), unknown: AtomicU64::new(0), orders: Mutex::new(Vec::new()) }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn is_done(&self) -> bool {
        self.count() >= self.wanted
    }

    pub(super) fn is_half_done(&self) -> bool {
        self.count() >= self.wanted / 2
    }

    fn add(&self, order: Order) {
        self.orders.lock().push(order);
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}

/// A client that writes at one place.
pub(super) struct Writer {
    shared: Arc<Shared>,
    written: Arc<Written>,
    place: usize,
    number: u64,
    random: Random,
    /// Its keys that have an object.
    present: BTreeSet<String>,
    /// Raised when it is not known any more what stands under its keys.
    generation: u64,
}

/// What became of a write.
enum Outcome {
    Done(Order),
    /// It did not take place.
    Declined,
    Unknown,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, written: Arc<Written>, place: usize, number: u64, random: Random) -> Self {
        Self { shared, written, place, number, random, present: BTreeSet::new(), generation: 0 }
    }

    pub(super) async fn run(mut self) {
        while !self.written.is_done() && !self.shared.ending.load(Ordering::Relaxed) {
            // Some watch one side alone.
            let side = if self.random.chance(30) { "a" } else { "b" };
            let key = format!("{side}/{}.{}/{}", self.number, self.generation, self.random.below(KEYS));
            let deletes = self.present.contains(&key) && self.random.chance(30);
            let method = if deletes { Method::DELETE } else { Method::PUT };
            match write(&self.shared, self.place, method, &key).await {
                Outcome::Done(order) => {
                    self.written.add(order);
                    if deletes {
                        self.present.remove(&key)
                    } else {
                        self.present.insert(key)
                    };
                }
                Outcome::Declined => tokio::time::sleep(Duration::from_millis(20)).await,
                Outcome::Unknown => {
                    self.written.unknown.fetch_add(1, Ordering::Relaxed);
                    self.generation += 1;
                    self.present.clear();
                }
            }
        }
    }
}

async fn write(shared: &Shared, place: usize, method: Method, key: &str) -> Outcome {
    let request =
        Request::new(method, format!("/{BUCKET}/{key}")).body(if key.len().is_multiple_of(2) { "even" } else { "odd" });
    let answer = match shared.client(place).send(request).await {
        Ok(answer) => answer,
        Err(Error::Connect { .. }) => return Outcome::Declined,
        Err(_) => return Outcome::Unknown,
    };
    let is_unknown = answer.header("x-entangle-outcome") == "unknown" || answer.status.as_u16() == 500;
    let outcome = match Order::from_hex(answer.header("x-entangle-order")) {
        Some(order) if answer.status.is_success() => Outcome::Done(order),
        _ if is_unknown => Outcome::Unknown,
        _ => Outcome::Declined,
    };
    // Read to its end, the connection can be used again.
    let _ = answer.bytes(1 << 16).await;
    outcome
}

/// The key of the last change of a side.
pub(super) fn last_of(side: &str) -> String {
    format!("{side}/last")
}

/// Ends both sides. Whoever is told of it was told everything in front of it.
pub(super) async fn last(shared: &Shared) -> anyhow::Result<()> {
    let began = Instant::now();
    for side in ["a", "b"] {
        let mut place = 0;
        while !matches!(write(shared, place, Method::PUT, &last_of(side)).await, Outcome::Done(_)) {
            if began.elapsed() > LAST_WITHIN {
                bail!("the last write is not acknowledged in time");
            }
            place = (place + 1) % shared.places();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}
