//! What consecutive blocks change: the rows for the state batch, and the steps of the state digest.

use bytes::Bytes;
use types::state::{ReadError, StateRead, Table, Write};

use crate::executor::Block;
use crate::reads::OldValue;

/// The net change of a catalog row in one block.
pub(super) struct Change<'a> {
    pub(super) key: &'a [u8],
    pub(super) old: Option<Bytes>,
    pub(super) new: Option<&'a [u8]>,
}

pub(super) struct Changes<'a> {
    /// The last write of each row, in order of table and key.
    pub(super) newest: Vec<&'a Write>,
    /// The changes of each block.
    pub(super) by_block: Vec<Vec<Change<'a>>>,
}

/// A write with the index of its block.
struct Located<'a> {
    write: &'a Write,
    block: usize,
    old: Option<&'a OldValue>,
}

impl<'a> Changes<'a> {
    /// `state` is the state before the first block.
    pub(super) fn of<S: StateRead + ?Sized>(blocks: &'a [Block], state: &S) -> Result<Self, ReadError> {
        let mut writes = Vec::new();
        for (block, Block { executed, .. }) in blocks.iter().enumerate() {
            for executed in executed {
                for (at, write) in executed.writes.iter().enumerate() {
                    writes.push(Located { write, block, old: executed.old_values.get(at) });
                }
            }
        }
        // The sort is stable, so the writes of a row stay in the order of their execution.
        writes.sort_by_key(|located| row_of(located.write));
        let mut changes =
            Self { newest: Vec::with_capacity(writes.len()), by_block: blocks.iter().map(|_| Vec::new()).collect() };
        for row in writes.chunk_by(|a, b| row_of(a.write) == row_of(b.write)) {
            changes.newest.push(row[row.len() - 1].write);
            if row[0].write.table == Table::Catalog {
                changes.add_catalog_row(row, state)?;
            }
        }
        Ok(changes)
    }

    fn add_catalog_row<S: StateRead + ?Sized>(&mut self, row: &[Located<'a>], state: &S) -> Result<(), ReadError> {
        // All commands that write a row share a slot, so they were executed in this order. The first one here read the
        // row after every write of earlier blocks, and before any later write.
        let mut old = match row[0].old {
            Some(OldValue::Known(value)) => value.clone(),
            Some(OldValue::Unknown) | None => state.get(Table::Catalog, &row[0].write.key)?,
        };
        for in_block in row.chunk_by(|a, b| a.block == b.block) {
            let Located { write, block, .. } = in_block[in_block.len() - 1];
            if old != write.value {
                let old = core::mem::replace(&mut old, write.value.clone());
                self.by_block[block].push(Change { key: &write.key, old, new: write.value.as_deref() });
            }
        }
        Ok(())
    }

    /// Whether any of the blocks writes a row.
    pub(super) fn writes(&self, table: Table, key: &[u8]) -> bool {
        self.newest.binary_search_by(|write| row_of(write).cmp(&(table, key))).is_ok()
    }
}

fn row_of(write: &Write) -> (Table, &[u8]) {
    (write.table, &write.key[..])
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use core::ops::ControlFlow;

    use catalog::digest::StateDigest;
    use types::command::{DeleteItem, DeleteObjects, SetVersioning, Versioning};
    use types::state::Visit;
    use types::{Epoch, Op, Timestamp};

    use super::*;
    use crate::seal::fixture::{BUCKET, Node, put};

    struct Unreadable;

    impl StateRead for Unreadable {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, ReadError> {
            Err(ReadError("a point read".to_owned()))
        }

        fn scan(&self, _: Table, _: &[u8], _: &[u8], _: &mut Visit<'_>) -> Result<(), ReadError> {
            Err(ReadError("a scan".to_owned()))
        }
    }

    fn delete(key: &str) -> Op {
        let items = vec![DeleteItem { key: key.to_owned(), ..DeleteItem::default() }];
        Op::DeleteObjects(DeleteObjects { bucket: BUCKET.to_owned(), items })
    }

    /// Executes all operations before any is sealed. Each block has two.
    fn blocks(node: &Node, ops: Vec<Op>) -> Vec<Block> {
        let executed: Vec<_> = (10..).zip(ops).map(|(at, op)| node.execute_op(at, 7, op)).collect();
        assert!(executed.iter().all(|executed| !executed.writes.is_empty()));
        let pairs = executed.chunks(2);
        pairs.map(|pair| Block { epoch: Epoch(1), cut: pair[1].timestamp, executed: pair.to_vec() }).collect()
    }

    #[test]
    fn rows_that_execution_has_read_are_not_read_again() {
        let mut node = Node::with_bucket();
        let stored = node.execute_op(2, 7, put("stored"));
        node.seal(std::slice::from_ref(&stored));
        let blocks = blocks(&node, vec![put("stored"), put("stored"), put("new"), delete("new")]);
        let changes = Changes::of(&blocks, &Unreadable).unwrap();
        let [change] = &changes.by_block[0][..] else { panic!("the first block changes one row") };
        assert_eq!(change.old, stored.writes[0].value);
        assert_eq!(change.new, blocks[0].executed[1].writes[0].value.as_deref());
        assert!(changes.by_block[1].is_empty(), "the new row is gone at the cut");
    }

    #[test]
    fn the_digest_is_that_of_the_stored_rows_however_blocks_are_grouped() {
        let sealed_in_groups_of = |len: usize| {
            let mut node = Node::with_bucket();
            let enable =
                Op::SetVersioning(SetVersioning { bucket: BUCKET.to_owned(), versioning: Versioning::Enabled });
            let mut ops = vec![put("a"), put("b"), put("a"), put("a"), delete("b"), put("c"), put("b"), enable];
            ops.extend([put("a"), delete("c"), put("a"), put("c")]);
            for group in blocks(&node, ops).chunks(len) {
                node.sealer.seal_all(group).unwrap();
                let mut digest = StateDigest::new();
                let mut add = |key: &[u8], value: &[u8]| {
                    digest.add(key, value);
                    ControlFlow::Continue(())
                };
                node.state.scan(Table::Catalog, b"", b"", &mut add).unwrap();
                assert_eq!(node.sealer.digest(), &digest, "groups of {len}");
            }
            assert_eq!(node.sealer.cut(), Timestamp(21));
            node.sealer.head()
        };
        for len in 2..=6 {
            assert_eq!(sealed_in_groups_of(len), sealed_in_groups_of(1), "groups of {len}");
        }
    }
}
