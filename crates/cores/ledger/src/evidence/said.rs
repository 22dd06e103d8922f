//! Who says what: signed parts taken apart, after the check that each holds.

use ::verify::commit::{VOUCHER_RECORDS_MAX, Voucher};
use types::journal::{BatchHead, RecordHeader};

use super::{Part, PartError};
use crate::checkpoint::{Checkpoint, SignedCheckpoint, origin_of};
use crate::entry::Entry;
use crate::place::entry_of;
use crate::policy::Policy;
use crate::proof::TlogProof;
use crate::receipt::CommitReceipt;
use crate::tree::{Hash, hashes_from_bytes, leaf_hash, root_from_inclusion, verify_inclusion};

/// A node is its public key: what it signs as a log, as a member and in its journal is signed by the same.
pub(super) type Key = Vec<u8>;

/// Something that was said.
pub(super) struct Said {
    pub(super) by: Vec<Key>,
    /// In which part, from 0.
    pub(super) part: usize,
    pub(super) what: What,
}

pub(super) enum What {
    /// The log has this root at this size.
    Head { origin: String, size: u64, root: Hash },
    /// This entry stands at this index of the log.
    Entry { origin: String, index: u64, entry: Entry },
    /// A command made this entry of the log.
    Outcome { origin: String, entry: Entry },
    /// This stands in my journal.
    Record { head: Box<BatchHead>, header: Box<RecordHeader> },
}

/// All that a part says.
pub(super) fn said(part: usize, signed: &Part, policy: &Policy) -> Result<Vec<Said>, PartError> {
    match signed {
        Part::Checkpoint(signed) => Ok(vec![head(part, signed, policy)?]),
        Part::Proof(proof) => entry(part, proof, policy),
        Part::Commit(commit) => outcome(part, commit, policy),
        Part::Records(voucher) => records(part, voucher, policy),
    }
}

fn head(part: usize, signed: &SignedCheckpoint, policy: &Policy) -> Result<Said, PartError> {
    let Checkpoint { origin, size, root, .. } = signed.checkpoint().clone();
    let logs = policy.logs().iter().map(|log| &log.key).filter(|key| key.name() == origin);
    let mut by = Vec::new();
    for key in logs.chain(policy.witnesses().iter().map(|witness| &witness.key)) {
        for line in signed.note().signatures().iter().filter(|line| key.is_of(line)) {
            key.check(signed.note().text(), line)?;
            let key = key.key().to_vec();
            if !by.contains(&key) {
                by.push(key);
            }
        }
    }
    if by.is_empty() {
        Err(PartError::Unsigned)
    } else {
        Ok(Said { by, part, what: What::Head { origin, size, root } })
    }
}

fn entry(part: usize, proof: &TlogProof, policy: &Policy) -> Result<Vec<Said>, PartError> {
    let signed = SignedCheckpoint::from_bytes(proof.checkpoint.as_bytes()).map_err(|_| PartError::Malformed)?;
    let entry = entry_of(proof).ok_or(PartError::Malformed)?;
    let said = head(part, &signed, policy)?;
    let Checkpoint { origin, size, root, .. } = signed.checkpoint();
    verify_inclusion(proof.index, *size, &entry.leaf_hash(), &proof.hashes, root).map_err(|_| PartError::Inclusion)?;
    let what = What::Entry { origin: origin.clone(), index: proof.index, entry };
    Ok(vec![Said { by: said.by.clone(), part, what }, said])
}

fn outcome(part: usize, commit: &CommitReceipt, policy: &Policy) -> Result<Vec<Said>, PartError> {
    let committed = commit.verify(policy)?;
    let entry = Entry::try_from(&committed.entry).map_err(|_| PartError::Malformed)?;
    let key = policy.replica(commit.statement.replica).ok_or(PartError::Unsigned)?;
    let origin = origin_of(types::ClusterId(committed.cluster), entry.group);
    let mut said = vec![Said { by: vec![key.key().to_vec()], part, what: What::Outcome { origin, entry } }];
    for voucher in &commit.vouchers {
        said.extend(records(part, voucher, policy)?);
    }
    Ok(said)
}

fn records(part: usize, voucher: &Voucher, policy: &Policy) -> Result<Vec<Said>, PartError> {
    let head = BatchHead::from_bytes(&voucher.head).map_err(|_| PartError::Malformed)?;
    let key = policy.replica(head.replica.0).ok_or(PartError::Unsigned)?;
    if !key.holds(&head.signed_message(), &voucher.signature) {
        return Err(crate::note::SignatureError(key.name().to_owned()).into());
    }
    if voucher.records.is_empty() || voucher.records.len() > VOUCHER_RECORDS_MAX {
        return Err(PartError::Malformed);
    }
    let mut said = Vec::new();
    let mut before: Vec<Hash> = Vec::new();
    for proof in &voucher.records {
        let header = RecordHeader::from_bytes(&proof.header).map_err(|_| PartError::Malformed)?;
        let mut path = hashes_from_bytes(&proof.path).ok_or(PartError::Malformed)?;
        let own = before.len().checked_sub(usize::from(proof.shared)).ok_or(PartError::Malformed)?;
        path.extend_from_slice(&before[own..]);
        let index = header.position.checked_sub(head.position).ok_or(PartError::Inclusion)?;
        let root = root_from_inclusion(index, u64::from(head.count), &leaf_hash(&proof.header), &path);
        if root != Ok(head.root) {
            return Err(PartError::Inclusion);
        }
        before = path;
        let what = What::Record { head: Box::new(head), header: Box::new(header) };
        said.push(Said { by: vec![key.key().to_vec()], part, what });
    }
    Ok(said)
}
