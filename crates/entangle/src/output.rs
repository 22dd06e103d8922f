//! Standard output. A failed write fails the command, and secrets that it held are saved elsewhere.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::exit::Failure;

/// The first write that has failed.
static FAILURE: OnceLock<Failure> = OnceLock::new();

pub(crate) fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Remembers a failed write for [`failure`]. A reader that closes its pipe, as `head` does, has all that it wants.
pub(crate) fn record(written: io::Result<()>) {
    if let Err(error) = written
        && error.kind() != ErrorKind::BrokenPipe
    {
        fail(&error, "any change that the command has made stays in effect");
    }
}

/// Why the output is incomplete, if it is.
pub(crate) fn failure() -> Option<&'static Failure> {
    FAILURE.get()
}

/// Writes secrets that cannot be read back. If that fails they go to a private file, because standard error is often a log.
pub(crate) fn write_secrets(text: &str) {
    let Err(error) = write(text).and_then(|()| sync()) else { return };
    // The last directory is in memory, so it has space when the disk is full.
    let directories =
        [std::env::var_os("HOME").map(PathBuf::from), Some(std::env::temp_dir()), Some("/dev/shm".into())];
    let advice = match directories.iter().flatten().find_map(|directory| save(directory, text).ok()) {
        Some(path) => format!(
            "the new secrets are in effect, and were saved in {}; store them and delete that file",
            path.display()
        ),
        None => {
            format!("the new secrets are in effect, and no file could be written either, so here they are:\n{text}")
        }
    };
    fail(&error, &advice);
}

fn fail(error: &io::Error, advice: &str) {
    FAILURE.get_or_init(|| Failure::failed(format!("standard output cannot be written: {error}; {advice}")));
}

/// A network file system may report a full disk only now.
fn sync() -> io::Result<()> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
}

/// The file has the mode 0600.
fn save(directory: &Path, text: &str) -> io::Result<PathBuf> {
    let mut file = tempfile::Builder::new().prefix("entangle-secrets-").tempfile_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file.keep()?.1)
}
