//! Repairs fjall's write-ahead log after a power failure.
//!
//! The log is synced only at checkpoints, and a power failure can lose any of the pages written since. fjall tolerates
//! a lost suffix but refuses a log with a hole. This module therefore truncates the log at its first invalid batch
//! before fjall reads it; Entangle's journal then replays the rest. The file `synced` names the last synced batch, so
//! that damage to synced data is still reported (`docs/internals/formats/state.md`).

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const SYNCED: &str = "synced";
/// The content of fjall's file `version`, and the trailer of each batch, in the format that this module can parse.
const MAGIC: [u8; 4] = *b"FJL\x03";
const TAG_START: u8 = 1;
const TAG_ITEM: u8 = 2;
const TAG_END: u8 = 3;

/// Prepares a state directory for fjall. Does nothing while the state is open elsewhere.
pub(super) fn repair(directory: &Path) -> io::Result<()> {
    let lock = match OpenOptions::new().read(true).write(true).open(directory.join("lock")) {
        Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(()),
        lock => lock?,
    };
    if lock.try_lock().is_err() {
        return Ok(());
    }
    let repaired = match fs::read(directory.join("version")) {
        Ok(version) if version == MAGIC => truncate_torn_tail(directory),
        Ok(version) if !version.is_empty() => Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => undo_creation(directory),
    };
    lock.unlock().and(repaired)
}

/// Records that the batch with this sequence number is durable. The record is a lower bound and needs no sync.
pub(super) fn write_synced(directory: &Path, seqno: u64) -> io::Result<()> {
    let seqno = seqno.to_be_bytes();
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(directory.join(SYNCED))?;
    file.write_all_at([seqno, xxh3_64(&seqno).to_be_bytes()].as_flattened(), 0)
}

/// The last sequence number known to be durable.
pub(super) fn read_synced(directory: &Path) -> Option<u64> {
    let bytes = fs::read(directory.join(SYNCED)).ok()?;
    let (seqno, checksum) = bytes.split_first_chunk::<8>()?;
    (checksum == xxh3_64(seqno).to_be_bytes()).then(|| u64::from_be_bytes(*seqno))
}

/// The bytes of all logs. A log that fjall removes meanwhile does not count.
pub(super) fn disk_len(directory: &Path) -> io::Result<u64> {
    let logs =
        fs::read_dir(directory)?.flatten().filter(|entry| entry.file_name().as_encoded_bytes().ends_with(b".jnl"));
    Ok(logs.filter_map(|log| log.metadata().ok()).map(|metadata| metadata.len()).sum())
}

/// fjall cannot finish creating a database if a crash or a full disk interrupted its first attempt.
fn undo_creation(directory: &Path) -> io::Result<()> {
    if fs::read_dir(directory.join("keyspaces")).is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(());
    }
    ["0.jnl", "version"].into_iter().try_for_each(|name| match fs::remove_file(directory.join(name)) {
        Err(missing) if missing.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    })
}

/// Checks the part of the newest log that was synced. The state may be open.
pub(super) fn check(directory: &Path) -> io::Result<()> {
    let synced = read_synced(directory);
    let Some(path) = active_log(directory)? else { return Ok(()) };
    match File::open(path) {
        // fjall has begun another log and removed this one.
        Err(missing) if missing.kind() == ErrorKind::NotFound => Ok(()),
        file => valid_len(&file?, synced).map(drop),
    }
}

/// The length of the valid batches at the start of a log. Fails if they end before the batch `synced`.
fn valid_len(file: &File, synced: Option<u64>) -> io::Result<u64> {
    let mut reader = BufReader::with_capacity(256 * 1024, file);
    let (mut valid_len, mut last) = (0, None);
    loop {
        match read_batch(&mut reader) {
            Ok(Some((seqno, len))) => (valid_len, last) = (valid_len + len, Some(seqno)),
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error),
            _ => break,
        }
    }
    if last.zip(synced).is_some_and(|(last, synced)| last < synced) {
        let reason = format!("its write-ahead log is invalid at byte {valid_len}, in a part that was synced");
        return Err(io::Error::new(ErrorKind::InvalidData, reason));
    }
    Ok(valid_len)
}

fn truncate_torn_tail(directory: &Path) -> io::Result<()> {
    let Some(path) = active_log(directory)? else { return Ok(()) };
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let valid_len = valid_len(&file, read_synced(directory))?;
    if file.metadata()?.len() > valid_len {
        file.set_len(valid_len)?;
        File::sync_all(&file)?;
    }
    Ok(())
}

/// The log with the highest number. fjall syncs each log before it starts the next.
fn active_log(directory: &Path) -> io::Result<Option<PathBuf>> {
    let mut newest = None;
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        newest = newest.max(name.to_str().and_then(|name| name.strip_suffix(".jnl")?.parse::<u64>().ok()));
    }
    Ok(newest.map(|number| directory.join(format!("{number}.jnl"))))
}

/// Returns the sequence number and the length of the next batch, or `None` if the batch is invalid.
fn read_batch(reader: &mut impl Read) -> io::Result<Option<(u64, u64)>> {
    let [TAG_START, c0, c1, c2, c3, seqno @ ..] = read_array::<13>(reader)? else { return Ok(None) };
    let (mut hasher, mut len, mut buffer) = (Xxh3::new(), 26, [0; 4096]);
    for _ in 0..u32::from_le_bytes([c0, c1, c2, c3]) {
        // Tag, value type, compression, keyspace (8), key length (2), value length (4), stored value length (4).
        let header = read_array::<21>(reader)?;
        let [TAG_ITEM, .., k0, k1, _, _, _, _, v0, v1, v2, v3] = header else { return Ok(None) };
        hasher.update(&header);
        let mut left = u64::from(u16::from_le_bytes([k0, k1])) + u64::from(u32::from_le_bytes([v0, v1, v2, v3]));
        len += header.len() as u64 + left;
        while left > 0 {
            let piece = &mut buffer[..left.min(4096) as usize];
            reader.read_exact(piece)?;
            hasher.update(piece);
            left -= piece.len() as u64;
        }
    }
    let [TAG_END, checksum @ ..] = read_array::<9>(reader)? else { return Ok(None) };
    let is_valid = read_array(reader)? == MAGIC && u64::from_le_bytes(checksum) == hasher.digest();
    Ok(is_valid.then(|| (u64::from_le_bytes(seqno), len)))
}

fn read_array<const N: usize>(reader: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).map(|()| bytes)
}
