//! Whether the cluster has other groups, and whether this group's copy of the root's rows may be used. Every request asks, so
//! neither takes a lock or reads a row.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use catalog::groups;
use types::state::{ReadError, StateRead};

use crate::error::WriteError;
use crate::group::state::StateStore;
use crate::host::clock;

/// In [`Standing::cached`] until the rows were read.
const UNKNOWN: u64 = u64::MAX;

pub(crate) struct Standing {
    state: Arc<StateStore>,
    pub(super) is_root: bool,
    age_max: Option<Duration>,
    /// The generation of the shared rows, and in the lowest bit what [`Standing::flag`] found under it.
    cached: AtomicU64,
    /// The same for [`Standing::has_unheard_groups`].
    cached_unheard: AtomicU64,
    /// The same for [`Standing::is_recovering`].
    cached_recovering: AtomicU64,
    /// When this node is last known to have had all of the root's changes, by the monotonic clock; 0 for never.
    current_ns: AtomicU64,
    is_dismissed: AtomicBool,
    /// In a restored root: its groups have not yet said which of its buckets have moved since the backup.
    is_rejoining: AtomicBool,
    /// In a rescued node: its source still has a quorum, so it has no contact with other groups.
    is_cut_off: AtomicBool,
}

impl Standing {
    pub(super) fn new(state: Arc<StateStore>, is_root: bool, age_max: Option<Duration>, is_rejoining: bool) -> Self {
        let (cached, current_ns) = (AtomicU64::new(UNKNOWN), AtomicU64::new(0));
        Self {
            state,
            is_root,
            age_max,
            cached,
            cached_unheard: AtomicU64::new(UNKNOWN),
            cached_recovering: AtomicU64::new(UNKNOWN),
            current_ns,
            is_dismissed: AtomicBool::new(false),
            is_rejoining: is_rejoining.into(),
            is_cut_off: AtomicBool::new(false),
        }
    }

    pub(super) fn has_groups(&self) -> bool {
        !self.is_root || self.flag()
    }

    /// Fails if clients must be refused, because keys and rules here may be out of date.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        if self.is_rejoining.load(Ordering::Relaxed) {
            return Err(WriteError::NotReady("it was restored, and is waiting for the running groups".to_owned()));
        }
        if self.is_root {
            return Ok(());
        }
        if self.is_cut_off() {
            let reason = "it was rescued from a group that still has a quorum; delete this copy";
            return Err(WriteError::NotReady(reason.to_owned()));
        }
        if self.is_dismissed.load(Ordering::Relaxed) {
            let reason = "its group was removed from the cluster or replaced; docs/backup.md says how to read out a dismissed group";
            return Err(WriteError::NotReady(reason.to_owned()));
        }
        if self.flag() {
            return Err(stale());
        }
        match self.age_max.filter(|max| self.age().is_none_or(|age| age > *max)) {
            Some(max) => Err(WriteError::NotReady(format!(
                "it has had no contact with the root group within {} s (--root-max-age)",
                max.as_secs()
            ))),
            None => Ok(()),
        }
    }

    /// How long ago this node is last known to have had all of the root's changes.
    pub(crate) fn age(&self) -> Option<Duration> {
        let current_ns = self.current_ns.load(Ordering::Relaxed);
        (current_ns > 0).then(|| Duration::from_nanos(clock::now().mono_ns.saturating_sub(current_ns)))
    }

    /// Records that the local state had everything that the root had acknowledged at `mono_ns`.
    pub(crate) fn set_current(&self, mono_ns: u64) {
        self.current_ns.fetch_max(mono_ns.max(1), Ordering::Relaxed);
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }

    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Lets a restored root serve clients.
    pub(crate) fn end_rejoin(&self) {
        self.is_rejoining.store(false, Ordering::Relaxed);
    }

    /// Returns whether that is news.
    pub(crate) fn set_dismissed(&self, is_dismissed: bool) -> bool {
        self.is_dismissed.swap(is_dismissed, Ordering::Relaxed) != is_dismissed
    }

    /// In the root, whether groups are in use. Elsewhere, whether the copy is stale. A row that cannot be read counts as
    /// yes, which causes more checks in the root and refusals elsewhere.
    fn flag(&self) -> bool {
        self.read_cached(&self.cached, |rows| {
            if self.is_root {
                return groups::is_enabled(rows);
            }
            Ok(groups::standing(rows)?.is_none_or(|row| row.is_stale))
        })
    }

    /// Whether this group was restored, and a running group may not have reported to a restored root. A row that cannot be read
    /// counts as yes.
    pub(crate) fn has_unheard_groups(&self) -> bool {
        self.read_cached(&self.cached_unheard, |rows| match groups::standing(rows)? {
            Some(standing) => Ok(standing.is_unsure),
            None => Ok(!groups::moves::unheard_groups(rows)?.is_empty()),
        })
    }

    /// Whether this is a restored root that waits for the rows of a group. A row that cannot be read counts as yes.
    pub(crate) fn is_recovering(&self) -> bool {
        self.is_root
            && self.read_cached(&self.cached_recovering, |rows| Ok(!groups::recovery::awaited(rows)?.is_empty()))
    }

    /// Fails while [`Standing::is_recovering`], and names the groups.
    pub(crate) fn check_recovered(&self) -> Result<(), WriteError> {
        if !self.is_recovering() {
            return Ok(());
        }
        let awaited = self.state.read_shared(|rows| groups::recovery::awaited(rows)).map_err(WriteError::unreadable)?;
        let names: Vec<String> = awaited.into_iter().map(|profile| profile.name).collect();
        let Some(first) = names.first() else { return Ok(()) };
        Err(WriteError::NotReady(format!(
            "the root group was restored, and waits for the newer keys and buckets in: {}; start, upgrade or restore each of \
             these groups, remove one that is gone with `entangle group remove {first} --lost`, or continue without it with \
             `entangle group skip {first}`",
            names.join(", ")
        )))
    }

    /// Fails if this is a restored root that cannot yet tell whether an access key has been revoked.
    pub(crate) fn check_key(&self, id: &str) -> Result<(), WriteError> {
        if !self.is_recovering() {
            // Its backup may predate all groups.
            return if self.is_root { self.check() } else { Ok(()) };
        }
        if self.state.read_shared(|rows| groups::recovery::is_key_current(rows, id)).map_err(WriteError::unreadable)? {
            return Ok(());
        }
        Err(WriteError::NotReady(
            "the root group was restored, and no group has yet told it which access keys were revoked since; wait for the \
             groups that `entangle status` names, or run `entangle keys recover` on the host of a member, and use that key"
                .to_owned(),
        ))
    }

    #[inline]
    fn read_cached(&self, cache: &AtomicU64, read: impl Fn(&dyn StateRead) -> Result<bool, ReadError>) -> bool {
        let generation = self.state.overlay.shared_generation();
        let cached = cache.load(Ordering::Acquire);
        if cached >> 1 == generation.number() {
            return cached & 1 == 1;
        }
        let Ok(flag) = self.state.read(|rows| read(rows)) else { return true };
        if generation.is_settled() && self.state.overlay.shared_generation() == generation {
            cache.store((generation.number() << 1) | u64::from(flag), Ordering::Release);
        }
        flag
    }
}

pub(super) fn stale() -> WriteError {
    WriteError::NotReady("its group has not yet copied keys and bucket settings from the root group".to_owned())
}
