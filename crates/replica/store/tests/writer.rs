//! The journal's thread: order, group commit, push-back, failure.

use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use store::disk::{Disk as _, MemDisk};
use store::journal::{Append, AppendError, Event, Flushed, Journal, JournalOptions, Refused, Writer, WriterOptions};
use types::Incarnation;

use crate::support;
use crate::support::{GROUP, base, dump, open, record};

const SEGMENT: u64 = 256 * 1024;
const PATIENCE: Duration = Duration::from_secs(30);

fn start(disk: &MemDisk, options: WriterOptions) -> (Writer, mpsc::Receiver<Event>) {
    let (journal, _) = open(disk, SEGMENT).unwrap();
    let (send, events) = mpsc::channel();
    let writer = Writer::start(journal, options, move |event| {
        let _ = send.send(event);
    });
    (writer.unwrap(), events)
}

fn one(position: u64) -> Append {
    Append { group: GROUP, incarnation: Incarnation(1), said: vec![record(position, 100, 0)], kept: Vec::new() }
}

fn flushed(events: &mpsc::Receiver<Event>) -> Arc<Flushed> {
    match events.recv_timeout(PATIENCE).unwrap() {
        Event::Flushed(flushed, _) => flushed,
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_queues_up_during_a_flush_shares_the_next() {
    let disk = MemDisk::new();
    let (writer, events) = start(&disk, WriterOptions { flush_delay: Duration::from_millis(20), is_eager: false });
    for position in 1..=200 {
        writer.append(one(position)).unwrap();
    }
    let mut next = 1;
    while next <= 200 {
        for batch in &flushed(&events).batches {
            assert_eq!(batch.head.position, next);
            next += u64::from(batch.head.count);
        }
    }
    let statistics = writer.statistics();
    assert_eq!((statistics.appends, statistics.records), (200, 200));
    assert!(statistics.flushes < 20, "{} flushes", statistics.flushes);
    assert!(statistics.flushing >= Duration::from_millis(20) * statistics.flushes as u32);
    let journal = writer.stop().unwrap();
    assert_eq!(dump(&journal, GROUP).len(), 200);
}

#[test]
fn stopping_writes_what_is_queued() {
    let disk = MemDisk::new();
    let (writer, _events) = start(&disk, WriterOptions { flush_delay: Duration::from_millis(5), is_eager: false });
    for position in 1..=50 {
        writer.append(one(position)).unwrap();
    }
    let journal = writer.stop().unwrap();
    assert_eq!(journal.next_position(GROUP), 51);
    disk.crash(0);
    assert_eq!(open(&disk, SEGMENT).unwrap().1.records, 50);
}

#[test]
fn zeros_written_ahead_overwrite_no_record_and_do_not_lengthen_a_segment() {
    const SEGMENT: u64 = 1_200 * 1024;
    let disk = MemDisk::new();
    let options = JournalOptions { fill_spare: true, ..support::options(SEGMENT) };
    let reopen = || Journal::open(Arc::new(disk.clone()), options, Arc::new(support::FastSigner)).unwrap();
    let mut position = 0;
    for life in 0..4 {
        let (journal, report) = reopen();
        assert_eq!((report.records, report.torn), (position, None));
        let (send, events) = mpsc::channel();
        let writer = Writer::start(journal, WriterOptions::default(), move |event| _ = send.send(event)).unwrap();
        for len in [100, 60_000, 200_000, 100, 90_000, 90_000, 90_000, 90_000, 100] {
            position += 1;
            writer.append(Append { said: vec![record(position, len, 0)], ..one(position) }).unwrap();
            flushed(&events);
        }
        assert_eq!(writer.stop().unwrap().disk_len() % SEGMENT, 0);
        disk.crash(life);
    }
    assert_eq!(dump(&reopen().0, GROUP).len() as u64, position);
}

#[test]
fn only_a_journal_that_has_used_up_a_segment_with_small_records_fills_its_spare() {
    const SEGMENT: u64 = 64 * 1024;
    let disk = MemDisk::new();
    let options = JournalOptions { fill_spare: true, ..support::options(SEGMENT) };
    let (mut journal, _) = Journal::open(Arc::new(disk.clone()), options, Arc::new(support::FastSigner)).unwrap();
    for (zeros, count) in [(0, 10), (SEGMENT, 1), (0, 1)] {
        let before = disk.counts().written_len;
        assert!(journal.prepare());
        assert_eq!(disk.counts().written_len - before, zeros);
        support::append(&mut journal, count, 40_000 / count as usize);
        support::append(&mut journal, count, 40_000 / count as usize);
    }
    for _ in 0..2 {
        support::append(&mut journal, 1, 100);
        journal.renew().unwrap();
        let before = disk.counts().written_len;
        assert!(journal.prepare());
        assert_eq!(disk.counts().written_len, before, "an erasure does not cost a segment of zeros");
    }
}

#[test]
fn zeros_are_written_once_from_the_end_of_a_small_frame_even_on_a_full_disk() {
    const SEGMENT: usize = 1_200 * 1024;
    const HEADER_LEN: usize = 512;
    const FILL_LEN: usize = 512 * 1024;
    const NAME: &str = "segment-0000000000000001";
    let disk = MemDisk::new();
    disk.set_budget(Some(SEGMENT as u64));
    let options = JournalOptions { fill_spare: true, ..support::options(SEGMENT as u64) };
    let (journal, _) = Journal::open(Arc::new(disk.clone()), options, Arc::new(support::FastSigner)).unwrap();
    let file = disk.open(NAME).unwrap();
    let (send, events) = mpsc::channel();
    let writer = Writer::start(journal, WriterOptions::default(), move |event| _ = send.send(event)).unwrap();
    let mut end = HEADER_LEN;
    // Small records earn further zeros, and a large one does not.
    let frames =
        [(1, 100, true), (1, 100, false), (60, 10_000, false), (1, 100, true), (1, 530_000, false), (1, 100, false)];
    let mut position = 1;
    for (count, len, fills) in frames {
        // Reserved space reads as zeros too, so a marker shows which bytes the writer overwrites.
        file.write_at(&vec![0xff; SEGMENT - end], end as u64).unwrap();
        writer.append(Append { said: support::records(position, count, len), ..one(position) }).unwrap();
        position += count;
        end += flushed(&events).len;
        let filled = if fills { SEGMENT.min(end + FILL_LEN) } else { end };
        let bytes = disk.bytes(NAME).unwrap();
        assert_eq!(bytes.len(), SEGMENT);
        assert!(bytes[end..filled].iter().all(|byte| *byte == 0), "frame {position}: zeros are missing");
        assert!(bytes[filled..].iter().all(|byte| *byte == 0xff), "frame {position}: too many zeros");
    }
    drop(writer);
    file.write_at(&vec![0; SEGMENT - end], end as u64).unwrap();
    file.sync().unwrap();
    disk.crash(0);
    let (_, report) = open(&disk, SEGMENT as u64).unwrap();
    assert_eq!((report.records, report.torn), (65, None));
}

#[test]
fn a_stopped_writer_has_ended_what_made_its_spare() {
    for _ in 0..20 {
        let (writer, _events) = start(&MemDisk::new(), WriterOptions::default());
        assert!(writer.stop().unwrap().prepare(), "a thread still makes a spare");
    }
}

#[test]
fn a_failed_flush_is_told_once_and_nothing_more_is_taken() {
    let disk = MemDisk::new();
    let (writer, events) = start(&disk, WriterOptions::default());
    writer.append(one(1)).unwrap();
    flushed(&events);
    // The spare segment is made on another thread and flushed too: whichever comes first fails.
    disk.power_off_after(0);
    writer.append(one(2)).unwrap();
    assert!(matches!(events.recv_timeout(PATIENCE).unwrap(), Event::Failed(AppendError::Io { .. })));
    assert!(matches!(writer.append(one(3)), Err(Refused::Stopped(_))));
    assert!(matches!(writer.trim(GROUP, base(1)), Err(AppendError::Poisoned)));
    assert!(writer.stop().is_some());
    assert!(events.recv_timeout(PATIENCE).is_err(), "nothing more was told");
}

#[test]
fn an_append_that_no_flush_can_hold_is_given_back() {
    let disk = MemDisk::new();
    let (writer, _events) = start(&disk, WriterOptions::default());
    let mut append = one(1);
    append.said = vec![record(1, SEGMENT as usize, 0)];
    assert!(matches!(writer.append(append), Err(Refused::TooLarge(_))));
}

#[test]
fn a_queue_that_is_full_pushes_back() {
    let disk = MemDisk::new();
    let (writer, events) = start(&disk, WriterOptions { flush_delay: Duration::from_millis(100), is_eager: false });
    let empty = || Append {
        group: GROUP,
        incarnation: Incarnation(1),
        said: Vec::new(),
        kept: vec![support::kept(store::journal::KeptKind(200), b"x")],
    };
    let mut taken = 0;
    let refused = loop {
        match writer.append(empty()) {
            Ok(()) => taken += 1,
            Err(refused) => break refused,
        }
        assert!(taken < 1_000_000, "the queue has no end");
    };
    assert!(matches!(refused, Refused::Full(_)));
    let mut kept = 0;
    while kept < taken {
        kept += flushed(&events).kept;
    }
    writer.append(empty()).unwrap();
}

#[test]
fn trimming_and_erasing_go_through_the_thread() {
    let disk = MemDisk::new();
    let (writer, events) = start(&disk, WriterOptions::default());
    for position in 1..=20 {
        writer.append(one(position)).unwrap();
    }
    let mut last = 0;
    while last < 20 {
        last =
            flushed(&events).batches.last().map_or(last, |batch| batch.head.position + u64::from(batch.head.count) - 1);
    }
    assert!(writer.erase(GROUP, 7).unwrap());
    assert!(!writer.erase(GROUP, 7).unwrap());
    writer.trim(GROUP, base(15)).unwrap();
    let bodies: Vec<_> = writer.reader().read_from(GROUP, 7).unwrap().map(|record| record.unwrap().body).collect();
    assert_eq!(bodies[0], store::journal::StoredBody::Erased);
    assert_eq!(bodies.len(), 14);
    assert_eq!(writer.stop().unwrap().base(GROUP), Some(base(15)));
}

#[test]
fn a_trim_is_queued_while_the_writer_hangs() {
    let disk = MemDisk::new();
    let (journal, _) = open(&disk, SEGMENT).unwrap();
    let (hang, hung) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let writer = Writer::start(journal, WriterOptions::default(), move |_| {
        let _ = hang.send(());
        let _ = released.recv_timeout(PATIENCE);
    });
    let writer = writer.unwrap();
    writer.append(one(1)).unwrap();
    hung.recv_timeout(PATIENCE).unwrap();
    let (done, outcomes) = mpsc::channel();
    for below in [2, 9] {
        let done = done.clone();
        writer.begin_trim(GROUP, base(below), move |trimmed| done.send(trimmed.is_ok()).unwrap());
    }
    assert_eq!(outcomes.try_iter().count(), 0);
    drop(release);
    assert_eq!(writer.stop().unwrap().base(GROUP), Some(base(2)));
    assert_eq!(outcomes.try_iter().collect::<Vec<_>>(), [true, false]);
}

#[test]
fn a_full_disk_stalls_the_writer_until_there_is_room() {
    let disk = MemDisk::new();
    disk.set_budget(Some(SEGMENT + 1000));
    let (writer, events) = start(&disk, WriterOptions::default());
    let mut position = 1;
    let stalled = loop {
        writer.append(one(position)).unwrap();
        position += 1;
        match events.recv_timeout(PATIENCE).unwrap() {
            Event::Flushed(..) => {}
            other => break other,
        }
    };
    assert!(matches!(stalled, Event::Stalled));
    assert!(writer.is_low());
    disk.set_budget(None);
    assert_eq!(flushed(&events).batches[0].head.position, position - 1);
    writer.append(one(position)).unwrap();
    flushed(&events);
}
