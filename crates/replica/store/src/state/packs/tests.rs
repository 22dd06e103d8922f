//! Compares the packs with a plain map, under power cuts at every write.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use types::state::{BodyDigest, ReadError, StateRead, Table, Write};

use super::{PACKED_LEN_MIN, Packs, Progress, index};
use crate::disk::{Disk, MemDisk};
use crate::state::StateError;
use crate::state::rows::{Change, Range, RowStore, Rows, Space};

const PACK_LEN: u64 = 40_000;
const KEYS: u8 = 24;

type Model = BTreeMap<Bytes, Bytes>;

/// The rows after one batch, and the number of the model that they stand for.
#[derive(Clone, Default)]
struct Version(Arc<BTreeMap<(Space, Bytes), Bytes>>, u8);

/// A database that keeps every version since its last sync. Each change also writes to the disk, to share its power cuts.
#[derive(Clone)]
struct Database {
    versions: Arc<Mutex<Vec<Version>>>,
    disk: MemDisk,
}

impl Database {
    fn touch(&self) -> Result<(), StateError> {
        let touched = self.disk.open("rows").and_then(|file| file.write_at(b"x", 0));
        touched.map_err(|error| StateError::of_io("rows".to_owned(), error))
    }
}

impl Rows for Version {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.get(&(space, Bytes::copy_from_slice(key))).cloned())
    }

    fn range(&self, space: Space, start: &[u8], end: &[u8]) -> Range<'static> {
        let is_in = |at: &(Space, Bytes)| at.0 == space && at.1 >= start && (end.is_empty() || at.1 < end);
        let rows = self.0.iter().filter(|(at, _)| is_in(at)).map(|(at, value)| Ok((at.1.clone(), value.clone())));
        Box::new(rows.collect::<Vec<_>>().into_iter())
    }

    fn suspect(&self) {}
}

impl Rows for Database {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.view().get(space, key)
    }

    fn range(&self, space: Space, start: &[u8], end: &[u8]) -> Range<'_> {
        Box::new(self.view().range(space, start, end).collect::<Vec<_>>().into_iter())
    }

    fn suspect(&self) {}
}

impl RowStore for Database {
    type View = Version;

    fn view(&self) -> Version {
        self.versions.lock().last().unwrap().clone()
    }

    fn commit(&self, changes: Vec<Change>, applied: Option<Vec<u8>>) -> Result<(), StateError> {
        self.touch()?;
        let Version(rows, number) = self.view();
        let mut rows = BTreeMap::clone(&rows);
        for Change { space, key, value } in changes {
            match value {
                Some(value) => rows.insert((space, key), value),
                None => rows.remove(&(space, key)),
            };
        }
        self.versions.lock().push(Version(Arc::new(rows), applied.map_or(number, |applied| applied[0])));
        Ok(())
    }

    fn sync(&self) -> Result<(), StateError> {
        self.touch()?;
        let last = self.view();
        *self.versions.lock() = vec![last];
        Ok(())
    }
}

fn open(disk: &MemDisk, rows: Version, is_enabled: bool) -> Packs<Database> {
    disk.put("rows", vec![0]);
    let database = Database { versions: Arc::new(Mutex::new(vec![rows])), disk: disk.clone() };
    Packs::open(database, Arc::new(disk.clone()), PACK_LEN, is_enabled).unwrap()
}

/// The body with this number. Every eighth is too short for a pack.
fn body(number: u8) -> Bytes {
    let mut bytes =
        vec![0; if number.is_multiple_of(8) { 100 } else { PACKED_LEN_MIN + 37 * usize::from(number) - 37 }];
    blake3::Hasher::new().update(&[number]).finalize_xof().fill(&mut bytes);
    bytes.into()
}

fn write(key: u8, value: Option<u8>) -> Write {
    Write { table: Table::Bodies, key: vec![key].into(), value: value.map(body) }
}

fn filled(count: u8) -> (MemDisk, Packs<Database>) {
    let disk = MemDisk::new();
    let packs = open(&disk, Version::default(), true);
    packs.apply((0..count).map(|key| write(key, Some(key))).collect(), vec![0]).unwrap();
    (disk, packs)
}

fn pack_names(disk: &MemDisk) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name != "rows").collect()
}

fn stored_len(disk: &MemDisk) -> usize {
    pack_names(disk).iter().map(|name| disk.bytes(name).unwrap().len()).sum()
}

fn assert_reads(view: &dyn StateRead, model: &Model) {
    let (mut scanned, mut digests) = (Vec::new(), Vec::new());
    let mut visit = |key: &[u8], value: &[u8]| {
        scanned.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    };
    view.scan(Table::Bodies, b"", b"", &mut visit).unwrap();
    assert!(scanned.iter().map(|(key, value)| (key, value)).eq(model), "the scan differs from the model");
    let mut visit = |key: &[u8], digest: BodyDigest| {
        digests.push((Bytes::copy_from_slice(key), digest.len as usize));
        ControlFlow::Continue(())
    };
    view.scan_digests(&[5], &[17], &mut visit).unwrap();
    let expected = model.iter().filter(|(key, _)| (5..17).contains(&key[0]));
    assert_eq!(digests, expected.map(|(key, value)| (key.clone(), value.len())).collect::<Vec<_>>());
    for key in 0..KEYS {
        assert!(view.get(Table::Bodies, &[key]).unwrap().as_ref() == model.get(&[key][..]), "key {key}");
    }
}

/// Checks that the packs hold only zeros between their live bodies.
fn assert_wiped(disk: &MemDisk, packs: &Packs<Database>) {
    let rows = packs.rows().view();
    for name in pack_names(disk) {
        let (pack, mut bytes) = (u64::from_str_radix(&name[..16], 16).unwrap(), disk.bytes(&name).unwrap());
        for (at, _) in index::extents(&rows, pack).unwrap() {
            bytes[at.offset as usize..][..at.len as usize].fill(0);
        }
        assert!(bytes.iter().all(|byte| *byte == 0), "{name} has dead bytes");
    }
}

/// Random batches beside migration, compaction, wipes and views, until the power fails. `models` gets the map after each batch.
fn run(disk: &MemDisk, packs: &Packs<Database>, seed: u64, models: &mut Vec<Model>) -> Result<(), StateError> {
    let (mut random, mut held) = (StdRng::seed_from_u64(seed), None);
    for step in 0..70 {
        if step == 8 {
            packs.enable();
        }
        match if step < 8 { 0 } else { random.random_range(0..12) } {
            0..=4 => {
                let mut model = models.last().unwrap().clone();
                let count = random.random_range(1..6);
                let mut draw = |_| {
                    write(random.random_range(0..KEYS), random.random_bool(0.7).then(|| random.random_range(0..40)))
                };
                let writes: Vec<Write> = (0..count).map(&mut draw).collect();
                for Write { key, value, .. } in writes.clone() {
                    match value {
                        Some(value) => model.insert(key, value),
                        None => model.remove(&key),
                    };
                }
                models.push(model);
                packs.apply(writes, vec![u8::try_from(models.len() - 1).unwrap()])?;
            }
            5 | 6 => packs.migrate().map(drop)?,
            7..=9 => packs.collect(random.random()).map(drop)?,
            10 => {
                // The first may complete a wipe that began earlier.
                if packs.wipe(Duration::ZERO, &|| true)? && packs.wipe(Duration::ZERO, &|| true)? {
                    assert_wiped(disk, packs);
                }
            }
            _ => match held.take() {
                None => held = Some((packs.view(), models.last().unwrap().clone())),
                // Reads need power too.
                Some((view, model)) => packs.rows().touch().map(|()| assert_reads(&view, &model))?,
            },
        }
    }
    packs.rows().touch()
}

/// A restarted state has exactly the bodies of its batch, and its upkeep ends with each of them stored once.
fn assert_recovers(disk: &MemDisk, rows: Version, model: &Model) {
    let packs = open(disk, rows, true);
    assert_reads(&packs.view(), model);
    while packs.migrate().unwrap().0 == Progress::Worked {}
    assert!(packs.is_migrated() && packs.wipe(Duration::ZERO, &|| true).unwrap());
    assert_wiped(disk, &packs);
    while packs.collect(true).unwrap() == Progress::Worked {}
    assert_reads(&packs.view(), model);
    let long: std::collections::BTreeSet<_> = model.values().filter(|value| value.len() >= PACKED_LEN_MIN).collect();
    assert_eq!(stored_len(disk), long.iter().map(|value| value.len()).sum::<usize>());
    packs.apply((0..KEYS).map(|key| write(key, None)).collect(), vec![0]).unwrap();
    while packs.collect(false).unwrap() == Progress::Worked {}
    assert_eq!((pack_names(disk), packs.rows().view().0.len()), (Vec::new(), 1), "only the migration's row is left");
}

#[test]
fn packs_equal_a_map_after_a_power_cut_at_any_write() {
    let seeds = std::env::var("PACK_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        for writes in 0.. {
            let (disk, mut models) = (MemDisk::new(), vec![Model::new()]);
            let packs = open(&disk, Version::default(), false);
            disk.power_off_after(writes);
            let is_complete = run(&disk, &packs, seed, &mut models).is_ok();
            disk.crash(seed << 32 | writes);
            // Any batch since the last sync may be the last one that survives.
            let versions = packs.rows().versions.lock().clone();
            for at in std::collections::BTreeSet::from([0, versions.len() / 2, versions.len() - 1]) {
                assert_recovers(&disk.fork(), versions[at].clone(), &models[usize::from(versions[at].1)]);
            }
            if is_complete {
                assert!(writes > 100, "the run has only {writes} writes");
                break;
            }
        }
    }
}

#[test]
fn a_copy_writes_no_bytes_and_outlives_its_source() {
    let (disk, packs) = filled(4);
    let len = stored_len(&disk);
    packs.apply(vec![write(10, Some(1)), write(11, Some(1)), write(1, None)], vec![0]).unwrap();
    assert_eq!((stored_len(&disk), packs.stats().dead_len), (len, 0));
    assert_eq!(packs.view().get(Table::Bodies, &[11]).unwrap(), Some(body(1)));
}

#[test]
fn a_full_disk_frees_a_third_with_the_space_of_one_pack() {
    let (disk, packs) = filled(120);
    let len = stored_len(&disk) as u64;
    disk.set_budget(Some(len + super::SPARE_LEN + PACK_LEN));
    packs.apply((0..120).step_by(3).map(|key| write(key, None)).collect(), vec![0]).unwrap();
    while packs.collect(true).unwrap() == Progress::Worked {}
    assert!((stored_len(&disk) as u64) < len * 7 / 10);
}

#[test]
fn an_old_view_stops_compaction_after_one_pack() {
    let (disk, packs) = filled(120);
    let (len, view) = (stored_len(&disk), packs.view());
    packs.apply((0..120).step_by(2).map(|key| write(key, None)).collect(), vec![0]).unwrap();
    assert_eq!([(); 2].map(|()| packs.collect(true).unwrap()), [Progress::Worked, Progress::WaitsForReaders]);
    assert!(!packs.wipe(Duration::ZERO, &|| true).unwrap());
    assert!((stored_len(&disk) - len) as u64 <= PACK_LEN);
    assert!((0..120).all(|key| view.get(Table::Bodies, &[key]).unwrap() == Some(body(key))));
}

#[test]
fn a_wipe_changes_only_the_pack_of_the_deleted_body() {
    let (disk, packs) = filled(120);
    let contents = || pack_names(&disk).iter().map(|name| disk.bytes(name)).collect::<Vec<_>>();
    let before = contents();
    packs.apply(vec![write(50, None)], vec![0]).unwrap();
    assert!(packs.wipe(Duration::ZERO, &|| true).unwrap());
    assert_wiped(&disk, &packs);
    assert_eq!(before.iter().zip(contents()).filter(|(old, new)| *old != new).count(), 1);
}

#[test]
fn rot_is_found_in_every_pack_also_after_compaction_and_is_repaired_for_all_keys() {
    let (disk, packs) = filled(40);
    packs.apply((0..40).map(|key| write(100 + key, Some(key))).collect(), vec![0]).unwrap();
    let names = pack_names(&disk);
    assert!(names.iter().all(|name| disk.flip(name, 10, 1)));
    let damaged = || (0..140).filter(|key| packs.view().get(Table::Bodies, &[*key]).is_err()).collect::<Vec<u8>>();
    let found = damaged();
    assert_eq!(found.len(), 2 * names.len());
    let sound = (0..40).filter(|key| !found.contains(key));
    packs.apply(sound.flat_map(|key| [write(key, None), write(100 + key, None)]).collect(), vec![0]).unwrap();
    while packs.collect(true).unwrap() == Progress::Worked {}
    assert_eq!(damaged(), found);
    // A new object with the same bytes does not inherit the damage.
    packs.apply(vec![write(99, Some(found[0]))], vec![0]).unwrap();
    assert!(found[1..names.len()].iter().all(|key| packs.repair(&body(*key)).unwrap()));
    assert_eq!((damaged(), packs.repair(&body(201)).unwrap()), (Vec::new(), false));
}

#[test]
fn a_wipe_waits_only_for_the_views_from_before_its_first_attempt() {
    let (disk, packs) = filled(20);
    let early = packs.view();
    packs.apply(vec![write(3, None)], vec![0]).unwrap();
    assert!(!packs.wipe(Duration::ZERO, &|| true).unwrap());
    let _late = packs.view();
    drop(early);
    assert!(packs.wipe(Duration::ZERO, &|| true).unwrap());
    assert_wiped(&disk, &packs);
}

#[test]
fn a_link_shares_a_body_without_reading_it_even_if_its_source_goes_in_the_same_batch() {
    let (disk, packs) = filled(4);
    assert!(disk.flip(&pack_names(&disk)[0], 10, 1));
    let link = |from: u8, to: u8| {
        let link = Write {
            table: Table::Links,
            key: vec![to].into(),
            value: packs.view().get(Table::Links, &[from]).unwrap(),
        };
        [Write { value: Some(Bytes::new()), ..write(to, None) }, link]
    };
    let writes = [write(1, None), write(2, None)].into_iter().chain(link(1, 11)).chain(link(2, 12));
    packs.apply(writes.collect(), vec![0]).unwrap();
    assert_eq!((packs.view().get(Table::Bodies, &[12]).unwrap(), packs.stats().dead_len), (Some(body(2)), 0));
    assert!(packs.view().get(Table::Bodies, &[11]).is_err() && packs.repair(&body(1)).unwrap());
    assert_eq!(packs.view().get(Table::Bodies, &[11]).unwrap(), Some(body(1)));
    assert_eq!(packs.view().get(Table::Links, &[0]).unwrap(), None, "a short body has no link");
}
