//! Notification targets, their progress, and the history of a bucket's rules.

use catalog::notify::{progress, rules, targets};
use types::attributes::BucketChange;
use types::notify::{Cursor, Notify, Progress, RULE_SETS_MAX, Rule, Target};
use types::{Command, Op, OrderKey, Outcome, Refusal, SlotSet, Timestamp};

use crate::common::{BUCKET, World, bytes, ops};

fn put_target(name: &str, buckets: &[&str], replaces: bool) -> Op {
    let buckets = buckets.iter().map(|bucket| (*bucket).to_owned()).collect();
    let target =
        Target { name: name.to_owned(), address: "http://a".to_owned(), buckets, sealed: bytes("hush"), store: None };
    Op::Notify(Box::new(Notify::PutTarget { target, start: Cursor::default(), replaces }))
}

fn advance(index: u64, timestamp: Timestamp) -> Op {
    let progress = Progress { cursor: Cursor { index, timestamp }, delivered: 2, ..Progress::default() };
    Op::Notify(Box::new(Notify::Advance("hook".to_owned(), progress)))
}

fn set_rule(id: &str) -> Op {
    let events = vec!["s3:ObjectCreated:*".to_owned()];
    let rule = Rule { id: id.to_owned(), target: "hook".to_owned(), events, ..Rule::default() };
    ops::configure(BucketChange::Notifications(vec![rule]))
}

fn done(world: &mut World, op: Op) -> OrderKey {
    assert_eq!(world.run(op), Outcome::Done);
    world.last.as_ref().unwrap().facts[0].order
}

#[test]
fn a_rule_needs_a_target_that_accepts_its_bucket() {
    let mut world = World::new();
    assert!(matches!(world.refused(set_rule("a")), Refusal::Invalid(_)));
    done(&mut world, put_target("hook", &["other"], false));
    let told = world.last.as_ref().unwrap().facts[0].detail.configuration.clone().unwrap();
    assert!(!told.windows(4).any(|window| window == b"hush"), "the ledger has no sealed settings");
    assert_eq!(Command::from_bytes(&told).unwrap().slots(), SlotSet::All);
    for refused in [set_rule("a"), put_target("hook", &[], false), put_target("a:b", &[], false)] {
        assert!(matches!(world.refused(refused), Refusal::Invalid(_)));
    }
    done(&mut world, put_target("hook", &[BUCKET], true));
    done(&mut world, set_rule("a"));
    assert_eq!([set_rule("a"), advance(0, Timestamp(0))].map(|op| catalog::logic_needed(&op)), [6, 6]);
}

#[test]
fn a_cursor_never_moves_back_and_ends_with_its_target() {
    let mut world = World::new();
    done(&mut world, put_target("hook", &[], false));
    for op in [advance(9, Timestamp(9)), advance(5, Timestamp(5)), put_target("hook", &[], true)] {
        done(&mut world, op);
    }
    done(&mut world, advance(9, Timestamp(9)));
    let told = world.last.as_ref().unwrap().facts[0].detail.configuration.clone().unwrap();
    let command = Command::from_bytes(&told).unwrap();
    assert_ne!(command.slots(), SlotSet::All);
    assert!(!catalog::zone::touches(b"photos/", &catalog::zone::summary(&command)));
    let stored = progress(&world.state, "hook").unwrap().unwrap();
    assert_eq!((stored.cursor.index, stored.delivered), (9, 4));
    done(&mut world, Op::Notify(Box::new(Notify::DeleteTarget("hook".to_owned()))));
    done(&mut world, advance(10, Timestamp(10)));
    assert_eq!((targets(&world.state).unwrap(), progress(&world.state, "hook").unwrap()), (vec![], None));
}

#[test]
fn replaced_rules_stay_until_their_target_has_passed_them() {
    let mut world = World::new();
    let before = done(&mut world, put_target("hook", &[], false));
    let first = done(&mut world, set_rule("first"));
    let second = done(&mut world, set_rule("second"));
    let deleted = done(&mut world, ops::delete_bucket(BUCKET));
    let ids = |world: &World| {
        let row = rules(&world.state, BUCKET).unwrap();
        let id_after = |order| row.at(OrderKey { item: 1, ..order }).first().map_or("-", |rule| &rule.id);
        [before, first, second, deleted].map(id_after).join(" ")
    };
    for (timestamp, expected) in [
        (second.timestamp, "- first second -"),
        (second.timestamp.next(), "- - second -"),
        (deleted.timestamp.next(), "- - - -"),
    ] {
        done(&mut world, advance(1, timestamp));
        done(&mut world, Op::Notify(Box::new(Notify::Prune(BUCKET.to_owned()))));
        assert_eq!(ids(&world), expected);
    }
    assert!(rules(&world.state, BUCKET).unwrap().0.is_empty());
}

#[test]
fn the_history_is_limited_but_rules_can_always_be_removed() {
    let mut world = World::new();
    done(&mut world, put_target("hook", &[], false));
    for id in 0..RULE_SETS_MAX {
        done(&mut world, set_rule(&id.to_string()));
    }
    assert!(matches!(world.refused(set_rule("more")), Refusal::Invalid(_)));
    let removed = done(&mut world, ops::configure(BucketChange::Notifications(Vec::new())));
    done(&mut world, advance(1, removed.timestamp.next()));
    done(&mut world, set_rule("more"));
    assert_eq!(rules(&world.state, BUCKET).unwrap().0.len(), 1);
}
