//! Stores a body again if the members change, or one of its vaults is drained, between its upload and its command.
//!
//! Members that leave take their copies with them. So if a newer epoch has begun, the body is replicated to its
//! members before the command is proposed, and again before the write is acknowledged. A membership change waits for
//! such writes (`group/reconfig/secure.rs`), and so does the removal of a vault.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use futures::FutureExt as _;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use types::command::BodyInFlight;
use types::limits::BODY_WAIT_NS;
use types::object::{Body, Placement, PlacementId};
use types::storage::ConfigureStorage;
use types::transaction::Operation;
use types::{Epoch, Op};

use super::fetch::Whereabouts;
use super::handle::Blobs;
use super::placed::{At, InFlight};
use super::topology::Stripe;
use crate::error::WriteError;

/// Chunks of one body that are copied to new members at once.
const COPIES_AT_ONCE: usize = 4;

/// Between two looks at the writes in flight.
const LOOK: Duration = Duration::from_millis(10);

/// Writes whose bodies were placed in an earlier epoch did not finish in time.
#[derive(Debug, thiserror::Error)]
#[error("large objects that former members stored are still being written")]
pub(crate) struct WritesInFlight;

impl Blobs {
    /// Forgets a body that no command will name. What it left in external vaults becomes garbage.
    pub(super) fn abandon(&self, id: PlacementId) {
        let at = self.placed.0.lock().remove(&id);
        if at.is_some_and(|at| at.stripe.is_some()) {
            self.health.garbage.lock().note(id, None);
        }
    }

    /// Tells repair if a body that is stored under one rule is about to be named in a bucket with another.
    fn compare_rules(&self, stored: Option<&Stripe>, bucket: &str) {
        let rule = |stripe: Option<&Stripe>| stripe.map(|stripe| stripe.rule.clone());
        if !self.stripe(bucket).is_ok_and(|wanted| rule(wanted.as_deref()) == rule(stored)) {
            self.health.survey.lock().distrust(self.host.config.write_timeout * 2);
        }
    }

    /// Has repair measure the prefix of a body that is not, or may not be, where the present rules want it.
    fn doubt_if_inexact(&self, id: PlacementId) -> bool {
        let Some((is_inexact, since)) = self.placed.0.lock().get(&id).map(|at| (at.is_inexact, at.since)) else {
            return false;
        };
        let has_new_rules =
            || !self.vaults().is_ok_and(|vaults| self.health.age_of(vaults.row.generation) >= since.elapsed());
        let is_doubtful = is_inexact || has_new_rules() || self.health.records.lock().has_fault_since(id.0[0], since);
        if is_doubtful {
            self.health.doubts.raise(id.0[0], self.host.config.write_timeout);
        }
        is_doubtful
    }

    /// Reads a chunk of a body that this node has just stored.
    pub(super) async fn read_back(
        &self,
        body: &Placement,
        index: u32,
        stripe: Option<&Stripe>,
    ) -> Result<bytes::Bytes, WriteError> {
        let chunk =
            body.chunks.get(index as usize).ok_or_else(|| WriteError::Body("it has no such chunk".to_owned()))?;
        let chunk = WireChunk::new(body.id, body.placed_at, index, *chunk);
        self.read_whole(chunk, &Whereabouts::of(stripe, body.id)).await.map_err(WriteError::from)
    }

    /// Waits for the writes that name bodies which members of an epoch before the present one have placed.
    pub(crate) async fn settle(&self) -> Result<(), WritesInFlight> {
        let began = Instant::now();
        loop {
            let present = self.membership().epoch;
            let generation = self.vaults().map_or(0, |vaults| vaults.row.generation);
            if !self
                .placed
                .0
                .lock()
                .values()
                .any(|at| at.is_named && (at.epoch < present || at.generation < generation))
            {
                return Ok(());
            }
            if began.elapsed() > self.host.config.write_timeout {
                return Err(WritesInFlight);
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// The bodies that a write names, until it is answered.
pub(crate) struct Named<'a> {
    blobs: &'a Arc<Blobs>,
    /// With their buckets.
    bodies: Vec<(String, Placement)>,
}

impl<'a> Named<'a> {
    pub(crate) fn of(blobs: &'a Arc<Blobs>, op: &Op) -> Self {
        let placed = |bucket: &str, body: &Body| match body {
            Body::Placed(placement) => Some((bucket.to_owned(), placement.clone())),
            Body::Inline(_) => None,
        };
        let copied = |copy: &types::command::CopyObject| placed(&copy.bucket, &copy.anew.as_ref()?.body);
        let of_operation = |operation: &Operation| match operation {
            Operation::Put(put) => placed(&put.bucket, &put.body),
            Operation::Copy(copy) => copied(copy),
            Operation::Delete { .. } => None,
        };
        let bodies: Vec<(String, Placement)> = match op {
            Op::PutObject(put) => placed(&put.bucket, &put.body).into_iter().collect(),
            Op::ConfigureStorage(
                ConfigureStorage::Archive { segment, .. }
                | ConfigureStorage::AcceptLoss { segment, .. }
                | ConfigureStorage::InheritSegment { segment, .. },
            ) if segment.has_body() => {
                vec![(String::new(), segment.placement.clone())]
            }
            Op::UploadPart(part) => placed(&part.bucket, &part.body).into_iter().collect(),
            Op::CopyObject(copy) => copied(copy).into_iter().collect(),
            Op::Transact(transact) => transact.operations.iter().filter_map(of_operation).collect(),
            _ => Vec::new(),
        };
        let compare = |copy: &types::command::CopyObject| {
            if copy.anew.is_none() && copy.source.bucket != copy.bucket {
                blobs.compare_rules(blobs.stripe(&copy.source.bucket).ok().flatten().as_deref(), &copy.bucket);
            }
        };
        match op {
            Op::CopyObject(copy) => compare(copy),
            Op::Transact(transact) => transact.operations.iter().for_each(|operation| {
                if let Operation::Copy(copy) = operation {
                    compare(copy);
                }
            }),
            _ => {}
        }
        Self::new(blobs, bodies)
    }

    /// `bodies` have their buckets beside them.
    pub(crate) fn new(blobs: &'a Arc<Blobs>, bodies: Vec<(String, Placement)>) -> Self {
        if !bodies.is_empty() {
            let mut known = blobs.placed.0.lock();
            for (_, body) in &bodies {
                // What is not known was named before: by whom it was placed is not known any more.
                known.entry(body.id).or_insert_with(|| At::new(Epoch(0), None)).is_named = true;
            }
        }
        Self { blobs, bodies }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bodies.is_empty()
    }

    /// The only body, if it is still on its way to the present members.
    pub(crate) fn in_flight(&self) -> Option<BodyInFlight> {
        let [(_, body)] = &self.bodies[..] else { return None };
        let at = self.blobs.placed.0.lock().get(&body.id).cloned()?;
        let InFlight { holders, stored } = at.in_flight.filter(|_| at.epoch == self.blobs.membership().epoch)?;
        let deadline = self.blobs.host.cluster_clock.now().plus_ns(BODY_WAIT_NS);
        stored.now_or_never().is_none().then_some(BodyInFlight { body: body.id, deadline, holders })
    }

    /// The command of the body in flight was decided in time, so the body has its copies, even if a holder's response is lost.
    pub(crate) fn note_stored(&self) {
        for (_, body) in &self.bodies {
            self.blobs.placed.0.lock().entry(body.id).and_modify(|at| at.in_flight = None);
        }
    }

    /// Waits for the copies of bodies in flight. Stores again each body that is only with former members, or in a vault that is no
    /// longer active.
    pub(crate) async fn renew(&self) -> Result<(), WriteError> {
        for (bucket, body) in &self.bodies {
            Box::pin(self.renew_body(bucket, body)).await?;
        }
        Ok(())
    }

    async fn renew_body(&self, bucket: &str, body: &Placement) -> Result<(), WriteError> {
        let (blobs, failed) = (self.blobs, |error: types::state::ReadError| WriteError::Body(error.to_string()));
        let in_flight = blobs.placed.0.lock().get(&body.id).and_then(|at| at.in_flight.clone());
        if let Some(in_flight) = in_flight {
            in_flight.stored.await?;
        }
        loop {
            let (epoch, vaults) = (blobs.membership().epoch, blobs.vaults().map_err(failed)?);
            let (old, is_current) = match blobs.placed.0.lock().get_mut(&body.id) {
                None => return Ok(()),
                Some(at) if at.is_current(epoch, &vaults) => {
                    (at.epoch, at.generation) = (epoch, vaults.row.generation);
                    (at.stripe.clone(), true)
                }
                Some(at) => (at.stripe.clone(), false),
            };
            if !vaults.handles.is_empty() {
                blobs.compare_rules(old.as_deref(), bucket);
            }
            if is_current {
                if blobs.doubt_if_inexact(body.id) {
                    blobs.health.doubts.save(&blobs.host.config.data).await;
                }
                return Ok(());
            }
            let new = blobs.stripe(bucket).map_err(failed)?;
            let (from, to) = (old.as_deref(), new.as_deref());
            let again = |index: u32| async move {
                let bytes = blobs.read_back(body, index, from).await?;
                blobs.store((to, bucket), (body.id, body.placed_at, index), bytes).await.map(drop)
            };
            let again = stream::iter((0..).take(body.chunks.len())).map(again);
            again.buffer_unordered(COPIES_AT_ONCE).try_collect::<()>().await?;
            if let Some(at) = blobs.placed.0.lock().get_mut(&body.id) {
                // The first pieces may still be there.
                (at.epoch, at.stripe, at.is_inexact) = (epoch, new, true);
            }
        }
    }
}

impl Drop for Named<'_> {
    fn drop(&mut self) {
        for (_, body) in &self.bodies {
            self.blobs.doubt_if_inexact(body.id);
            let at = self.blobs.placed.0.lock().remove(&body.id);
            // Counted only now, so that a repair pass that has read the count also finds the body in the catalog.
            if at.as_ref().is_some_and(|at| at.is_degraded) {
                *self.blobs.health.observed.degraded_writes.lock() += 1;
            }
            // The write may have been refused. If it is only late, the sweep finds the body referenced.
            let is_referenced = || self.blobs.with_rows(|rows| catalog::query::body_referenced(rows, body.id));
            if at.is_some_and(|at| at.stripe.is_some()) && !is_referenced().unwrap_or(false) {
                self.blobs.health.garbage.lock().note(body.id, None);
            }
        }
    }
}
