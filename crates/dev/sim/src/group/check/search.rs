//! Linearizability per key, from what clients saw alone: translates a history for [`linearizability`].
//! It is independent of the other checkers on purpose: it knows nothing of timestamps, so it checks them too.

mod transaction;

use std::collections::BTreeMap;

use linearizability::Verdict;
use types::command::{Command, Condition, EtagMatch, Op, PutObject};
use types::transaction::Operation as Change;
use types::{Outcome, Refusal};

use super::history::{Answer, Ask, History, Operation};
use super::{Violation, violation};
use crate::group::client::STABLE_BUCKET;
use crate::group::queue::Instant;

/// Histories with more operations are left out: the search is for small ones.
const OPERATIONS_MAX: usize = 64;
/// States looked at before a search is given up.
const STATES_MAX: usize = 100_000;

/// What was searched.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Searched {
    /// Histories of keys that were found linearizable.
    pub(crate) histories: u64,
    /// Those too large to search.
    pub(crate) skipped: u64,
}

/// The value of a key: the ETag of the current version.
type Value<'a> = Option<&'a str>;
type Effect<'a> = linearizability::Effect<&'a Condition, &'a str>;
type Event<'a> = linearizability::Event<&'a Condition, &'a str>;

/// The keys that a command writes.
pub(crate) fn written(command: &Command) -> Vec<(&str, &str)> {
    match &command.op {
        Op::PutObject(op) => vec![(&op.bucket, &op.key)],
        Op::DeleteObjects(op) => op.items.iter().map(|item| (op.bucket.as_str(), item.key.as_str())).collect(),
        Op::CopyObject(op) => vec![(&op.bucket, &op.key)],
        Op::CompleteUpload(op) => vec![(&op.bucket, &op.key)],
        Op::Batch(batch) => batch.commands().iter().flat_map(written).collect(),
        Op::Transact(op) => op.operations.iter().map(Change::key).collect(),
        _ => Vec::new(),
    }
}

/// Searches the history of every key of the bucket that is never changed itself.
pub(crate) fn linearizable(history: &History) -> Result<Searched, Box<Violation>> {
    let mut searched = Searched::default();
    let mut keys: BTreeMap<&str, Option<Vec<Event<'_>>>> = BTreeMap::new();
    for operation in &history.operations {
        for (key, event) in events(operation) {
            let events = keys.entry(key).or_insert_with(|| Some(Vec::new()));
            match event {
                Some(event) => events.iter_mut().for_each(|events| events.push(event)),
                None => *events = None,
            }
        }
    }
    for (key, events) in keys {
        let Some(events) = events.filter(|events| events.len() <= OPERATIONS_MAX) else {
            searched.skipped += 1;
            continue;
        };
        match linearizability::search(&events, holds, STATES_MAX) {
            Verdict::Linearizable => searched.histories += 1,
            Verdict::GivenUp => searched.skipped += 1,
            Verdict::Violated(_) => {
                let lines: Vec<String> = events
                    .iter()
                    .map(|event| format!("{}..{} {:?}", event.invoked, event.answered, event.effect))
                    .collect();
                return violation(
                    "linearizability",
                    format!("nothing explains the history of {key}:\n  {}", lines.join("\n  ")),
                );
            }
        }
    }
    Ok(searched)
}

static NO_CONDITION: Condition = Condition {
    if_match: None,
    if_none_match: None,
    if_modified_since: None,
    if_unmodified_since: None,
    if_size: None,
    if_modified_at: None,
    if_version: None,
};

/// What an operation did to keys of the bucket; `None` for what this search does not understand.
fn events(operation: &Operation) -> Vec<(&str, Option<Event<'_>>)> {
    let span = |answered, effect| Event { invoked: operation.invoked, answered, effect };
    match &operation.ask {
        Ask::Get { bucket, key } if bucket == STABLE_BUCKET => {
            let Some(read) = &operation.read else { return Vec::new() };
            let Answer::Object(object) = &read.answer else { return Vec::new() };
            let value = object.as_ref().map(|(_, etag)| etag.as_str());
            vec![(key.as_str(), Some(span(read.answered, Effect::Saw(value))))]
        }
        Ask::Get { .. } | Ask::List { .. } => Vec::new(),
        Ask::Write(command) => {
            // A late body says only that one proposal of the put had no effect. A rejected put has no proposal.
            let is_late = matches!(operation.outcome, Some((_, Outcome::Refused(Refusal::BodyLate))));
            if command.in_flight.is_some() && operation.ids.len() == usize::from(is_late) {
                return Vec::new();
            }
            let response = operation.outcome.as_ref().filter(|_| !is_late);
            let answered = response.map_or(Instant::MAX, |(at, _)| *at);
            let outcome = response.map(|(_, outcome)| outcome);
            if let Op::Transact(transact) = &command.op {
                let effects = transaction::effects(operation, transact, outcome);
                let event = |effect: Option<_>| effect.map(|effect| span(answered, effect));
                return effects.into_iter().map(|(key, effect)| (key, event(effect))).collect();
            }
            if let Op::Batch(batch) = &command.op {
                let stable = batch.puts().enumerate().filter(|(_, put)| put.bucket == STABLE_BUCKET);
                let event = |item, put| put_effect(operation, item, put, outcome).map(|effect| span(answered, effect));
                return stable.map(|(item, put)| (put.key.as_str(), event(item, put))).collect();
            }
            let stable = written(command).into_iter().filter(|(bucket, _)| *bucket == STABLE_BUCKET);
            let event = |key| effect(operation, command, key, outcome).map(|effect| span(answered, effect));
            stable.map(|(_, key)| (key, event(key))).collect()
        }
    }
}

fn refused<'a>(condition: &'a Condition, refusal: &Refusal) -> Option<Effect<'a>> {
    match refusal {
        Refusal::PreconditionFailed => Some(Effect::Refused(condition, true)),
        Refusal::NoSuchKey => Some(Effect::Refused(condition, false)),
        _ => None,
    }
}

fn effect<'a>(
    operation: &'a Operation,
    command: &'a Command,
    key: &str,
    outcome: Option<&'a Outcome>,
) -> Option<Effect<'a>> {
    match (&command.op, outcome) {
        // A lost answer may hide any number of tries.
        (_, None) if operation.ids.len() > 1 => None,
        (Op::PutObject(op), outcome) => put_effect(operation, 0, op, outcome),
        (Op::DeleteObjects(op), outcome) => {
            let mut items = op.items.iter().enumerate().filter(|(_, item)| item.key == key);
            let (index, item) = items.next()?;
            if items.next().is_some() || item.version.is_some() {
                return None;
            }
            match outcome {
                None => Some(Effect::Unknown(&item.condition, None)),
                Some(Outcome::Deleted(results)) => match &results.get(index)?.refused {
                    None => Some(Effect::Wrote(&item.condition, None)),
                    Some(refusal) => refused(&item.condition, refusal),
                },
                Some(_) => None,
            }
        }
        (Op::CopyObject(op), Some(Outcome::Written(written))) if op.condition == NO_CONDITION => {
            Some(Effect::Wrote(&NO_CONDITION, Some(&written.etag)))
        }
        _ => None,
    }
}

/// The effect of a put that stands alone, or at the place `item` of a batch.
fn put_effect<'a>(
    operation: &'a Operation,
    item: usize,
    put: &'a PutObject,
    outcome: Option<&'a Outcome>,
) -> Option<Effect<'a>> {
    match outcome {
        None => Some(Effect::Unknown(&put.condition, Some(&operation.etags[&item]))),
        Some(Outcome::Written(written)) => Some(Effect::Wrote(&put.condition, Some(&written.etag))),
        Some(Outcome::Refused(refusal)) => refused(&put.condition, refusal),
        Some(Outcome::Batch(outcomes)) => put_effect(operation, item, put, Some(outcomes.get(item)?)),
        Some(_) => None,
    }
}

fn holds(condition: &Condition, value: Value<'_>) -> bool {
    let matches = |tags: &EtagMatch| match (tags, value) {
        (_, None) => false,
        (EtagMatch::Any, Some(_)) => true,
        (EtagMatch::OneOf(tags), Some(value)) => tags.iter().any(|tag| tag == value),
    };
    condition.if_match.as_ref().is_none_or(matches) && !condition.if_none_match.as_ref().is_some_and(matches)
}
