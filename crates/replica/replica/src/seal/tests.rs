//! Tests of the sealer.

use core::ops::ControlFlow;

use store::disk::MemDisk;
use types::command::{CreateBucket, DeleteBucket};
use types::state::StateRead as _;
use types::{Epoch, Op};

use super::fixture::Node;
use super::*;

fn head(cut: u64, size: u64, root: u8) -> Head {
    Head { cut: Timestamp(cut), size, root: [root; 32] }
}

/// The vectors of `docs/internals/formats/state.md`.
#[test]
fn head_and_marker_have_the_documented_bytes() {
    let bytes = head(10_000_000, 3, 7).to_bytes();
    assert_eq!(bytes[..16], [0, 0, 0, 0, 0, 0x98, 0x96, 0x80, 0, 0, 0, 0, 0, 0, 0, 3]);
    assert_eq!(bytes[16..], [7; 32]);
    assert_eq!(Head::from_bytes(&bytes), Some(head(10_000_000, 3, 7)));
    assert_eq!(Head::from_bytes(&bytes[1..]), None);

    let marker = SealMarker {
        cut: Timestamp(10_000_000),
        frontier: vec![1, 2],
        digest: vec![3],
        rows_from: 4,
        commands: 5,
        has_usage: None,
        has_needed_keys: None,
    };
    let bytes = marker.to_bytes();
    assert_eq!(bytes, [1, 0x85, 0x1a, 0x00, 0x98, 0x96, 0x80, 0x42, 1, 2, 0x41, 3, 4, 5]);
    assert_eq!(SealMarker::from_bytes(&bytes).unwrap(), marker);
    assert!(SealMarker::from_bytes(&[2]).is_err());
    assert!(SealMarker::from_bytes(&[]).is_err());
}

/// Seals three commands, which make four entries.
fn seal_three(node: &mut Node, first: u64, packs_rows: bool) -> Head {
    node.sealer.set_packs_rows(packs_rows);
    let executed = [0, 1, 2].map(|offset| node.execute(first + offset, 7));
    node.seal(&executed)
}

/// The first index and the number of entries of each ledger row.
fn ledger_rows(node: &Node) -> Vec<(u64, usize)> {
    let mut found = Vec::new();
    let mut note = |key: &[u8], value: &[u8]| {
        found.extend(rows::decode(key, value).map(|(first, items)| (first, items.len())));
        ControlFlow::Continue(())
    };
    node.state.scan(Table::Ledger, b"", b"", &mut note).unwrap();
    found
}

#[test]
fn a_start_fills_the_files_from_rows_of_both_kinds_and_a_checkpoint_removes_them() {
    for kept in 0..=12 {
        let mut before = Node::new();
        seal_three(&mut before, 1, true);
        seal_three(&mut before, 4, false);
        let head = seal_three(&mut before, 7, true);
        assert_eq!(ledger_rows(&before), [(0, 4), (4, 1), (5, 1), (6, 1), (7, 1), (8, 4)]);

        let all = before.sealer.log.clone();
        let row = |index: u64| LogRow {
            entry: all.entries(index..index + 1).unwrap().try_into().unwrap(),
            leaf: all.hashes(0, index..index + 1).unwrap().try_into().unwrap(),
            side: all.side(index).unwrap(),
        };
        let torn = Arc::new(LogFiles::open(Arc::new(MemDisk::new())).unwrap());
        torn.append(0, &(0..kept).map(row).collect::<Vec<_>>()).unwrap();
        let mut after = Node::resume(before.state.clone(), torn.clone());
        assert_eq!(after.sealer.head(), head);
        assert!((0..12).all(|index| torn.side(index).unwrap() == row(index).side), "{kept} entries were kept");

        after.sealer.checkpoint().unwrap();
        seal_three(&mut after, 10, true);
        assert_eq!(ledger_rows(&after), [(12, 4)]);
    }
}

#[test]
fn blocks_that_are_sealed_together_give_the_same_state_and_ledger() {
    let create = |name: &str| Op::CreateBucket(CreateBucket { bucket: name.to_owned(), ..CreateBucket::default() });
    let delete = |name: &str| Op::DeleteBucket(DeleteBucket { bucket: name.to_owned() });
    let sealed_in_groups_of = |len: usize| {
        let mut node = Node::new();
        let genesis = node.execute(1, 7);
        node.seal(&[genesis]);
        let ops = [create("one"), create("two"), delete("one"), create("one"), delete("two"), create("three")];
        let block = |(at, op)| {
            let executed = node.execute_op(at, 7, op);
            assert!(!executed.writes.is_empty(), "{:?}", executed.outcome);
            Block { epoch: Epoch(1), cut: Timestamp(at), executed: vec![executed] }
        };
        let blocks: Vec<Block> = (2..).zip(ops).map(block).collect();
        blocks.chunks(len).for_each(|group| _ = node.sealer.seal_all(group).unwrap());
        assert!(node.sealer.overlay.is_empty());
        let mut catalog = Vec::new();
        let mut note = |key: &[u8], value: &[u8]| {
            catalog.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        node.state.scan(Table::Catalog, b"", b"", &mut note).unwrap();
        (catalog, node.state.applied().unwrap(), node.sealer.log.entries(0..14).unwrap())
    };
    for len in 2..=6 {
        assert_eq!(sealed_in_groups_of(len), sealed_in_groups_of(1), "groups of {len}");
    }
}

#[test]
fn only_tiles_that_one_sealer_has_formed_entirely_have_a_digest() {
    let seal_up_to = |node: &mut Node, size: u64| {
        while node.sealer.log.len() < size {
            let first = node.sealer.cut().0 + 1;
            seal_three(node, first, true);
        }
    };
    let mut before = Node::new();
    seal_up_to(&mut before, 300);
    // As after a state transfer, the files are filled from the rows of the state.
    let mut after = Node::resume(before.state.clone(), Arc::new(LogFiles::open(Arc::new(MemDisk::new())).unwrap()));
    seal_up_to(&mut after, 768);
    assert!(after.sealer.log.sealed_tile(0..256).is_none() && after.sealer.log.sealed_tile(256..512).is_none());

    for (log, range) in [(&before.sealer.log, 0..256), (&after.sealer.log, 512..768)] {
        let sealed = log.sealed_tile(range.clone()).unwrap();
        assert_eq!(sealed.rows, crate::log::Files(log).rows(range).unwrap());
        assert_eq!(sealed.root, ledger::tree::root_of(sealed.rows.iter().map(|row| row.entry)));
    }
}

#[test]
fn changes_are_noted_in_buffers_of_their_own_up_to_a_limit_and_only_while_somebody_copies() {
    let changed_after = |changed_max, is_given_up| {
        let mut node = Node::with_bucket();
        node.sealer.look_to_copy(changed_max);
        node.sealer.forget_changes_if(|| is_given_up);
        node.seal(&[node.execute_op(2, 8, fixture::put("key"))]);
        // The node keeps the written keys alive.
        (node.sealer.look_to_copy(changed_max).changed, node)
    };
    let (changed, _node) = changed_after(100, false);
    assert!(changed.is_some_and(|changed| changed.len() > 1 && changed.iter().all(|(_, key)| key.is_unique())));
    assert!(changed_after(1, false).0.is_none());
    assert!(changed_after(100, true).0.is_none());
}

#[test]
fn one_size_has_one_root_and_one_cut_one_size() {
    assert!(!head(1, 2, 3).contradicts(&head(1, 2, 3)));
    assert!(!head(1, 2, 3).contradicts(&head(2, 4, 5)));
    assert!(head(1, 2, 3).contradicts(&head(1, 2, 4)));
    assert!(head(1, 2, 3).contradicts(&head(1, 3, 3)));
}
