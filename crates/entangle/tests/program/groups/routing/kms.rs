//! SSE-KMS objects in moves, forks, exports and backups.

use client::Client;
use testkit::kms::KeyServer;
use testkit::wait::{ensure, eventually};

use super::{call, request, send};
use crate::groups::Groups;
use crate::support::Ended;

const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const LENS: [usize; 2] = [10, 300_000];

/// Restarts all nodes with the key service, registers the key `app`, and writes objects with it to the bucket `photos`.
async fn prepare(cluster: &mut Groups, service: &KeyServer, nodes: &[&str]) {
    let flag =
        |(name, value): (&str, String)| format!("--kms-{}={value}", name["ENTANGLE_KMS_".len()..].to_lowercase());
    let flags: Vec<String> = service.environment().into_iter().map(flag).collect();
    for node in nodes {
        // At least this member has no key service yet. The command only warns until a restarted root reaches the member.
        let add = ["kms", "add", "app", "--cache", "1s"];
        eventually(async || cluster.run("root-1", &add).provided(|ended| ended.code != 0)).await;
        cluster.stop(node);
        cluster.restart(node, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
    eventually(async || cluster.run(nodes[nodes.len() - 1], &["kms", "add", "app", "--cache", "1s"]).succeeded()).await;
    let client = cluster.client("root-1");
    for len in LENS {
        let put = request(&format!("PUT /photos/{len}"), &[("x-amz-server-side-encryption", "aws:kms"), (KEY, "app")]);
        send(&client, put.body("x".repeat(len))).await.ok();
    }
}

async fn expect_objects(client: &Client, bucket: &str) {
    for len in LENS {
        // A node remembers an outage for a moment.
        let reply = eventually(async || {
            let reply = call(client, &format!("GET /{bucket}/{len}")).await;
            if reply.status == 503 { Err(reply) } else { Ok(reply.ok()) }
        })
        .await;
        assert!(reply.header(KEY) == "app" && reply.text() == "x".repeat(len), "{bucket}/{len}");
    }
}

fn run(cluster: &Groups, line: &str) -> serde_json::Value {
    cluster.json("root-1", &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn moves_forks_and_rollbacks_need_no_key_service() {
    let (mut cluster, service) = (Groups::start(&[("root", 1), ("eu", 1)]).await, KeyServer::start());
    cluster.location("europe", &["eu"], 1);
    for bucket in ["PUT /photos", "PUT /home"] {
        call(&cluster.client("root-1"), bucket).await.ok();
    }
    prepare(&mut cluster, &service, &["root-1", "eu-1"]).await;
    service.stop();
    // The new group is degraded as soon as it has checked the key again.
    run(&cluster, "bucket move photos --location europe --force");
    let client = cluster.client("eu-1");
    run(&cluster, "snapshot create s3://photos v1");
    call(&client, "DELETE /photos/10").await.ok();
    run(&cluster, "snapshot rollback s3://photos v1 --yes --wait");
    run(&cluster, "snapshot fork s3://photos v1 s3://trial");
    service.resume();
    let gateway = cluster.gateway("root-1");
    let through = crate::support::client(gateway.endpoint(), Some(cluster.credentials()));
    expect_objects(&through, "photos").await;
    expect_objects(&client, "trial").await;
    for (from, to) in [("trial", "home"), ("home", "photos")] {
        for len in LENS {
            let source = format!("{from}/{len}");
            let headers = [("x-amz-server-side-encryption", "aws:kms"), (KEY, "app"), ("x-amz-copy-source", &source)];
            eventually(async || {
                let reply = send(&client, request(&format!("PUT /{to}/{len}"), &headers)).await;
                ensure(reply.status == 200, reply)
            })
            .await;
        }
        expect_objects(&client, to).await;
    }
}

#[tokio::test]
async fn backups_need_no_key_service_and_open_only_with_it() {
    let (mut cluster, service) = (Groups::start(&[("root", 1)]).await, KeyServer::start());
    call(&cluster.client("root-1"), "PUT /photos").await.ok();
    prepare(&mut cluster, &service, &["root-1"]).await;
    for line in ["create s3://photos v1", "seal s3://photos v1", "export s3://photos v1 export"] {
        run(&cluster, &format!("snapshot {line}"));
    }
    service.stop();
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    run(&cluster, "scrub");
    run(&cluster, "backup --to repository --key-file backup.key");
    service.resume();
    let restore = ["bucket", "restore", "s3://photos", "--from", "repository", "--key-file", "backup.key"];
    assert!(cluster.run("root-1", &restore).err.contains("ENTANGLE_KMS_"));
    let mut command = cluster.place.command(&restore);
    command.args(["--keys", "root-1-keys", "--endpoint", &cluster.endpoint("root-1")]).envs(service.environment());
    Ended::of(command).succeeded().unwrap();
    expect_objects(&cluster.client("root-1"), "photos-restored").await;
}
