//! Limits the bytes on their way to the vaults of a placement to what the link carries in a few seconds. Without the
//! limit, parallel uploads share a slow link until every one of them times out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use types::limits::CHUNK_LEN;

use crate::error::WriteError;

const LEN_INITIAL: usize = 2 * CHUNK_LEN;
const LEN_MIN: usize = 256 << 10;
/// A chunk that takes longer shrinks the window. One that takes less than half as long widens it.
const TRANSFER_TARGET: Duration = Duration::from_secs(10);
/// While a chunk has been on its way for this long, no other starts.
const TRANSFER_LATE: Duration = Duration::from_secs(30);
/// A body whose first chunk has waited this long is refused. Later chunks wait on, so that what was sent is not wasted.
const WAIT_MAX: Duration = Duration::from_secs(20);

pub(crate) struct Window {
    /// Makes waiters take turns.
    queue: tokio::sync::Mutex<()>,
    freed: Notify,
    state: Mutex<State>,
}

struct State {
    len: usize,
    used_len: usize,
    /// When each chunk in flight began, oldest first.
    began: BTreeMap<u64, Instant>,
    next_number: u64,
}

/// The place of one chunk in a window, until it is dropped.
pub(super) struct Slot {
    window: Arc<Window>,
    number: u64,
    len: usize,
    /// Bytes in flight when it began, its own included.
    shared_len: usize,
}

impl Default for Window {
    fn default() -> Self {
        let state = State { len: LEN_INITIAL, used_len: 0, began: BTreeMap::new(), next_number: 0 };
        Self { queue: tokio::sync::Mutex::default(), freed: Notify::new(), state: Mutex::new(state) }
    }
}

impl Window {
    /// Waits until a chunk may be sent.
    pub(super) async fn admit(self: Arc<Self>, len: usize, is_first: bool) -> Result<Slot, WriteError> {
        self.admit_within(len, if is_first { WAIT_MAX } else { Duration::MAX }).await
    }

    async fn admit_within(self: Arc<Self>, len: usize, wait_max: Duration) -> Result<Slot, WriteError> {
        let admitted = async {
            let _turn = self.queue.lock().await;
            loop {
                if let Some(slot) = self.try_admit(len) {
                    return slot;
                }
                self.freed.notified().await;
            }
        };
        tokio::time::timeout(wait_max, admitted).await.map_err(|_| WriteError::SlowDown("the link to a vault is full"))
    }

    fn try_admit(self: &Arc<Self>, len: usize) -> Option<Slot> {
        let mut state = self.state.lock();
        let oldest = state.began.values().next();
        if oldest.is_some_and(|began| state.used_len + len > state.len || began.elapsed() > TRANSFER_LATE) {
            return None;
        }
        let number = state.next_number;
        state.next_number += 1;
        state.used_len += len;
        state.began.insert(number, Instant::now());
        Some(Slot { window: self.clone(), number, len, shared_len: state.used_len })
    }
}

impl Slot {
    /// Adapts the window to the time that the chunk took.
    pub(super) fn stored(self) {
        let took = self.window.state.lock().began.get(&self.number).map(Instant::elapsed);
        self.stored_in(took.unwrap_or_default());
    }

    fn stored_in(self, took: Duration) {
        let mut state = self.window.state.lock();
        let shared_len = self.shared_len.max(state.used_len);
        if took > TRANSFER_TARGET {
            let carried = (shared_len as f64 * TRANSFER_TARGET.div_duration_f64(took)) as usize;
            state.len = state.len.min(carried).max(LEN_MIN);
        } else if took < TRANSFER_TARGET / 2 && 2 * shared_len >= state.len {
            state.len += self.len;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.window.state.lock();
        state.used_len -= self.len;
        state.began.remove(&self.number);
        self.window.freed.notify_one();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn fill(window: &Arc<Window>) -> Vec<Slot> {
        std::iter::from_fn(|| window.try_admit(CHUNK_LEN)).collect()
    }

    #[test]
    fn a_fast_link_widens_the_window_and_a_slow_one_narrows_it() {
        let window = Arc::new(Window::default());
        for (expected, seconds) in [(2, 1), (4, 1), (8, 20), (2, 50), (1, 1)] {
            let slots = fill(&window);
            assert_eq!(slots.len(), expected);
            slots.into_iter().for_each(|slot| slot.stored_in(Duration::from_secs(seconds)));
        }
    }

    #[tokio::test]
    async fn a_full_window_refuses_new_bodies_and_lets_begun_ones_finish() {
        let window = Arc::new(Window::default());
        let slots = fill(&window);
        let begun = tokio::spawn(window.clone().admit(CHUNK_LEN, false));
        let refused = window.clone().admit_within(1, Duration::from_millis(10)).await;
        assert!(matches!(refused, Err(WriteError::SlowDown(_))));
        assert!(!begun.is_finished());
        drop(slots);
        assert!(begun.await.unwrap().is_ok());
    }
}
