//! The handle through which jobs use a group. A shutdown waits for jobs that are at work, up to a timeout, so that
//! none touches the data directory of a stopped node.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::group::handle::Group;

/// A node, for tasks that work at it now and then and end with it.
#[derive(Clone)]
pub(crate) struct Background {
    group: Weak<Group>,
    at_work: Arc<RwLock<()>>,
}

impl Background {
    pub(crate) fn of(group: &Arc<Group>) -> Self {
        Self { group: Arc::downgrade(group), at_work: group.host.lifetime.jobs.clone() }
    }

    /// Begins a piece of work; `None` where the node stops, or has.
    pub(crate) fn begin(&self) -> Option<AtWork> {
        // First, so that nobody has the node whom the shutdown does not wait for.
        let held = self.at_work.clone().try_read_owned().ok()?;
        let group = self.group.upgrade()?;
        group.host.running().ok()?;
        Some(AtWork { group, _held: Arc::new(held) })
    }
}

/// A node at which a task works: the shutdown waits until this is dropped.
#[derive(Clone)]
pub(crate) struct AtWork {
    group: Arc<Group>,
    _held: Arc<OwnedRwLockReadGuard<()>>,
}

impl Deref for AtWork {
    type Target = Arc<Group>;

    fn deref(&self) -> &Arc<Group> {
        &self.group
    }
}
