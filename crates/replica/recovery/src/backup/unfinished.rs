//! A data directory that a restore is filling (`docs/internals/formats/repository.md`).
//!
//! Its marker names the backup, so that only a restore of the same backup continues in it. The `format` file is written last, and no
//! node starts without it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bodies::keys::random;
use node::error::StartError;
use node::stopped::{DataFolder, RESTORING, RESTORING_NEW, write_durably};
use types::GroupId;

use super::{BackupError, io_at};

const HEADER: &str = "entangle-restoring-v1";
/// The directory of downloaded segments.
const DOWNLOADS: &str = "downloads";

/// Fails if a restore into this data directory has begun and not finished.
pub fn refuse_unfinished(data: &Path) -> Result<(), StartError> {
    DataFolder::refuse_unfinished(data)
}

/// Keeps nodes from starting on a new data directory until a restore or a rescue has filled it.
pub fn await_data(data: &Path) -> Result<(), StartError> {
    DataFolder::await_data(data)
}

/// Fails if a restore or a rescue into this data directory has not succeeded.
pub fn refuse_incomplete(data: &Path) -> Result<(), StartError> {
    DataFolder::refuse_incomplete(data)
}

/// The locked target of a restore.
pub(crate) struct Unfinished {
    pub(crate) folder: DataFolder,
    marker: String,
    /// Whether the directory existed before this run, and so may be a mount point.
    existed: bool,
    /// Whether an earlier run began the restore.
    pub(crate) is_resumed: bool,
}

impl Unfinished {
    /// The backup of an interrupted restore into this directory.
    pub(crate) fn backup_in(data: &Path) -> Option<String> {
        DataFolder::refuse_unfinished(data).err()?;
        Some(parse(&fs::read_to_string(data.join(RESTORING)).ok()?)?.0.to_owned())
    }

    /// Begins or resumes the restore of a backup with this name and ledger root. Of an earlier run, only downloads are kept.
    pub(crate) fn open(data: &Path, backup: &str, root: &[u8; 32]) -> Result<Self, BackupError> {
        let (existed, root, path) = (data.symlink_metadata().is_ok(), hex::encode(root), data.join(RESTORING));
        let not_empty = || BackupError::NotEmpty(data.to_owned());
        let folder = DataFolder::lock_for_restore(data)?.ok_or_else(not_empty)?;
        let (marker, is_resumed) = match fs::read_to_string(&path) {
            Ok(marker) => (marker, true),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let marker = format!("{HEADER}\n{backup}\n{root}\n{}\n", hex::encode(random::<16>()));
                write_durably(&path, marker.as_bytes()).map_err(io_at(&path))?;
                (marker, false)
            }
            Err(error) => return Err(io_at(&path)(error)),
        };
        let begun = parse(&marker).ok_or_else(not_empty)?;
        if begun != (backup, root.as_str()) {
            return Err(BackupError::OtherRestore { path: data.to_owned(), backup: begun.0.to_owned() });
        }
        folder.reset_for_restore()?;
        Ok(Self { folder, marker, existed, is_resumed })
    }

    /// Where downloaded segments wait until the restore has finished.
    pub(crate) fn downloads(&self) -> PathBuf {
        self.folder.root().join(DOWNLOADS)
    }

    /// Checks that a keys directory is empty, after removing what an earlier run of this restore has written there.
    pub(crate) fn reset_keys(&self, keys: &Path) -> Result<(), BackupError> {
        if fs::read_to_string(keys.join(RESTORING)).is_ok_and(|marker| marker == self.marker) {
            for entry in fs::read_dir(keys).map_err(io_at(keys))? {
                let path = entry.map_err(io_at(keys))?.path();
                let is_kept = path.file_name().is_some_and(|name| name == RESTORING || files::is_volume_entry(name));
                if !is_kept && !path.is_dir() {
                    fs::remove_file(&path).map_err(io_at(&path))?;
                }
            }
            fs::remove_file(keys.join(RESTORING)).map_err(io_at(keys))?;
            // Fails, as intended, for a mount point.
            let _ = fs::remove_dir(keys);
        }
        // Operators may provide the credentials of vaults while the restore runs.
        let is_empty = files::is_empty(keys, &[RESTORING_NEW, "vaults"]).map_err(io_at(keys))?;
        if is_empty { Ok(()) } else { Err(BackupError::NotEmpty(keys.to_owned())) }
    }

    /// Marks an empty keys directory as this restore's, before any key is written.
    pub(crate) fn claim_keys(&self, keys: &Path) -> Result<(), BackupError> {
        self.reset_keys(keys)?;
        let written =
            fs::create_dir_all(keys).and_then(|()| write_durably(&keys.join(RESTORING), self.marker.as_bytes()));
        written.map_err(io_at(keys))
    }

    /// Lets nodes start on the directory.
    pub(crate) fn finish(&self, group: GroupId, keys: Option<&Path>) -> Result<(), BackupError> {
        // First, because a copy of the rows that stayed behind would outlive erasures.
        match fs::remove_dir_all(self.downloads()) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(io_at(&self.downloads())(error)),
            _ => self.folder.finish_for(group)?,
        }
        // Beside a `format` file the markers mean nothing.
        for directory in [self.folder.root()].into_iter().chain(keys) {
            let _ = fs::remove_file(directory.join(RESTORING));
        }
        Ok(())
    }

    /// Removes everything that the restore has written to the data directory.
    pub(crate) fn clear(&self) {
        let _ = fs::remove_dir_all(self.downloads());
        self.folder.clear(true);
        let _ = fs::remove_file(self.folder.root().join(RESTORING));
        if !self.existed {
            let _ = fs::remove_dir(self.folder.root());
        }
    }
}

/// The backup and the root in a marker.
fn parse(marker: &str) -> Option<(&str, &str)> {
    let mut lines = marker.lines();
    lines.next().filter(|header| *header == HEADER)?;
    lines.next().zip(lines.next())
}
