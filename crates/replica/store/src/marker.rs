//! The marker by which a store is recognised. A mount point whose disk is not mounted is an empty, writable directory:
//! without a marker it would pass for an empty store, and what is written there is hidden once the disk is back.
//!
//! The format is in `docs/internals/formats/vault.md`.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;

/// The marker that one store must hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker(String);

/// Why a store was not recognised.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MarkerError {
    /// There is no marker.
    #[error("its marker is missing, so it is not mounted, or was emptied or replaced")]
    Missing,
    /// There is a marker with other contents.
    #[error("its marker is damaged or belongs to another store")]
    Foreign,
}

impl Marker {
    /// The name of the file or object, at the top of the store.
    pub const NAME: &str = "marker";

    /// The marker of a store. No two stores may have the same identity.
    #[must_use]
    pub fn new(identity: &str) -> Self {
        Self(format!("entangle store 1\n{identity}\n"))
    }

    /// The contents of the file or object.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Compares the contents that were found with this marker.
    pub fn check(&self, found: &[u8]) -> Result<(), MarkerError> {
        if found == self.as_bytes() { Ok(()) } else { Err(MarkerError::Foreign) }
    }

    /// Checks a directory. The outer error means that the marker could not be read. Blocks.
    pub fn check_directory(&self, directory: &Path) -> io::Result<Result<(), MarkerError>> {
        let file = match File::open(directory.join(Self::NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Err(MarkerError::Missing)),
            opened => opened?,
        };
        let mut found = Vec::new();
        file.take(self.0.len() as u64 + 1).read_to_end(&mut found)?;
        Ok(self.check(&found))
    }

    /// The marker in a directory, if it differs from this one only in the last part of its identity. Blocks.
    pub(crate) fn sibling_in(&self, directory: &Path) -> Option<Self> {
        let file = File::open(directory.join(Self::NAME)).ok()?;
        let found = io::read_to_string(file.take(self.0.len() as u64 + 1)).ok()?;
        let is_sibling = found.len() == self.0.len() && found.rsplit_once('/')?.0 == self.0.rsplit_once('/')?.0;
        is_sibling.then_some(Self(found))
    }

    /// Marks an existing directory, atomically and durably. Several machines may do so at once. Blocks.
    pub fn write_directory(&self, directory: &Path) -> io::Result<()> {
        let mut staged =
            tempfile::Builder::new().prefix(".marker").make_in(directory, |path| File::create_new(path))?;
        staged.write_all(self.as_bytes())?;
        staged.as_file().sync_all()?;
        fs::rename(staged.path(), directory.join(Self::NAME))?;
        File::open(directory)?.sync_all()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_recognised_only_by_its_own_marker() {
        let (directory, marker) = (tempfile::tempdir().unwrap(), Marker::new("c-1-0/aws"));
        let check = |marker: &Marker| marker.check_directory(directory.path()).unwrap();
        assert_eq!(check(&marker), Err(MarkerError::Missing));
        marker.write_directory(directory.path()).unwrap();
        assert_eq!(fs::read(directory.path().join("marker")).unwrap(), b"entangle store 1\nc-1-0/aws\n");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert_eq!((check(&marker), check(&Marker::new("c-1-0/aw"))), (Ok(()), Err(MarkerError::Foreign)));
    }
}
