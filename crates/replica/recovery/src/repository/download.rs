//! Downloads a backup into a data directory, and reuses what an interrupted run has stored there.
//!
//! Chunks go straight to the vault. Segments are also kept as files, from which each run builds the state and the ledger anew. Both are
//! compared with their digests before they are reused, so no record of progress is needed.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use bodies::chunk::WireChunk;
use bodies::task::blocking;
use catalog::query;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use node::error::StartError;
use node::export::snapshot::{Kind, Reference};
use node::replica::Head;
use store::vault::{ChunkName, Vault};
use tokio::runtime::Handle;
use types::object::PlacementId;
use types::state::Table;

use super::blobs::{Repository, path_of};
use super::bodies::{Body, BodyFinder, Rows};
use super::manifest::Manifest;
use super::space::{Sizes, Space};
use super::take::BLOBS_AT_ONCE;
use super::{RepositoryError, unverified};
use crate::backup::restore::Target;
use crate::backup::unfinished::Unfinished;
use crate::progress::{Phase, Report, Unit};
use crate::rescue::Missing;

pub(super) struct Download<'a> {
    repository: &'a Repository,
    directory: &'a Unfinished,
    segments: PathBuf,
    vault: Vault,
    /// The lengths of the repository's blobs, if the large bodies are only looked for, and stay there.
    listed: Option<HashMap<u128, u32>>,
    /// Bytes that this run has downloaded and stored.
    pub(super) bytes: Cell<u64>,
}

impl<'a> Download<'a> {
    pub(super) fn new(
        repository: &'a Repository,
        directory: &'a Unfinished,
        listed: Option<HashMap<u128, u32>>,
    ) -> Result<Self, RepositoryError> {
        let segments = directory.downloads();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&segments);
        created.map_err(|error| RepositoryError::Io(segments.clone(), error))?;
        let vault = Vault::existing(directory.folder.vault()).map_err(|error| StartError::Vault(error.to_string()))?;
        Ok(Self { repository, directory, segments, vault, listed, bytes: Cell::new(0) })
    }

    /// Reads the indexes. A chunk counts once however many bodies have it, so a restore needs at least this.
    pub(super) async fn measure(&self, manifest: &Manifest) -> Result<Sizes, RepositoryError> {
        let (mut sizes, mut chunks) = (Sizes::default(), HashSet::new());
        for index in Reference::parse_all(&manifest.indexes)? {
            for blob in Reference::parse_all(&self.segment(index).await?)? {
                if blob.kind != Kind::Chunk {
                    sizes.metadata += u64::from(blob.len);
                } else if chunks.insert(self.repository.name_of(blob)) {
                    sizes.bodies += u64::from(blob.len);
                }
            }
        }
        Ok(sizes)
    }

    /// The space of this restore, with what an earlier run has stored.
    pub(super) async fn space(&self) -> Result<Space, RepositoryError> {
        Space::measure(self.directory.folder.root(), &self.segments, &self.vault).await
    }

    /// Writes rows, ledger and bodies, and compares them with the snapshot. Returns the objects whose bodies are damaged.
    pub(super) fn run(
        &self,
        manifest: &Manifest,
        runtime: &Handle,
        report: Report<'_>,
    ) -> Result<Vec<Missing>, RepositoryError> {
        let mut phase = Phase::new(report, "restoring", manifest.bytes, Unit::Bytes);
        let mut target = Target::open(&self.directory.folder)?;
        let (mut finder, mut missing, mut accepted) = (BodyFinder::default(), Vec::new(), BTreeSet::new());
        for index in Reference::parse_all(&manifest.indexes)? {
            let mut segments = Reference::parse_all(&runtime.block_on(self.segment(index))?)?;
            segments.retain(|blob| blob.kind != Kind::Chunk);
            for batch in segments.chunks(BLOBS_AT_ONCE) {
                let read = runtime.block_on(try_join_all(batch.iter().map(|blob| self.segment(*blob))))?;
                for (blob, bytes) in batch.iter().zip(read) {
                    phase.add(blob.len.into());
                    match blob.kind {
                        Kind::Catalog => {
                            let rows = Rows::parse(bytes.clone())?;
                            accepted.extend(query::accepted_losses(&rows)?);
                            let bodies = finder.find(&rows)?;
                            missing.extend(runtime.block_on(self.bodies(bodies, &accepted, &mut phase))?);
                            target.rows(Table::Catalog, bytes)?;
                        }
                        Kind::Bodies | Kind::ListedBodies => target.rows(Table::Bodies, bytes)?,
                        Kind::Retry => target.rows(Table::Retry, bytes)?,
                        Kind::Ledger => target.entries(bytes)?,
                        Kind::Chunk | Kind::Index => return Err(unverified("an index is malformed")),
                    }
                }
            }
        }
        if let Some(unaccepted) = manifest.losses {
            missing.extend(target.without_inline_body(unaccepted == 0)?);
        }
        let snapshot = &manifest.snapshot;
        let head = Head { cut: snapshot.cut, size: snapshot.size, root: snapshot.root };
        target.finish(head, snapshot.state, snapshot.commands)?;
        missing.dedup();
        Ok(missing)
    }

    /// A segment or an index. Its file needs no flush: a torn one is downloaded again.
    async fn segment(&self, blob: Reference) -> Result<Vec<u8>, RepositoryError> {
        let path = self.segments.join(format!("{:032x}", self.repository.name_of(blob)));
        let kept = path.clone();
        let kept = blocking(move || fs::read(kept).ok().filter(|bytes| Reference::of(blob.kind, bytes) == blob));
        if let Some(bytes) = kept.await? {
            return Ok(bytes);
        }
        let bytes = self.repository.get(blob).await?;
        let write = move || fs::write(&path, &bytes).map(|()| bytes).map_err(|error| RepositoryError::Io(path, error));
        let bytes = blocking(write).await??;
        self.bytes.set(self.bytes.get() + u64::from(blob.len));
        Ok(bytes)
    }

    /// `accepted` has the chunks whose loss an operator had accepted.
    async fn bodies(
        &self,
        bodies: Vec<Body>,
        accepted: &BTreeSet<(PlacementId, u32)>,
        phase: &mut Phase<'_>,
    ) -> Result<Vec<Missing>, RepositoryError> {
        // Whether a body lacks only accepted chunks, by its index.
        let mut damaged = HashMap::<usize, bool>::new();
        {
            let chunks = bodies.iter().enumerate().flat_map(|(at, body)| body.chunks().map(move |chunk| (at, chunk)));
            let copies = stream::iter(chunks).map(|(at, (chunk, blob))| async move {
                let is_accepted = accepted.contains(&(chunk.placement, chunk.index));
                match self.chunk(chunk, blob).await {
                    Err(RepositoryError::Damaged(_)) => Ok((blob.len, Some((at, is_accepted)))),
                    stored => stored.map(|()| (blob.len, None)),
                }
            });
            let mut copies = copies.buffer_unordered(BLOBS_AT_ONCE);
            while let Some((len, body)) = copies.try_next().await? {
                phase.add(len.into());
                if let Some((at, is_accepted)) = body {
                    *damaged.entry(at).or_insert(true) &= is_accepted;
                }
            }
        }
        let missing = |(at, body): (usize, Body)| Some(Missing { is_accepted: *damaged.get(&at)?, ..body.owner });
        Ok(bodies.into_iter().enumerate().filter_map(missing).collect())
    }

    async fn chunk(&self, chunk: WireChunk, blob: Reference) -> Result<(), RepositoryError> {
        if let Some(listed) = &self.listed {
            let name = self.repository.name_of(blob);
            return if listed.get(&name) == Some(&blob.len) {
                Ok(())
            } else {
                Err(RepositoryError::Damaged(path_of(name)))
            };
        }
        let WireChunk { placement, placed_at, index, .. } = chunk;
        let name = ChunkName { placement, placed_at, index, digest: blob.digest };
        if self.vault.get_named(name, blob.len).await.is_ok() {
            return Ok(());
        }
        let bytes = self.repository.get(blob).await?;
        let put = self.vault.put_chunk(placement, placed_at, index, bytes.into()).await;
        put.map_err(|error| StartError::Vault(error.to_string()))?;
        self.bytes.set(self.bytes.get() + u64::from(blob.len));
        Ok(())
    }
}
