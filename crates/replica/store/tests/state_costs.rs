//! What the rows of the state cost: the space and the writes of freeing them, and the reads of scans and lookups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;
use store::state::{FjallOptions, FjallState, State as _, StateBatch};
use types::state::{StateRead, Table, Write};

const MIB: u64 = 1 << 20;
const ROWS: u32 = 100_000;
const ROW_LEN: usize = 250;

/// With a cache this small, the bytes that a thread reads show what it touches.
fn open(path: &Path, write_buffer_len: u64) -> FjallState {
    let options = FjallOptions { cache_len: 256 << 10, write_buffer_len, workers: 2, ..FjallOptions::default() };
    FjallState::open(path, options).unwrap()
}

fn key(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Bytes that do not compress.
fn value(seed: u32, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&key(seed)).finalize_xof().fill(&mut bytes);
    bytes.into()
}

/// Sets rows to values of a length, or deletes them.
fn write(state: &FjallState, table: Table, numbers: impl Iterator<Item = u32>, len: Option<usize>) {
    for numbers in numbers.collect::<Vec<_>>().chunks(len.map_or(1000, |len| (200_000 / len).min(1000))) {
        let write = |number: &u32| Write { table, key: key(*number), value: len.map(|len| value(*number, len)) };
        state.apply(StateBatch { writes: numbers.iter().map(write).collect(), applied: Vec::new() }).unwrap();
    }
}

/// Writes all rows of a table to files. The deletion that this needs goes to another table.
fn flush(state: &FjallState, table: Table) {
    let other = if table == Table::Catalog { Table::Bodies } else { Table::Catalog };
    write(state, other, [u32::MAX].into_iter(), None);
    state.reclaim(true, &|| true).unwrap();
}

/// Fills files of at most 1 MB. With a small write buffer instead, a busy machine would flush several buffers into one file.
fn fill_files(state: &FjallState, table: Table, rows: u32, len: usize) {
    let rows_per_file = 1_000_000 / len;
    for first in (0..rows).step_by(rows_per_file) {
        write(state, table, (first..rows).take(rows_per_file), Some(len));
        flush(state, table);
    }
}

/// A catalog in files of about 1 MiB, whose write buffer then holds all deletions of a test.
fn filled(path: &Path) -> FjallState {
    fill_files(&open(path, 64 * MIB), Table::Catalog, ROWS, ROW_LEN);
    open(path, 64 * MIB)
}

fn files_len(path: &Path) -> u64 {
    let files = walkdir::WalkDir::new(path.join("keyspaces")).into_iter().flatten();
    files
        .filter_map(|file| file.path().symlink_metadata().ok())
        .filter(std::fs::Metadata::is_file)
        .map(|file| file.len())
        .sum()
}

/// The bytes that this thread reads and writes during `work`.
fn io_of(work: impl FnOnce()) -> (u64, u64) {
    let count = |name: &str| -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    };
    let before = (count("rchar: "), count("wchar: "));
    work();
    (count("rchar: ") - before.0, count("wchar: ") - before.1)
}

fn rows_of(state: &dyn StateRead, table: Table) -> BTreeMap<Bytes, Bytes> {
    let mut rows = BTreeMap::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        ControlFlow::Continue(())
    };
    state.scan(table, b"", &[0xff; 5], &mut visit).unwrap();
    rows
}

#[test]
fn freeing_a_third_of_all_rows_needs_the_space_of_one_file() {
    let folder = tempfile::tempdir().unwrap();
    let state = filled(folder.path());
    write(&state, Table::Catalog, (0..ROWS).step_by(3), None);
    let (before, peak) = (files_len(folder.path()), Cell::new(0));
    let sample = || {
        peak.set(peak.get().max(files_len(folder.path())));
        true
    };
    state.reclaim(false, &sample).unwrap();
    let after = files_len(folder.path());
    assert!(before > 24 * MIB && peak.get() < before + 6 * MIB, "from {before} bytes up to {}", peak.get());
    assert!(after < before * 7 / 10, "{after} bytes are left of {before}");
    assert!(!state.garbage().is_worthwhile);
    assert!(rows_of(&state, Table::Catalog).into_keys().eq((0..ROWS).filter(|number| number % 3 != 0).map(key)));
}

#[test]
fn freeing_a_range_touches_only_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let state = filled(folder.path());
    let before = files_len(folder.path());
    write(&state, Table::Catalog, 40_000..50_000, None);
    let (read, written) = io_of(|| state.reclaim(false, &|| true).unwrap());
    assert!(read < before / 3 && written < before / 10, "read {read} and wrote {written} of {before} bytes");
    assert!(files_len(folder.path()) < before * 92 / 100);
}

#[test]
fn a_snapshot_keeps_its_rows_and_their_space_returns_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let state = filled(folder.path());
    let (before, snapshot) = (files_len(folder.path()), state.snapshot());
    write(&state, Table::Catalog, 0..ROWS / 4, None);
    state.reclaim(false, &|| true).unwrap();
    assert_eq!(rows_of(&*snapshot, Table::Catalog).len(), ROWS as usize);
    assert!(state.garbage().is_worthwhile);
    drop(snapshot);
    state.reclaim(false, &|| true).unwrap();
    assert!(files_len(folder.path()) < before * 8 / 10);
    assert!(!state.garbage().is_worthwhile);
}

#[test]
fn separated_values_return_their_files_as_they_are_deleted_in_key_order() {
    let folder = tempfile::tempdir().unwrap();
    let (state, len) = (open(folder.path(), 64 * MIB), 20_000);
    fill_files(&state, Table::Bodies, 1500, len);
    for step in 1..=5 {
        write(&state, Table::Bodies, (step - 1) * 300..step * 300, None);
        let (_, written) = io_of(|| state.reclaim(false, &|| true).unwrap());
        let (left, live) = (files_len(folder.path()), u64::from(1500 - step * 300) * len as u64);
        assert!(written < 4 * MIB && left < live + 2 * MIB, "wrote {written} bytes, and left {left} for {live}");
    }
}

/// The writes of a batch, and the rows after it, follow from its number alone.
fn batch(number: u32) -> Vec<Write> {
    let write = |random: &[u8]| {
        let (table, lens) =
            if random[0] < 200 { (Table::Catalog, [10, 300, 900]) } else { (Table::Bodies, [100, 5000, 20_000]) };
        let row = u32::from(random[0]) * 16 + u32::from(random[1] % 16);
        let len = lens.get(usize::from(random[2] % 6));
        Write { table, key: key(row), value: len.map(|len| value(number << 12 | row, *len)) }
    };
    let by_key: BTreeMap<_, _> = value(number, 600).chunks(3).map(write).map(|one| (one.key.clone(), one)).collect();
    by_key.into_values().collect()
}

fn assert_matches_batches(view: &dyn StateRead, batches: &[Vec<Write>], applied: Option<Vec<u8>>) {
    let count = applied.map_or(0, |last| u32::from_be_bytes(last.try_into().unwrap()) + 1);
    for table in [Table::Catalog, Table::Bodies] {
        let writes = batches[..count as usize].iter().flatten().filter(|write| write.table == table);
        let last: BTreeMap<_, _> = writes.map(|write| (write.key.clone(), write.value.clone())).collect();
        for (key, value) in &last {
            assert!(view.get(table, key).unwrap() == *value, "{table:?} {key:?} after {count} batches");
        }
        let live: BTreeMap<_, _> = last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        assert!(rows_of(view, table) == live, "{table:?} after {count} batches");
    }
}

#[test]
fn freeing_changes_no_row_of_concurrent_batches_snapshots_or_copies() {
    let batches: Vec<_> = (0..240).map(batch).collect();
    let folder = tempfile::tempdir().unwrap();
    let apply = |state: &FjallState, numbers: Range<u32>| {
        for number in numbers {
            state
                .apply(StateBatch { writes: batches[number as usize].clone(), applied: key(number).to_vec() })
                .unwrap();
        }
    };
    for first in (0..240).step_by(60) {
        let state = open(folder.path(), MIB / 2);
        assert_matches_batches(&state, &batches, state.applied().unwrap());
        for first in (first..first + 60).step_by(20) {
            apply(&state, first..first + 10);
            let (calls, views, copies) = (Cell::new(0_u32), RefCell::new(Vec::new()), RefCell::new(Vec::new()));
            // A linked copy has the files that a crash at this point would leave.
            let observe = || {
                calls.set(calls.get() + 1);
                if calls.get().is_power_of_two() && calls.get() >= 8 && copies.borrow().len() < 3 {
                    let copy = tempfile::tempdir().unwrap();
                    state.link_into(copy.path()).unwrap();
                    copies.borrow_mut().push(copy);
                    views.borrow_mut().push(state.frozen().unwrap());
                }
                true
            };
            std::thread::scope(|scope| {
                scope.spawn(|| apply(&state, first + 10..first + 20));
                state.reclaim(true, &observe).unwrap();
            });
            state.reclaim(true, &observe).unwrap();
            views.take().into_iter().for_each(|(view, applied)| assert_matches_batches(&*view, &batches, applied));
            if let Some(copy) = copies.take().pop() {
                let copy = open(copy.path(), MIB);
                assert_matches_batches(&copy, &batches, copy.applied().unwrap());
            }
        }
        state.check_files(&mut |_| true).unwrap();
        assert_matches_batches(&state, &batches, Some(key(first + 59).to_vec()));
        state.sync().unwrap();
    }
}

/// Lists the first key, and returns the bytes that this reads.
fn list_head(state: &FjallState, expected: u32) -> u64 {
    let mut first = None;
    let mut visit = |key: &[u8], _: &[u8]| {
        first = Some(Bytes::copy_from_slice(key));
        ControlFlow::Break(())
    };
    let (read, _) = io_of(|| state.snapshot().scan(Table::Catalog, b"", &[0xff; 5], &mut visit).unwrap());
    assert_eq!(first, Some(key(expected)));
    read
}

#[test]
fn a_listing_passes_deleted_rows_once() {
    let folder = tempfile::tempdir().unwrap();
    let state = filled(folder.path());
    write(&state, Table::Catalog, 0..50_000, None);
    let whole = list_head(&state, 50_000);
    assert!(whole > 10 * MIB && list_head(&state, 50_000) < 64 << 10);

    // A queue: rows leave at the head and arrive at the tail.
    let mut read = 0;
    for head in (50_000..90_000).step_by(400) {
        write(&state, Table::Catalog, head..head + 400, None);
        write(&state, Table::Catalog, ROWS + head..ROWS + head + 10, Some(ROW_LEN));
        read += list_head(&state, head + 400);
    }
    assert!(read / 100 < whole / 10, "100 listings read {read} bytes, and the first one {whole}");

    write(&state, Table::Catalog, 7..8, Some(ROW_LEN));
    list_head(&state, 7);
    write(&state, Table::Catalog, 7..8, None);
    drop(state);
    let state = open(folder.path(), 64 * MIB);
    list_head(&state, 90_000);
    assert!(list_head(&state, 90_000) < 64 << 10);

    state.reclaim(false, &|| true).unwrap();
    drop(state);
    assert!(list_head(&open(folder.path(), 64 * MIB), 90_000) < 256 << 10);
}

/// The average bytes that the lookup of an absent key among these rows reads, as a PUT of a new object does.
fn lookup_len(state: &FjallState, rows: Range<u32>) -> u64 {
    let absent = |number| [&key(number)[..], b"+"].concat();
    let numbers = rows.clone().step_by(rows.len() / 100);
    io_of(|| numbers.for_each(|number| assert_eq!(state.get(Table::Catalog, &absent(number)).unwrap(), None))).0 / 100
}

#[test]
fn a_lookup_reads_little_whatever_the_size_of_a_file_also_in_a_state_of_an_earlier_release() {
    let folder = tempfile::tempdir().unwrap();
    {
        // Releases up to 0.5.0 used fjall's default options.
        let database = fjall::Database::builder(folder.path()).open().unwrap();
        let [catalog, meta] =
            ["catalog", "meta"].map(|name| database.keyspace(name, fjall::KeyspaceCreateOptions::default).unwrap());
        let mut batch = database.batch();
        (0..200_000).for_each(|number| batch.insert(&catalog, key(number), value(number, 8)));
        batch.insert(&meta, "format", "1");
        batch.commit().unwrap();
        catalog.rotate_memtable_and_wait().unwrap();
        while fjall::AbstractTree::l0_run_count(&catalog.tree) > 0 {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }
    let state = open(folder.path(), 64 * MIB);
    let whole_filter = lookup_len(&state, 0..200_000);
    assert!(state.garbage().is_worthwhile);
    state.reclaim(false, &|| true).unwrap();
    let partition = lookup_len(&state, 0..200_000);
    assert!(
        whole_filter > 256 << 10 && partition < 16 << 10,
        "a lookup read {whole_filter} bytes, and then {partition}"
    );

    // The files that fjall writes from now on are partitioned too.
    write(&state, Table::Catalog, 200_000..400_000, Some(8));
    flush(&state, Table::Catalog);
    drop(state);
    let state = open(folder.path(), 64 * MIB);
    assert!(!state.garbage().is_worthwhile);
    assert!(lookup_len(&state, 200_000..400_000) < 16 << 10);
    assert_eq!(rows_of(&state, Table::Catalog).len(), 400_000);
}

#[test]
fn the_write_buffer_of_an_existing_state_follows_the_options() {
    let folder = tempfile::tempdir().unwrap();
    for len in [16 * MIB, 8 * MIB, 12 * MIB] {
        drop(open(folder.path(), len));
    }
    let state = open(folder.path(), MIB);
    write(&state, Table::Catalog, 0..20_000, Some(ROW_LEN));
    // These rows would fit into any of the earlier buffers.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(120);
    while files_len(folder.path()) < MIB / 2 {
        assert!(std::time::Instant::now() < deadline, "no flush");
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

/// fjall keeps a manifest for each version of a keyspace that it keeps, and each version keeps its write buffers in memory.
fn manifests(path: &Path) -> usize {
    let names = walkdir::WalkDir::new(path.join("keyspaces")).into_iter().flatten();
    names.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"v")).count()
}

#[test]
fn an_old_view_keeps_its_rows_but_no_later_write_buffers() {
    for is_migrated in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let state = open(folder.path(), MIB);
        if is_migrated {
            // The value file of these bodies outlasts their migration.
            write(&state, Table::Bodies, 500..502, Some(5000));
            flush(&state, Table::Bodies);
            state.enable_packs().unwrap();
            while state.migrate(&|| true).unwrap() != store::state::Progress::Idle {}
        }
        write(&state, Table::Catalog, 0..2000, Some(ROW_LEN));
        flush(&state, Table::Catalog);
        write(&state, Table::Catalog, 1000..3000, Some(ROW_LEN + 1));
        write(&state, Table::Bodies, 0..100, Some(100));
        state.apply(StateBatch { writes: Vec::new(), applied: b"cut".to_vec() }).unwrap();
        let expected = [Table::Catalog, Table::Bodies].map(|table| (table, rows_of(&state, table)));
        let ((view, applied), before) = (state.frozen().unwrap(), manifests(folder.path()));
        assert_eq!(applied.as_deref(), Some(&b"cut"[..]));

        write(&state, Table::Bodies, 0..600, None);
        for round in 0..30 {
            write(&state, Table::Catalog, 0..4000, Some(ROW_LEN + 2 + round));
            flush(&state, Table::Catalog);
        }
        let after = manifests(folder.path());
        assert!(after < before + 20, "{before} versions have become {after}");
        for (table, rows) in expected {
            assert!(rows_of(&*view, table) == rows);
            assert!(rows.iter().all(|(key, value)| view.get(table, key).unwrap().as_ref() == Some(value)));
            assert_eq!(view.get(table, &key(3500)).unwrap(), None);
        }
    }
}

#[test]
fn an_old_view_reads_the_value_files_of_a_state_without_packs() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path(), MIB);
    fill_files(&state, Table::Bodies, 100, 5000);
    let (expected, view) = (rows_of(&state, Table::Bodies), state.snapshot());
    write(&state, Table::Bodies, 0..100, Some(6000));
    flush(&state, Table::Bodies);
    assert!(rows_of(&*view, Table::Bodies) == expected);
}
