//! Sealed keys directories: `entangle seal`, and starts, joins and recoveries with and without the key service.

use std::fs;

use client::{Client, Credentials, Request};
use http::{HeaderName, HeaderValue, Method};
use testkit::disk::{files, find_in};
use testkit::kms::KeyServer;
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::cluster::founded;
use crate::support::{Ended, Place, Serving, client};

const SECRETS: [&str; 6] = ["node.key", "cluster.key", "rotated.keys", "authority.key", "mesh.key", "credentials"];
const CONTENT: &str = "what only the owner may read";
const RECOVERY: (&str, &str) = ("ENTANGLE_SEAL_RECOVERY_FILE", "recovery.key");

/// A cluster in `data` with rotated keys and an encrypted object, and a key service that it does not use yet.
struct Site {
    place: Place,
    service: KeyServer,
    administrator: Credentials,
    recovery: String,
    mesh: String,
}

impl Site {
    async fn new() -> Self {
        let place = Place::new();
        let (node, made) = (founded(&place), place.run(&["seal", "recovery-key", "recovery.key"]));
        let (administrator, recovery) = (node.credentials(), made.out.trim().to_owned());
        let site = Self { place, service: KeyServer::start(), administrator, recovery, mesh: free_address() };
        node.client().create_bucket("photos").await.unwrap();
        let encrypted = Request::new(Method::PUT, "/photos/cat")
            .header(HeaderName::from_static("x-amz-server-side-encryption"), HeaderValue::from_static("AES256"));
        node.client().send_ok(encrypted.body(CONTENT)).await.unwrap();
        site.at(&node, "cluster rotate-keys").succeeded().unwrap();
        node.stop();
        site
    }

    fn serve(&self, flags: &str) -> Serving {
        let variables = self.service.environment();
        let mut command = self.place.command(&["--json", "serve", "--s3", "127.0.0.1:0"]);
        command.args(flags.split_whitespace()).envs(variables);
        command.envs([("ENTANGLE_DATA", "data"), ("ENTANGLE_ADMIN", "off"), ("ENTANGLE_MESH", self.mesh.as_str())]);
        Serving::spawn(command, self.place.path("log"))
    }

    /// Runs a command that has no access to the key service.
    fn run(&self, line: &str, variables: &[(&str, &str)]) -> Ended {
        let mut command = self.place.command(&[]);
        command.args(line.split_whitespace()).envs(variables.iter().copied());
        Ended::of(command)
    }

    fn with_service(&self, line: &str, more: &[(&str, &str)]) -> Ended {
        let variables = self.service.environment();
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.run(line, &[variables.as_slice(), more].concat())
    }

    fn at(&self, node: &Serving, line: &str) -> Ended {
        let (id, secret) = (self.administrator.access_key(), self.administrator.secret_key());
        self.run(
            line,
            &[("ENTANGLE_ENDPOINT", node.endpoint()), ("ENTANGLE_ACCESS_KEY", id), ("ENTANGLE_SECRET_KEY", secret)],
        )
    }

    fn seal(&self, node: &Serving, key: &str) -> Ended {
        self.at(node, &format!("seal on --key {key} --recovery {}", self.recovery))
    }

    fn client(&self, node: &Serving) -> Client {
        client(node.endpoint(), Some(self.administrator.clone()))
    }

    async fn check_object(&self, node: &Serving) {
        let client = self.client(node);
        assert_eq!(eventually(async || client.read_object("photos", "cat", 100).await).await, CONTENT);
    }

    /// Searches all files of a stopped node, and the log, for each of its secrets as text and as bytes.
    fn exposed(&self, node: &str) -> Vec<String> {
        let mut secrets = vec![CONTENT.as_bytes().to_vec(), self.administrator.secret_key().as_bytes().to_vec()];
        for name in &SECRETS[..5] {
            let text = self.run(&format!("seal read {node}-keys/{name}"), &[RECOVERY]).succeeded().unwrap().out;
            for line in text.trim().lines().skip(1) {
                secrets.extend([line.as_bytes()[..64].to_vec(), hex::decode(&line[..64]).unwrap()]);
            }
        }
        let mut paths = vec![self.place.path("log")];
        paths.extend([node.to_owned(), format!("{node}-keys")].iter().flat_map(|name| files(&self.place.path(name))));
        paths.retain(|path| !find_in(path, &secrets).is_empty());
        paths.iter().map(|path| path.file_name().unwrap().display().to_string()).collect()
    }
}

#[track_caller]
fn assert_ends(ended: &Ended, code: i32, text: &str) {
    assert!(ended.code == code && (ended.out.contains(text) || ended.err.contains(text)), "no {text:?} in {ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_volume_holds_no_secret_and_the_start_waits_for_the_service() {
    let site = Site::new().await;
    let vault = format!("AWS_SECRET_ACCESS_KEY={}", site.administrator.secret_key());
    fs::create_dir(site.place.path("data-keys/vaults")).unwrap();
    fs::write(site.place.path("data-keys/vaults/cloud.env"), vault).unwrap();
    fs::copy(site.place.path("data-keys/cluster.key"), site.place.path("data-keys/cluster.key.partial")).unwrap();
    assert_eq!(site.exposed("data").len(), SECRETS.len() + 2);

    let node = site.serve("");
    assert_ends(&site.seal(&node, "missing"), 1, "key not found");
    assert!(!site.place.path("data-keys/seal").exists());
    assert_ends(&site.seal(&node, "main"), 0, "sealed");
    assert_ends(&site.with_service("serve --data other --keys data-keys", &[]), 1, "in use");
    let (path, hidden) = (site.place.path("data-keys/credentials"), site.place.path("credentials"));
    let len = fs::copy(&path, &hidden).unwrap();
    fs::File::options().write(true).open(&path).unwrap().set_len(len - 3).unwrap();
    assert_ends(&site.at(&node, "seal status"), 1, "sealed and damaged");
    fs::rename(hidden, path).unwrap();
    site.service.stop();
    site.check_object(&node).await;
    site.at(&node, "cluster rotate-keys").succeeded().unwrap();
    assert_ends(&site.at(&node, "seal status"), 1, "blocked");
    blocking(|| site.at(&node, "status").provided(|ended| ended.out.contains("lost-key-service.md")));
    assert_ends(&site.at(&node, "cluster maintenance begin first"), 1, "could not open its sealed keys");
    node.kill();
    assert_eq!(site.exposed("data"), Vec::<String>::new());
    assert_ends(&site.run("serve --data data --admin off", &[]), 1, "is sealed");
    assert_ends(&site.run("cluster token --data data", &[]), 1, "ENTANGLE_SEAL_RECOVERY_FILE");

    let admin = free_address();
    let (probe, runtime) = (client(&format!("http://{admin}"), None), tokio::runtime::Handle::current());
    let node = std::thread::scope(|scope| {
        scope.spawn(|| {
            blocking(|| runtime.block_on(probe.send_ok(Request::new(Method::GET, "/healthz"))));
            let is_ready = runtime.block_on(probe.send_ok(Request::new(Method::GET, "/readyz"))).is_ok();
            blocking(|| {
                fs::read_to_string(site.place.path("log")).unwrap().find("waiting for the key service").ok_or(())
            });
            site.service.resume();
            assert!(!is_ready);
        });
        site.serve(&format!("--admin {admin}"))
    });
    site.check_object(&node).await;
    site.service.disable("main");
    assert_ends(&site.at(&node, "seal off"), 0, "plain");
    node.kill();
    site.check_object(&site.place.serve(&["--mesh", "127.0.0.1:0"])).await;
}

/// A directory in the place of a temporary file stops a change at that file, and the node is then killed.
#[tokio::test]
async fn a_node_starts_after_a_kill_at_each_step_of_sealing_renewal_and_unsealing() {
    let site = Site::new().await;
    let mut node = site.serve("");
    for name in ["seal"].into_iter().chain(SECRETS) {
        let obstacle = site.place.path(&format!("data-keys/{name}.partial"));
        for key in [Some("old"), Some("new"), None] {
            let change = |node: &Serving| key.map_or_else(|| site.at(node, "seal off"), |key| site.seal(node, key));
            // The node may be writing this file, or a kill may have left it.
            blocking(|| {
                let _ = fs::remove_file(&obstacle);
                fs::create_dir(&obstacle)
            });
            // Unsealing writes no record, so this kill follows its last step.
            let (ended, completes) = (change(&node), name == "seal" && key.is_none());
            assert_eq!(ended.code == 0, completes, "{name} {key:?}: {ended:?}");
            node.kill();
            fs::remove_dir(&obstacle).unwrap();
            node = site.serve("");
            site.check_object(&node).await;
            site.at(&node, "seal status").succeeded().unwrap();
            change(&node).succeeded().unwrap();
        }
    }
}

#[tokio::test]
async fn a_new_member_inherits_the_seal_and_the_recovery_key_outlives_the_service() {
    let mut site = Site::new().await;
    let first = site.serve(&format!("--seal-key main --seal-recovery {}", site.recovery));
    assert_ends(&site.at(&first, "seal off"), 1, "seal.key");
    let token = site.with_service("cluster token --data data", &[]).succeeded().unwrap().out;
    let flags = format!("--data second --name second --mesh {} --join {token}", free_address());
    assert_ends(&site.run(&format!("serve {flags}"), &[]), 1, "keys are sealed");
    let second = site.serve(&flags);
    blocking(|| site.at(&first, "seal status").provided(|ended| ended.out.contains("second: left out")));
    blocking(|| site.at(&first, "cluster add second").succeeded());
    site.check_object(&second).await;
    let shown = blocking(|| site.at(&first, "--json seal status").succeeded()).json();
    assert_eq!(shown["members"][1]["recovery"], site.recovery, "{shown}");
    blocking(|| site.at(&first, "seal off --node second").succeeded());
    blocking(|| site.at(&first, "status").provided(|ended| ended.out.contains("second are not sealed")));
    blocking(|| site.seal(&first, "main").succeeded());

    // Another service knows none of the wrapped keys.
    site.service = KeyServer::start();
    fs::write(site.place.path("backup.key"), "5a".repeat(32)).unwrap();
    blocking(|| site.at(&first, "backup --to backups --key-file backup.key").succeeded());
    drop((first, second));
    assert_eq!(site.exposed("second"), Vec::<String>::new());
    site.run("seal recovery-key other.key", &[]).succeeded().unwrap();
    assert_ends(&site.run("serve --data data --seal-recovery-file other.key", &[]), 1, "does not open");
    let linked = site.place.path("cloud.env");
    fs::write(&linked, format!("AWS_SECRET_ACCESS_KEY={}", site.administrator.secret_key())).unwrap();
    fs::create_dir_all(site.place.path("data-keys/vaults")).unwrap();
    std::os::unix::fs::symlink(linked, site.place.path("data-keys/vaults/cloud.env")).unwrap();
    site.run("cluster rescue --from data --data rescued --name rescued", &[RECOVERY]).succeeded().unwrap();
    assert_ends(&site.run("seal read rescued-keys/vaults/cloud.env", &[RECOVERY]), 0, "AWS_SECRET_ACCESS_KEY");
    assert_ends(&site.run("restore --from backups --key-file backup.key --data plain", &[]), 0, "are plain files");
    let sealing = [("ENTANGLE_SEAL_KEY", "main"), ("ENTANGLE_SEAL_RECOVERY", site.recovery.as_str())];
    site.with_service("restore --from backups --key-file backup.key --data restored", &sealing).succeeded().unwrap();
    assert_eq!([site.exposed("rescued"), site.exposed("restored")].concat(), Vec::<String>::new());
    site.check_object(&site.serve("--data restored --mesh 127.0.0.1:0")).await;

    let nodes = ["", flags.as_str()].map(|flags| site.serve(&format!("{flags} --seal-recovery-file recovery.key")));
    site.check_object(&nodes[0]).await;
    blocking(|| site.at(&nodes[0], "seal on").succeeded());
    site.with_service("seal read second-keys/cluster.key", &[]).succeeded().unwrap();
}

#[tokio::test]
async fn sealing_fails_until_a_node_that_was_never_added_is_locked_out() {
    let site = Site::new().await;
    let first = site.serve("");
    site.check_object(&first).await;
    let token = site.run("cluster token --data data", &[]).succeeded().unwrap().out;
    site.serve(&format!("--data second --name second --mesh {} --join {token}", free_address())).kill();
    assert_ends(&site.seal(&first, "main"), 1, "second: left out");
    assert_ends(&site.at(&first, "seal status"), 1, "rotate-keys");
    site.at(&first, "cluster rotate-keys").succeeded().unwrap();
    assert_ends(&site.at(&first, "seal status"), 0, "sealed");
}

#[test]
fn the_documented_files_open_and_a_changed_one_does_not() {
    let place = Place::new();
    let page = fs::read_to_string("../../docs/internals/formats/seal.md").unwrap();
    let mut blocks = page.split("```vectors\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    for name in ["recovery.key", "seal", "credentials"] {
        fs::write(place.path(name), format!("\u{feff}{}", blocks.next().unwrap().replace('\n', "\r\n"))).unwrap();
    }
    assert!(page.contains(&place.run(&["seal", "recovery-key", "recovery.key"]).succeeded().unwrap().out));
    let read = || {
        let mut command = place.command(&["seal", "read", "credentials"]);
        command.envs([RECOVERY]);
        Ended::of(command)
    };
    assert_ends(&read(), 0, "A sealed file.");
    let changed = fs::read_to_string(place.path("credentials")).unwrap().replace("a0a1", "a0a0");
    fs::write(place.path("credentials"), changed).unwrap();
    assert_ends(&read(), 1, "damaged");
}

#[test]
fn a_copy_of_the_recovery_key_is_tested_in_any_layout_and_never_created() {
    let place = Place::new();
    let public = place.run(&["seal", "recovery-key", "recovery.key"]).out;
    let test = || place.run(&["seal", "test-recovery-key", "copy", "--recovery", public.trim()]);
    assert_ends(&test(), 4, "copy");
    assert!(!place.path("copy").exists());
    let text = fs::read_to_string(place.path("recovery.key")).unwrap();
    let (header, digits) = text.trim().split_once('\n').unwrap();
    let (first, second) = digits.split_at(32);
    for copy in [
        format!(
            "Cluster in Dublin\r\n  {header} \r\n\r\n  {}\r\n  {second}\r\nIn the safe since May",
            first.to_uppercase()
        ),
        format!("{header} {first} {second}"),
        format!("{text:?}"),
        digits.to_owned(),
    ] {
        fs::write(place.path("copy"), copy).unwrap();
        assert_ends(&test(), 0, "holds that recovery key");
    }
    for (copy, reason) in [
        (format!("{header}\n{second}{first}"), "another recovery key"),
        (format!("{header}\n{}", &digits[1..]), "64 digits"),
        (public.clone(), "public half"),
    ] {
        fs::write(place.path("copy"), copy).unwrap();
        assert_ends(&test(), 1, reason);
    }
}

#[test]
fn unsafe_settings_and_programs_that_do_not_encrypt_are_refused() {
    let place = Place::new();
    let recovery = place.run(&["seal", "recovery-key", "recovery.key"]).out;
    let mistyped = format!("entangle_recovery_{}", "1".repeat(72));
    for (line, text) in [
        ("serve --kms-service transit --kms-url http://bao.invalid/v1/transit --kms-credentials token", "https://"),
        ("serve --kms-service command --kms-command script", "absolute path"),
        ("serve --data data --seal-recovery-file data-keys/recovery.key", "another volume"),
        ("serve --kms-service command --kms-command /bin/false --seal-key main", "seal.recovery"),
        (format!("seal on --key main --recovery {mistyped}").as_str(), "mistyped"),
    ] {
        assert_ends(&place.run(&line.split(' ').collect::<Vec<_>>()), 2, text);
    }
    for (script, code, text) in [
        ("cat", 1, "did not return an encrypted secret"),
        ("base64", 1, "another secret"),
        ("echo no access to $1 >&2; exit 77", 1, "no access to main"),
        ("if [ $0 = wrap ]; then base64; else base64 -d; fi", 0, ""),
    ] {
        let mut command = place.command(&["cluster", "init", "--data", "data"]);
        command.env("ENTANGLE_KMS_SERVICE", "command").env("ENTANGLE_KMS_COMMAND", format!("/bin/sh,-c,{script}"));
        command.env("ENTANGLE_SEAL_KEY", "main").env("ENTANGLE_SEAL_RECOVERY", &recovery);
        assert_ends(&Ended::of(command), code, text);
        let key = fs::read_to_string(place.path("data-keys/cluster.key"));
        assert_eq!(key.ok().map(|text| text.starts_with("entangle-sealed-file")), (code == 0).then_some(true));
    }
}
