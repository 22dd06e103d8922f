//! Step *accept*: checks that the node can take the write, and turns it into a command within the limits.

use std::sync::atomic::Ordering;
use std::time::Duration;

use placement::space::Class;
use tokio::sync::oneshot;
use types::attributes::{BucketChange, ObjectChange};
use types::command::{AccessVersion, CopyObject, RequestToken};
use types::groups::{GroupOp, MoveStep};
use types::history::Change;
use types::limits::PROMPT_WRITE_NS_MAX;
use types::object::Body;
use types::transaction::Operation;
use types::versions::{LOGIC_WITH_ACCEPTANCE_TIMES, LOGIC_WITH_DEADLINES};
use types::{Command, Op, Timestamp};

use super::Writes;
use crate::config::Engine;
use crate::error::WriteError;
use crate::group::inbox::{Asker, Proposal, Put, Write};
use crate::group::ledger::receipts::Answer;
use crate::host::keys::random;
use crate::replica::backlog::Counted;
use crate::replica::command::encode;

/// For how long a loss of the quorum counts against large bodies. Later uploads of hot keys would be refused without need.
const BODY_OUTAGE_NS_MAX: u64 = 60_000_000_000;

/// When a write is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Wait {
    /// Once it is durable at its quorum and executed.
    #[default]
    Commit,
    /// Once its entry is in the log under a head that a quorum of the members has signed.
    Included,
    /// Once enough of the witnesses outside the cluster have cosigned such a head, besides.
    Witnessed,
}

/// What a client asks to have written.
#[derive(Clone, Debug)]
pub struct WriteRequest {
    /// The access key id that asks; empty for the node itself.
    pub principal: String,
    /// What makes a retry recognisable.
    pub request: Option<RequestToken>,
    /// What to do.
    pub op: Op,
    /// When to answer.
    pub wait: Wait,
    /// By what a gateway judged that the asker may do it; empty for what needs no leave.
    pub judged: Vec<AccessVersion>,
}

/// The times that bind every attempt of one request. A repetition with new times could replace a write that began meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deadline {
    /// See [`Command::accepted`].
    pub(super) accepted: Timestamp,
    /// See [`Command::deadline`]. `None` until an attempt has had one.
    pub(super) at: Option<Timestamp>,
}

impl Deadline {
    /// These times, with the earlier of the two times of acceptance.
    #[must_use]
    pub fn not_after(self, other: Self) -> Self {
        Self { accepted: self.accepted.min(other.accepted), ..self }
    }
}

/// A command that may be proposed, and the channel for its answer.
pub(crate) struct Accepted {
    pub(super) write: Write,
    pub(super) answered: oneshot::Receiver<Result<Answer, WriteError>>,
}

/// An operation counts as freeing if it deletes, if a deletion may need it, or if it says who may do what, which cannot wait.
fn class_of(op: &Op) -> Class {
    let is_freeing = match op {
        Op::DeleteObjects(_) | Op::DeleteBucket(_) | Op::AbortUpload(_) | Op::DeleteAccessKey(_) | Op::Erase(_) => true,
        Op::ChangeIdentity(_) => true,
        Op::ChangeObject(object) => {
            matches!(object.change, ObjectChange::LegalHold(false) | ObjectChange::Retention { bypass: true, .. })
        }
        // Garbage collection and erasures wait for executed time, which only a command advances.
        Op::Barrier => true,
        // So that bodies can move to a vault, and events are not delivered again and again.
        Op::ConfigureStorage(_) | Op::Notify(_) => true,
        // So that a node with a larger disk can become a member, and the full one can leave.
        Op::PutNode(_) | Op::AdmitNode(_) | Op::Operate(_) => true,
        // A group with a full disk must still learn of revocations and deletions.
        Op::Group(op) => match &**op {
            GroupOp::Add { .. } | GroupOp::PutLocation { .. } => false,
            GroupOp::Move { step, .. } => {
                !matches!(step, MoveStep::Open { .. } | MoveStep::Pin { .. } | MoveStep::Store(_))
            }
            _ => true,
        },
        Op::ConfigureBucket(configure) => {
            configure.change.is_about_access() || matches!(configure.change, BucketChange::Lifecycle(_))
        }
        Op::Transact(transact) => transact.operations.iter().all(|part| matches!(part, Operation::Delete { .. })),
        // Otherwise they would be accepted and then wait for space.
        Op::History(history)
            if matches!(
                history.change,
                Change::Rollback(_)
                    | Change::RollbackReverted { .. }
                    | Change::RollbackWithAcls { .. }
                    | Change::Recover { .. }
                    | Change::Detach
            ) =>
        {
            return Class::Move;
        }
        // The proposer of a `Settle` has checked the space for the bodies that it copies.
        Op::History(history) => matches!(
            history.change,
            Change::Delete { .. }
                | Change::Settle { .. }
                | Change::Unseal { .. }
                | Change::SetWindow { .. }
                | Change::DiscardFormerWindow
                | Change::SetSchedule(_)
                | Change::Tick
                | Change::Drop
                | Change::Finish { .. }
                | Change::Prune(_)
        ),
        _ => false,
    };
    if is_freeing { Class::Freeing } else { Class::Client }
}

/// The bytes of the small bodies that an operation adds to the state.
fn inline_len(op: &Op) -> u64 {
    let of_body = |body: &Body| if matches!(body, Body::Placed(_)) { 0 } else { body.len() };
    let of_operation = |operation: &Operation| if let Operation::Put(put) = operation { of_body(&put.body) } else { 0 };
    match op {
        Op::PutObject(put) => of_body(&put.body),
        Op::UploadPart(part) => of_body(&part.body),
        Op::Transact(transact) => transact.operations.iter().map(of_operation).sum(),
        _ => 0,
    }
}

/// When the first of an operation's large bodies began to be stored.
fn placed_at(op: &Op) -> Option<Timestamp> {
    let of_body = |body: &Body| if let Body::Placed(placement) = body { Some(placement.placed_at) } else { None };
    let of_copy = |copy: &CopyObject| of_body(&copy.anew.as_ref()?.body);
    let of_operation = |operation: &Operation| match operation {
        Operation::Put(put) => of_body(&put.body),
        Operation::Copy(copy) => of_copy(copy),
        Operation::Delete { .. } => None,
    };
    match op {
        Op::PutObject(put) => of_body(&put.body),
        Op::UploadPart(part) => of_body(&part.body),
        Op::CopyObject(copy) => of_copy(copy),
        Op::Transact(transact) => transact.operations.iter().filter_map(of_operation).min(),
        _ => None,
    }
}

impl Writes {
    /// The times of a request that arrives now.
    pub(super) fn begin(&self) -> Deadline {
        Deadline { accepted: self.host.cluster_clock.arrival(self.overlay.newest_timestamp()), at: None }
    }

    /// The same for a request whose large bodies are stored already. If the quorum was lost meanwhile, they may have waited for the
    /// other members while the client gave up, so the request dates from that loss.
    pub(super) fn begin_after_bodies(&self, op: &Op) -> Deadline {
        let mut times = self.begin();
        if let Some(placed_at) = placed_at(op)
            && let Some(since_ns) = self.readiness.since_quorum_loss_ns().filter(|ns| *ns < BODY_OUTAGE_NS_MAX)
        {
            times.accepted = times.accepted.min(placed_at.max(times.accepted.minus_ns(since_ns)));
        }
        times
    }

    /// The same for a request that has been at this member for `age`, such as in quorum reads. Only the time of its large bodies does
    /// not count as delay.
    pub(crate) fn begin_after(&self, op: &Op, age: Duration) -> Deadline {
        let (mut times, now) = (self.begin_after_bodies(op), self.host.cluster_clock.now());
        let upload_ns = placed_at(op).map_or(0, |placed_at| now.0.saturating_sub(placed_at.0));
        let waited_ns = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX).saturating_sub(upload_ns);
        // A prompt write keeps the time that `begin` gave it, which is not before the writes that this member has executed.
        if waited_ns > PROMPT_WRITE_NS_MAX {
            times.accepted = times.accepted.min(now.minus_ns(waited_ns));
        }
        times
    }

    pub(super) fn accept(&self, request: WriteRequest, until: Deadline) -> Result<Accepted, WriteError> {
        self.readiness.check()?;
        if request.wait == Wait::Witnessed
            && (!self.host.config.ledger || self.host.config.cosigning.witnesses.is_empty())
        {
            return Err(WriteError::NoWitnesses);
        }
        if matches!(request.op, Op::Erase(_)) && self.host.config.engine != Engine::Dace {
            return Err(WriteError::NoErasure);
        }
        let class = class_of(&request.op);
        if class != Class::Freeing {
            self.host.admit(class, inline_len(&request.op))?;
            self.host.stall.check_group_space()?;
        }
        let counted = self.count(&request.op)?;
        let WriteRequest { principal, request, op, judged, wait: _ } = request;
        self.is_understood(catalog::logic_needed(&op))?;
        let has = self.cluster.logic();
        // Where nobody can change who may do what, what was judged holds.
        let mut judged = if has >= catalog::LOGIC_WITH_ACCESS { judged } else { Vec::new() };
        if has < catalog::LOGIC_WITH_IDENTITIES {
            judged.retain(|judged| !judged.is_identity());
        }
        if has < catalog::LOGIC_WITH_SEEN_TAGS {
            judged.iter_mut().for_each(|judged| judged.tags.clear());
        }
        // One draw for both salts, because a call costs more than its bytes.
        let (mut salt, mut journal_salt, drawn) = ([0; 32], [0; 32], random::<64>());
        salt.copy_from_slice(&drawn[..32]);
        journal_salt.copy_from_slice(&drawn[32..]);
        // The node's own commands come from jobs that compare before they write.
        let deadline = (!principal.is_empty() && self.has_deadlines(has)).then(|| self.host.cluster_clock.deadline());
        let deadline = deadline.map(|deadline| until.at.map_or(deadline, |until| until.min(deadline)));
        // Settling writes versions too, and the catalog must not take those for newer writes.
        let settles = matches!(&op, Op::History(history) if matches!(history.change, Change::Settle { .. }));
        let has_acceptance = (!principal.is_empty() || settles) && self.has_acceptance_times(has);
        let command = Command {
            salt,
            principal,
            request,
            op,
            judged,
            logic: catalog::logic_told(has),
            forwarded: None,
            deadline,
            in_flight: None,
            accepted: has_acceptance.then_some(until.accepted),
        };
        self.prepare(command, journal_salt, counted)
    }

    /// Encodes and hashes a command, unless it may share a proposal: a batch is encoded as a whole.
    pub(super) fn prepare(
        &self,
        command: Command,
        journal_salt: [u8; 32],
        counted: Counted,
    ) -> Result<Accepted, WriteError> {
        let (answer, answered) = oneshot::channel();
        let answer = Asker::new(answer, counted);
        let len = command.encoded_len();
        let write = if driver::batching::small_write(&command, len).is_some() && self.forms_batches() {
            Write::Put(Box::new(Put { command, len, answer }))
        } else {
            let submission = encode(&command, len, journal_salt)?;
            Write::Alone(Box::new(Proposal { command, submission, answer }))
        };
        Ok(Accepted { write, answered })
    }

    /// Moves a write's deadline by the time that its body took, which can be long on a narrow link. Its time of acceptance stays.
    pub(super) fn postpone(&self, accepted: Accepted, by: Duration) -> Result<Accepted, WriteError> {
        let command = accepted.write.command();
        let Some(deadline) = command.deadline else { return Ok(accepted) };
        let moved = deadline.plus_ns(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX));
        let command = Command { deadline: Some(moved.min(self.host.cluster_clock.deadline())), ..command.clone() };
        drop(accepted);
        let counted = self.count(&command.op)?;
        self.prepare(command, random(), counted)
    }

    /// A write can be overtaken on its way to a single member too, if a gateway or a node of another group forwards it.
    fn has_acceptance_times(&self, cluster_version: u32) -> bool {
        cluster_version >= LOGIC_WITH_ACCEPTANCE_TIMES
            && self.host.config.engine == Engine::Dace
            && (self.host.takes_forwarded_writes.load(Ordering::Relaxed) || self.members.current().members.len() > 1)
    }

    /// A single member waits for no quorum, so its writes need no deadline.
    fn has_deadlines(&self, cluster_version: u32) -> bool {
        cluster_version >= LOGIC_WITH_DEADLINES
            && self.host.config.engine == Engine::Dace
            && self.members.current().members.len() > 1
    }

    fn forms_batches(&self) -> bool {
        let membership = self.members.current();
        self.host.config.engine == Engine::Dace
            && membership.members.len() > 1
            && membership.logic >= catalog::LOGIC_WITH_BATCHES
    }

    /// Room for the entries of a command on their way into the ledger, or the refusal.
    pub(super) fn count(&self, op: &Op) -> Result<Counted, WriteError> {
        let entries = match op {
            Op::DeleteObjects(delete) => delete.items.len(),
            Op::Transact(transact) => transact.operations.len(),
            Op::History(history) => match &history.change {
                Change::Settle { keys, .. } | Change::Restore { keys, .. } => keys.len() + 1,
                _ => 1,
            },
            _ => 1,
        };
        let counted = self.overlay.backlog().admit(entries, self.host.config.unsealed_max);
        counted
            .filter(|_| self.overlay.len() <= self.host.memory.plan().overlay_len)
            .ok_or(WriteError::SlowDown("too many changes are waiting to be sealed"))
    }

    /// Whether every member can execute what needs this version of the logic. What is proposed now is of this epoch or a later one, and
    /// those know no less.
    pub(super) fn is_understood(&self, needed: u32) -> Result<(), WriteError> {
        let has = self.cluster.logic();
        if has >= needed {
            return Ok(());
        }
        Err(WriteError::Outdated { has, needed })
    }
}
