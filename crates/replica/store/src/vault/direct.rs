//! Writes large files past the page cache. They are flushed at once anyway, and filling the cache would cost a page allocation
//! and a copy for each byte, and evict what is being read.

use std::fs::File;
use std::io::{self, Write as _};

/// Direct IO needs addresses, offsets and lengths that are multiples of the device's block size.
pub(super) const ALIGN_LEN: usize = 4096;
/// Shorter files go through the cache.
const DIRECT_LEN_MIN: usize = 512 * 1024;
/// Bytes at an unaligned address are copied to an aligned buffer of this length.
const BUFFER_LEN: usize = 1024 * 1024;

/// Writes to an empty file. Whatever the file system does not take directly goes through the cache.
pub(super) fn write_all(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    let mut written = 0;
    if bytes.len() >= DIRECT_LEN_MIN && set_direct(file, true).is_ok() {
        written = write_blocks(file, &bytes[..bytes.len() / ALIGN_LEN * ALIGN_LEN])?;
        set_direct(file, false)?;
    }
    file.write_all(&bytes[written..])
}

/// Returns how many bytes were written. It stops at a short write, and if the device needs another alignment.
fn write_blocks(mut file: &File, bytes: &[u8]) -> io::Result<usize> {
    let is_aligned = bytes.as_ptr().addr().is_multiple_of(ALIGN_LEN);
    let mut buffer = Vec::with_capacity(if is_aligned { 0 } else { BUFFER_LEN + ALIGN_LEN });
    let mut written = 0;
    for piece in bytes.chunks(if is_aligned { bytes.len() } else { BUFFER_LEN }) {
        let len = match file.write(if is_aligned { piece } else { aligned_copy(&mut buffer, piece) }) {
            Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Interrupted) => 0,
            result => result?,
        };
        written += len;
        if len < piece.len() {
            break;
        }
    }
    Ok(written)
}

/// The buffer must have the capacity, so that it does not move.
fn aligned_copy<'a>(buffer: &'a mut Vec<u8>, bytes: &[u8]) -> &'a [u8] {
    let start = buffer.as_ptr().addr().wrapping_neg() % ALIGN_LEN;
    buffer.resize(start, 0);
    buffer.extend_from_slice(bytes);
    &buffer[start..]
}

#[cfg(target_os = "linux")]
fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_setfl};
    Ok(fcntl_setfl(file, if is_direct { OFlags::DIRECT } else { OFlags::empty() })?)
}

#[cfg(not(target_os = "linux"))]
fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_alignment_is_written_whole() {
        let (folder, mut source) = (tempfile::tempdir().unwrap(), vec![0; 3 * BUFFER_LEN]);
        blake3::Hasher::new().finalize_xof().fill(&mut source);
        let aligned = source.as_ptr().addr().wrapping_neg() % ALIGN_LEN;
        for start in [aligned, aligned + 1] {
            for len in [1, DIRECT_LEN_MIN - 1, DIRECT_LEN_MIN, BUFFER_LEN + 1, 2 * BUFFER_LEN + ALIGN_LEN + 77] {
                let (path, bytes) = (folder.path().join(format!("{start}-{len}")), &source[start..start + len]);
                let mut file = File::create_new(&path).unwrap();
                write_all(&file, bytes).unwrap();
                file.write_all(b"end").unwrap();
                assert!(std::fs::read(path).unwrap() == [bytes, b"end"].concat(), "{start} {len}");
            }
        }
    }
}
