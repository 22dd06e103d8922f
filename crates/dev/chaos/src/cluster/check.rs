//! Linearizability per key: translates the calls of a run for [`linearizability`].

pub(super) use linearizability::Verdict;
use linearizability::{Effect, Event};

use super::history::{Action, Call, Condition, Outcome, Value};

/// States looked at before a search is given up.
const STATES_MAX: usize = 3_000_000;

/// Searches the calls of one key. A violation has the index of a call.
pub(super) fn search(calls: &[Call]) -> Verdict {
    let (indices, events): (Vec<_>, Vec<_>) =
        calls.iter().enumerate().filter_map(|(index, call)| Some((index, event(call)?))).unzip();
    match linearizability::search(&events, holds, STATES_MAX) {
        Verdict::Violated(stuck) => Verdict::Violated(stuck.map(|event| indices[event])),
        verdict => verdict,
    }
}

fn holds(condition: Condition, value: Option<Value>) -> bool {
    match condition {
        Condition::Always => true,
        Condition::Absent => value.is_none(),
        Condition::Is(wanted) => value == Some(wanted),
    }
}

fn event(seen: &Call) -> Option<Event<Condition, Value>> {
    let written = match seen.action {
        Action::Put(condition, value) => (condition, Some(value)),
        Action::Delete | Action::Get | Action::List => (Condition::Always, None),
    };
    let effect = match seen.outcome {
        Outcome::Saw(value) => Effect::Saw(value),
        Outcome::Done => Effect::Wrote(written.0, written.1),
        Outcome::Refused { present } => Effect::Refused(written.0, present),
        Outcome::Unknown if seen.action.is_write() => Effect::Unknown(written.0, written.1),
        Outcome::Unknown | Outcome::Declined => return None,
    };
    Some(Event { invoked: seen.begin, answered: seen.end, effect })
}

#[cfg(test)]
mod tests {
    use super::super::history::{Key, Micros};
    use super::*;
    use bench::load::{Op, Seen};
    use bench::random::Random;

    const A: Value = Value(1);
    const B: Value = Value(2);

    fn call(begin: Micros, end: Micros, action: Action, outcome: Outcome) -> Call {
        Call { key: Key { generation: 0, number: 0 }, place: 0, begin, end, action, outcome }
    }

    fn put(begin: Micros, end: Micros, value: Value) -> Call {
        call(begin, end, Action::Put(Condition::Always, value), Outcome::Done)
    }

    fn lost(begin: Micros, value: Value) -> Call {
        call(begin, begin + 1, Action::Put(Condition::Always, value), Outcome::Unknown)
    }

    fn get(begin: Micros, end: Micros, value: Option<Value>) -> Call {
        call(begin, end, Action::Get, Outcome::Saw(value))
    }

    fn create(begin: Micros, end: Micros, value: Value, outcome: Outcome) -> Call {
        call(begin, end, Action::Put(Condition::Absent, value), outcome)
    }

    #[test]
    fn a_stale_read_has_no_explanation() {
        let stale = [put(0, 10, A), put(20, 30, B), get(40, 50, Some(A))];
        assert_eq!(search(&stale), Verdict::Violated(Some(2)));
        let concurrent = [put(0, 10, A), put(20, 60, B), get(40, 50, Some(A))];
        assert_eq!(search(&concurrent), Verdict::Linearizable);
    }

    #[test]
    fn reads_do_not_go_back() {
        let back = [put(0, 100, A), get(10, 20, Some(A)), get(30, 40, None)];
        assert_eq!(search(&back), Verdict::Violated(Some(2)));
        let unknown = [lost(0, A), get(10, 20, Some(A)), get(30, 40, None)];
        assert_eq!(search(&unknown), Verdict::Violated(Some(2)));
    }

    #[test]
    fn an_acknowledged_write_is_not_lost() {
        let gone = [put(0, 10, A), get(20, 30, None)];
        assert_eq!(search(&gone), Verdict::Violated(Some(1)));
        let deleted = [put(0, 10, A), call(5, 6, Action::Delete, Outcome::Unknown), get(20, 30, None)];
        assert_eq!(search(&deleted), Verdict::Linearizable);
    }

    #[test]
    fn a_deletion_may_have_to_wait_for_what_it_deletes() {
        let delete = call(0, 30, Action::Delete, Outcome::Done);
        assert_eq!(search(&[delete, put(5, 20, A), get(40, 50, None)]), Verdict::Linearizable);
        assert_eq!(search(&[delete, put(5, 20, A), get(40, 50, Some(A))]), Verdict::Linearizable);
    }

    #[test]
    fn of_two_creations_one_is_refused() {
        let both = [create(0, 10, A, Outcome::Done), create(5, 15, B, Outcome::Done)];
        assert!(matches!(search(&both), Verdict::Violated(_)));
        let one = [create(0, 10, A, Outcome::Done), create(5, 15, B, Outcome::Refused { present: true })];
        assert_eq!(search(&one), Verdict::Linearizable);
    }

    #[test]
    fn a_replacement_finds_what_it_asked_for() {
        let replace = |outcome| call(20, 30, Action::Put(Condition::Is(A), B), outcome);
        let kept = [put(0, 10, A), replace(Outcome::Done), get(40, 50, Some(B))];
        assert_eq!(search(&kept), Verdict::Linearizable);
        let twice = [put(0, 10, A), replace(Outcome::Done), replace(Outcome::Done)];
        assert!(matches!(search(&twice), Verdict::Violated(_)));
        let wrong = [put(0, 10, A), replace(Outcome::Refused { present: false })];
        assert!(matches!(search(&wrong), Verdict::Violated(_)));
    }

    #[test]
    fn what_nobody_was_told_may_happen_late_or_never() {
        let late = [lost(0, A), put(10, 20, B), get(30, 40, Some(B)), get(50, 60, Some(A))];
        assert_eq!(search(&late), Verdict::Linearizable);
        let never = [lost(0, A), get(30, 40, None)];
        assert_eq!(search(&never), Verdict::Linearizable);
        let twice = [lost(0, A), get(10, 20, Some(A)), put(30, 40, B), get(50, 60, Some(A))];
        assert!(matches!(search(&twice), Verdict::Violated(_)), "it happens once");
    }

    #[test]
    fn what_was_declined_never_happens() {
        let declined = call(0, 5, Action::Put(Condition::Always, A), Outcome::Declined);
        assert_eq!(search(&[declined, get(10, 20, None)]), Verdict::Linearizable);
        assert!(matches!(search(&[declined, get(10, 20, Some(A))]), Verdict::Violated(_)));
    }

    #[test]
    fn long_histories_are_quick() {
        let mut calls = Vec::new();
        for number in 0..5_000_u64 {
            let at = number * 10;
            calls.push(put(at, at + 15, Value(number + 10)));
            calls.push(get(at + 16, at + 19, Some(Value(number + 10))));
            if number % 200 == 0 {
                calls.push(lost(at, Value(number + 1_000_000)));
            }
        }
        // Every read sees its own write, and the next write overlaps that read: there is an order.
        assert_eq!(search(&calls), Verdict::Linearizable);
    }

    /// Histories of a register that now and then shows an older value, or a later one: small ones, so that both answers are frequent.
    fn drawn(seed: u64) -> Vec<Call> {
        let mut random = Random::new(seed);
        let mut calls: Vec<Call> = Vec::new();
        let (mut at, mut value) = (10, 0);
        for number in 1..=3 + random.below(7) {
            at += 1 + random.below(12);
            let (begin, end) = (at - random.below(10), at + 1 + random.below(10));
            calls.push(if random.chance(50) {
                value = number;
                let outcome = if random.chance(25) { Outcome::Unknown } else { Outcome::Done };
                call(begin, end, Action::Put(Condition::Always, Value(number)), outcome)
            } else {
                let seen = if random.chance(20) { random.below(number + 1) } else { value };
                get(begin, end, Some(Value(seen)))
            });
        }
        calls
    }

    /// The check of the load generator needs no search, since every write can be told from any other. It has to say the same.
    #[test]
    fn the_check_without_a_search_agrees() {
        let mut counts = [0; 2];
        for seed in 0..20_000 {
            let calls = drawn(seed);
            let seen = calls.iter().map(|call| {
                let (op, mark) = match (call.action, call.outcome) {
                    (Action::Put(_, value), _) => (Op::Update, value.0),
                    (_, Outcome::Saw(Some(value))) => (Op::Get, value.0),
                    other => panic!("{other:?} is not drawn"),
                };
                let status = if call.outcome == Outcome::Unknown { 0 } else { 200 };
                let (sent_us, ended_us) = (call.begin, call.end);
                Seen { due_us: sent_us, sent_us, ended_us, status, place: 0, op, set: 0, object: 0, mark }
            });
            let violations = bench::load::check(&seen.collect::<Vec<_>>());
            let first = [put(0, 0, Value(0))];
            let is_right = search(&[&first[..], &calls].concat()) == Verdict::Linearizable;
            assert_eq!(violations.is_empty(), is_right, "seed {seed}: {violations:?}, {calls:#?}");
            counts[usize::from(is_right)] += 1;
        }
        assert!(counts.iter().all(|count| *count > 2_000), "{counts:?}");
    }
}
