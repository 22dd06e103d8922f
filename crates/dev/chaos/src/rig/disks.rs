//! Faults of a node's disk, which is a directory here.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use rustix::fs::{CWD, FileType, Mode, OFlags};

/// A disk of the node at a place.
pub(crate) struct Disk {
    pub(crate) place: usize,
    pub(crate) path: PathBuf,
}

/// A disk whose files were replaced by one named pipe, so that opening any of them blocks.
pub(crate) struct Hung {
    pipe: PathBuf,
    /// Each file, and where its contents are meanwhile.
    files: Vec<(PathBuf, PathBuf)>,
}

impl Disk {
    /// Flips a bit in every chunk and shard.
    pub(crate) fn corrupt(&self) -> io::Result<()> {
        for path in self.bodies()? {
            // The node may have removed the file meanwhile.
            let Ok(file) = File::options().read(true).write(true).open(path) else { continue };
            let (mut byte, middle) = ([0], file.metadata()?.len() / 2);
            file.read_exact_at(&mut byte, middle)?;
            file.write_all_at(&[byte[0] ^ 1], middle)?;
        }
        Ok(())
    }

    /// Leaves an empty directory, like a new disk or one that is not mounted.
    pub(crate) fn empty(&self) -> io::Result<()> {
        let old = self.beside("old")?;
        fs::rename(&self.path, old.join("disk"))?;
        fs::create_dir(&self.path)?;
        // A write that was in progress may still add a file. What is left goes with the run's directory.
        let _ = fs::remove_dir_all(old);
        Ok(())
    }

    /// Makes every read block, and every write, because a write reads the marker first.
    pub(crate) fn hang(&self) -> io::Result<Hung> {
        let kept = self.beside("hung")?;
        let mut hung = Hung { pipe: kept.join("pipe"), files: Vec::new() };
        rustix::fs::mknodat(CWD, &hung.pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        for (number, path) in [self.path.join("marker")].into_iter().chain(self.bodies()?).enumerate() {
            let contents = kept.join(number.to_string());
            if fs::hard_link(&path, &contents).is_ok() {
                fs::hard_link(&hung.pipe, kept.join("next"))?;
                fs::rename(kept.join("next"), &path)?;
                hung.files.push((path, contents));
            }
        }
        Ok(hung)
    }

    fn bodies(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for prefix in 0..=u8::MAX {
            for entry in fs::read_dir(self.path.join(format!("vault/{prefix:02x}")))? {
                files.extend(Some(entry?.path()).filter(|path| !is_partial(path)));
            }
        }
        Ok(files)
    }

    /// A new directory on the same file system.
    fn beside(&self, purpose: &str) -> io::Result<PathBuf> {
        let parent = self.path.parent().unwrap_or(Path::new("."));
        Ok(tempfile::Builder::new().prefix(purpose).tempdir_in(parent)?.keep())
    }
}

impl Hung {
    /// Puts the files back, and ends the calls that are blocked.
    pub(crate) fn release(self) -> io::Result<()> {
        for (path, contents) in self.files.iter().rev() {
            fs::rename(contents, path)?;
        }
        // Opening for reading and writing never blocks, and wakes those that wait for the other end.
        File::options()
            .read(true)
            .write(true)
            .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
            .open(self.pipe)
            .map(drop)
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.file_name().unwrap_or_default().display())
    }
}

fn is_partial(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b'#'))
}
