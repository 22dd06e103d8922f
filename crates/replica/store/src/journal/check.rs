//! Checks that the next start could read a journal that is being written.

use super::error::OpenError;
use super::layout::{FRAME_HEADER_LEN, Frame, FrameHeader};
use super::read::Reader;
use super::scan::{damage, read_header};
use super::segment::segment_name;
use super::shelf::Segment;
use super::window::Window;
use crate::disk::Disk;

/// A segment that the next start would refuse or cut short.
#[derive(Debug)]
pub struct DamagedSegment {
    /// The damage is gone once [`Reader::oldest`] is above this.
    pub sequence: u64,
    /// The journal still writes to this segment.
    pub is_current: bool,
    /// What is wrong.
    pub error: OpenError,
}

impl Reader {
    /// Reads every durable frame, by the name of its file and past the page cache. Returns the newest damaged segment.
    /// `progress` gets the bytes of each frame, and ends the check by returning false.
    pub fn check(&self, progress: &mut dyn FnMut(u64) -> bool) -> Option<DamagedSegment> {
        let segments = self.shelf.segments.read().clone();
        segments.iter().rev().enumerate().find_map(|(age, segment)| {
            let (sequence, is_current) = (segment.sequence, age == 0);
            let error = check_segment(self.shelf.disk.as_ref(), segment, is_current, progress).err()?;
            (sequence >= self.oldest()).then_some(DamagedSegment { sequence, is_current, error })
        })
    }
}

fn check_segment(
    disk: &dyn Disk,
    segment: &Segment,
    is_current: bool,
    progress: &mut dyn FnMut(u64) -> bool,
) -> Result<(), OpenError> {
    let place = &segment.place;
    let io = |source| OpenError::Io { file: place.clone(), source };
    let file = disk.open(&segment_name(segment.sequence)).map_err(io)?;
    let (len, is_same) = (file.len().map_err(io)?, file.identity() == segment.file.identity());
    file.evict();
    let mut window = Window::new(file);
    let (header, _) = read_header(&mut window, len, place)?;
    if !is_same || header.nonce != segment.nonce || header.len != len {
        return Err(damage(place, 0, "the file was replaced or truncated"));
    }
    let (crc, mut offset, mut number) = (segment.crc(), segment.marks[0].offset, header.number);
    while offset < segment.end {
        let damaged = || damage(place, offset, "a frame fails its checksum");
        let frame = FrameHeader::decode(window.bytes(offset, FRAME_HEADER_LEN).map_err(io)?, &crc);
        let frame = frame.filter(|frame| frame.number == number).ok_or_else(damaged)?;
        Frame::decode(window.bytes(offset, frame.frame_len()).map_err(io)?, &frame, &crc).map_err(|_| damaged())?;
        (offset, number) = (offset + frame.frame_len() as u64, number + 1);
        if !progress(frame.frame_len() as u64) {
            return Ok(());
        }
    }
    // A start takes bytes after the end of the current segment for a torn write, and removes them.
    if !is_current
        && !segment.is_reused
        && let Some(at) = window.first_nonzero(offset, len).map_err(io)?
    {
        return Err(damage(place, at, "the unused end of the segment is not zero"));
    }
    Ok(())
}
