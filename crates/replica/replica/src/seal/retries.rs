//! Finds the expired rows of the table `retry`.
//!
//! A cursor cycles through the table. It passes two rows for each row that is written, so at any write rate the table
//! stays within about twice the rows of one retry window.

use core::ops::ControlFlow;

use bytes::Bytes;
use types::Timestamp;
use types::limits::RETRY_WINDOW_NS;
use types::state::{ReadError, StateRead, Table};

/// Rows that are inspected for each row that is written.
const INSPECTED_PER_WRITE: usize = 2;
/// The fewest rows that are worth a scan.
const SCAN_MIN: usize = 512;
/// Checkpoints inspect one row for each such time that has passed, so that the table also shrinks without new rows. That is
/// 100,000 rows a minute, however frequent the checkpoints are.
const INSPECTED_EVERY_NS: u64 = 600_000;
const INSPECTED_PER_CHECKPOINT_MAX: u64 = 100_000;

#[derive(Default)]
pub(super) struct RetrySweep {
    /// The keys of expired rows, for the next batch.
    expired: Vec<Bytes>,
    /// The next key to inspect; empty between two passes.
    cursor: Bytes,
    /// Rows that the next scan inspects.
    due: usize,
    /// Rows that were due since the last checkpoint.
    since_checkpoint: usize,
    /// The cut of the last checkpoint.
    checkpoint_cut: Timestamp,
    /// No row that the current pass has kept, or that was written since it began, expires before this.
    first_expiry: Timestamp,
}

impl RetrySweep {
    /// The rows to remove, unless the same batch writes them again.
    pub(super) fn take_expired(&mut self) -> Vec<Bytes> {
        core::mem::take(&mut self.expired)
    }

    /// Call this after a batch has brought `state` to `cut` and written `written` retry rows.
    pub(super) fn after_batch<S: StateRead + ?Sized>(
        &mut self,
        state: &S,
        cut: Timestamp,
        written: usize,
    ) -> Result<(), ReadError> {
        self.due += INSPECTED_PER_WRITE * written;
        if self.due < SCAN_MIN {
            return Ok(());
        }
        let count = core::mem::take(&mut self.due);
        self.since_checkpoint += count;
        self.inspect(state, cut, count)
    }

    pub(super) fn after_checkpoint<S: StateRead + ?Sized>(
        &mut self,
        state: &S,
        cut: Timestamp,
    ) -> Result<(), ReadError> {
        let done = core::mem::take(&mut self.since_checkpoint).max(self.expired.len());
        let elapsed_ns = cut.0.saturating_sub(core::mem::replace(&mut self.checkpoint_cut, cut).0);
        let due = (elapsed_ns / INSPECTED_EVERY_NS).min(INSPECTED_PER_CHECKPOINT_MAX) as usize;
        self.inspect(state, cut, due.saturating_sub(done))
    }

    /// Inspects up to `count` rows. No later command can see a row that has expired by the cut.
    fn inspect<S: StateRead + ?Sized>(&mut self, state: &S, cut: Timestamp, mut count: usize) -> Result<(), ReadError> {
        let begins_pass = self.cursor.is_empty();
        if count == 0 || (begins_pass && cut < self.first_expiry) {
            return Ok(());
        }
        if begins_pass {
            self.first_expiry = cut.plus_ns(RETRY_WINDOW_NS);
        }
        let start = core::mem::take(&mut self.cursor);
        state.scan(Table::Retry, &start, b"", &mut |key, value| {
            if count == 0 {
                self.cursor = Bytes::copy_from_slice(key);
                return ControlFlow::Break(());
            }
            count -= 1;
            match catalog::retry_expiry(value) {
                Some(expiry) if expiry > cut => self.first_expiry = self.first_expiry.min(expiry),
                _ if catalog::retry_is_expired(value, cut) => self.expired.push(Bytes::copy_from_slice(key)),
                _ => {}
            }
            ControlFlow::Continue(())
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Command;
    use types::command::RequestToken;

    use super::*;
    use crate::seal::fixture::{Node, command, put};

    /// Seals one block of puts with request IDs.
    fn write(node: &mut Node, at: u64, keys: impl Iterator<Item = String>) {
        let execute = |(at, key): (u64, String)| {
            let request = Some(RequestToken { id: at.to_string(), digest: [1; 32] });
            node.execute_command(at, &Command { request, ..command(7, put(&key)) })
        };
        let executed: Vec<_> = (at..).zip(keys).map(execute).collect();
        node.seal(&executed);
    }

    /// The numbers of all rows, and of those that have not expired.
    fn rows(node: &Node) -> (usize, usize) {
        let (mut all, mut live) = (0, 0);
        let mut count = |_: &[u8], value: &[u8]| {
            all += 1;
            live += usize::from(!catalog::retry_is_expired(value, node.sealer.cut()));
            ControlFlow::Continue(())
        };
        node.state.scan(Table::Retry, b"", b"", &mut count).unwrap();
        (all, live)
    }

    /// Without any checkpoint, which stands for a rate at which checkpoints cannot keep up.
    #[test]
    fn expired_rows_are_removed_as_fast_as_new_ones_are_written() {
        const BLOCKS_IN_WINDOW: u64 = 4;
        const IN_BLOCK: u64 = 256;
        let orders: [fn(u64) -> u64; 3] = [|key| key, |key| !key, u64::reverse_bits];
        for order in orders {
            let mut node = Node::with_bucket();
            for block in 1..=6 * BLOCKS_IN_WINDOW {
                let keys = (block * IN_BLOCK..(block + 1) * IN_BLOCK).map(|key| format!("{:016x}", order(key)));
                write(&mut node, block * (RETRY_WINDOW_NS / BLOCKS_IN_WINDOW), keys);
                let (all, live) = rows(&node);
                assert_eq!(live as u64, block.min(BLOCKS_IN_WINDOW) * IN_BLOCK, "block {block}");
                assert!(all <= 3 * live, "{all} rows after block {block}");
            }
        }
    }

    #[test]
    fn a_checkpoint_finds_expired_rows_and_one_that_is_written_again_stays() {
        let keys = |names: &'static str| names.chars().map(String::from);
        let mut node = Node::with_bucket();
        write(&mut node, 10, keys("abc"));
        node.sealer.checkpoint().unwrap();
        write(&mut node, 20 + RETRY_WINDOW_NS, keys("d"));
        node.sealer.checkpoint().unwrap();
        assert_eq!(rows(&node), (4, 1));
        write(&mut node, 30 + RETRY_WINDOW_NS, keys("a"));
        assert_eq!(rows(&node), (2, 2));
    }

    #[test]
    fn the_rows_that_checkpoints_inspect_depend_on_the_time_between_them() {
        let mut node = Node::with_bucket();
        write(&mut node, 10, "abcde".chars().map(String::from));
        let mut expired_after = |at: u64| {
            write(&mut node, RETRY_WINDOW_NS + at, [format!("z{at}")].into_iter());
            node.sealer.checkpoint().unwrap();
            node.sealer.retries.expired.len()
        };
        assert_eq!(expired_after(5), 0, "nothing has expired");
        assert_eq!(expired_after(20), 0, "almost no time has passed");
        assert_eq!(expired_after(20 + 100 * INSPECTED_EVERY_NS), 5);
    }
}
