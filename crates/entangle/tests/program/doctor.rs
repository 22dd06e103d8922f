//! `entangle doctor` at real nodes. Its unit tests have each kind of finding.

use std::fs;

use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::blocking;

use crate::cluster::{change, founded, join};
use crate::support::{Ended, Place, Serving};

/// The findings of one check.
fn findings<'a>(report: &'a Value, check: &str) -> Vec<&'a Value> {
    report["findings"].as_array().unwrap().iter().filter(|finding| finding["check"] == check).collect()
}

#[test]
fn findings_end_when_their_cause_is_removed() {
    let place = Place::new();
    let write_certificate = |expires: (i32, u8, u8)| {
        let mut parameters = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(expires.0, expires.1, expires.2);
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(place.path("admin.key"), key.serialize_pem()).unwrap();
        fs::write(place.path("admin.pem"), parameters.self_signed(&key).unwrap().pem()).unwrap();
    };
    write_certificate((2001, 2, 3));
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(place.path("cert.pem"), certified.cert.pem()).unwrap();
    fs::write(place.path("key.pem"), certified.signing_key.serialize_pem()).unwrap();
    let flags = "--s3-tls-cert cert.pem --s3-tls-key key.pem --admin-tls-cert admin.pem --admin-tls-key admin.key";
    let node = place.serve(&flags.split(' ').collect::<Vec<_>>());
    let run = |line: &str| place.run(&line.split(' ').collect::<Vec<_>>());
    run(&format!("login {} --keys data-keys --ca cert.pem", node.endpoint())).succeeded().unwrap();

    let first = run("doctor --json");
    let report = first.json();
    assert_eq!((first.code, &report["ok"], &report["result"]), (1, &json!(false), &json!("problem")), "{first:?}");
    for (check, result) in [
        ("certificates", "problem"),
        ("backups", "problem"),
        ("keys", "warning"),
        ("drill", "warning"),
        ("kit", "warning"),
    ] {
        assert_eq!(report["checks"][check], result, "{check}: {first:?}");
    }
    let [expired] = findings(&report, "certificates")[..] else { panic!("{first:?}") };
    assert!(expired["message"].as_str().unwrap().contains("admin port expired at 2001-02-03"), "{expired}");

    write_certificate((2200, 1, 1));
    fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    run("backup --to repository --key-file backup.key").succeeded().unwrap();
    // A new single node has one region, plain keys and no kit, and its space is that of the test's machine.
    let doctor = "doctor --skip regions,keys,space,kit";
    blocking(|| run(doctor).provided(|ended| ended.code == 1 && ended.out.contains(": 1 with warnings, 6 ok")));
    run("drill --from repository --key-file backup.key --report").succeeded().unwrap();
    blocking(|| run(doctor).succeeded());
}

#[test]
fn every_member_of_every_group_is_checked_or_unknown() {
    let place = Place::new();
    let first = founded(&place);
    let [_second, third] = ["second", "third"].map(|name| {
        let node = join(&place, name, "data");
        change(&place, &first, &["add", name]);
        node
    });
    let run = |arguments: &[&str], key: &[&str]| -> Ended {
        place.run(&[arguments, &["--json", "--endpoint", first.endpoint()], key].concat())
    };
    let administer = |arguments: &[&str]| blocking(|| run(arguments, &["--keys", "data-keys"]).succeeded()).json();
    let added = administer(&["group", "add", "eu", "--regions", "paris", "--members", "1"]);
    let flags = ["--data", "eu", "--name", "eu-1", "--region", "paris", "--mesh", &free_address()];
    let _eu = Serving::start(&place, &flags, &[("ENTANGLE_JOIN", added["tokens"][0]["token"].as_str().unwrap())]);
    let monitor = administer(&["keys", "add", "monitor", "--monitor"]);
    let key = ["--access-key", "monitor", "--secret-key", monitor["secret_key"].as_str().unwrap()];
    // Waits until the findings about keys have these levels and subjects.
    let keys_are = |arguments: &[&str], expected: Value| {
        blocking(|| {
            run(arguments, &key).provided(|ended| {
                let report = ended.json();
                let summary = |finding: &Value| json!([finding["level"], finding["subjects"]]);
                report["findings"].is_array()
                    && findings(&report, "keys").into_iter().map(summary).collect::<Value>() == expected
            })
        })
        .json()
    };
    let [one, two, three] = ["first", "second", "third"].map(|name| format!("{name} (group root)"));
    keys_are(&["doctor"], json!([["warning", [one, two, three, "eu-1 (group eu)"]]]));
    keys_are(&["doctor", "--group", "eu"], json!([["warning", ["eu-1 (group eu)"]]]));

    third.kill();
    let report = keys_are(&["doctor"], json!([["warning", [one, two, "eu-1 (group eu)"]], ["unknown", [three]]]));
    for check in ["addresses", "clocks", "certificates", "space", "leases"] {
        let is_third = |finding: &&Value| finding["level"] == "unknown" && finding["subjects"] == json!([three]);
        assert!(findings(&report, check).iter().any(is_third), "{check}: {report:#}");
    }
}
