//! `entangle cluster plan`, with and without a cluster.

use testkit::wait::blocking;

use crate::cluster::{change, founded, join};
use crate::support::Place;

#[test]
fn a_plan_needs_no_cluster_and_flags_override_the_file() {
    let place = Place::new();
    std::fs::write(place.path("rtt.csv"), ";a;b;c\r\na;0;20,5;60\r\nb;;0;80\r\n").unwrap();
    let line = "cluster plan --json --member a --member b --member c --rtt-file rtt.csv --rtt c:a=50";
    let plan = place.run(&line.split(' ').collect::<Vec<_>>()).json();
    assert_eq!(plan["writes"][0]["small_us"], 26_500, "{plan}");
    assert_eq!(plan["writes"][2]["small_us"], 56_000, "{plan}");
    assert!(plan["usable_bytes"].is_null(), "{plan}");

    let refused = place.run(&["cluster", "plan", "--member", "x", "--rtt-file", "rtt.csv"]);
    assert!(refused.code == 2 && refused.sentence().contains("no round trip"), "{refused:?}");
}

#[tokio::test]
async fn a_plan_measures_the_members_and_the_nodes_that_have_joined() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join(&place, "second", "data");
    let command = ["cluster", "plan", "--json", "--endpoint", first.endpoint(), "--keys", "data-keys"];
    let plan = |flags: &[&str]| place.run(&[&command[..], flags].concat());
    blocking(|| plan(&["--add", "second"]).provided(|ended| ended.json()["writes"][1]["large_us"].is_u64()));

    change(&place, &first, &["add", "second"]);
    let present = blocking(|| plan(&[]).provided(|ended| ended.json()["usable_bytes"].as_u64() > Some(0))).json();
    assert_eq!(present["stored_as"], "2 copies");
    assert_eq!(present["losses"][0]["serves"], false);

    let proposed = plan(&["--add", "far,arbiter", "--min-copies", "1"]).json();
    assert!(proposed["losses"].as_array().unwrap().iter().all(|loss| loss["serves"] == true), "{proposed}");
    assert!(proposed["writes"][0]["small_us"].is_null(), "{proposed}");
    assert_eq!((plan(&["--remove", "third"]).code, plan(&["--add", "second"]).code), (4, 2));
    assert_eq!(plan(&["--copies", "2", "--min-copies", "3"]).code, 2);
}
