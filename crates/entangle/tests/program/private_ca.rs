//! HTTPS from the private CA: what clients can verify and pin, and which events keep or replace the CA.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::support::{Ended, Place, Serving};

/// The CA of the cluster key `00 01 02 ... 1f`, as in `docs/internals/formats/keys.md`. Clients have pinned such CAs.
const FINGERPRINT: &str = "sha256:16ede533fbf90acf582d850e6a2e95a1d43a52505effac90708ffcd86f3b1250";

/// What `entangle ca` reports on the node's host.
fn ca(place: &Place, node: &Serving, flags: &[&str]) -> Value {
    let own = ["--json", "ca", "--endpoint", node.endpoint(), "--keys", node.text("keys")];
    place.run(&[&own[..], flags].concat()).succeeded().unwrap().json()
}

/// Logs in from a machine that has the node's access key, but not its files.
fn login(laptop: &Place, node: &Serving, flags: &[&str]) -> Ended {
    let key = node.credentials();
    let mut command = laptop.command(&[&["login", node.endpoint(), "--access-key", key.access_key()], flags].concat());
    command.env("ENTANGLE_SECRET_KEY", key.secret_key());
    Ended::of(command)
}

/// Sends a GET through OpenSSL, with the strict checks that Python turns on, and returns the response.
fn strict_get(place: &Place, address: &str, name: &str, path: &str) -> Result<String, Ended> {
    fs::write(place.path("request"), format!("GET {path} HTTP/1.0\r\n\r\n")).unwrap();
    let check = if name.parse::<std::net::IpAddr>().is_ok() { "-verify_ip" } else { "-verify_hostname" };
    let mut command = Command::new("openssl");
    command.args(["s_client", "-quiet", "-x509_strict", "-verify_return_error", "-connect", address, check, name]);
    command.arg("-CAfile").arg(place.path("ca.pem")).stdin(fs::File::open(place.path("request")).unwrap());
    Ended::of(command).provided(|ended| ended.out.starts_with("HTTP/")).map(|ended| ended.out)
}

#[test]
fn a_client_pins_the_ca_by_its_fingerprint_and_strict_verifiers_accept_it() {
    let (place, laptop) = (Place::new(), Place::new());
    fs::create_dir(place.path("data-keys")).unwrap();
    node::keys::write_cluster_key(&place.path("data-keys"), &std::array::from_fn(|at| at as u8)).unwrap();
    let node = place.serve(&["--private-ca", "--s3-domain", "localhost", "--s3-domain", "s3.example.org"]);
    let own = ca(&place, &node, &[]);
    assert_eq!(own["fingerprint"], FINGERPRINT);

    let unknown = login(&laptop, &node, &[]);
    assert!(unknown.code == 1 && unknown.sentence().contains(FINGERPRINT), "{unknown:?}");
    assert_eq!(laptop.run(&["ca", "--endpoint", node.endpoint()]).code, 1);
    let wrong = login(&laptop, &node, &["--fingerprint", &"0".repeat(64)]);
    assert!(wrong.code == 3 && wrong.sentence().contains(FINGERPRINT), "{wrong:?}");
    assert!(!laptop.path(".entangle").exists());
    login(&laptop, &node, &["--fingerprint", FINGERPRINT]).succeeded().unwrap();

    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(laptop.path("aws.pem"), other.cert.pem()).unwrap();
    let mut status = laptop.command(&["--json", "status"]);
    status.env("AWS_CA_BUNDLE", "aws.pem");
    assert_eq!(Ended::of(status).succeeded().unwrap().json()["endpoint"], node.endpoint());

    let pem = laptop.run(&["ca"]).succeeded().unwrap().out;
    assert_eq!(own["certificate"], pem);
    fs::write(laptop.path("ca.pem"), &pem).unwrap();
    for name in ["photos.s3.example.org", "s3.example.org", "127.0.0.1"] {
        assert!(strict_get(&laptop, node.text("s3"), name, "/_entangle/ca.pem").unwrap().ends_with(&pem), "{name}");
    }
    assert!(strict_get(&laptop, node.text("s3"), "example.org", "/").unwrap_err().err.contains("ostname mismatch"));
    assert!(strict_get(&laptop, node.text("admin"), "localhost", "/ca.pem").unwrap().ends_with(&pem));
    let metrics = strict_get(&laptop, node.text("admin"), "localhost", "/metrics").unwrap();
    assert!(metrics.contains("entangle_certificate_expiry_timestamp_seconds{certificate=\"s3\"}"), "{metrics}");

    node.stop();
    let plain = place.serve(&[]);
    assert_eq!(place.run(&["ca", "--endpoint", plain.endpoint()]).code, 4);
    assert!(!place.path("data-keys/https-ca.crt").exists());
}

#[test]
fn a_rotation_and_a_restore_keep_the_ca_until_a_setting_selects_a_newer_one() {
    let (place, laptop) = (Place::new(), Place::new());
    let address = testkit::ports::free_address();
    let flags = ["--private-ca", "--s3", &address, "--mesh", "127.0.0.1:0"];
    place.run(&["cluster", "init", "--data", "data", "--name", "first"]).succeeded().unwrap();
    let node = place.serve(&flags);
    let first = ca(&place, &node, &[]);
    assert_eq!(ca(&place, &node, &["--newest"]), first);
    login(&laptop, &node, &["--fingerprint", first["fingerprint"].as_str().unwrap()]).succeeded().unwrap();

    let rotated = laptop.run(&["cluster", "rotate-keys"]).succeeded().unwrap();
    assert!(rotated.out.contains("The private CA for HTTPS is unchanged"), "{rotated:?}");
    let newest = ca(&place, &node, &["--newest"])["fingerprint"].as_str().unwrap().to_owned();
    assert_ne!(first["fingerprint"], newest);
    fs::write(laptop.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    laptop.run(&["backup", "--to", "repository", "--key-file", "backup.key"]).succeeded().unwrap();
    node.kill();

    let restore =
        ["restore", "--from", "repository", "--key-file", "backup.key", "--name", "new", "--mesh", "127.0.0.1:9"];
    let data = place.path("new").display().to_string();
    laptop.run(&[&restore[..], &["--data", &data]].concat()).succeeded().unwrap();
    let flags = [&flags[..], &["--data", "new"]].concat();
    let restored = place.serve(&flags);
    assert_eq!(laptop.run(&["--json", "ca"]).succeeded().unwrap().json()["fingerprint"], first["fingerprint"]);
    restored.stop();

    let foreign = "0".repeat(64);
    let refused = place.run(&[&["serve", "--admin", "off", "--private-ca-fingerprint", &foreign], &flags[..]].concat());
    assert!(refused.code != 0 && refused.err.contains("none of this node's cluster keys"), "{refused:?}");
    let replaced = place.serve(&[&flags[..], &["--private-ca-fingerprint", &newest]].concat());
    let stale = laptop.run(&["status"]);
    assert!(stale.code == 1 && stale.sentence().contains("--fingerprint"), "{stale:?}");
    assert_eq!(login(&laptop, &replaced, &[]).code, 1);
    login(&laptop, &replaced, &["--fingerprint", &newest]).succeeded().unwrap();
    assert_eq!(ca(&place, &replaced, &[])["fingerprint"], newest);
}
