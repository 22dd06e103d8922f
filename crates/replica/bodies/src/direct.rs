//! The external vaults as a stateless gateway uses them: it codes, encrypts and transfers the pieces of a member's grant.
//! It handles only the case in which the expected vaults work. After any failure the gateway leaves the chunk to the member.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::FutureExt as _;
use parking_lot::Mutex;
use store::external::{External, ExternalError, Shape, code};
use tokio::time::timeout;
use types::object::Chunk;

use super::connection::{Connection, hung};
use super::grant::{ChunkGrant, LateVault, PieceGrant, VaultAddress};
use crate::chunk::WireChunk;
use crate::hedge::{Budget, History, Source, all_unless_late, hedged, unless_late};
use crate::keys::pieces::{PieceKey, sealed_len, stored_len, whole_blocks};
use crate::keys::random;
use crate::task::blocking;

/// A vault that has failed is left to the members for this long.
const PAUSE: Duration = Duration::from_secs(30);
/// What the first read from a vault is expected to take.
const READ_TIME: Duration = Duration::from_millis(400);
/// A chunk whose vault takes longer for its first probe is left to the member. The next chunk probes again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Clients that are kept. A cluster has fewer vaults at any one time.
const VAULTS_MAX: usize = 256;

/// What a gateway has transferred to and from vaults since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct DirectTraffic {
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Failures after which a vault was left to the members.
    pub errors: u64,
}

/// A gateway's clients of the external vaults.
pub struct DirectVaults {
    /// The directory of the files `NAME.env`. Without such a file, credentials come from the environment.
    credentials: Option<PathBuf>,
    known: Mutex<HashMap<VaultAddress, Known>>,
    traffic: Mutex<DirectTraffic>,
    budget: Budget,
}

#[derive(Default)]
struct Known {
    connection: Option<Arc<Connection>>,
    /// A member has found what this gateway wrote, so both mean the same storage.
    is_shared: bool,
    failed_at: Option<Instant>,
    reads: History,
    writes: History,
}

impl DirectVaults {
    /// Connects to each vault when it is first used.
    #[must_use]
    pub fn new(credentials: Option<PathBuf>) -> Self {
        Self { credentials, known: Mutex::default(), traffic: Mutex::default(), budget: Budget::default() }
    }

    /// The counters.
    #[must_use]
    pub fn traffic(&self) -> DirectTraffic {
        *self.traffic.lock()
    }

    /// The vaults of a grant that must pass a probe before they are written to.
    #[must_use]
    pub fn unprobed(&self, grant: &ChunkGrant) -> Vec<VaultAddress> {
        let known = self.known.lock();
        let vaults = grant.pieces.iter().map(|piece| &piece.vault);
        vaults.filter(|vault| !known.get(*vault).is_some_and(|known| known.is_shared)).cloned().collect()
    }

    /// Writes a test object, and returns the token under which a member should find it.
    #[boxed]
    pub async fn put_probe(&self, vault: &VaultAddress) -> Option<[u8; 16]> {
        let token = random();
        let connection = &self.connection(vault)?;
        let write = |client: External| async move {
            connection.recognise(&client, Duration::ZERO).await?;
            client.put_probe(&token).await
        };
        timeout(PROBE_TIMEOUT, self.call(vault, write)).await.ok()?.map(|()| token)
    }

    /// Records whether a member has found the test object.
    pub fn note_probe(&self, vault: &VaultAddress, is_found: bool) {
        if is_found {
            self.known.lock().entry(vault.clone()).or_default().is_shared = true;
        } else {
            self.pause(vault, &ExternalError::Config("it is not the same storage as at the members".to_owned()));
        }
    }

    /// Codes, encrypts and stores a chunk. Fails unless every piece is durable, and names a vault that was only late.
    #[boxed]
    pub async fn write(&self, grant: &ChunkGrant, bytes: Bytes) -> Result<(), Option<LateVault>> {
        if !self.unprobed(grant).is_empty() {
            return Err(None);
        }
        let pieces = grant.pieces.clone();
        let sealed = blocking(move || {
            let shards = code::encode(&bytes, pieces.first()?.shape().code()).ok()?;
            let seal = |piece: &PieceGrant| {
                Some(PieceKey::new(&piece.key.0).seal(shards.get(usize::from(piece.shape().shard))?))
            };
            pieces.iter().map(seal).collect::<Option<Vec<Bytes>>>()
        });
        let Ok(Some(sealed)) = sealed.await else { return Err(None) };
        let history = |piece: &PieceGrant| self.known.lock().entry(piece.vault.clone()).or_default().writes.clone();
        let (mut puts, mut replaceable) = (Vec::new(), Vec::new());
        for (piece, bytes) in grant.pieces.iter().zip(sealed) {
            puts.push((history(piece), self.put(grant, piece, bytes).map(|stored| stored.is_ok()).boxed()));
            replaceable.push(grant.replaceable.iter().flatten().any(|name| *name == piece.vault.name));
        }
        let len = grant.chunk.chunk.len / grant.pieces.first().map_or(1, |piece| u32::from(piece.shape().data.max(1)));
        all_unless_late(&self.budget, puts, len as usize, &replaceable).await.map_err(|late| {
            let piece = &grant.pieces[late?];
            let usual_ms = history(piece).established(len as usize)?.as_millis().try_into().ok()?;
            Some(LateVault { name: piece.vault.name.clone(), len, usual_ms })
        })
    }

    /// Reads and verifies a range of a chunk.
    #[boxed]
    pub async fn read(&self, grant: &ChunkGrant, wanted: Range<usize>) -> Option<Bytes> {
        let (Chunk { len, digest }, code) = (grant.chunk.chunk, grant.pieces.first()?.shape().code());
        let len = len as usize;
        if wanted.is_empty() || wanted.end > len {
            return None;
        }
        if wanted.len() <= len / 2
            && let Some(bytes) = self.read_slices(grant, code.0, &wanted).await
        {
            return Some(bytes);
        }
        let mut pieces: Vec<&PieceGrant> = grant.pieces.iter().collect();
        pieces.sort_by_cached_key(|piece| self.reads_of(piece).is_lagging());
        let sources = pieces.into_iter().map(|piece| self.source(grant.chunk, piece, None)).collect();
        let shards = hedged(&self.budget, sources, code.0.into(), |one, other| one.0 == other.0).await?;
        let decoded = blocking(move || code::decode(&shards, code, len).ok().filter(|all| blake3::hash(all) == digest));
        Some(decoded.await.ok()??.slice(wanted))
    }

    /// Reads only the blocks that a range touches, from a copy or from the data shards that hold them.
    async fn read_slices(&self, grant: &ChunkGrant, data: u8, range: &Range<usize>) -> Option<Bytes> {
        let shard_len = code::shard_len(grant.chunk.chunk.len as usize, data);
        let mut bytes = Vec::with_capacity(range.len());
        for shard in range.start / shard_len..range.end.div_ceil(shard_len) {
            let offset = shard * shard_len;
            let wanted = range.start.saturating_sub(offset)..(range.end - offset).min(shard_len);
            let blocks = whole_blocks(&wanted, shard_len);
            let piece = grant
                .pieces
                .iter()
                .find(|piece| usize::from(piece.shape().shard) == shard && !self.reads_of(piece).is_lagging())?;
            let source = self.source(grant.chunk, piece, Some(blocks.clone()));
            let (_, read) = unless_late(&self.budget, source, grant.chunk.chunk.len as usize).await?;
            bytes.extend_from_slice(read.get(wanted.start - blocks.start..wanted.end - blocks.start)?);
        }
        Some(bytes.into())
    }

    fn source<'a>(
        &'a self,
        chunk: WireChunk,
        piece: &'a PieceGrant,
        blocks: Option<Range<usize>>,
    ) -> Source<'a, (Shape, Bytes)> {
        let len = blocks.as_ref().map_or(stored_len(chunk, piece.shape()), ExactSizeIterator::len);
        Source::new(self.reads_of(piece), len, READ_TIME, self.get(chunk, piece, blocks).boxed())
    }

    fn reads_of(&self, piece: &PieceGrant) -> History {
        self.known.lock().entry(piece.vault.clone()).or_default().reads.clone()
    }

    async fn put(&self, grant: &ChunkGrant, piece: &PieceGrant, sealed: Bytes) -> Result<(), ()> {
        let (connection, len) = (self.connection(&piece.vault).ok_or(())?, sealed.len());
        let others = grant.pieces.iter().filter(|other| other.vault != piece.vault);
        let others: Vec<_> = others.filter_map(|other| self.connection(&other.vault)).collect();
        let progress = connection.progress();
        let stored = tokio::select! {
            stored = connection.put(grant.chunk.piece(piece.shape()), sealed, &progress) => stored,
            () = connection.hangs(&progress, &others) => Err(hung()),
        };
        stored.map_err(|error| self.pause(&piece.vault, &error))?;
        self.traffic.lock().written_bytes += len as u64;
        Ok(())
    }

    async fn get(&self, chunk: WireChunk, piece: &PieceGrant, blocks: Option<Range<usize>>) -> Option<(Shape, Bytes)> {
        let (shape, key) = (piece.shape(), PieceKey::new(&piece.key.0));
        let start = blocks.as_ref().map_or(0, |blocks| blocks.start);
        let range = blocks.map(|blocks| sealed_len(blocks.start)..sealed_len(blocks.end));
        let get =
            |client: External| async move { client.get(&chunk.piece(shape), stored_len(chunk, shape), range).await };
        let sealed = self.call(&piece.vault, get).await?;
        self.traffic.lock().read_bytes += sealed.len() as u64;
        Some((shape, blocking(move || key.unseal(start, &sealed)).await.ok()??))
    }

    async fn call<T, F: Future<Output = Result<T, ExternalError>>>(
        &self,
        vault: &VaultAddress,
        request: impl FnOnce(External) -> F,
    ) -> Option<T> {
        match self.connection(vault)?.call(request).await {
            Ok(value) => Some(value),
            // The body may not have moved here yet. Only a member can look elsewhere, and repair.
            Err(ExternalError::Missing | ExternalError::Damaged | ExternalError::Archived(_)) => None,
            Err(error) => {
                self.pause(vault, &error);
                None
            }
        }
    }

    /// `None` while the vault is left to the members.
    fn connection(&self, vault: &VaultAddress) -> Option<Arc<Connection>> {
        let mut all = self.known.lock();
        if all.len() > VAULTS_MAX {
            all.clear();
        }
        let known = all.entry(vault.clone()).or_default();
        let connect = || Connection::new(vault.clone(), self.credentials.as_deref());
        known
            .failed_at
            .is_none_or(|at| at.elapsed() > PAUSE)
            .then(|| known.connection.get_or_insert_with(connect).clone())
    }

    /// Forgets the client too, so that the credentials are read again.
    fn pause(&self, vault: &VaultAddress, error: &ExternalError) {
        tracing::warn!(vault = vault.name, %error, "a vault is failing; its transfers go through the members");
        self.traffic.lock().errors += 1;
        self.known.lock().insert(vault.clone(), Known { failed_at: Some(Instant::now()), ..Known::default() });
    }
}
