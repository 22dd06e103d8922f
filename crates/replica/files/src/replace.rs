//! Replaces small files atomically: a reader or a crash finds the old content or the new, never a part.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Who may read a new file.
#[derive(Clone, Copy, Debug)]
pub enum Readers {
    /// Only its owner.
    Owner = 0o600,
    /// Everyone that the umask allows.
    Any = 0o666,
}

/// Replaces a file through one with the extension `new`, and makes the change durable.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(path, &path.with_extension("new"), bytes, Readers::Any).and_then(|()| sync_parent(path))
}

/// Replaces a file that only its owner may read, through one with the extension `partial`, and makes the change durable.
/// A secret of a [sealed](crate::sealed) keys directory is encrypted.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    crate::sealed::write(path, text)
}

pub(crate) fn replace_private(path: &Path, text: &str) -> io::Result<()> {
    replace(path, &path.with_added_extension("partial"), text.as_bytes(), Readers::Owner)?;
    sync_parent(path)
}

/// Writes and syncs `temporary`, and renames it to `path`. After an error, `path` is unchanged. Until [`sync_parent`] has
/// succeeded, a crash may bring the old content back.
pub fn replace(path: &Path, temporary: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    // A leftover could have wider permissions, or be a link. If it cannot be removed, creating the file reports the error.
    let _ = fs::remove_file(temporary);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(readers as u32).open(temporary)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| fs::rename(temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(temporary)))
}

/// Makes the directory entry of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
