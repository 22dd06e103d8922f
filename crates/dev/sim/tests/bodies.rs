//! Bodies in flight: a put takes effect only with its body on a majority, takes no additional round trip, and delays nothing else.

use dace::Mutant;
use sim::group::{self, Coverage, Options};
use sim::random::Random;
use sim::schedule::{Done, Setting, Step, draw, parse, run};
use types::SlotSet;

/// Indices into [`Done::decided`].
const FAST: usize = 0;
const ECHOED: usize = 7;

fn play(replicas: usize, faults: usize, text: &str) -> Done {
    run(Setting::new(replicas, faults), &parse(&text.replace(';', "\n")).unwrap()).unwrap()
}

/// Three replicas exchange all that they have for `rounds` times 20 ms.
fn exchange(rounds: usize) -> String {
    let pass = "flush 1; flush 2; flush 3; read 1>2; read 1>3; read 2>1; read 2>3; read 3>1; read 3>2;".repeat(4);
    format!("{pass} advance 20ms; tick 1; tick 2; tick 3;").repeat(rounds)
}

#[test]
fn a_put_is_decided_in_one_round_trip_whether_its_body_or_its_command_arrives_first() {
    for arrivals in ["body 2 0; read 1>2", "read 1>2; advance 399ms; tick 1; tick 2; body 2 0"] {
        let text = format!("body 1 0; put 1 0 with 2; flush 1; {arrivals}; flush 2; read 2>1");
        assert_eq!(play(3, 1, &text).decided[FAST], 1, "{arrivals}");
        assert_eq!(play(3, 1, &format!("{text}; settle")).bodies_in_time, 1, "{arrivals}");
    }
}

#[test]
fn the_three_holders_among_five_members_decide_by_echo() {
    let text = "body 1 0; put 1 0 with 2,3; flush 1; body 2 0; read 1>2; read 1>3; body 3 0; flush 2; flush 3; \
                read 2>3; read 3>2; flush 2; flush 3; read 2>1; read 3>1";
    assert_eq!(play(5, 2, text).decided[ECHOED], 1);
    assert_eq!(play(5, 2, &format!("{text}; settle")).bodies_in_time, 1);
}

#[test]
fn a_body_that_never_arrives_holds_back_no_other_key_no_cut_and_no_barrier() {
    // The coordinator of the other command, and the member in its quorum.
    for (coordinator, voter) in [(1, 2), (2, 1), (2, 3), (3, 2)] {
        for slots in ["1", "*"] {
            let (put, other) = ("body 1 0; put 1 0 with 2", format!("submit {coordinator} {slots}"));
            let text = format!("{put}; {} prefer {coordinator} {voter}; {other}; {}", exchange(1), exchange(10));
            let done = play(3, 1, &text);
            assert_eq!((done.executed, done.bodies_late, done.bodies_in_time), (1, 0, 0), "{other}: {done:?}");
            assert!(done.cuts > 0, "{other}: {done:?}");
            let done = play(3, 1, &format!("{text} settle"));
            assert_eq!((done.executed, done.bodies_late), (2, 1), "{other}: {done:?}");
        }
    }
}

/// Turns the commands on one slot into puts, and lets replicas store their bodies at random later steps.
fn with_bodies(mut steps: Vec<Step>, replicas: usize, random: &mut Random) -> Vec<Step> {
    for index in (0..steps.len()).rev() {
        let Step::Submit(at, SlotSet::Some(slots)) = steps[index].clone() else { continue };
        let Some(&slot) = slots.first() else { continue };
        let mut others: Vec<usize> = (0..replicas).filter(|other| *other != at).collect();
        let holders: Vec<usize> = (0..replicas / 2).map(|_| others.swap_remove(random.index(others.len()))).collect();
        others.retain(|_| random.one_in(6));
        for holder in holders.iter().chain(&others) {
            if !random.one_in(3) {
                let later = index + 1 + random.index((steps.len() - index).min(20));
                steps.insert(later, Step::Body(*holder, slot));
            }
        }
        steps[index] = Step::Put(at, slot, holders);
        if !random.one_in(8) {
            steps.insert(index, Step::Body(at, slot));
        }
    }
    steps
}

#[test]
fn random_schedules_hold_with_bodies() {
    for (replicas, faults) in [(3, 1), (4, 1), (5, 2)] {
        let (setting, mut met) = (Setting::new(replicas, faults), Done::default());
        for seed in 0..100 {
            let steps = with_bodies(draw(setting, seed).0, replicas, &mut Random::new(seed, "schedule bodies"));
            let text = || steps.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
            met.add(&run(setting, &steps).unwrap_or_else(|why| panic!("{setting:?}: {why:?}\n{}", text())));
        }
        assert!(met.bodies_in_time > 5 && met.bodies_late > 5, "{met:?}");
    }
}

#[test]
fn groups_hold_with_bodies() {
    let mut met = Coverage::default();
    for (nodes, faults, seeds) in [(3, 1, 20), (5, 2, 6)] {
        for seed in 0..seeds {
            match group::run(Options { has_bodies: true, ..Options::new(seed, nodes, faults) }) {
                Ok(report) => met.add(&report.coverage),
                Err(failure) => panic!("n = {nodes}, f = {faults}, seed {seed}: {:?}", failure.violation),
            }
        }
    }
    assert!(met.bodies_in_time > 0 && met.bodies_late > 0 && met.bodies_in_time_by_recovery > 0, "{met}");
}

#[test]
fn a_group_run_catches_every_attach_without_the_body() {
    for mutant in [Mutant::ProposesWithoutBody, Mutant::AcksWithoutBody, Mutant::ReportsWithoutBody] {
        let (_, violation) = group::catch(mutant, &[(3, 1)], 0..100).unwrap_or_else(|| panic!("{mutant} survives"));
        assert_eq!(violation.check, "body", "{mutant}");
    }
}
