//! A change of the access key that takes the backups is reported until the job works again.

use std::io::Write as _;

use serde_json::Value;
use testkit::wait::eventually;

use crate::gateways::raw;
use crate::support::{Ended, Place, Serving};

const ADMINISTRATOR: &str = "--keys data-keys";

struct Store {
    node: Serving,
    place: Place,
}

impl Store {
    /// A node whose last backup used the key `nightly`, and the flags with that key.
    fn backed_up() -> (Self, String) {
        let place = Place::new();
        std::fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
        let store = Self { node: place.serve(&[]), place };
        let job = flags(&store.run("keys add nightly --admin", ADMINISTRATOR));
        store.back_up(&job);
        (store, job)
    }

    fn run(&self, command: &str, key: &str) -> Value {
        let line = format!("{command} {key} --json --endpoint {}", self.node.endpoint());
        self.place.run(&line.split(' ').collect::<Vec<_>>()).succeeded().unwrap().json()
    }

    fn back_up(&self, key: &str) {
        self.run("backup --to repository --key-file backup.key", key);
    }

    async fn reports(&self, change: Option<&str>, key: &str) {
        eventually(async || {
            let warning = self.run("status", key)["backup_warning"].take();
            let is_expected = change.map_or(warning.is_null(), |change| warning.to_string().contains(change));
            is_expected.then_some(()).ok_or(warning)
        })
        .await;
        let metrics = raw(self.node.text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
        assert!(metrics.contains(&format!("\nentangle_backup_key_changed {}\n", u8::from(change.is_some()))));
    }
}

fn flags(key: &Value) -> String {
    format!("--access-key=nightly --secret-key={}", key["secret_key"].as_str().unwrap())
}

#[tokio::test]
async fn a_rotation_is_reported_until_a_backup_uses_the_new_secret() {
    let (store, old) = Store::backed_up();
    let rotation = store.run("cluster rotate-keys --access-keys --grace 1h", ADMINISTRATOR);
    assert!(rotation["backup_warning"].as_str().unwrap().contains("nightly"));
    let new = flags(&rotation["rotated_access_keys"][0]);
    store.reports(Some("has a new secret"), &new).await;
    // This backup succeeds only because of the grace period.
    store.back_up(&old);
    store.reports(Some("has a new secret"), &new).await;
    store.back_up(&new);
    store.reports(None, &new).await;
    // The job's key can also lock itself out.
    assert!(store.run("keys rotate nightly --grace 0s", &new)["backup_warning"].is_string());
}

#[test]
fn a_rotation_warns_that_the_job_would_back_up_the_new_keys() {
    let (store, _) = Store::backed_up();
    let command = ["cluster", "rotate-keys", "--keys", "data-keys", "--endpoint", store.node.endpoint()];
    let rotated = store.place.run(&command).succeeded().unwrap();
    assert!(rotated.out.contains("`entangle backup` is not suspended"), "{rotated:?}");
}

#[tokio::test]
async fn only_changes_that_stop_the_job_are_reported() {
    let (store, _) = Store::backed_up();
    for (command, change) in [
        ("keys add other", None),
        ("keys rotate other", None),
        ("cluster rotate-keys", None),
        ("keys update nightly --description job", None),
        ("keys disable nightly", Some("is disabled")),
        ("keys enable nightly", None),
        ("keys update nightly --monitor", Some("no longer an administrator")),
        ("keys update nightly --admin", None),
        ("keys add nightly", Some("has a new secret")),
        ("keys remove nightly", Some("was removed")),
    ] {
        assert_eq!(store.run(command, ADMINISTRATOR)["backup_warning"].is_string(), change.is_some(), "{command}");
        store.reports(change, ADMINISTRATOR).await;
    }
}

#[test]
fn the_status_needs_to_read_its_credentials_only_once() {
    let (store, _) = Store::backed_up();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(&std::fs::read(store.place.path("data-keys/credentials")).unwrap()).unwrap();
    drop(writer);
    let mut command = store.place.command(&["status", "--profile", "default", "--endpoint", store.node.endpoint()]);
    command.env("AWS_SHARED_CREDENTIALS_FILE", "/dev/stdin").stdin(reader);
    Ended::of(command).succeeded().unwrap();
}
