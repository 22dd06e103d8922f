//! R0, the commit receipt: nodes vouch for a command in their signed journals; the serving node states the outcome.
//!
//! One signature per flush makes the journal batch, and one per group of executed commands makes the statements:
//! these form an RFC 6962 tree of their own, whose root is signed. So a receipt costs hashing only.

use core::borrow::Borrow;

use ::verify::commit;
pub use ::verify::commit::{
    CommitError, CommitReceipt, Committed, RecordProof, STATEMENT_DOMAIN, Statement, VOUCHER_RECORDS_MAX, VOUCHERS_MAX,
    Voucher,
};
use types::journal::{BatchHead, RecordHeader, RecordKind};
use types::limits::BATCH_RECORDS_MAX;
use types::sign::Signer;
use types::{OrderKey, ReplicaId};

use crate::entry::Entry;
use crate::tree::{Hash, SmallTree, leaf_hash};

/// Who states outcomes, and after which batch of its journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Speaker {
    /// The cluster.
    pub cluster: types::ClusterId,
    /// The group.
    pub group: types::GroupId,
    /// The serving node.
    pub replica: ReplicaId,
    /// [`BatchHead::hash`] of the last durable batch of its journal.
    pub head_hash: Hash,
}

impl Speaker {
    /// The writer of this batch, after this batch.
    #[must_use]
    pub fn after(head: &BatchHead) -> Self {
        Self { cluster: head.cluster, group: head.group, replica: head.replica, head_hash: head.hash() }
    }
}

/// The message under a statement.
#[must_use]
pub fn statement_message(speaker: &Speaker, count: u32, root: &Hash) -> Vec<u8> {
    let Speaker { cluster, group, replica, head_hash } = speaker;
    commit::statement_message(&cluster.0, group.0, replica.0, head_hash, count, root)
}

/// A flushed batch, ready to make vouchers of. Made once per flush. `T` owns or shares the tree over the headers.
#[derive(Clone, Debug)]
pub struct BatchProver<T = SmallTree> {
    head: BatchHead,
    signature: [u8; 64],
    tree: T,
    /// The records that may vouch, sorted by command and position.
    speaking: Vec<RecordHeader>,
}

/// Headers and head do not belong together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the headers are not those of the batch under this head")]
pub struct BatchMismatch;

impl BatchProver {
    /// The prover of a batch, from its signed head and its headers in order of position.
    pub fn new(head: BatchHead, signature: [u8; 64], headers: Vec<RecordHeader>) -> Result<Self, BatchMismatch> {
        let tree = SmallTree::new(headers.iter().map(|header| leaf_hash(&header.to_bytes())).collect());
        Self::with_tree(head, signature, headers, tree)
    }
}

impl<T: Borrow<SmallTree>> BatchProver<T> {
    /// As [`BatchProver::new`], where the tree over the headers exists already. The caller guarantees that it is theirs: only its
    /// root and its size are compared with the head.
    pub fn with_tree(
        head: BatchHead,
        signature: [u8; 64],
        headers: Vec<RecordHeader>,
        tree: T,
    ) -> Result<Self, BatchMismatch> {
        let speaking = speaking(&head, headers, Borrow::<SmallTree>::borrow(&tree))?;
        Ok(Self { head, signature, tree, speaking })
    }

    /// The head.
    #[must_use]
    pub fn head(&self) -> &BatchHead {
        &self.head
    }

    /// What this batch says of the command that was committed at this order key; `None` if it says nothing that vouches.
    #[must_use]
    pub fn voucher(&self, order: &OrderKey) -> Option<Voucher> {
        let tree = Borrow::<SmallTree>::borrow(&self.tree);
        let start = self.speaking.partition_point(|header| header.id < order.id);
        let of_command = self.speaking[start..].iter().take_while(|header| header.id == order.id);
        let mut records = Vec::new();
        for header in of_command.filter(|header| agrees(header, order)).take(VOUCHER_RECORDS_MAX) {
            let index = usize::try_from(header.position - self.head.position).ok()?;
            let path = tree.inclusion(index)?.into_flattened();
            records.push(RecordProof { header: header.to_bytes(), path, shared: 0 });
        }
        drop_shared_hashes(&mut records)?;
        (!records.is_empty()).then(|| Voucher { head: self.head.to_bytes(), signature: self.signature, records })
    }
}

/// Checks that the headers are those of the batch, and returns those that may vouch, sorted by command and position.
fn speaking(
    head: &BatchHead,
    mut headers: Vec<RecordHeader>,
    tree: &SmallTree,
) -> Result<Vec<RecordHeader>, BatchMismatch> {
    if headers.len() > BATCH_RECORDS_MAX || tree.size() != headers.len() {
        return Err(BatchMismatch);
    }
    let end = head.position.checked_add(u64::from(head.count)).ok_or(BatchMismatch)?;
    let dense = headers.iter().zip(head.position..end).all(|(header, position)| header.position == position);
    if tree.root() != head.root || headers.len() != head.count as usize || !dense {
        return Err(BatchMismatch);
    }
    headers.retain(|header| {
        matches!(header.kind, RecordKind::Propose | RecordKind::Ack | RecordKind::Commit | RecordKind::Accepted)
    });
    headers.sort_unstable_by_key(|header| (header.id, header.position));
    Ok(headers)
}

/// Removes from each whole path the last hashes that it shares with the whole path of the record before.
fn drop_shared_hashes(records: &mut [RecordProof]) -> Option<()> {
    const HASH_LEN: usize = size_of::<Hash>();
    // From the last record to the first, so that the path before is still whole.
    for index in (1..records.len()).rev() {
        let (path, before) = (&records[index].path, &records[index - 1].path);
        let shared = path.rchunks(HASH_LEN).zip(before.rchunks(HASH_LEN)).take_while(|(a, b)| a == b).count();
        let record = &mut records[index];
        record.path.truncate(record.path.len() - shared * HASH_LEN);
        record.shared = u8::try_from(shared).ok()?;
    }
    Some(())
}

/// Whether what a record says of a command's timestamp is true of one that was committed at this order key. The verifier asks
/// the same.
fn agrees(header: &RecordHeader, order: &OrderKey) -> bool {
    match header.kind {
        RecordKind::Propose | RecordKind::Ack => header.timestamp <= order.timestamp,
        RecordKind::Commit => header.timestamp == order.timestamp,
        _ => true,
    }
}

/// The signed outcomes of a group of executed commands.
#[derive(Clone, Debug)]
pub struct Statements {
    speaker: Speaker,
    count: u32,
    tree: SmallTree,
    signature: [u8; 64],
}

impl Statements {
    /// Signs the outcomes: one signature for all entries given. `None` when there are none, or more than fit a `u32`.
    #[must_use]
    pub fn sign(speaker: Speaker, entries: &[[u8; Entry::LEN]], signer: &dyn Signer) -> Option<Self> {
        let count = u32::try_from(entries.len()).ok().filter(|count| *count > 0)?;
        // The tree adds its inner nodes to this vector.
        let mut leaves: Vec<Hash> = Vec::with_capacity(2 * entries.len() + 64);
        leaves.extend(entries.iter().map(|entry| leaf_hash(entry)));
        let tree = SmallTree::new(leaves);
        let signature = signer.sign(&statement_message(&speaker, count, &tree.root()));
        Some(Self { speaker, count, tree, signature })
    }

    /// The statement of the entry with this index; `None` if there is none.
    #[must_use]
    pub fn statement(&self, index: u32) -> Option<Statement> {
        Some(Statement {
            replica: self.speaker.replica.0,
            head_hash: self.speaker.head_hash,
            count: self.count,
            index,
            path: self.tree.inclusion(index as usize)?.into_flattened(),
            signature: self.signature,
        })
    }
}
