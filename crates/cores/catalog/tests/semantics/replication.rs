//! The rules for copies in other stores, and the progress of their senders.

use catalog::query;
use catalog::replication::{Pair, progress};
use types::attributes::BucketChange;
use types::notify::{Cursor, Notify, Target};
use types::replication::{Authority, Configuration, Position, Problem, Progress, Replicate, Rule, Step, Store};
use types::{Op, Outcome, Refusal, Timestamp};

use crate::common::{BUCKET, World, bytes, ops};

fn put_target(buckets: &[&str], store: Option<Store>) -> Op {
    let (name, address, buckets) =
        ("copy".to_owned(), "http://a".to_owned(), buckets.iter().map(|it| (*it).to_owned()));
    let target =
        Target { name, address, buckets: buckets.collect(), sealed: bytes("hush"), store: store.map(Box::new) };
    Op::Notify(Box::new(Notify::PutTarget { target, start: Cursor::default(), replaces: true }))
}

fn set_rule(is_enabled: bool) -> Op {
    let rule = Rule { target: "copy".to_owned(), is_enabled, ..Rule::default() };
    ops::configure(BucketChange::Replication(Some(Configuration { role: String::new(), rules: vec![rule] })))
}

fn step(step: Step) -> Op {
    Op::Notify(Box::new(Notify::Replicate(Replicate { bucket: BUCKET.to_owned(), target: "copy".to_owned(), step })))
}

fn pair(world: &World) -> Pair {
    let row = query::bucket(&world.state, BUCKET).unwrap().unwrap();
    Pair::read(&world.state, BUCKET, &row, "copy").unwrap().unwrap()
}

fn stored(world: &World) -> Option<Progress> {
    progress(&world.state, BUCKET, "copy").unwrap()
}

/// A bucket with a rule, whose sender has the token 1, holds the key `secret`, and compares from there.
fn copying() -> World {
    let mut world = World::new();
    for op in [put_target(&[BUCKET], Some(Store::default())), set_rule(true)] {
        assert_eq!(world.run(op), Outcome::Done);
    }
    let (key, authority, since) = ("secret".to_owned(), Authority::Careful, Timestamp(1));
    let problems = vec![Problem { key: key.clone(), reason: String::new(), is_held: true, authority, since }];
    let mut progress = Progress { token: 1, basis: pair(&world).basis, problems, ..Progress::default() };
    progress.compare(authority, since);
    progress.comparison.as_mut().unwrap().position = Some(Position { after: key, ..Position::default() });
    assert_eq!(world.run(step(Step::Record(0, Box::new(progress)))), Outcome::Done);
    world
}

#[test]
fn a_rule_needs_a_store_that_accepts_its_bucket() {
    let mut world = World::new();
    let named = Store { bucket: Some("one".to_owned()), ..Store::default() };
    assert_eq!(world.run(put_target(&["other"], Some(Store::default()))), Outcome::Done);
    let (for_all, shared) = (put_target(&[], Some(Store::default())), put_target(&[BUCKET, "other"], Some(named)));
    for refused in [set_rule(true), for_all, shared, put_target(&[BUCKET], None)] {
        assert!(matches!(world.refused(refused), Refusal::Invalid(_)));
    }
    let new = [set_rule(true), put_target(&[BUCKET], Some(Store::default())), step(Step::Compare(Authority::Careful))];
    assert_eq!(new.map(|op| catalog::logic_needed(&op)), [9; 3]);
}

#[test]
fn only_the_last_sender_records_and_its_progress_ends_with_the_rule() {
    let mut world = copying();
    let told = world.last.as_ref().unwrap().facts[0].detail.configuration.clone().unwrap();
    assert!(!told.windows(6).any(|window| window == b"secret"), "the ledger has no key of a progress");
    assert!(matches!(world.refused(step(Step::Record(0, Box::default()))), Refusal::Invalid(_)));

    assert_eq!(world.run(set_rule(true)), Outcome::Done);
    assert!(pair(&world).is_described_by(&stored(&world).unwrap().basis), "the same rules need no comparison");
    assert_eq!(world.run(step(Step::Compare(Authority::Forced))), Outcome::Done);
    assert_eq!(stored(&world).unwrap().authority(), Authority::Normal);
    assert!(matches!(world.refused(step(Step::Record(1, Box::default()))), Refusal::Invalid(_)));

    assert_eq!(world.run(set_rule(false)), Outcome::Done);
    assert_eq!(stored(&world), None);
    assert!(matches!(world.refused(step(Step::Record(0, Box::default()))), Refusal::Invalid(_)));
}

#[test]
fn an_erasure_removes_its_key_from_the_progress() {
    let mut world = copying();
    let mut erase =
        types::command::Erase { bucket: BUCKET.to_owned(), key: "secret".to_owned(), told: None, spans_forks: false };
    assert_eq!(world.refused(Op::Erase(erase.clone())), Refusal::AccessChanged);
    erase.spans_forks = true;
    assert_eq!(world.run(Op::Erase(erase)), Outcome::Done);
    let after = stored(&world).unwrap();
    assert!(after.token != 1 && !format!("{after:?}").contains("secret"), "{after:?}");
}
