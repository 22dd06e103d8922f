//! Executing a command: check it, look for it in the retry window, do it, say what happened.

use std::rc::Rc;

use types::command::{AccessVersion, Batch, Command, ForwardId, Op};
use types::fact::Fact;
use types::groups::GroupRefusal;
use types::history::HistoryRefusal;
use types::outcome::Aborted;
use types::state::{ReadError, StateRead, Write};
use types::{CommandId, OrderKey, Outcome, Refusal, Timestamp};

use crate::draft::Draft;
use crate::forwarded::{self, Arrival};
use crate::groups::{self, TaskStatus};
use crate::logic::LOGIC_WITH_ERASURE;
use crate::retry::{Recall, Window, WindowItem};
use crate::rows::{BucketRow, key};
use crate::{check, fact, ops, query};

/// What a command gave.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Execution {
    /// The answer for the client.
    pub outcome: Outcome,
    /// The rows to change, at most one change per row, in order of table and key.
    pub writes: Vec<Write>,
    /// What the ledger is told: at least one fact, with rising items from 0.
    pub facts: Vec<Fact>,
}

impl Execution {
    /// For a retry: the order key of the command that it repeats, whose outcome this is.
    #[must_use]
    pub fn original(&self) -> Option<OrderKey> {
        self.facts.first().and_then(|fact| fact.detail.original)
    }
}

/// Executes a command on a state. The command may be anything: what breaks a rule is refused.
///
/// # Errors
///
/// When the state cannot be read, or holds what no replica writes. Nothing can be concluded then, and the
/// replica has to stop.
pub fn execute(
    state: &dyn StateRead,
    timestamp: Timestamp,
    id: CommandId,
    command: &Command,
) -> Result<Execution, ReadError> {
    let first = OrderKey { timestamp, id, item: 0 };
    let facts = Vec::with_capacity(1);
    let mut run = Run { draft: Draft::new(state), timestamp, first, command, facts, cache: None };
    let outcome = match &command.op {
        Op::Batch(batch) => run.execute_batch(batch)?,
        _ => run.execute()?,
    };
    Ok(Execution { outcome, writes: run.draft.into_writes(), facts: run.facts })
}

/// Why an operation ends early.
pub(crate) enum Stop {
    /// The state could not be read.
    Read(ReadError),
    /// The operation is refused.
    Refused(Refusal),
    /// It is refused because a condition does not hold.
    Condition(Refusal),
    /// A key still reads from the base of its bucket. This refuses the whole command, not only one of its items.
    Unsettled,
    /// It repeats what is kept.
    Replay(Box<WindowItem>),
    /// Nothing of a transaction is done; whether that is for a condition which does not hold.
    Aborted(Aborted, bool),
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<HistoryRefusal> for Stop {
    fn from(refusal: HistoryRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<GroupRefusal> for Stop {
    fn from(refusal: GroupRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

/// The execution of one command.
pub(crate) struct Run<'a> {
    pub(crate) draft: Draft<'a>,
    pub(crate) timestamp: Timestamp,
    /// The order key of the first item.
    first: OrderKey,
    pub(crate) command: &'a Command,
    pub(crate) facts: Vec<Fact>,
    /// `None` unless a batch is executed.
    cache: Option<BatchCache<'a>>,
}

/// What the puts of a batch have read of buckets and identities. No put changes those rows, so each is decoded once.
#[derive(Default)]
struct BatchCache<'a> {
    current: Vec<&'a AccessVersion>,
    buckets: Vec<(String, Rc<BucketRow>)>,
}

impl<'a> Run<'a> {
    /// Each command sees the changes of those before it, and has exactly one fact.
    fn execute_batch(&mut self, batch: &'a Batch) -> Result<Outcome, ReadError> {
        let len = batch.commands().len();
        let (mut outcomes, mut facts) = (Vec::with_capacity(len), Vec::with_capacity(len));
        self.cache = Some(BatchCache::default());
        for (item, command) in (0..).zip(batch.commands()) {
            (self.first.item, self.command) = (item, command);
            self.draft.savepoint();
            outcomes.push(self.execute()?);
            facts.append(&mut self.facts);
        }
        self.facts = facts;
        Ok(Outcome::Batch(outcomes))
    }

    fn execute(&mut self) -> Result<Outcome, ReadError> {
        let outcome = match self.command.forwarded {
            Some(id) => self.outcome_once(id)?,
            None => self.outcome()?,
        };
        if self.command.logic >= LOGIC_WITH_ERASURE {
            self.facts.iter_mut().for_each(|told| fact::keep_source(told, &self.command.op));
        }
        debug_assert!(!self.facts.is_empty(), "a command tells the ledger something");
        Ok(outcome)
    }

    /// The row of a bucket, if the bucket exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Rc<BucketRow>>, ReadError> {
        let mut known = self.cache.iter().flat_map(|cache| &cache.buckets);
        if let Some((_, row)) = known.find(|(known, _)| known == name) {
            return Ok(Some(Rc::clone(row)));
        }
        let row = self.draft.row(&key::bucket(name))?.map(Rc::new);
        if let (Some(cache), Some(row)) = (&mut self.cache, &row) {
            cache.buckets.push((name.to_owned(), Rc::clone(row)));
        }
        Ok(row)
    }

    /// The order key of one of the command's items.
    pub(crate) fn order(&self, item: usize) -> OrderKey {
        let item = u32::try_from(item).expect("a command has at most 1,000 items");
        OrderKey { item: self.first.item + item, ..self.first }
    }

    /// Executes the first copy of a forwarded command. A refusal counts as an execution too: otherwise a later copy
    /// could succeed after the client was told that its write failed.
    fn outcome_once(&mut self, id: ForwardId) -> Result<Outcome, ReadError> {
        let order = self.order(0);
        match forwarded::arrival(&self.draft, id, self.timestamp)? {
            Arrival::First => {
                let outcome = self.outcome()?;
                forwarded::remember(&mut self.draft, id, order);
                Ok(outcome)
            }
            Arrival::After(first) => {
                let mut fact = fact::of(self.command, order);
                fact::replay(&mut fact, first);
                self.nothing_but(fact);
                Ok(Outcome::Refused(Refusal::Superseded))
            }
            Arrival::OutOfTime => Ok(self.refuse(fact::of(self.command, order), Refusal::Superseded)),
        }
    }

    fn outcome(&mut self) -> Result<Outcome, ReadError> {
        let command = self.command;
        let mut fact = fact::of(command, self.order(0));
        let checked = named_bucket(&command.op).and_then(|()| check::command(command));
        if let Err(refusal) = checked {
            return Ok(self.refuse(fact, refusal));
        }
        if !self.is_judged_well()? {
            return Ok(self.refuse(fact, Refusal::AccessChanged));
        }
        let mut window = Window::open(&self.draft, command, self.timestamp)?;
        match window.as_ref().map_or(Recall::Fresh, Window::recall) {
            Recall::Fresh => {}
            Recall::Replay(item) if self.is_cancelled(&item.outcome)? => window.iter_mut().for_each(Window::forget_own),
            Recall::Replay(item) => return Ok(self.replay(fact, *item)),
            Recall::Reused => return Ok(self.refuse(fact, Refusal::RequestIdReused)),
        }
        let outcome = match ops::apply(self, &mut fact) {
            Ok(outcome) => {
                // A multi-delete and a transaction have told one fact per item already.
                if self.facts.is_empty() {
                    self.facts.push(fact);
                }
                outcome
            }
            Err(Stop::Read(error)) => return Err(error),
            // Only the root knows whether a bucket exists.
            Err(
                Stop::Refused(Refusal::NoSuchBucket) | Stop::Aborted(Aborted { refusal: Refusal::NoSuchBucket, .. }, _),
            ) if groups::standing(&self.draft)?.is_some() => self.refuse(fact, Refusal::WrongGroup),
            Err(Stop::Refused(refusal)) => self.refuse(fact, refusal),
            Err(Stop::Unsettled) => self.refuse(fact, Refusal::Unsettled),
            Err(Stop::Condition(refusal)) => {
                fact::fail(&mut fact, &refusal);
                self.nothing_but(fact);
                Outcome::Refused(refusal)
            }
            Err(Stop::Aborted(aborted, is_condition)) => {
                fact::abort(&mut fact, &aborted, is_condition);
                self.nothing_but(fact);
                Outcome::Aborted(aborted)
            }
            Err(Stop::Replay(item)) => self.replay(fact, *item),
        };
        let order = self.order(0);
        if let Some(window) = window {
            window.remember(&mut self.draft, order, &outcome);
        }
        Ok(outcome)
    }

    /// Whether what a gateway judged by still holds. Before the retry window: a refusal is not kept there, and what is kept is not
    /// told to whom it may not be told any more. Of a bucket that is gone the operation says so.
    fn is_judged_well(&mut self) -> Result<bool, ReadError> {
        for judged in &self.command.judged {
            if self.cache.as_ref().is_some_and(|cache| cache.current.contains(&judged)) {
                continue;
            }
            let is_current = if let Some(id) = judged.as_key() {
                query::access_key(&self.draft, id)?.is_some_and(|row| row.order == judged.access)
            } else if let Some(name) = judged.as_role() {
                query::role(&self.draft, name)?.is_some_and(|row| row.order == judged.access)
            } else {
                self.bucket(&judged.bucket)?.is_none_or(|row| row.access() == judged.access)
            };
            if !is_current {
                return Ok(false);
            }
            if let Some(cache) = &mut self.cache {
                cache.current.push(judged);
            }
        }
        Ok(true)
    }

    /// Whether a kept outcome began a task that was given up. The retry must begin another.
    fn is_cancelled(&self, outcome: &Outcome) -> Result<bool, ReadError> {
        let Outcome::Pending(task) = outcome else { return Ok(false) };
        Ok(groups::task(&self.draft, *task)? == TaskStatus::Cancelled)
    }

    fn refuse(&mut self, mut fact: Fact, refusal: Refusal) -> Outcome {
        if refusal == Refusal::WrongGroup {
            fact::conceal(&mut fact);
        }
        fact::refuse(&mut fact, &refusal);
        self.nothing_but(fact);
        Outcome::Refused(refusal)
    }

    fn replay(&mut self, mut fact: Fact, item: WindowItem) -> Outcome {
        fact::replay(&mut fact, item.order);
        self.nothing_but(fact);
        item.outcome
    }

    /// The command changes nothing, and tells this alone.
    fn nothing_but(&mut self, fact: Fact) {
        self.draft.discard();
        self.facts = vec![fact];
    }
}

/// Row keys hold bucket names, so a name that no bucket can have is looked up nowhere.
fn named_bucket(op: &Op) -> Result<(), Refusal> {
    let possible = match op {
        // Its own check says more of a name.
        Op::Genesis(_)
        | Op::CreateBucket(_)
        | Op::PutAccessKey(_)
        | Op::DeleteAccessKey(_)
        | Op::ChangeIdentity(_)
        | Op::PutNode(_)
        | Op::Operate(_)
        | Op::AdmitNode(_)
        | Op::Barrier
        | Op::BeginEpoch(_)
        | Op::ConfigureStorage(_)
        | Op::PutZone(_) => true,
        Op::ConfigureBucket(op) => check::is_bucket_name(&op.bucket),
        Op::ChangeObject(op) => check::is_bucket_name(&op.bucket),
        Op::Erase(op) => check::is_bucket_name(&op.bucket),
        Op::DeleteBucket(op) => check::is_bucket_name(&op.bucket),
        Op::SetVersioning(op) => check::is_bucket_name(&op.bucket),
        Op::PutObject(op) => check::is_bucket_name(&op.bucket),
        Op::DeleteObjects(op) => check::is_bucket_name(&op.bucket),
        Op::CopyObject(op) => check::is_bucket_name(&op.bucket) && check::is_bucket_name(&op.source.bucket),
        Op::CreateUpload(op) => check::is_bucket_name(&op.bucket),
        Op::Autopilot(_) | Op::Batch(_) | Op::Notify(_) | Op::History(_) | Op::Group(_) => true,
        Op::UploadPart(op) => check::is_bucket_name(&op.bucket),
        Op::CompleteUpload(op) => check::is_bucket_name(&op.bucket),
        Op::AbortUpload(op) => check::is_bucket_name(&op.bucket),
        Op::Transact(op) => op.keys().all(|(bucket, _)| check::is_bucket_name(bucket)),
    };
    if possible { Ok(()) } else { Err(Refusal::NoSuchBucket) }
}
