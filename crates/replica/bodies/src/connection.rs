//! The client of one external vault, as members and gateways use it. It checks the vault's marker, and tells a vault
//! that hangs from a link that is slow.
//!
//! The end of an upload waits in socket buffers, where its progress cannot be seen. So when an upload falls silent, a
//! small test write on another connection shows whether the vault still responds.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use store::external::{External, ExternalError, Location, PieceName, Progress, Settings};
use store::marker::Marker;
use tokio::time::{Instant, sleep};

use super::grant::VaultAddress;
use crate::keys::random;
use crate::task::blocking;

/// A request fails when nothing has moved for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes that wait in buffers get more time, as if they drained at this many bytes per second, up to a limit.
const DRAIN_RATE_MIN: u64 = 32 << 10;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(600);
/// An upload that has been silent for this long causes a test write.
const SUSPECT_AFTER: Duration = Duration::from_millis(750);
/// If that write is still open after this time, the other vaults get one too.
const COMPARE_AFTER: Duration = Duration::from_millis(250);
/// The vault hangs if its test write is still open this long, and two round trips, after another vault's has ended.
const HUNG_AFTER: Duration = Duration::from_secs(1);
/// Between two test writes to a vault that does not respond.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(50);
/// Longer than a packet, so that a path that drops large packets fails the test.
const TEST_WRITE_LEN: usize = 4096;
/// Writes rely on a cloud vault's marker for this long. A directory's marker is read before and after each write.
const MARKER_AGE_MAX: Duration = Duration::from_secs(10);

/// A vault's client, which connects when it is first used.
pub struct Connection {
    address: VaultAddress,
    credentials: Option<PathBuf>,
    marker: Marker,
    client: tokio::sync::Mutex<Option<(Settings, External)>>,
    requests: Arc<AtomicU64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the last successful check of a cloud vault's marker began.
    recognised_at: Option<Instant>,
    /// When the last test write began.
    asked_at: Option<Instant>,
    /// When the last successful test write began, and how long it took.
    answered: Option<(Instant, Duration)>,
    /// When the oldest test write began after which no write has succeeded.
    silent_since: Option<Instant>,
    /// Other vaults have responded during this silence.
    is_hung: bool,
    /// Bytes of the uploads in flight.
    uploading_len: u64,
    /// When the last successful upload began, and its bytes.
    uploaded: Option<(Instant, u64)>,
}

impl Connection {
    /// `directory` holds the files `NAME.env`. An inherited vault `NAME.N` uses that of `NAME`.
    pub fn new(address: VaultAddress, directory: Option<&Path>) -> Arc<Self> {
        let file = format!("{}.env", address.name.split('.').next().unwrap_or_default());
        Arc::new(Self {
            credentials: directory.map(|directory| directory.join(file)),
            marker: Marker::new(&address.folder),
            address,
            client: tokio::sync::Mutex::default(),
            requests: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// HTTP requests with retries and pages, or operations on a directory.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Tracks a new request.
    pub fn progress(&self) -> Progress {
        Progress::new(self.requests.clone())
    }

    /// Runs a request, and fails it if it stalls.
    pub async fn call<T, F: Future<Output = Result<T, ExternalError>>>(
        &self,
        request: impl FnOnce(External) -> F,
    ) -> Result<T, ExternalError> {
        let progress = self.progress();
        unless_stalled(&progress, Box::pin(async { request(self.client().await?).await })).await
    }

    /// Stores a piece in the storage that holds the marker.
    #[boxed]
    pub async fn put<'a>(
        self: &'a Arc<Self>,
        name: PieceName,
        bytes: Bytes,
        progress: &'a Progress,
    ) -> Result<(), ExternalError> {
        let (began, len) = (Instant::now(), bytes.len() as u64);
        let _uploading = Uploading::begin(self, len);
        let upload = async {
            let client = self.client().await?;
            self.recognise(&client, MARKER_AGE_MAX).await?;
            client.put(&name, bytes).await?;
            self.recognise_again(&client).await
        };
        tokio::select! {
            stored = Box::pin(progress.observe(upload)) => stored?,
            error = self.upload_stalls(progress, len) => return Err(error),
        }
        self.state.lock().uploaded = Some((began, len));
        self.note_written();
        Ok(())
    }

    /// Checks the marker, unless the vault is in a cloud and had it at most `age_max` ago.
    #[boxed]
    pub async fn recognise(&self, client: &External, age_max: Duration) -> Result<(), ExternalError> {
        if self.state.lock().recognised_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(());
        }
        let (began, checked) = (Instant::now(), client.check_marker(&self.marker).await);
        self.state.lock().recognised_at = (checked.is_ok() && !client.is_directory()).then_some(began);
        checked
    }

    /// After an operation: a directory may have been unmounted while it ran.
    #[boxed]
    pub async fn recognise_again(&self, client: &External) -> Result<(), ExternalError> {
        if client.is_directory() { client.check_marker(&self.marker).await } else { Ok(()) }
    }

    /// Writes the vault's marker.
    #[boxed]
    pub async fn put_marker(&self) -> Result<(), ExternalError> {
        self.call(|client| async move { client.put_marker(&self.marker).await }).await
    }

    /// Records that a write has succeeded, which ends any suspicion of a hang.
    pub fn note_written(&self) {
        let mut state = self.state.lock();
        (state.silent_since, state.is_hung) = (None, false);
    }

    /// Returns once an upload is silent and this vault does not respond, although one of the `others` does. A congested
    /// uplink delays the others too, so it is not taken for a hung vault.
    #[boxed]
    pub async fn hangs<'a>(self: &'a Arc<Self>, upload: &'a Progress, others: &[Arc<Self>]) {
        // The silence that is being timed, and when it counts as a hang.
        let mut timed: Option<(Instant, Instant)> = None;
        loop {
            sleep(TICK).await;
            if self.state.lock().is_hung {
                return;
            }
            if upload.idle() < SUSPECT_AFTER {
                continue;
            }
            self.ask(SUSPECT_AFTER.max(upload.idle() / 4));
            let Some(since) = self.state.lock().silent_since else { continue };
            match timed.filter(|(silence, _)| *silence == since) {
                Some((_, deadline)) if Instant::now() >= deadline => {
                    let mut state = self.state.lock();
                    state.is_hung = state.silent_since == Some(since);
                }
                None if since.elapsed() >= COMPARE_AFTER => {
                    let fastest = others.iter().filter_map(|other| other.round_trip_since(since)).min();
                    timed = fastest.map(|round_trip| (since, Instant::now() + HUNG_AFTER + round_trip * 2));
                }
                _ => {}
            }
        }
    }

    /// Fails if the credentials file names another endpoint than the vault's. Sends nothing.
    #[boxed]
    pub async fn check_endpoint(&self) -> Result<(), ExternalError> {
        let (file, address) = (self.credentials.clone(), self.address.clone());
        let checked = blocking(move || {
            let location = Location::parse(&address.url, address.endpoint.as_deref())?;
            location.check_endpoint(&read_credentials(file.as_deref())?)
        });
        checked.await.map_err(|error| ExternalError::Failed(error.to_string()))?
    }

    /// Reads the credentials again, and builds a new client if they changed.
    #[boxed]
    pub async fn reload(&self) -> Result<External, ExternalError> {
        self.connect(&mut *self.client.lock().await).await
    }

    #[boxed]
    async fn client(&self) -> Result<External, ExternalError> {
        let mut known = self.client.lock().await;
        let client = match known.as_ref().map(|(_, client)| client.clone()) {
            Some(client) => client,
            None => self.connect(&mut known).await?,
        };
        // HTTP requests are counted where they are sent.
        self.requests.fetch_add(client.is_directory().into(), Ordering::Relaxed);
        Ok(client)
    }

    async fn connect(&self, known: &mut Option<(Settings, External)>) -> Result<External, ExternalError> {
        let (file, address, before) = (self.credentials.clone(), self.address.clone(), known.clone());
        let connected = blocking(move || {
            let settings = read_credentials(file.as_deref())?.without_request_timeout();
            if let Some(same) = before.filter(|(before, _)| *before == settings) {
                return Ok(same);
            }
            let location = Location::parse(&address.url, address.endpoint.as_deref())?;
            // The data is at the vault's own endpoint, so a refusal would only make it unreadable.
            if let Err(error) = location.check_endpoint(&settings) {
                tracing::warn!(vault = %address.name, %error, "a vault's own endpoint overrides its credentials file");
            }
            location.connect(&address.folder, &settings).map(|client| (settings, client))
        });
        let connected = connected.await.map_err(|error| ExternalError::Failed(error.to_string()))??;
        Ok(known.insert(connected).1.clone())
    }

    /// Returns once an upload of `len` bytes must be given up.
    async fn upload_stalls(self: &Arc<Self>, upload: &Progress, len: u64) -> ExternalError {
        let mut backlog_len = 0_u64;
        loop {
            backlog_len = backlog_len.max(self.state.lock().uploading_len);
            sleep(STALL_TIMEOUT / 20).await;
            let idle = upload.idle();
            if idle >= STALL_TIMEOUT / 4 {
                self.ask(idle / 4);
            }
            let state = self.state.lock();
            let silence = state.silent_since.map(|since| since.elapsed()).unwrap_or_default();
            let overtaker_age = state.uploaded.filter(|(_, other)| *other >= len).map(|(began, _)| began.elapsed());
            if let Some(error) = stall(idle, silence, backlog_len, overtaker_age) {
                return error;
            }
        }
    }

    /// The duration of a test write that began after `since`. Starts one if there is none.
    fn round_trip_since(self: &Arc<Self>, since: Instant) -> Option<Duration> {
        let answered = self.state.lock().answered.filter(|(began, _)| *began >= since);
        if answered.is_none() {
            self.ask(since.elapsed().min(ASK_AGAIN_AFTER));
        }
        answered.map(|(_, took)| took)
    }

    /// Starts a test write, unless one began less than `pause` ago.
    fn ask(self: &Arc<Self>, pause: Duration) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let pause = if state.silent_since.is_some() { pause.max(ASK_AGAIN_AFTER) } else { pause };
        if state.asked_at.is_none_or(|at| now - at >= pause) {
            state.asked_at = Some(now);
            state.silent_since.get_or_insert(now);
            tokio::spawn(self.clone().test_write(now));
        }
    }

    fn test_write(self: Arc<Self>, began: Instant) -> BoxFuture<'static, ()> {
        async move {
            // Few names, because a gateway may not be allowed to delete.
            let (this, name) = (&self, format!("probes/write-{:02x}", random::<1>()[0]));
            let write = |client: External| async move {
                this.recognise_again(&client).await?;
                client.put_object(&name, vec![0; TEST_WRITE_LEN].into()).await?;
                this.state.lock().answered = Some((began, began.elapsed()));
                this.note_written();
                client.delete_objects(&[name]).await
            };
            // A failure shows as continued silence.
            let _ = self.call(write).await;
        }
        .boxed()
    }
}

/// Runs work that is no upload, and fails it when nothing has moved for too long.
pub async fn unless_stalled<T>(
    progress: &Progress,
    work: impl Future<Output = Result<T, ExternalError>>,
) -> Result<T, ExternalError> {
    let mut work = std::pin::pin!(progress.observe(work));
    loop {
        let left = (STALL_TIMEOUT + drain_time(progress.buffered_len())).saturating_sub(progress.idle());
        if left.is_zero() {
            return Err(timed_out());
        }
        if let Ok(done) = tokio::time::timeout(left, &mut work).await {
            return done;
        }
    }
}

/// Counts an upload's bytes until it is dropped.
struct Uploading<'a>(&'a Connection, u64);

impl<'a> Uploading<'a> {
    fn begin(connection: &'a Connection, len: u64) -> Self {
        connection.state.lock().uploading_len += len;
        Self(connection, len)
    }
}

impl Drop for Uploading<'_> {
    fn drop(&mut self) {
        self.0.state.lock().uploading_len -= self.1;
    }
}

/// Why an upload that has been `idle` must be given up, if it must. `silence` is that of its vault, and `overtaker_age` is
/// the time since the vault's last successful upload of at least its size began.
fn stall(
    idle: Duration,
    silence: Duration,
    backlog_len: u64,
    overtaker_age: Option<Duration>,
) -> Option<ExternalError> {
    if idle < STALL_TIMEOUT {
        return None;
    }
    if silence >= STALL_TIMEOUT / 2 {
        return Some(timed_out());
    }
    // If an upload that began much later has ended, the link is not what holds this one up.
    let is_overtaken = overtaker_age.is_some_and(|age| age + STALL_TIMEOUT / 2 < idle);
    (is_overtaken || idle >= STALL_TIMEOUT + drain_time(backlog_len)).then_some(ExternalError::Stalled(idle.as_secs()))
}

fn drain_time(len: u64) -> Duration {
    Duration::from_secs(len / DRAIN_RATE_MIN).min(DRAIN_TIME_MAX)
}

/// The settings in a credentials file or, without that file, in the environment.
fn read_credentials(file: Option<&Path>) -> Result<Settings, ExternalError> {
    let Some(file) = file else { return Ok(Settings::from_environment()) };
    match files::read_text(file) {
        Ok(text) => Settings::parse(&text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Settings::from_environment()),
        Err(error) => Err(ExternalError::Config(format!("{}: {error}", file.display()))),
    }
}

fn timed_out() -> ExternalError {
    ExternalError::Failed(format!("no response within {} s", STALL_TIMEOUT.as_secs()))
}

/// The error after [`Connection::hangs`] has returned.
pub fn hung() -> ExternalError {
    ExternalError::Failed("it does not respond, while other vaults do".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_upload_gets_time_to_drain_only_while_its_vault_responds() {
        let after = |idle, silence, overtaker_age: Option<u64>| {
            let seconds = Duration::from_secs;
            stall(seconds(idle), seconds(silence), 2 << 20, overtaker_age.map(seconds))
        };
        assert_eq!((after(19, 19, Some(1)), after(83, 2, None), after(83, 2, Some(80))), (None, None, None));
        assert_eq!(after(84, 2, None), Some(ExternalError::Stalled(84)));
        assert_eq!(after(20, 2, Some(5)), Some(ExternalError::Stalled(20)));
        assert_eq!(after(20, 15, None), Some(timed_out()));
    }
}
