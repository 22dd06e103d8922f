//! Checks of the driver's own promises: whom it confirms and refuses, when it is ready, and what it asks peers to send.

use std::collections::{BTreeMap, BTreeSet};

use dace::{Membership, Mutant, StreamError};
use driver::{Availability, Frame, Observation, Readiness};
use types::{Epoch, ReplicaId};

use super::check::{Checked, ensure, violation};
use super::queue::{Instant, MS};
use super::world::World;

/// What the checks remember of a process.
pub(crate) struct Observed {
    /// When it started, or was last too far behind to be ready.
    began: Instant,
    /// As last published.
    pub(crate) readiness: Readiness,
    has_been_ready: bool,
    epoch: Epoch,
    /// It was ready, and lost its quorum to silence alone. No link and no member has changed since.
    is_only_silent: bool,
    /// The highest durable position counted of each peer's journals.
    pub(crate) counted: BTreeMap<(Epoch, usize), u64>,
    /// While it waits for a snapshot: the journals that it has found to be trimmed, on the current links.
    pub(crate) trimmed: Option<BTreeSet<(Epoch, usize)>>,
}

impl Observed {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            readiness: Readiness::Opening,
            has_been_ready: false,
            epoch: Epoch(0),
            is_only_silent: false,
            counted: BTreeMap::new(),
            trimmed: None,
        }
    }

    pub(crate) fn link_changed(&mut self, peer: usize) {
        self.is_only_silent = false;
        self.trimmed.iter_mut().for_each(|trimmed| trimmed.retain(|(_, of)| *of != peer));
    }
}

impl World {
    /// A replica must neither confirm nor read a journal that is shorter than what it has counted of it.
    pub(crate) fn check_response(&mut self, at: usize, to: usize, frame: &Frame) -> Checked {
        let (Some(life), writer) = (&self.machines[at].life, &self.machines[to]) else { return Ok(()) };
        let epochs = match frame {
            Frame::Want { session, .. } => life.driver.incoming_epoch(self.replica(to), *session).into_iter().collect(),
            Frame::Vouch { life, vouch } => {
                let number = writer.claimants[life];
                self.coverage.vouches += 1;
                self.coverage.vouches_late += u64::from(!writer.waits_in(number));
                // Claims from before the rollback were true, and confirming them helps only a process that has ended.
                if number >= writer.rolled_back_in { vouch.epochs.clone() } else { Vec::new() }
            }
            _ => Vec::new(),
        };
        epochs.into_iter().try_for_each(|epoch| {
            let (counted, left) = (life.counted(epoch, to), writer.left(epoch));
            ensure(counted <= left, "refusal", || {
                let (at, to) = (at + 1, to + 1);
                format!("r{at} accepts r{to}, whose journal was rolled back to #{left}, though it counted #{counted} durable")
            })
        })
    }

    /// The published epoch only moves forward.
    pub(crate) fn check_membership(&mut self, at: usize, membership: &Membership) -> Checked {
        let Some(life) = self.life(at) else { return Ok(()) };
        life.observed.is_only_silent = false;
        let before = core::mem::replace(&mut life.observed.epoch, membership.epoch);
        ensure(before < membership.epoch, "epochs", || {
            format!("r{at} goes back from epoch {before} to {}", membership.epoch, at = at + 1)
        })
    }

    /// A replica becomes ready only with every write that was acknowledged before its start or while it was behind, and stays
    /// ready across a brief silence of its peers.
    pub(crate) fn check_availability(&mut self, at: usize, availability: Availability) -> Checked {
        let (now, clock, own) = (self.queue.now(), self.clock(at), self.replica(at));
        self.trace.say(now, || format!("r{at} is {:?}", availability.readiness, at = at + 1));
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut().filter(|_| !machine.is_rolled_back) else { return Ok(()) };
        let members = life.driver.consensus().newest().into_iter().flat_map(|newest| &newest.members);
        let is_linked = |id: &&ReplicaId| **id == own || life.transport.connections[id.0 as usize - 1].is_some();
        let linked = members.filter(is_linked).count();
        let observed = &mut life.observed;
        let is_recent = availability.quorum_lost_ns.is_some_and(|lost| clock.mono_ns < lost + self.timers.grace_ns);
        if [observed.readiness, availability.readiness]
            .iter()
            .any(|of| matches!(of, Readiness::NeedsState | Readiness::Lagging))
        {
            (observed.began, observed.has_been_ready) = (now, false);
        }
        match (core::mem::replace(&mut observed.readiness, availability.readiness), availability.readiness) {
            (Readiness::Ready, Readiness::NoQuorum { needed, .. }) => {
                let is_behind = life.driver.needs_snapshot() || life.driver.lag().is_lagging;
                observed.is_only_silent = linked >= needed && !life.driver.consensus().is_changing() && !is_behind;
            }
            (_, Readiness::NoQuorum { .. }) => {}
            (Readiness::NoQuorum { .. }, after) if core::mem::take(&mut observed.is_only_silent) && is_recent => {
                self.coverage.brief_silences += 1;
                ensure(after != Readiness::CatchingUp, "readiness", || {
                    format!("r{at} catches up anew after a brief silence of its peers", at = at + 1)
                })?;
            }
            _ => {}
        }
        if availability.readiness.is_ready() && !core::mem::replace(&mut observed.has_been_ready, true) {
            self.judge.caught_up(at, observed.began)?;
        }
        Ok(())
    }

    pub(crate) fn observe(&mut self, at: usize, observation: &Observation) -> Checked {
        if *observation != Observation::HealthUpdated {
            self.trace.say(self.queue.now(), || format!("r{at}: {observation:?}", at = at + 1));
        }
        match *observation {
            Observation::Started { is_unanimous } => return self.started(at, is_unanimous),
            Observation::Suspected { .. } => self.coverage.suspicions += 1,
            Observation::ConditionChanged { .. } => self.coverage.conditions_changed += 1,
            Observation::VotesHedged { count } => self.coverage.votes_hedged += count,
            Observation::PeerRefused { peer, reason } => return self.check_refusal(at, self.index(peer), None, reason),
            Observation::ClaimsRefused { peer, life, reason } => {
                return self.check_refusal(at, self.index(peer), Some(life), reason);
            }
            Observation::StreamFailed { peer, epoch, error } => {
                return self.stream_failed(at, (epoch, self.index(peer)), error);
            }
            Observation::SnapshotNeeded { .. } => {
                if let Some(life) = self.life(at) {
                    (life.observed.trimmed, life.observed.is_only_silent) = (Some(BTreeSet::new()), false);
                }
            }
            Observation::LagChanged(_) => {
                self.life(at).into_iter().for_each(|life| life.observed.is_only_silent = false);
            }
            Observation::Disagreement { peer, .. } => {
                return violation("epochs", format!("r{at} and r{peer} know different epochs", at = at + 1));
            }
            Observation::LeaseRefused { .. } => return violation("leases", format!("r{}: {observation:?}", at + 1)),
            Observation::ReadContended { was_leased } => return self.read_contended(at, was_leased),
            Observation::ReadRetried => self.coverage.reads_again += 1,
            Observation::ClockJumped { .. } => self.coverage.clock_jumps += 1,
            Observation::Trusted { .. }
            | Observation::JournalUnreadable { .. }
            | Observation::RecoveryOverruled
            | Observation::HealthUpdated
            | Observation::ClockStepped { .. }
            | Observation::ClockStepRefused { .. }
            | Observation::ClockFault(_) => {}
        }
        Ok(())
    }

    fn started(&mut self, at: usize, is_unanimous: bool) -> Checked {
        if self.machines[at].is_rolled_back && self.options.mutant != Some(Mutant::StartsUnvouched) {
            // The peers that remember its journal did not respond in time. Together with the rollback, that is more
            // failures than the group tolerates, so the start is undone before it has any effect.
            self.crash(at, 0)?;
            self.restart_at(at, self.queue.now() + self.timers.connect_ns + MS);
            return Ok(());
        }
        self.coverage.barely_vouched += u64::from(!is_unanimous);
        self.want_again(at);
        Ok(())
    }

    /// Only a rolled-back disk is refused. `life` is that of the claims, or `None` for an offer.
    fn check_refusal(&mut self, at: usize, peer: usize, life: Option<u64>, reason: dace::Refused) -> Checked {
        let refused = &self.machines[peer];
        // Claims may arrive after the journal that their process then wrote has been read. The refusal is ignored.
        let is_late = life.is_some_and(|life| !refused.waits_in(refused.claimants[&life]));
        let is_overtaken = is_late && reason.known > reason.incarnation;
        self.coverage.refusals += u64::from(refused.is_rolled_back);
        self.coverage.claims_overtaken += u64::from(!refused.is_rolled_back);
        // A replica that has lost its own disk may well doubt the others.
        ensure(
            refused.is_rolled_back || is_overtaken || (life.is_none() && self.machines[at].is_rolled_back),
            "refusal",
            || {
                format!(
                    "r{at} refuses r{peer}, whose disk was never rolled back: {reason}",
                    at = at + 1,
                    peer = peer + 1
                )
            },
        )
    }

    fn stream_failed(&mut self, at: usize, (epoch, peer): (Epoch, usize), error: StreamError) -> Checked {
        // A rolled-back reader has forgotten things that its peers refer to.
        let is_doubt = matches!(error, StreamError::Nonsense { .. } | StreamError::Refused(_));
        let is_rolled_back = self.machines[peer].is_rolled_back || (is_doubt && self.machines[at].is_rolled_back);
        let Some(life) = self.life(at) else { return Ok(()) };
        let (at, from) = (at + 1, peer + 1);
        match error {
            StreamError::Behind(_) => {
                let is_new = life.observed.trimmed.as_mut().is_none_or(|trimmed| trimmed.insert((epoch, peer)));
                self.coverage.behind += 1;
                ensure(is_new, "traffic", || {
                    format!("r{at} asks r{from} for a trimmed journal again, while it waits for a snapshot")
                })
            }
            StreamError::Closed(_) => Ok(()),
            _ => ensure(is_rolled_back, "stream", || format!("r{at} reads r{from}: {error}")),
        }
    }
}
