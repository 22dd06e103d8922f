//! The members of other groups, and the batch streams to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use s3wire::batch::BatchCounters;
use types::GroupId;

use crate::batches::Batches;
use crate::members::{Groups, MemberLink, MemberStatus, Members};

/// The groups that requests have been sent to. Routes name only the groups of the cluster, which limits their number.
pub(crate) struct Destinations {
    groups: Arc<dyn Groups>,
    counters: Arc<BatchCounters>,
    used: RwLock<BTreeMap<GroupId, Arc<Destination>>>,
}

/// One group.
pub(crate) struct Destination {
    groups: Arc<dyn Groups>,
    group: GroupId,
    pub(crate) batches: Batches,
}

impl Destinations {
    pub(crate) fn new(groups: Arc<dyn Groups>, counters: Arc<BatchCounters>) -> Self {
        Self { groups, counters, used: RwLock::default() }
    }

    pub(crate) fn get(&self, group: GroupId) -> Arc<Destination> {
        if let Some(destination) = self.used.read().get(&group) {
            return Arc::clone(destination);
        }
        let (groups, batches) = (Arc::clone(&self.groups), Batches::new(Arc::clone(&self.counters)));
        Arc::clone(self.used.write().entry(group).or_insert_with(|| Arc::new(Destination { groups, group, batches })))
    }
}

impl Members for Destination {
    fn choose(&self, tried: &[u32]) -> Option<Arc<dyn MemberLink>> {
        self.groups.members(self.group)?.choose(tried)
    }

    fn status(&self) -> Vec<MemberStatus> {
        self.groups.members(self.group).map(|members| members.status()).unwrap_or_default()
    }
}
