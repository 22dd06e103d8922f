//! SSE-KMS objects in moves, forks, exports and backups.

use client::{Client, Request};
use testkit::kms::KeyServer;
use testkit::wait::eventually;

use super::{Reply, call, request, send};
use crate::groups::Groups;
use crate::support::Ended;

const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const ADD: &str = "kms add app --cache 1s";
const LENS: [usize; 2] = [10, 300_000];

/// Restarts a node with the key service.
async fn configure(cluster: &mut Groups, service: &KeyServer, node: &str) {
    configure_with(cluster, service, node, &[]).await;
}

async fn configure_with(cluster: &mut Groups, service: &KeyServer, node: &str, more: &[&str]) {
    let flag =
        |(name, value): (&str, String)| format!("--kms-{}={value}", name["ENTANGLE_KMS_".len()..].to_lowercase());
    let flags: Vec<String> = service.environment().into_iter().map(flag).collect();
    cluster.stop(node);
    cluster.restart(node, &flags.iter().map(String::as_str).chain(more.iter().copied()).collect::<Vec<_>>()).await;
}

/// Registers the key `app`, and writes objects with it to the bucket `photos`.
async fn prepare(cluster: &Groups) {
    run(cluster, ADD).await;
    let client = cluster.client("root-1");
    for len in LENS {
        let headers = [("x-amz-server-side-encryption", "aws:kms"), (KEY, "app")];
        served(&client, || request(&format!("PUT /photos/{len}"), &headers).body("x".repeat(len))).await;
    }
}

/// Repeats a request after 503: a node remembers an outage for a moment, and groups reconnect after a restart.
async fn served(client: &Client, build: impl Fn() -> Request) -> Reply {
    eventually(async || {
        let reply = send(client, build()).await;
        if reply.status == 503 { Err(reply) } else { Ok(reply.ok()) }
    })
    .await
}

async fn expect_objects(client: &Client, bucket: &str) {
    for len in LENS {
        let reply = served(client, || request(&format!("GET /{bucket}/{len}"), &[])).await;
        assert!(reply.header(KEY) == "app" && reply.text() == "x".repeat(len), "{bucket}/{len}");
    }
}

/// Repeats a command while the cluster is unavailable.
async fn run(cluster: &Groups, line: &str) {
    let words: Vec<_> = line.split(' ').collect();
    eventually(async || cluster.run("root-1", &words).provided(|ended| ended.code != 5)).await.succeeded().unwrap();
}

/// Repeats a command until it prints `text`, and returns its exit code.
async fn until_printed(cluster: &Groups, line: &str, text: &str) -> i32 {
    let words: Vec<_> = line.split(' ').collect();
    let has_text = |ended: &Ended| ended.out.contains(text) || ended.err.contains(text);
    eventually(async || cluster.run("root-1", &words).provided(has_text)).await.code
}

#[tokio::test]
async fn adding_a_key_fails_while_a_member_cannot_be_asked() {
    let (mut cluster, service) = (Groups::start(&[("root", 3)]).await, KeyServer::start());
    for node in ["root-1", "root-2"] {
        configure(&mut cluster, &service, node).await;
    }
    cluster.stop("root-3");
    assert_eq!(until_printed(&cluster, ADD, "not checked at root-3").await, 5);
}

#[tokio::test]
async fn moves_forks_and_rollbacks_need_no_key_service() {
    let (mut cluster, service) = (Groups::start(&[("root", 1), ("eu", 1)]).await, KeyServer::start());
    cluster.location("europe", &["eu"], 1);
    for bucket in ["PUT /photos", "PUT /home"] {
        call(&cluster.client("root-1"), bucket).await.ok();
    }
    configure(&mut cluster, &service, "root-1").await;
    assert_eq!(until_printed(&cluster, ADD, "eu-1 cannot use it").await, 1);
    let dry_run = "bucket move photos --location europe --dry-run";
    assert_ne!(until_printed(&cluster, dry_run, "cannot use the KMS key app").await, 0);
    configure(&mut cluster, &service, "eu-1").await;
    prepare(&cluster).await;
    service.stop();
    for node in ["root-1", "eu-1"] {
        until_printed(&cluster, "status", &format!("app is unavailable at {node}")).await;
    }
    run(&cluster, "bucket move photos --location europe").await;
    let client = cluster.client("eu-1");
    run(&cluster, "snapshot create s3://photos v1").await;
    served(&client, || request("DELETE /photos/10", &[])).await;
    run(&cluster, "snapshot rollback s3://photos v1 --yes --wait").await;
    run(&cluster, "snapshot fork s3://photos v1 s3://trial").await;
    service.resume();
    let gateway = cluster.gateway("root-1");
    let through = crate::support::client(gateway.endpoint(), Some(cluster.credentials()));
    expect_objects(&through, "photos").await;
    expect_objects(&client, "trial").await;
    for (from, to) in [("trial", "home"), ("home", "photos")] {
        for len in LENS {
            let source = format!("{from}/{len}");
            let headers = [("x-amz-server-side-encryption", "aws:kms"), (KEY, "app"), ("x-amz-copy-source", &source)];
            served(&client, || request(&format!("PUT /{to}/{len}"), &headers)).await;
        }
        expect_objects(&client, to).await;
    }
}

#[tokio::test]
async fn backups_need_no_key_service_and_open_only_with_it() {
    let (mut cluster, service) = (Groups::start(&[("root", 1)]).await, KeyServer::start());
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    configure(&mut cluster, &service, "root-1").await;
    prepare(&cluster).await;
    for line in ["create s3://photos v1", "seal s3://photos v1", "export s3://photos v1 export"] {
        run(&cluster, &format!("snapshot {line}")).await;
    }
    service.stop();
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    run(&cluster, "scrub").await;
    run(&cluster, "backup --to repository --key-file backup.key").await;
    service.resume();
    expect_objects(&cluster.client("root-1"), "photos").await;
    let restore = ["bucket", "restore", "s3://photos", "--from", "repository", "--key-file", "backup.key"];
    assert!(cluster.run("root-1", &restore).err.contains("ENTANGLE_KMS_"));
    let mut command = cluster.place.command(&restore);
    command.args(["--keys", "root-1-keys", "--endpoint", &cluster.endpoint("root-1")]).envs(service.environment());
    Ended::of(command).succeeded().unwrap();
    expect_objects(&cluster.client("root-1"), "photos-restored").await;
}

/// Runs a command of a backup, with the settings of a key service or without.
fn with_service(cluster: &Groups, line: &str, service: Option<&KeyServer>) -> Ended {
    Ended::of(command_with_service(cluster, line, service))
}

fn command_with_service(cluster: &Groups, line: &str, service: Option<&KeyServer>) -> std::process::Command {
    let mut command = cluster.place.command(&line.split(' ').collect::<Vec<_>>());
    command.args(["--key-file", "backup.key"]).envs(service.map(KeyServer::environment).unwrap_or_default());
    if line.starts_with("backup") {
        command.args(["--keys", "root-1-keys", "--endpoint", &cluster.endpoint("root-1")]);
    }
    command
}

#[tokio::test]
async fn a_drill_and_a_verification_try_the_keys_that_the_backup_needs() {
    const DRILL: &str = "drill --from repository";
    const VERIFY: &str = "backup --to repository --verify";
    let (mut cluster, service) = (Groups::start(&[("root", 1)]).await, KeyServer::start());
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    configure(&mut cluster, &service, "root-1").await;
    prepare(&cluster).await;
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let expect = |line: &str, service: Option<&KeyServer>, code: i32, text: &str| {
        let ended = with_service(&cluster, line, service);
        assert!(ended.code == code && ended.out.contains(text), "{line}: {} {}{}", ended.code, ended.out, ended.err);
    };
    expect(VERIFY, Some(&service), 0, "1 backup can be restored\n");
    expect(DRILL, Some(&service), 0, "The drill passed.");
    expect(VERIFY, None, 0, "2 SSE-KMS versions were not opened");
    expect(DRILL, None, 3, "2 SSE-KMS versions were not opened");

    // Only the snapshot keeps the versions of the lost key, beside two that the new key opens.
    run(&cluster, "snapshot create s3://photos v1").await;
    service.recreate("app");
    run(&cluster, &format!("{ADD} --replace")).await;
    prepare(&cluster).await;
    expect(&format!("{VERIFY} --keep 2"), Some(&service), 3, "some of 4 versions in photos cannot be read");
    expect(VERIFY, Some(&service), 3, "4 backups need a KMS key that cannot be used");
    expect(DRILL, Some(&service), 3, " 2 versions in photos cannot be read");
    until_printed(&cluster, "status", "4 stored versions need the KMS key app").await;
}

#[tokio::test]
async fn a_move_needs_force_if_its_target_lacks_a_key_that_is_no_longer_registered() {
    let (mut cluster, service) = (Groups::start(&[("root", 1), ("eu", 1)]).await, KeyServer::start());
    cluster.location("europe", &["eu"], 1);
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    for node in ["root-1", "eu-1"] {
        configure(&mut cluster, &service, node).await;
    }
    prepare(&cluster).await;
    run(&cluster, "kms remove app").await;
    until_printed(&cluster, "kms list", "app, version 1 (former)").await;
    let (other, dry_run) = (KeyServer::start(), "bucket move photos --location europe --dry-run");
    configure(&mut cluster, &other, "eu-1").await;
    assert_ne!(
        until_printed(&cluster, dry_run, "cannot use the KMS key app (version 1), which 2 versions need").await,
        0
    );
}

#[tokio::test]
async fn a_drill_and_health_find_a_lost_data_key_between_two_that_open() {
    let (mut cluster, service) = (Groups::start(&[("root", 1)]).await, KeyServer::start());
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    configure(&mut cluster, &service, "root-1").await;
    run(&cluster, ADD).await;
    let (client, headers) = (cluster.client("root-1"), [("x-amz-server-side-encryption", "aws:kms"), (KEY, "app")]);
    let started = served(&client, || request("POST /photos/slow?uploads", &headers)).await;
    let upload = format!("/photos/slow?uploadId={}", started.element("UploadId"));
    let part = served(&client, || request(&format!("PUT {upload}&partNumber=1"), &[]).body("x".to_owned())).await;
    service.recreate("app");
    run(&cluster, &format!("{ADD} --replace")).await;
    served(&client, || request("PUT /photos/before", &headers).body("x".to_owned())).await;
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag"));
    let completion = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    served(&client, || request(&format!("POST {upload}"), &[]).body(completion.clone())).await;
    served(&client, || request("PUT /photos/after", &headers).body("x".to_owned())).await;
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    assert_eq!(with_service(&cluster, "backup --to repository", None).code, 0);
    let ended = with_service(&cluster, "drill --from repository", Some(&service));
    assert!(ended.code == 3 && ended.out.contains(" 1 version in photos cannot be read"), "{}{}", ended.out, ended.err);

    configure_with(&mut cluster, &service, "root-1", &["--scrub-period=2s"]).await;
    until_printed(&cluster, "status", "need the KMS key app").await;
    served(&cluster.client("root-1"), || request("DELETE /photos/slow", &[])).await;
    assert_eq!(until_printed(&cluster, "status --check", "healthy").await, 0);
}

#[tokio::test]
async fn an_abandoned_key_is_reported_and_fails_nothing() {
    let (mut cluster, service) = (Groups::start(&[("root", 1)]).await, KeyServer::start());
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    configure(&mut cluster, &service, "root-1").await;
    prepare(&cluster).await;
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    assert_eq!(with_service(&cluster, "backup --to repository", None).code, 0);
    service.recreate("app");
    run(&cluster, "kms remove app").await;
    configure(&mut cluster, &service, "root-1").await;
    until_printed(&cluster, "status", "2 stored versions need the KMS key app").await;

    for (abandoned, code) in [("other,app@7", 3), ("other, app", 0)] {
        for line in ["drill --from repository", "backup --to repository --verify --keep 1"] {
            let mut command = command_with_service(&cluster, line, Some(&service));
            command.env("ENTANGLE_KMS_ABANDONED", abandoned);
            let Ended { code: found, out, err, .. } = Ended::of(command);
            assert!(found == code && out.contains("2 versions in photos cannot be read"), "{line}: {found} {out}{err}");
        }
    }
    assert_eq!(std::fs::read_dir(cluster.place.path("repository/backups")).unwrap().count(), 1);
    configure_with(&mut cluster, &service, "root-1", &["--kms-abandoned=app"]).await;
    assert_eq!(until_printed(&cluster, "status --check", "healthy").await, 0);
    until_printed(&cluster, "kms list", "mismatched").await;
}
