//! Keeps several requests for snapshot pieces in flight, so that a transfer does not wait a round trip for each piece.
//!
//! The window grows while responses arrive within about a round trip, and shrinks when they queue up. It so settles near
//! the product of the link's bandwidth and delay.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use types::limits::MESH_REQUESTS_MAX;

use crate::host::lifetime::Stopping;

const WINDOW_MIN: usize = 2;
/// Leaves a quarter of a link's requests to everything else.
pub(super) const WINDOW_MAX: usize = MESH_REQUESTS_MAX as usize * 3 / 4;
/// How long a response may take beyond two round trips: the peer reads the piece from its disk first.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(250);

/// Requests in flight. Their results are returned in order, and those that are left are cancelled on drop.
pub(super) struct Pipeline<T> {
    in_flight: VecDeque<JoinHandle<(T, Duration)>>,
    window: Window,
}

impl<T: Send + 'static> Pipeline<T> {
    pub(super) fn new(round_trip: Option<Duration>) -> Self {
        Self { in_flight: VecDeque::new(), window: Window::new(round_trip.unwrap_or_default()) }
    }

    pub(super) fn is_full(&self) -> bool {
        self.in_flight.len() >= self.window.size
    }

    /// Starts a request. It runs as a task, so that it proceeds while the caller stores an earlier piece.
    pub(super) fn push(&mut self, request: impl Future<Output = T> + Send + 'static) {
        self.in_flight.push_back(tokio::spawn(async move {
            let began = Instant::now();
            (request.await, began.elapsed())
        }));
    }

    /// The result of the oldest request, or `None` if none is in flight.
    pub(super) async fn next(&mut self) -> Result<Option<T>, Stopping> {
        let Some(oldest) = self.in_flight.front_mut() else { return Ok(None) };
        let ended = oldest.await;
        self.in_flight.pop_front();
        let (result, took) = ended.map_err(|_| Stopping)?;
        self.window.adjust(took);
        Ok(Some(result))
    }
}

impl<T> Drop for Pipeline<T> {
    fn drop(&mut self) {
        self.in_flight.iter().for_each(JoinHandle::abort);
    }
}

struct Window {
    size: usize,
    response_time_max: Duration,
}

impl Window {
    fn new(round_trip: Duration) -> Self {
        Self { size: WINDOW_MIN, response_time_max: 2 * round_trip + QUEUE_TIME_MAX }
    }

    fn adjust(&mut self, response_time: Duration) {
        let size = if response_time <= self.response_time_max { self.size + 1 } else { self.size - 1 };
        self.size = size.clamp(WINDOW_MIN, WINDOW_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_bandwidth_and_delay() {
        let round_trip = Duration::from_millis(200);
        let settled = |pieces_per_second: u32| {
            let mut window = Window::new(round_trip);
            for _ in 0..100 {
                let queued = Duration::from_secs(window.size as u64) / pieces_per_second;
                window.adjust(round_trip.max(queued));
            }
            window.size
        };
        assert_eq!((settled(1), settled(100)), (WINDOW_MIN, WINDOW_MAX));
        assert!((6..=7).contains(&settled(10)));
    }
}
