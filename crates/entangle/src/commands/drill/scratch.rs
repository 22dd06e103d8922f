//! The directory of a drill's copy. It holds plain data and the cluster key, so it is private and must not stay behind.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use crate::exit::Failure;

const PREFIX: &str = "entangle-drill-";
/// Shows that a drill has created the directory, and is locked while that drill runs.
const LOCK: &str = "drill.lock";
const COPY: &str = "copy";
/// After a signal, the restore still creates files while they are deleted.
const ATTEMPTS_MAX: usize = 100;

pub(super) struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Also deletes what killed drills have left in `parent`.
    pub(super) fn create(parent: &Path) -> Result<Self, Failure> {
        let unusable = |error: io::Error| {
            Failure::failed(format!("{}: {error}; name a writable directory with --scratch", parent.display()))
        };
        for entry in fs::read_dir(parent).map_err(unusable)? {
            let entry = entry.map_err(unusable)?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
                && let Ok(lock) = File::options().write(true).open(entry.path().join(LOCK))
                && lock.try_lock().is_ok()
            {
                Self { path: entry.path(), _lock: lock }.remove()?;
            }
        }
        Self::lock(parent.join(format!("{PREFIX}{}", hex::encode(node::keys::random::<8>())))).map_err(unusable)
    }

    /// Where a group is restored.
    pub(super) fn copy(&self) -> PathBuf {
        self.path.join(COPY)
    }

    pub(super) fn remove_copy(&self) -> Result<(), Failure> {
        remove(&self.copy())
    }

    /// Deletes the lock last, so that the next drill completes an interrupted deletion.
    pub(super) fn remove(self) -> Result<(), Failure> {
        self.remove_copy()?;
        // NFS cannot remove a directory in which a deleted file is still open.
        let path = self.path.clone();
        drop(self);
        remove(&path)
    }

    fn lock(path: PathBuf) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(&path)?;
        // Another drill must never find the file unlocked.
        let unnamed = path.join("drill.new");
        let lock = File::create(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, path.join(LOCK))?;
        Ok(Self { path, _lock: lock })
    }
}

fn remove(path: &Path) -> Result<(), Failure> {
    let mut attempts = 1;
    loop {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && attempts < ATTEMPTS_MAX => attempts += 1,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let path = path.display();
                return Err(Failure::failed(format!("cannot delete the drill's copy in {path}: {error}")));
            }
            _ => return Ok(()),
        }
    }
}
