//! Side records: the readable part of entries, and the only one that can be erased.

use core::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{LogError, LogFiles, Named, failed};

/// Places that [`LogFiles::visit_sides`] looks up at a time, and bytes of records that it reads at a time, but for a longer one.
const ENDS_AT_A_TIME: u64 = 4096;
const SIDES_LEN: u64 = 1 << 20;

/// What [`LogFiles::visit_sides`] calls for each entry: its index and its side record.
pub type VisitSide<'a> = dyn FnMut(u64, &[u8]) -> ControlFlow<()> + 'a;

const REDO: &str = "side-redo";
const REDO_MAGIC: [u8; 8] = *b"ENTLGRDO";
const REDO_FIXED_LEN: usize = 24;

impl LogFiles {
    /// The side record of an entry.
    pub fn side(&self, index: u64) -> Result<Bytes, LogError> {
        self.check(index.saturating_add(1), self.len())?;
        let (start, len) = self.side_place(index)?;
        let bytes = self.side.read(start, len)?;
        let record_len = self.record_in(index, &bytes)?.len();
        Ok(Bytes::from(bytes).slice(4..4 + record_len))
    }

    /// Gives the side records of a range in order, until `visit` breaks. They are read many at a time: for whoever looks through
    /// a long history.
    pub fn visit_sides(&self, range: Range<u64>, visit: &mut VisitSide<'_>) -> Result<(), LogError> {
        self.check(range.end, self.len())?;
        let (mut index, mut start) = (range.start, self.side_end(range.start)?);
        while index < range.end {
            let ends = self.side_index.read_range(index..range.end.min(index + ENDS_AT_A_TIME), 8)?;
            let ends: Vec<u64> = ends.as_chunks::<8>().0.iter().map(|end| u64::from_be_bytes(*end)).collect();
            let mut ends = &ends[..];
            while !ends.is_empty() {
                let count = ends.iter().take_while(|end| end.saturating_sub(start) <= SIDES_LEN).count().max(1);
                let (these, rest) = ends.split_at(count);
                let lens = side_lens(start, these).ok_or_else(|| self.misplaced(index))?;
                let bytes = self.side.read(start, lens.iter().sum())?;
                let mut left = &bytes[..];
                for len in lens {
                    let (place, behind) = left.split_at(len);
                    if visit(index, self.record_in(index, place)?).is_break() {
                        return Ok(());
                    }
                    (left, index) = (behind, index + 1);
                }
                (start, ends) = (start + bytes.len() as u64, rest);
            }
        }
        Ok(())
    }

    /// The record in a place that begins with its length.
    fn record_in<'a>(&self, index: u64, place: &'a [u8]) -> Result<&'a [u8], LogError> {
        let record =
            place.split_first_chunk::<4>().and_then(|(len, rest)| rest.get(..u32::from_be_bytes(*len) as usize));
        record
            .ok_or_else(|| self.side.damaged(&format!("the record of entry {index} is longer than its allotted space")))
    }

    /// Replaces the side record of a durable entry. See [`LogFiles::replace_sides`].
    pub fn replace_side(&self, index: u64, side: &[u8]) -> Result<(), LogError> {
        self.replace_sides(&[(index, side.to_vec())])
    }

    /// Replaces side records of durable entries, in place and durably: by such from which what is to be forgotten has been taken. None may
    /// be longer than the old one. All are replaced or none, whatever a crash cuts short. Appending waits meanwhile, so give a few
    /// hundred at a time.
    pub fn replace_sides(&self, sides: &[(u64, Vec<u8>)]) -> Result<(), LogError> {
        let mut writer = self.writer()?;
        let mut places = Vec::with_capacity(sides.len());
        for (index, side) in sides {
            self.check(index.saturating_add(1), writer.mark.current.len)?;
            let (start, len) = self.side_place(*index)?;
            if side.len() + 4 > len {
                return Err(LogError::TooLong(*index));
            }
            let mut bytes = vec![0; len];
            bytes[..4]
                .copy_from_slice(&u32::try_from(side.len()).map_err(|_| LogError::TooLong(*index))?.to_be_bytes());
            bytes[4..4 + side.len()].copy_from_slice(side);
            places.push((start, bytes));
        }
        if places.is_empty() {
            return Ok(());
        }
        let redo = Named::create_or_open(self.disk.as_ref(), REDO)?;
        let content: Vec<u8> = places.iter().flat_map(|(start, bytes)| encode_redo(*start, bytes)).collect();
        let replaced = (|| {
            redo.write(&content, 0)?;
            redo.sync()?;
            self.sync_names()?;
            self.carry_out(places.iter().map(|(start, bytes)| (*start, &bytes[..])))
        })();
        replaced.inspect_err(|_| writer.poisoned = true)
    }

    /// Completes replacements that a crash cut short, or drops such as had not begun.
    pub(super) fn redo(&self) -> Result<(), LogError> {
        let file = match self.disk.open(REDO) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(failed(&self.disk.locate(REDO), source)),
        };
        let named = Named { file, name: self.disk.locate(REDO) };
        let len = named.file.len().map_err(|source| failed(&named.name, source))?;
        let bytes = named.read(0, usize::try_from(len).unwrap_or(usize::MAX))?;
        let side_len = self.writer.lock().side_len;
        let (mut rest, mut places) = (&bytes[..], Vec::new());
        while let Some((start, place, behind)) = decode_redo(rest) {
            places.push((start, place));
            rest = behind;
        }
        let is_whole = rest.is_empty();
        let is_within = places.iter().all(|(start, place)| start.saturating_add(place.len() as u64) <= side_len);
        // One that is not whole was not durable, and then nothing was replaced.
        if is_whole && is_within { self.carry_out(places.into_iter()) } else { self.drop_redo() }
    }

    fn carry_out<'a>(&self, places: impl Iterator<Item = (u64, &'a [u8])>) -> Result<(), LogError> {
        for (start, bytes) in places {
            self.side.write(bytes, start)?;
        }
        self.side.sync()?;
        self.drop_redo()
    }

    fn drop_redo(&self) -> Result<(), LogError> {
        self.disk.remove(REDO).map_err(|source| failed(&self.disk.locate(REDO), source))?;
        self.sync_names()
    }

    fn sync_names(&self) -> Result<(), LogError> {
        self.disk.sync_dir().map_err(|source| failed(&self.disk.locate(""), source))
    }

    /// Where in `side` the record of an entry stands: offset and length, its length word included.
    fn side_place(&self, index: u64) -> Result<(u64, usize), LogError> {
        let (start, end) = (self.side_end(index)?, self.side_end(index + 1)?);
        side_len(start, end).map(|len| (start, len)).ok_or_else(|| self.misplaced(index))
    }

    fn misplaced(&self, index: u64) -> LogError {
        self.side_index.damaged(&format!("entry {index} ends at the wrong offset"))
    }

    /// Where the side records of the first `len` entries end.
    pub(super) fn side_end(&self, len: u64) -> Result<u64, LogError> {
        let Some(last) = len.checked_sub(1) else { return Ok(0) };
        let bytes = self.side_index.read(last * 8, 8)?;
        let mut word = [0; 8];
        word.copy_from_slice(&bytes);
        Ok(u64::from_be_bytes(word))
    }
}

/// The length of a place from its start to its end, if it can be one.
fn side_len(start: u64, end: u64) -> Option<usize> {
    let len = usize::try_from(end.checked_sub(start)?).ok()?;
    (4..=types::limits::SIDE_LEN_MAX + 4).contains(&len).then_some(len)
}

/// The lengths of consecutive places.
fn side_lens(mut start: u64, ends: &[u64]) -> Option<Vec<usize>> {
    ends.iter().map(|end| side_len(core::mem::replace(&mut start, *end), *end)).collect()
}

fn encode_redo(start: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(REDO_FIXED_LEN + bytes.len() + 4);
    out.extend_from_slice(&REDO_MAGIC);
    out.extend_from_slice(&start.to_be_bytes());
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(bytes);
    let crc = crc_fast::crc32_iscsi(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

/// The first of the replacements that stand one behind the other: where to, what, and the rest.
fn decode_redo(bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (fixed, _) = bytes.split_first_chunk::<REDO_FIXED_LEN>()?;
    let len = u32::from_be_bytes([fixed[16], fixed[17], fixed[18], fixed[19]]) as usize;
    let (content, behind) = bytes.split_at_checked(REDO_FIXED_LEN + len)?;
    let (crc, behind) = behind.split_first_chunk::<4>()?;
    if fixed[..8] != REDO_MAGIC || crc_fast::crc32_iscsi(content).to_be_bytes() != *crc {
        return None;
    }
    let (start, _) = fixed[8..].split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*start), &content[REDO_FIXED_LEN..], behind))
}
