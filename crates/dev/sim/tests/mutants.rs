//! The checkers have teeth: every defect put into the driver of the node is found within a few seeds.

use sim::{Mutant, catch};

#[test]
fn every_mutant_is_caught() {
    for mutant in Mutant::ALL {
        assert!(catch(mutant, 0..200).is_some(), "{}: its own checks are silent in 200 seeds", mutant.name());
    }
}

#[test]
fn names_are_read_back() {
    for mutant in Mutant::ALL {
        assert_eq!(mutant.name().parse(), Ok(mutant));
    }
    assert!("no-such".parse::<Mutant>().is_err());
}
