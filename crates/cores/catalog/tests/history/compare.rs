//! Reads everything that the catalog shows, and compares it with the model.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use catalog::history::{self, Diff};
use catalog::query::{self, ListObjects, ListVersions, ObjectsPage, SegmentAt, VersionEntry, VersionMarker};
use catalog::rows::ObjectRow;
use catalog::testing::MemoryState;
use types::OrderKey;
use types::attributes::CannedAcl;
use types::history::Point;

use super::KEYS;
use super::model::{Bucket, Bytes, Contents, Object, Segment, Version, private};
use crate::common::draw::Draw;

pub(super) fn bucket(state: &MemoryState, name: &str, model: &Bucket, draw: &mut Draw) {
    let live = model.contents();
    contents(state, (name, None), &live, draw);
    let max = super::pick(draw, &[1, 2, 1000]);
    let settled = all_versions(name, max, |list| query::list_settled_versions(state, list).unwrap());
    if model.base.is_some() {
        // Clients see the same list without repeated IDs, and can read each entry.
        let (mut distinct, mut ids) = (settled.clone(), BTreeSet::new());
        distinct.retain(|entry| ids.insert((entry.key.clone(), entry.row.version_id())));
        assert_eq!(all_versions(name, max, |list| query::list_versions(state, list).unwrap()), distinct);
        for VersionEntry { key, row, is_latest } in distinct {
            let get = |version| query::object(state, name, &key, version).unwrap().unwrap();
            assert_eq!((get(Some(row.selector())).order, get(None) == row), (row.order, is_latest));
        }
    }
    for key in KEYS {
        let version = |VersionEntry { row, .. }| Version {
            object: (!row.marker).then(|| read(state, &row)),
            is_null: row.null,
            is_held: row.attributes.legal_hold == Some(true),
        };
        let found: Vec<Version> = settled.iter().filter(|entry| entry.key == key).cloned().map(version).collect();
        assert_eq!(found, model.versions.get(key).cloned().unwrap_or_default(), "versions of {name}/{key:?}");
    }
    let snapshots = history::snapshots(state, name).unwrap();
    assert_eq!(snapshots.iter().map(|(name, _)| name).collect::<BTreeSet<_>>(), model.snapshots.keys().collect());
    for (snapshot, row) in snapshots {
        let copy = &model.snapshots[&snapshot].contents;
        contents(state, (name, Some(row.position)), &private(copy), draw);
        let differing: Vec<&str> = KEYS.into_iter().filter(|key| copy.get(*key) != live.get(*key)).collect();
        assert_eq!(diff(state, name, row.position), differing, "{name}: {snapshot} against the present");
    }
    let Some(window) = &model.window else { return };
    for (time, copy) in window.copies.iter().filter(|_| draw.one_in(4)).collect::<Vec<_>>() {
        match history::resolve(state, name, &Point::Time(*time)).unwrap() {
            Ok(position) => contents(state, (name, Some(position)), &private(copy), draw),
            Err(refusal) => assert!(*time < window.promised, "{name} at {time}: {refusal:?}"),
        }
    }
}

/// The versions of one key, newest first. A pending version may have the ID of a stored one.
pub(super) fn versions(state: &MemoryState, bucket: &str, key: &str) -> Vec<VersionEntry> {
    let list = ListVersions { bucket, prefix: key, max: 1000, ..ListVersions::default() };
    query::list_settled_versions(state, &list).unwrap().versions.into_iter().filter(|entry| entry.key == key).collect()
}

/// The placed bodies that repair, backup and membership changes would find.
pub(super) fn walked_placements(state: &MemoryState) -> BTreeSet<u8> {
    let mut found = BTreeSet::new();
    query::each_body(state, |_, placement| {
        found.insert(placement.id.0[0]);
        ControlFlow::Continue(())
    })
    .unwrap();
    found
}

fn all_versions(
    bucket: &str,
    max: usize,
    read_page: impl Fn(&ListVersions<'_>) -> query::VersionsPage,
) -> Vec<VersionEntry> {
    let (mut all, mut after) = (Vec::new(), None::<VersionMarker>);
    loop {
        let (key_after, version_after) =
            after.as_ref().map_or((None, None), |after| (Some(&*after.key), after.version));
        let page = read_page(&ListVersions { bucket, key_after, version_after, max, ..ListVersions::default() });
        all.extend(page.versions);
        assert!(all.len() < 1000, "the listing does not end");
        after = page.next;
        if after.is_none() {
            return all;
        }
    }
}

/// Compares point reads, a paged listing and a scan of a bucket, now or at a position.
fn contents(state: &MemoryState, (bucket, at): (&str, Option<OrderKey>), expected: &Contents, draw: &mut Draw) {
    for key in KEYS {
        let row = match at {
            Some(position) => history::object_at(state, bucket, key, position).unwrap(),
            None => query::object(state, bucket, key, None).unwrap().filter(|row| !row.marker),
        };
        assert_eq!(row.map(|row| read(state, &row)).as_ref(), expected.get(key), "{bucket}/{key:?} at {at:?}");
    }
    let (prefix, delimiter) = (super::pick(draw, &["", "", "a", "a\0", "c/"]), super::pick(draw, &["", "/", "\0"]));
    let max = super::pick(draw, &[1, 2, 1000]);
    let (mut objects, mut prefixes, mut after) = (Vec::new(), Vec::new(), None);
    loop {
        let list = ListObjects { bucket, prefix, delimiter, after: after.as_deref(), max };
        let page: ObjectsPage = match at {
            Some(position) => history::list_objects_at(state, &list, position).unwrap(),
            None => query::list_objects(state, &list).unwrap(),
        };
        objects.extend(page.objects.into_iter().map(|(key, row)| (key, read(state, &row))));
        prefixes.extend(page.prefixes);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let (mut plain, mut common) = (Vec::new(), BTreeSet::new());
    for (key, object) in expected.iter().filter(|(key, _)| key.starts_with(prefix)) {
        match key[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty()) {
            Some(at) => drop(common.insert(key[..=prefix.len() + at].to_owned())),
            None => plain.push((key.clone(), object.clone())),
        }
    }
    assert_eq!((objects, prefixes), (plain, Vec::from_iter(common)), "{bucket} at {at:?}: {prefix:?}, {delimiter:?}");
    let Some(position) = at else { return };
    let (after, mut scanned) = (draw.one_in(2).then(|| super::pick(draw, &KEYS)), Vec::new());
    history::each_object_at(state, bucket, position, after, |key, row| {
        scanned.push((key.to_owned(), read(state, &row)));
        ControlFlow::Continue(())
    })
    .unwrap();
    let above = expected.clone().into_iter().filter(|(key, _)| Some(key.as_str()) > after);
    assert_eq!(scanned, Vec::from_iter(above), "scan of {bucket} at {position}");
}

fn diff(state: &MemoryState, bucket: &str, from: OrderKey) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), None);
    loop {
        let asked = Diff { bucket, from: Some(from), after: after.as_deref(), max: 2, ..Diff::default() };
        let page = history::diff(state, &asked).unwrap();
        keys.extend(page.entries.into_iter().map(|entry| entry.key));
        after = page.next;
        if after.is_none() {
            return keys;
        }
    }
}

/// Reads an object whole. A placed body must be safe from garbage collection.
fn read(state: &MemoryState, row: &ObjectRow) -> Object {
    let segment = |segment: query::Segment| Segment {
        key: segment.sealed_key.map(|key| key.0[0]),
        bytes: match segment.at {
            SegmentAt::Inline(place) => {
                Bytes::Inline(String::from_utf8(query::inline_body(state, &place).unwrap().to_vec()).unwrap())
            }
            SegmentAt::Placed(placement) => {
                assert!(query::body_referenced(state, placement.id).unwrap(), "a readable body could be collected");
                Bytes::Placed(placement.id.0[0])
            }
        },
    };
    Object {
        segments: query::layout(state, row, 0..row.len).unwrap().into_iter().map(segment).collect(),
        tags: row.attributes.tags.clone(),
        is_public: row.attributes.acl != CannedAcl::Private,
    }
}
