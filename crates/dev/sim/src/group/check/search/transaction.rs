//! What a transaction did to each key of the stable bucket, as its client knows it. That it did so at one instant is for the
//! replay to judge.

use std::collections::BTreeMap;

use types::Outcome;
use types::command::Condition;
use types::outcome::{Changed, Part};
use types::transaction::{Operation as Change, Transact};

use super::{Effect, NO_CONDITION, Value, refused};
use crate::group::check::history::Operation;
use crate::group::client::STABLE_BUCKET;

/// The parts of a transaction that are about one key.
#[derive(Default)]
struct Parts<'a> {
    compares: Vec<(u32, &'a Condition)>,
    changes: Vec<usize>,
}

/// The effect on each key; `None` for what the search does not understand.
pub(super) fn effects<'a>(
    operation: &'a Operation,
    transact: &'a Transact,
    outcome: Option<&'a Outcome>,
) -> Vec<(&'a str, Option<Effect<'a>>)> {
    let mut keys: BTreeMap<&str, Parts<'_>> = BTreeMap::new();
    for (index, compare) in (0..).zip(&transact.compares).filter(|(_, compare)| compare.bucket == STABLE_BUCKET) {
        keys.entry(&compare.key).or_default().compares.push((index, &compare.condition));
    }
    for (index, change) in transact.operations.iter().enumerate() {
        if let (STABLE_BUCKET, key) = change.key() {
            keys.entry(key).or_default().changes.push(index);
        }
    }
    let mut effects = Vec::new();
    for (key, parts) in keys {
        // Of several conditions on one key there is no effect, nor of one on more than tags, nor of a lost answer that may hide any
        // number of tries.
        let is_strange = |(_, condition): &(u32, &Condition)| !is_of_tags(condition);
        let is_lost = outcome.is_none() && operation.ids.len() > 1;
        if parts.compares.len() > 1 || parts.compares.iter().any(is_strange) || is_lost {
            effects.push((key, None));
            continue;
        }
        let compare = parts.compares.first().copied();
        let written = parts.changes.last().copied();
        match outcome {
            Some(Outcome::Aborted(aborted)) => match (aborted.part, compare) {
                (Part::Compare(failed), Some((index, condition))) if index == failed => {
                    effects.push((key, refused(condition, &aborted.refusal)));
                }
                (Part::Compare(failed), Some((index, _))) if index > failed => {}
                (_, Some((_, condition))) => effects.push((key, Some(Effect::Held(condition)))),
                (_, None) => {}
            },
            Some(Outcome::Transacted(changes)) => {
                let condition = compare.map_or(&NO_CONDITION, |(_, condition)| condition);
                let effect = match written.map(|index| changes.get(index)) {
                    None => Some(Effect::Held(condition)),
                    Some(Some(Changed::Written(written))) => Some(Effect::Wrote(condition, Some(&written.etag))),
                    Some(Some(Changed::Deleted(_))) => Some(Effect::Wrote(condition, None)),
                    Some(None) => None,
                };
                effects.push((key, effect));
            }
            None => {
                let Some(index) = written else { continue };
                let condition = compare.map_or(&NO_CONDITION, |(_, condition)| condition);
                let value = value(operation, &transact.operations[index], index);
                effects.push((key, value.map(|value| Effect::Unknown(condition, value))));
            }
            Some(_) => effects.push((key, None)),
        }
    }
    effects
}

fn is_of_tags(condition: &Condition) -> bool {
    let Condition { if_match, if_none_match, .. } = condition.clone();
    *condition == Condition { if_match, if_none_match, ..NO_CONDITION.clone() }
}

/// What an operation leaves, if it is done; `None` where only the answer would tell.
fn value<'a>(operation: &'a Operation, change: &Change, index: usize) -> Option<Value<'a>> {
    match change {
        Change::Put(_) => Some(operation.etags.get(&index).map(String::as_str)),
        Change::Delete { item, .. } if item.version.is_none() => Some(None),
        Change::Delete { .. } | Change::Copy(_) => None,
    }
}
