//! What a new node may get wrong: its address, its region and its version; and how to be rid of it.

use std::fs;

use serde_json::Value;
use testkit::ports::free_address;
use testkit::wait::blocking;

use crate::cluster::{change, founded, join, token_of};
use crate::support::{Ended, Place, Serving};

fn at(place: &Place, node: &Serving, line: &str) -> Ended {
    let connection = ["--endpoint", node.endpoint(), "--keys", "data-keys"];
    place.run(&line.split(' ').chain(connection).collect::<Vec<_>>())
}

fn member(place: &Place, first: &Serving, name: &str, region: &str, mesh: &str) -> Serving {
    let token = token_of(place, "data");
    let node = place.serve(&["--data", name, "--name", name, "--region", region, "--mesh", mesh, "--join", &token]);
    change(place, first, &["add", name]);
    node
}

/// The health of the only group, once it has figures and `is_expected`.
fn health(place: &Place, node: &Serving, is_expected: impl Fn(&str, &Value) -> bool) -> Value {
    blocking(|| {
        let status = at(place, node, "--json status").succeeded().map_err(|ended| format!("{ended:?}"))?.json();
        let group = status["status"]["health"]["cluster"]["groups"][0].clone();
        let is_found = group["tolerates"].is_object() && is_expected(&group["problems"].to_string(), &group);
        if is_found { Ok(group) } else { Err(status.to_string()) }
    })
}

#[test]
fn a_fresh_node_has_the_newest_cluster_version() {
    let place = Place::new();
    let node = place.serve(&[]);
    let listed = at(&place, &node, "--json cluster nodes").json();
    assert_eq!(listed["cluster_version"], listed["logic_max"]);
    let shown = at(&place, &node, "cluster nodes");
    assert!(shown.out.contains(&format!("Cluster version {}.", listed["logic_max"])), "{shown:?}");
    assert_eq!(at(&place, &node, "--json cluster plan").json()["layout"]["logic"], listed["logic_max"]);
    let upgraded = at(&place, &node, "cluster upgrade");
    assert!(upgraded.code == 0 && !upgraded.out.contains("raised"), "{upgraded:?}");
}

#[test]
fn a_node_that_has_only_joined_can_be_forgotten() {
    let place = Place::new();
    let first = founded(&place);
    join(&place, "spare", "data").kill();
    assert!(change(&place, &first, &["remove", "spare"]).contains("rotate-keys"));
    let has_no_link = |node: &Serving| {
        blocking(|| {
            at(&place, node, "status --verbose").provided(|ended| ended.code == 0 && !ended.out.contains("spare"))
        })
    };
    has_no_link(&first);
    first.stop();
    let first = place.serve(&["--mesh", "127.0.0.1:0"]);
    has_no_link(&first);

    // The node cannot come back, but its name is free, and its number is not given again.
    let old = place.serve(&["--data", "spare", "--mesh", "127.0.0.1:0"]);
    let refused = at(&place, &first, "cluster add spare");
    assert!(refused.code == 1 && refused.sentence().contains("can only return as a new node"), "{refused:?}");
    let token = token_of(&place, "data");
    let new = place.serve(&["--data", "again", "--name", "spare", "--mesh", &free_address(), "--join", &token]);
    assert_eq!((&old.document["replica"], &new.document["replica"]), (&Value::from(2), &Value::from(3)));
    let nodes = change(&place, &first, &["add", "spare"]);
    assert!(nodes.contains("2 members") && nodes.contains("spare (r2)  removed"), "{nodes}");
}

#[test]
fn the_name_of_a_successor_does_not_remove_its_running_member() {
    let place = Place::new();
    let (first, mesh) = (founded(&place), free_address());
    let second = member(&place, &first, "second", "paris", &mesh);
    let _third = member(&place, &first, "third", "madrid", &free_address());
    second.stop();
    // A join under the name of a failed member, whose start then fails because its port is in use.
    let (token, s3) = (token_of(&place, "data"), first.text("s3"));
    let flags = ["serve", "--data", "again", "--name", "second", "--s3", s3, "--admin", "off", "--mesh", "127.0.0.1:0"];
    blocking(|| {
        let ended = place.run(&[&flags[..], &["--join", &token]].concat());
        ended.provided(|_| place.path("again-keys/cluster.toml").exists())
    });
    let _second = place.serve(&["--data", "second", "--mesh", &mesh]);
    health(&place, &first, |_, group| group["tolerates"]["members"] == 1);
    let refused = at(&place, &first, "cluster remove second --force");
    assert!(refused.code != 0 && refused.sentence().contains("give the number"), "{refused:?}");
    let nodes = change(&place, &first, &["remove", "4"]);
    assert!(nodes.contains("3 members") && nodes.contains("second (r4)  removed"), "{nodes}");
}

#[test]
fn a_region_has_one_spelling() {
    let place = Place::new();
    let first = founded(&place);
    let token = token_of(&place, "data");
    let flags = ["--data", "second", "--name", "second", "--mesh", "127.0.0.1:0", "--join", &token];
    let refused =
        place.run(&[&["serve", "--s3", "127.0.0.1:0", "--admin", "off", "--region", "US-east4"], &flags[..]].concat());
    assert!(refused.code == 1 && refused.err.contains("with --region us-east4"), "{refused:?}");
    let vault = at(&place, &first, &format!("vault add cold {} --region US-EAST4", place.path("cold").display()));
    assert!(vault.code != 0 && vault.err.contains("write --region us-east4"), "{vault:?}");

    // The refusal has not used the token.
    let _second = place.serve(&[&flags[..], &["--region", "paris"]].concat());
    change(&place, &first, &["add", "second"]);
    let mesh = free_address();
    let third = member(&place, &first, "third", "madrid", &mesh);
    health(&place, &first, |_, group| group["tolerates"]["regions"] == 1);

    // An older release has admitted the second spelling. A member puts what its own record says into the directory.
    third.stop();
    let record = place.path("third-keys/cluster.toml");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("madrid", "US-east4")).unwrap();
    let _third = place.serve(&["--data", "third", "--mesh", &mesh]);
    let group = health(&place, &first, |problems, group| {
        problems.contains("cluster replace third NEW")
            && problems.contains("only in case")
            && group["tolerates"]["members"] == 1
    });
    assert_eq!(group["tolerates"]["regions"], 0, "{group}");
    assert_ne!(at(&place, &first, "status --check").code, 0);
}

#[test]
fn members_without_an_address_are_not_called_redundant() {
    let place = Place::new();
    let first = founded(&place);
    let second = member(&place, &first, "second", "paris", "0.0.0.0:0");
    let _third = member(&place, &first, "third", "madrid", "0.0.0.0:0");
    assert!(second.log().contains("give it --mesh-advertise"), "{}", second.log());
    // No grace period applies, so the first figures must be right.
    let group = health(&place, &first, |_, _| true);
    assert!(group["problems"].to_string().contains("second and third have no mesh address"), "{group}");
    assert_eq!(group["tolerates"]["members"], 0, "{group}");

    second.stop();
    let _second = place.serve(&["--data", "second", "--mesh", &free_address()]);
    health(&place, &first, |problems, group| {
        !problems.contains("no mesh address") && group["tolerates"]["members"] == 1
    });
}

#[test]
fn the_console_names_the_address_in_every_command_that_starts_a_node() {
    let pages = fs::read_dir("../requests/admin/console/pages").unwrap();
    let text: String = pages.map(|page| fs::read_to_string(page.unwrap().path()).unwrap()).collect();
    let starts_node = |line: &&str| line.contains("entangle serve") || line.contains("--bootstrap");
    let commands: Vec<&str> = text.lines().filter(starts_node).collect();
    assert!(commands.len() >= 3 && commands.iter().all(|line| line.contains("--mesh-advertise")), "{commands:#?}");
}
