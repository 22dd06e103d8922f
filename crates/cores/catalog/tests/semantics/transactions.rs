//! Transactions: all compares on the state before, then all operations or none.

use types::command::{Condition, CopyObject, DeleteItem, EtagMatch, PutObject, VersionSelector};
use types::fact::{FactKind, FactOutcome};
use types::limits::{TRANSACTION_COMPARES_MAX, TRANSACTION_LEN_MAX, TRANSACTION_OPERATIONS_MAX};
use types::outcome::{Aborted, Changed, Part, Written};
use types::state::Table;
use types::transaction::{Compare, Operation, Transact};
use types::{Op, OrderKey, Outcome, Refusal, Slot, SlotSet};

use crate::common::ops::*;
use crate::common::{BUCKET, World, token};

fn transact(compares: Vec<Compare>, operations: Vec<Operation>) -> Op {
    Op::Transact(Transact { compares, operations })
}

fn compare(key: &str, condition: Condition) -> Compare {
    Compare { bucket: BUCKET.to_owned(), key: key.to_owned(), condition }
}

fn write(key: &str, body: &str) -> Operation {
    Operation::Put(put_object(BUCKET, key, body))
}

fn remove(key: &str) -> Operation {
    Operation::Delete { bucket: BUCKET.to_owned(), item: item(key, None) }
}

fn copied(from: &str, to: &str) -> Operation {
    Operation::Copy(copy_object(from, to))
}

fn version_is(order: OrderKey) -> Condition {
    Condition { if_version: Some(order), ..Condition::default() }
}

/// Executes a transaction that is done.
fn done(world: &mut World, op: Op) -> Vec<Changed> {
    match world.run(op) {
        Outcome::Transacted(changes) => changes,
        other => panic!("not done: {other:?}"),
    }
}

/// Executes one of which nothing is done.
fn aborted(world: &mut World, op: Op) -> (Part, Refusal) {
    let before = world.state.clone();
    let outcome = world.run(op);
    assert!(before == world.state, "what is aborted changes nothing");
    assert_eq!(world.last.as_ref().unwrap().facts.len(), 1, "and is one entry");
    match outcome {
        Outcome::Aborted(Aborted { part, refusal }) => (part, refusal),
        other => panic!("not aborted: {other:?}"),
    }
}

fn written(change: &Changed) -> &Written {
    match change {
        Changed::Written(written) => written,
        Changed::Deleted(result) => panic!("not written: {result:?}"),
    }
}

#[test]
fn several_keys_change_together_and_each_has_an_entry() {
    let mut world = World::new();
    world.written(put("old", "1"));
    let changes = done(&mut world, transact(vec![], vec![write("a", "one"), copied("old", "b"), remove("old")]));
    assert_eq!(
        (world.read("a").unwrap(), world.read("b").unwrap(), world.read("old")),
        ("one".into(), "1".into(), None)
    );
    let facts = &world.last.as_ref().unwrap().facts;
    let told: Vec<_> = facts.iter().map(|fact| (fact.kind, fact.outcome, fact.key.as_str(), fact.order.item)).collect();
    let applied = FactOutcome::Applied;
    let expected =
        [(FactKind::Put, applied, "a", 0), (FactKind::Copy, applied, "b", 1), (FactKind::Delete, applied, "old", 2)];
    assert_eq!(told, expected);
    // What the client is told leads to the entries.
    assert_eq!(written(&changes[0]).order, facts[0].order);
    assert_eq!((written(&changes[1]).order, written(&changes[1]).etag.clone()), (facts[1].order, etag_of("1")));
    assert!(matches!(&changes[2], Changed::Deleted(result) if result.order == facts[2].order));
    assert_eq!(facts[0].detail.etag, Some(etag_of("one")));
}

#[test]
fn one_compare_that_does_not_hold_keeps_everything_as_it_is() {
    let mut world = World::new();
    let order = world.written(put("a", "one")).order;
    let holds = [compare("a", if_exists()), compare("a", version_is(order)), compare("b", if_absent())];
    let cases = [
        (if_absent(), "a", Refusal::PreconditionFailed),
        (if_exists(), "b", Refusal::NoSuchKey),
        (if_match("other"), "a", Refusal::PreconditionFailed),
        (version_is(OrderKey { item: 1, ..order }), "a", Refusal::PreconditionFailed),
        (version_is(order), "b", Refusal::PreconditionFailed),
    ];
    for (condition, key, refusal) in cases {
        let compares = holds.iter().cloned().chain([compare(key, condition.clone())]).collect();
        let op = transact(compares, vec![write("a", "two"), write("b", "two")]);
        assert_eq!(aborted(&mut world, op), (Part::Compare(3), refusal), "{condition:?}");
        let fact = &world.last.as_ref().unwrap().facts[0];
        assert_eq!(
            (fact.kind, fact.outcome, fact.key.as_str()),
            (FactKind::Transact, FactOutcome::PreconditionFailed, key)
        );
        assert!(fact.detail.refusal.as_ref().unwrap().starts_with("compare 3: "), "{:?}", fact.detail);
        assert!(fact.detail.condition.is_some());
    }
    done(&mut world, transact(holds.to_vec(), vec![write("a", "two"), write("b", "two")]));
}

#[test]
fn compares_see_the_state_before_and_operations_what_those_before_them_did() {
    let mut world = World::new();
    // The first operation makes what the second copies, and what the compare wants not to be there.
    let op = transact(vec![compare("a", if_absent())], vec![write("a", "one"), copied("a", "b"), write("a", "two")]);
    done(&mut world, op);
    assert_eq!((world.read("a").unwrap(), world.read("b").unwrap()), ("two".to_owned(), "one".to_owned()));
    let predecessor = world.last.as_ref().unwrap().facts[2].detail.predecessor;
    assert_eq!(predecessor, Some(world.last.as_ref().unwrap().facts[0].order));
}

#[test]
fn an_operation_that_cannot_be_done_undoes_those_before_it() {
    let mut world = World::new();
    let op = transact(vec![compare("a", if_absent())], vec![write("a", "one"), copied("nothing", "b")]);
    assert_eq!(aborted(&mut world, op), (Part::Operation(1), Refusal::NoSuchKey));
    let fact = &world.last.as_ref().unwrap().facts[0];
    assert_eq!((fact.outcome, fact.key.as_str(), &fact.detail.condition), (FactOutcome::Refused, "b", &None));
    let elsewhere = Operation::Put(put_object("nowhere", "a", "one"));
    let op = transact(vec![], vec![write("a", "one"), elsewhere]);
    assert_eq!(aborted(&mut world, op), (Part::Operation(1), Refusal::NoSuchBucket));
    let stale = put_placed("b", 1, 300_000, world.now.minus_ns(2 * 3_600_000_000_000));
    let Op::PutObject(stale) = stale else { unreachable!() };
    let op = transact(vec![], vec![write("a", "one"), Operation::Put(stale)]);
    assert_eq!(aborted(&mut world, op), (Part::Operation(1), Refusal::PlacementTooOld));
}

#[test]
fn buckets_of_every_versioning_change_together() {
    let mut world = World::versioned();
    world.run(create_bucket("plain"));
    let first = world.written(put("a", "one"));
    let in_plain = Operation::Put(put_object("plain", "a", "two"));
    let changes = done(&mut world, transact(vec![], vec![write("a", "two"), in_plain, remove("a"), remove("a")]));
    assert_eq!(written(&changes[0]).version, Some(written(&changes[0]).order));
    assert_eq!(written(&changes[1]).version, None);
    let markers: Vec<_> = changes[2..]
        .iter()
        .map(|change| match change {
            Changed::Deleted(result) => result.marker.unwrap(),
            Changed::Written(_) => panic!("{change:?}"),
        })
        .collect();
    assert!(markers[0] < markers[1], "each has a place of its own");
    assert_eq!(world.read("a"), None);
    // A marker is a version, too.
    let compares = vec![compare("a", version_is(markers[1]))];
    let version = Operation::Delete {
        bucket: BUCKET.to_owned(),
        item: item("a", Some(VersionSelector::Id(first.version.unwrap()))),
    };
    done(&mut world, transact(compares, vec![version]));
    assert_eq!(world.read_version("a", Some(VersionSelector::Id(first.order))), None);
}

#[test]
fn a_retry_gets_the_answer_of_the_first_attempt() {
    let mut world = World::new();
    let op = || transact(vec![compare("b", if_absent())], vec![write("a", "one"), write("b", "one")]);
    let first = world.call(op(), token("call", 1));
    assert!(matches!(first, Outcome::Transacted(_)));
    assert_eq!(world.call(op(), token("call", 1)), first);
    let last = world.last.as_ref().unwrap();
    assert_eq!((last.facts.len(), last.writes.len()), (1, 0));
    assert!(last.original().is_some());
    assert_eq!(world.call(op(), token("call", 2)), Outcome::Refused(Refusal::RequestIdReused));
    // So does one that was aborted by a compare; but not one that is to be tried again.
    let again = world.call(op(), token("other", 1));
    assert_eq!(again, Outcome::Aborted(Aborted { part: Part::Compare(0), refusal: Refusal::PreconditionFailed }));
    world.delete("b", None);
    assert_eq!(world.call(op(), token("other", 1)), again);
    let kept = world.state.count(Table::Retry);
    let nowhere = transact(vec![], vec![write("c", "one"), Operation::Put(put_object("nowhere", "a", "one"))]);
    assert!(matches!(world.call(nowhere, token("third", 1)), Outcome::Aborted(_)));
    assert_eq!(world.state.count(Table::Retry), kept);
}

#[test]
fn what_breaks_a_rule_is_refused_as_a_whole() {
    let mut world = World::new();
    let one = || vec![write("a", "one")];
    let of_len = |len: usize| write("a", &"x".repeat(len));
    let conditional = Operation::Put(PutObject { condition: if_absent(), ..put_object(BUCKET, "a", "one") });
    let item = DeleteItem { condition: if_exists(), ..item("a", None) };
    let conditional_delete = Operation::Delete { bucket: BUCKET.to_owned(), item };
    let mut copy = CopyObject { ..copy_object("a", "b") };
    copy.source.condition = if_match("tag");
    let tags = EtagMatch::OneOf(vec!["x".to_owned(); 65]);
    let too_many_tags = Condition { if_match: Some(tags), ..Condition::default() };
    let full = TRANSACTION_LEN_MAX / (128 * 1024);
    let wrong = [
        transact(vec![], vec![]),
        transact(vec![], (0..=TRANSACTION_OPERATIONS_MAX).map(|_| remove("a")).collect()),
        transact(vec![compare("a", if_absent()); TRANSACTION_COMPARES_MAX + 1], one()),
        transact(vec![compare("", if_absent())], one()),
        transact(vec![compare("a", too_many_tags)], one()),
        transact(vec![], vec![conditional]),
        transact(vec![], vec![conditional_delete]),
        transact(vec![], vec![Operation::Copy(copy)]),
        transact(vec![], vec![write("", "one")]),
        transact(vec![], (0..full).map(|_| of_len(128 * 1024)).chain([of_len(1)]).collect()),
    ];
    for op in wrong {
        let refusal = world.refused(op);
        assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal:?}");
    }
    let no_name = Operation::Put(put_object("a\0b", "a", "one"));
    assert_eq!(world.refused(transact(vec![], vec![write("a", "one"), no_name])), Refusal::NoSuchBucket);
    done(&mut world, transact(vec![], (0..full).map(|_| of_len(128 * 1024)).collect()));
}

#[test]
fn it_touches_the_slots_of_all_that_it_names() {
    let mut copy = copy_object("from", "to");
    copy.source.bucket = "other".to_owned();
    let op = transact(vec![compare("compared", if_absent())], vec![write("a", "one"), Operation::Copy(copy)]);
    let command = types::Command {
        salt: [0; 32],
        principal: String::new(),
        request: None,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    let slots = [(BUCKET, "compared"), (BUCKET, "a"), ("other", "from"), (BUCKET, "to")];
    let slots = SlotSet::of(slots.iter().map(|(bucket, key)| Slot::of(bucket, key)).collect());
    assert_eq!(command.slots(), slots);
    let summary = catalog::zone::summary(&command);
    assert!(catalog::zone::touches(b"other/", &summary) && catalog::zone::touches(b"bucket/comp", &summary));
    assert!(!catalog::zone::touches(b"third", &summary));
}
