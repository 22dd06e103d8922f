//! The CLI against nodes whose responses have fewer or more fields than this build's.
//!
//! Each test takes the responses of real nodes, changes them, and serves them from a stub.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use http::Method;
use serde_json::{Value, json};

use crate::cluster::{change, founded, join};
use crate::support::{Ended, Place};

/// Runs a command against a stub that gives one response, and checks that the command asked for it.
fn run_against(place: &Place, command: &str, response: &Value) -> Ended {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (endpoint, body) = (format!("http://{}", listener.local_addr().unwrap()), response.to_string());
    let (asked, was_asked) = std::sync::mpsc::channel();
    let is_status = command.starts_with("status");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<String> =
                stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let len = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            stream.read_exact(&mut vec![0; len.map_or(0, |len| len.parse().unwrap())]).unwrap();
            // The earlier releases lack the first route. Commands ask for the second only to stay with one member.
            let is_unknown = head[0].contains("/group-names") || (head[0].contains("/status") && !is_status);
            let (status, body) = if is_unknown { (404, "<Code>NoSuchRoute</Code>") } else { (200, body.as_str()) };
            if !is_unknown {
                asked.send(()).unwrap();
            }
            let head = format!("HTTP/1.1 {status} Stub\r\nconnection: close\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
            if !is_unknown {
                break;
            }
        }
    });
    let ended = place.run(&command.split_whitespace().chain(["--endpoint", &endpoint]).collect::<Vec<_>>());
    assert!(was_asked.try_recv().is_ok(), "{command}: {ended:?}");
    ended
}

/// The response behind the output of `--json`.
fn without_ok(mut printed: Value) -> Value {
    printed.as_object_mut().unwrap().remove("ok").unwrap();
    printed
}

#[tokio::test]
async fn a_missing_field_is_an_error_and_an_unknown_one_is_passed_on() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    let real = |command: &str| {
        let flags = ["--json", "--endpoint", serving.endpoint(), "--keys", "data-keys"];
        without_ok(place.run(&command.split_whitespace().chain(flags).collect::<Vec<_>>()).json())
    };
    let (status, scrub, erasure) = (real("status")["status"].clone(), real("scrub"), real("erase s3://box/key"));
    for (command, response, fields) in [
        ("status", &status, &["ready"][..]),
        ("scrub", &scrub, &["lost", "unavailable", "error", "done"]),
        ("erase s3://box/key", &erasure, &["final"]),
    ] {
        assert_eq!(run_against(&place, command, response).code, 0, "{command}");
        for field in fields {
            let mut response = response.clone();
            response.as_object_mut().unwrap().remove(*field).unwrap();
            let ended = run_against(&place, command, &response);
            assert_eq!(ended.code, 1, "{command} without {field}: {ended:?}");
            assert!(ended.sentence().contains(&format!("missing field `{field}`")), "{ended:?}");
        }
    }

    let mut newer = scrub;
    newer["quarantined"] = json!(1);
    newer["lost"] = json!(1);
    newer["objects"] =
        json!([{ "bucket": "b", "key": "k", "version": "null", "upload": false, "condition": "frozen", "tier": 2 }]);
    let ended = run_against(&place, "scrub", &newer);
    assert!(ended.code == 3 && ended.out.contains("frozen s3://b/k"), "{ended:?}");
    let mut printed = without_ok(run_against(&place, "scrub --json", &newer).json());
    // The stub has gone by the time that the command looks for copies of the lost object.
    printed.as_object_mut().unwrap().remove("not_searched");
    assert_eq!(printed, newer);
}

#[test]
fn a_route_that_the_node_lacks_is_blamed_on_its_release() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            stream.by_ref().lines().map(Result::unwrap).find(String::is_empty);
            write!(stream.get_mut(), "HTTP/1.1 404 Stub\r\nconnection: close\r\n\r\n<Code>NoSuchRoute</Code>").unwrap();
        }
    });
    let ended = Place::new().run(&["jobs", "--endpoint", &endpoint]);
    assert!(ended.code == 4 && ended.sentence().contains("older release"), "{ended:?}");
}

/// Removes every field that is not in `known`, a release's list of paths such as `.status.peers[].replica`.
fn keep_known(value: &mut Value, path: &str, known: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| known.contains(&format!("{path}.{name}").as_str()));
            for (name, field) in fields {
                keep_known(field, &format!("{path}.{name}"), known);
            }
        }
        Value::Array(items) => {
            // The release's fields of an item are not recorded if its list was empty.
            let path = format!("{path}[]");
            items.retain(|item| !item.is_object() || known.iter().any(|known| known.starts_with(&path)));
            items.iter_mut().for_each(|item| keep_known(item, &path, known));
        }
        _ => {}
    }
}

#[tokio::test]
async fn responses_with_only_the_fields_of_a_release_are_understood() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    let _second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["zone", "s3://photos/", "--leases", "everyone"]);
    assert_eq!(place.run(&["scrub", "--endpoint", first.endpoint(), "--keys", "data-keys"]).code, 0);

    // The server passes these on from other members without parsing them, so the compiler does not check their types.
    let client = first.client();
    let (activity, autopilot) = (client.api().activity().await.unwrap(), client.api().autopilot().await.unwrap());
    assert_eq!(json!(*activity), activity.into_json());
    let mut parsed = json!(*autopilot);
    let notes = client::Parsed::<api::autopilot::MemberNotes>::from_json(autopilot.into_json()).unwrap();
    parsed["avoided"] = json!(notes.avoided);
    assert_eq!(parsed, notes.into_json());

    let mut checked = 0;
    for release in std::fs::read_dir("../../tests/releases").unwrap() {
        let Ok(surface) = std::fs::read(release.unwrap().path().join("surface.json")) else { continue };
        let surface: Value = serde_json::from_slice(&surface).unwrap();
        for (command, route, root) in [
            ("status", "status", ".status"),
            ("cluster nodes", "members", ""),
            ("cluster zones", "zones", ""),
            ("keys list", "keys", ""),
            ("autopilot status", "autopilot", ""),
            ("vault list", "storage", ""),
            ("scrub", "scrub", ""),
        ] {
            let Some(known) = surface["documents"][command].as_array() else { continue };
            let known: Vec<&str> = known.iter().map(|path| path.as_str().unwrap()).collect();
            let mut response = first.client().call_native(Method::GET, route, &[], None).await.unwrap();
            keep_known(&mut response, root, &known);
            let ended = run_against(&place, &format!("{command} --json"), &response);
            let printed = without_ok(ended.json());
            assert_eq!(if root.is_empty() { &printed } else { &printed["status"] }, &response, "{command}: {ended:?}");
            checked += 1;
        }
    }
    assert!(checked >= 4, "the releases' data is missing");
}
