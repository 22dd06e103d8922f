//! Executing a command: check it, look for it in the retry window, do it, say what happened.

mod checked;
mod dispatch;
mod forwarded;
mod overtaken;
mod seen_tags;
mod validate;

use types::command::{Command, ForwardId, Op};
use types::fact::{Fact, FactOutcome};
use types::outcome::Aborted;
use types::state::{ReadError, StateRead, Write};
use types::{CommandId, OrderKey, Outcome, Refusal, Timestamp};

use crate::context::{Run, SharedRows, Stop, fact};
use crate::draft::{Draft, DraftBuffers};
use crate::empty_ranges::EmptyRanges;
use crate::groups::{self, TaskStatus};
use crate::logic::LOGIC_WITH_ERASURE;
use crate::ops::groups::queue;
use crate::retry::{Recall, Window, WindowItem};
use crate::rows::LeavingRow;
pub use checked::CheckedCommand;
use forwarded::Arrival;
use overtaken::Verdict;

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

/// Executes the commands of one replica. Between commands it keeps buffers, the shared rows that puts have read, and the key
/// ranges that scans have found empty.
///
/// Each command must get the state that the previous one left. If the state changes in any other way, use a new machine.
#[derive(Default)]
pub struct StateMachine {
    shared: SharedRows,
    /// `None` until it is read.
    leaving: Option<LeavingRow>,
    buffers: DraftBuffers,
    empty_ranges: EmptyRanges,
}

impl StateMachine {
    /// Executes a command on a state. The command may be anything: what breaks a rule is refused. The
    /// [parts](Command::parts) that were refused are returned too, by item.
    ///
    /// # Errors
    ///
    /// When the state cannot be read, or holds what no replica writes. Nothing can be concluded then, and the
    /// replica has to stop.
    pub fn execute(
        &mut self,
        state: &dyn StateRead,
        timestamp: Timestamp,
        id: CommandId,
        checked: CheckedCommand,
    ) -> Result<(Execution, Vec<(u32, Command)>), ReadError> {
        let mut execution = self.run(state, OrderKey { timestamp, id, item: 0 }, &checked)?;
        let refused = name_facts(&mut execution, checked.into_command());
        Ok((execution, refused))
    }

    fn run(
        &mut self,
        state: &dyn StateRead,
        first: OrderKey,
        checked: &CheckedCommand,
    ) -> Result<Execution, ReadError> {
        let command = checked.command();
        let keeps_shared_rows = matches!(command.op, Op::PutObject(_) | Op::Batch(_));
        if !keeps_shared_rows {
            self.shared = SharedRows::default();
        }
        let skipping = self.empty_ranges.skipped_in(state);
        let draft = Draft::reusing(&skipping, core::mem::take(&mut self.buffers));
        let mut run = Run::new(draft, first, command, keeps_shared_rows.then_some(&mut self.shared));
        let outcome = match command.op {
            Op::Batch(_) => execute_batch(&mut run, checked)?,
            _ => execute_one(&mut run, checked.refusal(0))?,
        };
        if matches!(command.op, Op::Group(_)) {
            self.leaving = None;
        } else {
            let leaving = self.leaving.take().map_or_else(|| queue::leaving(state), Ok)?;
            queue::note(&mut run, &command.op, &outcome, self.leaving.insert(leaving))?;
        }
        let ((writes, buffers), facts) = (run.draft.finish(), run.facts);
        self.buffers = buffers;
        self.empty_ranges.apply(&writes);
        Ok(Execution { outcome, writes, facts })
    }
}

/// Executes one command with a new [`StateMachine`].
///
/// # Errors
///
/// See [`StateMachine::execute`].
pub fn execute(
    state: &dyn StateRead,
    timestamp: Timestamp,
    id: CommandId,
    command: &Command,
) -> Result<Execution, ReadError> {
    let checked = CheckedCommand::new(command.clone());
    Ok(StateMachine::default().execute(state, timestamp, id, checked)?.0)
}

/// Moves the names of each put into its fact, which saves copying them. Returns the parts that were refused, intact.
fn name_facts(execution: &mut Execution, command: Command) -> Vec<(u32, Command)> {
    let mut refused = Vec::new();
    let mut name = |item: u32, part: Command, outcome: &Outcome, told: &mut Fact| {
        let Outcome::Refused(refusal) = outcome else {
            fact::name_put(told, part);
            return;
        };
        fact::name_put(told, part.clone());
        // `fact::conceal` has removed the key of any other command already.
        if *refusal == Refusal::WrongGroup && told.outcome == FactOutcome::Refused {
            told.key.clear();
        }
        // The key may have been erased while the command waited.
        if *refusal == Refusal::Overtaken || part.deadline.is_some_and(|deadline| told.order.timestamp > deadline) {
            fact::conceal(told);
        }
        refused.push((item, part));
    };
    match (command, &execution.outcome) {
        (Command { op: Op::Batch(batch), .. }, Outcome::Batch(outcomes)) => {
            let results = outcomes.iter().zip(&mut execution.facts);
            for ((item, part), (outcome, told)) in (0_u32..).zip(batch.into_commands()).zip(results) {
                name(item, part, outcome, told);
            }
        }
        (command, outcome) => name(0, command, outcome, &mut execution.facts[0]),
    }
    refused
}

/// Each command sees the changes of those before it, and has exactly one fact.
fn execute_batch<'a>(run: &mut Run<'a>, batch: &'a CheckedCommand) -> Result<Outcome, ReadError> {
    let commands = batch.command().parts();
    let (mut outcomes, mut facts) = (Vec::with_capacity(commands.len()), Vec::with_capacity(commands.len()));
    for (item, command) in (0..).zip(commands) {
        run.begin_item(item, command);
        outcomes.push(execute_one(run, batch.refusal(item))?);
        facts.append(&mut run.facts);
    }
    run.facts = facts;
    Ok(Outcome::Batch(outcomes))
}

/// `invalid` is the refusal of a command that breaks a rule which needs no state.
fn execute_one(run: &mut Run<'_>, invalid: Option<&Refusal>) -> Result<Outcome, ReadError> {
    let outcome = match run.command.forwarded {
        Some(id) => outcome_once(run, id, invalid)?,
        None => outcome(run, invalid)?,
    };
    if run.command.logic >= LOGIC_WITH_ERASURE {
        run.facts.iter_mut().for_each(|told| fact::keep_source(told, &run.command.op));
    }
    debug_assert!(!run.facts.is_empty(), "a command tells the ledger something");
    Ok(outcome)
}

/// Executes the first copy of a forwarded command. A refusal counts as an execution too: otherwise a later copy
/// could succeed after the client was told that its write failed.
fn outcome_once(run: &mut Run<'_>, id: ForwardId, invalid: Option<&Refusal>) -> Result<Outcome, ReadError> {
    let order = run.order(0);
    match forwarded::arrival(&run.draft, id, run.timestamp)? {
        Arrival::First => {
            let outcome = outcome(run, invalid)?;
            forwarded::remember(&mut run.draft, id, order);
            Ok(outcome)
        }
        Arrival::After(first) => {
            let mut fact = fact::of(run.command, order);
            fact::replay(&mut fact, first);
            nothing_but(run, fact);
            Ok(Outcome::Refused(Refusal::Superseded))
        }
        Arrival::OutOfTime => Ok(refuse(run, fact::of(run.command, order), Refusal::Superseded)),
    }
}

fn outcome(run: &mut Run<'_>, invalid: Option<&Refusal>) -> Result<Outcome, ReadError> {
    let command = run.command;
    let mut fact = fact::of(command, run.order(0));
    if let Some(refusal) = invalid {
        return Ok(refuse(run, fact, refusal.clone()));
    }
    // This comes before every refusal after which the command is repeated, since a repetition assumes that the body is stored.
    if command.in_flight.as_ref().is_some_and(|body| run.timestamp > body.deadline) {
        return Ok(refuse(run, fact, Refusal::BodyLate));
    }
    if command.deadline.is_some_and(|deadline| run.timestamp > deadline) {
        return Ok(refuse(run, fact, Refusal::Late));
    }
    if !run.is_judged_well()? || !seen_tags::are_current(run)? {
        return Ok(refuse(run, fact, Refusal::AccessChanged));
    }
    let mut window = Window::open(&run.draft, command, run.timestamp)?;
    match window.as_ref().map_or(Recall::Fresh, Window::recall) {
        Recall::Fresh => {}
        Recall::Replay(item) if is_cancelled(run, &item.outcome)? => window.iter_mut().for_each(Window::forget_own),
        Recall::Replay(item) => return Ok(replay(run, fact, *item)),
        Recall::Reused => return Ok(refuse(run, fact, Refusal::RequestIdReused)),
    }
    // A late copy of a request that has been executed is a retry, so this comes after the window. The window must not keep the refusal.
    let Verdict::Proceed(markers) = overtaken::check(run)? else { return Ok(refuse(run, fact, Refusal::Overtaken)) };
    let outcome = match dispatch::apply(run, &mut fact) {
        Ok(outcome) => {
            // A multi-delete and a transaction have told one fact per item already.
            if run.facts.is_empty() {
                run.facts.push(fact);
            }
            markers.write(run, &outcome);
            outcome
        }
        Err(Stop::Read(error)) => return Err(error),
        // Only the root knows whether a bucket exists.
        Err(
            Stop::Refused(Refusal::NoSuchBucket) | Stop::Aborted(Aborted { refusal: Refusal::NoSuchBucket, .. }, _),
        ) if groups::standing(&run.draft)?.is_some() => refuse(run, fact, Refusal::WrongGroup),
        Err(Stop::Refused(refusal)) => refuse(run, fact, refusal),
        Err(Stop::Unsettled) => refuse(run, fact, Refusal::Unsettled),
        Err(Stop::Condition(refusal)) => {
            fact::fail(&mut fact, &refusal);
            nothing_but(run, fact);
            Outcome::Refused(refusal)
        }
        Err(Stop::Aborted(aborted, is_condition)) => {
            fact::abort(&mut fact, &aborted, is_condition);
            nothing_but(run, fact);
            Outcome::Aborted(aborted)
        }
        Err(Stop::Replay(item)) => replay(run, fact, *item),
    };
    let order = run.order(0);
    if let Some(window) = window {
        window.remember(&mut run.draft, order, &outcome);
    }
    Ok(outcome)
}

/// Whether a kept outcome began a task that was given up. The retry must begin another.
fn is_cancelled(run: &Run<'_>, outcome: &Outcome) -> Result<bool, ReadError> {
    let Outcome::Pending(task) = outcome else { return Ok(false) };
    Ok(groups::task(&run.draft, *task)? == TaskStatus::Cancelled)
}

fn refuse(run: &mut Run<'_>, mut fact: Fact, refusal: Refusal) -> Outcome {
    if refusal == Refusal::WrongGroup {
        fact::conceal(&mut fact);
    }
    fact::refuse(&mut fact, &refusal);
    nothing_but(run, fact);
    Outcome::Refused(refusal)
}

fn replay(run: &mut Run<'_>, mut fact: Fact, item: WindowItem) -> Outcome {
    fact::replay(&mut fact, item.order);
    nothing_but(run, fact);
    item.outcome
}

/// The command changes nothing, and tells this alone.
fn nothing_but(run: &mut Run<'_>, fact: Fact) {
    run.draft.discard();
    run.facts = vec![fact];
}
