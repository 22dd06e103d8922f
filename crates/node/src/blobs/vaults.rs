//! The external vaults as this node uses them: clients, encryption, health and counters.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::query;
use catalog::rows::{StorageRow, VaultRow};
use futures::StreamExt as _;
use parking_lot::Mutex;
use store::external::code::shard_len;
use store::external::{External, ExternalError, Listing, Location, PieceName, Settings, Shape};
use types::state::{ReadError, StateRead};
use types::storage::{Rule, VaultState};

use super::topology::Stripe;
use crate::host::Host;
use crate::host::folder::RESTORED;
use crate::host::keys::pieces::{PieceKey, StorageKey, sealed_len};
use crate::host::keys::random;
use crate::host::lifetime::blocking;
use crate::net::requests::WireChunk;

/// The longest that a request, or one page of a listing, may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A failed request to a vault.
#[derive(Clone, Debug, thiserror::Error)]
#[error("vault {vault}: {source}")]
pub(crate) struct VaultFailure {
    pub(crate) vault: String,
    pub(crate) source: ExternalError,
}

/// What this node has asked of one vault since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct VaultTraffic {
    /// Requests, not counting retries and further pages.
    pub requests: u64,
    /// Those that failed or returned wrong bytes.
    pub errors: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Bytes read or written, if the vault is in another region than this node.
    pub cross_region_bytes: u64,
}

/// The vaults of one generation of the catalog.
#[derive(Default)]
pub(crate) struct Vaults {
    pub(crate) row: StorageRow,
    pub(crate) handles: Vec<Arc<Handle>>,
    /// This data directory was restored or rescued, and has not yet left the folders of its source.
    pub(crate) is_restored: bool,
}

impl Vaults {
    /// Builds handles for a generation; vaults that remain keep their clients and counters.
    pub(crate) fn new(host: &Host, row: StorageRow, before: &Self) -> Result<Self, ReadError> {
        let is_restored = host.config.data.join(RESTORED).exists();
        let mut handles = Vec::new();
        for vault in &row.vaults {
            let key = StorageKey::open(&host.keys.cluster, &row.sealed_key);
            let key = Arc::new(key.map_err(|error| ReadError(format!("the key of the vaults: {error}")))?);
            let state = if is_restored { VaultState::Inherited } else { vault.state };
            let mut handle = Handle::new(host, VaultRow { state, ..vault.clone() }, key);
            if let Some(old) =
                before.handles.iter().find(|old| (&old.row.spec, &old.row.folder) == (&vault.spec, &vault.folder))
            {
                handle.shared = old.shared.clone();
            }
            handles.push(Arc::new(handle));
        }
        Ok(Self { row, handles, is_restored })
    }

    /// The vaults for a bucket's bodies; `None`: the disks of the members.
    pub(crate) fn stripe_of(&self, rows: &dyn StateRead, bucket: &str) -> Result<Option<Arc<Stripe>>, ReadError> {
        if self.handles.is_empty() || self.is_restored {
            return Ok(None);
        }
        let Some(rule) = query::rule(rows, bucket)?.or_else(|| self.row.default.clone()) else { return Ok(None) };
        Ok((rule != Rule::MEMBERS).then(|| {
            let vaults = rule.vaults.iter().filter_map(|name| self.named(name).cloned()).collect();
            Arc::new(Stripe { rule, vaults })
        }))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Arc<Handle>> {
        self.handles.iter().find(|handle| handle.name() == name)
    }

    /// The vaults in which this cluster may write and delete.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Arc<Handle>> {
        self.handles.iter().filter(|handle| handle.is_own())
    }
}

/// One vault.
pub(crate) struct Handle {
    pub(crate) row: VaultRow,
    key: Arc<StorageKey>,
    credentials: PathBuf,
    is_remote: bool,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    client: tokio::sync::Mutex<Option<(Settings, External)>>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    traffic: VaultTraffic,
    /// Moving average of reads.
    latency: Duration,
    /// Since when requests fail, and the last reason.
    down: Option<(Instant, String)>,
}

impl Handle {
    pub(crate) fn new(host: &Host, row: VaultRow, key: Arc<StorageKey>) -> Self {
        let directory = host.config.vault_credentials.clone().unwrap_or_else(|| host.config.keys.join("vaults"));
        let credentials = credentials_file(&directory, &row.spec.name);
        Self { is_remote: row.spec.region != host.config.region, row, key, credentials, shared: Arc::default() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.row.spec.name
    }

    pub(crate) fn region(&self) -> &str {
        &self.row.spec.region
    }

    pub(crate) fn is_own(&self) -> bool {
        self.row.state != VaultState::Inherited
    }

    pub(crate) fn traffic(&self) -> VaultTraffic {
        self.shared.seen.lock().traffic
    }

    /// For how long requests have failed, and why.
    pub(crate) fn trouble(&self) -> Option<(Duration, String)> {
        self.shared.seen.lock().down.as_ref().map(|(since, reason)| (since.elapsed(), reason.clone()))
    }

    /// Sorts working vaults first, then those in this node's region, then the fastest.
    pub(crate) fn distance(&self) -> (bool, bool, Duration) {
        let seen = self.shared.seen.lock();
        (seen.down.is_some(), self.is_remote, seen.latency)
    }

    /// Records a read that took so long, or was abandoned after so long.
    pub(crate) fn note_latency(&self, took: Duration) {
        let mut seen = self.shared.seen.lock();
        seen.latency = if seen.latency.is_zero() { took } else { (seen.latency * 3 + took) / 4 };
    }

    pub(super) fn piece_key(&self, chunk: WireChunk, shape: Shape) -> PieceKey {
        self.key.of(&chunk.piece(shape), &chunk.chunk.digest)
    }

    /// Encrypts and stores a piece.
    pub(crate) async fn put(&self, chunk: WireChunk, shape: Shape, plain: Bytes) -> Result<(), VaultFailure> {
        self.expect_own()?;
        let (name, key) = (chunk.piece(shape), self.key.clone());
        let sealed = blocking(move || key.seal(&name, &chunk.chunk.digest, &plain)).await;
        let sealed = sealed.map_err(|error| self.failure(ExternalError::Failed(error.to_string())))?;
        let len = sealed.len();
        self.call(|client| async move { client.put(&name, sealed).await }).await?;
        self.count(0, len);
        Ok(())
    }

    /// Reads and verifies a piece, or whole blocks of it.
    pub(crate) async fn get(
        &self,
        chunk: WireChunk,
        shape: Shape,
        blocks: Option<Range<usize>>,
    ) -> Result<Bytes, VaultFailure> {
        let (name, key) = (chunk.piece(shape), self.key.clone());
        let start = blocks.as_ref().map_or(0, |blocks| blocks.start);
        let range = blocks.map(|blocks| sealed_len(blocks.start)..sealed_len(blocks.end));
        let sealed =
            self.call(|client| async move { client.get(&name, stored_len(chunk, shape), range).await }).await?;
        self.count(sealed.len(), 0);
        match blocking(move || key.unseal(&name, &chunk.chunk.digest, start, &sealed)).await {
            Ok(Some(plain)) => Ok(plain),
            Ok(None) => {
                self.shared.seen.lock().traffic.errors += 1;
                Err(self.failure(ExternalError::Damaged))
            }
            Err(error) => Err(self.failure(ExternalError::Failed(error.to_string()))),
        }
    }

    /// Visits the names and stored lengths of pieces as the pages arrive.
    pub(crate) async fn list(&self, what: Listing, mut visit: impl FnMut(PieceName, u64)) -> Result<(), VaultFailure> {
        let mut pieces = self.call(|client| async move { Ok(client.list(what).await) }).await?;
        loop {
            match tokio::time::timeout(REQUEST_TIMEOUT, pieces.next()).await.unwrap_or_else(|_| Some(Err(timed_out())))
            {
                None => return Ok(()),
                Some(Ok((name, len))) => visit(name, len),
                Some(Err(error)) => return Err(self.note_down(error)),
            }
        }
    }

    pub(crate) async fn delete(&self, names: &[PieceName]) -> Result<(), VaultFailure> {
        self.expect_own()?;
        for batch in names.chunks(256).map(<[PieceName]>::to_vec).collect::<Vec<_>>() {
            self.call(|client| async move { client.delete(&batch).await }).await?;
        }
        Ok(())
    }

    /// Writes, reads, lists and deletes. With `shared`, also reads the test object that another member wrote.
    pub(crate) async fn probe(&self, shared: Option<[u8; 16]>) -> Result<(), VaultFailure> {
        self.reload().await?;
        let (token, is_own) = (random(), self.is_own());
        self.call(|client| async move {
            if is_own {
                client.put_probe(&token).await?;
                client.check_probe(&token).await?;
                client.delete_probe(&token).await?;
            }
            client.list(Listing::Body(types::object::PlacementId(token))).await.next().await.transpose()?;
            let Some(shared) = shared else { return Ok(()) };
            client.check_probe(&shared).await.map_err(|error| match error {
                ExternalError::Missing => {
                    ExternalError::Config("it is not the same storage at every member".to_owned())
                }
                other => other,
            })
        })
        .await?;
        if self.shared.seen.lock().down.take().is_some() {
            tracing::info!(vault = self.name(), "the vault works again");
        }
        Ok(())
    }

    /// Runs a request with a timeout. A failure marks the vault as down until a probe succeeds.
    pub(crate) async fn call<T, F: Future<Output = Result<T, ExternalError>>>(
        &self,
        request: impl FnOnce(External) -> F,
    ) -> Result<T, VaultFailure> {
        let known = self.shared.client.lock().await.as_ref().map(|(_, client)| client.clone());
        let client = match known {
            Some(client) => client,
            None => self.reload().await?,
        };
        self.shared.seen.lock().traffic.requests += 1;
        match tokio::time::timeout(REQUEST_TIMEOUT, request(client)).await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(value) => Ok(value),
            Err(ExternalError::Missing) => Err(self.failure(ExternalError::Missing)),
            Err(ExternalError::Damaged) => {
                self.shared.seen.lock().traffic.errors += 1;
                Err(self.failure(ExternalError::Damaged))
            }
            Err(error) => Err(self.note_down(error)),
        }
    }

    /// Reads the credentials again, and builds a new client if they changed.
    async fn reload(&self) -> Result<External, VaultFailure> {
        let mut client = self.shared.client.lock().await;
        let (path, row, known) = (self.credentials.clone(), self.row.clone(), client.clone());
        let connected = blocking(move || {
            let settings = read_credentials(Some(&path))?;
            if let Some(known) = known.filter(|(before, _)| *before == settings) {
                return Ok(known);
            }
            let client =
                Location::parse(&row.spec.url, row.spec.endpoint.as_deref())?.connect(&row.folder, &settings)?;
            Ok((settings, client))
        });
        let connected = connected.await.unwrap_or_else(|error| Err(ExternalError::Failed(error.to_string())));
        Ok(client.insert(connected.map_err(|error| self.note_down(error))?).1.clone())
    }

    fn expect_own(&self) -> Result<(), VaultFailure> {
        let refusal =
            || self.failure(ExternalError::Config("it belongs to another cluster, and is only read".to_owned()));
        self.is_own().then_some(()).ok_or_else(refusal)
    }

    fn note_down(&self, error: ExternalError) -> VaultFailure {
        let mut seen = self.shared.seen.lock();
        seen.traffic.errors += 1;
        if seen.down.is_none() {
            tracing::warn!(vault = self.name(), %error, "a vault is failing");
        }
        let since = seen.down.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        seen.down = Some((since, error.to_string()));
        self.failure(error)
    }

    fn count(&self, read: usize, written: usize) {
        let traffic = &mut self.shared.seen.lock().traffic;
        traffic.read_bytes += read as u64;
        traffic.written_bytes += written as u64;
        traffic.cross_region_bytes += if self.is_remote { (read + written) as u64 } else { 0 };
    }

    fn failure(&self, source: ExternalError) -> VaultFailure {
        VaultFailure { vault: self.name().to_owned(), source }
    }
}

/// Bytes of a piece in its vault.
pub(crate) fn stored_len(chunk: WireChunk, shape: Shape) -> usize {
    sealed_len(shard_len(chunk.chunk.len as usize, shape.data))
}

/// Groups pieces by their code, copies first.
pub(crate) fn by_code(pieces: &[super::topology::Piece]) -> BTreeMap<(u8, u8), Vec<super::topology::Piece>> {
    let (mut codes, mut seen) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (vault, shape) in pieces.iter().filter(|(vault, shape)| seen.insert((vault.name(), *shape))) {
        codes.entry(shape.code()).or_default().push((vault.clone(), *shape));
    }
    codes
}

/// The credentials file of a vault. An inherited vault `NAME.N` has that of `NAME`.
pub(super) fn credentials_file(directory: &Path, vault: &str) -> PathBuf {
    directory.join(format!("{}.env", vault.split('.').next().unwrap_or_default()))
}

/// The settings in a credentials file or, without that file, in the environment.
pub(super) fn read_credentials(file: Option<&Path>) -> Result<Settings, ExternalError> {
    let Some(file) = file else { return Ok(Settings::from_environment()) };
    match std::fs::read_to_string(file) {
        Ok(text) => Settings::parse(&text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Settings::from_environment()),
        Err(error) => Err(ExternalError::Config(format!("{}: {error}", file.display()))),
    }
}

pub(super) fn timed_out() -> ExternalError {
    ExternalError::Failed(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))
}
