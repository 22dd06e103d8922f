//! Erasure: all there is of a key goes, and what stays tells nothing of it.

use core::ops::ControlFlow;

use catalog::query::{self, Erasing};
use catalog::rows::ErasureRow;
use types::command::{Told, VersionSelector};
use types::fact::FactKind;
use types::object::PlacementId;
use types::state::Table;
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{BUCKET, World, token};

fn begin(world: &mut World, key: &str) -> OrderKey {
    assert_eq!(world.run(erase(BUCKET, key, None)), Outcome::Done);
    world.last.as_ref().unwrap().facts[0].order
}

fn told(erasure: OrderKey, entries: &[u64], is_last: bool) -> Option<Told> {
    Some(Told { erasure, entries: entries.to_vec(), is_last, ..Told::default() })
}

fn erasures(world: &World, after: OrderKey) -> Vec<ErasureRow> {
    let mut rows = Vec::new();
    query::erasures(&world.state, after, |row| {
        rows.push(row);
        ControlFlow::Continue(())
    })
    .unwrap();
    rows
}

/// Whether a text stands anywhere in the rows.
fn holds(world: &World, text: &str) -> bool {
    let found = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    world.state.rows.values().flatten().any(|(key, value)| found(key) || found(value))
}

#[test]
fn every_version_and_upload_goes_and_in_the_end_the_name() {
    let mut world = World::versioned();
    world.run(put("other", "kept"));
    world.call(put("secret", "one"), token("call", 1));
    let placed = world.now;
    world.written(put_placed("secret", 7, 300_000, placed));
    world.delete("secret", None);
    let upload = world.upload("secret");
    world.run(Op::UploadPart(part("secret", upload, 1, 8, 300_000, placed)));
    let order = begin(&mut world, "secret");
    // Whoever follows the changes hears of each version: the delete marker, and two that were written.
    let facts = &world.last.as_ref().unwrap().facts;
    let kinds: Vec<_> = facts.iter().map(|fact| (fact.kind, fact.key.as_str())).collect();
    let removed = (FactKind::Delete, "secret");
    assert_eq!(kinds, [(FactKind::Erase, ""), removed, removed, removed]);
    assert!(query::object(&world.state, BUCKET, "secret", None).unwrap().is_none());
    assert!(query::upload(&world.state, BUCKET, "secret", upload).unwrap().is_none());
    assert!(world.state.rows[&Table::Retry].is_empty(), "a kept outcome tells of the object");
    let erasing = Erasing { bucket: BUCKET.to_owned(), key: "secret".to_owned(), erasure: order };
    assert_eq!(query::erasing(&world.state, 10).unwrap(), [erasing]);
    assert!(erasures(&world, OrderKey::default()).is_empty());

    assert_eq!(world.run(erase(BUCKET, "secret", told(order, &[1, 5], false))), Outcome::Done);
    assert!(holds(&world, "secret"));
    assert_eq!(world.run(erase(BUCKET, "secret", told(order, &[6], true))), Outcome::Done);
    let fact = &world.last.as_ref().unwrap().facts[0];
    assert_eq!((fact.kind, fact.bucket.as_str(), fact.key.as_str()), (FactKind::Erase, "", ""));
    let named = [&order.to_bytes()[..], &6_u64.to_be_bytes()].concat();
    assert_eq!(fact.detail.configuration.as_deref(), Some(&named[..]));
    assert!(!holds(&world, "secret"), "a row names the object");
    assert!(query::erasing(&world.state, 10).unwrap().is_empty());
    let rows = erasures(&world, OrderKey::default());
    let entries: Vec<_> = rows.iter().map(|row| row.told.entries.clone()).collect();
    assert_eq!(entries, [vec![1, 5], vec![6]]);
    assert_eq!(rows[0].placements, []);
    assert_eq!(rows[1].placements, [PlacementId([7; 16]), PlacementId([8; 16])]);
    assert_eq!(erasures(&world, rows[0].order), rows[1..]);
    assert_eq!(world.read("other").as_deref(), Some("kept"));
}

#[test]
fn what_is_locked_keeps_all_the_rest() {
    let mut world = World::empty();
    world.run(create_locked_bucket(BUCKET));
    let held = world.written(put("key", "held")).order;
    world.run(hold("key", None, true));
    world.written(put("key", "free"));
    assert_eq!(world.refused(erase(BUCKET, "key", None)), Refusal::Locked);
    assert_eq!(world.read("key").as_deref(), Some("free"));
    world.run(hold("key", Some(VersionSelector::Id(held)), false));
    begin(&mut world, "key");
    assert_eq!(world.read("key"), None);
}

#[test]
fn what_is_not_there_may_have_a_history() {
    let mut world = World::new();
    let order = begin(&mut world, "gone");
    assert_eq!(world.run(erase("no-bucket", "gone", None)), Outcome::Done, "nor need its bucket be there");
    // Of another key, or once too often.
    let told = || told(order, &[], true);
    assert!(matches!(world.refused(erase(BUCKET, "else", told())), Refusal::Invalid(_)));
    assert_eq!(world.run(erase(BUCKET, "gone", told())), Outcome::Done);
    assert!(matches!(world.refused(erase(BUCKET, "gone", told())), Refusal::Invalid(_)));
    assert_eq!(query::erasing(&world.state, 10).unwrap().len(), 1);
}

#[test]
fn a_copy_keeps_the_body_that_it_shares() {
    let mut world = World::new();
    let placed = world.now;
    world.written(put_placed("from", 7, 300_000, placed));
    world.written(Op::CopyObject(copy_object("from", "to")));
    begin(&mut world, "from");
    assert!(query::body_referenced(&world.state, PlacementId([7; 16])).unwrap());
}
