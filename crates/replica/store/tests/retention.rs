//! Journal segments that are kept for peers after a trim.

use store::disk::{Disk, MemDisk};
use store::journal::{Journal, OpenError, Replayed, Retain};

use crate::support::{GROUP, append, base, open};

const SEGMENT: u64 = 16 * 1024;
const ALL: Retain = Retain { group: GROUP, after: 0, len_max: u64::MAX };

/// A journal of 240 records in about ten segments, trimmed after every 60, that keeps all of them.
fn trimmed(disk: &MemDisk) -> Journal {
    let (mut journal, _) = open(disk, SEGMENT).unwrap();
    journal.retain(ALL).unwrap();
    for _ in 0..4 {
        (0..20).for_each(|_| append(&mut journal, 3, 500));
        journal.trim(GROUP, &base(journal.next_position(GROUP) - 5)).unwrap();
    }
    journal
}

fn first_position(journal: &Journal) -> u64 {
    journal.reader().first_position(GROUP)
}

#[test]
fn segments_are_kept_while_they_are_wanted_and_fit_the_budget() {
    let mut journal = trimmed(&MemDisk::new());
    assert_eq!(journal.reader().read_from(GROUP, 1).unwrap().count(), 240);
    journal.retain(Retain { after: 100, ..ALL }).unwrap();
    assert!((75..=101).contains(&first_position(&journal)), "{}", first_position(&journal));
    journal.retain(Retain { len_max: 2 * SEGMENT + 1, ..ALL }).unwrap();
    assert_eq!(journal.reader().retained_len(), 2 * SEGMENT);
    journal.retain(Retain { len_max: 0, ..ALL }).unwrap();
    assert_eq!(journal.reader().retained_len(), 0);
    assert!(first_position(&journal) <= 236, "the records above the base stay");
}

#[test]
fn a_restart_finds_the_bases_and_replays_no_retained_segment() {
    let disk = MemDisk::new();
    drop(trimmed(&disk));
    disk.crash(0);
    let (mut journal, _) = open(&disk, SEGMENT).unwrap();
    assert_eq!(journal.take_bases(GROUP), [56, 116, 176, 236].map(base));
    let Some(Ok(Replayed::Said(first))) = journal.reader().replay(GROUP).next() else { panic!("no record") };
    assert!((210..=236).contains(&first.header.position), "{}", first.header.position);
    assert_eq!((first_position(&journal), journal.reader().first_replayed(GROUP)), (1, first.header.position));
}

#[test]
fn a_renewal_overrides_the_retention() {
    let mut journal = trimmed(&MemDisk::new());
    let sequence = journal.renew().unwrap();
    append(&mut journal, 1, 10);
    journal.trim(GROUP, &base(241)).unwrap();
    assert_eq!(journal.reader().oldest(), sequence);
}

#[test]
fn only_damage_to_a_needed_segment_prevents_a_start() {
    for is_needed in [false, true] {
        let disk = MemDisk::new();
        let mut journal = trimmed(&disk);
        let needed = journal.reader().oldest() + journal.reader().retained_len() / SEGMENT;
        (0..20).for_each(|_| append(&mut journal, 3, 500));
        drop(journal);
        let name = format!("segment-{:016x}", if is_needed { needed } else { 2 });
        disk.open(&name).unwrap().write_at(b"rot", 600).unwrap();
        match open(&disk, SEGMENT) {
            Ok((journal, _)) => assert!(!is_needed && journal.reader().oldest() == needed),
            Err(error) => assert!(is_needed && matches!(error, OpenError::Damaged { .. }), "{error}"),
        }
    }
}

#[test]
fn retained_segments_of_a_closed_journal_can_be_removed() {
    let disk = MemDisk::new();
    drop(trimmed(&disk));
    Journal::remove_retained(&disk).unwrap();
    let (journal, _) = open(&disk, SEGMENT).unwrap();
    assert!((100..=236).contains(&first_position(&journal)), "{}", first_position(&journal));
    assert_eq!(journal.next_position(GROUP), 241);
}
