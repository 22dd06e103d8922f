//! `entangle login` and `logout`, and commands that take their connection from the settings of their host.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;

use testkit::disk::files;
use testkit::ports::free_address;

use crate::support::{Ended, Place};

/// Runs a command with this standard input.
fn run_with_input(place: &Place, arguments: &[&str], input: &str) -> Ended {
    fs::write(place.path("input"), input).unwrap();
    let mut command = place.command(arguments);
    command.stdin(File::open(place.path("input")).unwrap());
    Ended::of(command)
}

#[test]
fn a_login_serves_later_commands_until_the_logout() {
    let place = Place::new();
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
    fs::write(place.path("cert.pem"), certified.cert.pem()).unwrap();
    fs::write(place.path("ca.pem"), certified.cert.pem()).unwrap();
    fs::write(place.path("key.pem"), certified.signing_key.serialize_pem()).unwrap();
    let node = place.serve(&["--s3-tls-cert", "cert.pem", "--s3-tls-key", "key.pem"]);
    let (url, key) = (node.endpoint(), node.credentials());
    let login = ["login", url, "--access-key", key.access_key()];

    let untrusted = run_with_input(&place, &login, key.secret_key());
    assert!(untrusted.code == 1 && untrusted.sentence().contains("--ca"), "{untrusted:?}");
    let login = [&login[..], &["--ca", "ca.pem"]].concat();
    let wrong = run_with_input(&place, &login, "not-the-secret");
    assert!(wrong.code == 1 && wrong.sentence().contains("the secret from standard input is wrong"), "{wrong:?}");
    assert!(!place.path(".entangle").exists());

    let saved = run_with_input(&place, &login, &format!("\u{feff}{}\r\n", key.secret_key()));
    assert!(saved.code == 0 && saved.err.is_empty() && !saved.out.contains(key.secret_key()), "{saved:?}");
    let mode = |name: &str| fs::metadata(place.path(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(".entangle"), mode(".entangle/connections.toml")), (0o700, 0o600));
    fs::remove_file(place.path("ca.pem")).unwrap();
    assert_eq!(place.run(&["--json", "status"]).succeeded().unwrap().json()["endpoint"], url);

    // The same node would accept the key under its other name, so the refusal shows that the key was not sent.
    let other = place.run(&["status", "--ca", "cert.pem", "--endpoint", &url.replace("localhost", "127.0.0.1")]);
    assert!(other.code == 1 && other.sentence().contains("requires an access key"), "{other:?}");

    place.run(&["keys", "rotate", key.access_key(), "--grace", "0s"]).succeeded().unwrap();
    let stale = place.run(&["keys", "list"]);
    assert!(stale.code == 1 && stale.sentence().contains(&format!("`entangle login {url}` again")), "{stale:?}");

    place.run(&["logout"]).succeeded().unwrap();
    let left = files(&place.path(".entangle"));
    assert!(left.iter().all(|path| fs::read(path).unwrap().is_empty()), "{left:?}");
    assert_eq!(place.run(&["logout", url]).code, 4);
}

#[test]
fn a_limited_key_logs_in_and_variables_keep_their_precedence() {
    let place = Place::new();
    let node = place.serve(&[]);
    let url = node.endpoint();
    place.run(&["login", url, "--keys", "data-keys"]).succeeded().unwrap();
    let added = place.run(&["--json", "keys", "add", "app", "--allow", "read:s3://photos"]).succeeded().unwrap().json();
    let secret = added["secret_key"].as_str().unwrap();
    let as_app = |arguments: &[&str]| {
        let mut command = place.command(arguments);
        command.envs([("ENTANGLE_ACCESS_KEY", "app"), ("ENTANGLE_SECRET_KEY", secret), ("ENTANGLE_ENDPOINT", url)]);
        Ended::of(command)
    };
    let refused = as_app(&["keys", "list"]);
    assert!(refused.code == 1 && refused.sentence().contains("ENTANGLE_ACCESS_KEY"), "{refused:?}");

    let login = as_app(&["login", url]);
    assert!(login.code == 0 && login.err.contains("come before a saved connection"), "{login:?}");
    let refused = place.run(&["keys", "list"]);
    assert!(refused.code == 1 && refused.sentence().contains("of the saved connection"), "{refused:?}");
}

#[test]
fn bad_input_is_refused_without_its_secret() {
    let place = Place::new();
    let url = format!("http://{}", free_address());
    for (arguments, code, expected) in [
        (&["login", "http://app:hush-hush@localhost:1"][..], 2, "must not contain credentials"),
        (&["login", &url][..], 2, "--access-key"),
        (&["login", &url, "--access-key", "app", "--secret-file", "hush-hush"][..], 2, "cannot be read"),
        (&["login", &url, "--access-key", "app", "--ca", "ca.pem"][..], 2, "https://"),
        (&["login", &url, "--access-key", "app"][..], 5, "nothing was saved: nothing responds"),
    ] {
        let ended = run_with_input(&place, arguments, "hush-hush");
        assert!(ended.code == code && ended.sentence().contains(expected), "{ended:?}");
        assert!(!ended.err.contains("hush-hush"), "{ended:?}");
    }
}

#[test]
fn commands_on_a_host_reach_its_node() {
    let place = Place::new();
    let address = free_address();
    let settings = format!("data = {:?}\n[s3]\nlisten = {address:?}\n", place.path("data"));
    fs::write(place.path("entangle.toml"), settings).unwrap();
    let run = |arguments: &[&str]| {
        let mut command = place.command(arguments);
        command.env("ENTANGLE_CONFIG", place.path("entangle.toml"));
        Ended::of(command)
    };
    let node = place.serve(&["--s3", &address]);
    assert_eq!(run(&["--json", "status"]).succeeded().unwrap().json()["endpoint"], node.endpoint());
    node.stop();
    let stopped = run(&["status"]);
    assert!(stopped.code == 5 && stopped.sentence().contains("start this host's node"), "{stopped:?}");
}
