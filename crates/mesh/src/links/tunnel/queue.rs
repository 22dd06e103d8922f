//! The send queue of a tunnel. It drops datagrams like a router, which makes QUIC slow down to the rate of the TCP connection.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::wire::append_frame;

/// New datagrams are dropped while the oldest has waited this long. A limit in bytes alone would let a slow link build up
/// seconds of delay.
const DELAY_MAX: Duration = Duration::from_millis(100);
/// Datagrams up to this length are exempt from [`DELAY_MAX`]. Losing probes would make a busy path look down.
const SMALL_LEN_MAX: usize = 128;
/// A batch is written with one system call, and takes no further datagram once it is this long.
const BATCH_LEN: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(super) struct SendQueue {
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Encoded frames, with the time at which the first of them was queued.
    batches: VecDeque<(Instant, Vec<u8>)>,
    len: usize,
}

impl SendQueue {
    /// Queues the datagrams that fit within `len_max` bytes, and drops the others.
    pub(super) fn push<'a>(&self, datagrams: impl Iterator<Item = &'a [u8]>, len_max: usize) {
        let (now, mut guard) = (Instant::now(), self.state.lock());
        let State { batches, len } = &mut *guard;
        let is_late = batches.front().is_some_and(|(queued, _)| now.saturating_duration_since(*queued) > DELAY_MAX);
        for datagram in datagrams {
            if *len + datagram.len() > len_max || (is_late && datagram.len() > SMALL_LEN_MAX) {
                continue;
            }
            if batches.back().is_none_or(|(_, batch)| batch.len() >= BATCH_LEN) {
                batches.push_back((now, Vec::new()));
            }
            if let Some((_, batch)) = batches.back_mut() {
                let before = batch.len();
                append_frame(batch, datagram);
                *len += batch.len() - before;
            }
        }
        drop(guard);
        self.filled.notify_one();
    }

    /// Waits for the next batch of frames.
    pub(super) async fn pop(&self) -> Vec<u8> {
        loop {
            if let Some(batch) = self.try_pop() {
                return batch;
            }
            self.filled.notified().await;
        }
    }

    fn try_pop(&self) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        let (_, batch) = state.batches.pop_front()?;
        state.len -= batch.len();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(queue: &SendQueue) -> usize {
        std::iter::from_fn(|| queue.try_pop()).map(|batch| batch.len()).sum()
    }

    #[test]
    fn the_queue_is_bounded_in_bytes() {
        let queue = SendQueue::default();
        queue.push([0; 100_000].chunks(998), 50_000);
        assert_eq!(drain(&queue), 50_000);
    }

    #[test]
    fn a_late_queue_takes_only_small_datagrams() {
        let queue = SendQueue::default();
        queue.push([0; 998].chunks(998), usize::MAX);
        queue.state.lock().batches[0].0 -= 2 * DELAY_MAX;
        queue.push([0; 998 + 48].chunks(998), usize::MAX);
        assert_eq!(drain(&queue), 1000 + 50);
        queue.push([0; 998].chunks(998), usize::MAX);
        assert_eq!(drain(&queue), 1000);
    }
}
