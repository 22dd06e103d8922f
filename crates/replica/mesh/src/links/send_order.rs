//! The order in which the long requests and responses of a link are sent.
//!
//! If they took turns by the packet, all would end late and at once, and a narrow link would look stalled until then. They
//! are sent one after the other instead, in about the order in which they would have ended.

use std::sync::Arc;

use parking_lot::Mutex;

/// The priority of urgent messages, which go before the journal.
pub(super) const URGENT_PRIORITY: i32 = 2;
/// The priority of the journal, which goes before requests and responses.
pub(super) const JOURNAL_PRIORITY: i32 = 1;
/// The priority of short requests and responses. Long ones have lower ones.
pub(super) const SHORT_PRIORITY: i32 = 0;
/// Messages up to this length have no place in the order, and go before those that have one.
const SHORT_LEN_MAX: usize = 16 * 1024;
/// The bytes of one step of priority.
const STEP_LEN: u64 = 1024;
/// Later messages overtake a message by at most this many times its length.
const OVERTAKING_MAX: u64 = 16;

/// The long messages that one link is sending. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SendOrder(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    open: u64,
    /// The bytes that each message would have sent by taking turns, since the link was last idle.
    share_len: u64,
}

/// A message's place in the order. Dropping it counts the message as sent.
pub(super) struct Turn {
    /// The priority of its stream, always negative.
    pub(super) priority: i32,
    len: u64,
    order: SendOrder,
}

impl SendOrder {
    /// Adds a message of `len` bytes, unless it is short.
    pub(super) fn enter(&self, len: usize) -> Option<Turn> {
        if len <= SHORT_LEN_MAX {
            return None;
        }
        let (mut state, len) = (self.0.lock(), len as u64);
        state.open += 1;
        // The step keeps messages of equal length in their order of arrival.
        state.share_len += STEP_LEN;
        // After terabytes without a pause, messages get equal priorities and take turns until the link is idle.
        let end = i32::try_from((state.share_len + len) / STEP_LEN).unwrap_or(i32::MAX);
        Some(Turn { priority: -end, len, order: self.clone() })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.order.0.lock();
        let sent_len = self.len / state.open.min(OVERTAKING_MAX);
        state.open -= 1;
        state.share_len = if state.open == 0 { 0 } else { state.share_len + sent_len };
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MEDIUM_LEN: usize = 256 * 1024;
    const CHUNK_LEN: usize = 16 * MEDIUM_LEN;

    #[test]
    fn equal_messages_keep_their_order_and_shorter_ones_overtake() {
        let order = SendOrder::default();
        let mut chunks: VecDeque<Turn> = (0..16).map(|_| order.enter(CHUNK_LEN).unwrap()).collect();
        for _ in 0..100 {
            chunks.pop_front();
            chunks.push_back(order.enter(CHUNK_LEN).unwrap());
            assert!(chunks.iter().is_sorted_by(|first, second| first.priority > second.priority));
        }
        assert!(order.enter(MEDIUM_LEN).unwrap().priority > chunks[2].priority);
        assert!(order.enter(SHORT_LEN_MAX).is_none() && chunks[0].priority < 0);
        drop(chunks);
        assert_eq!(order.0.lock().share_len, 0);
    }

    #[test]
    fn a_flood_of_shorter_messages_does_not_starve_a_chunk() {
        let order = SendOrder::default();
        let chunk = order.enter(CHUNK_LEN).unwrap();
        let mut flood: VecDeque<Turn> = (0..200).map(|_| order.enter(MEDIUM_LEN).unwrap()).collect();
        for _ in 0..16 * CHUNK_LEN / MEDIUM_LEN {
            flood.pop_front();
            flood.push_back(order.enter(MEDIUM_LEN).unwrap());
        }
        assert!(chunk.priority > flood[199].priority);
    }
}
