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
    let flag =
        |(name, value): (&str, String)| format!("--kms-{}={value}", name["ENTANGLE_KMS_".len()..].to_lowercase());
    let flags: Vec<String> = service.environment().into_iter().map(flag).collect();
    cluster.stop(node);
    cluster.restart(node, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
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
