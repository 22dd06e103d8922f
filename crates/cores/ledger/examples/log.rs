//! Writes a log as its readers see it into a folder: `log FOLDER`. Key, signed checkpoint, tiles and entries of C2SP `tlog-tiles`, and
//! `proofs`: proofs of inclusion and of consistency, one a line. `tests/ledger/run.sh` has them checked by tools of others.
#![allow(clippy::disallowed_methods, reason = "the crate opens nothing; this tool writes a folder")]

#[path = "../tests/common/mod.rs"]
mod common;

use std::error::Error;
use std::fs;
use std::path::Path;

use common::{ORIGIN, Stored, TestSigner, hex, log};
use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::note::{KeyKind, VerifierKey};
use ledger::tile::{TileKind, TilePath, bundle};
use ledger::tree::{HashReader as _, consistency_proof, inclusion_proof, root_at};
use types::sign::Signer as _;

fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::args_os().nth(1).ok_or("usage: log FOLDER")?;
    let folder = Path::new(&folder);
    let (blocks, stored) = log(170);
    let last = blocks.last().ok_or("a log without blocks")?;
    let (size, signer) = (last.frontier.size(), TestSigner::new(1));
    let signed = SignedCheckpoint::sign(Checkpoint::new(ORIGIN, size, last.root), &signer)?;
    write(&folder.join("checkpoint"), signed.to_string().as_bytes())?;
    let key = VerifierKey::new(ORIGIN, KeyKind::Ed25519, &signer.public_key())?;
    write(&folder.join("key"), key.to_string().as_bytes())?;
    let entries: Vec<&[u8]> = blocks.iter().flat_map(|block| &block.entries).map(|entry| entry.as_slice()).collect();
    for path in TilePath::all_of(TileKind::Entries, size) {
        let range = path.range();
        let tile = bundle(entries[range.start as usize..range.end as usize].iter().copied())?;
        write(&folder.join(path.to_string()), &tile)?;
    }
    for level in 0..2 {
        for path in TilePath::all_of(TileKind::Hashes(level), size) {
            let range = path.range();
            let hashes = &stored.0[usize::from(level)][range.start as usize..range.end as usize];
            write(&folder.join(path.to_string()), &hashes.concat())?;
        }
    }
    write(&folder.join("proofs"), proofs(&stored, size)?.as_bytes())
}

fn proofs(stored: &Stored, size: u64) -> Result<String, Box<dyn Error>> {
    let mut lines = String::new();
    for newer in (1..=size).filter(|newer| newer % 37 == 0 || newer.is_power_of_two() || *newer == size) {
        let root = hex(&root_at(stored, newer)?);
        for older in (1..=newer).step_by(5) {
            let path = hex(&consistency_proof(stored, older, newer)?.concat());
            let before = hex(&root_at(stored, older)?);
            lines.push_str(&format!("consistency {older} {newer} {before} {root} {path}\n"));
            let path = hex(&inclusion_proof(stored, older - 1, newer)?.concat());
            let mut leaf = [[0; 32]];
            stored.read_hashes(0, older - 1, &mut leaf)?;
            lines.push_str(&format!("inclusion {} {newer} {} {root} {path}\n", older - 1, hex(&leaf[0])));
        }
    }
    Ok(lines)
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(path.parent().ok_or("a path without a folder")?)?;
    Ok(fs::write(path, bytes)?)
}
