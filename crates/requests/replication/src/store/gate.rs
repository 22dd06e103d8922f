//! Limits the requests that are in flight to one store. The limit halves when the store fails or throttles, and grows with each success.

use std::time::Duration;

use node::pacing::Backoff;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The pauses between single requests to a store that keeps failing.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));

pub(super) struct Gate {
    /// Requests queue for this lock in order.
    turn: tokio::sync::Mutex<()>,
    window: Mutex<Window>,
    freed: Notify,
}

/// A place among the requests in flight, until it is dropped.
pub(super) struct Place<'a> {
    gate: &'a Gate,
    taken: Instant,
}

impl Gate {
    pub(super) fn new(limit: u32) -> Self {
        Self { turn: tokio::sync::Mutex::default(), window: Mutex::new(Window::new(limit)), freed: Notify::new() }
    }

    pub(super) async fn enter(&self) -> Place<'_> {
        let _turn = self.turn.lock().await;
        loop {
            let taken = Instant::now();
            let admitted = self.window.lock().admit(taken);
            match admitted {
                Ok(()) => return Place { gate: self, taken },
                Err(Some(time)) => sleep_until(time).await,
                Err(None) => self.freed.notified().await,
            }
        }
    }
}

impl Place<'_> {
    /// Reports whether the store could take the request.
    pub(super) fn note(&self, was_served: bool) {
        self.gate.window.lock().note(was_served, self.taken, Instant::now());
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.gate.window.lock().in_flight -= 1;
        self.gate.freed.notify_one();
    }
}

struct Window {
    limit: f64,
    size: f64,
    in_flight: u32,
    /// When it last shrank. Requests from before then say nothing about the new size.
    shrunk: Instant,
    /// Failures in a row at the smallest size.
    failures: u32,
}

impl Window {
    fn new(limit: u32) -> Self {
        Self { limit: limit.into(), size: limit.into(), in_flight: 0, shrunk: Instant::now(), failures: 0 }
    }

    /// The error is the time to wait for, or `None` to wait for a free place.
    fn admit(&mut self, now: Instant) -> Result<(), Option<Instant>> {
        let resumes = self.shrunk + BACKOFF.pause(self.failures);
        if self.failures > 0 && now < resumes {
            return Err(Some(resumes));
        }
        if f64::from(self.in_flight + 1) > self.size {
            return Err(None);
        }
        self.in_flight += 1;
        Ok(())
    }

    fn note(&mut self, was_served: bool, taken: Instant, now: Instant) {
        if was_served {
            (self.size, self.failures) = ((self.size + self.size.recip()).min(self.limit), 0);
        } else if taken >= self.shrunk {
            self.failures += u32::from(self.size < 2.0);
            (self.size, self.shrunk) = ((self.size / 2.0).max(1.0), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends as many requests as are admitted, and has all of them end in the same way.
    fn round(window: &mut Window, now: &mut Instant, is_served: bool) -> u32 {
        if let Err(Some(time)) = window.admit(*now) {
            *now = time;
        }
        while window.admit(*now).is_ok() {}
        let (taken, sent) = (*now, std::mem::take(&mut window.in_flight));
        *now += Duration::from_millis(1);
        (0..sent).for_each(|_| window.note(is_served, taken, *now));
        sent
    }

    #[test]
    fn a_store_that_is_down_gets_one_request_at_a_time_and_recovers() {
        let mut window = Window::new(16);
        let mut now = Instant::now();
        let sent: Vec<u32> = (0..20).map(|_| round(&mut window, &mut now, false)).collect();
        assert_eq!(sent[..6], [16, 8, 4, 2, 1, 1]);
        assert_eq!(window.admit(now), Err(Some(now + BACKOFF.max)));
        let sent: Vec<u32> = (0..25).map(|_| round(&mut window, &mut now, true)).collect();
        assert_eq!((sent[0], sent[24]), (1, 16));
    }
}
