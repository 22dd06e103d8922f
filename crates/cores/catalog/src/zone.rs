//! Zones: which keys a lease or a preference is about. A zone is a literal prefix of `bucket/key`: `photos/` is a bucket,
//! `photos/2026/` a part of it, and the empty zone is everything. No bucket's name holds a `/`, so that a zone with one
//! names its bucket whole. Zones may overlap.
//!
//! From cluster version 7 on, a lease covers a [`set`] of such prefixes, with exceptions. Every function here takes either form.
//!
//! Zones are policy: nothing here takes part in execution.

use types::command::{Command, Op};
use types::journal::RANGE_SET;

/// Encodes a set of key ranges (`docs/internals/formats/consensus.md`). Each prefix comes with whether its keys belong to the set, and
/// the longest prefix of a key decides. The prefixes must be in byte order. `None` if no key belongs to the set.
#[must_use]
pub fn set<'a>(prefixes: impl IntoIterator<Item = (&'a str, bool)>) -> Option<Vec<u8>> {
    let (mut encoded, mut enclosing) = (vec![RANGE_SET], Vec::<(&str, bool)>::new());
    for (prefix, is_included) in prefixes {
        enclosing.retain(|(outer, _)| prefix.starts_with(outer));
        if is_included != enclosing.last().is_some_and(|(_, is_included)| *is_included) {
            encoded.push(u8::from(is_included));
            encoded.extend(u16::try_from(prefix.len()).ok()?.to_be_bytes());
            encoded.extend(prefix.as_bytes());
            enclosing.push((prefix, is_included));
        }
    }
    (encoded.len() > 1).then_some(encoded)
}

/// Whether `bucket/key` lies in `zone`.
#[must_use]
pub fn holds_key(zone: &[u8], bucket: &str, key: &str) -> bool {
    decide(zone, |prefix| is_prefix_of_key(prefix, bucket, key))
}

/// The same for a name of the form `bucket/key`, or any prefix of one.
#[must_use]
pub fn holds_name(zone: &[u8], name: &[u8]) -> bool {
    decide(zone, |prefix| name.starts_with(prefix))
}

/// Whether every key of a bucket that begins with `prefix` lies in `zone`, as a listing needs it.
#[must_use]
pub fn holds_prefix(zone: &[u8], bucket: &str, prefix: &str) -> bool {
    let is_inside = |range: &[u8]| {
        let key = range.strip_prefix(bucket.as_bytes()).and_then(|rest| rest.strip_prefix(b"/"));
        key.is_some_and(|key| key.starts_with(prefix.as_bytes()))
    };
    let has_exception = |set| entries(set).any(|(range, is_included)| !is_included && is_inside(range));
    holds_key(zone, bucket, prefix) && !zone.strip_prefix(&[RANGE_SET]).is_some_and(has_exception)
}

fn decide(zone: &[u8], matches: impl Fn(&[u8]) -> bool) -> bool {
    match zone {
        [RANGE_SET, set @ ..] => {
            entries(set).filter(|(prefix, _)| matches(prefix)).last().is_some_and(|(_, is_included)| is_included)
        }
        prefix => matches(prefix),
    }
}

/// The prefixes of a set. An entry that is cut short ends the set, at the holder and at the grantors alike.
fn entries(mut set: &[u8]) -> impl Iterator<Item = (&[u8], bool)> {
    core::iter::from_fn(move || {
        let ([is_included, len @ ..], rest) = set.split_first_chunk::<3>()?;
        let (prefix, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))?;
        set = rest;
        Some((prefix, *is_included != 0))
    })
}

fn is_prefix_of_key(prefix: &[u8], bucket: &str, key: &str) -> bool {
    let bucket = bucket.as_bytes();
    match prefix.strip_prefix(bucket) {
        Some([]) => true,
        Some([b'/', prefix @ ..]) => key.as_bytes().starts_with(prefix),
        Some(_) => false,
        None => bucket.starts_with(prefix),
    }
}

/// Ends each name in a [`summary`]. UTF-8 has no such byte.
const END: u8 = 0xff;
/// The [`summary`] of a command that is in every zone.
pub const EVERY_ZONE: &[u8] = &[0xfe];

/// The names of the keys that a command reads or writes, for [`touches`]. A command that changes what all keys share is in
/// every zone.
#[must_use]
pub fn summary(command: &Command) -> Vec<u8> {
    let mut names = Vec::new();
    let mut add = |bucket: &str, key: &str| {
        [bucket.as_bytes(), b"/", key.as_bytes(), &[END]].iter().for_each(|part| names.extend_from_slice(part));
    };
    match &command.op {
        Op::Genesis(_)
        | Op::CreateBucket(_)
        | Op::DeleteBucket(_)
        | Op::SetVersioning(_)
        | Op::PutAccessKey(_)
        | Op::DeleteAccessKey(_)
        | Op::ChangeIdentity(_)
        | Op::PutNode(_)
        | Op::Operate(_)
        | Op::AdmitNode(_)
        | Op::ConfigureStorage(_)
        | Op::Group(_)
        | Op::Barrier
        | Op::BeginEpoch(_)
        | Op::PutZone(_)
        | Op::ConfigureBucket(_) => return EVERY_ZONE.to_vec(),
        Op::PutObject(put) => add(&put.bucket, &put.key),
        Op::DeleteObjects(delete) => delete.items.iter().for_each(|item| add(&delete.bucket, &item.key)),
        Op::CopyObject(copy) => {
            add(&copy.bucket, &copy.key);
            add(&copy.source.bucket, &copy.source.key);
        }
        Op::CreateUpload(upload) => add(&upload.bucket, &upload.key),
        Op::Notify(notify) if notify.is_shared() => return EVERY_ZONE.to_vec(),
        Op::Autopilot(_) | Op::Notify(_) => {}
        Op::UploadPart(part) => add(&part.bucket, &part.key),
        Op::CompleteUpload(complete) => add(&complete.bucket, &complete.key),
        Op::AbortUpload(abort) => add(&abort.bucket, &abort.key),
        Op::ChangeObject(change) => add(&change.bucket, &change.key),
        Op::History(history) => match history.keys() {
            Some(keys) => keys.into_iter().for_each(|key| add(&history.bucket, key)),
            None => return EVERY_ZONE.to_vec(),
        },
        Op::Erase(erase) if erase.spans_forks => return EVERY_ZONE.to_vec(),
        Op::Erase(erase) => add(&erase.bucket, &erase.key),
        Op::Batch(batch) => batch.keys().for_each(|(bucket, key)| add(bucket, key)),
        Op::Transact(transact) => transact.keys().for_each(|(bucket, key)| add(bucket, key)),
    }
    names
}

/// Whether the command with this [`summary`] reads or writes a key of `zone`.
#[must_use]
pub fn touches(zone: &[u8], summary: &[u8]) -> bool {
    summary == EVERY_ZONE
        || summary.split_inclusive(|byte| *byte == END).any(|name| holds_name(zone, &name[..name.len() - 1]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::command::{Condition, CopyObject, DeleteBucket, DeleteItem, DeleteObjects, PutObject, Source};

    use super::*;

    fn command(op: Op) -> Vec<u8> {
        summary(&Command {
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
        })
    }

    #[test]
    fn a_zone_is_a_prefix_of_bucket_and_key() {
        for (zone, bucket, key, holds) in [
            ("", "photos", "a", true),
            ("pho", "photos", "a", true),
            ("photos", "photos", "a", true),
            ("photos", "photos2", "a", true),
            ("photos/", "photos", "", true),
            ("photos/", "photos2", "a", false),
            ("photos/2026/", "photos", "2026/may", true),
            ("photos/2026/", "photos", "2025/may", false),
            ("photos/2026/", "photos", "2026", false),
            ("photos/2026/", "photo", "s/2026/", false),
            ("photosx", "photos", "x", false),
        ] {
            assert_eq!(holds_key(zone.as_bytes(), bucket, key), holds, "{bucket}/{key} in {zone}");
        }
        assert!(holds_prefix(b"photos/", "photos", "") && holds_prefix(b"ph", "photos", ""));
        assert!(!holds_prefix(b"photos/2026/", "photos", ""), "a listing shows more than that");
    }

    #[test]
    fn a_command_is_in_the_zones_of_all_its_keys() {
        let source =
            Source { bucket: "a".to_owned(), key: "from".to_owned(), version: None, condition: Condition::default() };
        let copy = command(Op::CopyObject(CopyObject {
            source,
            bucket: "b".to_owned(),
            key: "to".to_owned(),
            metadata: None,
            condition: Condition::default(),
            checksum: None,
            expect: None,
            ..CopyObject::default()
        }));
        assert!(touches(b"a/", &copy) && touches(b"b/t", &copy) && !touches(b"b/f", &copy) && !touches(b"c/", &copy));
        let item = |key: &str| DeleteItem {
            key: key.to_owned(),
            version: None,
            condition: Condition::default(),
            ..DeleteItem::default()
        };
        let delete = DeleteObjects { bucket: "b".to_owned(), items: vec![item("x1"), item("y1")] };
        let delete = command(Op::DeleteObjects(delete));
        assert!(touches(b"b/x", &delete) && touches(b"b/y", &delete) && !touches(b"b/z", &delete));
        let star = command(Op::DeleteBucket(DeleteBucket { bucket: "b".to_owned() }));
        assert!(touches(b"elsewhere/", &star), "what keys share is in every zone");
    }

    #[test]
    fn a_set_keeps_only_the_prefixes_that_change_something() {
        assert_eq!(set([("a/", false), ("a/b/", false)]), None);
        let encoded = set([("a/", true), ("a/b/", true), ("a/b/c/", false), ("b/", false)]).unwrap_or_default();
        assert_eq!(encoded, b"\xff\x01\0\x02a/\0\0\x06a/b/c/");
        assert!(holds_prefix(&encoded, "a", "b/d") && !holds_prefix(&encoded, "a", "b/"));
        assert!(!holds_key(&encoded[..4], "a", "k"), "a damaged set does not panic");
    }

    proptest! {
        #[test]
        fn the_longest_prefix_in_a_set_decides_and_a_listing_needs_all_of_its_keys(
            prefixes in prop::collection::btree_map("(a|a/[ab]{0,3}|b/)?", any::<bool>(), 0..8),
            key in "[ab]{0,4}",
            listed in 0..4_usize,
        ) {
            let zone = set(prefixes.iter().map(|(prefix, is_included)| (prefix.as_str(), *is_included)));
            let name = format!("a/{key}");
            let longest = prefixes.iter().filter(|(prefix, _)| name.starts_with(*prefix)).max_by_key(|it| it.0.len());
            let expected = longest.is_some_and(|(_, is_included)| *is_included);
            let listed = key[..listed.min(key.len())].to_owned();
            let put = command(Op::PutObject(PutObject { bucket: "a".to_owned(), key: key.clone(), ..PutObject::default() }));
            prop_assert_eq!(zone.as_ref().is_some_and(|zone| holds_key(zone, "a", &key)), expected);
            prop_assert_eq!(zone.as_ref().is_some_and(|zone| touches(zone, &put)), expected);
            prop_assert!(expected || !zone.is_some_and(|zone| holds_prefix(&zone, "a", &listed)));
        }

        #[test]
        fn holding_is_the_prefix_of_the_joined_name(
            zone in "[ab/]{0,5}", bucket in "[ab]{1,3}", key in "[ab/]{0,4}",
        ) {
            let name = format!("{bucket}/{key}");
            prop_assert_eq!(holds_key(zone.as_bytes(), &bucket, &key), name.starts_with(&zone));
            let put = command(Op::PutObject(PutObject { bucket, key, ..PutObject::default() }));
            prop_assert_eq!(touches(zone.as_bytes(), &put), name.starts_with(&zone));
        }
    }
}
