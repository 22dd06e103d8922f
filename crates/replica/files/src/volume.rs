//! Directories and key files on mounted volumes.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::Access;
use rustix::process::{getegid, geteuid, getgroups};

/// Whether a file system or its tools create an entry of this name at the root of an otherwise empty volume.
#[must_use]
pub fn is_volume_entry(name: &OsStr) -> bool {
    const NAMES: [&str; 8] =
        ["lost+found", ".snapshot", ".snapshots", ".zfs", ".DS_Store", ".Trashes", ".fseventsd", ".Spotlight-V100"];
    NAMES.iter().any(|known| name == *known)
}

/// Whether a directory is missing, or has only [volume entries](is_volume_entry) and the names in `ignored`.
pub fn is_empty(directory: &Path, ignored: &[&str]) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(true),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if !is_volume_entry(&name) && !ignored.iter().any(|ignored| name == *ignored) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a file's permissions are strict enough for a key: no access for others, and group access only for a group
/// of this process. Kubernetes grants such access to every file of a volume when a pod sets `fsGroup`.
#[must_use]
pub fn is_private(file: &Metadata) -> bool {
    let is_own_group = || {
        let is_supplementary = getgroups().is_ok_and(|groups| groups.iter().any(|group| group.as_raw() == file.gid()));
        is_supplementary || getegid().as_raw() == file.gid() || geteuid().is_root()
    };
    file.mode() & 0o007 == 0 && (file.mode() & 0o070 == 0 || is_own_group())
}

/// Whether this process may create an entry at `path`, judged by its parent directory.
#[must_use]
pub fn can_create(path: &Path) -> bool {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    rustix::fs::access(parent, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}
