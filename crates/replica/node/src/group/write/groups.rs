//! The write path in a cluster of several groups: keys that belong elsewhere, and commands that only the root executes.

use std::time::Duration;

use catalog::groups::TaskStatus;
use types::groups::{GroupOp, GroupRefusal};
use types::{GroupId, Op, OrderKey, Outcome, Refusal};

use super::Writes;
use super::accept::{Deadline, Wait, WriteRequest};
use super::ack::Written;
use crate::error::WriteError;
use crate::group::cluster::{error_of, unconfirmed};
use crate::net::groups::{Call, Executed, Submit};

/// What the root may need for the other groups, beyond the write timeout.
const ROOT_MARGIN: Duration = Duration::from_secs(15);
const WAITS: [Wait; 3] = [Wait::Commit, Wait::Included, Wait::Witnessed];

impl Writes {
    /// Whether this group holds the keys that a client writes. The catalog checks that too, but by then the keys and the
    /// body are in this group's journals.
    pub(super) fn holds_keys(&self, op: &Op) -> Result<(), WriteError> {
        let holds = |(bucket, key): (&str, &str)| {
            self.cluster.admits(bucket, Some(key))?;
            self.cluster.ensure_unmoved(bucket)
        };
        match op {
            Op::DeleteObjects(delete) => delete.items.iter().try_for_each(|item| holds((&delete.bucket, &item.key))),
            Op::Transact(transact) => transact.operations.iter().try_for_each(|operation| holds(operation.key())),
            Op::Erase(erase) if erase.told.is_none() => self.cluster.ensure_unmoved(&erase.bucket),
            // An erasure also runs in former owners, and the jobs of a bucket's history name no client's key.
            Op::Erase(_) => Ok(()),
            Op::History(history) => self.cluster.ensure_unmoved(&history.bucket),
            _ => op.first_key().map_or(Ok(()), holds),
        }
    }

    /// The same after a barrier: this member may not have executed the delivery of a new bucket yet.
    pub(super) async fn holds_keys_now(&self, op: &Op) -> Result<(), WriteError> {
        self.cluster.catch_up().await?;
        self.holds_keys(op)
    }

    /// Writes a command that only the root executes, and returns when it is in effect in all groups that it concerns.
    pub(super) async fn write_at_root(
        &self,
        request: Box<WriteRequest>,
        until: Option<Deadline>,
    ) -> Result<Written, WriteError> {
        if !self.cluster.is_root() {
            return self.submit_to_root(*request, until).await;
        }
        if !matches!(&request.op, Op::Group(op) if matches!(**op, GroupOp::Rejoin { .. })) {
            self.cluster.await_rejoin().await?;
        }
        if catalog::groups::needs_recovered_rows(&request.op, &request.principal) {
            self.cluster.await_recovery().await?;
        }
        if let Op::DeleteBucket(delete) = &request.op {
            self.cluster.ensure_unmoved(&delete.bucket)?;
            // The first attempt gives up the root's spare copy, whose rows may be too many for one command.
            let written = Box::pin(self.write_for_groups(request.clone(), until)).await?;
            let is_busy = written.outcome == Outcome::Refused(GroupRefusal::Busy.into());
            if !is_busy || !self.cluster.await_cleared(&delete.bucket).await? {
                return Ok(written);
            }
        }
        self.write_for_groups(request, until).await
    }

    async fn write_for_groups(
        &self,
        request: Box<WriteRequest>,
        until: Option<Deadline>,
    ) -> Result<Written, WriteError> {
        // Even without groups: one may be added before the command is executed.
        let op = request.op.clone();
        let written = self.write_here(request, until).await?;
        match written.outcome {
            Outcome::Pending(task) => Ok(Written { outcome: self.finish_task(task).await?, ..written }),
            // The caller checks the request again, and repeats it.
            Outcome::Refused(Refusal::AccessChanged) => Ok(written),
            _ => self.cluster.await_groups(&op).await.map(|()| written),
        }
    }

    /// Waits for the groups' verdicts on a task.
    async fn finish_task(&self, task: OrderKey) -> Result<Outcome, WriteError> {
        let silent = match self.cluster.await_task(task).await? {
            TaskStatus::Finished(outcome) => return Ok(outcome),
            TaskStatus::Waiting(groups) => groups,
            TaskStatus::Cancelled => Vec::new(),
        };
        // A deletion that waited for a group would keep the bucket's other shards closed.
        let (principal, op) = (String::new(), GroupOp::Cancel(task).into());
        let cancel = WriteRequest { principal, request: None, op, wait: Wait::Commit, judged: Vec::new() };
        self.write_here(Box::new(cancel), None).await.map_err(|_| WriteError::TimedOut)?;
        let status = self.state.read_shared(|rows| catalog::groups::task(rows, task));
        match (status.map_err(|error| WriteError::Failed(error.0))?, silent.first()) {
            (TaskStatus::Finished(outcome), _) => Ok(outcome),
            (TaskStatus::Waiting(groups), _) => Err(unconfirmed(groups)),
            (TaskStatus::Cancelled, Some(first)) => {
                let reason = format!("{} did not respond in time, so the bucket was not deleted", first.name);
                Err(WriteError::GroupUnreachable { group: first.group, reason })
            }
            (TaskStatus::Cancelled, None) => {
                Err(WriteError::NotReady("a group did not respond in time, so the bucket was not deleted".to_owned()))
            }
        }
    }

    async fn submit_to_root(&self, request: WriteRequest, until: Option<Deadline>) -> Result<Written, WriteError> {
        self.host.running()?;
        // The root gives each command a new deadline, so this node limits the repetitions.
        let until = until.unwrap_or_else(|| self.begin());
        let deadline = Deadline { at: until.at.or_else(|| Some(self.host.cluster_clock.deadline())), ..until };
        if self.has_passed(deadline.at) {
            return Err(super::LATE);
        }
        let WriteRequest { principal, request, op, wait, judged } = request;
        let wait = WAITS.iter().position(|known| *known == wait).unwrap_or(0) as u8;
        let call = Call::Submit(Box::new(Submit { principal, request, op: op.clone(), judged, wait }));
        let called = self.cluster.call(GroupId::ROOT, &call, self.host.config.write_timeout + ROOT_MARGIN).await;
        let Executed { outcome, order, receipt } = called.map_err(|failure| error_of(GroupId::ROOT, failure))?;
        if matches!(op, Op::Group(_) | Op::CreateBucket(_) | Op::DeleteBucket(_) | Op::History(_)) {
            // The map is only a hint, and the next poll brings it too.
            let _ = self.cluster.refresh_map().await;
        }
        self.refuse_if_late(&outcome, deadline)?;
        let refused = matches!(outcome, Outcome::Refused(Refusal::AccessChanged)).then(|| Box::new(op));
        Ok(Written {
            outcome,
            order,
            receipt: receipt.map(Vec::from),
            refused,
            deadline: Some(deadline),
            unsettled: None,
        })
    }

    /// In the root: writes what a node of another group has submitted.
    pub(crate) async fn write_submitted(&self, submit: Submit) -> Result<Executed, WriteError> {
        let Submit { principal, request, op, judged, wait } = submit;
        // Reports and foundings have calls of their own, which check the sender.
        let is_internal = matches!(&op, Op::Group(op) if matches!(**op, GroupOp::Confirm(_) | GroupOp::Found(_) | GroupOp::Cancel(_) | GroupOp::Rejoin { .. } | GroupOp::Adopt(_)));
        if is_internal || !catalog::groups::is_root_only(&op) {
            return Err(WriteError::WrongGroup);
        }
        let wait = WAITS.get(usize::from(wait)).copied().unwrap_or_default();
        let request = Box::new(WriteRequest { principal, request, op, wait, judged });
        let Written { outcome, order, receipt, .. } = self.write_at_root(request, None).await?;
        Ok(Executed { outcome, order, receipt: receipt.map(Into::into) })
    }
}
