//! Data directories, vaults, backups and receipts that the releases wrote.

use std::fs::{self, File, Permissions};
use std::io::Read as _;
use std::net::UdpSocket;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use client::{Client, Credentials, Request, Response};
use http::Method;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use testkit::wait::eventually;

use super::{list, release_file, release_json, text};
use crate::support::{Place, Serving, client};

pub(super) const BODY_LEN_MAX: usize = 32 << 20;

#[tokio::test]
async fn a_single_node_of_0_1_0_opens_with_every_object() {
    open_single_node(&Release::unpack("0.1.0", "single")).await;
}

#[tokio::test]
async fn a_single_node_of_0_2_0_opens_with_every_object() {
    open_single_node(&Release::unpack("0.2.0", "single")).await;
}

#[tokio::test]
async fn a_single_node_of_0_3_0_opens_with_every_object() {
    open_single_node(&Release::unpack("0.3.0", "single")).await;
}

#[tokio::test]
async fn a_single_node_of_0_4_0_opens_with_every_object() {
    open_single_node(&Release::unpack("0.4.0", "single")).await;
}

#[tokio::test]
async fn a_single_node_of_0_5_0_opens_with_every_object() {
    open_single_node(&Release::unpack("0.5.0", "single")).await;
}

async fn open_single_node(release: &Release) {
    release.run(&["ledger", "verify", "--data", "data"]);
    let node = release.place.serve(&[]);
    release.check_objects(&node).await;
    release.check_writes(&node).await;
    release.check_evidence(&node).await;
    // The release's key is still an administrator.
    release.client(&node).add_access_key(client::AccessKeyRequest::default()).await.unwrap();
    node.stop();
    release.run(&["ledger", "verify", "--data", "data"]);
}

#[tokio::test]
#[ignore = "moves every body of the release"]
async fn the_bodies_of_a_single_node_move_to_vaults() {
    let release = Release::unpack("0.1.0", "single");
    let node = release.place.serve(&["--repair-interval", "1s", "--repair-grace", "1s"]);
    let pair = &release.stored["access_key"];
    let remote = ["--endpoint", node.endpoint(), "--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
    for name in ["a", "b", "c"] {
        let directory = release.place.path(name);
        fs::create_dir(&directory).unwrap();
        release.run(&[&["vault", "add", name, directory.to_str().unwrap(), "--region", name], &remote[..]].concat());
    }
    let chunks = || testkit::disk::files(&release.place.path("data/vault")).len() - 1;
    assert!(chunks() > 0);
    release.run(&[&["bucket", "placement", "s3://", "--vaults", "a,b,c", "--code", "2+1"], &remote[..]].concat());
    eventually(async || if chunks() == 0 { Ok(()) } else { Err(chunks()) }).await;
    release.check_objects(&node).await;
    release.check_writes(&node).await;
    release.check_evidence(&node).await;
}

#[tokio::test]
#[ignore = "recodes every body of every release"]
async fn the_bodies_of_a_single_node_are_recoded_and_survive_the_loss_of_a_disk() {
    for version in super::VERSIONS {
        let (release, disks) = (Release::unpack(version, "single"), ["a", "b", "c", "d"]);
        let flags = disks.map(|disk| ["--disk", disk]).concat();
        let node = release.place.serve(&[&flags[..], &["--repair-interval", "1s", "--repair-grace", "1s"]].concat());
        let pair = &release.stored["access_key"];
        let remote = ["--endpoint", node.endpoint(), "--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
        release.run(&[&["cluster", "upgrade"], &remote[..]].concat());
        release.run(&[&["bucket", "placement", "s3://", "--members", "--code", "3+1"], &remote[..]].concat());
        let files = |directory: &str| testkit::disk::files(&release.place.path(directory).join("vault"));
        // A chunk's name ends in its digest.
        let is_chunk = |file: &PathBuf| file.file_name().is_some_and(|name| name.len() > 120);
        let chunks = || disks.iter().chain(&["data"]).flat_map(|directory| files(directory)).filter(is_chunk).count();
        eventually(async || if chunks() == 0 { Ok(()) } else { Err(chunks()) }).await;
        assert!(files("b").len() > 3, "the disk holds shards");
        fs::rename(release.place.path("b"), release.place.path("lost")).unwrap();
        release.check_objects(&node).await;
        release.check_writes(&node).await;
        release.check_evidence(&node).await;
    }
}

#[tokio::test]
async fn a_backup_file_of_0_1_0_restores_with_every_object() {
    let release = Release::unpack("0.1.0", "single");
    fs::remove_dir_all(release.place.path("data")).unwrap();
    release.run(&["restore", "--from", "data.backup", "--data", "data"]);
    let node = release.place.serve(&[]);
    release.check_objects(&node).await;
    release.check_writes(&node).await;
    release.check_evidence(&node).await;
}

#[tokio::test]
async fn a_backup_repository_of_0_2_0_restores_with_every_object() {
    restore_repository(Release::unpack("0.2.0", "single")).await;
}

#[tokio::test]
async fn a_backup_repository_of_0_3_0_restores_with_every_object() {
    restore_repository(Release::unpack("0.3.0", "single")).await;
}

#[tokio::test]
async fn a_backup_repository_of_0_4_0_restores_with_every_object() {
    restore_repository(Release::unpack("0.4.0", "single")).await;
}

#[tokio::test]
async fn a_backup_repository_of_0_5_0_restores_with_every_object() {
    restore_repository(Release::unpack("0.5.0", "single")).await;
}

async fn restore_repository(mut release: Release) {
    // The repository and its key must be enough.
    for directory in ["data", "data-keys"] {
        fs::remove_dir_all(release.place.path(directory)).unwrap();
    }
    let single = &mut release.stored["single"];
    let backed_up = usize::try_from(single["backed_up"].as_u64().unwrap()).unwrap();
    single["objects"].as_array_mut().unwrap().truncate(backed_up);
    let source = ["restore", "--from", "repository", "--key-file", "backup.key", "--policy", "trusted.policy"];
    release.run(&[&source[..], &["--data", "data", "--name", "restored", "--mesh", "127.0.0.1:9"]].concat());
    let node = release.place.serve(&["--mesh", "127.0.0.1:0"]);
    release.check_objects(&node).await;
    eventually(async || release.client(&node).put_object("plain", "new", "written by this build").await).await;
    node.stop();
    release.run(&["ledger", "verify", "--data", "data"]);
}

#[tokio::test]
async fn the_buckets_in_the_repository_of_each_release_restore_into_another_cluster() {
    // Release 0.1.0 had no repositories.
    for version in &super::VERSIONS[1..] {
        restore_buckets(&Release::unpack(version, "single")).await;
    }
}

async fn restore_buckets(release: &Release) {
    let (node, single) = (release.place.serve(&["--data", "other"]), &release.stored["single"]);
    let objects = &list(&single["objects"])[..usize::try_from(single["backed_up"].as_u64().unwrap()).unwrap()];
    let source = ["--from", "repository", "--key-file", "backup.key"];
    let remote = ["--endpoint", node.endpoint(), "--keys", "other-keys"];
    for bucket in objects.iter().map(|object| text(&object["bucket"])).collect::<std::collections::BTreeSet<_>>() {
        release.run(&[&["bucket", "restore", bucket][..], &source, &remote].concat());
    }
    let client = node.client();
    for (at, object) in objects.iter().enumerate() {
        let (bucket, key) = (format!("/{}-restored", text(&object["bucket"])), text(&object["key"]));
        let listing = send(&client, || Request::new(Method::GET, &bucket).query("versions", "").query("prefix", key));
        let listing = String::from_utf8(listing.await.bytes(BODY_LEN_MAX).await.unwrap().to_vec()).unwrap();
        // The listing has the newest version first, and the release's list has it last.
        let newer = objects[at + 1..].iter().filter(|later| later["bucket"] == object["bucket"] && later["key"] == key);
        let entry = listing.split("<Version>").nth(1 + newer.count()).unwrap();
        let version = entry.split_once("<VersionId>").unwrap().1.split_once('<').unwrap().0;
        let get = || Request::new(Method::GET, format!("{bucket}/{key}")).query("versionId", version);
        let response = send(&client, get).await;
        assert_eq!(response.header("etag"), object["etag"], "{object}");
        for (name, value) in object["metadata"].as_object().unwrap() {
            assert_eq!(response.header(&format!("x-amz-meta-{name}")), value, "{object}");
        }
        let body = response.bytes(BODY_LEN_MAX).await.unwrap();
        assert_eq!(hex::encode(Sha256::digest(&body)), object["sha256"], "{object}");
    }
}

#[tokio::test]
async fn a_killed_cluster_of_0_1_0_recovers_with_every_object_at_every_member() {
    recover_cluster(&Release::unpack("0.1.0", "cluster")).await;
}

#[tokio::test]
async fn a_killed_cluster_of_0_2_0_recovers_with_every_object_at_every_member() {
    recover_cluster(&Release::unpack("0.2.0", "cluster")).await;
}

#[tokio::test]
async fn a_killed_cluster_of_0_3_0_recovers_with_every_object_at_every_member() {
    recover_cluster(&Release::unpack("0.3.0", "cluster")).await;
}

#[tokio::test]
async fn a_killed_cluster_of_0_4_0_recovers_with_every_object_at_every_member() {
    recover_cluster(&Release::unpack("0.4.0", "cluster")).await;
}

#[tokio::test]
async fn a_killed_cluster_of_0_5_0_recovers_with_every_object_at_every_member() {
    recover_cluster(&Release::unpack("0.5.0", "cluster")).await;
}

async fn recover_cluster(release: &Release) {
    // The members' addresses are part of the stored data, so test runs on one machine take turns.
    let _lock = lock("ports");
    let addresses: Vec<_> =
        list(&release.stored["mesh_ports"]).iter().map(|port| format!("127.0.0.1:{port}")).collect();
    for address in &addresses {
        UdpSocket::bind(address).unwrap_or_else(|error| panic!("this test needs the UDP port {address}: {error}"));
    }
    let start = |(data, mesh): (&str, &String)| release.place.serve(&["--data", data, "--mesh", mesh]);
    let nodes: Vec<Serving> = ["n1", "n2", "n3"].into_iter().zip(&addresses).map(start).collect();
    for node in &nodes {
        release.check_objects(node).await;
    }
    release.check_writes(&nodes[2]).await;
    for node in &nodes {
        release.check_evidence(node).await;
    }
    nodes.into_iter().for_each(Serving::stop);
    for data in ["n1", "n2", "n3"] {
        release.run(&["ledger", "verify", "--data", data]);
    }
}

/// One part of a release's archive, unpacked.
struct Release {
    place: Place,
    stored: Value,
    part: &'static str,
    /// Held while this test uses the part's directory vaults, whose path is in the stored data.
    _vaults_lock: Option<File>,
}

impl Release {
    fn unpack(version: &str, part: &'static str) -> Self {
        let (place, stored) = (Place::new(), release_json(version, "stored.json"));
        let vaults = stored["vaults"].as_str().map(Path::new);
        let vaults_lock = vaults.map(|vaults| {
            let lock = lock(part);
            for name in ["a", "b", "c"] {
                // An earlier test may have left its writes.
                let _ = fs::remove_dir_all(vaults.join(format!("{part}-{name}")));
            }
            lock
        });
        unpack(&release_file(version, "stored.tar.xz"), |name| match name.split_once('/') {
            Some((top, rest)) if top == part => Some(place.path(rest)),
            Some(("vaults", rest)) if rest.starts_with(part) => Some(vaults.unwrap().join(rest)),
            _ => None,
        });
        Self { place, stored, part, _vaults_lock: vaults_lock }
    }

    /// Runs a command that must succeed.
    fn run(&self, arguments: &[&str]) {
        let ended = self.place.run(arguments);
        assert_eq!(ended.code, 0, "{arguments:?}: {ended:?}");
    }

    /// A client with an access key that the release stored. The nodes are started without any.
    fn client(&self, node: &Serving) -> Client {
        client_with(node, &self.stored["access_key"])
    }

    /// Every object has its content, ETag and metadata, and is still encrypted or locked if it was.
    async fn check_objects(&self, node: &Serving) {
        let client = self.client(node);
        for object in list(&self.stored[self.part]["objects"]) {
            let (bucket, key) = (text(&object["bucket"]), text(&object["key"]));
            let request = |method| {
                let request = Request::new(method, format!("/{bucket}/{key}"));
                match object["version"].as_str() {
                    Some(version) => request.query("versionId", version),
                    None => request,
                }
            };
            let response = send(&client, || request(Method::GET)).await;
            assert_eq!(response.status, 200, "{object}");
            assert_eq!(response.header("etag"), object["etag"], "{object}");
            for (name, value) in object["metadata"].as_object().unwrap() {
                assert_eq!(response.header(&format!("x-amz-meta-{name}")), value, "{object}");
            }
            if key.starts_with("encrypted/") {
                assert_eq!(response.header("x-amz-server-side-encryption"), "AES256", "{object}");
            }
            let body = response.bytes(BODY_LEN_MAX).await.unwrap();
            assert_eq!(hex::encode(Sha256::digest(&body)), object["sha256"], "{object}");
            if bucket == "locked" {
                assert_eq!(send(&client, || request(Method::DELETE)).await.status, 403, "{object}");
            }
        }
        let second = client_with(node, &self.stored[self.part]["second_key"]);
        eventually(async || second.read_object("plain", "size/1", BODY_LEN_MAX).await).await;
        if let Some(pair) = self.stored[self.part].get("limited_key") {
            self.check_limits(node, &client_with(node, pair)).await;
        }
    }

    /// The limited key has not become an administrator, and the role and the quota are still there.
    async fn check_limits(&self, node: &Serving, limited: &Client) {
        let status =
            async |method: Method, path: &str| send(limited, || Request::new(method.clone(), path)).await.status;
        assert_eq!(status(Method::GET, "/plain/size/1").await, 200);
        assert_eq!(status(Method::PUT, "/another-bucket").await, 403);
        let pair = &self.stored["access_key"];
        let remote = ["--endpoint", node.endpoint(), "--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
        let listed = |what| self.place.run(&[&["--json", what, "list"], &remote[..]].concat()).json();
        assert_eq!(list(&listed("roles")["roles"]).len(), 1);
        let buckets = listed("bucket");
        assert!(list(&buckets["buckets"]).iter().any(|bucket| bucket["quota"].is_object()), "{buckets}");
    }

    /// The multipart upload that the release began can be completed, and a new object can be written.
    async fn check_writes(&self, node: &Serving) {
        let (client, upload) = (self.client(node), &self.stored[self.part]["open_upload"]);
        let (bucket, key) = (text(&upload["bucket"]), text(&upload["key"]));
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", text(&upload["part_etag"]));
        let complete = || {
            Request::new(Method::POST, format!("/{bucket}/{key}"))
                .query("uploadId", text(&upload["id"]))
                .body(format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"))
        };
        let completed = send(&client, complete).await;
        assert_eq!(completed.status, 200);
        completed.bytes(BODY_LEN_MAX).await.unwrap();
        let body = eventually(async || client.read_object(bucket, key, BODY_LEN_MAX).await).await;
        assert_eq!(body.len(), upload["size"]);
        eventually(async || client.put_object("plain", "new", "written by this build").await).await;
    }

    /// The release's receipt verifies, and so do the ledger and new receipts under the release's policy.
    async fn check_evidence(&self, node: &Serving) {
        self.run(&["receipt", "verify", "object.receipt", "--policy", "trusted.policy"]);
        let client = self.client(node);
        for key in ["last", "new"] {
            let receipt = eventually(async || client.receipt("plain", key, None).await).await;
            fs::write(self.place.path("fetched.receipt"), receipt).unwrap();
            self.run(&["receipt", "verify", "fetched.receipt", "--policy", "trusted.policy"]);
        }
        let pair = &self.stored["access_key"];
        let key = ["--access-key", text(&pair[0]), "--secret-key", text(&pair[1])];
        self.run(
            &[&["ledger", "verify", "--policy", "trusted.policy", "--endpoint", node.endpoint()], &key[..]].concat(),
        );
    }
}

/// Unpacks each entry of an archive for which `destination` returns a path.
pub(super) fn unpack(archive: &Path, destination: impl Fn(&str) -> Option<PathBuf>) {
    let mut archive = tar::Archive::new(liblzma::read::XzDecoder::new(File::open(archive).unwrap()));
    for mut entry in archive.entries().unwrap().map(Result::unwrap) {
        let Some(path) = destination(entry.path().unwrap().to_str().unwrap()) else { continue };
        if entry.header().entry_type().is_dir() {
            fs::create_dir_all(&path).unwrap();
        } else {
            write_sparse(&mut entry, &File::create(&path).unwrap());
        }
        fs::set_permissions(&path, Permissions::from_mode(entry.header().mode().unwrap())).unwrap();
    }
}

/// Makes the tests on this machine take turns at something that the stored data names.
pub(super) fn lock(name: &str) -> File {
    let file = File::create(std::env::temp_dir().join(format!("entangle-release-{name}.lock"))).unwrap();
    file.lock().unwrap();
    file
}

pub(super) fn client_with(node: &Serving, pair: &Value) -> Client {
    client(node.endpoint(), Some(Credentials::new(text(&pair[0]), text(&pair[1]))))
}

/// Sends a request again while the node responds with 503, as it does until it has reached its peers.
pub(super) async fn send(client: &Client, request: impl Fn() -> Request) -> Response {
    eventually(async || {
        let response = client.send(request()).await.unwrap();
        if response.status == 503 { Err(response.bytes(BODY_LEN_MAX).await) } else { Ok(response) }
    })
    .await
}

/// Journals are preallocated and mostly zeros: over 500 MB in the archive.
fn write_sparse(entry: &mut tar::Entry<'_, impl std::io::Read>, file: &File) {
    const BLOCK_LEN: usize = 64 << 10;
    let (len, zeros, mut buffer) = (entry.size(), vec![0; BLOCK_LEN], vec![0; BLOCK_LEN]);
    file.set_len(len).unwrap();
    for offset in (0..len).step_by(BLOCK_LEN) {
        let block = &mut buffer[..BLOCK_LEN.min(usize::try_from(len - offset).unwrap())];
        entry.read_exact(block).unwrap();
        if *block != zeros[..block.len()] {
            file.write_all_at(block, offset).unwrap();
        }
    }
}
