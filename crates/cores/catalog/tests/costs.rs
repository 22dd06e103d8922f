//! Every command runs on the thread that orders all writes, so its cost must follow its own work, and not the size or the history of its
//! key or bucket. Each case runs at one size and at ten times that size, and may then take about ten times the steps.

use catalog::history::{self, PruneCursor};
use catalog::query;
use types::attributes::{BucketChange, ObjectChange};
use types::command::{DeleteItem, VersionSelector};
use types::history::{Change, Point};
use types::import::{ImportChange, Imported, Origin};
use types::lifecycle::{Expiration, Expired, Lifecycle, LifecycleRule, NoncurrentExpiration};
use types::transaction::{Operation, Transact};
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::metered::Metered;
use crate::common::ops::*;
use crate::common::{BUCKET, World};

/// `case` does work in proportion to its size. It calls [`Metered::take_steps`] to leave out its set-up.
#[track_caller]
fn assert_linear(world: &World, size: usize, case: impl Fn(&mut Metered, usize)) {
    let steps = [size, 10 * size].map(|size| {
        let mut machine = Metered::new(world);
        case(&mut machine, size);
        machine.take_steps()
    });
    assert!(
        steps[0] >= size && steps[1] <= 12 * steps[0],
        "ten times the work took {} steps instead of {}",
        steps[1],
        steps[0]
    );
}

fn written(machine: &mut Metered, key: &str) -> OrderKey {
    let Outcome::Written(written) = machine.run(put(key, "body")) else { panic!("not written") };
    written.order
}

/// Writes versions of `key`, and returns them oldest first.
fn versions(machine: &mut Metered, count: usize) -> Vec<OrderKey> {
    let versions = (0..count).map(|_| written(machine, "key")).collect();
    machine.take_steps();
    versions
}

fn keys(machine: &mut Metered, count: usize) -> Vec<String> {
    let keys: Vec<_> = (0..count).map(|number| format!("key-{number:05}")).collect();
    keys.iter().for_each(|key| _ = written(machine, key));
    machine.take_steps();
    keys
}

fn version(order: OrderKey) -> DeleteItem {
    item("key", Some(VersionSelector::Id(order)))
}

fn snapshot(name: &str) -> Op {
    Change::Create { name: name.to_owned(), retain_until_ms: None }.of(BUCKET)
}

fn named(name: &str) -> Point {
    Point::Snapshot(name.to_owned())
}

fn upload(machine: &mut Metered) -> OrderKey {
    let Outcome::UploadCreated(upload) = machine.run(create_upload("key", None)) else { panic!("no upload") };
    upload
}

#[test]
fn deleting_the_versions_of_a_key_in_any_order() {
    let orders: [fn(&mut Vec<OrderKey>); 3] =
        [|_| {}, |all| all.reverse(), |all| all.sort_by_key(|order| order.id.counter.reverse_bits())];
    for (arrange, in_command) in orders.into_iter().flat_map(|arrange| [(arrange, 1), (arrange, 1000)]) {
        assert_linear(&World::versioned(), 100, |machine, size| {
            let mut all = versions(machine, size);
            arrange(&mut all);
            for some in all.chunks(in_command) {
                machine.run(delete_all(BUCKET, some.iter().copied().map(version).collect()));
            }
            assert_eq!(query::object(&machine.state, BUCKET, "key", None).unwrap(), None);
        });
    }
}

#[test]
fn writing_a_key_and_removing_its_versions_again_and_again() {
    for has_old_version in [false, true] {
        assert_linear(&World::versioned(), 50, |machine, size| {
            versions(machine, usize::from(has_old_version));
            for _ in 0..size {
                let (first, second) = (written(machine, "key"), written(machine, "key"));
                machine.run(delete_all(BUCKET, vec![version(second), version(first)]));
            }
        });
    }
}

#[test]
fn erasing_a_key_with_its_versions_history_and_uploads() {
    let mut world = World::versioned();
    world.run(Change::SetWindow { keep_s: Some(3600), may_shorten: false }.of(BUCKET));
    assert_linear(&world, 90, |machine, size| {
        (0..size).for_each(|_| _ = upload(machine));
        versions(machine, size);
        (0..size).for_each(|_| _ = machine.run(erase(BUCKET, "key", None)));
    });
}

#[test]
fn writing_copying_tagging_and_deleting_a_key_with_many_versions() {
    let (mut windowed, mut suspended, mut snapshotted) = (World::versioned(), World::versioned(), World::versioned());
    windowed.run(Change::SetWindow { keep_s: Some(3600), may_shorten: false }.of(BUCKET));
    suspended.run(suspend(BUCKET));
    snapshotted.run(put("key", "old"));
    snapshotted.run(snapshot("before"));
    for world in [World::new(), World::versioned(), windowed, suspended, snapshotted] {
        assert_linear(&world, 30, |machine, size| {
            for _ in 0..size {
                written(machine, "key");
                machine.run(change("key", None, ObjectChange::Tags(tags(&[("a", "b")]))));
                machine.run(Op::CopyObject(copy_object("key", "copy")));
                let delete = Operation::Delete { bucket: BUCKET.to_owned(), item: item("copy", None) };
                let operations = vec![Operation::Put(put_object(BUCKET, "key", "body")), delete];
                machine.run(Op::Transact(Transact { compares: Vec::new(), operations }));
                machine.run(delete_all(BUCKET, vec![item("key", None)]));
            }
        });
    }
}

#[test]
fn importing_and_removing_versions() {
    assert_linear(&World::versioned(), 50, |machine, size| {
        let import = |import| change("key", None, ObjectChange::Import(Box::new(import)));
        let mut all = Vec::new();
        for number in 0..size {
            let origin = Origin { version: Some(number.to_string()), modified_ms: 1 };
            machine.run(import(ImportChange::Marker(Imported {
                origin,
                follows: all.last().copied(),
                ..Imported::default()
            })));
            all.push(query::object(&machine.state, BUCKET, "key", None).unwrap().unwrap().order);
        }
        all.into_iter().rev().for_each(|order| _ = machine.run(import(ImportChange::Remove(order))));
    });
}

#[test]
fn expiring_versions_and_delete_markers() {
    let (expiration, noncurrent) = (Some(Expiration::Days(1)), Some(NoncurrentExpiration { days: 1, keep: None }));
    let rule =
        LifecycleRule { id: "all".to_owned(), enabled: true, expiration, noncurrent, ..LifecycleRule::default() };
    let mut world = World::versioned();
    world.run(configure(BucketChange::Lifecycle(Some(Lifecycle { rules: vec![rule] }))));
    assert_linear(&world, 50, |machine, size| {
        let all = versions(machine, size);
        let Outcome::Deleted(results) = machine.run(delete(BUCKET, "key", None)) else { panic!("not deleted") };
        let marker = results[0].marker.unwrap();
        machine.now = machine.now.plus_ns(3 * 86_400_000_000_000);
        let expire =
            |order, newer| delete_all(BUCKET, vec![DeleteItem { expired: Some(Expired { newer }), ..version(order) }]);
        for order in all.into_iter().rev() {
            // The marker must stay while it has versions below it.
            machine.try_run(expire(marker, Vec::new()));
            machine.run(expire(order, vec![marker]));
        }
        machine.run(expire(marker, Vec::new()));
    });
}

#[test]
fn uploading_completing_copying_and_deleting_many_parts() {
    assert_linear(&World::new(), 50, |machine, size| {
        for is_completed in [false, true] {
            let upload = upload(machine);
            let parts: Vec<_> =
                (1..).take(size).map(|number| part("key", upload, number, 1, MIB5, machine.now)).collect();
            parts.iter().chain(&parts).for_each(|part| _ = machine.run(Op::UploadPart(part.clone())));
            let complete = Op::CompleteUpload(complete("key", upload, parts.iter().map(listed).collect()));
            machine.run(if is_completed { complete } else { abort("key", upload) });
        }
        (0..size).for_each(|_| _ = machine.run(change("key", None, ObjectChange::Tags(Vec::new()))));
        machine.run(Op::CopyObject(copy_object("key", "copy")));
        machine.run(delete_all(BUCKET, vec![item("key", None), item("copy", None)]));
    });
}

#[test]
fn starting_and_aborting_many_uploads_of_a_key() {
    assert_linear(&World::new(), 50, |machine, size| {
        let uploads: Vec<_> = (0..2 * size).map(|_| upload(machine)).collect();
        uploads[..size].iter().for_each(|upload| _ = machine.run(abort("key", *upload)));
        machine.run(delete_bucket(BUCKET));
    });
}

#[test]
fn trying_to_delete_a_bucket_while_it_is_emptied() {
    assert_linear(&World::new(), 50, |machine, size| {
        for key in keys(machine, size) {
            assert_eq!(machine.try_run(delete_bucket(BUCKET)), Outcome::Refused(Refusal::BucketNotEmpty));
            machine.run(delete(BUCKET, &key, None));
        }
        machine.run(delete_bucket(BUCKET));
    });
}

#[test]
fn creating_filling_and_deleting_a_bucket_again_and_again() {
    assert_linear(&World::empty(), 50, |machine, size| {
        for key in (0..size).map(|number| format!("key-{number:05}")) {
            machine.run(create_bucket(BUCKET));
            written(machine, &key);
            machine.run(delete(BUCKET, &key, None));
            machine.run(delete_bucket(BUCKET));
        }
    });
}

#[test]
fn configuring_and_snapshotting_a_bucket_with_many_keys() {
    assert_linear(&World::new(), 50, |machine, size| {
        for key in keys(machine, size) {
            machine.run(enable(BUCKET));
            machine.run(configure(BucketChange::Lifecycle(None)));
            machine.run(snapshot(&key));
            written(machine, &key);
            machine.run(Change::Delete { name: key }.of(BUCKET));
            // The search for candidates does not run on the loop.
            let prune =
                machine.read(|state| history::prune_candidates(state, &PruneCursor::default())).unwrap().op.unwrap();
            machine.run(prune);
        }
    });
}

#[test]
fn restoring_rolling_back_and_forking_many_keys() {
    assert_linear(&World::versioned(), 50, |machine, size| {
        let keys = keys(machine, size);
        machine.run(snapshot("before"));
        machine.run(Change::Fork { source: BUCKET.to_owned(), at: named("before") }.of("fork"));
        let settle = |key: &String| Change::Settle { source: BUCKET.to_owned(), keys: vec![key.clone()] };
        for key in &keys {
            machine.run(delete(BUCKET, key, None));
            machine.run(Change::Restore { at: named("before"), keys: vec![key.clone()] }.of(BUCKET));
            machine.run(delete(BUCKET, key, None));
            machine.run(settle(key).of("fork"));
        }
        machine.run(Change::Rollback(named("before")).of(BUCKET));
        keys.iter().for_each(|key| _ = machine.run(settle(key).of(BUCKET)));
    });
}
