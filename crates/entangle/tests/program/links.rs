//! `entangle mesh`, `entangle kme`, and nodes that use QKD keys

use std::time::{Duration, Instant};

use client::Request;
use http::Method;
use serde_json::Value;
use testkit::ports::free_address;
use testkit::wait::blocking;

use crate::cluster::{change, read_at, token_of};
use crate::support::{Ended, Place, Serving, client};

fn mesh(place: &Place, at: &Serving, arguments: &[&str]) -> Ended {
    place.run(&[&["mesh"], arguments, &["--endpoint", at.endpoint(), "--keys", "data-keys"]].concat())
}

/// Waits until the links that both nodes report satisfy `holds`.
fn until_both(place: &Place, at: &Serving, holds: impl Fn(&Value) -> bool) {
    let both = |shown: &Value| (0..2).all(|node| holds(&shown["topology"]["nodes"][node]["links"][0]));
    blocking(|| mesh(place, at, &["status", "--json"]).provided(|shown| both(&shown.json())));
}

#[tokio::test]
async fn a_cluster_uses_keys_of_the_simulator_and_reports_its_failure() {
    let place = Place::new();
    let command = place.command(&["--json", "kme", "--simulate", "--sae", "first,second", "--listen", "127.0.0.1:0"]);
    let kme = Serving::spawn(command, place.path("kme-log"));
    let serve = |name: &str, arguments: &[&str]| {
        let [certificate, key] = ["crt", "key"].map(|extension| format!("entangle-kme/sae-{name}.{extension}"));
        let files = ["--qkd-ca", "entangle-kme/ca.crt", "--qkd-cert", &certificate, "--qkd-key", &key];
        let common = ["--mesh", "127.0.0.1:0", "--qkd-url", kme.text("url"), "--qkd-renew", "1s"];
        place.serve(&[&files[..], &common, arguments].concat())
    };
    assert_eq!(place.run(&["cluster", "init", "--data", "data", "--name", "first"]).code, 0);
    let first = serve("first", &["--qkd-policy", "prefer", "--qkd-allow-simulated"]);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();

    let token = token_of(&place, "data");
    let second =
        serve("second", &["--data", "second", "--name", "second", "--join", &token, "--qkd-peer", "first=require"]);
    until_both(&place, &first, |link| link["qkd"] == "blocked" && link["qkd_fault"] == "simulated_refused");
    second.stop();

    let second = serve("second", &["--data", "second"]);
    until_both(&place, &first, |link| link["qkd"] == "simulated" && link["reason"] == "direct_works");
    change(&place, &first, &["add", "second"]);
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat");
    let explained = mesh(&place, &first, &["explain", "second", "1"]);
    assert!(explained.out.starts_with("second to first: "), "{explained:?}");
    assert_eq!(mesh(&place, &first, &["explain", "first", "third"]).code, 4);

    kme.stop();
    until_both(&place, &first, |link| link["qkd"] == "fallback" && link["qkd_fault"] == "server_down");
    let shown = mesh(&place, &first, &["status"]);
    assert!(shown.out.contains("first to second: cannot reach the key server"), "{shown:?}");
    assert!(first.log().contains("continues on post-quantum keys"), "{}", first.log());
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat");

    let metrics = client(&format!("http://{}", first.text("admin")), None)
        .send_ok(Request::new(Method::GET, "/metrics"))
        .await
        .unwrap();
    let metrics = metrics.bytes(1 << 20).await.unwrap();
    let (metrics, documented) =
        (String::from_utf8_lossy(&metrics), std::fs::read_to_string("../../docs/metrics.md").unwrap());
    for line in
        ["entangle_mesh_link_up{peer=\"second\",replica=\"2\"} ", "entangle_mesh_dropped_total{reason=\"malformed\"} 0"]
    {
        assert!(metrics.contains(line), "no {line} in {metrics}");
    }
    for name in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE entangle_mesh")?.split(' ').next()) {
        assert!(documented.contains(&format!("`entangle_mesh{name}`")), "entangle_mesh{name} is not documented");
    }
}

#[tokio::test]
async fn the_policy_is_replicated_and_an_override_restores_the_quorum() {
    let place = Place::new();
    assert_eq!(place.run(&["cluster", "init", "--data", "data", "--name", "first"]).code, 0);
    let address = free_address();
    let until_stored = |keys: &str, line: &str| {
        let began = Instant::now();
        while !std::fs::read_to_string(place.path(keys).join("qkd.toml")).is_ok_and(|text| text.contains(line)) {
            assert!(began.elapsed() < Duration::from_secs(240), "no {line} in {keys}");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    let first = place.serve(&["--mesh", &address]);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let token = token_of(&place, "data");
    let second = place.serve(&["--mesh", "127.0.0.1:0", "--data", "second", "--name", "second", "--join", &token]);
    change(&place, &first, &["add", "second"]);
    assert_eq!(mesh(&place, &first, &["qkd", "off", "--link", "first", "first"]).code, 1);

    assert!(mesh(&place, &first, &["qkd", "prefer"]).out.contains("all links: prefer"));
    until_stored("second-keys", "all = \"prefer\"");
    until_both(&place, &first, |link| link["qkd"] == "fallback" && link["qkd_fault"] == "not_configured");
    assert_eq!(read_at(&place, &first, "cat").await, b"a cat");
    let require = ["qkd", "require", "--link", "second", "first"];
    assert!(mesh(&place, &first, &require).sentence().contains("would block it"));
    let forced = mesh(&place, &first, &[&require[..], &["--force"]].concat());
    assert!(forced.out.contains("first and second: require"), "{forced:?}");
    until_stored("data-keys", "1-2 = \"require\"");
    until_both(&place, &first, |link| link["qkd"] == "blocked");
    first.stop();
    second.stop();

    let first = place.serve(&["--mesh", &address, "--qkd-override"]);
    let second = place.serve(&["--mesh", "127.0.0.1:0", "--data", "second", "--qkd-override"]);
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat");
    assert_eq!(read_at(&place, &first, "cat").await, b"a cat");
    assert!(first.log().contains("treats the QKD policy `require` as `prefer`"), "{}", first.log());
    assert_eq!(mesh(&place, &first, &["qkd", "off", "--link", "first", "second"]).code, 0);
    until_both(&place, &first, |link| link["qkd"] == "off");
}

#[test]
fn misuse_is_explained() {
    let place = Place::new();
    assert_eq!(place.run(&["kme"]).code, 2, "--simulate must be given");
    let refused = place.run(&["kme", "--simulate", "--eavesdrop", "2", "--listen", "127.0.0.1:0"]);
    assert!(refused.code == 2 && refused.sentence().contains("between 0 and 1"), "{refused:?}");
    let single = mesh(&place, &place.serve(&[]), &["status"]);
    assert!(single.code == 1 && single.sentence().contains("not part of a cluster"), "{single:?}");
}
