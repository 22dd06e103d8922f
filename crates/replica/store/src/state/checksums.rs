//! Compares the table and value files of an open keyspace with the checksums in its manifest.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use fjall::{AbstractTree as _, Keyspace};
use xxhash_rust::xxh3::Xxh3;

use super::StateError;

const READ_LEN: usize = 1 << 20;

/// See [`super::FjallState::check_files`].
pub(super) fn check(keyspace: &Keyspace, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
    // Holding the version would keep replaced files on the disk for as long as a paced check takes.
    let files: Vec<_> = {
        let version = keyspace.tree.current_version();
        let tables = version.iter_tables().map(|table| (table.path.to_path_buf(), table.checksum().into_u128()));
        tables
            .chain(version.blob_files.iter().map(|file| (file.path().to_owned(), file.checksum().into_u128())))
            .collect()
    };
    let is_current = |path: &Path| {
        let version = keyspace.tree.current_version();
        version.iter_tables().any(|table| table.path.as_path() == path)
            || version.blob_files.iter().any(|file| file.path() == path)
    };
    for (path, expected) in files {
        let name = || path.display().to_string();
        match checksum(&path, progress) {
            Ok(None) => break,
            Ok(Some(found)) if found == expected => {}
            _ if !is_current(&path) => {}
            Ok(Some(_)) => {
                return Err(StateError::Damaged { folder: name(), reason: "it fails its checksum".to_owned() });
            }
            Err(error) => return Err(StateError::of_io(name(), error)),
        }
    }
    Ok(())
}

/// `None` if `progress` has ended the check.
fn checksum(path: &Path, progress: &mut dyn FnMut(u64) -> bool) -> std::io::Result<Option<u128>> {
    let (mut file, mut hasher, mut buffer) = (File::open(path)?, Xxh3::new(), vec![0; READ_LEN]);
    crate::disk::evict(&file);
    loop {
        let len = file.read(&mut buffer)?;
        if len == 0 {
            return Ok(Some(hasher.digest128()));
        }
        hasher.update(&buffer[..len]);
        if !progress(len as u64) {
            return Ok(None);
        }
    }
}
