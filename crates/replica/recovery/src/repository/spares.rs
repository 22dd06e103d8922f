//! `entangle scrub --from`: sends a node copies of what its scrub could not repair.

use std::fs::File;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bodies::chunk::WireChunk;
use catalog::query;
use node::export::protocol::{Needs, Request, Spare, decode, encode};
use node::export::snapshot::{Kind, Reference};

use super::RepositoryError;
use super::blobs::Repository;
use super::manifest::Manifest;
use super::session::{Source, malformed};
use super::table::{SegmentCache, SegmentTable};
use crate::backup::items;

/// Bytes of a chunk in one request.
const PIECE_LEN: usize = 512 << 10;

/// Looks for each damaged body and ledger entry in the backups, newest first, and returns how many it has sent. The node
/// verifies them, and its next scrub uses them. `spool` is an empty temporary file.
#[boxed(?Send)]
pub async fn supply_spares(repository: &Repository, node: &dyn Source, spool: File) -> Result<u64, RepositoryError> {
    let needs = node.call(encode(&Request::Needs)).await.map_err(RepositoryError::Source)?;
    let needs: Needs = decode(&needs).ok_or_else(malformed)?;
    let cache = Arc::new(SegmentCache::new(repository.clone(), spool));
    let mut supplier = Supplier { repository, node, cache, needs, sent: 0 };
    for chunk in std::mem::take(&mut supplier.needs.chunks) {
        unless_damaged(supplier.chunk(chunk).await)?;
    }
    for (id, len) in repository.backups().await?.into_iter().rev() {
        if supplier.needs.bodies.is_empty() && supplier.needs.entries.is_empty() {
            break;
        }
        unless_damaged(async { supplier.backup(&repository.manifest(&id, len).await?).await }.await)?;
    }
    Ok(supplier.sent)
}

/// Another backup may have what this one lacks.
fn unless_damaged(result: Result<(), RepositoryError>) -> Result<(), RepositoryError> {
    match result {
        Err(RepositoryError::Damaged(_) | RepositoryError::WrongKey(_) | RepositoryError::NoSuchBackup(_)) => Ok(()),
        result => result,
    }
}

struct Supplier<'a> {
    repository: &'a Repository,
    node: &'a dyn Source,
    cache: Arc<SegmentCache>,
    /// What was not found yet.
    needs: Needs,
    sent: u64,
}

impl Supplier<'_> {
    async fn chunk(&mut self, chunk: WireChunk) -> Result<(), RepositoryError> {
        let blob = Reference { kind: Kind::Chunk, len: chunk.chunk.len, digest: chunk.chunk.digest };
        for (offset, piece) in (0..).step_by(PIECE_LEN).zip(self.repository.get(blob).await?.chunks(PIECE_LEN)) {
            self.send(Spare::Chunk(chunk, offset, piece.to_vec().into())).await?;
        }
        self.sent += 1;
        Ok(())
    }

    async fn backup(&mut self, manifest: &Manifest) -> Result<(), RepositoryError> {
        let mut blobs = Vec::new();
        for index in Reference::parse_all(&manifest.indexes)? {
            blobs.extend(self.repository.index(index).await?.into_iter().filter(|blob| blob.kind != Kind::Chunk));
        }
        let of_kind = |kind| blobs.iter().copied().filter(|blob| blob.kind == kind).collect::<Vec<_>>();
        let inline = SegmentTable::new(self.cache.clone(), of_kind(Kind::Bodies));
        for key in self.needs.bodies.clone() {
            if let Some(bytes) = inline.get(&key).await? {
                self.needs.bodies.retain(|needed| *needed != key);
                self.send(Spare::Body(key, bytes.to_vec().into())).await?;
                self.sent += 1;
            }
        }
        if self.needs.entries.iter().all(|index| *index >= manifest.snapshot.size) {
            return Ok(());
        }
        let catalog = Arc::new(SegmentTable::new(self.cache.clone(), of_kind(Kind::Catalog)));
        let mut next = catalog.query(|rows| query::archive(rows)).await?.end;
        for blob in of_kind(Kind::Ledger) {
            if self.needs.entries.iter().all(|index| *index < next) {
                break;
            }
            for (entry, side) in items::entries(self.repository.get(blob).await?).flatten() {
                let is_whole =
                    !side.is_empty() || ledger::Entry::from_bytes(&entry).is_ok_and(|entry| entry.is_block());
                if let Some(at) = self.needs.entries.iter().position(|index| *index == next).filter(|_| is_whole) {
                    self.needs.entries.swap_remove(at);
                    self.send(Spare::Entry(next, entry.to_vec().into(), side.to_vec().into())).await?;
                    self.sent += 1;
                }
                next += 1;
            }
        }
        Ok(())
    }

    async fn send(&self, spare: Spare) -> Result<(), RepositoryError> {
        self.node.call(encode(&Request::Supply(vec![spare]))).await.map(drop).map_err(RepositoryError::Source)
    }
}
