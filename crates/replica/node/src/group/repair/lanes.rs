//! The limits on the transfers of repair: how many each member works on at once, and the rates of [`placement::pace`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use placement::pace::{Lane, Load, Pacer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use types::ReplicaId;
use types::versions::LOGIC_WITH_REPAIR_QUEUES;

use super::peers;
use crate::group::handle::Group;
use crate::host::progress;
use crate::net::requests::RepairRequest;

/// Chunks that one member reads or stores at once. A link carries 16 requests, and other jobs need some.
pub(super) const TRANSFERS_AT_ONCE: usize = 8;

/// A transfer that waits looks again after this time at the latest, because rates and urgencies change.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How long a member may take to report its load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a transfer that has not begun may go ahead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Go,
    /// More urgent work comes first.
    Wait,
    /// It is no longer wanted.
    Stop,
}

pub(super) struct Lanes {
    transfers: Mutex<BTreeMap<ReplicaId, Arc<Semaphore>>>,
    pacer: Option<Mutex<Pacer>>,
    began: Instant,
}

impl Lanes {
    /// For work that somebody waits for.
    pub(super) fn unlimited() -> Self {
        Self::new(None)
    }

    /// For background reads, at the rate of the scrub.
    pub(super) fn fixed(group: &Group) -> Self {
        let storage = &group.host.config.storage;
        Self::new(Some(Pacer::new(Some(storage.rate), storage.region_rate)))
    }

    /// For the queue, whose runner calls [`Lanes::observe`].
    pub(super) fn adaptive(group: &Group) -> Self {
        let storage = &group.host.config.storage;
        Self::new(Some(Pacer::new(storage.is_rate_fixed.then_some(storage.rate), storage.region_rate)))
    }

    /// Waits until `member` may begin a transfer with these costs. `None` if `turn` says to stop.
    pub(super) async fn enter(
        &self,
        member: ReplicaId,
        costs: &[(Lane, u64)],
        turn: &(dyn Fn() -> Turn + Sync),
    ) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(TRANSFERS_AT_ONCE));
        let transfers = self.transfers.lock().entry(member).or_insert_with(new).clone();
        loop {
            progress::advance();
            let permit = transfers.clone().acquire_owned().await.ok()?;
            let now_ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
            let wait = match turn() {
                Turn::Stop => return None,
                Turn::Wait => LOOK_EVERY,
                Turn::Go => match self.pacer.as_ref().map_or(Ok(()), |pacer| pacer.lock().admit(costs, now_ns)) {
                    Ok(()) => return Some(permit),
                    Err(wait_ns) => Duration::from_nanos(wait_ns).min(LOOK_EVERY),
                },
            };
            drop(permit);
            tokio::time::sleep(wait).await;
        }
    }

    /// Asks the members for their rates and the latency of their clients.
    pub(super) async fn observe(&self, group: &Group) {
        let (membership, request) = (group.members.current(), RepairRequest::load());
        let can_ask = |member: &&ReplicaId| {
            **member == group.identity.replica
                || (membership.logic >= LOGIC_WITH_REPAIR_QUEUES && group.links.is_up(**member))
        };
        let ask = async |member: &ReplicaId| {
            let load = tokio::time::timeout(LOAD_TIMEOUT, peers::ask(group, *member, &request)).await;
            Some((*member, load.ok()?.ok()?))
        };
        let mut asked = Vec::new();
        for member in membership.members.iter().filter(can_ask) {
            asked.push(ask(member));
        }
        let mut loads: BTreeMap<ReplicaId, Load> = join_all(asked).await.into_iter().flatten().collect();
        // A running member that has not reported may have clients.
        for member in membership.members.iter().filter(|member| group.links.is_up(**member)) {
            loads.entry(*member).or_insert_with(|| Load { requests: 1, ..idle_load(group) });
        }
        if let Some(pacer) = &self.pacer {
            pacer.lock().observe(loads);
        }
    }

    fn new(pacer: Option<Pacer>) -> Self {
        Self { transfers: Mutex::default(), pacer: pacer.map(Mutex::new), began: Instant::now() }
    }
}

/// Serves [`RepairRequest::Load`].
pub(super) fn own_load(group: &Group) -> Load {
    let (requests, medians) = group.host.metrics.traffic.take_recent();
    let latency_us = medians.map(|median| Some(u32::try_from(median?.as_micros()).unwrap_or(u32::MAX)));
    Load { requests, latency_us, ..idle_load(group) }
}

fn idle_load(group: &Group) -> Load {
    let (storage, disks) = (&group.host.config.storage, group.blobs.vault.healthy_disks().max(1) as u32);
    Load { rate: storage.is_rate_fixed.then_some(storage.rate), disks, ..Load::default() }
}
