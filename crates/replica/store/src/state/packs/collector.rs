//! Frees the bytes of deleted bodies: it compacts one pack at a time, removes empty packs, and wipes packs for an erasure.
//!
//! Bytes are destroyed only once the batch that freed them is durable, and every view from before that batch has ended.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::files::Appender;
use super::index::{self, Content, Usage};
use super::readers::Fence;
use super::write::Batch;
use super::{Progress, Shared};
use crate::state::StateError;
use crate::state::rows::{RowStore, Rows};

/// A pack is compacted once one byte in this many is dead. That bounds both the garbage and the bytes copied for it.
const DEAD_RATIO: u64 = 4;
/// The same on a full disk.
const URGENT_DEAD_RATIO: u64 = 64;
/// A pack that still grows is left alone until it has this share of a full pack in dead bytes.
const OPEN_PACK_SHARE: u64 = 32;
/// One step passes over at most this many packs that another state shares.
const SHARED_PACKS_MAX: usize = 16;

/// The state of collection. Its lock is taken before the lock of the index.
pub(super) struct Collector<S: RowStore> {
    /// For the bodies that survive a compaction, so that batches do not wait for their copies.
    survivors: Appender,
    /// Empty packs that wait for their readers.
    retired: Vec<(BTreeSet<u64>, Fence)>,
    /// Packs that could not be read, or that another state shares. They are tried again when no other is due.
    skipped: BTreeSet<u64>,
    wipe: Option<Wipe<S::View>>,
}

/// A wipe that has begun. It outlasts its attempts, so that it never waits for a view that began after the first.
struct Wipe<V> {
    rows: V,
    /// The packs that are left, with their lengths.
    packs: Vec<(u64, u64)>,
    readers: Fence,
}

impl<S: RowStore> Collector<S> {
    pub(super) fn new() -> Self {
        Self { survivors: Appender::default(), retired: Vec::new(), skipped: BTreeSet::new(), wipe: None }
    }

    /// Compacts at most one pack, and removes those that are empty.
    pub(super) fn step(&mut self, state: &Shared<S>, is_urgent: bool) -> Result<Progress, StateError> {
        let mut has_worked = self.remove_retired(state)?;
        // While a long reader or another state keeps the old packs, copies would only take more space.
        let (mut due, mut is_shared) = (None, false);
        for _ in 0..if self.retired.is_empty() { SHARED_PACKS_MAX } else { 0 } {
            due = self.choose(state, is_urgent);
            let Some(shared) = due.take_if(|pack| state.files.open(*pack).is_ok_and(|file| file.is_shared())) else {
                break;
            };
            self.skipped.insert(shared);
            is_shared = true;
        }
        let compacted = due.map_or(Ok(()), |pack| self.compact(state, pack));
        self.retire_empty(state)?;
        has_worked |= self.remove_retired(state)? || due.is_some();
        compacted?;
        Ok(match (has_worked, is_shared || !self.retired.is_empty()) {
            (true, _) => Progress::Worked,
            (false, true) => Progress::WaitsForReaders,
            (false, false) => Progress::Idle,
        })
    }

    /// Ends the growth of the pack of survivors.
    pub(super) fn close(&mut self) {
        self.survivors.close();
    }

    /// The due pack with the largest share of dead bytes.
    fn choose(&mut self, state: &Shared<S>, is_urgent: bool) -> Option<u64> {
        let ratio = if is_urgent { URGENT_DEAD_RATIO } else { DEAD_RATIO };
        let is_due = |usage: Usage| usage.dead_len() > 0 && usage.dead_len() * ratio >= usage.len;
        let open_dead_len_min = state.files.pack_len / OPEN_PACK_SHARE;
        let mut appender = state.writing.lock();
        self.close_if(state, &mut appender, |usage| is_due(usage) && usage.dead_len() >= open_dead_len_min);
        let open = [appender.pack(), self.survivors.pack()];
        let usage = state.files.usage.lock();
        let due = usage.iter().filter(|(pack, usage)| {
            usage.live_len > 0 && is_due(**usage) && !open.contains(&Some(**pack)) && !self.skipped.contains(pack)
        });
        let chosen = due.min_by_key(|(_, usage)| usage.live_len * 1024 / usage.len).map(|(pack, _)| *pack);
        if chosen.is_none() {
            self.skipped.clear();
        }
        chosen
    }

    fn close_if(&mut self, state: &Shared<S>, appender: &mut Appender, is_due: impl Fn(Usage) -> bool) {
        let usage = state.files.usage.lock();
        for appender in [appender, &mut self.survivors] {
            if appender.pack().and_then(|pack| usage.get(&pack)).is_some_and(|usage| is_due(*usage)) {
                appender.close();
            }
        }
    }

    /// Moves the live bodies of a pack. A damaged body keeps its old checksum, so the scrub still finds it.
    fn compact(&mut self, state: &Shared<S>, pack: u64) -> Result<(), StateError> {
        let files = state.files.as_ref();
        self.skipped.insert(pack);
        let extents = index::extents(&state.rows.view(), pack).map_err(|error| files.unreadable_index(error))?;
        state.admit(extents.iter().map(|(at, _)| u64::from(at.len)).sum())?;
        let mut moved = Vec::with_capacity(extents.len());
        // The bodies before an unreadable one are moved all the same, or each attempt would copy them again.
        let mut outcome = Ok(());
        for (from, hash) in extents {
            match files.read_unchecked(from) {
                Ok(bytes) => moved.push((hash, from, self.survivors.append(files, &bytes)?)),
                Err(error) => {
                    state.rows.suspect();
                    outcome = Err(error);
                    break;
                }
            }
        }
        self.survivors.sync(files)?;
        let mut appender = state.writing.lock();
        let mut batch = Batch::new(&state.rows, files, &mut appender);
        for (hash, from, to) in moved {
            let old = batch.edit.content(&hash).map_err(|error| files.unreadable_index(error))?;
            // The body may have been deleted or repaired meanwhile.
            if let Some(old) = old.filter(|old| old.at == from) {
                batch.edit.replace_content(hash, Some(old), Some(Content { at: to, ..old }));
            }
        }
        batch.commit(Vec::new(), None)?;
        if files.usage.lock().get(&pack).is_none_or(|usage| usage.live_len == 0) {
            self.skipped.remove(&pack);
        }
        outcome
    }

    fn retire_empty(&mut self, state: &Shared<S>) -> Result<(), StateError> {
        let empty: BTreeSet<u64> = {
            let appender = state.writing.lock();
            let open = [appender.pack(), self.survivors.pack()];
            let usage = state.files.usage.lock();
            let empty = usage.iter().filter(|(_, usage)| usage.live_len == 0).map(|(pack, _)| *pack);
            empty.filter(|pack| !open.contains(&Some(*pack)) && !self.is_retired(*pack)).collect()
        };
        if empty.is_empty() {
            return Ok(());
        }
        // A wrong count must not cost a body.
        for pack in &empty {
            if !index::extents(&state.rows, *pack).map_err(|error| state.files.unreadable_index(error))?.is_empty() {
                return Err(state.files.failed(*pack, std::io::Error::other("it counts as empty, but holds bodies")));
            }
        }
        state.rows.commit(empty.iter().map(|pack| Usage::change(*pack, None)).collect(), None)?;
        state.rows.sync()?;
        self.retired.push((empty, state.readers.fence()));
        Ok(())
    }

    fn is_retired(&self, pack: u64) -> bool {
        self.retired.iter().any(|(packs, _)| packs.contains(&pack))
    }

    /// Returns whether it removed any.
    fn remove_retired(&mut self, state: &Shared<S>) -> Result<bool, StateError> {
        let passed = self.retired.iter().take_while(|(_, fence)| fence.has_passed()).count();
        self.retired[..passed].iter().flat_map(|(packs, _)| packs).try_for_each(|pack| state.files.remove(*pack))?;
        self.retired.drain(..passed);
        Ok(passed > 0)
    }

    /// Durably destroys all bytes that were dead at its first attempt. It touches only those bytes, and only in packs that got
    /// more of them since the last wipe. Returns false if a view outlasts `timeout`, or `goes_on` has ended the attempt.
    pub(super) fn wipe(
        &mut self,
        state: &Shared<S>,
        timeout: Duration,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<bool, StateError> {
        let mut wipe = self.wipe.take().map_or_else(|| self.begin_wipe(state), Ok)?;
        let began = Instant::now();
        while !wipe.readers.has_passed() && began.elapsed() < timeout && goes_on() {
            std::thread::sleep(Duration::from_millis(5));
        }
        if wipe.readers.has_passed() {
            self.remove_retired(state)?;
            state.files.disk.sync_dir().map_err(|error| state.files.failed_directory(error))?;
            while let Some((pack, len)) = wipe.packs.pop_if(|_| goes_on()) {
                if state.files.usage.lock().contains_key(&pack) {
                    wipe_pack(state, &wipe.rows, pack, len)?;
                }
            }
            if wipe.packs.is_empty() {
                return Ok(true);
            }
        }
        self.wipe = Some(wipe);
        Ok(false)
    }

    fn begin_wipe(&mut self, state: &Shared<S>) -> Result<Wipe<S::View>, StateError> {
        let is_due = |usage: Usage| usage.dead_len() > usage.wiped_len;
        let (rows, packs) = {
            let mut appender = state.writing.lock();
            self.close_if(state, &mut appender, is_due);
            let usage = state.files.usage.lock();
            let due = usage.iter().filter(|(_, usage)| is_due(**usage));
            (state.rows.view(), due.map(|(pack, usage)| (*pack, usage.len)).collect())
        };
        self.retire_empty(state)?;
        state.rows.sync()?;
        Ok(Wipe { rows, packs, readers: state.readers.fence() })
    }
}

/// Zeroes the gaps between the bodies that a view has in a pack.
fn wipe_pack<S: RowStore>(state: &Shared<S>, view: &dyn Rows, pack: u64, len: u64) -> Result<(), StateError> {
    let files = state.files.as_ref();
    let extents = index::extents(view, pack).map_err(|error| files.unreadable_index(error))?;
    let live = extents.iter().map(|(at, _)| (u64::from(at.offset), u64::from(at.offset) + u64::from(at.len)));
    let (mut gaps, mut end) = (Vec::new(), 0);
    for (from, until) in live.chain([(len, len)]) {
        gaps.extend((end < from).then(|| (end, from - end)));
        end = until;
    }
    let wiped = files.open(pack).and_then(|file| {
        gaps.iter().try_for_each(|(offset, len)| file.zero(*offset, *len))?;
        file.sync()
    });
    if let Some(error) = wiped.err().filter(|error| error.kind() != ErrorKind::NotFound) {
        return Err(files.failed(pack, error));
    }
    let _writing = state.writing.lock();
    let usage = {
        let mut known = files.usage.lock();
        let usage = known.entry(pack).or_default();
        usage.wiped_len = gaps.iter().map(|(_, len)| len).sum();
        *usage
    };
    state.rows.commit(vec![Usage::change(pack, Some(usage))], None)
}
