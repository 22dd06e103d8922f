//! The requests to one external vault: encrypted pieces, listings, probes and its marker.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bodies::connection::{Connection, hung, unless_stalled};
use bodies::grant::VaultAddress;
use bodies::keys::pieces::{PieceKey, StorageKey, sealed_len, stored_len};
use bytes::Bytes;
use catalog::rows::VaultRow;
use futures::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};
use placement::stripe::Stripe;
use placement::survival::of_pieces;
use store::external::{External, ExternalError, Listing, PieceName, Progress, Shape};
use tokio::sync::watch;
use types::storage::{Rule, VaultState};

use super::seen::{Seen, VaultTraffic};
use crate::blobs::histories::Histories;
use crate::blobs::unconfirmed::UnconfirmedWrites;
use crate::host::Host;
use crate::host::folder::{MARKED, write_durably};
use crate::host::keys::random;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::net::repair::VaultDistance;

/// A request waits this long for the member's first check of a vault, which may write its marker.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// A vault's round trip is measured this rarely, and for at most this long.
const MEASURE_EVERY: Duration = Duration::from_secs(24 * 3600);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// A failed request to a vault.
#[derive(Clone, Debug, thiserror::Error)]
#[error("vault {vault}: {source}")]
pub(crate) struct VaultFailure {
    pub(crate) vault: String,
    pub(crate) source: ExternalError,
}

/// A rule and its vaults.
#[derive(Clone, Copy)]
pub(crate) struct RuleVaults<'a> {
    pub(in crate::blobs) rule: &'a Rule,
    pub(in crate::blobs) vaults: &'a [Arc<Handle>],
}

impl<'a> RuleVaults<'a> {
    /// The same without the clients.
    pub(in crate::blobs) fn model(self) -> Stripe<'a> {
        Stripe { rule: self.rule, vaults: self.vaults.iter().map(|vault| (vault.name(), vault.region())).collect() }
    }

    /// Whether these pieces are enough for a write. They may be in other vaults.
    pub(in crate::blobs) fn is_safe(self, pieces: &[(Arc<Handle>, Shape)]) -> bool {
        let survival = of_pieces(pieces.iter().map(|(vault, shape)| (vault.name(), vault.region(), *shape)));
        survival.is_some_and(|survival| self.model().is_safe(survival))
    }
}

/// One vault.
pub(crate) struct Handle {
    pub(crate) row: VaultRow,
    key: Arc<StorageKey>,
    /// The file that records that this member has seen the vault's marker.
    marked_file: PathBuf,
    is_remote: bool,
    shared: Arc<Shared>,
}

struct Shared {
    connection: Arc<Connection>,
    /// Whether the first check has ended.
    is_checked: watch::Sender<bool>,
    seen: Mutex<Seen>,
    histories: Histories,
    unconfirmed: UnconfirmedWrites,
}

impl Handle {
    pub(crate) fn new(host: &Host, row: VaultRow, key: Arc<StorageKey>) -> Self {
        let directory = host.config.vault_credentials();
        let connection = Connection::new(VaultAddress::new(&row.spec, &row.folder), Some(&directory));
        let place = format!("{}\n{}\n{}", row.spec.url, row.spec.endpoint.as_deref().unwrap_or_default(), row.folder);
        let marked_file = host.config.data.join(MARKED).join(blake3::hash(place.as_bytes()).to_hex().as_str());
        let was_marked = marked_file.exists();
        let seen = Mutex::new(Seen::new(was_marked));
        let shared = Arc::new(Shared {
            connection,
            is_checked: watch::Sender::new(false),
            seen,
            histories: Histories::default(),
            unconfirmed: UnconfirmedWrites::new(host.config.storage.grace, was_marked.then_some(host.started_at)),
        });
        Self { is_remote: row.spec.region != host.config.region, row, key, marked_file, shared }
    }

    /// Continues with the client and the observations of the same vault's handle in an earlier generation.
    pub(super) fn take_over(&mut self, earlier: &Self) {
        self.shared = earlier.shared.clone();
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
        VaultTraffic { requests: self.shared.connection.requests(), ..self.seen().traffic() }
    }

    /// For how long the vault could not be read, listed or deleted from, and why.
    pub(crate) fn trouble(&self) -> Option<(Duration, String)> {
        self.seen().outage().map(|(since, reason)| (since.elapsed(), reason.to_string()))
    }

    /// Whether new pieces may go to the vault. One that takes none may still be read and emptied.
    pub(crate) fn takes_writes(&self) -> bool {
        self.seen().write_fault().is_none()
    }

    /// For how long the vault has taken no writes, and why.
    pub(crate) fn write_trouble(&self) -> Option<(Duration, String)> {
        self.seen().write_fault().map(|(since, reason)| (since.elapsed(), reason.to_string()))
    }

    /// The last failure, while the vault takes no writes.
    pub(crate) fn write_outage(&self) -> Option<VaultFailure> {
        self.seen().write_fault().map(|(_, reason)| self.failure(reason))
    }

    /// The last failure, while the vault cannot be read, listed or deleted from.
    pub(crate) fn outage(&self) -> Option<VaultFailure> {
        self.seen().outage().map(|(_, reason)| self.failure(reason.clone()))
    }

    /// Whether requests fail because the vault's marker is missing or wrong.
    pub(crate) fn is_unrecognised(&self) -> bool {
        matches!(self.seen().outage(), Some((_, ExternalError::Unrecognised(_))))
    }

    pub(crate) fn histories(&self) -> &Histories {
        &self.shared.histories
    }

    pub(in crate::blobs) fn unconfirmed(&self) -> &UnconfirmedWrites {
        &self.shared.unconfirmed
    }

    /// Sorts working vaults first, then those that do not lag, then those in this node's region, then the fastest.
    pub(crate) fn distance(&self) -> (bool, bool, bool, Duration) {
        let seen = self.seen();
        (seen.outage().is_some(), self.histories().reads.is_lagging(), self.is_remote, seen.latency())
    }

    /// Records a read that took so long, or was abandoned after so long.
    pub(crate) fn note_latency(&self, took: Duration) {
        self.seen().note_latency(took);
    }

    pub(in crate::blobs) fn piece_key(&self, chunk: WireChunk, shape: Shape) -> PieceKey {
        self.key.of(&chunk.piece(shape), &chunk.chunk.digest)
    }

    /// Encrypts and stores a piece. Gives up early if the vault hangs and the vaults of `stripe` can do without it.
    pub(crate) async fn put(
        &self,
        chunk: WireChunk,
        shape: Shape,
        plain: Bytes,
        stripe: Option<RuleVaults<'_>>,
    ) -> Result<(), VaultFailure> {
        self.expect_own()?;
        let (name, key) = (chunk.piece(shape), self.key.clone());
        let sealed = blocking(move || key.seal(&name, &chunk.chunk.digest, &plain)).await;
        let sealed = sealed.map_err(|error| self.failure(ExternalError::Failed(error.to_string())))?;
        let (len, progress) = (sealed.len(), self.shared.connection.progress());
        let mut attempt = self.unconfirmed().begin(chunk.placement);
        let upload = async {
            self.await_first_check().await;
            self.shared.connection.put(name, sealed, &progress).await
        };
        tokio::select! {
            stored = upload => stored.map_err(|error| self.note_failed_write(error))?,
            failure = self.hangs(&progress, stripe) => return Err(failure),
        }
        attempt.confirm();
        self.count(0, len);
        Ok(())
    }

    /// Marks the vault as down if it hangs while a gateway uploads to it, so that the member does not wait for it again.
    pub(in crate::blobs) async fn watch_gateway(&self, stripe: RuleVaults<'_>) {
        self.hangs(&self.shared.connection.progress(), Some(stripe)).await;
    }

    /// Returns once the vault hangs and the others can take a chunk without it.
    async fn hangs(&self, upload: &Progress, stripe: Option<RuleVaults<'_>>) -> VaultFailure {
        let Some(stripe) = stripe else { return std::future::pending().await };
        let others = || stripe.vaults.iter().filter(move |other| other.name() != self.name() && other.takes_writes());
        let connections: Vec<_> = others().map(|other| other.shared.connection.clone()).collect();
        loop {
            self.shared.connection.hangs(upload, &connections).await;
            if stripe.is_safe(&others().map(|other| (other.clone(), Shape::COPY)).collect::<Vec<_>>()) {
                return self.note_down(hung());
            }
        }
    }

    /// Whether the vault has a piece.
    pub(crate) async fn has(&self, chunk: WireChunk, shape: Shape) -> Result<bool, VaultFailure> {
        self.call(|client| async move { client.has(&chunk.piece(shape), stored_len(chunk, shape)).await }).await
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
        let read = self.call(|client| async move { client.get(&name, stored_len(chunk, shape), range).await }).await;
        // In storage that is not the vault, a missing piece is an outage and not a loss.
        if read.as_ref().is_err_and(|failure| failure.source == ExternalError::Missing) {
            self.recognise_within(Duration::from_secs(1)).await?;
        }
        let sealed = read?;
        self.count(sealed.len(), 0);
        match blocking(move || key.unseal(&name, &chunk.chunk.digest, start, &sealed)).await {
            Ok(Some(plain)) => Ok(plain),
            Ok(None) => {
                self.seen().count_error();
                Err(self.failure(ExternalError::Damaged))
            }
            Err(error) => Err(self.failure(ExternalError::Failed(error.to_string()))),
        }
    }

    /// Visits the names and stored lengths of pieces as the pages arrive. An unfinished write has no length.
    pub(crate) async fn list(
        &self,
        plan: &[Listing],
        mut visit: impl FnMut(PieceName, Option<u64>),
    ) -> Result<(), VaultFailure> {
        if plan.is_empty() {
            return Ok(());
        }
        self.recognise().await?;
        for listing in plan {
            let mut pieces = self.call(|client| async move { Ok(client.list(*listing)) }).await?;
            let progress = self.shared.connection.progress();
            let listed = async {
                while let Some((name, len)) = pieces.next().await.transpose()? {
                    progress.received();
                    progress::advance();
                    visit(name, len);
                }
                Ok(())
            };
            unless_stalled(&progress, listed).await.map_err(|error| self.note_down(error))?;
        }
        self.recognise_again().await
    }

    /// Deletes pieces that a listing has just shown.
    pub(crate) async fn delete(&self, names: &[PieceName]) -> Result<(), VaultFailure> {
        self.expect_own()?;
        for batch in names.chunks(256).map(<[PieceName]>::to_vec).collect::<Vec<_>>() {
            self.call(|client| async move { client.delete(&batch).await }).await?;
            self.recognise_again().await?;
        }
        if !names.is_empty() {
            // A full vault may have space again.
            self.check_soon();
        }
        Ok(())
    }

    /// Writes, reads, lists and deletes. With `shared`, also reads the test object that another member wrote.
    pub(crate) async fn probe(&self, shared: Option<[u8; 16]>) -> Result<(), VaultFailure> {
        let (token, is_own) = (random(), self.is_own());
        if is_own {
            let written = self.shared.connection.call(|client| async move { client.put_probe(&token).await }).await;
            written.map_err(|error| self.note_failed_write(error))?;
        }
        let was_refusing = self.seen().end_refusal();
        self.call(|client| async move {
            if is_own {
                client.check_probe(&token).await?;
                client.delete_probe(&token).await?;
            }
            client.list(Listing::Body(types::object::PlacementId(token))).next().await.transpose()?;
            let Some(shared) = shared else { return Ok(()) };
            client.remove_probe_folder().await;
            client.check_probe(&shared).await.map_err(|error| match error {
                ExternalError::Missing => {
                    ExternalError::Config("it is not the same storage at every member".to_owned())
                }
                other => other,
            })
        })
        .await?;
        self.shared.connection.note_written();
        if self.seen().end_outage() || was_refusing {
            tracing::info!(vault = self.name(), "the vault works again");
        }
        Ok(())
    }

    /// Checks whether a vault that refuses writes can be read, listed and deleted from.
    pub(crate) async fn probe_without_write(&self) -> Result<(), VaultFailure> {
        let token = random();
        self.recognise().await?;
        self.call(|client| async move {
            client.list(Listing::Body(types::object::PlacementId(token))).next().await.transpose()?;
            client
                .delete_probe(&token)
                .await
                .or_else(|error| if error == ExternalError::Missing { Ok(()) } else { Err(error) })
        })
        .await?;
        if self.seen().end_outage() {
            tracing::info!(vault = self.name(), "the vault can be read again, and still refuses writes");
        }
        Ok(())
    }

    /// Whether the last write failed, whatever other requests do.
    pub(crate) fn has_refused_write(&self) -> bool {
        self.seen().is_refusing()
    }

    /// Runs a request that fails if it stalls. A failure marks the vault as down until a probe succeeds.
    pub(crate) async fn call<T, F: Future<Output = Result<T, ExternalError>>>(
        &self,
        request: impl FnOnce(External) -> F,
    ) -> Result<T, VaultFailure> {
        progress::advance();
        match self.shared.connection.call(request).await {
            Ok(value) => Ok(value),
            Err(ExternalError::Missing) => Err(self.failure(ExternalError::Missing)),
            Err(error @ (ExternalError::Damaged | ExternalError::Archived(_))) => {
                self.seen().count_error();
                Err(self.failure(error))
            }
            Err(error) => Err(self.note_down(error)),
        }
    }

    /// Fails if the credentials file names another endpoint than the vault's.
    pub(crate) async fn check_endpoint(&self) -> Result<(), ExternalError> {
        self.shared.connection.check_endpoint().await
    }

    /// Reads the credentials again.
    pub(crate) async fn reload(&self) -> Result<(), VaultFailure> {
        let connection = &self.shared.connection;
        unless_stalled(&connection.progress(), connection.reload())
            .await
            .map(drop)
            .map_err(|error| self.note_down(error))
    }

    /// The region and the round trip. With `measures`, times two reads of the marker if it has not done so lately.
    pub(crate) async fn report_distance(&self, measures: bool) -> VaultDistance {
        let is_known = self.seen().round_trip().is_some_and(|(at, _)| at.elapsed() < MEASURE_EVERY);
        if measures && !is_known {
            let mut round_trip = MEASURE_TIMEOUT;
            // The first read may have to connect.
            for _ in 0..2 {
                let began = Instant::now();
                let _ = tokio::time::timeout(MEASURE_TIMEOUT, self.read_marker()).await;
                round_trip = round_trip.min(began.elapsed());
            }
            self.seen().note_round_trip(round_trip);
        }
        let round_trip_us = self.seen().round_trip().and_then(|(_, took)| took.as_micros().try_into().ok());
        VaultDistance { is_remote: self.is_remote, round_trip_us }
    }

    /// Whether this member has ever seen the vault's marker.
    pub(crate) fn was_marked(&self) -> bool {
        self.seen().was_marked()
    }

    /// Reads the marker, and records that it was seen. A failure does not mark the vault as down.
    pub(crate) async fn read_marker(&self) -> Result<(), ExternalError> {
        let connection = &self.shared.connection;
        connection.call(|client| async move { connection.recognise(&client, Duration::ZERO).await }).await?;
        if self.seen().note_marker() {
            let file = self.marked_file.clone();
            let record = move || {
                file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
                write_durably(&file, b"")
            };
            if let Ok(Err(error)) = blocking(record).await {
                tracing::warn!(vault = self.name(), %error, "could not record that a vault has its marker");
            }
        }
        Ok(())
    }

    /// Declares the storage at the vault's location to be the vault.
    pub(crate) async fn mark(&self) -> Result<(), VaultFailure> {
        self.expect_own()?;
        self.shared.connection.put_marker().await.map_err(|error| self.note_down(error))?;
        self.read_marker().await.map_err(|error| self.note_down(error))
    }

    /// Fails unless the storage at the vault's location is the vault.
    pub(crate) async fn recognise(&self) -> Result<(), VaultFailure> {
        self.recognise_within(Duration::ZERO).await
    }

    async fn recognise_within(&self, age_max: Duration) -> Result<(), VaultFailure> {
        self.await_first_check().await;
        if !self.needs_marker() {
            return Ok(());
        }
        self.call(|client| async move { self.shared.connection.recognise(&client, age_max).await }).await
    }

    async fn recognise_again(&self) -> Result<(), VaultFailure> {
        if !self.needs_marker() {
            return Ok(());
        }
        self.call(|client| async move { self.shared.connection.recognise_again(&client).await }).await
    }

    /// This cluster cannot mark a vault that it has inherited from one of an earlier release.
    fn needs_marker(&self) -> bool {
        self.is_own() || self.was_marked()
    }

    async fn await_first_check(&self) {
        if !self.was_marked() {
            let mut is_checked = self.shared.is_checked.subscribe();
            let _ = tokio::time::timeout(FIRST_CHECK_TIMEOUT, is_checked.wait_for(|is_checked| *is_checked)).await;
        }
    }

    /// Whether the first check, or a probe of the failing vault, is due. If so, the caller must call `end_check`.
    pub(crate) fn begin_check(&self) -> bool {
        self.seen().begin_check()
    }

    pub(crate) fn end_check(&self) {
        self.seen().end_check();
        self.shared.is_checked.send_replace(true);
    }

    /// Ends the pause before the next probe of a failing vault.
    pub(crate) fn check_soon(&self) {
        self.seen().check_soon();
    }

    fn expect_own(&self) -> Result<(), VaultFailure> {
        let refusal =
            || self.failure(ExternalError::Config("it belongs to another cluster, and is only read".to_owned()));
        self.is_own().then_some(()).ok_or_else(refusal)
    }

    pub(crate) fn note_down(&self, error: ExternalError) -> VaultFailure {
        if self.seen().note_outage(error.clone()) {
            tracing::warn!(vault = self.name(), %error, "a vault is failing");
        }
        self.failure(error)
    }

    /// The next probe finds out whether other requests fail too.
    fn note_failed_write(&self, error: ExternalError) -> VaultFailure {
        if matches!(error, ExternalError::Config(_) | ExternalError::Unrecognised(_)) {
            return self.note_down(error);
        }
        if self.seen().note_refusal(error.clone()) {
            tracing::warn!(vault = self.name(), %error, "a vault is failing to store pieces");
        }
        self.failure(error)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.shared.seen.lock()
    }

    fn count(&self, read: usize, written: usize) {
        self.seen().count(read as u64, written as u64, self.is_remote);
    }

    pub(crate) fn failure(&self, source: ExternalError) -> VaultFailure {
        VaultFailure { vault: self.name().to_owned(), source }
    }
}
