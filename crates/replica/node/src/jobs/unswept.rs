//! Tells the next process where garbage may be left, so that a start after a clean shutdown lists only those directories.
//!
//! Erasures rely on a sweep that has seen all garbage. The file is therefore written only if nothing can be missing from it, and is
//! removed before the next process does any work. Without it, everything is listed. `docs/internals/formats/vault.md` specifies it.

use std::fs;
use std::time::Duration;

use catalog::query;
use minicbor::{Decode, Encode};
use tokio::runtime::Handle;

use super::garbage;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::folder::{UNSWEPT, write_durably};
use crate::net::requests::{decode, encode};

/// How long a shutdown waits for the disks to make their removals durable.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq, Debug, Encode, Decode)]
struct Unswept {
    /// Another number at the start means that commands were executed without this file, for example by an earlier release.
    #[n(0)]
    ledger_len: u64,
    /// The tokens of the vault's holdings, one for each prefix.
    #[n(1)]
    tokens: Vec<u64>,
    /// The prefixes that may hold garbage although their tokens have not changed.
    #[n(2)]
    prefixes: Vec<u8>,
}

/// Has those prefixes listed in which the last process may have left garbage. Blocks.
pub(super) fn resume(group: &Group) {
    let (path, released) = (group.host.config.data.join(UNSWEPT), &group.blobs.released);
    // A file that outlived a crash of this process would hide the garbage that it leaves.
    let taken =
        fs::read(&path).ok().filter(|_| fs::remove_file(&path).and_then(|()| files::sync_parent(&path)).is_ok());
    let saved = taken.and_then(|file| Unswept::from_file(&file));
    match saved.filter(|saved| saved.ledger_len == group.ledger.log.len() && saved.tokens.len() == 256) {
        Some(saved) => {
            released.compare_tokens(saved.tokens);
            released.list_soon(saved.prefixes);
        }
        None => released.list_soon(0..=u8::MAX),
    }
}

/// Closes the vault at a shutdown, after the node's threads have ended, and writes the file if the shutdown is clean. Blocks.
pub(crate) fn close_vault(group: &Group, runtime: &Handle) {
    let (host, vault) = (&group.host, &group.blobs.vault);
    // A job that still runs may have taken a prefix that it has not listed yet.
    let is_clean = host.holds_folder()
        && matches!(host.running(), Err(WriteError::Stopping))
        && host.lifetime.jobs.try_write().is_ok();
    // A power failure could otherwise bring back files that the next process does not look for.
    let flush = async { tokio::time::timeout(FLUSH_TIMEOUT, Box::pin(vault.flush_removals())).await };
    let is_flushed = is_clean && matches!(runtime.block_on(flush), Ok(true));
    vault.close();
    if is_flushed && let Some(unswept) = Unswept::of(group) {
        // Without the file, the next start only lists more.
        let _ = write_durably(&host.config.data.join(UNSWEPT), &unswept.to_file());
    }
}

impl Unswept {
    /// `None` before the first sweep has compared the tokens.
    fn of(group: &Group) -> Option<Self> {
        garbage::note_released(group);
        let (tokens, mut prefixes) = group.blobs.released.unswept()?;
        let (written, overflow) = group.blobs.vault.take_written();
        prefixes.extend(overflow);
        for body in written.into_iter().map(|body| body.placement) {
            if !group.state.read(|rows| query::body_referenced(rows, body)).unwrap_or(false) {
                prefixes.insert(body.0[0]);
            }
        }
        Some(Self { ledger_len: group.ledger.log.len(), tokens, prefixes: prefixes.into_iter().collect() })
    }

    fn to_file(&self) -> Vec<u8> {
        let contents = encode(self);
        [&contents[..], &blake3::hash(&contents).as_bytes()[..]].concat()
    }

    fn from_file(file: &[u8]) -> Option<Self> {
        let (contents, checksum) = file.split_last_chunk::<32>()?;
        decode(contents).ok().filter(|_| blake3::hash(contents) == *checksum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_file_is_read_and_written_and_no_changed_one_is_accepted() {
        let unswept = Unswept { ledger_len: 7, tokens: vec![1, 2], prefixes: vec![128] };
        let file = unswept.to_file();
        let contents = hex::encode(&file[..file.len() - 32]);
        assert_eq!(contents, "028307820102811880");
        assert!(include_str!("../../../../../docs/internals/formats/vault.md").contains(&contents));
        assert_eq!(Unswept::from_file(&file), Some(unswept));
        for index in 0..file.len() {
            let mut changed = file.clone();
            changed[index] ^= 1;
            assert_eq!((Unswept::from_file(&changed), Unswept::from_file(&file[..index])), (None, None));
        }
    }
}
