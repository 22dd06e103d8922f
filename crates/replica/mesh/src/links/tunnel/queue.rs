//! The send queue of a tunnel. It drops datagrams like a router, which makes QUIC slow down to the rate of the TCP connection.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::wire::append_frame;

/// A datagram that has waited this long is dropped instead of sent. A check on entry would let a burst in, because the queue
/// is still young then, and a slow link would need seconds for it.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// Datagrams up to this length are exempt from [`DELAY_MAX`]. Losing probes would make a busy path look down. They keep their
/// place in the queue, because QUIC takes a packet that others have overtaken for lost.
const SMALL_LEN_MAX: usize = 128;
/// The part of the queue that only small datagrams may fill is one in this many bytes.
const SMALL_SHARE: usize = 16;
/// A batch is written with one system call, and takes no further datagram once it is this long.
const BATCH_LEN: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(super) struct SendQueue {
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Each with the time at which it was queued.
    datagrams: VecDeque<(Instant, Vec<u8>)>,
    len: usize,
}

impl SendQueue {
    /// Queues the datagrams that fit within `len_max` bytes, and drops the others.
    pub(super) fn push<'a>(&self, datagrams: impl Iterator<Item = &'a [u8]>, len_max: usize) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        for datagram in datagrams {
            let reserved_len = if datagram.len() > SMALL_LEN_MAX { len_max / SMALL_SHARE } else { 0 };
            if state.len + datagram.len() + reserved_len <= len_max {
                state.len += datagram.len();
                state.datagrams.push_back((now, datagram.to_vec()));
            }
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Waits for the next batch of frames.
    pub(super) async fn pop(&self) -> Vec<u8> {
        loop {
            if let Some(batch) = self.try_pop(Instant::now()) {
                return batch;
            }
            self.filled.notified().await;
        }
    }

    fn try_pop(&self, now: Instant) -> Option<Vec<u8>> {
        let (mut state, mut batch) = (self.state.lock(), Vec::new());
        while batch.len() < BATCH_LEN
            && let Some((queued, datagram)) = state.datagrams.pop_front()
        {
            state.len -= datagram.len();
            if datagram.len() <= SMALL_LEN_MAX || now.saturating_duration_since(queued) <= DELAY_MAX {
                append_frame(&mut batch, &datagram);
            }
        }
        (!batch.is_empty()).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(queue: &SendQueue, now: Instant) -> usize {
        std::iter::from_fn(|| queue.try_pop(now)).map(|batch| batch.len()).sum()
    }

    #[test]
    fn a_full_queue_still_takes_probes() {
        let (queue, start) = (SendQueue::default(), Instant::now());
        queue.push([0; 100_000 + 48].chunks(1000), 16_000);
        assert_eq!(drain(&queue, start), 15 * 1002 + 50);
    }

    #[test]
    fn the_rest_of_a_burst_is_dropped_once_it_is_late() {
        let (queue, start) = (SendQueue::default(), Instant::now());
        queue.push([0; 100_000 + 48].chunks(1000), 1 << 20);
        assert_eq!(queue.try_pop(start).map(|batch| batch.len()), Some(17 * 1002));
        assert_eq!(drain(&queue, Instant::now() + 2 * DELAY_MAX), 50);
        assert_eq!(queue.state.lock().len, 0);
    }
}
