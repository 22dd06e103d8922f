//! Judges the members for a read or a write: which are slow or down, and which should get a chunk.

use std::time::Duration;

use bodies::hedge::{Availability, Plan as _};
use futures::future::BoxFuture;
use types::ReplicaId;
use types::object::PlacementId;

use super::handle::Blobs;
use super::holders::{Candidate, MemberPlan};
use crate::error::WriteError;
use placement::layout::Layout;

impl Blobs {
    /// Whether the measure says that a member is slow or stalled.
    pub(crate) fn is_slow(&self, member: ReplicaId) -> bool {
        let measure = self.links.measure_of(member);
        measure.is_stalled() || (measure.is_slow() && Duration::from_nanos(measure.delay_ns) >= self.slow_margin())
    }

    pub(super) fn slow_margin(&self) -> Duration {
        self.host.config.storage.slow_margin
    }

    /// This node is always up: if its link or its cores are slow, other holders only take longer.
    pub(super) fn availability(&self, member: ReplicaId) -> Availability {
        if member == self.replica {
            Availability::Up
        } else if !self.links.is_up(member) || self.links.measure_of(member).is_stalled() {
            Availability::Down
        } else if self.is_slow(member) {
            Availability::Slow
        } else {
            Availability::Up
        }
    }

    /// Where a write would give up a copy or a region for a member that is down, a brief suspicion only makes that member slow.
    pub(super) fn availability_for(&self, plan: &MemberPlan<'_>, member: ReplicaId) -> Availability {
        let may_return = || self.links.may_be_up(member) && !self.links.measure_of(member).is_stalled();
        match self.availability(member) {
            Availability::Down if plan.skips_down_holders() && may_return() => Availability::Slow,
            availability => availability,
        }
    }

    /// Sorts the members that a read should ask first to the front.
    pub(super) fn source_rank(&self, member: ReplicaId) -> (Availability, Duration) {
        let by_history = if self.hedging.of(member).is_lagging() { Availability::Slow } else { Availability::Up };
        (self.availability(member).max(by_history), self.rank(member).unwrap_or_default())
    }

    /// The plan for a chunk of `len` bytes on the present members.
    pub(super) fn member_plan<'a>(
        &self,
        (bucket, body): (&str, PlacementId),
        len: usize,
        code: Option<&'a Layout>,
    ) -> Result<MemberPlan<'a>, WriteError> {
        let candidate = |member: &ReplicaId| {
            let (writes, is_local) = (self.hedging.of(*member).writes, *member == self.replica);
            let is_full = is_local && code.is_some() && self.vault.disks_with_space() == 0;
            Candidate {
                member: *member,
                availability: if is_full { Availability::Down } else { self.availability(*member) },
                rank: self.rank(*member),
                response_time: self.response_time(*member),
                write_time: writes.established(len),
                is_avoided: writes.is_lagging(),
            }
        };
        let failed = |error: types::state::ReadError| WriteError::Body(error.to_string());
        let (sites, rule) =
            (self.sites().map_err(failed)?, self.placed.rule_for(body, self.rule(bucket).map_err(failed)?));
        let candidates = sites.holders().iter().map(candidate).collect();
        Ok(MemberPlan::new(candidates, (sites, &rule), (self.replica, body), code, self.slow_margin()))
    }

    /// Lets the transfers that an upload no longer needs run to their end. Repair removes the surplus.
    pub(super) fn finish_later(&self, body: PlacementId, transfers: Option<BoxFuture<'static, ()>>) {
        let Some(transfers) = transfers else { return };
        let Ok(permit) = self.hedging.unfinished.clone().try_acquire_owned() else { return };
        let (host, pin) = (self.host.clone(), self.hedging.writing.pin(body));
        tokio::spawn(async move {
            let _ = host.lifetime.unless_stopped(transfers).await;
            drop((permit, pin));
        });
    }

    pub(super) fn response_time(&self, member: ReplicaId) -> Option<Duration> {
        if member == self.replica { Some(Duration::ZERO) } else { self.links.response_time(member) }
    }

    /// The value that quorums are ordered by too. Unlike the response time, it ignores the usual variation of flushes.
    fn rank(&self, member: ReplicaId) -> Option<Duration> {
        if member == self.replica {
            return Some(Duration::ZERO);
        }
        let measured = self.links.measure_of(member).rank_ns.map(Duration::from_nanos);
        measured.or_else(|| self.links.link_to(member)?.round_trip())
    }
}
