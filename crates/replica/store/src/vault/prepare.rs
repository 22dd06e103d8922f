//! Creates and checks the directories of a vault.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::{VaultError, io_failed};

const VERSION_FILE: &str = "version";
const VERSION: &str = "entangle vault 1\n";
/// Releases that know no disks refuse this version. They would take the bodies on the disks for lost.
const VERSION_WITH_DISKS: &str = "entangle vault 2\n";

/// Makes the folder a vault, or checks that it is one.
pub(super) fn prepare(folder: &Path) -> Result<(), VaultError> {
    match check(folder) {
        Err(VaultError::Missing(_)) => make(folder).map_err(|error| io_failed(folder, &error)),
        checked => checked.map(drop),
    }
}

/// Refuses a folder of another version, or of none. Returns whether the vault has disks.
pub(super) fn check(folder: &Path) -> Result<bool, VaultError> {
    let version = folder.join(VERSION_FILE);
    let file = version.display().to_string();
    match fs::read(&version) {
        Ok(found) if found == VERSION.as_bytes() => Ok(false),
        Ok(found) if found == VERSION_WITH_DISKS.as_bytes() => Ok(true),
        Ok(found) => Err(VaultError::Version { file, found: String::from_utf8_lossy(&found).into_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(VaultError::Missing(file)),
        Err(error) => Err(io_failed(&version, &error)),
    }
}

/// The version file is the marker of this store. Without it, a write would create its directory in an empty mount point.
pub(super) fn check_mounted(folder: &Path) -> Result<(), VaultError> {
    check(folder).map(|_| ()).map_err(|error| match error {
        VaultError::Missing(file) => VaultError::Io { file, reason: "it is missing; is the disk mounted?".to_owned() },
        other => other,
    })
}

/// Makes all folders first and the version last, so that a vault with a version is a whole one.
pub(super) fn make(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for shard in 0..=u8::MAX {
        fs::create_dir_all(folder.join(format!("{shard:02x}")))?;
    }
    sync(folder)?;
    if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync(parent)?;
    }
    write_version(folder, false)
}

pub(super) fn write_version(folder: &Path, has_disks: bool) -> io::Result<()> {
    let version = if has_disks { VERSION_WITH_DISKS } else { VERSION };
    files::write_durably(&folder.join(VERSION_FILE), version.as_bytes())
}

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
