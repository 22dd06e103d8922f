//! A folder of a real file system.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::FallocateFlags;

use super::{Disk, DiskFile};

/// Inodes that bodies leave free for the journal, the state and the ledger.
const RESERVE_INODES: u64 = 256;

/// A folder on the local file system. Files are made with mode 0600.
#[derive(Debug, Clone)]
pub struct RealDisk {
    folder: PathBuf,
}

impl RealDisk {
    /// The folder at `path`, made durably if it is not there (its parent must be).
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let folder = path.as_ref().to_path_buf();
        match std::fs::create_dir(&folder) {
            Ok(()) => {
                if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                    File::open(parent)?.sync_all()?;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        Ok(Self { folder })
    }

    /// The folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.folder
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.folder.join(name))?;
        Ok(Arc::new(RealFile(file)))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file =
            OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(self.folder.join(name))?;
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.folder.join(from), self.folder.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.folder.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.folder)?.sync_all()
    }

    fn free_len(&self) -> io::Result<u64> {
        free_len(&self.folder)
    }

    fn locate(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }
}

/// Bytes free for an ordinary user on the file system of `path`.
pub(crate) fn free_len(path: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// The free bytes of a data directory, or 0 if it is about to run out of inodes.
pub fn usable_len(directory: &Path) -> io::Result<u64> {
    measure(directory).map(|size| size.free_len)
}

/// The size of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size {
    /// What an ordinary user may still write.
    pub free_len: u64,
    /// All of it.
    pub total_len: u64,
}

/// The size of a data directory's file system. Nothing counts as free if it is about to run out of inodes.
pub fn measure(directory: &Path) -> io::Result<Size> {
    let stat = rustix::fs::statvfs(directory)?;
    let lacks_inodes = match (stat.f_files, stat.f_favail) {
        (0, _) => false,
        // Some network file systems count their files, and always report no free inodes.
        (_, 0) => tempfile::tempfile_in(directory).is_err_and(|error| super::is_full(&error)),
        (_, free) => free < RESERVE_INODES,
    };
    let free_len = if lacks_inodes { 0 } else { stat.f_bavail.saturating_mul(stat.f_frsize) };
    Ok(Size { free_len, total_len: stat.f_blocks.saturating_mul(stat.f_frsize) })
}

/// Writes and flushes an unnamed file in a directory. Blocks for as long as the disk does.
pub fn probe(directory: &Path) -> io::Result<()> {
    let file = tempfile::tempfile_in(directory)?;
    file.write_all_at(b"entangle\n", 0)?;
    file.sync_data()
}

/// See [`DiskFile::evict`]. It is only advice, and only Linux takes it.
pub(crate) fn evict(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// A file of a [`RealDisk`].
struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, mut bytes: &mut [u8], mut offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while !bytes.is_empty() {
            match self.0.read_at(bytes, offset) {
                Ok(0) => break,
                Ok(read) => {
                    done += read;
                    offset += read as u64;
                    bytes = &mut bytes[read..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        // `fdatasync`: it covers the length, and leaves out times that nobody needs durable.
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        // A hole costs no write, and returns the space.
        #[cfg(target_os = "linux")]
        if rustix::fs::fallocate(&self.0, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len).is_ok() {
            return Ok(());
        }
        super::write_zeros(self, offset, len)
    }

    fn evict(&self) {
        evict(&self.0);
    }

    fn is_shared(&self) -> bool {
        self.0.metadata().is_ok_and(|metadata| metadata.nlink() > 1)
    }

    fn identity(&self) -> Option<(u64, u64)> {
        self.0.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()))
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.0, FallocateFlags::empty(), 0, len) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::OPNOTSUPP) => reserve_by_writing(&self.0, len),
            Err(error) => Err(error.into()),
        }
    }
}

/// For file systems without `fallocate`: only written blocks are surely there.
fn reserve_by_writing(file: &File, len: u64) -> io::Result<()> {
    let zeros = vec![0; 1 << 20];
    let mut offset = file.metadata()?.len();
    while offset < len {
        let piece = usize::try_from(len - offset).map_or(zeros.len(), |rest| rest.min(zeros.len()));
        file.write_all_at(&zeros[..piece], offset)?;
        offset += piece as u64;
    }
    Ok(())
}
