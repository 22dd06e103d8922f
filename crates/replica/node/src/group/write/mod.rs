//! The write path, one file per step:
//!
//! ```text
//! groups    with several groups: refuse keys that belong elsewhere; send settings and identities to the root
//! accept    check readiness, free space and limits; encode the command, unless it may join a batch
//! propose   pass the command to the loop (forward: to the key range's preferred coordinator)
//! commit    wait until it is decided, durable at its quorum and executed
//! ack       build the response and its receipt
//! settle    if the keys are still inherited from a base: settle them, and begin again
//! ```
//!
//! Large bodies are stored before the first step (`blobs`), or a body of one chunk beside the steps (`in_flight`).
//! The loop executes the command (`replica/apply.rs`), and
//! the sealer adds it to the ledger after the response (`replica/seal.rs`).

pub(crate) mod accept;
pub(crate) mod ack;
mod commit;
mod forward;
mod groups;
mod in_flight;
mod propose;
pub(crate) mod settle;

use std::sync::Arc;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use autopilot::{Access, Observer};
use types::limits::OVERTAKE_NS_MAX;
use types::{Op, Outcome, Refusal, Timestamp};

use crate::blobs::Blobs;
use crate::blobs::renew::Named;
use crate::error::WriteError;
use crate::group::autopilot::{count_write, is_timed};
use crate::group::cluster::Cluster;
use crate::group::identity::Identity;
use crate::group::inbox::Inbox;
use crate::group::ledger::Ledger;
use crate::group::ledger::receipts::inclusion_receipt;
use crate::group::members::Members;
use crate::group::readiness::PublishedReadiness;
use crate::group::state::StateStore;
use crate::host::{Host, clock};
use crate::net::Links;
use crate::replica::overlay::Overlay;
use accept::{Accepted, Deadline, Wait, WriteRequest};
use ack::Written;
use driver::leases::Leases;

const LATE: WriteError = WriteError::SlowDown("the write did not reach a quorum in time");
const OVERTAKEN: WriteError = WriteError::SlowDown("the write was delayed, and a newer write has changed its key");

/// The write path of one group. It has no state of its own: each step works on the parts below.
pub(crate) struct Writes {
    pub(super) host: Arc<Host>,
    pub(super) identity: Arc<Identity>,
    pub(super) members: Arc<Members>,
    pub(super) readiness: Arc<PublishedReadiness>,
    pub(super) state: Arc<StateStore>,
    pub(super) overlay: Arc<Overlay>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) blobs: Arc<Blobs>,
    pub(super) links: Arc<Links>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) leased: Arc<Leases>,
    pub(super) observer: Arc<Observer>,
    pub(super) cluster: Arc<Cluster>,
}

impl Writes {
    /// One write, from request to receipt. `apply` runs in the core's loop between `propose` and `commit`,
    /// `seal` behind the answer.
    pub(crate) fn write(&self, request: WriteRequest) -> impl Future<Output = Result<Written, WriteError>> {
        self.write_until(request, None)
    }

    /// `until` is the deadline of an earlier attempt of the same request.
    pub(crate) fn write_until(
        &self,
        request: WriteRequest,
        until: Option<Deadline>,
    ) -> impl Future<Output = Result<Written, WriteError>> {
        self.write_boxed(Box::new(request), until)
    }

    /// A request is large, and each future in the call chain would hold a copy of it.
    #[boxed]
    async fn write_boxed(&self, request: Box<WriteRequest>, until: Option<Deadline>) -> Result<Written, WriteError> {
        // Clients may reach a rescued copy at the address of an old member, and the real group would never see their writes.
        if self.cluster.standing.is_cut_off() && !request.principal.is_empty() && !matches!(request.op, Op::Group(_)) {
            let reason = "it is a read-only copy, rescued from a group that still has a quorum; if that group is gone for good, \
                          run `entangle cluster release`";
            return Err(WriteError::NotReady(reason.to_owned()));
        }
        if catalog::groups::is_root_only(&request.op) {
            return Box::pin(self.write_at_root(request, until)).await;
        }
        let until = until.or_else(|| Some(self.begin_after_bodies(&request.op)));
        if self.cluster.has_groups() && self.holds_keys(&request.op).is_err() {
            Box::pin(self.holds_keys_now(&request.op)).await?;
        }
        self.write_here(request, until).await
    }

    /// Writes to this group.
    async fn write_here(&self, request: Box<WriteRequest>, until: Option<Deadline>) -> Result<Written, WriteError> {
        let (wait, began) = (request.wait, Instant::now());
        let until = until.unwrap_or_else(|| self.begin());
        // The other members hear of the wait no later than of the write.
        let _hurry = (wait != Wait::Commit).then(|| self.ledger.demand.hurry());
        self.readiness.check_soon().await?;
        let accepted = self.accept(*request, until)?;
        let mut deadline = accepted.write.command().deadline;
        count_write(&self.observer, &accepted.write.command().op);
        let bodies = Named::of(&self.blobs, &accepted.write.command().op);
        let early = match bodies.in_flight() {
            Some(body) => Box::pin(self.write_in_flight((accepted.write.command(), body), wait, began)).await?,
            None => None,
        };
        let mut written = if let Some(written) = early {
            bodies.note_stored();
            written
        } else {
            let storing = Instant::now();
            bodies.renew().await?;
            let accepted = if bodies.is_empty() { accepted } else { self.postpone(accepted, storing.elapsed())? };
            deadline = accepted.write.command().deadline;
            self.write_accepted(accepted, wait, began).await?
        };
        let deadline = Deadline { at: deadline, ..until };
        if let Some(command) = written.unsettled.take() {
            written = Box::pin(self.settle_and_retry(command, wait, deadline)).await?;
        }
        self.refuse_if_late(&written.outcome, deadline)?;
        bodies.renew().await.map_err(|error| {
            tracing::warn!(%error, "a large object was written, but not all new members have it");
            WriteError::TimedOut
        })?;
        written.deadline = Some(deadline);
        Ok(written)
    }

    /// Only the client may repeat a late write, because only its retry shows that it has not written newer data since.
    fn refuse_if_late(&self, outcome: &Outcome, deadline: Deadline) -> Result<(), WriteError> {
        let is_late = match outcome {
            Outcome::Refused(Refusal::Overtaken) => {
                self.host.metrics.overtaken();
                return Err(OVERTAKEN);
            }
            Outcome::Refused(Refusal::Late) => true,
            // The caller would repeat it, although the refusal may have taken long to reach this member.
            Outcome::Refused(Refusal::AccessChanged) => self.has_passed(deadline.at),
            // The request would be sent on to the key's new group, which would give it a new time of acceptance.
            Outcome::Refused(Refusal::WrongGroup) => {
                deadline.at.is_some() && self.has_passed(Some(deadline.accepted.plus_ns(OVERTAKE_NS_MAX)))
            }
            _ => false,
        };
        if is_late { Err(LATE) } else { Ok(()) }
    }

    fn has_passed(&self, deadline: Option<Timestamp>) -> bool {
        deadline.is_some_and(|deadline| deadline < self.host.cluster_clock.now())
    }

    /// Writes an operation on behalf of the node or an administrator, and returns its outcome once it is durable.
    pub(crate) async fn execute(&self, principal: &str, op: Op) -> Result<Outcome, WriteError> {
        let request =
            WriteRequest { principal: principal.to_owned(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
        Ok(self.write(request).await?.outcome)
    }

    async fn write_accepted(&self, accepted: Accepted, wait: Wait, began: Instant) -> Result<Written, WriteError> {
        let proposed_ns = {
            let command = accepted.write.command();
            (is_timed(&command.op) && command.in_flight.is_none()).then(|| clock::now().mono_ns)
        };
        let time = |bucket: &str, key: &str| {
            if let Some(proposed_ns) = proposed_ns {
                self.observer.time(Access::Write, bucket, key, clock::now().mono_ns.saturating_sub(proposed_ns));
            }
        };
        if accepted.write.command().in_flight.is_none()
            && let Some(home) = self.home(accepted.write.command())
            && let Some(written) = Box::pin(self.forward(home, accepted.write.command())).await?
        {
            accepted.write.command().op.first_key().into_iter().for_each(|(bucket, key)| time(bucket, key));
            let wait = if written.unsettled.is_some() { Wait::Commit } else { wait };
            self.wait_for(wait, written.order).await?;
            // Who has waited for the log gets its word, and not that of the home.
            let has_waited = wait != Wait::Commit && self.host.config.receipts;
            let inclusion = if has_waited { inclusion_receipt(&self.ledger, written.order).await } else { None };
            return Ok(Written { receipt: inclusion.or(written.receipt), ..written });
        }
        let answered = self.propose(accepted)?;
        let answer = self.commit(answered).await?;
        answer.fact().into_iter().for_each(|fact| time(&fact.bucket, &fact.key));
        let course = answer.course;
        if let Some(course) = course.filter(|course| course.is_slow || course.stable.is_some())
            && let Some(fact) = answer.fact().filter(|fact| !fact.bucket.is_empty())
            // In a batch, the conflict may have been about any of its keys.
            && (answer.executed().commands() == 1 || course.contended.has(&fact.bucket, &fact.key))
        {
            self.observer.count(Access::Conflict, &fact.bucket, &fact.key);
        }
        let written = self.ack(answer, wait).await?;
        if let Some(course) = course {
            self.host.metrics.written(began, &course);
        }
        Ok(written)
    }
}
