//! Input as operators provide it: files saved on Windows, mounted volumes and IPv6 addresses.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;

use crate::support::Place;

/// Saves a file again as Windows PowerShell does: UTF-16 with a byte order mark and CR LF.
fn save_on_windows(place: &Place, name: &str) {
    let text = format!("\u{feff}{}", fs::read_to_string(place.path(name)).unwrap().replace('\n', "\r\n"));
    fs::write(place.path(name), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
}

#[tokio::test]
async fn files_from_windows_on_a_mounted_volume_work() {
    let place = Place::new();
    fs::create_dir_all(place.path("data/lost+found")).unwrap();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    client.put_object("box", "key", "value").await.unwrap();
    let remote = ["--endpoint", serving.endpoint(), "--keys", "data-keys"];
    let fetched = place.run(&[&["receipt", "get", "s3://box/key", "--out", "receipt"], &remote[..]].concat());
    assert_eq!(fetched.code, 0, "{fetched:?}");
    serving.stop();

    fs::write(place.path("config"), "[memory]\nlimit = \"0.5Gi\"\n[write]\ntimeout = \"1m30s\"\n").unwrap();
    fs::write(place.path("secret"), "a-long-secret\n").unwrap();
    let keys = ["data-keys/node.key", "data-keys/cluster.key", "data-keys/credentials", "data-keys/policy"];
    for name in ["receipt", "config", "secret"].into_iter().chain(keys) {
        save_on_windows(&place, name);
        fs::set_permissions(place.path(name), fs::Permissions::from_mode(0o660)).unwrap();
    }
    let verified = place.run(&["receipt", "verify", "receipt", "--policy", "data-keys/policy"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    let serving = place.serve(&["--config", "config"]);
    let remote = ["--endpoint", serving.endpoint(), "--keys", "data-keys"];
    let added = place.run(&[&["keys", "add", "second", "--secret-file", "secret", "--json"], &remote[..]].concat());
    assert_eq!(added.json()["secret_key"], "a-long-secret", "{added:?}");
}

#[test]
fn the_default_mesh_address_serves_ipv6_and_ipv4_peers() {
    // A machine without IPv6 has nothing to test.
    let Ok(port) = UdpSocket::bind("[::1]:0").and_then(|socket| socket.local_addr()).map(|at| at.port()) else {
        return;
    };
    let place = Place::new();
    let made = place.run(&["cluster", "init", "--data", "data", "--mesh", &format!("[::1]:{port}")]);
    assert_eq!(made.code, 0, "{made:?}");
    let first = place.serve(&[]);
    let _joined = [("six", "[::1]"), ("four", "127.0.0.1")].map(|(name, host)| {
        let token = place.run(&["cluster", "token", "--data", "data", "--address", &format!("{host}:{port}")]);
        fs::write(place.path("token"), token.out).unwrap();
        save_on_windows(&place, "token");
        place.serve(&["--data", name, "--name", name, "--join", "@token", "--mesh", &format!("{host}:0")])
    });
    crate::cluster::change(&place, &first, &["add", "six"]);
}

#[test]
fn a_wrapped_signing_secret_is_read_and_an_empty_token_is_refused() {
    let place = Place::new();
    let node = place.serve(&[]);
    let wrapped = format!("{}\r\n{}\r\n", "A".repeat(64), "A".repeat(24));
    for (flag, text, code) in [("--token-file", "\r\n", 2), ("--signing-secret-file", wrapped.as_str(), 0)] {
        fs::write(place.path("secret"), text).unwrap();
        let url = node.endpoint();
        let ended =
            place.run(&["target", "add", "hook", url, flag, "secret", "--keys", "data-keys", "--endpoint", url]);
        assert_eq!(ended.code, code, "{ended:?}");
    }
}
