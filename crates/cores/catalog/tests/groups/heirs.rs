//! A group that hands over its ledger when it is removed.

use types::archive::{ArchivedTile, Closing, LedgerSegment, inherited_base};
use types::command::Told;
use types::object::{Placement, PlacementId};
use types::storage::ConfigureStorage;

use super::*;

fn lineage(number: u64) -> OrderKey {
    OrderKey { timestamp: Timestamp(number), ..OrderKey::default() }
}

fn inherit(number: u64, size: Option<u64>) -> Op {
    let closing = size.map(|size| Box::new(Closing { size, ..Closing::default() }));
    Op::ConfigureStorage(ConfigureStorage::InheritLedger { group: EU, lineage: lineage(number), closing })
}

/// A segment of lost tiles, which needs no body.
fn extend(first: u64, entries: u64) -> Op {
    let segment = Box::new(LedgerSegment {
        first: inherited_base(EU) + first,
        tiles: (first..entries).step_by(256).map(|_| ArchivedTile { root: [0; 32], len: 0 }).collect(),
        placement: Placement { id: PlacementId(Default::default()), placed_at: Timestamp::ZERO, chunks: Vec::new() },
        first_entry: bytes::Bytes::new(),
        last: Timestamp::ZERO,
        forgotten: OrderKey::default(),
        expiry: None,
        names_len: Some(0),
    });
    Op::ConfigureStorage(ConfigureStorage::InheritSegment { segment, lineage: lineage(1), entries })
}

#[test]
fn a_copy_only_grows_until_its_group_is_restored() {
    let mut cluster = Cluster::new();
    for op in [inherit(1, None), extend(0, 256), extend(256, 300), inherit(1, Some(300)), inherit(1, None)] {
        cluster.done(US, op);
    }
    cluster.invalid(US, extend(256, 290), "adds no entries");
    cluster.invalid(US, extend(512, 600), "does not follow");
    cluster.invalid(US, inherit(1, Some(301)), "lacks entries");
    cluster.done(US, extend(256, 600));
    cluster.done(US, inherit(1, Some(280)));
    let row = query::inherited_ledger(cluster.state(US), EU).unwrap().unwrap();
    assert_eq!((row.entries, row.closing.unwrap().size), (600, 300));
    assert_eq!(query::inherited_gaps(cluster.state(US), EU).unwrap().pop(), Some(0..768));
    assert_eq!(query::segment_of(cluster.state(US), 0).unwrap(), None, "the own ledger has no segment");

    cluster.done(US, inherit(2, None));
    assert_eq!(query::segment_of(cluster.state(US), inherited_base(EU)).unwrap(), None);
    cluster.invalid(US, inherit(1, None), "later restore");
    cluster.invalid(US, extend(0, 256), "no copy");
}

#[test]
fn a_segment_that_was_fetched_before_an_erasure_is_refused() {
    let mut cluster = Cluster::new();
    cluster.done(US, inherit(1, None));
    cluster.done(US, ops::erase(BUCKET, "key", None));
    cluster.invalid(US, extend(0, 256), "an erasure began");
    let erasure = query::erasing(cluster.state(US), 1).unwrap()[0].erasure;
    cluster.done(US, ops::erase(BUCKET, "key", Some(Told { erasure, is_last: true, ..Told::default() })));
    cluster.invalid(US, extend(0, 256), "an erasure began");
}

#[test]
fn the_recorded_heir_takes_the_place_of_its_group_in_erasures() {
    let retire = |group, heir, copied| GroupOp::Retire { group, force: false, heir, copied };
    let mut cluster = Cluster::with_bucket("eu");
    cluster.invalid(ROOT, retire(EU, US, None), "holds buckets");
    cluster.finish(ops::delete_bucket(BUCKET));
    for name in ["both", "eu", "us"] {
        cluster.done(ROOT, GroupOp::RemoveLocation(name.to_owned()));
    }
    cluster.invalid(ROOT, retire(EU, EU, None), "another group");
    cluster.invalid(ROOT, retire(EU, US, Some(vec![EU])), "not recorded");
    cluster.done(ROOT, retire(EU, ROOT, None));
    let lineage = cluster.row(EU).lineage();
    cluster.done(ROOT, GroupOp::Disinherit { group: EU, deleted: None });
    assert!(cluster.row(EU).lineage() > lineage);
    cluster.invalid(ROOT, retire(EU, ROOT, Some(vec![EU])), "cancelled");
    cluster.invalid(ROOT, retire(EU, US, None), "must be its heir");
    cluster.invalid(ROOT, GroupOp::Disinherit { group: EU, deleted: Some(lineage) }, "meanwhile");
    cluster.done(ROOT, GroupOp::Disinherit { group: EU, deleted: cluster.row(EU).abandoned });
    cluster.done(ROOT, retire(EU, US, None));
    cluster.invalid(ROOT, retire(EU, ROOT, None), "must be its heir");
    cluster.done(ROOT, retire(EU, US, Some(vec![EU])));
    assert_eq!(groups::erasure_groups(cluster.state(ROOT), BUCKET).unwrap(), [US]);

    cluster.done(ROOT, retire(US, ROOT, None));
    cluster.invalid(ROOT, retire(US, ROOT, Some(vec![US])), "another ledger");
    cluster.done(ROOT, retire(US, ROOT, Some(vec![EU, US])));
    assert_eq!(groups::map(cluster.state(ROOT), &[]).unwrap().ledger_keeper(EU), Some(ROOT));
}

#[test]
fn only_a_restored_root_doubts_that_a_removed_owner_has_no_heir() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.finish(ops::delete_bucket(BUCKET));
    for name in ["both", "eu"] {
        cluster.done(ROOT, GroupOp::RemoveLocation(name.to_owned()));
    }
    cluster.done(ROOT, GroupOp::Remove { group: EU, force: false });
    assert!(groups::owners_with_unknown_heirs(cluster.state(ROOT), BUCKET).unwrap().is_empty());
    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(100) });
    assert_eq!(groups::owners_with_unknown_heirs(cluster.state(ROOT), BUCKET).unwrap(), [EU]);
}
