//! Empties a data directory that a rescue has begun to fill and has not finished.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use store::vault::Vault;

use crate::config::{AWAITS_DATA, KEYS_INSIDE};
use crate::error::StartError;
use crate::host::folder::{RESTORED, RESTORING, is_own_entry};

/// Takes the directory's lock, and removes what was made since [`super::DataFolder::begin`]. Any other directory is left alone,
/// such as one with a store, or with a restore that can be resumed.
pub fn clear_unfinished(root: &Path) -> Result<(), StartError> {
    clear(root).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => StartError::InUse { path: root.join("lock") },
        _ => StartError::Io { path: root.to_owned(), source },
    })
}

fn clear(root: &Path) -> io::Result<()> {
    let has = |name: &str| root.join(name).try_exists();
    let is_unfinished = || Ok::<_, io::Error>(has(RESTORED)? && !has("format")? && !has(RESTORING)?);
    if !is_unfinished()? {
        return Ok(());
    }
    let lock = root.join("lock");
    let _lock = files::try_lock(File::create(&lock)?, &lock)?;
    // Its process may have finished before the lock was taken.
    if !is_unfinished()? {
        return Ok(());
    }
    // A disk that stays in use is reported when it is named again.
    let _ = Vault::release_disks(&root.join("vault"));
    for entry in fs::read_dir(root)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if is_own_entry(name) && ![AWAITS_DATA, KEYS_INSIDE, RESTORED, "lock"].contains(&name) {
            if path.is_dir() { fs::remove_dir_all(&path)? } else { fs::remove_file(&path)? }
        }
    }
    // The marker goes last, so that this can be interrupted too.
    fs::remove_file(lock)?;
    fs::remove_file(root.join(RESTORED))
}
