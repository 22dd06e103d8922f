//! Side records: the readable part of entries, and the only one that can be erased.

use core::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{LogError, LogFiles, Named, TILE, failed, sync_names};

/// What [`LogFiles::visit_sides`] calls for each entry: its index and its side record.
pub type VisitSide<'a> = dyn FnMut(u64, &[u8]) -> ControlFlow<()> + 'a;

pub(super) const REDO: &str = "side-redo";
const REDO_MAGIC: [u8; 8] = *b"ENTLGRDO";
const REDO_FIXED_LEN: usize = 24;

impl LogFiles {
    /// The side record of an entry.
    pub fn side(&self, index: u64) -> Result<Bytes, LogError> {
        let (files, archived, _) = self.split(index..index.saturating_add(1))?;
        if archived.is_empty() {
            return self.watch(files.side(index));
        }
        Ok(self.archive()?.tile(index / TILE)?[(index % TILE) as usize].side.clone())
    }

    /// Gives the side records of a range in order, unchecked, until `visit` breaks. They are read many at a time.
    pub fn visit_sides(&self, range: Range<u64>, visit: &mut VisitSide<'_>) -> Result<(), LogError> {
        let (files, archived, local) = self.split(range)?;
        if self.visit_archived(archived, &mut |index, row| visit(index, &row.side))?.is_break() {
            return Ok(());
        }
        self.watch(files.visit_sides(local, visit)).map(drop)
    }

    /// Replaces the side record of a durable entry. See [`LogFiles::replace_sides`].
    pub fn replace_side(&self, index: u64, side: &[u8]) -> Result<(), LogError> {
        self.replace_sides(&[(index, side.to_vec())])
    }

    /// Replaces side records of durable entries, in place and durably: by such from which what is to be forgotten has been taken. None may
    /// be longer than the old one. All are replaced or none, whatever a crash cuts short. Appending waits meanwhile, so give a few
    /// hundred at a time. Entries below the floor are passed over.
    pub fn replace_sides(&self, sides: &[(u64, Vec<u8>)]) -> Result<(), LogError> {
        let _maintenance = self.maintenance.lock();
        let (mut writer, files) = (self.writer()?, self.row_files());
        let mut places = Vec::with_capacity(sides.len());
        for (index, side) in sides.iter().filter(|(index, _)| *index >= files.floor) {
            self.check(index.saturating_add(1), writer.mark.current.len)?;
            let (start, len) = files.side_place(*index)?;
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
            sync_names(self.disk.as_ref())?;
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
        let files = self.row_files();
        for (start, bytes) in places {
            files.side.write(bytes, start)?;
        }
        files.side.sync()?;
        self.drop_redo()
    }

    fn drop_redo(&self) -> Result<(), LogError> {
        self.disk.remove(REDO).map_err(|source| failed(&self.disk.locate(REDO), source))?;
        sync_names(self.disk.as_ref())
    }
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
