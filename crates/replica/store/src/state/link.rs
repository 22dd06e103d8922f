//! Makes a second state from an open one without copying its rows. fjall never changes a table or value file once a
//! manifest names it, so the two states can share those files through hard links.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use super::manifest::{CURRENT, TABLES};

/// The directories of a keyspace whose files are immutable.
const SHARED: [&str; 2] = ["tables", "blobs"];
/// How often the files of a keyspace are listed while compactions keep changing its manifest.
const ATTEMPTS_MAX: usize = 20;

/// Fills the empty directory `to`, durably. No batch may be written to `from` meanwhile.
pub(super) fn link(from: &Path, to: &Path) -> io::Result<()> {
    // The logs come first: fjall removes one only after the tables have its rows.
    for name in names(from)?.iter().filter(|name| name.as_encoded_bytes().ends_with(b".jnl") || *name == "version") {
        unless_gone(copy(&from.join(name), &to.join(name)))?;
    }
    File::create(to.join("lock"))?;
    for keyspace in names(&from.join(TABLES))? {
        link_keyspace(&from.join(TABLES).join(&keyspace), &to.join(TABLES).join(&keyspace))?;
    }
    sync(&to.join(TABLES)).and_then(|()| sync(to))
}

/// Also links files that the manifest does not name. fjall removes those links when it opens the new state.
fn link_keyspace(from: &Path, to: &Path) -> io::Result<()> {
    let shared: Vec<&str> = SHARED.into_iter().filter(|directory| from.join(directory).is_dir()).collect();
    fs::create_dir_all(to)?;
    shared.iter().try_for_each(|directory| fs::create_dir(to.join(directory)))?;
    let mut linked = BTreeSet::new();
    for _ in 0..ATTEMPTS_MAX {
        let current = fs::read(from.join(CURRENT))?;
        let number = current.first_chunk().map(|number| u64::from_le_bytes(*number)).ok_or(ErrorKind::InvalidData)?;
        let manifest = format!("v{number}");
        unless_gone(copy(&from.join(&manifest), &to.join(&manifest)))?;
        for directory in &shared {
            for file in names(&from.join(directory))?.into_iter().map(|name| Path::new(directory).join(name)) {
                if linked.insert(file.clone()) {
                    unless_gone(fs::hard_link(from.join(&file), to.join(&file)))?;
                }
            }
        }
        // A file is removed only after a later manifest has dropped it.
        if fs::read(from.join(CURRENT))? == current {
            let mut file = File::create(to.join(CURRENT))?;
            file.write_all(&current).and_then(|()| file.sync_all())?;
            return shared.iter().try_for_each(|directory| sync(&to.join(directory))).and_then(|()| sync(to));
        }
    }
    Err(io::Error::other("compactions keep changing the files of the state"))
}

fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to).and_then(|_| sync(to))
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn unless_gone(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
