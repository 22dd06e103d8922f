//! Rewrites the stored state, for an erasure or a repair. The database keeps deleted rows and damage in its files until it
//! compacts them; a copy has only the live rows. It shares the pack files, whose deleted bodies [`wipe_packs`] destroys.
//!
//! The copy is made in the background and updated until few changes remain. The sealer then adds the rest, and the
//! loop switches to the copy (`group/runtime/install.rs`).

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use placement::space::Class;
use store::state::{FjallState, State as _, StateBatch, StateError};
use tokio::sync::oneshot;
use types::Timestamp;
use types::state::{ReadError, Table, Write};

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::state::Copied;
use crate::host::folder::StateFolder;
use crate::host::lifetime::blocking;
use crate::host::progress;
use crate::replica::check::named_bodies;
use crate::replica::rows;
use crate::replica::seal::{CopyView, SealMarker};
use crate::replica::stagger::Stagger;

/// Bytes of rows that are written at a time, about.
const PIECE_LEN: usize = 4 << 20;
/// Changes that are left to the sealer, during which nothing is sealed: so many in the first round, twice as many in the second, and so on.
const CHANGES_FEW: usize = 2_000;
/// How often the copy is brought up to date: a load that outruns the disk leaves more each time.
const ROUNDS_MAX: usize = 20;
/// How long the old files may be in use by those who read them.
const READERS: Duration = Duration::from_secs(120);
/// How long a wipe waits for the readers of the present state. It holds up state transfers meanwhile.
const SHORT_READERS: Duration = Duration::from_secs(3);
/// How long the state may take to reach the cut of rows that came from another member.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the state was not rewritten. It is unchanged then.
#[derive(Debug, thiserror::Error)]
pub(super) enum RewriteError {
    #[error("a reader still uses an older state")]
    OldStateInUse,
    #[error("the state was not replaced by its copy")]
    NotReplaced,
    #[error("too much was written while the state was copied")]
    TooManyChanges,
    #[error("writes arrive faster than the state can be copied")]
    CopyOutrun,
    #[error("the node is stopping")]
    Stopping,
    #[error("not enough free space for a copy of the state: {0}")]
    NoSpace(String),
    #[error("an older state cannot be removed: {0}")]
    Remove(std::io::Error),
    #[error("{0}")]
    Source(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    State(#[from] StateError),
}

/// Fills an empty or outdated copy with the rows of a view, or with those of a later cut, which it returns.
pub(super) trait Fill:
    Fn(&Group, &CopyView, &FjallState) -> Result<Timestamp, RewriteError> + Send + 'static
{
}

impl<F: Fn(&Group, &CopyView, &FjallState) -> Result<Timestamp, RewriteError> + Send + 'static> Fill for F {}

/// Copies every live row.
pub(super) fn all_rows(group: &Group, from: &CopyView, copy: &FjallState) -> Result<Timestamp, RewriteError> {
    Table::ALL.into_iter().try_for_each(|table| copy_table(group, from, table, copy)).map(|()| from.marker.cut)
}

/// Puts a copy in place of the stored state. Gives the number of its folder.
pub(super) async fn rewrite(group: &Arc<Group>, first: impl Fill) -> Result<u32, RewriteError> {
    let _turn = progress::waiting("another job is rewriting the state", group.state.rewriting.lock()).await;
    let folder = group.state.folder().next_copy();
    let (copying, to) = (group.clone(), folder.clone());
    let copied = blocking(move || {
        if FjallState::is_open(&to.path()) {
            return Err(RewriteError::OldStateInUse);
        }
        copy(&copying, &to, &first)
    });
    let state = copied.await.map_err(|_| RewriteError::Stopping)??;
    let (taken, is_taken) = oneshot::channel();
    let number = folder.number();
    group.inbox.tell(Event::Copied(Box::new(Copied { state: Arc::new(state), folder, taken })));
    let old = is_taken.await.ok().flatten().ok_or(RewriteError::NotReplaced)?;
    blocking(move || drop(old)).await.map_err(|_| RewriteError::Stopping)?;
    Ok(number)
}

fn copy(group: &Group, folder: &StateFolder, first: &impl Fill) -> Result<FjallState, RewriteError> {
    folder.clear()?;
    admit(group, group.state.stored().rows_len()?)?;
    let copied = fill(group, folder, first);
    if copied.is_err() {
        // The next one needs the room.
        folder.clear()?;
    }
    copied
}

fn admit(group: &Group, len: u64) -> Result<(), RewriteError> {
    group.host.space.measure();
    let admitted = group.host.space.account().admit(Class::Client, len);
    admitted.map_err(|error| RewriteError::NoSpace(format!("{len} bytes are needed, {error}")))
}

fn fill(group: &Group, folder: &StateFolder, first: &impl Fill) -> Result<FjallState, RewriteError> {
    let options = Stagger::of(group.identity.replica).state_options(group.host.config.state_cache_len);
    let copy = FjallState::open(folder.path(), options)?;
    let (cut, began) = (first(group, &look(group)?, &copy)?, Instant::now());
    // Rows of a later cut are right once every row that has changed here up to that cut is copied over them.
    while stored_cut(group)? < cut {
        if began.elapsed() > CATCH_UP_TIMEOUT || group.host.running().is_err() {
            return Err(RewriteError::NotReplaced);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    for round in 1..=ROUNDS_MAX {
        copy.sync()?;
        let later = look(group)?;
        let changed = later.changed.ok_or(RewriteError::TooManyChanges)?;
        let is_little = changed.len() <= CHANGES_FEW * round;
        let mut batch = Batch::new(group, &copy);
        for (table, key) in changed {
            batch.push(Write { table, value: later.view.get(table, &key)?, key })?;
        }
        batch.flush()?;
        if is_little {
            return copy.sync().map(|()| copy).map_err(RewriteError::from);
        }
    }
    Err(RewriteError::CopyOutrun)
}

/// The stored state as it is now, and what has changed in it since it was looked at last.
fn look(group: &Group) -> Result<CopyView, RewriteError> {
    let (looked, view) = sync_channel(1);
    group.inbox.tell(Event::Copy(looked));
    view.recv().map_err(|_| RewriteError::Stopping)
}

fn stored_cut(group: &Group) -> Result<Timestamp, RewriteError> {
    let marker = SealMarker::from_bytes(&group.state.stored().applied()?.unwrap_or_default());
    marker.map(|marker| marker.cut).map_err(|error| RewriteError::Source(error.to_string()))
}

/// Writes rows to a copy, about [`PIECE_LEN`] bytes at a time.
pub(super) struct Batch<'a> {
    group: &'a Group,
    copy: &'a FjallState,
    writes: Vec<Write>,
    len: usize,
}

impl<'a> Batch<'a> {
    pub(super) fn new(group: &'a Group, copy: &'a FjallState) -> Self {
        Self { group, copy, writes: Vec::new(), len: 0 }
    }

    pub(super) fn push(&mut self, write: Write) -> Result<(), RewriteError> {
        self.len += write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        self.writes.push(write);
        if self.len >= PIECE_LEN { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> Result<(), RewriteError> {
        self.group.host.advance().map_err(|_| RewriteError::Stopping)?;
        // Bodies that replace damaged ones make the copy larger than it was expected to be.
        admit(self.group, std::mem::take(&mut self.len) as u64)?;
        // No marker yet: a state without one stands nowhere.
        Ok(self.copy.apply(StateBatch { writes: core::mem::take(&mut self.writes), applied: Vec::new() })?)
    }
}

/// Copies the live rows of a table. If it cannot be read to its end, the copy has the rows before the damage.
pub(super) fn copy_table(group: &Group, from: &CopyView, table: Table, copy: &FjallState) -> Result<(), RewriteError> {
    if table == Table::Bodies {
        // These are the bodies of a later moment. The keys that have changed since `from` are copied again in any case.
        let (source, named) = (group.state.stored_owned(), named_bodies(from.view.as_ref()));
        let copied = copy.copy_bodies_from(&source, &named, &|| group.host.advance().is_ok());
        group.host.running().map_err(|_| RewriteError::Stopping)?;
        return match copied?? {
            0 => Ok(()),
            lost => Err(ReadError(format!("the damaged index of the pack files hides {lost} bodies")).into()),
        };
    }
    let (mut batch, mut pushed) = (Batch::new(group, copy), Ok(()));
    let scanned = from.view.scan(table, b"", b"", &mut |key, value| {
        let is_expired = table == Table::Retry && catalog::retry_is_expired(value, from.marker.cut);
        // Rows of entries that the ledger's files have already.
        let is_stale = table == Table::Ledger && key < &rows::lowest_key(from.marker.rows_from)[..];
        if !is_expired && !is_stale {
            pushed = batch.push(Write {
                table,
                key: Bytes::copy_from_slice(key),
                value: Some(Bytes::copy_from_slice(value)),
            });
        }
        if pushed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    pushed.and_then(|()| batch.flush())?;
    Ok(scanned?)
}

/// After a repair: repeats [`remove_others`] in the background until it succeeds, as a reader may hold the files for minutes.
pub(super) fn start_removal(group: &Arc<Group>) {
    runner::repeat(group, "heal", Schedule::every(READERS).at_start().cancellable(), |group| async move {
        match remove_others(&group).await {
            Ok(()) => Ok(Next::Finished),
            Err(error @ RewriteError::OldStateInUse) => Err(JobError::waiting(error)),
            Err(error) => Err(JobError::failed(error)),
        }
    });
}

/// Removes the files of states that are not used any more, once nobody reads them.
pub(super) async fn remove_others(group: &Arc<Group>) -> Result<(), RewriteError> {
    let (_turn, began) =
        (progress::waiting("another job is rewriting the state", group.state.rewriting.lock()).await, Instant::now());
    loop {
        // A reader can outlast the time for which a shutdown waits, and the data directory is then no longer this node's.
        group.host.running().map_err(|_| RewriteError::Stopping)?;
        group.transfer.snapshots.expire();
        group.transfer.fetcher.forget();
        let state = group.state.clone();
        let removed = blocking(move || state.remove_unused());
        match removed.await.map_err(|_| RewriteError::Stopping)? {
            Ok(true) => return Ok(()),
            Ok(false) if began.elapsed() > READERS => return Err(RewriteError::OldStateInUse),
            Ok(false) => tokio::time::sleep(Duration::from_millis(200)).await,
            Err(error) => return Err(RewriteError::Remove(error)),
        }
    }
}

/// Destroys the deleted bodies in the pack files, once no older state shares those files and no reader needs the bodies.
pub(super) async fn wipe_packs(group: &Arc<Group>) -> Result<(), RewriteError> {
    let _turn = progress::waiting("another job is rewriting the state", group.state.rewriting.lock()).await;
    let group = group.clone();
    let wipe = move || {
        let _directories = group.state.directories.lock();
        let (folder, state) = (group.state.folder(), group.state.stored_owned());
        let is_alone = folder.remove_unused(FjallState::is_open).map_err(RewriteError::Remove)?;
        let is_wiped = is_alone && state.wipe_packs(SHORT_READERS, &|| group.host.advance().is_ok())?;
        if is_wiped { Ok(()) } else { Err(RewriteError::OldStateInUse) }
    };
    blocking(wipe).await.map_err(|_| RewriteError::Stopping)?
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::{FjallOptions, FjallState, State as _};
    use testkit::wait::until;
    use types::state::{StateRead as _, Table, Write};

    use super::{Batch, RewriteError, all_rows, remove_others, rewrite, start_removal};
    use crate::group::handle::Group;
    use crate::replica::seal::CopyView;
    use crate::{Node, NodeConfig};

    #[tokio::test(flavor = "multi_thread")]
    async fn an_old_state_that_cannot_be_removed_is_a_failure() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        until(async || node.ready().is_ok()).await;
        std::fs::write(folder.path().join("data/state-9"), "not a directory").unwrap();
        start_removal(node.group());
        until(async || node.jobs().iter().any(|job| job.name == "heal" && job.failures > 0)).await;
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_copy_does_not_grow_into_the_reserve() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        let copy = FjallState::open(folder.path().join("copy"), FjallOptions::default()).unwrap();
        let mut batch = Batch::new(node.group(), &copy);
        batch.push(Write { table: Table::Bodies, key: "key".into(), value: Some("body".into()) }).unwrap();
        batch.len = usize::MAX / 2;
        assert!(matches!(batch.flush(), Err(RewriteError::NoSpace(_))));
        assert_eq!(copy.get(Table::Bodies, b"key").unwrap(), None);
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_copy_from_before_the_switch_to_packs_is_made_again() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        let group = node.group();
        until(async || group.state.stored().applied().unwrap().is_some()).await;
        group.state.stored().enable_packs().unwrap();
        let without_packs = |_: &Group, from: &CopyView, _: &FjallState| Ok::<_, RewriteError>(from.marker.cut);
        assert!(matches!(rewrite(group, without_packs).await, Err(RewriteError::NotReplaced)));
        rewrite(group, all_rows).await.unwrap();
        assert!(group.state.stored().has_packs());
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stopping_node_removes_no_state() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        node.group().host.lifetime.begin_shutdown();
        assert!(matches!(remove_others(node.group()).await, Err(RewriteError::Stopping)));
        node.shutdown().await;
    }
}
