//! The autopilot's mode and history.

use catalog::autopilot::{HISTORY_MAX, history, mode};
use types::command::{Autopilot, AutopilotMode};
use types::{Command, Op, Outcome, Refusal, SlotSet};

use crate::common::World;
use crate::common::ops::decision;

#[test]
fn a_decision_is_in_the_ledger_and_touches_one_slot_and_no_zone() {
    let mut world = World::empty();
    let op = Op::Autopilot(Autopilot::Record(vec![decision("photos", 1)]));
    assert_eq!(world.run(op.clone()), Outcome::Done);
    let fact = &world.last.as_ref().unwrap().facts[0];
    let command = Command::from_bytes(fact.detail.configuration.as_ref().unwrap()).unwrap();
    assert_eq!(command.op, op);
    assert_eq!(command.slots(), SlotSet::of(vec![Autopilot::slot()]));
    assert!(!catalog::zone::touches(b"photos/", &catalog::zone::summary(&command)));
    assert_eq!(catalog::logic_needed(&op), 5);
}

#[test]
fn the_state_keeps_the_mode_and_the_newest_decisions() {
    let mut world = World::empty();
    assert_eq!(mode(&world.state).unwrap(), None);
    world.run(Op::Autopilot(Autopilot::SetMode(AutopilotMode::Shadow)));
    for range in 0..110 {
        world.run(Op::Autopilot(Autopilot::Record(vec![decision("photos", range)])));
    }
    let kept = history(&world.state).unwrap();
    assert_eq!((kept.len(), kept[0].1.range), (HISTORY_MAX, 10));
    assert_eq!(mode(&world.state).unwrap(), Some(AutopilotMode::Shadow));
    for decisions in [vec![], vec![decision("No Bucket", 1)], vec![decision("photos", 1); 17]] {
        assert!(matches!(world.refused(Op::Autopilot(Autopilot::Record(decisions))), Refusal::Invalid(_)));
    }
}
