//! Two groups that a release wrote, with disks, a code, shards, snapshots, a website, an event and a backup.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;

use client::Request;
use http::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::stored::{BODY_LEN_MAX, client_with, lock, send, unpack};
use super::{list, release_file, release_json, text};
use crate::gateways::raw;
use crate::groups::routing::events::confirm;
use crate::support::{Ended, Place, Serving};

#[tokio::test]
async fn killed_groups_of_0_3_0_recover_and_upgrade_with_every_feature() {
    let release = Groups::unpack("0.3.0");
    let [_root, eu] = recover_and_upgrade(&release).await;
    fs::rename(release.path("disk-b"), release.path("lost")).unwrap();
    release.check_objects(&eu).await;
}

#[tokio::test]
async fn killed_groups_of_0_4_0_recover_upgrade_and_finish_their_move() {
    finish_move(&Groups::unpack("0.4.0")).await;
}

#[tokio::test]
async fn killed_groups_of_0_5_0_recover_upgrade_and_finish_their_move() {
    finish_move(&Groups::unpack("0.5.0")).await;
}

async fn finish_move(release: &Groups) {
    let [root, eu] = recover_and_upgrade(release).await;
    let archive = release.document(&root, "status").await["health"]["archive"].take();
    assert!(archive["entries"].as_u64() >= Some(256) && archive["retention_seconds"].is_u64(), "{archive}");
    release.run_at(&root, &["ledger", "verify"]).await;

    let moves = release.document(&root, "moves").await;
    let unfinished = &list(&moves["moves"])[0];
    assert_eq!(unfinished["bucket"], "moving", "{moves}");
    let location = text(&unfinished["location"]);
    release.run_at(&root, &["bucket", "move", "moving", "--location", location, "--rate", "100MiB"]).await;
    assert_eq!(release.document(&root, "bucket-groups/moving").await["location"], location);
    release.check_objects(&eu).await;
}

#[tokio::test]
async fn a_backup_of_the_groups_of_0_3_0_restores_with_every_object() {
    restore_groups(&Groups::unpack("0.3.0")).await;
}

#[tokio::test]
async fn a_backup_of_the_groups_of_0_4_0_restores_with_every_object() {
    restore_groups(&Groups::unpack("0.4.0")).await;
}

#[tokio::test]
async fn a_backup_of_the_groups_of_0_5_0_restores_with_every_object() {
    restore_groups(&Groups::unpack("0.5.0")).await;
}

async fn recover_and_upgrade(release: &Groups) -> [Serving; 2] {
    let webhook = TcpListener::bind(format!("127.0.0.1:{}", release.stored["webhook_port"])).unwrap();
    webhook.set_nonblocking(true).unwrap();
    let [root, eu] = ["root", "eu"].map(|name| {
        let flags: Vec<&str> = list(&release.stored["flags"][name]).iter().map(text).collect();
        release.place.serve(&[&["--data", &release.path(name), "--website", "127.0.0.1:0"], &flags[..]].concat())
    });
    let event = eventually(async || webhook.accept().ok().and_then(|call| confirm(call.0)).ok_or("no event")).await;
    assert_eq!(event["Records"][0]["eventName"], "ObjectCreated:Put", "{event}");
    release.check_objects(&root).await;
    // The release stored the website's configuration, but left its objects private.
    let client = client_with(&root, &release.stored["access_key"]);
    let public =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [public] }).to_string();
    assert!(
        send(&client, || Request::new(Method::PUT, "/site").query("policy", "").body(policy.clone()))
            .await
            .status
            .is_success()
    );
    let page = raw(eu.text("website"), "GET / HTTP/1.1\r\nhost: site.localhost\r\nconnection: close\r\n\r\n");
    assert!(page.starts_with("HTTP/1.1 200"), "{page}");
    release.run(&["receipt", "verify", &release.path("object.receipt"), "--policy", &release.path("eu.policy")]);
    release.run(&["snapshot", "verify", &release.path("export"), "--policy", &release.path("trusted.policy")]);

    // One request raises both groups, the root last.
    let upgraded = client.api().upgrade().await.unwrap().into_json();
    assert_eq!(upgraded, json!({ "upgraded": [2, 1], "done": true }));
    release.run_at(&root, &["cluster", "upgrade"]).await;
    for bucket in ["coded", "resident", "sharded", "photos", "trial"] {
        eventually(async || client.put_object(bucket, "new", vec![7; 200_000]).await).await;
    }
    // The release's repository takes a further backup, and its own is still intact.
    let (repository, key) = (release.path("repository"), release.path("backup.key"));
    release.run_at(&root, &["backup", "--to", &repository, "--key-file", &key, "--keep", "2", "--verify"]).await;
    for backups in ["repository/backups", "repository/groups/2/backups"] {
        assert_eq!(fs::read_dir(release.path(backups)).unwrap().count(), 2, "{backups}");
    }
    release.run_at(&eu, &["ledger", "verify"]).await;
    [root, eu]
}

async fn restore_groups(release: &Groups) {
    let (repository, key) = (release.path("repository"), release.path("backup.key"));
    let restore = |name: &str, flags: &[&str]| {
        let mesh = free_address();
        let node = ["--data", name, "--mesh", &mesh];
        release
            .run(&[&["restore", "--from", &repository, "--key-file", &key, "--name", name], &node[..], flags].concat());
        release.place.serve(&node)
    };
    let root = restore("new-root", &[]);
    let token = release.run(&["cluster", "token", "--data", "new-root"]).out;
    let _eu = restore("new-eu", &["--group", "eu", "--region", "eu-west-1", "--join", token.trim_end()]);
    release.check_objects(&root).await;
}

/// The archive, unpacked at the path that its data names.
struct Groups {
    place: Place,
    stored: Value,
    directory: PathBuf,
    _lock: File,
}

impl Groups {
    fn unpack(version: &str) -> Self {
        let (_lock, stored) = (lock("groups"), release_json(version, "groups.json"));
        let directory = PathBuf::from(text(&stored["directory"]));
        // An earlier test may have left its writes.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).unwrap();
        unpack(&release_file(version, "groups.tar.xz"), |name| Some(directory.join(name)));
        Self { place: Place::new(), stored, directory, _lock }
    }

    fn path(&self, name: &str) -> String {
        self.directory.join(name).to_str().unwrap().to_owned()
    }

    fn run(&self, arguments: &[&str]) -> Ended {
        let ended = self.place.run(arguments);
        assert_eq!(ended.code, 0, "{arguments:?}: {ended:?}");
        ended
    }

    /// Runs a command at a node once all groups serve.
    async fn run_at(&self, node: &Serving, arguments: &[&str]) {
        let pair = &self.stored["access_key"];
        assert_eq!(send(&client_with(node, pair), || Request::new(Method::GET, "/sharded")).await.status, 200);
        let remote = ["--endpoint", node.endpoint(), "--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
        self.run(&[arguments, &remote].concat());
    }

    async fn document(&self, node: &Serving, route: &str) -> Value {
        let client = client_with(node, &self.stored["access_key"]);
        let response = send(&client, || Request::new(Method::GET, format!("/_entangle/v1/{route}"))).await;
        serde_json::from_slice(&response.bytes(BODY_LEN_MAX).await.unwrap()).unwrap()
    }

    async fn check_objects(&self, node: &Serving) {
        let client = client_with(node, &self.stored["access_key"]);
        for object in list(&self.stored["objects"]) {
            let path = format!("/{}/{}", text(&object["bucket"]), text(&object["key"]));
            let response = send(&client, || Request::new(Method::GET, &path)).await;
            assert_eq!(response.status, 200, "{object}");
            assert_eq!(response.header("etag"), object["etag"], "{object}");
            let body = response.bytes(BODY_LEN_MAX).await.unwrap();
            assert_eq!(hex::encode(Sha256::digest(&body)), object["sha256"], "{object}");
        }
        assert_eq!(send(&client, || Request::new(Method::GET, "/photos/deleted")).await.status, 404);
    }
}
