//! Storage rules.

use types::storage::Rule;

#[test]
fn a_rule_survives_a_region_if_no_region_holds_more_than_the_parity() {
    let survives = |data, parity, regions: &[&str]| Rule { data, parity, ..Rule::MEMBERS }.survives_region(regions);
    assert!(survives(2, 1, &["a", "b", "c"]));
    assert!(!survives(2, 1, &["a", "b", "b"]));
    assert!(survives(2, 1, &["a", "b", "b", "c"]));
    assert!(survives(4, 2, &["a", "a", "b", "b", "c", "c"]));
    assert!(!survives(4, 2, &["a", "a", "a", "b", "b", "c"]));
    assert!(survives(1, 2, &["a", "a", "b"]));
    assert!(!survives(1, 1, &["a", "a"]));
    assert!(!survives(1, 0, &["a", "b"]));
}
