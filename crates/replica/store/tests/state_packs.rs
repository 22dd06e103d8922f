//! Pack files beside a real database: the migration of an older state, and states that share their packs.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use store::state::{FjallOptions, FjallState, Progress, State as _, StateBatch};
use types::state::{BodyDigest, StateRead as _, Table, Write};
use walkdir::WalkDir;

const BODY_LEN: usize = 100_000;

fn open(path: &Path) -> FjallState {
    FjallState::open(path, FjallOptions { write_buffer_len: 4 << 20, workers: 2, ..FjallOptions::default() }).unwrap()
}

/// Every tenth is too short for a pack.
fn body(number: u32) -> Bytes {
    let mut bytes = vec![0; if number.is_multiple_of(10) { 500 } else { BODY_LEN }];
    blake3::Hasher::new().update(&number.to_be_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

fn apply(state: &FjallState, numbers: impl Iterator<Item = u32>, is_put: bool) {
    let write = |number: u32| Write {
        table: Table::Bodies,
        key: number.to_be_bytes().to_vec().into(),
        value: is_put.then(|| body(number)),
    };
    for writes in numbers.map(write).collect::<Vec<_>>().chunks(40) {
        state.apply(StateBatch { writes: writes.to_vec(), applied: b"cut".to_vec() }).unwrap();
    }
}

fn assert_has(state: &FjallState, numbers: impl Iterator<Item = u32>) {
    for number in numbers {
        assert!(state.get(Table::Bodies, &number.to_be_bytes()).unwrap() == Some(body(number)), "body {number}");
    }
}

/// The inode and the length of each file in the directories with this name.
fn files(path: &Path, directory: &str) -> Vec<(u64, u64)> {
    let found = WalkDir::new(path).sort_by_file_name().into_iter().flatten();
    let found = found.filter(|entry| entry.path().parent().unwrap().ends_with(directory));
    found.filter_map(|entry| entry.path().symlink_metadata().ok()).map(|file| (file.ino(), file.len())).collect()
}

fn len(path: &Path, directory: &str) -> u64 {
    files(path, directory).iter().map(|(_, len)| len).sum()
}

#[test]
fn an_old_state_migrates_across_restarts_and_frees_its_rows_on_the_way() {
    const COUNT: u32 = 2_500;
    let folder = tempfile::tempdir().unwrap();
    let mut state = open(folder.path());
    apply(&state, 0..COUNT, true);
    assert_eq!((state.migrate(&|| true).unwrap(), len(folder.path(), "packs")), (Progress::Idle, 0));
    state.enable_packs().unwrap();
    let (stored_len, mut steps, mut peak_len) = (u64::from(COUNT / 10 * 9) * BODY_LEN as u64, 0, 0);
    while state.migrate(&|| true).unwrap() == Progress::Worked {
        steps += 1;
        peak_len = peak_len.max(len(folder.path(), "packs") + len(folder.path(), "blobs"));
        if steps == 3 {
            drop(state);
            state = open(folder.path());
        }
    }
    assert!(state.is_migrated() && peak_len < stored_len + (128 << 20), "{peak_len} bytes at the peak");
    assert_eq!((len(folder.path(), "packs"), state.applied().unwrap()), (stored_len, Some(b"cut".to_vec())));
    state.reclaim(true, &|| true).unwrap();
    assert!(len(folder.path(), "blobs") < 20 << 20);
    assert_has(&state, 0..COUNT);
}

#[test]
fn a_copy_and_a_link_share_the_packs_and_change_independently() {
    let folder = tempfile::tempdir().unwrap();
    let paths = ["source", "copy", "link"].map(|name| folder.path().join(name));
    let source = open(&paths[0]);
    source.enable_packs().unwrap();
    apply(&source, 0..100, true);
    let copy = open(&paths[1]);
    copy.copy_bodies_from(&source, &|_| Ok(()), &|| true).unwrap().unwrap();
    source.link_into(&paths[2]).unwrap();
    let (link, shared) = (open(&paths[2]), files(&paths[0], "packs"));

    apply(&source, 100..110, true);
    apply(&source, 0..100, false);
    while source.collect_packs(false).unwrap() == Progress::Worked {}
    assert_eq!(len(&paths[0], "packs"), 9 * BODY_LEN as u64);
    for (state, path) in [(&copy, &paths[1]), (&link, &paths[2])] {
        assert_eq!(files(path, "packs"), shared);
        apply(state, 200..210, true);
        assert_has(state, (0..100).chain(200..210));
    }
    assert_has(&source, 100..110);
}

#[test]
fn a_wipe_destroys_a_deleted_body_in_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path());
    state.enable_packs().unwrap();
    apply(&state, 0..20, true);
    let holds = |piece: &[u8]| {
        let pack = std::fs::read(folder.path().join("packs/0000000000000001.pack")).unwrap();
        pack.windows(piece.len()).any(|window| window == piece)
    };
    let ends = || [holds(&body(7)[..16]), holds(&body(7)[BODY_LEN - 16..])];
    apply(&state, 7..8, false);
    assert_eq!(ends(), [true, true]);
    assert!(state.wipe_packs(Duration::ZERO, &|| true).unwrap());
    assert_eq!(ends(), [false, false]);
    assert_has(&state, (0..7).chain(8..20));
}

#[test]
fn a_pack_is_not_compacted_while_another_state_shares_it() {
    let folder = tempfile::tempdir().unwrap();
    let (path, other) = (folder.path().join("state"), folder.path().join("other"));
    let state = open(&path);
    state.enable_packs().unwrap();
    apply(&state, 1..10, true);
    state.link_into(&other).unwrap();
    apply(&state, 1..5, false);
    assert_eq!((state.collect_packs(true).unwrap(), state.pack_stats().files), (Progress::WaitsForReaders, 1));
    std::fs::remove_dir_all(other).unwrap();
    // A check of all rows does not hold it up.
    let _rows = state.frozen_rows().unwrap();
    assert_eq!(state.collect_packs(true).unwrap(), Progress::Worked);
    assert_eq!(len(&path, "packs"), 5 * BODY_LEN as u64);
}

#[test]
fn sharing_a_damaged_row_leaves_the_new_key_without_a_body() {
    let folder = tempfile::tempdir().unwrap();
    let (from, to) = (Bytes::from(10_u32.to_be_bytes().to_vec()), Bytes::from_static(b"copy"));
    let state = open(folder.path());
    apply(&state, [10, 20].into_iter(), true);
    assert_eq!(state.get(Table::Links, &from).unwrap(), None);
    apply(&state, [20].into_iter(), false);
    state.reclaim(true, &|| true).unwrap();
    drop(state);

    let files = WalkDir::new(folder.path().join("keyspaces")).into_iter().flatten();
    for file in files.filter(|file| file.file_type().is_file()) {
        let mut bytes = std::fs::read(file.path()).unwrap();
        if let Some(at) = bytes.windows(32).position(|window| window == &body(10)[100..132]) {
            bytes[at] ^= 1;
            std::fs::write(file.path(), bytes).unwrap();
        }
    }
    let state = open(folder.path());
    assert!(state.get(Table::Bodies, &from).is_err() && state.take_suspicion());

    let link = state.get(Table::Links, &from).unwrap();
    assert!(link.is_some() && state.take_suspicion());
    let write = |table, value| Write { table, key: to.clone(), value };
    let writes = vec![write(Table::Links, link), write(Table::Bodies, Some(Bytes::new()))];
    state.apply(StateBatch { writes, applied: b"cut".to_vec() }).unwrap();
    assert_eq!(state.get(Table::Bodies, &to).unwrap(), None);
}

#[test]
fn a_copy_rebuilds_a_damaged_index() {
    const COUNT: u32 = 600;
    let folder = tempfile::tempdir().unwrap();
    // Two keys share each body.
    let body = |number: u32| body(10 * (number / 2) + 1).slice(..4100);
    let write = |number: u32, value| Write { table: Table::Bodies, key: number.to_be_bytes().to_vec().into(), value };
    let batch = |writes: Vec<Write>| StateBatch { writes, applied: b"cut".to_vec() };
    let bodies: Vec<Bytes> = (0..COUNT + 2).map(body).collect();
    let source = folder.path().join("source");
    let state = open(&source);
    state.enable_packs().unwrap();
    state.apply(batch((0..).zip(&bodies).map(|(number, body)| write(number, Some(body.clone()))).collect())).unwrap();
    state.apply(batch((COUNT..COUNT + 2).map(|number| write(number, None)).collect())).unwrap();
    state.reclaim(true, &|| true).unwrap();
    drop(state);
    let kept = || (0..COUNT).zip(&bodies);
    let named = |visit: &mut types::state::VisitDigest<'_>| {
        let _ = kept().try_for_each(|(number, body)| visit(&number.to_be_bytes(), BodyDigest::of(body)));
        Ok(())
    };

    let tables =
        WalkDir::new(&source).into_iter().flatten().filter(|file| file.path().parent().unwrap().ends_with("tables"));
    let index = tables.max_by_key(|file| file.metadata().unwrap().len()).unwrap().into_path();
    let intact = std::fs::read(&index).unwrap();
    assert!(intact.len() > 40_000);
    // The filter follows the rows. Damage to the last bytes, which locate all others, keeps the database from opening.
    for at in (100..intact.len() - 3000).step_by(2000) {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        std::fs::write(&index, damaged).unwrap();
        let (state, copy) = (open(&source), open(&folder.path().join(at.to_string())));
        assert!(state.has_damaged_index(), "byte {at}");
        assert_eq!(copy.copy_bodies_from(&state, &named, &|| true).unwrap().unwrap(), 0, "byte {at}");
        let found = |(number, body): (u32, &Bytes)| {
            copy.get(Table::Bodies, &number.to_be_bytes()).unwrap().as_ref() == Some(body)
        };
        assert!(kept().all(found), "byte {at}");
        assert_eq!(files(&source, "packs"), files(&folder.path().join(at.to_string()), "packs"));

        copy.apply(batch((0..COUNT).step_by(2).map(|number| write(number, None)).collect())).unwrap();
        assert!(kept().skip(1).step_by(2).all(found));
        copy.apply(batch((1..COUNT).step_by(2).map(|number| write(number, None)).collect())).unwrap();
        assert_eq!(copy.pack_stats().dead_len, copy.pack_stats().len);
    }
}

#[test]
fn the_migration_waits_for_a_reader_of_rows() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path());
    apply(&state, 0..2800, true);
    state.enable_packs().unwrap();
    let (reader, _) = state.frozen_rows().unwrap();
    let migrate = || std::iter::repeat_with(|| state.migrate(&|| true).unwrap()).find(|step| *step != Progress::Worked);
    assert_eq!(migrate(), Some(Progress::WaitsForReaders));
    assert!(state.pack_stats().len < 210 << 20, "{} bytes are moved", state.pack_stats().len);
    drop(reader);
    assert!((0..100).any(|_| migrate() == Some(Progress::Idle)));
    assert_has(&state, 0..2800);
}
