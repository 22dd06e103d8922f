//! Segments in the files of trimmed ones: what is written, what a reader makes of the old bytes, and when the files are deleted.

use std::sync::{Arc, mpsc};

use store::disk::{Disk as _, MemDisk};
use store::journal::{Append, Event, Journal, JournalOptions, OpenError, Writer, WriterOptions};
use types::Incarnation;

use crate::support::{FastSigner, GROUP, append, base, batch, dump, open, options, record};

const SEGMENT: u64 = 16 * 1024;

fn trim_all(journal: &mut Journal) {
    journal.trim(GROUP, &base(journal.next_position(GROUP))).unwrap();
}

fn names(disk: &MemDisk, prefix: &str) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.starts_with(prefix)).collect()
}

fn is_reused(disk: &MemDisk, name: &str) -> bool {
    disk.bytes(name).unwrap()[11] == 2
}

fn last_segment(disk: &MemDisk) -> String {
    names(disk, "segment-").pop().unwrap()
}

/// Appends frames of 1,536 bytes until one begins a new segment.
fn fill_segment(disk: &MemDisk, journal: &mut Journal) {
    let current = last_segment(disk);
    while last_segment(disk) == current {
        append(journal, 1, 1_000);
    }
}

/// A journal with used files, whose last segment is in a reused file and has one frame, at byte 512.
fn reusing() -> (MemDisk, Journal) {
    let disk = MemDisk::new();
    let (mut journal, _) = open(&disk, SEGMENT).unwrap();
    journal.reuse_segments();
    (0..3).for_each(|_| fill_segment(&disk, &mut journal));
    trim_all(&mut journal);
    fill_segment(&disk, &mut journal);
    assert!(is_reused(&disk, &last_segment(&disk)));
    assert_eq!(names(&disk, "used-").len(), 2);
    (disk, journal)
}

#[test]
fn large_records_are_written_once_in_new_files_and_in_reused_ones() {
    const SEGMENT: u64 = 2 << 20;
    for trims in [false, true] {
        let disk = MemDisk::new();
        let options = JournalOptions { fill_spare: true, ..options(SEGMENT) };
        let (mut journal, _) = Journal::open(Arc::new(disk.clone()), options, Arc::new(FastSigner)).unwrap();
        journal.reuse_segments();
        let (send, events) = mpsc::channel();
        let writer = Writer::start(journal, WriterOptions::default(), move |event| _ = send.send(event)).unwrap();
        // A vote follows each body.
        let lens = [64 << 10, 0].repeat(200);
        for (position, len) in (1..).zip(&lens) {
            let said = vec![record(position, *len, 0)];
            writer.append(Append { group: GROUP, incarnation: Incarnation(1), said, kept: Vec::new() }).unwrap();
            assert!(matches!(events.recv().unwrap(), Event::Flushed(..)));
            if trims && position % 100 == 0 {
                writer.trim(GROUP, base(position)).unwrap();
            }
        }
        drop(writer);
        let (written, stored) = (disk.counts().written_len, lens.iter().sum::<usize>() as u64);
        assert!(written < stored * 11 / 10, "{written} bytes were written for {stored}");
        assert!(names(&disk, "used-").is_empty(), "a stopped writer leaves no used file");
    }
}

#[test]
fn old_frames_are_no_records_no_torn_tail_and_no_damage() {
    let (disk, mut journal) = reusing();
    fill_segment(&disk, &mut journal);
    assert!(journal.reader().check(&mut |_| true).is_none());
    let records = dump(&journal, GROUP);
    disk.crash(1);
    let (journal, report) = open(&disk, SEGMENT).unwrap();
    assert_eq!((dump(&journal, GROUP), report.torn), (records, None));
    assert!(names(&disk, "used-").is_empty());
}

#[test]
fn damage_in_a_reused_segment_is_refused_unless_it_is_in_the_last_frame() {
    let (disk, mut journal) = reusing();
    let (name, next) = (last_segment(&disk), journal.next_position(GROUP));
    append(&mut journal, 1, 1_000);
    let open_flipped = |offset: usize| {
        let flipped = disk.fork();
        assert!(flipped.flip(&name, offset, 4));
        open(&flipped, SEGMENT).map(|(journal, _)| journal.next_position(GROUP))
    };
    for offset in (512..2_048).step_by(15) {
        // A state word that does not say "erased" has no meaning.
        match open_flipped(offset) {
            Ok(found) => assert_eq!(found, next + 1, "byte {offset}"),
            Err(error) => assert!(matches!(error, OpenError::Damaged { offset: 512, .. }), "byte {offset}: {error}"),
        }
    }
    assert_eq!([2_048, 3_000].map(|offset| open_flipped(offset).unwrap()), [next; 2]);
    // The last frame of a segment that another one follows was acknowledged.
    fill_segment(&disk, &mut journal);
    assert!(matches!(open_flipped(512 + 9 * 1_536), Err(OpenError::Damaged { .. })));
}

/// Appends a frame, and then restores the earlier bytes of some of its sectors, as a power cut can.
fn tear(disk: &MemDisk, journal: &mut Journal, seed: u64, lost: std::ops::Range<usize>) -> Journal {
    let name = last_segment(disk);
    let before = disk.bytes(&name).unwrap();
    // The first body ends where the second sector begins.
    let position = journal.next_position(GROUP);
    journal.append(&[batch(GROUP, &[record(position, 64, 0), record(position + 1, 900, seed)])], &[]).unwrap();
    let mut bytes = disk.bytes(&name).unwrap();
    bytes[lost.clone()].copy_from_slice(&before[lost]);
    disk.crash(0);
    disk.put(&name, bytes);
    open(disk, SEGMENT).unwrap().0
}

#[test]
fn two_torn_frames_do_not_make_a_whole_one() {
    let (disk, mut journal) = reusing();
    let next = journal.next_position(GROUP);
    let mut journal = tear(&disk, &mut journal, 1, 2_048..2_560);
    assert_eq!(tear(&disk, &mut journal, 2, 2_560..3_584).next_position(GROUP), next);
}

#[test]
fn an_old_body_cannot_make_a_torn_one_pass_for_erased() {
    let (disk, mut journal) = reusing();
    let (name, next) = (last_segment(&disk), journal.next_position(GROUP));
    let mut old = [0; 1_024];
    old[4..8].copy_from_slice(b"ERAS");
    disk.open(&name).unwrap().write_at(&old, 2_560).unwrap();
    assert_eq!(tear(&disk, &mut journal, 1, 2_560..3_584).next_position(GROUP), next);
}

#[test]
fn after_a_renewal_and_a_trim_no_file_holds_an_older_body() {
    let (disk, mut journal) = reusing();
    let bodies: Vec<_> = (1..journal.next_position(GROUP)).map(|position| record(position, 1_000, 0).body).collect();
    let holds_a_body = || {
        let has = |bytes: Vec<u8>| bodies.iter().any(|body| bytes.windows(16).any(|part| *part == body[500..516]));
        disk.list().unwrap().iter().any(|name| has(disk.bytes(name).unwrap()))
    };
    assert!(holds_a_body());
    let sequence = journal.renew().unwrap();
    fill_segment(&disk, &mut journal);
    journal.trim(GROUP, &base(bodies.len() as u64 + 1)).unwrap();
    assert_eq!(journal.reader().oldest(), sequence);
    assert!(!holds_a_body());
    trim_all(&mut journal);
    assert_eq!(names(&disk, "used-").len(), 1, "later segments are reused again");
}

#[test]
fn a_file_is_not_reused_while_it_has_a_reader() {
    let disk = MemDisk::new();
    let (mut journal, _) = open(&disk, SEGMENT).unwrap();
    journal.reuse_segments();
    let reader = journal.reader().read_from(GROUP, 1).unwrap();
    fill_segment(&disk, &mut journal);
    trim_all(&mut journal);
    fill_segment(&disk, &mut journal);
    assert!(!is_reused(&disk, &last_segment(&disk)));
    drop(reader);
    fill_segment(&disk, &mut journal);
    assert!(is_reused(&disk, &last_segment(&disk)));
}

#[test]
fn a_disk_that_is_short_of_space_keeps_its_spare_and_no_used_file() {
    let (disk, mut journal) = reusing();
    assert!(journal.prepare());
    disk.set_budget(Some(10 * SEGMENT));
    trim_all(&mut journal);
    assert_eq!(disk.list().unwrap(), [last_segment(&disk), "spare".to_owned()]);
}
