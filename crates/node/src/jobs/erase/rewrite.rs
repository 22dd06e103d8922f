//! Rewrites the stored state. The database keeps deleted rows in its files until it compacts them, and large values
//! for longer; a copy has only the live rows.
//!
//! The copy is made in the background and updated until few changes remain. The sealer then adds the rest, and the
//! loop switches to the copy (`group/runtime/install.rs`).

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use store::state::{FjallOptions, FjallState, State as _, StateBatch, StateError};
use tokio::sync::oneshot;
use types::state::{Table, Write};

use super::error::EraseError;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::state::Copied;
use crate::host::folder::StateFolder;
use crate::replica::rows;
use crate::replica::seal::CopyView;
use crate::replica::stagger::Stagger;

/// Bytes of rows that are written at a time, about.
const PIECE_LEN: usize = 4 << 20;
/// Changes that are left to the sealer, during which nothing is sealed: so many in the first round, twice as many in the second, and so on.
const CHANGES_FEW: usize = 2_000;
/// How often the copy is brought up to date: a load that outruns the disk leaves more each time.
const ROUNDS_MAX: usize = 20;
/// How long the old files may be in use by those who read them.
const READERS: Duration = Duration::from_secs(120);

/// Puts a copy in place of the stored state. Gives the number of its folder.
pub(super) async fn rewrite(group: &Arc<Group>) -> Result<u32, EraseError> {
    let folder = group.state.folder().next_copy();
    let (copying, to) = (group.clone(), folder.clone());
    let copied = tokio::task::spawn_blocking(move || {
        if is_used(&to.path()) {
            return Err(EraseError::OldStateInUse);
        }
        copy(&copying, &to)
    });
    let state = copied.await.map_err(|_| EraseError::Stopping)??;
    let (taken, is_taken) = oneshot::channel();
    let number = folder.number();
    group.inbox.tell(Event::Copied(Box::new(Copied { state: Arc::new(state), folder, taken })));
    let old = is_taken.await.ok().flatten().ok_or(EraseError::NotReplaced)?;
    tokio::task::spawn_blocking(move || drop(old)).await.map_err(|_| EraseError::Stopping)?;
    Ok(number)
}

fn copy(group: &Group, folder: &StateFolder) -> Result<FjallState, EraseError> {
    folder.clear()?;
    let len = group.state.stored().disk_len()?;
    group.blobs.vault.check_room(len).map_err(|error| EraseError::NoSpace(error.to_string()))?;
    let copied = fill(group, folder);
    if copied.is_err() {
        // The next one needs the room.
        folder.clear()?;
    }
    copied
}

fn fill(group: &Group, folder: &StateFolder) -> Result<FjallState, EraseError> {
    let options = Stagger::of(group.identity.replica).state_options(group.host.config.state_cache_len);
    let copy = FjallState::open(folder.path(), options)?;
    copy_all(&look(group)?, &copy, &|| group.host.running().is_ok())?;
    for round in 1..=ROUNDS_MAX {
        copy.sync()?;
        let later = look(group)?;
        let changed = later.changed.ok_or(EraseError::TooManyChanges)?;
        let is_little = changed.len() <= CHANGES_FEW * round;
        let (mut writes, mut len) = (Vec::new(), 0);
        for (table, key) in changed {
            let value = later.view.get(table, &key)?;
            len += key.len() + value.as_ref().map_or(0, Bytes::len);
            writes.push(Write { table, key, value });
            if len >= PIECE_LEN {
                len = 0;
                add(&copy, core::mem::take(&mut writes))?;
            }
        }
        add(&copy, writes)?;
        if is_little {
            return copy.sync().map(|()| copy).map_err(EraseError::from);
        }
    }
    Err(EraseError::CopyOutrun)
}

/// The stored state as it is now, and what has changed in it since it was looked at last.
fn look(group: &Group) -> Result<CopyView, EraseError> {
    let (looked, view) = sync_channel(1);
    group.inbox.tell(Event::Copy(looked));
    view.recv().map_err(|_| EraseError::Stopping)
}

fn add(copy: &FjallState, writes: Vec<Write>) -> Result<(), EraseError> {
    // No marker yet: a state without one stands nowhere.
    copy.apply(StateBatch { writes, applied: Vec::new() }).map_err(EraseError::from)
}

fn copy_all(from: &CopyView, copy: &FjallState, goes_on: &dyn Fn() -> bool) -> Result<(), EraseError> {
    for table in Table::ALL {
        let (mut writes, mut len, mut failed) = (Vec::new(), 0, None);
        let scanned = from.view.scan(table, b"", b"", &mut |key, value| {
            let is_expired = table == Table::Retry && catalog::retry_is_expired(value, from.marker.cut);
            // Rows of entries that the ledger's files have already.
            let is_stale = table == Table::Ledger && key < &rows::lowest_key(from.marker.rows_from)[..];
            if is_expired || is_stale {
                return ControlFlow::Continue(());
            }
            len += key.len() + value.len();
            let value = Some(Bytes::copy_from_slice(value));
            writes.push(Write { table, key: Bytes::copy_from_slice(key), value });
            if len >= PIECE_LEN {
                len = 0;
                failed = add(copy, core::mem::take(&mut writes)).err();
                if !goes_on() {
                    failed = Some(EraseError::Stopping);
                }
            }
            if failed.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        scanned?;
        if let Some(error) = failed {
            return Err(error);
        }
        add(copy, writes)?;
    }
    Ok(())
}

/// Whether somebody in this process has this state open.
fn is_used(path: &Path) -> bool {
    path.exists() && matches!(FjallState::open(path, FjallOptions::default()), Err(StateError::Locked(_)))
}

/// Removes the files of states that are not used any more, once nobody reads them.
pub(super) async fn remove_others(group: &Arc<Group>) -> Result<(), EraseError> {
    let began = Instant::now();
    loop {
        group.transfer.snapshots.expire();
        group.transfer.fetcher.forget();
        let folder = group.state.folder();
        let removed = tokio::task::spawn_blocking(move || folder.remove_unused(is_used));
        match removed.await.map_err(|_| EraseError::Stopping)? {
            Ok(true) => return Ok(()),
            Ok(false) if began.elapsed() > READERS => return Err(EraseError::OldStateInUse),
            Ok(false) => tokio::time::sleep(Duration::from_millis(200)).await,
            Err(error) => return Err(EraseError::Remove(error)),
        }
    }
}
