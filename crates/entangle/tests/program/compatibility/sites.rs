//! Two members and an arbiter that a release wrote, with sealed keys, SSE-KMS objects, strict mode and a backup.

use std::fs::{self, File};
use std::path::PathBuf;

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::stored::{BODY_LEN_MAX, client_with, lock, send, unpack};
use super::{list, release_file, release_json, text};
use crate::support::{Ended, Place, Serving};

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
/// The bucket whose objects have SSE-KMS.
const KMS_BUCKET: &str = "billing";
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

#[tokio::test]
async fn a_killed_sealed_cluster_of_0_5_0_recovers_and_upgrades_with_every_feature() {
    let release = Sites::unpack("0.5.0");
    let nodes = NODES.map(|name| release.serve(name, &[]));
    for node in &nodes {
        release.check_objects(node, |_| true).await;
    }
    release.check_settings(&nodes[0]).await;
    let (receipt, policy) = (release.path("object.receipt"), release.path("trusted.policy"));
    release.place.run(&["receipt", "verify", &receipt, "--policy", &policy]).succeeded().unwrap();

    eventually(async || release.run_at(&nodes[0], &["cluster", "upgrade"]).succeeded()).await;
    let members = release.run_at(&nodes[0], &["cluster", "nodes"]).succeeded().unwrap();
    assert!(members.out.contains(&format!("Cluster version {}.", catalog::LOGIC_VERSION)), "{members:?}");
    release.check_settings(&nodes[1]).await;
    release.check_kms_write(&nodes[0], &nodes[1]).await;
    release.check_objects(&nodes[1], |_| true).await;

    // The release's repository takes a further backup, and its own is still intact.
    let (repository, key) = (release.path("repository"), release.path("backup.key"));
    let backup = ["backup", "--to", &repository, "--key-file", &key, "--keep", "2", "--verify"];
    release.run_at(&nodes[0], &backup).succeeded().unwrap();
    assert_eq!(fs::read_dir(release.path("repository/backups")).unwrap().count(), 2);
    release.run_at(&nodes[0], &["ledger", "verify", "--policy", &policy]).succeeded().unwrap();
}

#[tokio::test]
async fn before_the_upgrade_a_merge_restores_deleted_keys_with_plain_writes() {
    let release = Sites::unpack("0.5.0");
    let nodes = NODES.map(|name| release.serve(name, &[]));
    let client = client_with(&nodes[0], &release.stored["access_key"]);
    let must = async |method: Method, path: &str, query: &[(&str, &str)], body: &'static str| {
        let request = Request::new(method, path).body(body);
        let request = query.iter().fold(request, |request, (name, value)| request.query(*name, *value));
        eventually(async || client.send_ok(request.clone()).await).await.header("x-amz-version-id").to_owned()
    };
    must(Method::PUT, "/merged", &[], "").await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    must(Method::PUT, "/merged", &[("versioning", "")], enabled).await;
    must(Method::PUT, "/merged/hidden", &[], "text").await;
    let lost = must(Method::PUT, "/merged/lost", &[], "text").await;
    let (repository, key) = (release.path("repository"), release.path("backup.key"));
    eventually(async || release.run_at(&nodes[0], &["backup", "--to", &repository, "--key-file", &key]).succeeded())
        .await;
    must(Method::DELETE, "/merged/hidden", &[], "").await;
    must(Method::DELETE, "/merged/lost", &[("versionId", &lost)], "").await;

    let merge = ["--json", "bucket", "restore", "merged", "--into", "merged", "--merge", "--from", &repository];
    let merged = release.run_at(&nodes[0], &[&merge[..], &["--key-file", &key]].concat());
    assert_eq!(merged.code, 0, "{merged:?}");
    assert!(merged.json()["report"]["versions"] == 2 && merged.out.contains("cluster upgrade"), "{merged:?}");
    for key in ["hidden", "lost"] {
        assert_eq!(client.read_object("merged", key, 10).await.unwrap(), "text");
    }
}

#[tokio::test]
async fn the_recovery_key_of_0_5_0_opens_its_cluster_without_the_key_service() {
    let release = Sites::unpack("0.5.0");
    fs::write(release.path("key-service"), "#!/bin/sh\nexit 1\n").unwrap();
    let nodes = NODES.map(|name| release.serve(name, &["--seal-recovery-file", &release.path("recovery.key")]));
    release.check_objects(&nodes[0], |bucket| bucket != KMS_BUCKET).await;
}

#[tokio::test]
async fn a_backup_of_the_sealed_cluster_of_0_5_0_restores_with_every_object() {
    let release = Sites::unpack("0.5.0");
    // The repository, its key and the key service must be enough.
    for name in NODES {
        fs::remove_dir_all(release.path(name)).unwrap();
        fs::remove_dir_all(release.path(&format!("{name}-keys"))).unwrap();
    }
    let (repository, key, mesh) = (release.path("repository"), release.path("backup.key"), free_address());
    let restore = ["restore", "--from", &repository, "--key-file", &key, "--name", "restored"];
    let node = ["--data", "data", "--mesh", &mesh];
    release.place.run(&[&restore[..], &node].concat()).succeeded().unwrap();
    let node = release.place.serve(&[&node[..], &["--config", &release.path("entangle.toml")]].concat());
    release.check_objects(&node, |_| true).await;
}

/// The archive, unpacked at the path that its settings name.
struct Sites {
    place: Place,
    stored: Value,
    directory: PathBuf,
    _lock: File,
}

impl Sites {
    fn unpack(version: &str) -> Self {
        let (_lock, stored) = (lock("sites"), release_json(version, "sites.json"));
        let directory = PathBuf::from(text(&stored["directory"]));
        // An earlier test may have left its writes.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).unwrap();
        unpack(&release_file(version, "sites.tar.xz"), |name| Some(directory.join(name)));
        Self { place: Place::new(), stored, directory, _lock }
    }

    fn path(&self, name: &str) -> String {
        self.directory.join(name).to_str().unwrap().to_owned()
    }

    fn serve(&self, name: &str, more: &[&str]) -> Serving {
        let flags: Vec<&str> = list(&self.stored["flags"][name]).iter().map(text).collect();
        self.place.serve(&[&["--data", &self.path(name)], &flags[..], more].concat())
    }

    fn run_at(&self, node: &Serving, arguments: &[&str]) -> Ended {
        let pair = &self.stored["access_key"];
        let remote = ["--endpoint", node.endpoint(), "--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
        self.place.run(&[arguments, &remote].concat())
    }

    /// The objects of the selected buckets have their content, ETag and encryption.
    async fn check_objects(&self, node: &Serving, is_selected: impl Fn(&str) -> bool) {
        let client = client_with(node, &self.stored["access_key"]);
        for object in list(&self.stored["objects"]).iter().filter(|object| is_selected(text(&object["bucket"]))) {
            let path = format!("/{}/{}", text(&object["bucket"]), text(&object["key"]));
            let response = send(&client, || Request::new(Method::GET, &path)).await;
            assert_eq!(response.status, 200, "{object}");
            assert_eq!(response.header("etag"), object["etag"], "{object}");
            assert_eq!(response.header(ENCRYPTION) == "aws:kms", object["bucket"] == KMS_BUCKET, "{object}");
            let body = response.bytes(BODY_LEN_MAX).await.unwrap();
            assert_eq!(hex::encode(Sha256::digest(&body)), object["sha256"], "{object}");
        }
    }

    /// The members keep their regions, roles and seals, and strict mode is still on.
    async fn check_settings(&self, node: &Serving) {
        let members = eventually(async || self.run_at(node, &["cluster", "nodes"]).succeeded()).await;
        for (name, region) in NODES.into_iter().zip(["east", "west", "third"]) {
            let row = members.out.lines().find(|line| line.contains(name) && line.contains(region));
            assert_eq!(row.map(|row| row.contains("arbiter")), Some(name == "node-3"), "{members:?}");
        }
        let seals = eventually(async || self.run_at(node, &["--json", "seal", "status"]).succeeded()).await.json();
        let states: Vec<&str> = list(&seals["members"]).iter().map(|member| text(&member["state"])).collect();
        assert_eq!(states, ["sealed"; 3], "{seals}");
        let refused = self.run_at(node, &["keys", "add"]);
        assert!(refused.code != 0 && refused.err.to_lowercase().contains("strict"), "{refused:?}");
    }

    /// The KMS key that the release registered encrypts a new object, which another member reads.
    async fn check_kms_write(&self, writer: &Serving, reader: &Serving) {
        let [writer, reader] = [writer, reader].map(|node| client_with(node, &self.stored["access_key"]));
        let old = send(&writer, || Request::new(Method::HEAD, format!("/{KMS_BUCKET}/small"))).await;
        let put = Request::new(Method::PUT, format!("/{KMS_BUCKET}/new"))
            .header(HeaderName::from_static(ENCRYPTION), HeaderValue::from_static("aws:kms"))
            .header(HeaderName::from_static(KMS_KEY), old.headers[KMS_KEY].clone())
            .body(vec![7; 200_000]);
        assert_eq!(send(&writer, || put.clone()).await.status, 200);
        let body = eventually(async || reader.read_object(KMS_BUCKET, "new", BODY_LEN_MAX).await).await;
        assert_eq!(body, vec![7; 200_000]);
    }
}
