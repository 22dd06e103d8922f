//! Fetches a snapshot from another member.
//!
//! The snapshot is written to a separate state that begins with the rows of the current one (`seed.rs`). It must match the
//! sealed digest and root before the engine installs it atomically. Each attempt fetches only the rows and log entries
//! that differ, and a partial snapshot is kept between attempts. An interrupted transfer therefore resumes, and a
//! joining node can fetch most of the state before it is a member.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ledger::Entry;
use ledger::tree::Frontier;
use placement::space::Class;
use store::log::LogFiles;
use store::state::{FjallState, State as _, StateBatch};
use types::Timestamp;

use super::effort::Effort;
use super::progress::{Progress, TransferStatus};
use super::seed;
pub(crate) use super::source::FetchError;
use super::source::{Peer, Source, Staged, not_stored, unsound};
use crate::group::state::StateStore;
use crate::host::Host;
use crate::host::folder::StateFolder;
use crate::host::lifetime::blocking;
use crate::net::Link;
use crate::net::requests::Request;
use crate::net::responses::Offer;
use crate::replica::log::Files;
use crate::replica::seal::SealMarker;
use crate::replica::stagger_of;

/// How long a partial snapshot is kept after the last attempt. It holds on to the files that it shares with the state.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// How long the error of an attempt is reported. A member that still needs a state tries again much sooner.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(5);

/// Fetches snapshots, and keeps a partly fetched one between attempts.
pub(crate) struct Fetcher {
    host: Arc<Host>,
    state: Arc<StateStore>,
    log: Arc<LogFiles>,
    staged: tokio::sync::Mutex<Option<Staged>>,
    /// The directory of the last complete snapshot, while that snapshot waits to be installed.
    handed: parking_lot::Mutex<Weak<StateFolder>>,
    pub(super) effort: Arc<Effort>,
    /// The running attempt, and when the last one ended.
    progress: parking_lot::Mutex<Weak<Progress>>,
    attempted: parking_lot::Mutex<Instant>,
    /// Why the last attempt failed.
    failure: parking_lot::Mutex<Option<String>>,
    /// The work that [`Fetcher::take_progress`] has last seen.
    reported: AtomicU64,
    /// A snapshot that began with the local rows was unreadable or invalid, so the next one begins empty.
    distrusts_local_rows: AtomicBool,
    /// There may be a state directory that is no longer used.
    has_leftovers: AtomicBool,
    /// An empty log begins after the archived entries, but no later than here.
    pub(crate) floor_max: u64,
}

impl Fetcher {
    pub(crate) fn new(host: Arc<Host>, state: Arc<StateStore>, log: Arc<LogFiles>) -> Self {
        Self {
            host,
            state,
            log,
            staged: tokio::sync::Mutex::default(),
            handed: parking_lot::Mutex::default(),
            effort: Arc::default(),
            progress: parking_lot::Mutex::default(),
            attempted: parking_lot::Mutex::new(Instant::now()),
            failure: parking_lot::Mutex::default(),
            reported: AtomicU64::new(0),
            distrusts_local_rows: AtomicBool::new(false),
            has_leftovers: AtomicBool::new(false),
            floor_max: u64::MAX,
        }
    }

    /// Lets go of what was fetched, unless that is under way.
    pub(crate) fn forget(&self) {
        if self.staged.try_lock().is_ok_and(|mut staged| staged.take().is_some()) {
            self.note_leftovers();
        }
    }

    /// The same if no attempt was made for a long time.
    pub(super) fn expire(&self) {
        if self.attempted.lock().elapsed() > KEPT_FOR {
            self.forget();
        }
    }

    /// A state was replaced or abandoned, and its directory can be removed.
    pub(crate) fn note_leftovers(&self) {
        self.has_leftovers.store(true, Ordering::Relaxed);
    }

    /// Whether that has happened since the last call.
    pub(crate) fn take_leftovers(&self) -> bool {
        self.has_leftovers.swap(false, Ordering::Relaxed)
    }

    /// Whether anything was fetched, compared or verified since the last call.
    pub(crate) fn take_progress(&self) -> bool {
        let work = self.host.metrics.fetched_state_bytes() + self.effort.checked();
        self.reported.swap(work, Ordering::Relaxed) != work
    }

    /// The progress of the running transfer, or else the error of one that has just failed.
    pub(crate) fn describe(&self) -> Option<String> {
        if let Some(status) = self.status() {
            return Some(status.to_string());
        }
        let is_recent = self.attempted.lock().elapsed() < FAILURE_SHOWN_FOR;
        self.failure
            .lock()
            .as_ref()
            .filter(|_| is_recent)
            .map(|error| format!("the state transfer has failed: {error}"))
    }

    /// The transfer that is running.
    pub(crate) fn status(&self) -> Option<TransferStatus> {
        Some(self.progress.lock().upgrade()?.status(self.host.metrics.fetched_state_bytes()))
    }
}

/// A state of another member that is ready to take the place of the present one.
pub(crate) struct Incoming {
    pub(crate) cut: Timestamp,
    pub(crate) state: FjallState,
    pub(crate) folder: Arc<StateFolder>,
}

impl Fetcher {
    /// Fetches a state at `wanted` or above from the nearest member that has one, to take the place of the present one.
    pub(crate) async fn fetch(&self, links: Vec<Arc<dyn Link>>, wanted: Timestamp) -> Result<Incoming, FetchError> {
        let mut staged = self.staged.lock().await;
        self.bring_up(&mut staged, &links, wanted).await?;
        let Staged { state, folder, cut, .. } = staged.take().ok_or(FetchError::Nobody)?;
        let folder = Arc::new(folder);
        *self.handed.lock() = Arc::downgrade(&folder);
        Ok(Incoming { cut, state, folder })
    }

    /// Fetches what there is, to be brought up to date when a state is wanted. Gives its cut.
    pub(crate) async fn fetch_ahead(&self, links: Vec<Arc<dyn Link>>) -> Result<Timestamp, FetchError> {
        let mut staged = self.staged.lock().await;
        self.bring_up(&mut staged, &links, Timestamp::ZERO).await?;
        staged.as_ref().map(|staged| staged.cut).ok_or(FetchError::Nobody)
    }

    /// Brings the rows of `copy` to those of a member's state at `wanted` or above, and returns its cut. Fetches no ledger entries.
    pub(crate) async fn fetch_rows(
        &self,
        links: Vec<Arc<dyn Link>>,
        copy: &FjallState,
        wanted: Timestamp,
    ) -> Result<Timestamp, FetchError> {
        let mut last = Err(FetchError::Nobody);
        for link in links {
            let peer = Peer { host: self.host.clone(), link };
            let fetch = async |offer: &Offer| {
                let marker = SealMarker::from_bytes(&offer.marker).map_err(unsound)?;
                if marker.cut < wanted {
                    return Err(FetchError::Old(marker.cut));
                }
                let from = self.source(&peer, offer, copy, 0);
                from.take_tables().await?;
                from.check_digest(marker.digest).await.map(|()| marker.cut)
            };
            last = match peer.clone().ask(Request::snapshot()).await {
                Ok(offer) => {
                    let fetched = fetch(&offer).await;
                    peer.release(&offer).await;
                    fetched
                }
                Err(error) => Err(error),
            };
            if last.is_ok() {
                break;
            }
        }
        last
    }

    fn source(&self, peer: &Peer, offer: &Offer, state: &FjallState, missing_entries: u64) -> Source {
        let fetched = self.host.metrics.fetched_state_bytes();
        let progress = Arc::new(Progress::new(offer.tables.as_deref(), missing_entries, fetched));
        *self.progress.lock() = Arc::downgrade(&progress);
        Source {
            has_row_ranges: offer.tables.is_some(),
            compares_digests: offer.has_digests == Some(true),
            progress,
            peer: peer.clone(),
            number: offer.number,
            has_piece_indices: offer.has_piece_indices == Some(true),
            state: state.clone(),
            effort: self.effort.clone(),
        }
    }

    async fn bring_up(
        &self,
        staged: &mut Option<Staged>,
        links: &[Arc<dyn Link>],
        wanted: Timestamp,
    ) -> Result<(), FetchError> {
        let mut last = FetchError::Nobody;
        for link in links {
            let before = (self.host.metrics.fetched_state_bytes(), self.effort.checked());
            let outcome =
                self.bring_up_from(staged, &Peer { host: self.host.clone(), link: link.clone() }, wanted).await;
            *self.attempted.lock() = Instant::now();
            // A member whose snapshot is too old has a newer one soon.
            *self.failure.lock() =
                outcome.as_ref().err().filter(|error| !matches!(error, FetchError::Old(_))).map(ToString::to_string);
            match outcome {
                Ok(()) => {
                    self.distrusts_local_rows.store(false, Ordering::Relaxed);
                    return Ok(());
                }
                Err(error) => {
                    if matches!(error, FetchError::Unsound(_) | FetchError::Store(_) | FetchError::NewGap) {
                        let is_unreadable = staged.take().is_some_and(|staged| staged.state.take_suspicion());
                        let is_invalid = matches!(error, FetchError::Unsound(_));
                        self.distrusts_local_rows.fetch_or(is_unreadable || is_invalid, Ordering::Relaxed);
                        self.note_leftovers();
                    }
                    self.effort.note_failure(before, self.host.metrics.fetched_state_bytes(), staged.is_some());
                    tracing::debug!(%error, "a member did not send its snapshot");
                    last = error;
                }
            }
        }
        Err(last)
    }

    async fn bring_up_from(&self, kept: &mut Option<Staged>, peer: &Peer, wanted: Timestamp) -> Result<(), FetchError> {
        let offer: Offer = peer.clone().ask(Request::snapshot()).await?;
        let outcome = self.take(kept, peer, &offer, wanted).await;
        peer.release(&offer).await;
        outcome
    }

    async fn take(
        &self,
        kept: &mut Option<Staged>,
        peer: &Peer,
        offer: &Offer,
        wanted: Timestamp,
    ) -> Result<(), FetchError> {
        let marker = SealMarker::from_bytes(&offer.marker).map_err(unsound)?;
        let frontier = Frontier::from_bytes(&marker.frontier).map_err(unsound)?;
        let old = kept.as_ref().is_some_and(|kept| kept.cut > marker.cut);
        if marker.cut < wanted || old {
            return Err(FetchError::Old(marker.cut));
        }
        // A log that was cut back since has to be filled up again.
        let log_len = self.log.durable_len();
        let has_gap =
            |kept: &Staged| if kept.skips_archive { !self.log.is_empty() } else { kept.entries_from > log_len };
        if kept.as_ref().is_some_and(|kept| !kept.skips_gap && has_gap(kept)) {
            *kept = None;
        }
        let before = self.host.metrics.fetched_state_bytes();
        let staged = match kept {
            Some(staged) => staged,
            None => kept.insert(self.begin(log_len.min(frontier.size())).await?),
        };
        let missing_entries = frontier.size().saturating_sub(staged.entries_from + staged.entries_len);
        let from = self.source(peer, offer, &staged.state, missing_entries);
        from.take_tables().await?;
        staged.cut = marker.cut;
        let archive = catalog::query::archive(&staged.state).map_err(unsound)?;
        if log_len == 0 && self.log.is_empty() && staged.entries_len == 0 {
            staged.entries_from = archive.end.min(self.floor_max).min(frontier.size());
            staged.skips_archive = staged.entries_from > 0;
        }
        // No member can send lost entries. Everything before them is archived, so the log continues after the last gap.
        if let Some(loss) = archive.loss.filter(|loss| loss.end > staged.entries_from + staged.entries_len) {
            if staged.entries_len > 0 {
                return Err(FetchError::NewGap);
            }
            (staged.entries_from, staged.skips_gap) = (loss.end.min(frontier.size()), true);
        }
        from.take_entries(staged, frontier.size()).await?;
        from.check_digest(marker.digest.clone()).await?;
        // The rows of usage are not transferred.
        let here = SealMarker { rows_from: staged.entries_from, has_usage: None, has_needed_keys: None, ..marker };
        let (state, batch) = (staged.state.clone(), StateBatch { writes: Vec::new(), applied: here.to_bytes() });
        blocking(move || state.apply(batch).and_then(|()| state.sync()))
            .await
            .map_err(not_stored)?
            .map_err(not_stored)?;
        let fetched = self.host.metrics.fetched_state_bytes() - before;
        tracing::info!(cut = %staged.cut, bytes = fetched, "fetched a snapshot from another member");
        Ok(())
    }

    async fn begin(&self, entries_from: u64) -> Result<Staged, FetchError> {
        let folder = free_folder(&self.state.folder(), self.handed.lock().upgrade().as_deref());
        self.host.admit(Class::Client, 0).map_err(not_stored)?;
        let options = stagger_of(&self.host.config).state_options(self.host.config.state_cache_len);
        let (present, to) = (self.state.clone(), folder.clone());
        let is_seeded = !self.distrusts_local_rows.load(Ordering::Relaxed);
        let state = blocking(move || seed::open(&present, &to, options, is_seeded)).await.map_err(not_stored)??;
        // Where the state was lost, its files have entries that count again only once there is a state: those cannot be read yet.
        let last = match entries_from.checked_sub(1).filter(|index| (self.log.floor()..self.log.len()).contains(index))
        {
            Some(index) => {
                let entry = Files(&self.log).entry_at(index).map_err(not_stored)?;
                Some(Entry::from_bytes(&entry).map_err(not_stored)?.order)
            }
            None => None,
        };
        Ok(Staged {
            state,
            folder,
            cut: Timestamp::ZERO,
            entries_from,
            entries_len: 0,
            skips_archive: false,
            skips_gap: false,
            last,
        })
    }
}

/// A folder that neither the present state has nor the one that is to take its place.
fn free_folder(present: &StateFolder, handed: Option<&StateFolder>) -> StateFolder {
    let next = present.next();
    match handed {
        Some(handed) if handed.path() == next.path() => next.next(),
        _ => next,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::host::folder::DataFolder;

    #[test]
    fn a_state_that_waits_to_take_over_keeps_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let (data, _) = DataFolder::open(root.path(), true).unwrap();
        let present = data.state_folder();
        let handed = free_folder(present, None);
        let other = free_folder(present, Some(&handed));
        assert!(other.path() != handed.path() && other.path() != present.path());
        // Once it has taken over, the next one is free again.
        assert!(free_folder(&handed, Some(&handed)).path() != handed.path());
    }
}
