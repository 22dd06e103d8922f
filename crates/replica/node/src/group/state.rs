//! Access to a group's catalog, and the replacement of its stored state by a snapshot or a rewritten copy.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use catalog::query::InlineBody;
use dace::Membership;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use store::state::{FjallState, State as _};
use tokio::sync::oneshot;
use types::state::{ReadError, StateRead};

use crate::host::folder::StateFolder;
use crate::net::spares::Spares;
use crate::replica::check::inline_body;
use crate::replica::overlay::{Layered, Overlay, View};

/// The catalog of one group: the stored state with the overlay of unsealed changes on top.
pub(crate) struct StateStore {
    pub(crate) overlay: Arc<Overlay>,
    stored: ArcSwap<FjallState>,
    folder: Mutex<StateFolder>,
    /// Write-locked while the stored state is replaced.
    replacing: RwLock<()>,
    /// Held while a copy of the state is made, and while old ones are removed.
    pub(crate) rewriting: tokio::sync::Mutex<()>,
    /// Held while unused state directories are removed, and from the creation of a transfer's directory until it is open.
    pub(crate) directories: Mutex<()>,
    pub(crate) spares: Spares,
}

impl StateStore {
    pub(crate) fn new(stored: Arc<FjallState>, folder: StateFolder, overlay: Arc<Overlay>, spares: Spares) -> Self {
        let (stored, folder) = (ArcSwap::new(stored), Mutex::new(folder));
        let (rewriting, directories) = Default::default();
        Self { overlay, stored, folder, replacing: RwLock::new(()), rewriting, directories, spares }
    }

    /// An inline body that a consistent view refers to. If the local copy is damaged, this blocks while another member sends its own.
    pub(crate) fn inline_body(&self, view: &dyn StateRead, body: InlineBody) -> Result<Bytes, ReadError> {
        let reason = match inline_body(view, body) {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => "an inline body is missing".to_owned(),
            Err(error) => error.0,
        };
        self.stored().suspect();
        self.spares.inline_body(body).ok_or_else(|| ReadError(format!("{reason}; run `entangle scrub`")))
    }

    /// Reads the newest rows.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Layered<'_, FjallState>) -> T) -> T {
        let _replacing = self.replacing.read();
        self.read_now(read)
    }

    /// [`StateStore::read`] without the lock, for the engine, which is the one that replaces the state.
    pub(crate) fn read_now<T>(&self, read: impl FnOnce(&Layered<'_, FjallState>) -> T) -> T {
        let state = self.stored.load();
        read(&Layered { overlay: &self.overlay, state: state.as_ref() })
    }

    /// Reads rows that only `*` commands write, all of one instant. `read` may be called more than once.
    pub(crate) fn read_shared<T>(&self, read: impl Fn(&dyn StateRead) -> T) -> T {
        let generation = self.overlay.shared_generation();
        let found = self.read(|rows| read(rows));
        if generation.is_settled() && self.overlay.shared_generation() == generation {
            found
        } else {
            read(&self.view())
        }
    }

    /// A consistent view of all rows.
    pub(crate) fn view(&self) -> View {
        let _replacing = self.replacing.read();
        self.view_now()
    }

    /// [`StateStore::view`] without the lock, for the engine.
    pub(crate) fn view_now(&self) -> View {
        View::take(&self.overlay, || self.stored.load().snapshot())
    }

    /// The stored state without the overlay, for brief use.
    pub(crate) fn stored(&self) -> Guard<Arc<FjallState>> {
        self.stored.load()
    }

    /// The stored state without the overlay, to keep.
    pub(crate) fn stored_owned(&self) -> Arc<FjallState> {
        self.stored.load_full()
    }

    /// The length from which the copy of an inline body takes no space, because packs hold equal bodies once.
    pub(crate) fn shared_len_min(&self) -> u64 {
        if self.stored().is_migrated() { store::state::PACKED_LEN_MIN as u64 } else { u64::MAX }
    }

    /// The directory of the stored state.
    pub(crate) fn folder(&self) -> StateFolder {
        self.folder.lock().clone()
    }

    /// Removes the directories of the other states that are not open. Returns whether all of them are gone. Blocks.
    pub(crate) fn remove_unused(&self) -> std::io::Result<bool> {
        let _directories = self.directories.lock();
        self.folder().remove_unused(FjallState::is_open)
    }

    /// Replaces the stored state and returns the old one. Readers wait until the guard is dropped, so that the caller can first bring the
    /// overlay up to date.
    pub(crate) fn replace(
        &self,
        state: Arc<FjallState>,
        folder: StateFolder,
    ) -> (RwLockWriteGuard<'_, ()>, Arc<FjallState>) {
        let replacing = self.replacing.write();
        let old = self.stored.swap(state);
        *self.folder.lock() = folder;
        (replacing, old)
    }
}

/// A copy of the stored state that has all but the last changes.
pub(crate) struct Copied {
    pub(crate) state: Arc<FjallState>,
    pub(crate) folder: StateFolder,
    /// The state before, if everybody goes on with the copy: it is not for the loop to wait until that has closed.
    pub(crate) taken: oneshot::Sender<Option<Arc<FjallState>>>,
}

/// The epoch that a state records; `None` stands for the first epoch.
pub fn stored_membership(rows: &dyn StateRead) -> Result<Option<Membership>, ReadError> {
    catalog::query::epoch(rows)?.map(|row| decode_membership(&row.membership)).transpose()
}

/// Decodes the membership in the epoch row.
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership, ReadError> {
    Membership::from_bytes(bytes).ok_or_else(|| ReadError("the state holds an epoch that cannot be read".to_owned()))
}
