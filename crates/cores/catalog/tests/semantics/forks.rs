//! Forks and rollbacks: retries, limits, paging and the change feed. `tests/history` compares what they contain with a model.

use catalog::query::{self, ListObjects, ListVersions};
use catalog::{history, zone};
use types::attributes::{BucketChange, ObjectChange};
use types::command::VersionSelector;
use types::fact::FactKind;
use types::history::{Change, HistoryRefusal};
use types::limits::INLINE_BODY_LEN_MAX;
use types::state::Table;
use types::storage::{ConfigureStorage, Rule};
use types::{Op, Outcome, Refusal};

use super::snapshots::{cost, create, named, taken};
use crate::common::ops::*;
use crate::common::{BUCKET, World, token};

const FORK: &str = "fork";

fn fork() -> Op {
    Change::Fork { source: BUCKET.to_owned(), at: named("v1") }.of(FORK)
}

fn settle(bucket: &str, keys: &[&str]) -> Op {
    Change::Settle { source: BUCKET.to_owned(), keys: keys.iter().map(|key| (*key).to_owned()).collect() }.of(bucket)
}

#[test]
fn one_unsettled_key_refuses_a_whole_multi_delete_and_its_retry_is_executed() {
    let mut world = World::new();
    world.written(put("a", "one"));
    world.written(put("b", "two"));
    taken(&mut world, create("v1"));
    taken(&mut world, fork());
    world.run(settle(FORK, &["a"]));
    let delete = delete_all(FORK, vec![item("a", None), item("b", None)]);
    assert_eq!(world.call(delete.clone(), token("call", 1)), Outcome::Refused(Refusal::Unsettled));
    assert!(query::object(&world.state, FORK, "a", None).unwrap().is_some());
    assert_eq!(history::settles_for(&world.state, &delete, world.logic).unwrap(), [settle(FORK, &["b"])]);
    world.run(settle(FORK, &["b"]));
    assert!(matches!(world.call(delete, token("call", 1)), Outcome::Deleted(_)));
    assert_eq!(query::object(&world.state, FORK, "b", None).unwrap(), None);
    assert_eq!(world.read("b").unwrap(), "two");
}

#[test]
fn a_fork_inherits_the_placement_rule_and_needs_a_free_name_and_a_snapshot() {
    let mut world = World::new();
    let rule = Some(Rule { data: 2, parity: 1, ..Rule::MEMBERS });
    let set = ConfigureStorage::SetRule { bucket: Some(BUCKET.to_owned()), rule: rule.clone(), force: true };
    assert_eq!(world.run(Op::ConfigureStorage(set)), Outcome::Done);
    assert_eq!(world.refused(fork()), HistoryRefusal::NoSuchSnapshot.into());
    taken(&mut world, create("v1"));
    taken(&mut world, fork());
    assert_eq!(world.refused(fork()), Refusal::BucketAlreadyOwnedByYou);
    assert_eq!(query::rule(&world.state, FORK).unwrap(), rule);
    assert_eq!(history::forks(&world.state, BUCKET).unwrap()[0].0, FORK);
    let base = query::bucket(&world.state, FORK).unwrap().unwrap().base().unwrap().id;
    assert_eq!(world.refused(Change::Finish { base }.of(FORK)), HistoryRefusal::NoSuchBase.into());
}

#[test]
fn settings_and_locks_from_after_the_snapshot_do_not_stop_a_rollback() {
    let mut world = World::new();
    world.written(put("key", "good"));
    taken(&mut world, create("v1"));
    world.run(enable(BUCKET));
    world.run(default_retention(Some(30)));
    let locked = world.written(put("key", "bad")).order;
    world.written(put("extra", "bad"));
    world.run(change("key", None, ObjectChange::LegalHold(true)));
    world.run(configure(BucketChange::Encrypted(true)));
    let undo = taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    assert_eq!(world.refused(Change::Drop.of(BUCKET)), HistoryRefusal::NoSuchBase.into());
    let check = |world: &World| {
        assert_eq!((world.read("key").unwrap().as_str(), world.read("extra")), ("good", None));
        assert_eq!(world.read_version("key", Some(VersionSelector::Id(locked))).unwrap(), "bad");
    };
    check(&world);
    world.run(settle(BUCKET, &["absent", "extra", "key"]));
    let facts = world.last.as_ref().unwrap().facts.iter().map(|fact| (fact.kind, fact.key.as_str()));
    assert_eq!(facts.collect::<Vec<_>>(), [(FactKind::Delete, "extra"), (FactKind::Copy, "key")]);
    assert_eq!(world.run(Change::Finish { base: undo.position }.of(BUCKET)), Outcome::Done);
    check(&world);
}

#[test]
fn settling_stops_at_the_limit_on_copied_bytes() {
    let mut world = World::new();
    let (keys, body): (Vec<String>, _) =
        ((0..70).map(|key| format!("{key:02}")).collect(), "x".repeat(INLINE_BODY_LEN_MAX));
    for key in &keys {
        cost(&mut world, put(key, &body));
    }
    cost(&mut world, create("v1"));
    cost(&mut world, fork());
    let Outcome::Progress(progress) =
        world.run(Change::Settle { source: BUCKET.to_owned(), keys: keys.clone() }.of(FORK))
    else {
        panic!("not settled")
    };
    assert_eq!((progress.handled, progress.written), (64, 64));
    let row = query::bucket(&world.state, FORK).unwrap().unwrap();
    assert_eq!(history::settle_candidates(&world.state, FORK, row.base().unwrap(), None).unwrap().keys, keys[64..]);
}

#[test]
fn a_large_rollback_is_listed_settled_and_pruned_in_pages() {
    let mut world = World::new();
    let keys: Vec<String> = (0..2500).map(|key| format!("{key:04}")).collect();
    for key in &keys {
        cost(&mut world, put(key, "body"));
    }
    cost(&mut world, create("v1"));
    for keys in keys.chunks(1000) {
        cost(&mut world, delete_all(BUCKET, keys.iter().map(|key| item(key, None)).collect()));
    }
    let undo = taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    let list = ListVersions { bucket: BUCKET, key_after: Some("1000"), max: 1000, ..ListVersions::default() };
    let page = query::list_versions(&world.state, &list).unwrap();
    assert!(page.versions.iter().map(|entry| &entry.key).eq(&keys[1001..2001]));
    assert_eq!(page.next.unwrap().key, "2000");
    let base = query::bucket(&world.state, BUCKET).unwrap().unwrap().base().unwrap().clone();
    let (mut after, mut pages) = (None, Vec::new());
    while pages.is_empty() || after.is_some() {
        let page = history::settle_candidates(&world.state, BUCKET, &base, after.as_deref()).unwrap();
        pages.push(page.keys.len());
        cost(&mut world, Change::Settle { source: BUCKET.to_owned(), keys: page.keys }.of(BUCKET));
        after = page.next;
    }
    assert_eq!(pages, [1000, 1000, 500]);
    cost(&mut world, Change::Finish { base: base.id }.of(BUCKET));
    for name in ["v1".to_owned(), undo.name] {
        cost(&mut world, Change::Delete { name }.of(BUCKET));
    }
    let mut cursor = Some(history::PruneCursor::default());
    while let Some(from) = cursor {
        let page = history::prune_candidates(&world.state, &from).unwrap();
        page.op.map(|op| cost(&mut world, op));
        cursor = page.next;
    }
    world.run(Change::Tick.of(BUCKET));
    assert_eq!(world.state.count(Table::Catalog), 1 + keys.len());
    let list = ListObjects { bucket: BUCKET, prefix: "24", max: 1000, ..ListObjects::default() };
    assert_eq!(query::list_objects(&world.state, &list).unwrap().objects.len(), 100);
}

#[test]
fn an_erasure_removes_the_copy_in_a_fork_and_leaves_its_own_object() {
    let mut world = World::new();
    for op in [put("copied", "one"), put("own", "two"), create("v1"), fork(), settle(FORK, &["copied"])] {
        world.run(op);
    }
    world.written(Op::PutObject(put_object(FORK, "own", "three")));
    assert_eq!(world.refused(erase(BUCKET, "copied", None)), Refusal::AccessChanged);
    assert_eq!(world.refused(erase_at(&world.state, FORK, "own")), HistoryRefusal::IsFork.into());
    for (bucket, key, is_left) in [(BUCKET, "copied", false), (BUCKET, "own", true), (FORK, "own", false)] {
        assert_eq!(world.run(erase_at(&world.state, bucket, key)), Outcome::Done);
        assert_eq!(query::object(&world.state, FORK, key, None).unwrap().is_some(), is_left);
    }
    assert_eq!(query::erasing(&world.state, 10).unwrap().len(), 4, "the ledger is searched for both buckets");
    assert!(world.state.rows[&Table::Catalog].keys().all(|place| b"bSq".contains(&place[0])));
    assert_eq!(world.state.count(Table::Bodies), 0);
}

#[test]
fn a_rollback_and_an_erasure_with_forks_reach_every_lease_and_a_settle_those_of_its_keys() {
    let summary = |op| {
        let (principal, judged) = (String::new(), Vec::new());
        zone::summary(&types::Command {
            salt: [0; 32],
            principal,
            request: None,
            op,
            logic: 6,
            judged,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        })
    };
    assert!(zone::touches(b"bucket/any", &summary(Change::Rollback(named("v1")).of(BUCKET))));
    let mut world = World::new();
    taken(&mut world, create("v1"));
    assert!(!zone::touches(b"fork/", &summary(erase_at(&world.state, BUCKET, "a"))));
    taken(&mut world, fork());
    assert!(zone::touches(b"fork/", &summary(erase_at(&world.state, BUCKET, "a"))));
    assert_eq!(catalog::logic_needed(&erase_at(&world.state, BUCKET, "a")), 7);
    assert!(zone::touches(b"fork/a", &summary(settle(FORK, &["a"]))));
    assert!(!zone::touches(b"fork/b", &summary(settle(FORK, &["a"]))));
}

#[test]
fn the_documented_vectors_are_what_the_code_writes() {
    let mut world = World::new();
    for op in [put("k", "one"), create("v1"), fork(), settle(FORK, &["k"]), put("k", "two")] {
        world.run(op);
    }
    let mut later = World { state: world.state.clone(), now: world.now, counter: world.counter, ..World::empty() };
    let window = |keep_s| Change::SetWindow { keep_s, may_shorten: true };
    for change in [window(Some(60)), window(None), Change::Rollback(named("v1"))] {
        later.run(change.of(BUCKET));
    }
    let row =
        |tag: &str| world.state.rows[&Table::Catalog].iter().find(|(key, _)| key.starts_with(tag.as_bytes())).unwrap();
    let vectors = crate::documented::vectors(include_str!("../../../../../docs/internals/formats/history.md"));
    assert_eq!(vectors.len(), 12);
    for (name, documented) in vectors {
        let bytes = match name.split_once(' ').unwrap_or((&name, "")) {
            ("create", _) => minicbor::to_vec(create("v1")).unwrap(),
            ("fork", _) => minicbor::to_vec(fork()).unwrap(),
            ("settle", _) => minicbor::to_vec(settle(FORK, &["k"])).unwrap(),
            ("history", _) => minicbor::to_vec(query::bucket(&world.state, FORK).unwrap().unwrap().history).unwrap(),
            ("later", _) => minicbor::to_vec(query::bucket(&later.state, BUCKET).unwrap().unwrap().history).unwrap(),
            ("erase", _) => minicbor::to_vec(erase_at(&world.state, BUCKET, "k")).unwrap(),
            ("key", tag) => row(tag).0.to_vec(),
            (_, tag) => row(tag).1.to_vec(),
        };
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), documented, "{name}");
    }
}
