//! Searches for an order of the operations on one key that explains every response (Wing and Gong 1993, with the cache of
//! Lowe 2017).
//!
//! An operation that changes nothing is placed as soon as it may come next and fits, and no alternative has to be tried.
//! The tests are with the users: `sim` compares the verdicts with stateright's, and `chaos` with the load generator's.

use std::collections::HashSet;
use std::hash::Hash;

/// An operation on a key with values `V`, under conditions `C`.
#[derive(Clone, Copy, Debug)]
pub struct Event<C, V> {
    /// When it began. It is concurrent with an operation that ended at the same instant.
    pub invoked: u64,
    /// When it ended. Ignored for [`Effect::Unknown`].
    pub answered: u64,
    /// What its client knows.
    pub effect: Effect<C, V>,
}

/// What an operation did. The value `None` means that the key is absent.
#[derive(Clone, Copy, Debug)]
pub enum Effect<C, V> {
    /// It read this value.
    Saw(Option<V>),
    /// It found the condition true, and wrote nothing.
    Held(C),
    /// It found the condition true, and wrote this value.
    Wrote(C, Option<V>),
    /// It found the condition false. The flag tells whether the key had a value.
    Refused(C, bool),
    /// A write without a response. It may take effect once, at any time after it began, or never.
    Unknown(C, Option<V>),
}

/// What a search found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// There is an order.
    Linearizable,
    /// There is none. The index is that of the earliest event that the longest partial order leaves out.
    Violated(Option<usize>),
    /// The search reached its limit of states.
    GivenUp,
}

/// Searches the history of a key that is absent at first. `holds` evaluates a condition.
pub fn search<C: Copy, V: Copy + Eq + Hash>(
    history: &[Event<C, V>],
    holds: fn(C, Option<V>) -> bool,
    states_max: usize,
) -> Verdict {
    let mut indices: Vec<usize> = (0..history.len()).collect();
    indices.sort_by_key(|index| (history[*index].invoked, history[*index].end()));
    let events: Vec<_> = indices.iter().map(|index| history[*index]).collect();
    let due = events.iter().filter(|event| event.is_due()).count();
    let start = State { done: vec![0; events.len().div_ceil(64)].into(), value: None };
    let mut seen = HashSet::new();
    // With each state: how many of those that are due have come, and below which index all events have.
    let mut stack = vec![(start, 0_usize, 0_usize)];
    let (mut furthest, mut stuck) = (0, None);
    while let Some((state, count, mut first)) = stack.pop() {
        if count == due {
            return Verdict::Linearizable;
        }
        while state.has(first) {
            first += 1;
        }
        let next = candidates(&events, &state, first);
        if count >= furthest {
            furthest = count;
            stuck = (first..events.len()).find(|index| !state.has(*index) && events[*index].is_due());
        }
        let fits = |index: &usize| events[*index].apply(state.value, holds).map(|value| (*index, value));
        let free = |(index, _): &(usize, Option<V>)| events[*index].changes_nothing();
        let fitting: Vec<(usize, Option<V>)> = next.iter().filter_map(fits).collect();
        let chosen = match fitting.iter().find(|next| free(next)) {
            Some(one) => std::slice::from_ref(one),
            None => &fitting[..],
        };
        // What is due is tried first, so it is pushed last.
        let (sure, unsure): (Vec<_>, Vec<_>) = chosen.iter().partition(|(index, _)| events[*index].is_due());
        for (index, value) in unsure.into_iter().chain(sure.into_iter().rev()) {
            let next = state.with(index, value);
            let came = usize::from(events[index].is_due());
            if seen.insert(next.clone()) {
                stack.push((next, count + came, first));
            }
        }
        if seen.len() > states_max {
            return Verdict::GivenUp;
        }
    }
    Verdict::Violated(stuck.map(|index| indices[index]))
}

/// Those that no other one has to come before: that began before any of those left ended.
fn candidates<C: Copy, V: Copy + Eq>(events: &[Event<C, V>], state: &State<V>, first: usize) -> Vec<usize> {
    let mut bound = u64::MAX;
    let mut found = Vec::new();
    for index in (first..events.len()).filter(|index| !state.has(*index)) {
        if events[index].invoked > bound {
            break;
        }
        bound = bound.min(events[index].end());
        found.push(index);
    }
    found.retain(|index| events[*index].invoked <= bound);
    found
}

impl<C: Copy, V: Copy + Eq> Event<C, V> {
    /// Whether every order must contain it.
    fn is_due(&self) -> bool {
        !matches!(self.effect, Effect::Unknown(..))
    }

    fn end(&self) -> u64 {
        if self.is_due() { self.answered } else { u64::MAX }
    }

    /// A deletion of an absent key does not count: it may be needed later.
    fn changes_nothing(&self) -> bool {
        matches!(self.effect, Effect::Saw(_) | Effect::Held(_) | Effect::Refused(..))
    }

    /// The value after it; `None` if it cannot come here.
    fn apply(&self, value: Option<V>, holds: fn(C, Option<V>) -> bool) -> Option<Option<V>> {
        match self.effect {
            Effect::Saw(seen) => (seen == value).then_some(value),
            Effect::Held(condition) => holds(condition, value).then_some(value),
            Effect::Wrote(condition, new) => holds(condition, value).then_some(new),
            Effect::Refused(condition, present) => {
                (!holds(condition, value) && value.is_some() == present).then_some(value)
            }
            // Where it would change nothing, it may as well never happen.
            Effect::Unknown(condition, new) => (holds(condition, value) && new != value).then_some(new),
        }
    }
}

/// Which events have come, and the value behind them.
#[derive(Clone, PartialEq, Eq, Hash)]
struct State<V> {
    done: Box<[u64]>,
    value: Option<V>,
}

impl<V> State<V> {
    fn has(&self, index: usize) -> bool {
        self.done[index / 64] & (1 << (index % 64)) != 0
    }

    fn with(&self, index: usize, value: Option<V>) -> Self {
        let mut done = self.done.clone();
        done[index / 64] |= 1 << (index % 64);
        Self { done, value }
    }
}
