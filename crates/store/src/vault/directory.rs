//! The files of one vault directory. Every function blocks.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{LazyLock, Weak};

use bytes::Bytes;

use super::calls::Call;
use super::name::Name;
use super::tag::TagKey;
use super::{SHARD_LEN_MAX, VaultError, direct, io_failed, prepare};

const CHECKSUM_LEN: usize = 32;

/// The upper half of the numbers of this process's temporary files. Other temporary files were left by a crash.
static PROCESS: LazyLock<u32> = LazyLock::new(rand::random);
static STAGED: AtomicU32 = AtomicU32::new(0);

/// Writes a file durably. The bytes are borrowed only while they are written, so a disk that hangs in `open` or `fsync` does
/// not keep them in memory.
pub(super) fn write(folder: &Path, name: Name, bytes: &Weak<Bytes>, key: Option<&TagKey>) -> Result<(), VaultError> {
    let path = name.path();
    let number = u64::from(*PROCESS) << 32 | u64::from(STAGED.fetch_add(1, Ordering::Relaxed));
    let (file, staged) = (folder.join(&path), folder.join(format!("{path}#{number}")));
    let parent = folder.join(&path[..2]);
    let attempt = || {
        let mut open = match File::create_new(&staged) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                match fs::create_dir(&parent) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => prepare::sync(folder)?,
                }
                File::create_new(&staged)?
            }
            created => created?,
        };
        // The caller has gone, and does not look at the result.
        let Some(bytes) = bytes.upgrade() else { return fs::remove_file(&staged) };
        direct::write_all(&open, &bytes)?;
        match (name, key) {
            (Name::Shard(_), _) => open.write_all(&checksum(&path, &bytes))?,
            (Name::Chunk(name), Some(key)) => key.attach(&open, &name.digest, &bytes),
            (Name::Chunk(_), None) => {}
        }
        drop(bytes);
        open.sync_all()?;
        fs::rename(&staged, &file)?;
        prepare::sync(&parent)
    };
    attempt().map_err(|error| {
        let _ = fs::remove_file(&staged);
        io_failed(&file, &error)
    })
}

/// Reads and verifies a file, whose contents must have `len` bytes if that is given. With a `key`, a valid tag stands in for
/// the digest of a chunk.
pub(super) fn read(folder: &Path, name: Name, len: Option<u64>, key: Option<&TagKey>) -> Result<Bytes, VaultError> {
    let path = name.path();
    let file = folder.join(&path);
    let failed = |error: io::Error| match error.kind() {
        ErrorKind::NotFound => VaultError::Missing(file.display().to_string()),
        _ => io_failed(&file, &error),
    };
    let damaged = || VaultError::Damaged(file.display().to_string());
    let open = File::open(&file).map_err(failed)?;
    let file_len = open.metadata().map_err(failed)?.len();
    let found_len = contents_len(name, file_len);
    if found_len > SHARD_LEN_MAX as u64 || len.is_some_and(|len| len != found_len) {
        return Err(damaged());
    }
    let mut bytes = Vec::with_capacity(usize::try_from(file_len).unwrap_or(0));
    // `read_to_end` would begin with small reads.
    while (bytes.len() as u64) < file_len {
        match rustix::io::read(&open, rustix::buffer::spare_capacity(&mut bytes)) {
            Ok(0) => return Err(damaged()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(failed(errno.into())),
        }
    }
    let is_intact = match name {
        Name::Chunk(name) => match key {
            Some(key) => key.verify(&open, &name.digest, &bytes),
            None => blake3::hash(&bytes) == name.digest,
        },
        Name::Shard(_) => {
            let stored = bytes.split_off(bytes.len().saturating_sub(CHECKSUM_LEN));
            !bytes.is_empty() && stored == checksum(&path, &bytes)
        }
    };
    if is_intact { Ok(bytes.into()) } else { Err(damaged()) }
}

pub(super) fn contains(folder: &Path, name: Name) -> Result<bool, VaultError> {
    let file = folder.join(name.path());
    file.try_exists().map_err(|error| io_failed(&file, &error))
}

/// The device and inode, which are the same under every path that leads to this directory.
pub(super) fn identity(folder: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(folder).map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Names and lengths of the files under a prefix. With `removes_stale`, also removes what a crash left half written.
pub(super) fn list(
    folder: &Path,
    prefix: u8,
    removes_stale: bool,
    call: &Call,
) -> Result<Vec<(Name, u64)>, VaultError> {
    let directory = folder.join(format!("{prefix:02x}"));
    let entries = match fs::read_dir(&directory) {
        // The next write creates the directory again.
        Err(error) if error.kind() == ErrorKind::NotFound && folder.exists() => return Ok(Vec::new()),
        entries => entries.map_err(|error| io_failed(&directory, &error))?,
    };
    let mut files = Vec::new();
    for entry in entries {
        call.progress();
        let entry = entry.map_err(|error| io_failed(&directory, &error))?;
        let path = format!("{prefix:02x}/{}", entry.file_name().to_string_lossy());
        if let Some(name) = Name::from_path(&path) {
            match entry.metadata() {
                Ok(metadata) => files.push((name, contents_len(name, metadata.len()))),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                // A drain or an erasure would otherwise end with this file still there.
                Err(error) => return Err(io_failed(&entry.path(), &error)),
            }
        } else if removes_stale && is_stale(&path) {
            // The next listing tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(files)
}

/// Removes a file, and returns the length of its contents if it was there.
pub(super) fn remove(folder: &Path, name: Name) -> Result<Option<u64>, VaultError> {
    let file = folder.join(name.path());
    match fs::symlink_metadata(&file).and_then(|metadata| fs::remove_file(&file).map(|()| metadata.len())) {
        Ok(len) => Ok(Some(contents_len(name, len))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_failed(&file, &error)),
    }
}

fn is_stale(path: &str) -> bool {
    let number = path.rsplit_once('#').and_then(|(_, number)| number.parse::<u64>().ok());
    number.is_some_and(|number| number >> 32 != u64::from(*PROCESS))
}

fn contents_len(name: Name, file_len: u64) -> u64 {
    match name {
        Name::Chunk(_) => file_len,
        Name::Shard(_) => file_len.saturating_sub(CHECKSUM_LEN as u64),
    }
}

/// Covers the path, so that a shard under another shard's name is damaged. The path comes last to keep BLAKE3's input aligned.
fn checksum(path: &str, bytes: &[u8]) -> [u8; CHECKSUM_LEN] {
    *blake3::Hasher::new().update(bytes).update(path.as_bytes()).finalize().as_bytes()
}
