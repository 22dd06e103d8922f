//! `entangle scrub`: sends a node copies of what its scrub could not repair, from backups and from other groups.

use std::fs::File;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use node::export::protocol::{Loan, Located, Needs, Request, Spare, decode, encode};
use node::export::snapshot::{Kind, Reference};

use super::RepositoryError;
use super::blobs::Repository;
use super::manifest::Manifest;
use super::session::{Source, malformed};
use super::table::{SegmentCache, SegmentTable};
use crate::backup::items;

/// Bytes of a chunk in one request.
const PIECE_LEN: usize = 512 << 10;
/// Chunks that one request asks another group to locate.
const LOCATED_MAX: usize = 10_000;

/// Searches one place after another for what a node lacks. The node verifies each copy, and its next scrub uses them.
pub struct Supplier<'a> {
    node: &'a dyn Source,
    /// What was not found yet.
    needs: Needs,
    sent: u64,
}

impl<'a> Supplier<'a> {
    /// Asks the node what its last scrub could not repair.
    pub async fn begin(node: &'a dyn Source) -> Result<Self, RepositoryError> {
        let needs = decode(&call(node, &Request::Needs).await?).ok_or_else(malformed)?;
        Ok(Self { node, needs, sent: 0 })
    }

    /// How many copies the node has got.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Whether the bytes of an object are still wanted.
    #[must_use]
    pub fn needs_bodies(&self) -> bool {
        !self.needs.chunks.is_empty() || !self.needs.bodies.is_empty()
    }

    /// Searches the backups in a repository, newest first. Only those of the node's `group` have its ledger entries, and those of
    /// any group may have the bodies of a bucket that has moved. `spool` is an empty temporary file.
    #[boxed(?Send)]
    pub async fn search_backups(
        &mut self,
        repository: &Repository,
        group: u32,
        spool: File,
    ) -> Result<(), RepositoryError> {
        for chunk in self.needs.chunks.clone() {
            let blob = Reference { kind: Kind::Chunk, len: chunk.chunk.len, digest: chunk.chunk.digest };
            unless_damaged(async { self.send_chunk(chunk, &repository.get(blob).await?).await }.await)?;
        }
        let (cache, mut may_have_entries) = (Arc::new(SegmentCache::new(repository.clone(), spool)), true);
        for (id, len) in repository.backups().await?.into_iter().rev() {
            if self.needs.bodies.is_empty() && (self.needs.entries.is_empty() || !may_have_entries) {
                break;
            }
            let search = async {
                let manifest = repository.manifest(&id, len).await?;
                may_have_entries = manifest.snapshot.group().0 == group;
                self.backup((repository, &cache), &manifest, may_have_entries).await
            };
            unless_damaged(search.await)?;
        }
        Ok(())
    }

    /// Searches what another group has of these buckets: a spare copy, an orphan, or the objects that it serves.
    #[boxed(?Send)]
    pub async fn search_group(&mut self, other: &dyn Source, buckets: &[String]) -> Result<(), RepositoryError> {
        let Some(located) = self.locate(other, buckets).await? else { return Ok(()) };
        let wanted = self.needs.chunks.clone();
        for (found, bucket) in located {
            let bytes = call(other, &Request::Lend(Loan::Chunk(found, bucket))).await?;
            for chunk in wanted.iter().filter(|chunk| chunk.chunk == found.chunk && !bytes.is_empty()) {
                self.send_chunk(*chunk, &bytes).await?;
            }
        }
        for key in self.needs.bodies.clone() {
            let bytes = call(other, &Request::Lend(Loan::Body(key.clone()))).await?;
            if !bytes.is_empty() {
                self.send(Spare::Body(key.clone(), bytes.to_vec().into())).await?;
                self.needs.bodies.retain(|needed| *needed != key);
                self.sent += 1;
            }
        }
        Ok(())
    }

    /// Whether [`Supplier::search_group`] may find something. Reads no body.
    pub async fn may_find_in(&self, other: &dyn Source, buckets: &[String]) -> Result<bool, RepositoryError> {
        let located = self.locate(other, buckets).await?;
        Ok(located.is_some_and(|chunks| !chunks.is_empty() || !self.needs.bodies.is_empty()))
    }

    async fn locate(&self, other: &dyn Source, buckets: &[String]) -> Result<Located, RepositoryError> {
        let digests: Vec<u8> =
            self.needs.chunks.iter().take(LOCATED_MAX).flat_map(|chunk| chunk.chunk.digest).collect();
        let located = call(other, &Request::Lend(Loan::Locate(buckets.to_vec(), digests.into()))).await?;
        decode(&located).ok_or_else(malformed)
    }

    async fn send_chunk(&mut self, chunk: WireChunk, bytes: &[u8]) -> Result<(), RepositoryError> {
        for (offset, piece) in (0..).step_by(PIECE_LEN).zip(bytes.chunks(PIECE_LEN)) {
            self.send(Spare::Chunk(chunk, offset, piece.to_vec().into())).await?;
        }
        self.needs.chunks.retain(|needed| *needed != chunk);
        self.sent += 1;
        Ok(())
    }

    async fn backup(
        &mut self,
        (repository, cache): (&Repository, &Arc<SegmentCache>),
        manifest: &Manifest,
        has_entries: bool,
    ) -> Result<(), RepositoryError> {
        let mut blobs = Vec::new();
        for index in Reference::parse_all(&manifest.indexes)? {
            blobs.extend(repository.index(index).await?.into_iter().filter(|blob| blob.kind != Kind::Chunk));
        }
        let of_kind = |kind| blobs.iter().copied().filter(|blob| blob.kind == kind).collect::<Vec<_>>();
        let inline = SegmentTable::new(cache.clone(), [Kind::Bodies, Kind::ListedBodies].map(of_kind).concat());
        for key in self.needs.bodies.clone() {
            if let Some(bytes) = inline.get(&key).await? {
                self.needs.bodies.retain(|needed| *needed != key);
                self.send(Spare::Body(key, bytes.to_vec().into())).await?;
                self.sent += 1;
            }
        }
        if !has_entries || self.needs.entries.iter().all(|index| *index >= manifest.snapshot.size) {
            return Ok(());
        }
        let catalog = Arc::new(SegmentTable::new(cache.clone(), of_kind(Kind::Catalog)));
        let mut next = catalog.query(|rows| query::archive(rows)).await?.end;
        for blob in of_kind(Kind::Ledger) {
            if self.needs.entries.iter().all(|index| *index < next) {
                break;
            }
            for (entry, side) in items::entries(repository.get(blob).await?).flatten() {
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
        call(self.node, &Request::Supply(vec![spare])).await.map(drop)
    }
}

async fn call(node: &dyn Source, request: &Request) -> Result<Bytes, RepositoryError> {
    node.call(encode(request)).await.map_err(RepositoryError::Source)
}

/// Another backup may have what this one lacks.
fn unless_damaged(result: Result<(), RepositoryError>) -> Result<(), RepositoryError> {
    match result {
        Err(RepositoryError::Damaged(_) | RepositoryError::WrongKey(_) | RepositoryError::NoSuchBackup(_)) => Ok(()),
        result => result,
    }
}
