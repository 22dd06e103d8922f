//! Catches up before a linearizable read. Under a lease, only locally pending writes can be missing. Without a lease,
//! the loop asks a majority for the commands in flight in the read's slots, and the read waits until they are
//! executed here.

use async_recursion::async_recursion as boxed;
use autopilot::Access;
use dace::{Mutant, Zone};
use driver::leases::Check;
use tokio::sync::oneshot;
use types::{Slot, SlotSet};

use super::Reads;
use crate::error::WriteError;
use crate::group::inbox::{Reading, Submitted};
use crate::host::clock;
use crate::replica::overlay::View;

/// The read barrier of an engine that has a leader.
#[cfg(feature = "raft")]
pub(crate) trait ReadIndex: Send + Sync {
    /// Resolves when the local state has every write that was acknowledged before the call.
    fn wait_for_read_index(
        self: std::sync::Arc<Self>,
        timeout: std::time::Duration,
    ) -> futures::future::BoxFuture<'static, Result<(), WriteError>>;
}

impl Reads {
    pub(crate) async fn catch_up(&self, bucket: &str, key: &str) -> Result<(), WriteError> {
        // What a bucket is, is in every zone.
        let holds = |zone: &[u8]| key.is_empty() || catalog::zone::holds_key(zone, bucket, key);
        let began_ns = (!key.is_empty() && self.observer.is_counting()).then(|| {
            self.observer.count(Access::Read, bucket, key);
            self.leased.note_read(bucket, key);
            clock::now().mono_ns
        });
        self.catch_up_slot(Slot::of(bucket, key), holds, || (!key.is_empty()).then(|| prefix(bucket, key))).await?;
        if let Some(began_ns) = began_ns {
            self.observer.time(Access::Read, bucket, key, clock::now().mono_ns.saturating_sub(began_ns));
        }
        Ok(())
    }

    pub(crate) async fn catch_up_shared(&self) -> Result<(), WriteError> {
        // Any slot will do: what is shared is of all.
        self.catch_up_slot(Slot(0), |_| true, || None).await
    }

    /// The same for all keys, though not for all at one instant.
    pub(crate) async fn catch_up_everywhere(&self) -> Result<(), WriteError> {
        if self.readiness.is_alone() {
            return self.host.running();
        }
        self.ask(SlotSet::All, (None, None), false).await.map(drop)
    }

    async fn catch_up_slot(
        &self,
        slot: Slot,
        holds: impl Fn(&[u8]) -> bool,
        keys: impl FnOnce() -> Option<Zone>,
    ) -> Result<(), WriteError> {
        self.host.running()?;
        if self.readiness.is_alone() {
            return Ok(());
        }
        #[cfg(feature = "raft")]
        if let Some(leader) = self.leader.get() {
            return self.ask_leader(leader).await;
        }
        self.host.stall.check()?;
        let lease = match self.check_lease(slot, holds) {
            Check::Ready => {
                self.host.metrics.read(true);
                return Ok(());
            }
            Check::Pending(zone) => (Some(zone), keys()),
            Check::Unleased => (None, None),
        };
        self.ask(SlotSet::of(vec![slot]), lease, false).await.map(drop)
    }

    /// Whether a lease of a zone that `holds` what is read allows a local read of this slot.
    pub(super) fn check_lease(&self, slot: Slot, holds: impl Fn(&[u8]) -> bool) -> Check {
        match self.leased.check(slot, holds, clock::now) {
            Check::Pending(_) if crate::faults::is_without(Mutant::LeasedReadNoWait) => Check::Ready,
            check => check,
        }
    }

    /// A view that is linearizable for the keys of a bucket with a prefix, or for all keys.
    pub(crate) async fn caught_up_view(&self, range: Option<(&str, &str)>) -> Result<View, WriteError> {
        if self.readiness.is_alone() {
            self.host.running()?;
            return Ok(self.state.view());
        }
        #[cfg(feature = "raft")]
        if let Some(leader) = self.leader.get() {
            // One order of all commands: every instant will do.
            self.ask_leader(leader).await?;
            return Ok(self.state.view());
        }
        let holds = |zone: &[u8]| range.is_none_or(|(bucket, keys)| catalog::zone::holds_prefix(zone, bucket, keys));
        if let Some((bucket, keys)) = range {
            self.observer.count_listing(bucket, keys);
            self.leased.note_listing(bucket, keys);
        }
        let began_ns = clock::now().mono_ns;
        let lease = (self.leased.held(holds, began_ns), range.map(|(bucket, keys)| prefix(bucket, keys)));
        let view = self.ask(SlotSet::All, lease, true).await?;
        let latency_ns = clock::now().mono_ns.saturating_sub(began_ns);
        range.into_iter().for_each(|(bucket, keys)| self.observer.time_listing(bucket, keys, latency_ns));
        view.ok_or_else(|| WriteError::Failed("a read got no view".to_owned()))
    }

    /// With one leader it says what must be executed here, whatever is read.
    #[cfg(feature = "raft")]
    #[boxed]
    async fn ask_leader(&self, leader: &std::sync::Arc<dyn ReadIndex>) -> Result<(), WriteError> {
        self.readiness.check_soon().await?;
        leader.clone().wait_for_read_index(self.host.config.write_timeout).await?;
        self.host.metrics.read(false);
        Ok(())
    }

    #[boxed]
    async fn ask(
        &self,
        slots: SlotSet,
        (zone, keys): (Option<Zone>, Option<Zone>),
        whole: bool,
    ) -> Result<Option<View>, WriteError> {
        self.host.stall.check()?;
        // Who holds a lease needs nobody.
        if zone.is_some() { self.host.running() } else { self.readiness.check_soon().await }?;
        let (answer, answered) = oneshot::channel();
        let reading = Reading { slots, zone, keys, whole, since_ns: clock::now().mono_ns, answer };
        self.inbox.request(&self.host, Submitted::Read(reading))?;
        match self.host.stall.wait(self.host.config.write_timeout, answered).await {
            Some(Ok(answer)) => answer,
            // The loop dropped the sender: it ended before it could answer.
            Some(Err(_)) => Err(self.host.stop_error()),
            None => {
                self.host.stall.check()?;
                Err(WriteError::NotReady("a majority of the members did not respond in time".to_owned()))
            }
        }
    }
}

fn prefix(bucket: &str, key: &str) -> Zone {
    Zone(format!("{bucket}/{key}").into())
}
