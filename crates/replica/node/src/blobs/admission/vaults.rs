//! Limits the bytes on their way to the vaults of a placement to what the link carries in a few seconds.

use std::sync::Arc;
use std::time::Duration;

use driver::admission::Flow;
use types::limits::CHUNK_LEN;

use super::{Admitted, Gate, Limit, Stored};
use crate::error::WriteError;

const LEN_INITIAL: u64 = 2 * CHUNK_LEN as u64;
const LEN_MIN: u64 = 256 << 10;
/// A chunk that takes longer shrinks the window. One that takes less than half as long widens it.
const TRANSFER_TARGET: Duration = Duration::from_secs(10);
/// While a chunk has been on its way for this long, no other starts.
const TRANSFER_LATE: Duration = Duration::from_secs(30);
/// How long the first chunk of a body waits.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The round trip to a vault is unknown, so only the duration of whole transfers counts.
pub(crate) struct VaultLimit {
    len: u64,
}

impl Gate<VaultLimit> {
    /// Waits until a chunk may be sent.
    pub(in crate::blobs) async fn admit(
        self: Arc<Self>,
        flow: Flow,
        len: usize,
    ) -> Result<Admitted<VaultLimit>, WriteError> {
        self.enter(flow, len as u64, WAIT_MAX).await.ok_or(WriteError::SlowDown("the link to a vault is full"))
    }
}

impl Default for VaultLimit {
    fn default() -> Self {
        Self { len: LEN_INITIAL }
    }
}

impl Limit for VaultLimit {
    fn admits(&self, len: u64, in_flight: u64, age: Duration) -> bool {
        in_flight + len <= self.len && age <= TRANSFER_LATE
    }

    fn observe(&mut self, Stored { len, in_flight, took }: Stored) {
        let shared_len = in_flight.0.max(in_flight.1);
        if took > TRANSFER_TARGET {
            let carried = (shared_len as f64 * TRANSFER_TARGET.div_duration_f64(took)) as u64;
            self.len = self.len.min(carried).max(LEN_MIN);
        } else if took < TRANSFER_TARGET / 2 && 2 * shared_len >= self.len {
            self.len += len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u64 = CHUNK_LEN as u64;

    #[test]
    fn a_fast_link_widens_the_window_and_a_slow_one_narrows_it() {
        let mut limit = VaultLimit::default();
        for (expected, seconds) in [(2, 1), (4, 1), (8, 20), (2, 50), (1, 1)] {
            let chunks =
                1 + (1..100).take_while(|sent| limit.admits(CHUNK, sent * CHUNK, Duration::ZERO)).count() as u64;
            assert_eq!(chunks, expected);
            for number in 0..chunks {
                let in_flight = ((number + 1) * CHUNK, (chunks - number) * CHUNK);
                limit.observe(Stored { len: CHUNK, in_flight, took: Duration::from_secs(seconds) });
            }
        }
    }
}
