//! Takes a backup: reads a snapshot from a member, and writes the blobs that the repository lacks.

use std::collections::{BTreeSet, HashMap, HashSet};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use catalog::digest::StateDigest;
use catalog::usage::keys::{self, Needs};
use futures::future::{LocalBoxFuture, try_join_all};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use minicbor::bytes::ByteVec;
use node::export::protocol::{Losses, Segment, Step, decode};
use node::export::snapshot::{Kind, Reference, Snapshot};
use parking_lot::Mutex;
use serde::Serialize;
use store::external::ExternalError;
use types::object::PlacementId;
use types::{ClusterId, GroupId};

use super::ancestry::{self, Relation};
use super::blobs::Repository;
use super::bodies::{Body, BodyFinder, Rows};
use super::lock::{Lock, Purpose};
use super::manifest::{GroupBackup, Manifest, Scope, Summary};
use super::session::{HeldSnapshot, Session, Source, SourceError, malformed, with_sessions};
use super::verify::Checked;
use super::{RepositoryError, unverified};
use crate::progress::{Phase, Report, Unit};

/// Segments or chunks that are copied at once.
pub(super) const BLOBS_AT_ONCE: usize = 8;
/// By default, lifecycle rules of S3 archive no smaller object.
const LARGE_BLOB_LEN: u32 = 128 << 10;
/// References in an index: at least, on average beyond that, and at most.
const INDEX_REFERENCES: (usize, u16, usize) = (64, 1024, 16_384);

/// How to take a backup.
#[derive(Clone, Copy, Debug, Default)]
pub struct TakeOptions {
    /// Read back the blobs that the repository already has, and replace damaged ones.
    pub verify: bool,
    /// Recorded in the manifest.
    pub scope: Scope,
    /// Whether the cluster is a restored copy in quarantine; recorded in the manifest.
    pub is_quarantined: bool,
    /// Continue when a large body cannot be read.
    pub without_bodies: bool,
}

/// A completed backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Taken {
    /// The backup.
    #[serde(flatten)]
    pub backup: Summary,
    /// Bytes that were written to the repository. The rest was there already.
    pub written_bytes: u64,
    /// Damaged blobs of earlier backups that were replaced.
    pub repaired: u64,
    /// Objects whose bodies could not be read, and ledger entries whose details could not.
    pub missing: BTreeSet<String>,
    /// Whether it reuses blobs in an archive tier, which a restore cannot read.
    pub archived: bool,
    /// The last backups of other histories: this backup's ledger is not proven to continue theirs.
    pub not_continued: Vec<String>,
    #[serde(skip)]
    pub(super) checked: Checked,
}

impl Taken {
    /// Makes [`verify`](super::verify()) read back the blobs that this backup has written, too.
    pub fn distrust_writes(&mut self) {
        self.checked.complete.clear();
        for name in std::mem::take(&mut self.checked.written) {
            self.checked.blobs.remove(&name);
        }
    }
}

/// Takes a backup.
pub async fn take(
    repository: &Repository,
    source: &dyn Source,
    options: TakeOptions,
    report: Report<'_>,
) -> Result<Taken, RepositoryError> {
    let (destination, sessions) = (Destination::inspect(repository).await?, [Session::new(source)]);
    let work = async { destination.store(sessions[0].begin().await?, (options, Vec::new()), report).await };
    with_sessions(&sessions, Box::pin(work)).await
}

/// A repository that is about to get a backup.
pub struct Destination {
    /// The repository.
    pub repository: Repository,
    owner: Option<(ClusterId, GroupId)>,
    previous_ms: u64,
}

impl Destination {
    /// Call this before the snapshot is taken. Otherwise a slow backup would get a later ID than one with a newer snapshot.
    #[boxed]
    pub async fn inspect(repository: &Repository) -> Result<Self, RepositoryError> {
        let (owner, previous_ms) = newest(repository).await?;
        Ok(Self { repository: repository.clone(), owner, previous_ms })
    }

    /// Copies a snapshot, and ends its session. The manifest of the root names the backups of the other groups.
    pub fn store<'a>(
        &'a self,
        held: HeldSnapshot<'a>,
        options: (TakeOptions, Vec<GroupBackup>),
        report: Report<'a>,
    ) -> LocalBoxFuture<'a, Result<Taken, RepositoryError>> {
        Box::pin(async move {
            let (lock, session) = (Lock::new(&self.repository.store, Purpose::Backup), held.session);
            let taken = lock.hold(Box::pin(take_locked(self, &lock, held, options, report))).await;
            session.end().await;
            taken
        })
    }
}

async fn take_locked(
    Destination { repository, owner, previous_ms }: &Destination,
    lock: &Lock<'_>,
    HeldSnapshot { session, snapshot, keys, lists_bodies }: HeldSnapshot<'_>,
    (options, groups): (TakeOptions, Vec<GroupBackup>),
    report: Report<'_>,
) -> Result<Taken, RepositoryError> {
    let expected = snapshot.group();
    // Another group of the same run may have been given the same new repository.
    match if owner.is_some() { *owner } else { newest(repository).await?.0 } {
        Some((other, _)) if other != snapshot.cluster => return Err(RepositoryError::OtherCluster(other)),
        // `--keep` would delete the backups of one group in favour of the other's.
        Some((_, found)) if found != expected => return Err(RepositoryError::OtherGroup { found, expected }),
        _ => {}
    }
    let blobs = repository.blobs_with(|len, modified_ms| (len, modified_ms)).await?;
    let stored = Mutex::new(Stored { blobs, ..Stored::default() });
    let copier = Copier { repository, session, options, lists_bodies, stored };
    let Index { indexes, bytes, losses, followers, .. } = Box::pin(copier.copy(&snapshot, report)).await?;
    // The caller's list of groups may come from an outdated map, so the rows of this snapshot decide.
    let omitted = followers.into_iter().find(|(id, _)| groups.iter().all(|part| part.id != id.0));
    if let Some((_, name)) = omitted.filter(|_| options.scope == Scope::Cluster) {
        return Err(RepositoryError::GroupOmitted(name));
    }
    let (oldest_reused, mut archived) = (copier.stored.lock().oldest_reused, false);
    for (_, name, len) in oldest_reused.into_iter().flatten() {
        archived |= repository.is_archived(name, len).await?;
    }
    let sequence_ms = snapshot.created_ms.max(previous_ms + 1);
    let before = format!("{sequence_ms:013}");
    let Relation { continues, diverges } = Box::pin(ancestry::relate(repository, session, &snapshot, &before)).await?;
    let groups = Some(groups).filter(|groups| !groups.is_empty());
    let Stored { written_bytes, repaired, missing, verified, needs, blobs, .. } = copier.stored.into_inner();
    let manifest = Manifest {
        snapshot,
        keys,
        indexes: indexes.into(),
        bytes,
        sequence_ms,
        groups,
        scope: Some(options.scope),
        quarantined: Some(options.is_quarantined),
        losses,
        missing: Some(missing.len() as u64).filter(|count| *count > 0),
        continues: Some(continues),
    };
    lock.check()?;
    repository.put_manifest(&manifest).await?;
    let complete =
        if options.verify && missing.is_empty() { Reference::parse_all(&manifest.indexes)? } else { Vec::new() };
    let is_written = |name: &u128| blobs.get(name).is_some_and(|(_, modified_ms)| *modified_ms == i64::MAX);
    let written = verified.iter().copied().filter(is_written).collect();
    let checked = Checked { blobs: verified, written, complete, needs };
    Ok(Taken {
        backup: manifest.summary(),
        written_bytes,
        repaired,
        missing,
        archived,
        not_continued: diverges,
        checked,
    })
}

/// The cluster and group of the newest backup that opens, and the latest time in an ID. Fails if the key opens nothing, so that one
/// repository has one key.
async fn newest(repository: &Repository) -> Result<(Option<(ClusterId, GroupId)>, u64), RepositoryError> {
    let (backups, mut closed) = (repository.backups().await?, None);
    let latest_ms = backups.keys().next_back().and_then(|id| id.split_once('-')?.0.parse().ok()).unwrap_or(0);
    for (id, len) in backups.into_iter().rev() {
        match repository.manifest(&id, len).await {
            Ok(manifest) => return Ok((Some((manifest.snapshot.cluster, manifest.snapshot.group())), latest_ms)),
            Err(error @ RepositoryError::WrongKey(_)) => closed = closed.or(Some(error)),
            // It was pruned since the listing.
            Err(RepositoryError::NoSuchBackup(_)) => {}
            Err(error) => return Err(error),
        }
    }
    match closed {
        Some(error) if !repository.has_own_blob(&repository.blobs().await?).await? => Err(error),
        _ => Ok((None, latest_ms)),
    }
}

/// What the repository holds.
#[derive(Default)]
struct Stored {
    /// The plain length of each blob, and when it was written; `i64::MAX` if this backup wrote it.
    blobs: HashMap<u128, (u32, i64)>,
    /// The time, name and length of the oldest small and large blob that are reused unread. A lifecycle rule archives those first.
    oldest_reused: [Option<(i64, u128, u32)>; 2],
    /// With `verify`: the blobs that this backup has read back or written.
    verified: HashSet<u128>,
    /// With `verify`: see [`Checked::needs`].
    needs: HashMap<u128, Needs>,
    written_bytes: u64,
    repaired: u64,
    missing: BTreeSet<String>,
}

/// The references of a backup.
#[derive(Clone, Default)]
struct Index {
    /// The references that are in no index yet.
    open: Vec<u8>,
    /// The references of the indexes.
    indexes: Vec<u8>,
    bytes: u64,
    /// Zero if the loss of everything that is left out was accepted.
    losses: Option<u64>,
    /// In the root: the other groups that have a node, with their names.
    followers: Vec<(GroupId, String)>,
    /// The chunks whose loss an operator has accepted.
    accepted: BTreeSet<(PlacementId, u32)>,
}

struct Copier<'a> {
    repository: &'a Repository,
    session: &'a Session<'a>,
    options: TakeOptions,
    /// See [`HeldSnapshot::lists_bodies`].
    lists_bodies: bool,
    stored: Mutex<Stored>,
}

impl Copier<'_> {
    /// Copies all sections and bodies, and compares the catalog with the snapshot's state digest.
    async fn copy(&self, snapshot: &Snapshot, report: Report<'_>) -> Result<Index, RepositoryError> {
        let mut phase = Phase::new(report, "backing up", 0, Unit::Bytes);
        let mut index = Index::default();
        let (digest, finder) = self.catalog(&mut index, &mut phase).await?;
        let inline = self.inline_bodies(finder.inline, &mut index, &mut phase).await?;
        for kind in [Kind::Retry, Kind::Ledger] {
            self.section(kind, &|after| Step::Segments(kind, after), &mut index, &mut phase).await?;
        }
        let losses: Losses = match self.call(Step::Losses(inline != finder.inline)).await {
            Ok(losses) => decode(&losses).ok_or_else(malformed)?,
            // A node of an earlier release does not know the request, and leaves nothing out.
            Err(_) if snapshot.logic < catalog::LOGIC_WITH_ARCHIVE => Losses::default(),
            Err(error) => return Err(RepositoryError::Source(error)),
        };
        index.losses = Some(losses.names.len() as u64).filter(|count| *count > 0 || losses.inline != 0);
        self.stored.lock().missing.extend(losses.names);
        if digest.sha256() != snapshot.state || inline.wrapping_add(losses.inline) != finder.inline {
            return Err(unverified(
                "the member's rows or small bodies do not match its ledger; back up from another member",
            ));
        }
        self.close(&mut index).await?;
        Ok(index)
    }

    /// Copies the catalog, and the large bodies that it names.
    async fn catalog(
        &self,
        index: &mut Index,
        phase: &mut Phase<'_>,
    ) -> Result<(StateDigest, BodyFinder), RepositoryError> {
        let (mut digest, mut finder, mut after) = (StateDigest::new(), BodyFinder::default(), None);
        while let Some(page) = self.page(Step::Segments(Kind::Catalog, after.clone())).await? {
            for batch in page.chunks(BLOBS_AT_ONCE) {
                for (blob, rows) in self.segments(Kind::Catalog, &mut after, batch).await? {
                    phase.add(blob.len.into());
                    self.record(index, blob).await?;
                    let Some(rows) = rows else { continue };
                    rows.0.iter().for_each(|(key, value)| digest.add(key, value));
                    let followers = catalog::groups::groups(&rows)?.into_iter().filter(|row| row.is_following());
                    index.followers.extend(followers.map(|row| (row.profile.group, row.profile.name)));
                    index.accepted.extend(catalog::query::accepted_losses(&rows)?);
                    let needs = self.options.verify.then(|| keys::count(&rows)).transpose()?;
                    if let Some(needs) = needs.filter(|needs| !needs.0.is_empty()) {
                        self.stored.lock().needs.insert(self.repository.name_of(blob), needs);
                    }
                    self.bodies(&finder.find(&rows)?, index, phase).await?;
                }
            }
        }
        Ok((digest, finder))
    }

    /// Copies the inline bodies, and returns the sum of their fingerprints. `expected` is that sum according to the catalog.
    async fn inline_bodies(
        &self,
        expected: u64,
        index: &mut Index,
        phase: &mut Phase<'_>,
    ) -> Result<u64, RepositoryError> {
        let kind = if self.lists_bodies { Kind::ListedBodies } else { Kind::Bodies };
        if self.lists_bodies && !self.options.verify {
            let mut listed = index.clone();
            match self.section(kind, &Step::ListBodies, &mut listed, phase).await {
                Ok(sum) if sum == expected => {
                    *index = listed;
                    return Ok(sum);
                }
                // The member lacks a good copy of a body. It must read them all, to say which segments it can deliver.
                Ok(_) | Err(RepositoryError::Unverified(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.section(kind, &|after| Step::Segments(kind, after), index, phase).await
    }

    /// Copies a section other than the catalog, and returns the sum of the fingerprints of its inline bodies. `describe` gives the
    /// request for the segments after a key.
    async fn section(
        &self,
        kind: Kind,
        describe: &dyn Fn(Option<ByteVec>) -> Step,
        index: &mut Index,
        phase: &mut Phase<'_>,
    ) -> Result<u64, RepositoryError> {
        let (mut inline, mut after) = (0_u64, None);
        while let Some(page) = self.page(describe(after.clone())).await? {
            inline = page.iter().fold(inline, |sum, segment| sum.wrapping_add(segment.inline));
            for batch in page.chunks(BLOBS_AT_ONCE) {
                for (blob, _) in self.segments(kind, &mut after, batch).await? {
                    phase.add(blob.len.into());
                    self.record(index, blob).await?;
                }
            }
        }
        Ok(inline)
    }

    /// The next descriptions of segments; `None` at the end of a section.
    async fn page(&self, step: Step) -> Result<Option<Vec<Segment>>, RepositoryError> {
        let page = self.call(step).await.map_err(RepositoryError::Source)?;
        let page: Vec<Segment> = decode(&page).ok_or_else(malformed)?;
        Ok(Some(page).filter(|page| !page.is_empty()))
    }

    /// Copies consecutive segments at once, and moves `after` to their end.
    async fn segments(
        &self,
        kind: Kind,
        after: &mut Option<ByteVec>,
        batch: &[Segment],
    ) -> Result<Vec<(Reference, Option<Rows>)>, RepositoryError> {
        let copies: Vec<_> =
            batch.iter().map(|next| self.segment(kind, after.replace(next.last.clone()), next)).collect();
        try_join_all(copies).await
    }

    /// Copies a segment if it is new. One of the catalog is always read and returned, because it names the bodies.
    async fn segment(
        &self,
        kind: Kind,
        after: Option<ByteVec>,
        segment: &Segment,
    ) -> Result<(Reference, Option<Rows>), RepositoryError> {
        let blob = Reference::parse(&segment.reference)?;
        let is_new = !self.has(blob).await?;
        if !is_new && kind != Kind::Catalog {
            return Ok((blob, None));
        }
        let bytes = self.call(Step::Rows(kind, after, segment.last.clone())).await.map_err(RepositoryError::Source)?;
        if is_new {
            self.put(blob, bytes.clone()).await?;
        }
        Ok((blob, (kind == Kind::Catalog).then(|| Rows::parse(bytes.into())).transpose()?))
    }

    async fn bodies(&self, bodies: &[Body], index: &mut Index, phase: &mut Phase<'_>) -> Result<(), RepositoryError> {
        let chunks = || bodies.iter().flat_map(|body| body.chunks().map(move |(chunk, blob)| (body, chunk, blob)));
        let (accepted, omitted) = (&index.accepted, &Mutex::new(BTreeSet::new()));
        let copies = stream::iter(chunks()).map(|(body, chunk, blob)| async move {
            if !self.has(blob).await? {
                match self.call(Step::Chunk(chunk, body.owner.bucket.clone())).await {
                    Ok(bytes) => self.put(blob, bytes).await?,
                    Err(_) if accepted.contains(&(chunk.placement, chunk.index)) => {
                        omitted.lock().insert((chunk.placement, chunk.index));
                    }
                    // The reference stays, so a restore finds the blob missing and names the object.
                    Err(_) if self.options.without_bodies => {
                        self.stored.lock().missing.insert(body.owner.to_string());
                    }
                    Err(error) => return Err(RepositoryError::Body(body.owner.to_string(), error)),
                }
            }
            Ok::<_, RepositoryError>(blob.len)
        });
        let mut copies = copies.buffer_unordered(BLOBS_AT_ONCE);
        while let Some(len) = copies.try_next().await? {
            phase.add(len.into());
        }
        drop(copies);
        let omitted = std::mem::take(&mut *omitted.lock());
        for (_, chunk, blob) in chunks() {
            if !omitted.contains(&(chunk.placement, chunk.index)) {
                self.record(index, blob).await?;
            }
        }
        Ok(())
    }

    async fn record(&self, index: &mut Index, blob: Reference) -> Result<(), RepositoryError> {
        index.open.extend(blob.to_bytes());
        index.bytes += u64::from(blob.len);
        let ((least, mean, most), count) = (INDEX_REFERENCES, index.open.len() / Reference::LEN);
        let is_boundary = u16::from_be_bytes([blob.digest[0], blob.digest[1]]).is_multiple_of(mean);
        if count >= most || (count >= least && is_boundary) { self.close(index).await } else { Ok(()) }
    }

    async fn close(&self, index: &mut Index) -> Result<(), RepositoryError> {
        let references = std::mem::take(&mut index.open);
        let blob = Reference::of(Kind::Index, &references);
        index.indexes.extend(blob.to_bytes());
        if self.has(blob).await? { Ok(()) } else { self.put(blob, references.into()).await }
    }

    /// Whether the repository has a blob that can be reused.
    async fn has(&self, blob: Reference) -> Result<bool, RepositoryError> {
        let name = self.repository.name_of(blob);
        let Some((len, modified_ms)) = self.stored.lock().blobs.get(&name).copied() else { return Ok(false) };
        let is_trusted = !self.options.verify || self.stored.lock().verified.contains(&name);
        if len == blob.len && is_trusted {
            let mut stored = self.stored.lock();
            let oldest = &mut stored.oldest_reused[usize::from(len >= LARGE_BLOB_LEN)];
            if !self.options.verify && modified_ms < oldest.map_or(i64::MAX, |(oldest_ms, ..)| oldest_ms) {
                *oldest = Some((modified_ms, name, len));
            }
            return Ok(true);
        }
        match self.repository.get(blob).await {
            Ok(_) => {
                self.stored.lock().verified.insert(name);
                Ok(true)
            }
            Err(RepositoryError::Damaged(_) | RepositoryError::Store(ExternalError::Archived(_))) => {
                self.stored.lock().repaired += 1;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn put(&self, blob: Reference, bytes: Bytes) -> Result<(), RepositoryError> {
        self.repository.put(blob, bytes).await?;
        let (name, mut stored) = (self.repository.name_of(blob), self.stored.lock());
        stored.blobs.insert(name, (blob.len, i64::MAX));
        stored.verified.extend(self.options.verify.then_some(name));
        stored.written_bytes += u64::from(blob.len);
        Ok(())
    }

    async fn call(&self, step: Step) -> Result<Bytes, SourceError> {
        self.session.call(step).await
    }
}
