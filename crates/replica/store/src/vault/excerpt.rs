//! Reads a range of a file without the rest of it. Every function blocks.
//!
//! A shard ends with the block hashes of its chunk. A full copy has them in an extended attribute, which is optional: without
//! valid hashes the whole file is read, its digest decides, and the attribute is written again.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use types::object::Chunk;

use super::blocks::BlockHashes;
use super::contents::CHECKSUM_LEN;
use super::name::Name;
use super::{ChunkName, VaultError, io_failed};
use crate::external::PieceName;
use crate::external::code::shard_len;

const ATTRIBUTE: &str = "user.entangle.blocks1";

/// A range of a chunk or a shard.
#[derive(Debug)]
pub struct Excerpt {
    /// The bytes of the range.
    pub bytes: Bytes,
    /// The hashes of all blocks of the chunk. They lead to its digest, unless it has a single block.
    pub hashes: BlockHashes,
    /// Bytes that were read from the file.
    pub(super) read_len: usize,
}

/// Stores the block hashes with the file of their chunk. A failure only makes later reads longer.
pub(super) fn attach(file: &File, hashes: &BlockHashes) {
    let _ = fsetxattr(file, ATTRIBUTE, hashes.as_bytes(), XattrFlags::empty());
}

/// Whole blocks of a full copy, verified. With `may_attach`, a good file without valid hashes gets them.
pub(super) fn of_chunk(
    folder: &Path,
    (name, len): (ChunkName, u32),
    blocks: Range<usize>,
    may_attach: bool,
) -> Result<Excerpt, VaultError> {
    let (chunk, len) = (Chunk { len, digest: name.digest }, len as usize);
    let open = OpenFile::of_len(folder, Name::Chunk(name), len)?;
    let mut stored = vec![0; BlockHashes::len_of(chunk)];
    let is_stored = fgetxattr(&open.file, ATTRIBUTE, &mut stored[..]) == Ok(stored.len());
    if let Some(hashes) = is_stored.then(|| BlockHashes::verified(chunk, &stored)).flatten() {
        let bytes = open.read(blocks.clone())?;
        // The hashes lead to the digest, so a block that differs from its hash is damaged.
        if !hashes.matches(blocks.start, &bytes) {
            return Err(open.damaged());
        }
        return Ok(Excerpt { read_len: bytes.len(), bytes, hashes });
    }
    let whole = open.read(0..len)?;
    let hashes = BlockHashes::of(&whole);
    if hashes.digest(&whole) != chunk.digest {
        return Err(open.damaged());
    }
    if may_attach && len >= BlockHashes::STORED_FROM_LEN {
        attach(&open.file, &hashes);
    }
    Ok(Excerpt { bytes: whole.slice(blocks), hashes, read_len: len })
}

/// A range of a shard's part. Only the hashes are verified, because a block may continue in the next shard.
pub(super) fn of_shard(
    folder: &Path,
    (name, chunk): (PieceName, Chunk),
    range: Range<usize>,
) -> Result<Excerpt, VaultError> {
    let part_len = shard_len(chunk.len as usize, name.shape.data);
    let hashes_at = part_len..part_len + BlockHashes::len_of(chunk);
    let open = OpenFile::of_len(folder, Name::Shard(name), hashes_at.end + CHECKSUM_LEN)?;
    let hashes = BlockHashes::verified(chunk, &open.read(hashes_at.clone())?).ok_or_else(|| open.damaged())?;
    Ok(Excerpt { read_len: range.len() + hashes_at.len(), bytes: open.read(range)?, hashes })
}

struct OpenFile {
    file: File,
    path: PathBuf,
}

impl OpenFile {
    /// Opens a file that must have this length.
    fn of_len(folder: &Path, name: Name, len: usize) -> Result<Self, VaultError> {
        let path = folder.join(name.path());
        let open = match File::open(&path) {
            Ok(file) => Self { file, path },
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(VaultError::Missing(path.display().to_string()));
            }
            Err(error) => return Err(io_failed(&path, &error)),
        };
        let found_len = open.file.metadata().map_err(|error| open.failed(&error))?.len();
        if found_len == len as u64 { Ok(open) } else { Err(open.damaged()) }
    }

    fn read(&self, range: Range<usize>) -> Result<Bytes, VaultError> {
        let mut bytes = vec![0; range.len()];
        self.file.read_exact_at(&mut bytes, range.start as u64).map_err(|error| self.failed(&error))?;
        Ok(bytes.into())
    }

    fn failed(&self, error: &io::Error) -> VaultError {
        if error.kind() == ErrorKind::UnexpectedEof { self.damaged() } else { io_failed(&self.path, error) }
    }

    fn damaged(&self) -> VaultError {
        VaultError::Damaged(self.path.display().to_string())
    }
}
