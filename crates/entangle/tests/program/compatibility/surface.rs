//! The names that scripts and dashboards depend on. New names may appear; none of a release's may go.

use std::collections::{BTreeMap, BTreeSet};

use client::Request;
use http::Method;
use serde_json::Value;
use testkit::wait::eventually;

use super::{VERSIONS, list, release_json, text};
use crate::cluster::{change, founded, join};
use crate::support::{Place, client};

#[test]
fn every_command_and_flag_still_exists() {
    let place = Place::new();
    // A renamed flag may live on as a hidden alias, so the parser is asked about those that the help does not list. The first
    // `--help` may be taken as the flag's value; the second keeps the command from running.
    let is_known = |command: &[&str], flag: &str| {
        let ended = place.run(&[command, &[flag, "--help", "--help"]].concat());
        assert!(matches!(ended.code, 0 | 2), "{command:?} {flag}: {ended:?}");
        !format!("{}{}", ended.out, ended.err).contains(&format!("unexpected argument '{flag}'"))
    };
    for (command, flags) in released("commands") {
        let command: Vec<&str> = command.split_whitespace().collect();
        let help = place.run(&[&command[..], &["--help"]].concat());
        assert_eq!(help.code, 0, "{command:?}: {help:?}");
        assert!(!is_known(&command, "--never-a-flag"), "{command:?} accepts anything");
        let options = help.out.lines().filter_map(|line| line.strip_prefix("      ")?.split(' ').next());
        let listed: BTreeSet<&str> = options.collect();
        for flag in flags {
            assert!(listed.contains(&*flag) || is_known(&command, &flag), "{command:?} has lost {flag}");
        }
    }
}

#[tokio::test]
async fn every_metric_and_json_field_still_exists() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    // Lists only show their fields when they have items: peers, and a key range with leases.
    let _peers = ["second", "third"].map(|name| {
        let peer = join(&place, name, "data");
        change(&place, &first, &["add", name]);
        peer
    });
    change(&place, &first, &["zone", "s3://photos/", "--leases", "everyone"]);
    first.client().create_bucket("plain").await.unwrap();
    let quota = ["bucket", "quota", "plain", "--size", "1GiB", "--objects", "9"];
    let set = place.run(&[&quota[..], &["--endpoint", first.endpoint(), "--keys", "data-keys"]].concat());
    assert_eq!(set.code, 0, "{set:?}");

    for (command, fields) in released("documents") {
        let flags = ["--json", "--endpoint", first.endpoint(), "--keys", "data-keys"];
        let arguments: Vec<&str> = command.split_whitespace().chain(flags).collect();
        // Round-trip times appear after the first probes.
        eventually(async || {
            let mut found = BTreeSet::new();
            collect_paths("", &place.run(&arguments).json(), &mut found);
            let lost: Vec<_> = fields.difference(&found).collect();
            if lost.is_empty() { Ok(()) } else { Err(format!("`{command} --json` has lost {lost:?}")) }
        })
        .await;
    }

    let admin = client(&format!("http://{}", first.text("admin")), None);
    let metrics = admin.send_ok(Request::new(Method::GET, "/metrics")).await.unwrap().bytes(1 << 20).await.unwrap();
    let lines = std::str::from_utf8(&metrics).unwrap().lines();
    let names = lines.filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next().map(str::to_owned));
    let names: BTreeSet<String> = names.collect();
    for version in VERSIONS {
        let surface = release_json(version, "surface.json");
        let lost: Vec<_> = list(&surface["metrics"]).iter().map(text).filter(|name| !names.contains(*name)).collect();
        assert!(lost.is_empty(), "metrics of {version} are lost: {lost:?}");
    }
}

/// The flags or JSON fields of each command, of all releases together.
fn released(section: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut commands = BTreeMap::<String, BTreeSet<String>>::new();
    for version in VERSIONS {
        for (command, names) in release_json(version, "surface.json")[section].as_object().unwrap() {
            commands.entry(command.clone()).or_default().extend(list(names).iter().map(|name| text(name).to_owned()));
        }
    }
    commands
}

/// The path of every field, such as `.status.peers[].replica`.
fn collect_paths(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{path}.{name}");
                collect_paths(&path, field, found);
                found.insert(path);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_paths(&format!("{path}[]"), item, found)),
        _ => {}
    }
}
