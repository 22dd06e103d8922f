//! The mark: how much of the ledger's files is durable.

use super::{LogError, Named};
use crate::disk::{Disk, SECTOR_LEN};

const MAGIC: [u8; 8] = *b"ENTLGMRK";
/// The version of a mark, and the bytes before its checksum. Version 2 adds the floor, and is written only once that is
/// above 0, so that older builds refuse just the files that they would misread.
const VERSIONS: [(u32, usize); 2] = [(1, 40), (2, 48)];
/// The name of the file.
pub(super) const NAME: &str = "mark";

/// What is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Mark {
    pub(super) generation: u64,
    pub(super) len: u64,
    pub(super) side_len: u64,
    /// The first entry in the files. Those below are archived.
    pub(super) floor: u64,
}

/// The file that holds two of them.
pub(super) struct MarkFile {
    pub(super) named: Named,
    pub(super) current: Mark,
    /// A slot did not check when it was opened. A crash may have cut its write short: then nothing relies on it. Or it
    /// was damaged later: then it may be the newer one.
    pub(super) is_torn: bool,
}

impl Mark {
    fn to_slot(self) -> [u8; SECTOR_LEN] {
        let (mut slot, (version, len)) = ([0; SECTOR_LEN], VERSIONS[usize::from(self.floor > 0)]);
        slot[..8].copy_from_slice(&MAGIC);
        slot[8..12].copy_from_slice(&version.to_be_bytes());
        slot[16..24].copy_from_slice(&self.generation.to_be_bytes());
        slot[24..32].copy_from_slice(&self.len.to_be_bytes());
        slot[32..40].copy_from_slice(&self.side_len.to_be_bytes());
        slot[40..48].copy_from_slice(&self.floor.to_be_bytes());
        let crc = crc_fast::crc32_iscsi(&slot[..len]);
        slot[len..len + 4].copy_from_slice(&crc.to_be_bytes());
        slot
    }

    /// `Err` holds the version of a slot that checks and is of another one.
    fn from_slot(slot: &[u8]) -> Result<Option<Self>, u32> {
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&slot[at..at + 8]);
            u64::from_be_bytes(word)
        };
        let checks = |len: usize| {
            let crc = crc_fast::crc32_iscsi(&slot[..len]).to_be_bytes();
            slot[..8] == MAGIC && slot[len..len + 4] == crc && slot[len + 4..].iter().all(|&byte| byte == 0)
        };
        let Some((expected, _)) = VERSIONS.into_iter().find(|(_, len)| checks(*len)) else { return Ok(None) };
        let version = u32::try_from(word(8) >> 32).unwrap_or(u32::MAX);
        if version != expected {
            return Err(version);
        }
        let floor = if version == 1 { 0 } else { word(40) };
        Ok(Some(Self { generation: word(16), len: word(24), side_len: word(32), floor }))
    }
}

impl MarkFile {
    /// Reads the mark. `is_new` says that the other files are empty or not there, so that it may be made.
    pub(super) fn open(disk: &dyn Disk, is_new: bool) -> Result<Self, LogError> {
        let named = Named::create_or_open(disk, NAME)?;
        let mut slots = [0; 2 * SECTOR_LEN];
        named.file.read_at(&mut slots, 0).map_err(|source| super::failed(&named.name, source))?;
        let (mut found, mut is_torn): (Option<Mark>, bool) = (None, false);
        for slot in slots.as_chunks::<SECTOR_LEN>().0 {
            let mark = Mark::from_slot(slot)
                .map_err(|version| LogError::Version { file: named.name.clone(), found: version })?;
            is_torn |= mark.is_none() && slot.iter().any(|&byte| byte != 0);
            found = found.into_iter().chain(mark).max_by_key(|mark| mark.generation);
        }
        let mut file = Self { named, current: found.unwrap_or_default(), is_torn };
        match found {
            // It was durable before the other one was written, which stays as it is, for whoever looks into it.
            Some(_) if is_torn => {
                file.named.sync()?;
                Ok(file)
            }
            // What was found may stand only in the cache of the operating system, and its name too.
            Some(found) => {
                file.write(Mark { generation: found.generation + 1, ..found })?;
                disk.sync_dir().map_err(|source| super::failed(&disk.locate(""), source))?;
                Ok(file)
            }
            None if is_new => {
                file.write(Mark { generation: 1, ..Mark::default() })?;
                disk.sync_dir().map_err(|source| super::failed(&disk.locate(""), source))?;
                Ok(file)
            }
            None => Err(file.named.damaged("both of its slots fail their checksums")),
        }
    }

    /// Creates a file whose only slot holds `mark`.
    pub(super) fn create(named: Named, mark: Mark) -> Result<Self, LogError> {
        let mut file = Self { named, current: mark, is_torn: false };
        file.named.write(&[0; 2 * SECTOR_LEN], 0)?;
        file.write(mark).map(|()| file)
    }

    /// Whether a file holds a valid mark.
    pub(super) fn is_valid(named: &Named) -> Result<bool, LogError> {
        let mut slots = [0; 2 * SECTOR_LEN];
        named.file.read_at(&mut slots, 0).map_err(|source| super::failed(&named.name, source))?;
        Ok(slots.as_chunks::<SECTOR_LEN>().0.iter().any(|slot| matches!(Mark::from_slot(slot), Ok(Some(_)))))
    }

    /// Whether the device still has the current mark.
    pub(super) fn is_stored(&self) -> bool {
        self.named.file.evict();
        let slot = self.named.read((self.current.generation % 2) * SECTOR_LEN as u64, SECTOR_LEN);
        slot.is_ok_and(|slot| slot == self.current.to_slot())
    }

    /// Makes `mark` durable as the current one.
    pub(super) fn write(&mut self, mark: Mark) -> Result<(), LogError> {
        self.named.write(&mark.to_slot(), (mark.generation % 2) * SECTOR_LEN as u64)?;
        self.named.sync()?;
        self.current = mark;
        Ok(())
    }
}
