//! The bodies on this node's disks that wait for garbage collection, with the names of their files.
//!
//! A *released* body has lost its last reference. Only one command that takes effect names a placement, and a copy finds its
//! source when it is executed. So such a body never gets another reference, and need not wait the two hours that protect an
//! upload. An *orphan* is any other body without a reference: an upload that is running or has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bodies::upkeep::deletion::{Rules, Unreferenced};
use parking_lot::Mutex;
use store::vault::StoredBody;

use types::object::PlacementId;

/// An orphan that was written to within this time is taken for a running upload, and its bytes do not count as garbage.
const UPLOAD_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause between two lookups of an orphan's references.
const RECHECK_PAUSE_MAX: Duration = Duration::from_secs(600);

pub(crate) struct Released {
    state: Mutex<State>,
    /// Held while a prefix is listed. A sweep that has had this turn knows that no earlier request is half done.
    pub(crate) listing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    bodies: BTreeMap<PlacementId, Entry>,
    /// The most bodies and file names that are remembered. Listings find the others.
    bodies_max: usize,
    files_max: usize,
    /// The file names in `bodies`.
    files: usize,
    /// Prefixes that may hold garbage which `bodies` lacks.
    unlisted: BTreeSet<u8>,
    /// The same, but a listing has to wait for a disk that is out of service.
    unreachable: BTreeSet<u8>,
    /// The same, but a listing has to wait until `bodies` has shrunk.
    overflow: BTreeSet<u8>,
    /// The tokens of the vault's holdings when they were last compared.
    tokens: Option<Vec<u64>>,
    /// The released bodies have changed since [`Released::take_changed`].
    is_changed: bool,
}

struct Entry {
    kind: Kind,
    files: Option<StoredBody>,
    /// `files` has all files of the body, and not only those that were written lately.
    is_whole: bool,
    /// Its files have gone, except from a disk that is out of service.
    awaits_disk: bool,
}

#[derive(Clone, Copy)]
enum Kind {
    /// Since when it is known to be released; `None`: it is due.
    Released(Option<Instant>),
    Orphan {
        seen: Instant,
        check_at: Instant,
    },
}

impl Released {
    pub(crate) fn new(bodies_max: usize) -> Self {
        let state = State { bodies_max, files_max: bodies_max / 2 * 3, ..State::default() };
        Self { state: Mutex::new(state), listing: tokio::sync::Mutex::default() }
    }

    /// Records a released body. `since` is `None` for one of an earlier process.
    pub(crate) fn insert(&self, id: PlacementId, since: Option<Instant>) {
        let mut state = self.state.lock();
        match state.entry(id, Kind::Released(since)) {
            // Its files were listed while it was being uploaded.
            Some(entry) if entry.released_for().is_none() => {
                (entry.kind, entry.is_whole) = (Kind::Released(since), false);
            }
            _ => {}
        }
        state.is_changed = true;
    }

    /// The concatenated IDs of the released bodies, if they have changed since the last call.
    pub(crate) fn take_changed(&self) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        std::mem::take(&mut state.is_changed).then(|| {
            state.bodies.iter().filter(|(_, entry)| entry.released_for().is_some()).flat_map(|(id, _)| id.0).collect()
        })
    }

    /// Whether a body is released, and not all of its files are known.
    pub(crate) fn lacks_files(&self, id: PlacementId) -> bool {
        self.state.lock().bodies.get(&id).is_some_and(|entry| entry.released_for().is_some() && !entry.is_whole)
    }

    /// Records files of an unreferenced body. `is_whole` says that it has no others.
    pub(crate) fn add_files(&self, body: StoredBody, is_whole: bool) {
        let (mut state, now, id) = (self.state.lock(), Instant::now(), body.placement);
        let (known, files_max, orphan) = (state.files, state.files_max, Kind::Orphan { seen: now, check_at: now });
        let Some(entry) = state.entry(id, orphan) else { return };
        let before = entry.file_count();
        if known + body.file_count() > files_max {
            // The files of a released body are listed when it is due.
            entry.is_whole = false;
            if entry.released_for().is_none() {
                state.remove(id);
            }
            state.overflow.insert(id.0[0]);
            return;
        }
        if !is_whole && entry.released_for().is_none() {
            entry.kind = orphan;
        }
        (entry.is_whole, entry.awaits_disk) = (entry.is_whole || is_whole, false);
        match &mut entry.files {
            Some(files) => files.merge(body),
            None => entry.files = Some(body),
        }
        state.files = known - before + entry.file_count();
    }

    /// The bodies that are due, and the orphans whose references are to be looked up again, or `all_orphans`. A body that is due
    /// and whose files are unknown has its prefix listed instead.
    pub(crate) fn due(&self, rules: &Rules, all_orphans: bool) -> Vec<(StoredBody, Unreferenced)> {
        let (mut state, now, mut due) = (self.state.lock(), Instant::now(), Vec::new());
        let State { bodies, unlisted, .. } = &mut *state;
        for (id, entry) in bodies {
            match (entry.released_for(), &mut entry.kind, &entry.files) {
                (Some(age), _, _) if entry.awaits_disk || !rules.is_due(Unreferenced::Released(age)) => {}
                (Some(age), _, Some(files)) if entry.is_whole => due.push((files.clone(), Unreferenced::Released(age))),
                (Some(_), _, _) => unlisted.extend([id.0[0]]),
                (None, Kind::Orphan { seen, check_at }, Some(files)) => {
                    let facts = Unreferenced::Orphan(Duration::ZERO, files.placed_at);
                    if all_orphans || rules.is_due(facts) || *check_at <= now {
                        *check_at = now + seen.elapsed().min(RECHECK_PAUSE_MAX);
                        due.push((files.clone(), facts));
                    }
                }
                (None, _, _) => {}
            }
        }
        due
    }

    /// What is known of an unreferenced body.
    pub(crate) fn facts(&self, body: &StoredBody) -> Unreferenced {
        let age = self.state.lock().bodies.get(&body.placement).and_then(Entry::released_for);
        age.map_or(Unreferenced::Orphan(Duration::ZERO, body.placed_at), Unreferenced::Released)
    }

    /// The bodies whose IDs begin with a byte, and for how long each has been released. That is `None` for an orphan.
    pub(crate) fn with_prefix(&self, prefix: u8) -> BTreeMap<PlacementId, Option<Duration>> {
        self.state.lock().bodies.range(range_of(prefix)).map(|(id, entry)| (*id, entry.released_for())).collect()
    }

    /// Makes all released bodies due. Returns the age of the youngest that was not.
    pub(crate) fn expire(&self) -> Option<Duration> {
        let take = |entry: &mut Entry| if let Kind::Released(since) = &mut entry.kind { since.take() } else { None };
        self.state.lock().bodies.values_mut().filter_map(take).max().map(|since| since.elapsed())
    }

    /// Forgets an orphan that has got a reference, or has no files. It stays if it has been released since that was found.
    pub(crate) fn forget_orphan(&self, id: PlacementId) {
        let mut state = self.state.lock();
        if state.bodies.get(&id).is_some_and(|entry| entry.released_for().is_none()) {
            state.remove(id);
        }
    }

    /// Forgets a body that has a reference or no files.
    pub(crate) fn forget(&self, id: PlacementId) {
        self.state.lock().remove(id);
    }

    /// Records that a body's files have been removed from the disks in service. It stays if more files have arrived meanwhile.
    pub(crate) fn note_removed(&self, body: &StoredBody, is_partial: bool) {
        let (mut state, id) = (self.state.lock(), body.placement);
        state.unreachable.extend(is_partial.then_some(id.0[0]));
        if state.bodies.get(&id).is_none_or(|entry| entry.file_count() > body.file_count()) {
            return;
        }
        let kind = state.remove(id).map(|entry| entry.kind);
        // As an orphan, it could stay for hours after the disk's return. A dead disk must leave space for other bodies.
        if let Some(kind @ Kind::Released(_)) = kind.filter(|_| is_partial && state.has_space()) {
            state.bodies.insert(id, Entry { kind, files: None, is_whole: false, awaits_disk: true });
        }
    }

    /// Keeps a released body without files on the disks in service from being listed again before the others are back.
    pub(crate) fn await_disk(&self, id: PlacementId) {
        self.state.lock().bodies.entry(id).and_modify(|entry| entry.awaits_disk = true);
    }

    pub(crate) fn waiting_len(&self) -> u64 {
        let is_uploading = |entry: &&Entry| match entry.kind {
            Kind::Orphan { seen, .. } => !entry.is_whole && seen.elapsed() < UPLOAD_PAUSE,
            Kind::Released(_) => false,
        };
        let state = self.state.lock();
        let garbage = state.bodies.values().filter(|entry| !is_uploading(entry));
        garbage.filter_map(|entry| entry.files.as_ref()).map(|body| body.len).sum()
    }

    /// Has these prefixes searched for garbage.
    pub(crate) fn list_soon(&self, prefixes: impl IntoIterator<Item = u8>) {
        self.state.lock().unlisted.extend(prefixes);
    }

    /// Has the prefixes searched whose tokens have changed since the last call. Files may have come there other than through the
    /// vault, for example with a disk.
    pub(crate) fn compare_tokens(&self, tokens: Vec<u64>) {
        let state = &mut *self.state.lock();
        let pairs = (0..=u8::MAX).zip(state.tokens.iter().flatten().zip(&tokens));
        state.unlisted.extend(pairs.filter(|(_, (old, new))| old != new).map(|(prefix, _)| prefix));
        state.tokens = Some(tokens);
    }

    /// The tokens that were last compared, and all prefixes that may hold garbage while their tokens stay the same.
    pub(crate) fn unswept(&self) -> Option<(Vec<u64>, BTreeSet<u8>)> {
        let state = self.state.lock();
        let unlisted = state.unlisted.iter().chain(&state.unreachable).chain(&state.overflow).copied();
        Some((state.tokens.clone()?, unlisted.chain(state.bodies.keys().map(|id| id.0[0])).collect()))
    }

    /// Like [`Released::list_soon`], once all disks are in service.
    pub(crate) fn list_after_outage(&self, prefixes: impl IntoIterator<Item = u8>) {
        self.state.lock().unreachable.extend(prefixes);
    }

    /// Has those prefixes searched whose obstacle has gone.
    pub(crate) fn resume_listings(&self, has_all_disks: bool) {
        let state = &mut *self.state.lock();
        if has_all_disks {
            state.unlisted.append(&mut state.unreachable);
        }
        if state.has_space() {
            state.unlisted.append(&mut state.overflow);
        }
    }

    /// Whether a prefix is to be searched. Call this before its listing, so that a request during the listing is not lost.
    pub(crate) fn take_unlisted(&self, prefix: u8) -> bool {
        self.state.lock().unlisted.remove(&prefix)
    }

    /// Whether garbage may exist that no listing could record now.
    pub(crate) fn is_partial(&self) -> bool {
        let state = self.state.lock();
        !state.unreachable.is_empty() || !state.overflow.is_empty()
    }
}

impl State {
    /// The entry of a body, which is created if it is missing. Beyond the limit, the body is left to a listing.
    fn entry(&mut self, id: PlacementId, kind: Kind) -> Option<&mut Entry> {
        if self.bodies.len() >= self.bodies_max && !self.bodies.contains_key(&id) {
            self.overflow.insert(id.0[0]);
            return None;
        }
        Some(self.bodies.entry(id).or_insert(Entry { kind, files: None, is_whole: false, awaits_disk: false }))
    }

    fn remove(&mut self, id: PlacementId) -> Option<Entry> {
        let entry = self.bodies.remove(&id)?;
        self.files -= entry.file_count();
        self.is_changed |= entry.released_for().is_some();
        Some(entry)
    }

    fn has_space(&self) -> bool {
        self.bodies.len() < self.bodies_max / 2 && self.files < self.files_max / 2
    }
}

impl Entry {
    fn released_for(&self) -> Option<Duration> {
        match self.kind {
            Kind::Released(since) => Some(since.map_or(Duration::MAX, |since| since.elapsed())),
            Kind::Orphan { .. } => None,
        }
    }

    fn file_count(&self) -> usize {
        self.files.as_ref().map_or(0, StoredBody::file_count)
    }
}

fn range_of(prefix: u8) -> RangeInclusive<PlacementId> {
    let (mut first, mut last) = (PlacementId([0; 16]), PlacementId([u8::MAX; 16]));
    (first.0[0], last.0[0]) = (prefix, prefix);
    first..=last
}
