//! The lifecycle of buckets: what its rules say is due goes, and nothing else, whoever asks for it and when.

use catalog::lifecycle::{Place, look};
use catalog::query;
use types::attributes::{BucketChange, ObjectChange};
use types::command::{AbortUpload, DeleteItem, VersionSelector};
use types::lifecycle::{Expiration, Expired, Filter, Lifecycle, LifecycleRule, NoncurrentExpiration};
use types::outcome::DeleteResult;
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::draw::Draw;
use crate::common::ops::*;
use crate::common::{BUCKET, World};

const DAY_NS: u64 = 86_400_000_000_000;
const LATE: Option<Refusal> = Some(Refusal::PreconditionFailed);

fn rule(id: &str) -> LifecycleRule {
    LifecycleRule { id: id.to_owned(), enabled: true, ..LifecycleRule::default() }
}

fn after(days: u32) -> LifecycleRule {
    LifecycleRule { expiration: Some(Expiration::Days(days)), ..rule("current") }
}

fn below(days: u32, keep: Option<u32>) -> LifecycleRule {
    LifecycleRule { noncurrent: Some(NoncurrentExpiration { days, keep }), ..rule("noncurrent") }
}

fn of_prefix(prefix: &str, rule: LifecycleRule) -> LifecycleRule {
    LifecycleRule { filter: Filter { prefix: Some(prefix.to_owned()), ..Filter::default() }, ..rule }
}

fn set(rules: Vec<LifecycleRule>) -> Op {
    configure(BucketChange::Lifecycle(Some(Lifecycle { rules })))
}

fn pass_days(world: &mut World, days: u64) {
    world.now = world.now.plus_ns(days * DAY_NS);
}

fn expire(world: &mut World, key: &str, version: Option<OrderKey>, newer: Vec<OrderKey>) -> DeleteResult {
    let expired = Some(Expired { newer });
    run(world, vec![DeleteItem { expired, ..item(key, version.map(VersionSelector::Id)) }]).remove(0)
}

fn run(world: &mut World, items: Vec<DeleteItem>) -> Vec<DeleteResult> {
    let Outcome::Deleted(results) = world.run(delete_all(BUCKET, items)) else { panic!("not answered") };
    results
}

/// Looks through the bucket, page by page, and removes what is due. Everything that is found is: how many went.
fn sweep(world: &mut World) -> usize {
    let Some(row) = query::lifecycle(&world.state, BUCKET).unwrap() else { return 0 };
    let (mut place, mut gone) = (Some(Place::default()), 0);
    while let Some(at) = place {
        let found = look(&world.state, BUCKET, &row.lifecycle, at, world.now).unwrap();
        gone += found.items.len() + found.uploads.len();
        if !found.items.is_empty() {
            for (item, result) in found.items.iter().zip(run(world, found.items.clone())) {
                assert_eq!(result.refused, None, "{item:?}");
            }
        }
        for (key, upload) in found.uploads {
            let abort = AbortUpload { bucket: BUCKET.to_owned(), key, upload, expired: true };
            assert_eq!(world.run(Op::AbortUpload(abort)), Outcome::Done);
        }
        place = found.next;
    }
    gone
}

fn versions(world: &World) -> Vec<(String, String)> {
    let list = query::ListVersions { bucket: BUCKET, max: 1000, ..Default::default() };
    let page = query::list_versions(&world.state, &list).unwrap();
    let shown = |entry: query::VersionEntry| {
        let version = Some(entry.row.selector());
        let text = world.read_version(&entry.key, version).unwrap_or_else(|| "marker".to_owned());
        (entry.key, text)
    };
    page.versions.into_iter().map(shown).collect()
}

fn shown(world: &World) -> Vec<String> {
    versions(world).into_iter().map(|(key, text)| format!("{key}={text}")).collect()
}

#[test]
fn an_object_goes_at_the_midnight_after_its_days() {
    let mut world = World::new();
    world.run(set(vec![of_prefix("old/", after(2))]));
    world.written(put("old/a", "1"));
    world.written(put("new/a", "1"));
    pass_days(&mut world, 2);
    assert_eq!(expire(&mut world, "old/a", None, vec![]).refused, LATE, "two days are over, the third has not begun");
    assert_eq!(sweep(&mut world), 0);
    pass_days(&mut world, 1);
    assert_eq!(expire(&mut world, "new/a", None, vec![]).refused, LATE, "no rule speaks of it");
    assert_eq!(sweep(&mut world), 1);
    assert_eq!(shown(&world), ["new/a=1"]);
    let told = &world.last.as_ref().unwrap().facts[0].detail;
    assert_eq!(told.condition.as_deref(), Some("due by the lifecycle, rule \"current\""));
}

#[test]
fn what_was_written_tagged_or_allowed_meanwhile_stays() {
    let mut world = World::new();
    let temporary = tags(&[("keep", "no")]);
    let filter = Filter { tags: temporary.clone(), ..Filter::default() };
    let rules = set(vec![LifecycleRule { filter, ..after(1) }]);
    world.run(rules);
    let tag = |key: &str, tags| change(key, None, ObjectChange::Tags(tags));
    for key in ["anew", "tagged", "ruled"] {
        world.written(put(key, "1"));
        world.run(tag(key, temporary.clone()));
    }
    pass_days(&mut world, 3);
    let row = query::lifecycle(&world.state, BUCKET).unwrap().unwrap();
    let found = look(&world.state, BUCKET, &row.lifecycle, Place::default(), world.now).unwrap();
    assert_eq!(found.items.len(), 3);
    world.written(put("anew", "2"));
    world.run(tag("anew", temporary));
    world.run(tag("tagged", vec![]));
    let refused: Vec<_> = run(&mut world, found.items[..2].to_vec()).into_iter().map(|one| one.refused).collect();
    assert_eq!(refused, [LATE, None], "ruled is found second, by its key");
    world.written(put("ruled", "2"));
    for change in [BucketChange::Lifecycle(None), BucketChange::Lifecycle(Some(Lifecycle { rules: vec![after(9)] }))] {
        world.run(configure(change));
        assert!(run(&mut world, found.items.clone()).into_iter().all(|result| result.refused == LATE));
    }
    assert_eq!(shown(&world), ["anew=2", "ruled=2", "tagged=1"]);
}

#[test]
fn versions_go_by_the_time_they_were_replaced_and_the_newest_can_be_kept() {
    let mut world = World::versioned();
    world.run(set(vec![below(2, Some(1))]));
    let written: Vec<OrderKey> = ["1", "2", "3", "4"].map(|text| world.written(put("key", text)).order).to_vec();
    pass_days(&mut world, 3);
    // What is current, or among the newest below it, stays whatever is said of it.
    assert_eq!(expire(&mut world, "key", Some(written[3]), vec![]).refused, LATE);
    assert_eq!(expire(&mut world, "key", Some(written[2]), vec![written[3]]).refused, LATE);
    assert_eq!(
        expire(&mut world, "key", Some(written[1]), vec![written[3]]).refused,
        LATE,
        "that is no noncurrent one"
    );
    assert_eq!(expire(&mut world, "key", Some(written[1]), vec![written[3], written[0]]).refused, LATE);
    assert_eq!(expire(&mut world, "key", Some(written[1]), vec![written[2], written[3]]).refused, LATE);
    assert_eq!(sweep(&mut world), 2);
    assert_eq!(shown(&world), ["key=4", "key=3"]);
    assert_eq!(sweep(&mut world), 0);
    world.written(put("key", "5"));
    assert_eq!(sweep(&mut world), 1, "4 is kept in the place of 3, which was replaced long ago");
    assert_eq!(shown(&world), ["key=5", "key=4"]);
}

#[test]
fn a_version_that_has_come_up_again_is_not_removed_for_good() {
    let mut world = World::versioned();
    world.run(set(vec![below(1, None)]));
    let old = world.written(put("key", "old")).order;
    let new = world.written(put("key", "new")).order;
    pass_days(&mut world, 3);
    assert_eq!(world.delete("key", Some(VersionSelector::Id(new))).removed, Some(new));
    assert_eq!(expire(&mut world, "key", Some(old), vec![new]).refused, LATE);
    world.written(put("key", "newest"));
    assert_eq!(expire(&mut world, "key", Some(old), vec![new]).refused, LATE, "what replaced it then is gone");
    assert_eq!(sweep(&mut world), 0, "it was replaced today");
}

#[test]
fn markers_are_laid_once_and_go_when_nothing_is_below_them() {
    let mut world = World::versioned();
    world.run(set(vec![after(1), below(1, None)]));
    world.written(put("key", "x"));
    pass_days(&mut world, 2);
    assert_eq!(sweep(&mut world), 1);
    assert_eq!(shown(&world), ["key=marker", "key=x"]);
    pass_days(&mut world, 1);
    assert_eq!(expire(&mut world, "key", None, vec![]).refused, LATE, "no marker over a marker");
    pass_days(&mut world, 1);
    assert_eq!(sweep(&mut world), 1);
    assert_eq!((sweep(&mut world), shown(&world).len()), (1, 0), "the marker, as old as an object would have to be");

    world.run(set(vec![LifecycleRule { expiration: Some(Expiration::LoneMarkers), ..rule("markers") }]));
    let marker = world.delete("key", None).order;
    world.written(put("other", "x"));
    world.delete("other", None);
    let lone = world.delete("lone", None).order;
    world.written(put("lone", "over it"));
    assert_eq!(expire(&mut world, "lone", Some(lone), vec![]).refused, LATE, "it is not alone any more");
    assert_eq!(sweep(&mut world), 1);
    assert_eq!(shown(&world), ["lone=over it", "lone=marker", "other=marker", "other=x"]);
    assert_eq!(expire(&mut world, "key", Some(marker), vec![]).refused, LATE, "who comes second finds nothing");
}

#[test]
fn what_is_locked_stays() {
    let mut world = World::empty();
    world.run(create_locked_bucket(BUCKET));
    world.run(set(vec![after(1), below(1, None)]));
    let held = world.written(put("key", "held")).order;
    world.run(hold("key", None, true));
    let next = world.written(put("key", "next")).order;
    pass_days(&mut world, 3);
    assert_eq!(expire(&mut world, "key", Some(held), vec![next]).refused, Some(Refusal::Locked));
    assert_eq!(sweep(&mut world), 1, "a marker is laid over them");
    pass_days(&mut world, 3);
    assert_eq!((sweep(&mut world), sweep(&mut world)), (1, 0));
    assert_eq!(shown(&world), ["key=marker", "key=held"]);
    world.run(hold("key", Some(VersionSelector::Id(held)), false));
    assert_eq!((sweep(&mut world), sweep(&mut world)), (1, 1));
}

#[test]
fn uploads_are_dropped_and_completed_ones_are_objects() {
    let mut world = World::new();
    world.run(set(vec![of_prefix("up/", LifecycleRule { abort_days: Some(1), ..rule("uploads") })]));
    let upload = world.upload("up/a");
    world.run(Op::UploadPart(small_part("up/a", upload, 1, "part")));
    let other = world.upload("other");
    let drop = |key: &str, upload| {
        Op::AbortUpload(AbortUpload { bucket: BUCKET.to_owned(), key: key.to_owned(), upload, expired: true })
    };
    assert_eq!(world.refused(drop("up/a", upload)), Refusal::PreconditionFailed);
    pass_days(&mut world, 2);
    assert_eq!(world.refused(drop("other", other)), Refusal::PreconditionFailed);
    assert_eq!(sweep(&mut world), 1);
    assert_eq!(world.refused(drop("up/a", upload)), Refusal::NoSuchUpload);
    assert_eq!(query::upload(&world.state, BUCKET, "up/a", upload).unwrap(), None);
    assert!(query::upload(&world.state, BUCKET, "other", other).unwrap().is_some());
}

#[test]
fn rules_that_make_no_sense_are_refused_whoever_sends_them() {
    let mut world = World::new();
    let long = "x".repeat(256);
    let size = |longer_than, shorter_than| Filter { longer_than, shorter_than, ..Filter::default() };
    for rules in [
        vec![],
        vec![rule("does nothing")],
        vec![after(0)],
        vec![after(1), after(2)],
        vec![LifecycleRule { id: long, ..after(1) }],
        vec![LifecycleRule { id: String::new(), ..after(1) }],
        vec![LifecycleRule { expiration: Some(Expiration::Date(1)), ..rule("no midnight") }],
        vec![below(0, None)],
        vec![below(1, Some(0))],
        vec![below(1, Some(101))],
        vec![LifecycleRule { filter: size(Some(5), Some(5)), ..after(1) }],
        vec![LifecycleRule { abort_days: Some(1), filter: size(Some(5), None), ..rule("uploads have no size") }],
    ] {
        let refused = world.refused(set(rules.clone()));
        assert!(matches!(refused, Refusal::Invalid(_)), "{rules:?}: {refused:?}");
    }
    let expired = Some(Expired::default());
    let item = DeleteItem { expired, bypass: true, ..item("key", None) };
    assert!(matches!(run(&mut world, vec![item])[0].refused, Some(Refusal::Invalid(_))));
    world.run(set(vec![after(1)]));
    world.run(delete_bucket(BUCKET));
    world.run(create_bucket(BUCKET));
    assert_eq!(query::lifecycle(&world.state, BUCKET).unwrap(), None, "a new bucket has no rules");
}

/// [`sweep`] sees to it that what is found due is removed: here after histories that nobody thought of.
#[test]
fn what_is_found_is_due_and_in_the_end_nothing_is_left_to_find() {
    let mut gone = 0;
    for seed in 0..200 {
        let mut draw = Draw::from_seed(seed);
        let mut world = if draw.one_in(3) { World::new() } else { World::versioned() };
        let keep = [None, Some(1), Some(3)][usize::try_from(draw.below(3)).unwrap()];
        let mut rules = vec![of_prefix("a", after(2)), below(1, keep)];
        rules.push(LifecycleRule { expiration: Some(Expiration::LoneMarkers), abort_days: Some(2), ..rule("rest") });
        world.run(set(rules));
        for _ in 0..30 {
            let key = ["a", "ab", "b"][usize::try_from(draw.below(3)).unwrap()];
            match draw.below(10) {
                0..6 => drop(world.written(put(key, "x"))),
                6..8 => drop(world.delete(key, None)),
                8 => drop(world.upload(key)),
                _ => {
                    let versioning = if draw.one_in(2) { suspend(BUCKET) } else { enable(BUCKET) };
                    world.run(versioning);
                }
            }
            let days = draw.below(2);
            pass_days(&mut world, days);
            gone += if draw.one_in(4) { sweep(&mut world) } else { 0 };
        }
        let rounds = (0..10).take_while(|_| sweep(&mut world) > 0).count();
        assert!(rounds < 10, "seed {seed}: it does not end");
    }
    assert!(gone > 1000, "{gone}");
}

#[test]
fn a_round_visits_only_the_prefixes_of_its_rules_and_each_key_once() {
    let mut world = World::versioned();
    for (prefix, count) in [("a/", 3), ("b/", 1200), ("kept/", 500), ("z/", 7)] {
        for number in 0..count {
            world.written(put(&format!("{prefix}{number}"), "1"));
        }
    }
    let named = |prefix: &str| of_prefix(prefix, LifecycleRule { id: prefix.to_owned(), ..after(1) });
    let disabled = LifecycleRule { enabled: false, ..named("kept/") };
    world.run(set(vec![named("z/"), named("b/1"), named("b/"), disabled, named("none/"), named("a/")]));
    pass_days(&mut world, 3);
    let row = query::lifecycle(&world.state, BUCKET).unwrap().unwrap();
    let (mut place, mut visits, mut due) = (Some(Place::default()), Vec::new(), Vec::new());
    while let Some(at) = place {
        let found = look(&world.state, BUCKET, &row.lifecycle, at, world.now).unwrap();
        visits.push(found.visited);
        due.extend(found.items.into_iter().map(|item| item.key));
        place = found.next;
    }
    // The empty prefix counts as one visit, and the last page is that of the uploads.
    assert_eq!(visits, [1000, 211, 0]);
    assert!(due.len() == 1210 && due.is_sorted_by(|one, next| one < next), "{}", due.len());
}
