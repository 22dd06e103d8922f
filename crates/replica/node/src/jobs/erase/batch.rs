//! Decides when a member begins to purge, so that the erasures that wait share one copy of the state.
//!
//! The search proposes its results one erasure at a time. A purge that began with the first would leave the others to a second copy.

use std::time::{Duration, Instant};

use types::OrderKey;

/// A search that keeps failing delays the erasures that it has finished by no more than this.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The newest erasure that the next purge waits for, and since when.
#[derive(Default)]
pub(super) struct Batch(Option<(OrderKey, Instant)>);

impl Batch {
    /// Whether to begin, now that some erasure could be purged. `searching` are the erasures whose entries are not known yet.
    /// Those that arrive after the first call are not waited for, or a steady stream of erasures would never be purged.
    pub(super) fn is_complete(&mut self, searching: &[OrderKey], now: Instant) -> bool {
        let is_complete = searching.iter().max().is_none_or(|newest| {
            let (last, since) = *self.0.get_or_insert((*newest, now));
            searching.iter().all(|erasure| *erasure > last) || now.saturating_duration_since(since) >= WAIT_MAX
        });
        if is_complete {
            self.0 = None;
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use types::Timestamp;

    use super::*;

    fn erasures(times: &[u64]) -> Vec<OrderKey> {
        times.iter().map(|time| OrderKey { timestamp: Timestamp(*time), ..OrderKey::default() }).collect()
    }

    #[test]
    fn a_purge_waits_for_earlier_erasures_and_not_for_later_ones() {
        let (mut batch, now) = (Batch::default(), Instant::now());
        assert!(batch.is_complete(&[], now));
        assert!(!batch.is_complete(&erasures(&[3, 2]), now));
        assert!(!batch.is_complete(&erasures(&[3, 4]), now));
        assert!(batch.is_complete(&erasures(&[4, 5]), now));
        assert!(!batch.is_complete(&erasures(&[5]), now), "the next purge has its own batch");
    }

    #[test]
    fn a_failing_search_does_not_block_the_purge() {
        let (mut batch, now) = (Batch::default(), Instant::now());
        assert!(!batch.is_complete(&erasures(&[1]), now));
        assert!(batch.is_complete(&erasures(&[1]), now + WAIT_MAX));
    }
}
