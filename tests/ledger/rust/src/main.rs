//! Has `signed_note`, `tlog_tiles` and `ct-merkle`, which know nothing of Entangle, read a log: `interop FOLDER`, where the example `log`
//! of the crate `ledger` has written the folder.

use std::error::Error;
use std::fs;
use std::path::Path;

use ct_merkle::mem_backed_tree::MemoryBackedTree;
use ct_merkle::{ConsistencyProof, RootHash};
use sha2::Sha256;
use signed_note::{Note, StandardVerifier, VerifierList};
use tlog_tiles::{Checkpoint, Hash, check_record, check_tree};

type Failure = Box<dyn Error>;

fn main() -> Result<(), Failure> {
    let folder = std::env::args_os().nth(1).ok_or("usage: interop FOLDER")?;
    let folder = Path::new(&folder);
    let head = checkpoint(folder)?;
    let entries = entries(folder, head.size())?;
    let proofs = fs::read_to_string(folder.join("proofs"))?;
    let mut tree = MemoryBackedTree::<Sha256, Vec<u8>>::new();
    let mut rest = entries.into_iter();
    for line in proofs.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [kind, first, size, one, root, path] = words[..] else { return Err("a malformed line".into()) };
        let (first, size): (u64, u64) = (first.parse()?, size.parse()?);
        let (one, root, path) = (hashes(one)?[0], hashes(root)?[0], hashes(path)?);
        while tree.len() < size {
            tree.push(rest.next().ok_or("the log is too short")?);
        }
        let known = tree.root();
        if known.as_bytes()[..] != root {
            return Err(format!("ct-merkle has another root of {size} entries").into());
        }
        let theirs: Vec<Hash> = path.iter().copied().map(Hash).collect();
        if kind == "inclusion" {
            check_record(&theirs, size, Hash(root), first, Hash(one)).map_err(|error| format!("{line}: {error:?}"))?;
            if tree.prove_inclusion(usize::try_from(first)?).as_bytes() != path.concat() {
                return Err(format!("ct-merkle has another proof: {line}").into());
            }
        } else {
            check_tree(&theirs, size, Hash(root), first, Hash(one)).map_err(|error| format!("{line}: {error:?}"))?;
            let proof =
                ConsistencyProof::try_from_bytes(path.concat()).map_err(|error| format!("{line}: {error:?}"))?;
            let older = RootHash::new(one.into(), first);
            known.verify_consistency(&older, &proof).map_err(|error| format!("{line}: {error:?}"))?;
        }
    }
    if (tree.len(), tree.root().as_bytes()[..] == head.hash().0) != (head.size(), true) {
        return Err("the checkpoint is of another tree".into());
    }
    println!("signed_note, tlog_tiles, ct-merkle: the note and {} proofs hold", proofs.lines().count());
    Ok(())
}

fn checkpoint(folder: &Path) -> Result<Checkpoint, Failure> {
    let key = StandardVerifier::new(&fs::read_to_string(folder.join("key"))?).map_err(|error| format!("{error:?}"))?;
    let known = VerifierList::new(vec![Box::new(key)]);
    let signed = fs::read(folder.join("checkpoint"))?;
    let note = Note::from_bytes(&signed).map_err(|error| format!("{error:?}"))?;
    note.verify(&known).map_err(|error| format!("{error:?}"))?;
    Ok(Checkpoint::from_bytes(note.text()).map_err(|error| format!("{error:?}"))?)
}

fn entries(folder: &Path, size: u64) -> Result<Vec<Vec<u8>>, Failure> {
    let mut entries = Vec::new();
    for tile in 0..size.div_ceil(256) {
        let partial = if size - tile * 256 < 256 { format!(".p/{}", size - tile * 256) } else { String::new() };
        let bundle = fs::read(folder.join(format!("tile/entries/{tile:03}{partial}")))?;
        let mut rest = bundle.as_slice();
        while let Some((len, after)) = rest.split_first_chunk::<2>() {
            let (entry, after) = after.split_at_checked(u16::from_be_bytes(*len).into()).ok_or("a torn bundle")?;
            entries.push(entry.to_vec());
            rest = after;
        }
    }
    Ok(entries)
}

fn hashes(text: &str) -> Result<Vec<[u8; 32]>, Failure> {
    let raw: Result<Vec<u8>, _> =
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16)).collect();
    Ok(raw?.as_chunks().0.to_vec())
}
