//! What a restore plans for a key, by what the target already has.

use std::mem::discriminant;

use catalog::rows::BodyAt;
use types::attributes::Attributes;
use types::object::Metadata;
use types::{OrderKey, Timestamp};

use super::*;

const SOURCE: &str = "backup:this";

fn order(ms: u64) -> OrderKey {
    let zero = OrderKey::from_hex(&"0".repeat(56)).expect("56 digits are an order key");
    OrderKey { timestamp: Timestamp(ms * 1_000_000), ..zero }
}

/// One row for each letter: `-` is a delete marker, and any other letter stands for the bytes.
fn rows(letters: &str) -> Vec<ObjectRow> {
    let row = |(letter, ms): (u8, u64)| ObjectRow {
        order: order(ms),
        null: false,
        marker: letter == b'-',
        len: 0,
        digest: [0; 32],
        md5: [letter; 16],
        parts: 0,
        checksum: None,
        metadata: Metadata::default(),
        body: BodyAt::Nothing,
        null_below: None,
        attributes: Attributes::default(),
        encrypted: false,
        sealed_key: None,
        restored: None,
    };
    letters.bytes().zip(1..).map(row).collect()
}

/// Words are oldest first. `oN` is the original of row N, `cN` this restore's copy, `eN` that of an earlier backup, `aN` a second
/// copy and `sN` a stand-in. `+X` is a local write of the letter X. `!N` is a tombstone up to row N, and `?N` a revived one.
fn state(rows: &[ObjectRow], words: &str) -> RevivableKey {
    let mut state = RevivableKey::default();
    for (word, ms) in words.split_whitespace().zip(100..) {
        let (kind, rest) = word.split_at(1);
        let row =
            if kind == "+" { self::rows(rest).remove(0) } else { rows[rest.parse::<usize>().unwrap_or(0)].clone() };
        let (order, modified_ms) = if kind == "+" { (order(ms), ms) } else { (row.order, row.modified_ms()) };
        let (order, marker) = (order.to_hex(), row.marker);
        let local = Version { order, marker, modified_ms, etag: row.etag(), ..Version::default() };
        let copy = |name, source: &str| Version {
            order: self::order(ms).to_hex(),
            source_version_id: name,
            source: Some(source.to_owned()),
            ..local.clone()
        };
        let version = match kind {
            "c" => copy(copy_name(&row, Held::Nothing, false), SOURCE),
            "e" => copy(copy_name(&row, Held::Nothing, false), "backup:earlier"),
            "a" => copy(copy_name(&row, Held::Version(&local), false), SOURCE),
            "s" => Version { marker: true, ..copy(Some(stand_in_name(&row)), SOURCE) },
            "!" | "?" => {
                (state.state.removed_until_ms, state.revived) = (Some(modified_ms), kind == "?");
                continue;
            }
            _ => local,
        };
        state.versions.insert(0, version);
    }
    state
}

fn action(backup: &str, target: &str, revive: Revive) -> Action {
    let rows = rows(backup);
    Plan::of(&rows, &state(&rows, target), SOURCE, revive).action
}

const EXISTS: Action = Action::Leave(Reason::Exists);
const UNFINISHED: Action = Action::Leave(Reason::Unfinished);

#[test]
fn every_run_continues_its_own_writes_and_covers_no_other_object() {
    for revive in [Revive::Nothing, Revive::EmptyKeys, Revive::DeletedKeys] {
        for (backup, target, expected) in [
            ("xy", "", Action::Write(0)),
            ("xy", "c0", Action::Write(1)),
            ("xxx", "c0 c1", Action::Write(2)),
            ("x-y", "c0 c1", Action::Write(1)),
            ("xy", "c0 s1", Action::Write(1)),
            ("xy", "c0 c1", Action::Done),
            ("xy", "o0 o1", Action::Done),
            ("xy", "o0 o1 +- a1", Action::Done),
            ("x-", "o0 +-", Action::Done),
            ("xy", "+z +y", Action::Done),
            ("xy", "c0 +z", EXISTS),
            ("-", "+z", EXISTS),
            // A client has removed the newer version.
            ("xy", "o0", EXISTS),
            ("xy", "c0 !1", EXISTS),
            // The removal was that of an older version, or came before the restore.
            ("xyz", "c1 !0", Action::Write(2)),
            ("xy", "c0 ?1", Action::Write(1)),
            ("xy", "e0", UNFINISHED),
            // Release 0.5.0 wrote these.
            ("xy", "+x", UNFINISHED),
            ("x-y", "+x +- +y", Action::Done),
        ] {
            assert_eq!(action(backup, target, revive), expected, "{backup} over {target} with {revive:?}");
        }
    }
}

#[test]
fn only_a_merge_writes_above_a_delete_marker_of_a_client() {
    for (backup, target, from) in [
        ("xy", "o0 o1 +-", 1),
        ("xy", "c0 c1 +-", 1),
        ("xy", "o0 o1 +- a1 +-", 1),
        ("xy", "o0 o1 +z +-", 1),
        ("xyz", "o0 +-", 1),
        ("xy", "+-", 0),
        ("x-y", "o0 o1", 1),
        ("x-y", "c0 c1 !2", 1),
    ] {
        assert_eq!(action(backup, target, Revive::DeletedKeys), Action::Write(from), "{backup} over {target}");
        assert_eq!(action(backup, target, Revive::EmptyKeys), EXISTS, "{backup} over {target}");
    }
}

#[test]
fn a_continued_restore_leaves_a_key_that_a_client_has_emptied() {
    assert_eq!(action("xy", "!1", Revive::Nothing), EXISTS);
    assert_eq!(action("xy", "!1", Revive::EmptyKeys), Action::Write(0));
}

fn listed_action(backup: &str, target: &str, revive: Revive) -> Action {
    let rows = rows(backup);
    let mut state = state(&rows, target);
    for version in &mut state.versions {
        version.version_id.clone_from(&version.order);
    }
    Plan::of_listing(&rows, &state, revive).action
}

#[test]
fn a_listing_never_allows_a_write_over_an_object() {
    for revive in [Revive::Nothing, Revive::EmptyKeys, Revive::DeletedKeys] {
        for (backup, target, expected) in [
            ("xy", "", Action::Write(0)),
            ("xy", "o0 o1", Action::Done),
            ("-x--y", "+x +- +y", Action::Done),
            ("x--", "+x +-", Action::Done),
            ("xy", "o0 o1 +- +y", Action::Done),
            ("xy", "o0", EXISTS),
            ("xy", "+x +z", EXISTS),
            ("xy", "+x +y +x", EXISTS),
            ("-", "+z", EXISTS),
            ("xy", "+x", UNFINISHED),
            ("xyx", "+x", UNFINISHED),
            ("x-", "+x", UNFINISHED),
        ] {
            assert_eq!(listed_action(backup, target, revive), expected, "{backup} over {target} with {revive:?}");
        }
    }
}

#[test]
fn no_run_takes_the_last_plain_write_of_an_interrupted_one_for_a_clients_object() {
    for (backup, target) in [
        // Plain writes leave out markers that hide nothing.
        ("-xy", "+x"),
        ("x--yz", "+x +- +y"),
        ("-x-", "+x"),
        // A merge has begun above a client's marker.
        ("xy", "+z +- +x"),
        ("xyz", "o0 +- +y"),
        ("xyz", "c0 +- +y !2"),
        ("x-y", "o1 +x"),
    ] {
        let (rows, merge) = (rows(backup), Revive::DeletedKeys);
        assert_eq!(action(backup, target, merge), UNFINISHED, "{backup} over {target}");
        assert_eq!(listed_action(backup, target, merge), UNFINISHED, "{backup} over {target}");

        let deleted = state(&rows, &format!("{target} +-"));
        let next = if backup.ends_with('-') { Action::Done } else { Action::Write(0) };
        let planned = Plan::of(&rows, &deleted, SOURCE, merge).action;
        assert_eq!(discriminant(&planned), discriminant(&next), "{backup} over {target} and a marker");
    }
    assert_eq!(action("x-y", "+x +-", Revive::Nothing), UNFINISHED);
    assert_eq!(action("x-y", "+x +-", Revive::DeletedKeys), Action::Write(1));
}

#[test]
fn a_listed_null_version_may_be_the_copy_of_an_interrupted_import() {
    let mut rows = rows("xy");
    rows[0].null = true;
    let mut state = state(&rows, "c0");
    NULL.clone_into(&mut state.versions[0].version_id);
    assert_eq!(Plan::of_listing(&rows, &state, Revive::DeletedKeys).action, UNFINISHED);
}

#[test]
fn only_a_merge_writes_above_a_listed_delete_marker() {
    for (backup, target, from, otherwise) in
        [("xy", "o0 o1 +-", 1, EXISTS), ("xyz", "+x +-", 1, EXISTS), ("x-y", "+x +-", 1, UNFINISHED)]
    {
        assert_eq!(listed_action(backup, target, Revive::DeletedKeys), Action::Write(from), "{backup} over {target}");
        assert_eq!(listed_action(backup, target, Revive::Nothing), otherwise, "{backup} over {target}");
    }
}
