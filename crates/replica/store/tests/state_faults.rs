//! The state on real files: power failures, snapshots during commits, and the space of deleted rows.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use store::state::{FjallOptions, FjallState, State as _, StateBatch, StateError};
use types::state::{StateRead as _, Table, Write};

fn open(path: &Path) -> Result<FjallState, StateError> {
    FjallState::open(path, FjallOptions { write_buffer_len: 1 << 20, workers: 2, ..FjallOptions::default() })
}

fn key(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Bytes that do not compress.
fn value(number: u32, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&key(number)).finalize_xof().fill(&mut bytes);
    bytes.into()
}

fn apply(state: &FjallState, number: u32, value: Option<Bytes>) {
    let writes = vec![Write { table: Table::Bodies, key: key(number), value }];
    state.apply(StateBatch { writes, applied: key(number).to_vec() }).unwrap();
}

/// Writes twelve batches of 10 kB, syncs after the sixth, and loses one page of the write-ahead log.
fn lose_page(path: &Path, page: u64) {
    let state = open(path).unwrap();
    for number in 0..12 {
        apply(&state, number, Some(value(number, 10_000)));
        if number == 5 {
            state.sync().unwrap();
        }
    }
    drop(state);
    OpenOptions::new().write(true).open(path.join("0.jnl")).unwrap().write_all_at(&[0; 4096], page * 4096).unwrap();
}

#[test]
fn a_lost_unsynced_page_loses_only_the_batches_from_there_on() {
    for page in 15..29 {
        let folder = tempfile::tempdir().unwrap();
        lose_page(folder.path(), page);
        let state = open(folder.path()).unwrap();
        let last = u32::from_be_bytes(state.applied().unwrap().unwrap().try_into().unwrap());
        assert!((5..11).contains(&last), "page {page}: {last}");
        for number in 0..12 {
            let expected = (number <= last).then(|| value(number, 10_000));
            assert_eq!(state.get(Table::Bodies, &key(number)).unwrap(), expected, "page {page}");
        }
    }
}

#[test]
fn a_lost_synced_page_is_damage() {
    for page in [0, 1, 8] {
        let folder = tempfile::tempdir().unwrap();
        lose_page(folder.path(), page);
        assert!(matches!(open(folder.path()), Err(StateError::Damaged { .. })), "page {page}");
    }
}

#[test]
fn an_interrupted_creation_is_repeated() {
    let folder = tempfile::tempdir().unwrap();
    ["lock", "0.jnl"].iter().for_each(|name| fs::write(folder.path().join(name), "").unwrap());
    assert_eq!(open(folder.path()).unwrap().applied().unwrap(), None);
}

#[test]
fn a_snapshot_never_sees_half_a_batch() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path()).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..30 {
                let write = |row| Write { table: Table::Retry, key: key(row), value: Some(key(round)) };
                state
                    .apply(StateBatch { writes: (0..3000).map(write).collect(), applied: key(round).to_vec() })
                    .unwrap();
            }
        });
        while !writer.is_finished() {
            let (view, applied) = state.frozen().unwrap();
            for row in [0, 2999] {
                assert_eq!(view.get(Table::Retry, &key(row)).unwrap().map(|found| found.to_vec()), applied);
            }
        }
    });
}

#[test]
fn deleted_rows_return_their_space_without_further_writes_even_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path()).unwrap();
    (0..200).for_each(|number| apply(&state, number, Some(value(number, 100_000))));
    assert_eq!(state.garbage().len, 0);
    (0..200).filter(|number| number % 20 != 0).for_each(|number| apply(&state, number, None));
    assert!(state.garbage().is_worthwhile);
    drop(state);
    let state = open(folder.path()).unwrap();
    state.reclaim(false, &|| true).unwrap();
    let values = fs::read_dir(folder.path().join("keyspaces/2/blobs")).unwrap();
    let len: u64 = values.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(len < 3_000_000, "{len} bytes are left of 20 MB");
    assert_eq!(state.garbage().len, 0);
    drop(state);
    let state = open(folder.path()).unwrap();
    for number in 0..200 {
        let expected = (number % 20 == 0).then(|| value(number, 100_000));
        assert!(state.get(Table::Bodies, &key(number)).unwrap() == expected, "row {number}");
    }
}
