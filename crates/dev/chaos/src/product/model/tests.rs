//! Each check accepts a right history, and rejects wrong ones.

use std::collections::{BTreeMap, BTreeSet};

use super::Model;
use super::access::{ANONYMOUS, Route};
use super::backup::check_restored;
use super::bucket::{Bucket, Rule, Versioning};
use super::events::{Event, check_names, check_replay};
use super::object::{Encryption, Listed, Lock, Read, Retention, Version, check_read};
use super::verdict::{Check, Checked, Reported, Verdict};

const KEY: &str = "tmp/key";

/// Size 0 stands for a delete marker.
fn version(size: u64) -> Version {
    Version { id: Some(format!("v{size}")), size: (size > 0).then_some(size), write: size, ..Version::default() }
}

fn versioned(sizes: &[u64]) -> Bucket {
    let mut bucket = Bucket { versioning: Versioning::Enabled, ..Bucket::default() };
    sizes.iter().for_each(|size| bucket.write(KEY, version(*size)));
    bucket
}

/// Oldest first.
fn listing(entries: &[(&str, u64)]) -> Vec<Listed> {
    let listed = |entry: &(&str, u64)| Listed {
        id: entry.0.into(),
        size: version(entry.1).size,
        is_latest: Some(entry) == entries.last(),
    };
    entries.iter().map(listed).collect()
}

fn compare(bucket: &Bucket, entries: &[(&str, u64)]) -> Option<Check> {
    failed(bucket.clone().object(KEY).reconcile(&listing(entries)))
}

fn failed(checked: Checked) -> Option<Check> {
    checked.err().map(|violation| violation.check)
}

/// A bucket `main` with one object and a snapshot, and a fork of that.
fn forked(version: Version) -> (Model, String) {
    let mut model = Model::default();
    let main = model.create("main");
    let key = main.keys[0].clone();
    main.write(&key, version);
    let point = main.point("one");
    main.points.push(point.clone());
    model.fork("main", &point, "fork");
    (model, key)
}

#[test]
fn lost_changed_extra_and_reordered_versions_are_rejected() {
    let bucket = versioned(&[1, 2, 0]);
    assert_eq!(compare(&bucket, &[("v1", 1), ("v2", 2), ("v0", 0)]), None);
    assert_eq!(compare(&bucket, &[("v2", 2), ("v0", 0)]), Some(Check::Durability));
    assert_eq!(compare(&bucket, &[("v1", 1), ("v2", 3), ("v0", 0)]), Some(Check::Durability));
    assert_eq!(compare(&bucket, &[("v2", 2), ("v1", 1), ("v0", 0)]), Some(Check::Durability));
    assert_eq!(compare(&bucket, &[("v1", 1), ("v0", 0), ("v2", 2)]), Some(Check::Durability));
    assert_eq!(compare(&bucket, &[("v1", 1), ("v2", 2), ("twice", 2), ("v0", 0)]), Some(Check::Outcome));
}

#[test]
fn a_violation_is_reported_once() {
    let (mut bucket, listed) = (versioned(&[1, 2]), listing(&[("v3", 3), ("v1", 1)]));
    assert!(bucket.object(KEY).reconcile(&listed).is_err());
    assert_eq!(bucket.object(KEY).reconcile(&listed), Ok(()));
}

#[test]
fn a_read_must_return_its_version() {
    let expected = Version { encryption: Encryption::Kms, ..version(1) };
    let right = Read { size: 1, encryption: Encryption::Kms, ..Read::default() };
    assert_eq!(check_read("GET", Some(&expected), Some(right)), Ok(()));
    let wrong = [
        Read { size: 2, ..right },
        Read { is_damaged: true, ..right },
        Read { is_tagged: true, ..right },
        Read { encryption: Encryption::Off, ..right },
        Read { encryption: Encryption::S3, ..right },
    ];
    for read in wrong.map(Some).into_iter().chain([None]) {
        assert!(check_read("GET", Some(&expected), read).is_err(), "{read:?}");
    }
    assert!(check_read("GET", None, Some(right)).is_err());
}

#[test]
fn a_client_may_replace_the_null_version_but_a_rollback_may_not() {
    let mut bucket = versioned(&[1]);
    let point = bucket.point("one");
    bucket.versioning = Versioning::Suspended;
    bucket.write(KEY, version(2));
    bucket.write(KEY, version(3));
    bucket.restore(&point, "", true, false);
    assert_eq!(compare(&bucket, &[("v1", 1), ("null", 3), ("new", 1)]), None);
    assert_eq!(compare(&bucket, &[("v1", 1), ("null", 1)]), Some(Check::Durability));
    assert!(bucket.object(KEY).check_latest(&listing(&[("v1", 1), ("null", 3)])).is_err());
}

#[test]
fn a_rollback_publishes_only_with_the_settings() {
    for (with_settings, expected) in [(false, Some(Check::Access)), (true, None)] {
        let (mut model, key) = forked(Version { is_public: true, ..version(1) });
        let main = model.bucket("main");
        main.write(&key, version(2));
        main.restore(&main.points[0].clone(), "", true, with_settings);
        let restored = main.versions(&key)[0].clone();
        assert_eq!(
            failed(model.may_read(ANONYMOUS, "main", &key, &restored, Route::Current).check("GET", true, ())),
            expected
        );
    }
}

#[test]
fn a_denial_holds_on_every_route() {
    let (mut model, key) = forked(version(1));
    let verdicts = |model: &Model, actor| {
        [("main", Route::Alias), ("fork", Route::Current)]
            .map(|(name, route)| model.may_read(actor, name, &key, &version(1), route))
    };
    model.bucket("main").settings.policy.is_public = true;
    model.bucket("main").settings.policy.denies_tagged = true;
    model.revoked.insert("writer");
    assert_eq!(verdicts(&model, "reader"), [Verdict::Accept; 2]);
    assert_eq!([verdicts(&model, ANONYMOUS), verdicts(&model, "writer")], [[Verdict::Deny; 2]; 2]);
    model.bucket("main").object(&key).versions[0].is_tagged = true;
    assert_eq!(verdicts(&model, "reader"), [Verdict::Deny; 2]);
}

#[test]
fn an_erased_key_is_in_no_snapshot_or_fork() {
    let (mut model, key) = forked(version(1));
    model.bucket("fork").touch(&key);
    model.erase("main", 0);
    assert!(model.bucket("main").points[0].objects.is_empty());
    for bucket in model.buckets.values_mut() {
        assert!(bucket.erased.contains(&key) && !bucket.keys.contains(&key));
        assert!(bucket.object(&key).reconcile(&listing(&[("null", 1)])).is_err());
    }
}

#[test]
fn expiry_must_remove_what_is_due_and_nothing_locked() {
    let mut bucket = versioned(&[1, 2, 3]);
    bucket.object(KEY).versions[0].lock = Some(Lock { is_held: true, retention: None });
    bucket.object(KEY).versions[1].lock = Some(Lock { is_held: false, retention: Some(Retention::Compliance) });
    assert!(bucket.versions(KEY)[1].may_remove(true).check("delete", true, ()).is_err());
    bucket.settings.rule = Some(Rule { is_for_noncurrent: true, day: 0 });
    bucket.skip_days();
    assert_eq!(compare(&bucket, &[("v1", 1), ("v3", 3)]), None);
    assert!(compare(&bucket, &[("v3", 3)]).is_some());
    assert!(compare(&bucket, &[("v1", 1), ("v2", 2), ("v3", 3)]).is_some());
}

#[test]
fn only_a_sharded_backup_may_mix_states() {
    let (mut before, mut after) = (versioned(&[1]), versioned(&[1, 2]));
    after.write("other", version(3));
    let mut restored = BTreeMap::from([(KEY.to_owned(), listing(&[("a", 1)]))]);
    assert_eq!(check_restored(&[&before, &after], &restored), Ok(()));
    assert_eq!(failed(check_restored(&[&after], &restored)), Some(Check::Backup));
    restored.insert("other".to_owned(), listing(&[("b", 3)]));
    assert!(check_restored(&[&before, &after], &restored).is_err());
    (before.is_sharded, after.is_sharded) = (true, true);
    assert_eq!(check_restored(&[&before, &after], &restored), Ok(()));
    assert!(check_restored(&[&before, &after], &BTreeMap::new()).is_err());
}

#[test]
fn missing_and_misnamed_events_are_rejected() {
    let event = |(sequencer, name, size): (&str, &str, u64)| Event {
        sequencer: sequencer.into(),
        key: KEY.into(),
        name: name.into(),
        version_id: format!("v{size}"),
        size: Some(size),
    };
    let all =
        [("1", "ObjectCreated:Put", 1), ("2", "ObjectCreated:Put", 2), ("3", "ObjectRemoved:Delete", 1)].map(event);
    let (bucket, events) = (versioned(&[2]), BTreeSet::from(all.clone()));
    assert_eq!(check_replay(&bucket, &events).and(check_names(&bucket, &events)), Ok(()));
    for lost in &all[1..] {
        assert_eq!(failed(check_replay(&bucket, &(&events - &[lost.clone()].into()))), Some(Check::Record));
    }
    assert!(check_names(&bucket, &[event(("3", "LifecycleExpiration:Delete", 1))].into()).is_err());
}

#[test]
fn an_import_changes_only_its_own_keys() {
    let mut bucket = Bucket::default();
    let object = bucket.object(KEY);
    assert_eq!(object.import(0, &[1], &listing(&[("null", 1)])), Ok(()));
    assert_eq!(object.clone().import(0, &[1], &[]), Ok(()));
    assert!(object.clone().import(0, &[1], &listing(&[("null", 2)])).is_err());
    assert!(object.import(1, &[], &[]).is_err());
}

#[test]
fn a_report_must_match_the_effect() {
    let accepted = |reported: Reported| [false, true].map(|has_effect| reported.check("fork", has_effect, ()).is_ok());
    assert_eq!(
        [Reported::Done, Reported::Refused, Reported::Unknown].map(accepted),
        [[false, true], [true, false], [true, true]]
    );
}
