//! The node's side of `entangle scrub --from`: says what has no good copy, takes copies from a backup or another group, and
//! finds those that another group needs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::groups::moves;
use catalog::query;
use ledger::tree::leaf_hash;
use parking_lot::Mutex;
use placement::space::Class;
use store::log::LogRow;
use types::limits::CHUNK_LEN;
use types::state::{ReadError, StateRead};

use super::protocol::{Located, Needs, Spare};
use super::sessions::ExportError;
use crate::group::handle::Group;
use crate::net::requests::Request;

const PUSH_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn needs(group: &Group, chunks: Vec<WireChunk>) -> Needs {
    let needs = group.blobs.health.metadata.lock().needs.clone();
    Needs { bodies: needs.bodies.iter().map(|key| key.to_vec().into()).collect(), entries: needs.entries, chunks }
}

/// One chunk for each of the concatenated `digests`, from the rows of buckets that a move has touched in this group. Blocks.
pub(super) fn locate(rows: &dyn StateRead, buckets: &[String], digests: &[u8]) -> Result<Located, ReadError> {
    let mut held = BTreeSet::new();
    for bucket in buckets {
        let is_orphan = query::bucket(rows, bucket)?.is_some_and(|row| moves::is_orphaned(&row));
        held.extend((is_orphan || moves::holding(rows, bucket)?.is_some()).then_some(bucket));
    }
    if held.is_empty() {
        return Ok(None);
    }
    let (mut wanted, mut found): (BTreeSet<&[u8; 32]>, _) = (digests.as_chunks().0.iter().collect(), Vec::new());
    query::each_body(rows, |owner, placement| {
        if held.contains(&owner.bucket) {
            let chunks = WireChunk::all_of(&placement).filter(|chunk| wanted.remove(&chunk.chunk.digest));
            found.extend(chunks.map(|chunk| (chunk, owner.bucket.clone())));
        }
        if wanted.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(Some(found))
}

/// Holds the chunk that is arriving in pieces, because a request is smaller than a chunk.
#[derive(Default)]
pub(super) struct Supplier(Mutex<Vec<u8>>);

impl Supplier {
    /// Stores chunks at once. Inline bodies and ledger entries wait for the next check of the state and the ledger.
    pub(super) async fn take(&self, group: &Group, spares: Vec<Spare>) -> Result<(), ExportError> {
        let full = || ExportError::Unavailable("too many copies are waiting; run the scrub again".to_owned());
        for spare in spares {
            match spare {
                Spare::Body(_, bytes) => {
                    let hash = *blake3::hash(&bytes).as_bytes();
                    let supplied = &mut group.blobs.health.metadata.lock().supplied;
                    supplied
                        .admit(bytes.len())
                        .then(|| supplied.bodies.insert(hash, Vec::from(bytes).into()))
                        .ok_or_else(full)?;
                }
                Spare::Entry(index, entry, side) => {
                    let entry: [u8; ledger::Entry::LEN] =
                        entry.as_slice().try_into().map_err(|_| ExportError::Malformed)?;
                    let (len, row) = (
                        entry.len() + side.len(),
                        LogRow { leaf: leaf_hash(&entry), entry, side: Vec::from(side).into() },
                    );
                    let supplied = &mut group.blobs.health.metadata.lock().supplied;
                    supplied.admit(len).then(|| supplied.rows.insert(index, row)).ok_or_else(full)?;
                }
                Spare::Chunk(chunk, offset, piece) => {
                    if let Some(bytes) = self.assemble(chunk, offset as usize, &piece)? {
                        Box::pin(store_chunk(group, chunk, bytes.into())).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the verified chunk with its last piece. A piece may be repeated.
    fn assemble(&self, chunk: WireChunk, offset: usize, piece: &[u8]) -> Result<Option<Vec<u8>>, ExportError> {
        let (mut bytes, len) = (self.0.lock(), (chunk.chunk.len as usize).min(CHUNK_LEN));
        if offset > bytes.len() || offset + piece.len() > len {
            return Err(ExportError::Malformed);
        }
        bytes.truncate(offset);
        bytes.extend_from_slice(piece);
        if bytes.len() < len {
            return Ok(None);
        }
        let is_right = *blake3::hash(&bytes).as_bytes() == chunk.chunk.digest;
        if is_right {
            Ok(Some(bytes.clone()))
        } else {
            Err(ExportError::Damaged("a chunk does not match its digest".to_owned()))
        }
    }
}

/// Stores one copy, which the next scrub spreads. An arbiter passes the chunk to the nearest full member that takes it.
async fn store_chunk(group: &Group, chunk: WireChunk, bytes: Bytes) -> Result<(), ExportError> {
    let membership = group.members.current();
    if !membership.is_arbiter(group.identity.replica) {
        let stored = group.blobs.rewrite_chunk(chunk, bytes, Class::Client).await;
        return stored.map(drop).map_err(|error| ExportError::Unavailable(error.to_string()));
    }
    let Some(_permit) = group.blobs.permit_rewrite(chunk).await? else { return Ok(()) };
    let (push, mut reason) = (Request::push(chunk, bytes), "none is reachable".to_owned());
    for link in group.links.links_to(&membership.holders()) {
        match push.send(link.as_ref(), PUSH_TIMEOUT).await {
            Ok(_) => return Ok(()),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(ExportError::Unavailable(format!("no full member has stored a chunk: {reason}")))
}
