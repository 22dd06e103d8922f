//! The files of one vault directory. Every function blocks.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Weak};

use bytes::Bytes;
use types::object::Chunk;

use super::calls::Call;
use super::contents::{CHECKSUM_LEN, Contents, has_valid_checksum};
use super::name::Name;
use super::slots::Slots;
use super::tag::{TagKey, TagState, TaggedShard};
use super::{Buffers, SHARD_LEN_MAX, VaultError, direct, excerpt, io_failed, prepare};
use crate::external::PieceName;

/// The upper half of the numbers of this process's temporary files. Other temporary files were left by a crash.
static PROCESS: LazyLock<u32> = LazyLock::new(rand::random);
static STAGED: AtomicU32 = AtomicU32::new(0);

/// How a file is read. By default a chunk is compared with its digest, and a shard with its checksum.
#[derive(Clone, Default)]
pub(super) struct ReadOptions {
    /// The length that the contents must have.
    pub(super) len: Option<u64>,
    /// With a key, a valid tag stands in for the digest or the checksum.
    pub(super) key: Option<Arc<TagKey>>,
    /// The chunk of a data shard. The shard's tag cannot be checked without it.
    pub(super) chunk: Option<Chunk>,
    pub(super) buffers: Option<Buffers>,
}

/// A file that was read and verified.
pub(super) struct Verified {
    /// With the checksum, if it is a shard.
    pub(super) file: Bytes,
    pub(super) contents_len: usize,
    pub(super) shard_tag: TagState,
}

impl Verified {
    pub(super) fn into_contents(mut self) -> Bytes {
        self.file.truncate(self.contents_len);
        self.file
    }
}

/// Writes and flushes a file, and gives it its name, which is durable only after [`flush_name`]. The contents are borrowed only
/// while they are written, so a disk that hangs in `open` or `fsync` does not keep them in memory.
pub(super) fn write(
    folder: &Path,
    slots: &Slots,
    name: Name,
    contents: &Weak<Contents>,
    key: Option<&TagKey>,
) -> Result<(), VaultError> {
    let path = name.path();
    let number = u64::from(*PROCESS) << 32 | u64::from(STAGED.fetch_add(1, Ordering::Relaxed));
    let (file, staged) = (folder.join(&path), folder.join(format!("{path}#{number}")));
    let mut change = slots.change(folder, name.prefix());
    let mut open = create(folder, name, &staged).map_err(|error| io_failed(&file, &error))?;
    change.stage();
    drop(change);
    let mut fill = || -> io::Result<u64> {
        // The caller has gone, and does not look at the result.
        let contents = contents.upgrade().ok_or(ErrorKind::Interrupted)?;
        direct::write_all(&open, &contents.bytes)?;
        match (name, key) {
            (Name::Shard(_), _) => {
                let tail = contents.shard_tail(&path);
                open.write_all(&tail)?;
                if let Some((key, chunk_digest)) = key.zip(contents.chunk_digest) {
                    let shard = TaggedShard { chunk_digest, path: &path, part: &contents.bytes, tail: &tail };
                    key.attach_to_shard(&open, &shard);
                }
            }
            (Name::Chunk(name), Some(key)) => key.attach(&open, &name.digest, &contents.bytes),
            (Name::Chunk(_), None) => {}
        }
        if let Some(hashes) = &contents.block_hashes {
            excerpt::attach(&open, hashes);
        }
        let len = contents.total_len() as u64;
        drop(contents);
        open.sync_all().map(|()| len)
    };
    let filled = fill();
    let mut change = slots.change(folder, name.prefix());
    change.unstage();
    let renamed = filled.and_then(|len| {
        let old = stored_len(&file, name)?;
        fs::rename(&staged, &file).map(|()| change.replace(name, old, Some(len)))
    });
    renamed.map_err(|error| {
        let _ = fs::remove_file(&staged);
        io_failed(&file, &error)
    })
}

/// Creates a temporary file and, if it is missing, its directory.
fn create(folder: &Path, name: Name, staged: &Path) -> io::Result<File> {
    match File::create_new(staged) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            match fs::create_dir(folder.join(format!("{:02x}", name.prefix()))) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => prepare::sync(folder)?,
            }
            File::create_new(staged)
        }
        created => created,
    }
}

/// Flushes the directory of a file.
pub(super) fn flush_name(folder: &Path, name: Name) -> Result<(), VaultError> {
    flush_prefix(folder, name.prefix())
}

/// Flushes the directory of a prefix.
pub(super) fn flush_prefix(folder: &Path, prefix: u8) -> Result<(), VaultError> {
    let directory = folder.join(format!("{prefix:02x}"));
    prepare::sync(&directory).map_err(|error| io_failed(&directory, &error))
}

/// Reads and verifies a file.
pub(super) fn read(folder: &Path, name: Name, options: &ReadOptions) -> Result<Verified, VaultError> {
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
    if found_len > SHARD_LEN_MAX as u64 || options.len.is_some_and(|len| len != found_len) {
        return Err(damaged());
    }
    let capacity = usize::try_from(file_len).unwrap_or(0);
    let mut bytes = match &options.buffers {
        Some(buffers) => buffers.take(capacity),
        None => Vec::with_capacity(capacity),
    };
    // `read_to_end` would begin with small reads.
    while (bytes.len() as u64) < file_len {
        match rustix::io::read(&open, rustix::buffer::spare_capacity(&mut bytes)) {
            Ok(0) => return Err(damaged()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(failed(errno.into())),
        }
    }
    let shard_tag = match (name, &options.key, options.chunk) {
        (Name::Shard(name), Some(key), Some(chunk)) => TaggedShard::of(chunk, name.shape, &path, &bytes)
            .map_or(TagState::Missing, |shard| key.check_shard(&open, &shard)),
        _ => TagState::Unavailable,
    };
    let is_intact = match (name, &options.key) {
        (Name::Chunk(name), Some(key)) => key.verify(&open, &name.digest, &bytes),
        (Name::Chunk(name), None) => blake3::hash(&bytes) == name.digest,
        (Name::Shard(_), _) => shard_tag == TagState::Valid || has_valid_checksum(&path, &bytes),
    };
    if !is_intact {
        return Err(damaged());
    }
    let len = contents_len(name, bytes.len() as u64) as usize;
    let bytes = match &options.buffers {
        Some(buffers) => buffers.freeze(bytes),
        None => Bytes::from(bytes),
    };
    Ok(Verified { file: bytes, contents_len: len, shard_tag })
}

/// Tags the file of a data shard, whose bytes were verified against the chunk's digest. If the file has changed since it was
/// read, the tag does not match it.
pub(super) fn tag_shard(folder: &Path, name: PieceName, chunk: Chunk, bytes: &[u8], key: &TagKey) {
    let path = Name::Shard(name).path();
    let Some(shard) = TaggedShard::of(chunk, name.shape, &path, bytes) else { return };
    if let Ok(open) = File::open(folder.join(&path)) {
        key.attach_to_shard(&open, &shard);
    }
}

pub(super) fn contains(folder: &Path, name: Name) -> Result<bool, VaultError> {
    let file = folder.join(name.path());
    file.try_exists().map_err(|error| io_failed(&file, &error))
}

/// The device and inode, which are the same under every path that leads to this directory.
pub(super) fn identity(folder: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(folder).map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Names and lengths of the files under a prefix. With the `slots` of the volume, also removes what a crash left half written.
pub(super) fn list(
    folder: &Path,
    prefix: u8,
    slots: Option<&Slots>,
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
        } else if let Some(slots) = slots.filter(|_| is_stale(&path)) {
            let _change = slots.change(folder, prefix);
            // The next listing tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(files)
}

/// Removes a file, and returns whether it was there.
pub(super) fn remove(folder: &Path, slots: &Slots, name: Name) -> Result<bool, VaultError> {
    let file = folder.join(name.path());
    let attempt = || {
        let Some(len) = stored_len(&file, name)? else { return Ok(false) };
        let mut change = slots.change(folder, name.prefix());
        fs::remove_file(&file).map(|()| change.replace(name, Some(len), None)).map(|()| true)
    };
    match attempt() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        removed => removed.map_err(|error| io_failed(&file, &error)),
    }
}

/// The length of the contents of a file, if it exists.
pub(super) fn stored_len(file: &Path, name: Name) -> io::Result<Option<u64>> {
    match fs::symlink_metadata(file) {
        Ok(metadata) => Ok(Some(contents_len(name, metadata.len()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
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
