//! Volumes that fill up: what is still admitted, and what `status` says.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::StreamExt as _;
use serde_json::Value;
use testkit::grown::{CHUNK_BUCKET, Cluster, Recipe, STATE_BUCKET};
use testkit::wait::{ensure, eventually};

const MIB: u64 = 1 << 20;
/// Repair leaves 32 MiB for clients, and rollbacks 64 MiB.
const RECIPE: Recipe = Recipe {
    objects: 2,
    chunks: 2,
    trimmed_segments: 0,
    link_bits_per_second: 10_000_000_000,
    free_len: 512 * MIB,
    reserve_len: 128 * MIB,
    settings: &[("ENTANGLE_DISK_RESERVE", "128MiB"), ("ENTANGLE_TEST_SEGMENT_MIB", "8")],
};

async fn start(members: u32, settings: &[(&'static str, &str)]) -> Cluster {
    Cluster::start(Path::new(env!("CARGO_BIN_EXE_entangle")), members, RECIPE, settings).await.unwrap()
}

async fn await_status(cluster: &Cluster, expected: &str) -> String {
    eventually(async || {
        let status = cluster.run(1, &["status"]).unwrap_or_else(|error| error.to_string());
        ensure(status.contains(expected), &status).map_err(String::clone)?;
        Ok::<_, String>(status)
    })
    .await
}

fn json(cluster: &Cluster, line: &str) -> Value {
    let arguments: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    serde_json::from_str(&cluster.run(1, &arguments).unwrap()).unwrap()
}

/// The objects of a rollback that needs space. Their bodies must be too short for a pack, which it would share.
async fn each_key(visit: impl AsyncFn(String)) {
    let keys = futures::stream::iter(0..2500);
    keys.for_each_concurrent(32, |number| visit(format!("small/{number}"))).await;
}

fn large() -> Vec<u8> {
    vec![7; 4 * MIB as usize]
}

#[tokio::test]
async fn a_member_that_cannot_store_a_large_write_is_full_although_its_reserve_is_free() {
    let cluster = start(3, &[("ENTANGLE_REPAIR_INTERVAL", "2s")]).await;
    let client = cluster.client(1);
    eventually(async || client.put_object(CHUNK_BUCKET, "old", large()).await).await;
    await_status(&cluster, "Cluster healthy; can lose 1 member").await;

    // The volume shrinks again in each attempt, because the member may still be removing files.
    eventually(async || {
        cluster.leave_free(1, 3 * MIB);
        let status = cluster.run(1, &["status"]).unwrap_or_default();
        let texts = [
            "Cluster degraded; can lose 0 members",
            "the data directory of n1 is full",
            "disk full",
            "available; n1 is full",
        ];
        ensure(texts.iter().all(|text| status.contains(text)), status)
    })
    .await;
    eventually(async || {
        cluster.leave_free(1, 3 * MIB);
        let permit =
            cluster.run(1, &["cluster", "maintenance", "begin", "n3"]).unwrap_or_else(|error| error.to_string());
        ensure(permit.contains("n1 has no working disk with free space"), permit)
    })
    .await;

    eventually(async || {
        (1..=3).for_each(|member| cluster.leave_free(member, 0));
        ensure(client.put_object(STATE_BUCKET, "small", vec![0; 100_000]).await.is_err(), "stored")
    })
    .await;
    client.delete_object(CHUNK_BUCKET, "old").await.unwrap();
    (1..=3).for_each(|member| cluster.leave_free(member, 512 * MIB));
    await_status(&cluster, "Cluster healthy; can lose 1 member").await;
}

#[tokio::test]
async fn repair_leaves_space_for_clients_and_status_warns_beforehand() {
    let mut cluster = start(3, &[("ENTANGLE_REPAIR_AFTER", "1s"), ("ENTANGLE_REPAIR_INTERVAL", "1s")]).await;
    let client = cluster.client(3);
    for number in 0..24 {
        eventually(async || client.put_object(CHUNK_BUCKET, &format!("large/{number}"), large()).await).await;
    }
    (1..=2).for_each(|member| cluster.leave_free(member, 44 * MIB));
    await_status(&cluster, "repair would lack").await;

    cluster.kill(3).unwrap();
    // Repair has copied something, and cannot store another chunk on either member.
    eventually(async || {
        let available = json(&cluster, "status")["status"]["group_space"][0]["available_bytes"].as_u64().unwrap();
        ensure(available < 2 * 39 * MIB, available)
    })
    .await;
    await_status(&cluster, "repair lacks the space").await;
    let client = cluster.client(1);
    for number in 0..3 {
        eventually(async || client.put_object(CHUNK_BUCKET, &format!("new/{number}"), large()).await).await;
    }
}

#[tokio::test]
async fn a_recoding_that_waits_for_space_is_reported_and_resumes() {
    let cluster = start(3, &[("ENTANGLE_REPAIR_INTERVAL", "1s")]).await;
    let (client, bucket) = (cluster.client(1), format!("s3://{CHUNK_BUCKET}"));
    eventually(async || client.put_object(CHUNK_BUCKET, "old", large()).await).await;
    cluster.leave_free(1, 48 * MIB);
    eventually(async || {
        let free = client.api().status().await.unwrap().space.disk_free;
        ensure(free < RECIPE.reserve_len + 64 * MIB, free)
    })
    .await;
    cluster.run(1, &["bucket", "placement", &bucket, "--members", "--code", "2+1"]).unwrap();
    await_status(&cluster, "repair lacks the space to carry out a placement on n1").await;

    cluster.leave_free(1, 512 * MIB);
    await_status(&cluster, "Cluster healthy; can lose 1 member").await;
    eventually(async || {
        let report = json(&cluster, "status")["status"]["health"]["repair"].take();
        ensure(report["moving"] == 0 && report["shard_bytes"].as_u64() > Some(0), report)
    })
    .await;
}

#[tokio::test]
async fn a_rollback_stops_earlier_than_clients() {
    let cluster = start(1, &[]).await;
    let (client, bucket) = (cluster.client(1), format!("s3://{STATE_BUCKET}"));
    cluster.run(1, &["snapshot", "create", &bucket, "v1"]).unwrap();
    cluster.leave_free(1, 48 * MIB);
    eventually(async || {
        let free = client.api().status().await.unwrap().space.disk_free;
        ensure(free < RECIPE.reserve_len + 64 * MIB, free)
    })
    .await;
    client.put_object(CHUNK_BUCKET, "new", large()).await.unwrap();
    let refusal = cluster.run(1, &["snapshot", "rollback", &bucket, "v1", "--yes"]).unwrap_err().to_string();
    assert!(refusal.contains("disk is full"), "{refusal}");
}

#[tokio::test]
async fn a_rollback_that_waits_for_space_is_reported_and_ends_once_its_keys_are_deleted() {
    let cluster = start(1, &[]).await;
    let (client, bucket) = (cluster.client(1), format!("s3://{STATE_BUCKET}"));
    each_key(async |key| client.put_object(STATE_BUCKET, &key, vec![1; 4000]).await.map(drop).unwrap()).await;
    cluster.run(1, &["snapshot", "create", &bucket, "v1"]).unwrap();
    each_key(async |key| client.delete_object(STATE_BUCKET, &key).await.map(drop).unwrap()).await;
    // The rollback is admitted, and can copy only a part of the bodies.
    eventually(async || {
        cluster.leave_free(1, 67 * MIB);
        let free = client.api().status().await.unwrap().space.disk_free;
        ensure(free < RECIPE.reserve_len + 70 * MIB, free)?;
        cluster.run(1, &["snapshot", "rollback", &bucket, "v1", "--yes"]).map_err(|_| free)
    })
    .await;
    cluster.leave_free(1, 48 * MIB);
    await_status(&cluster, "a rollback or detach waits for space").await;
    each_key(async |key| client.delete_object(STATE_BUCKET, &key).await.map(drop).unwrap()).await;
    eventually(async || cluster.run(1, &["snapshot", "delete", &bucket, "v1"])).await;
}

#[tokio::test]
async fn a_rollback_that_waits_for_space_removes_newer_objects_once_its_undo_snapshot_is_deleted() {
    let cluster = start(1, &[]).await;
    let (client, bucket) = (cluster.client(1), format!("s3://{STATE_BUCKET}"));
    each_key(async |key| client.put_object(STATE_BUCKET, &key, vec![1; 4000]).await.map(drop).unwrap()).await;
    cluster.run(1, &["snapshot", "create", &bucket, "v1"]).unwrap();
    each_key(async |key| client.delete_object(STATE_BUCKET, &key).await.map(drop).unwrap()).await;
    // The job reaches this key last, and no listing shows it during the rollback.
    client.put_object(STATE_BUCKET, "younger", vec![2; 1000]).await.unwrap();
    eventually(async || {
        cluster.leave_free(1, 67 * MIB);
        let free = client.api().status().await.unwrap().space.disk_free;
        ensure(free < RECIPE.reserve_len + 70 * MIB, free)?;
        cluster.run(1, &["snapshot", "rollback", &bucket, "v1", "--yes"]).map_err(|_| free)
    })
    .await;
    cluster.leave_free(1, 16 * MIB);
    await_status(&cluster, "a rollback or detach waits for space").await;
    each_key(async |key| client.delete_object(STATE_BUCKET, &key).await.map(drop).unwrap()).await;
    let listing = cluster.run(1, &["snapshot", "list", &bucket]).unwrap();
    let undo = listing.split_whitespace().find(|word| word.starts_with("undo-")).unwrap();
    cluster.run(1, &["snapshot", "delete", &bucket, undo]).unwrap();
    eventually(async || cluster.run(1, &["snapshot", "delete", &bucket, "v1"])).await;
}

#[tokio::test]
async fn status_estimates_from_the_last_day_when_a_member_will_be_full() {
    let mut cluster = start(1, &[]).await;
    await_status(&cluster, "no estimate yet").await;
    cluster.kill(1).unwrap();
    // 48 MiB a day, for a volume with over 512 MiB.
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() * 1000;
    let sample = |hour: u64| {
        let (end_ms, used) = (now_ms - (24 - hour) * 3_600_000, hour * 2 * MIB);
        format!("{end_ms} 60000 0 0 0 0 0 0 0 0 {used} {used}\n")
    };
    let samples: String = (0..=24).map(sample).collect();
    std::fs::write(cluster.data(1).join("timeline"), format!("entangle-timeline-v1\n{samples}")).unwrap();
    cluster.restart(1).unwrap();
    await_status(&cluster, "n1 will be full in about").await;
    let days = json(&cluster, "status")["status"]["group_space"][0]["full_in_seconds"].as_u64().unwrap() / 86_400;
    assert!((9..=14).contains(&days), "{days}");
}

#[tokio::test]
async fn unfinished_uploads_are_counted_after_a_restart_and_can_be_aborted() {
    let mut cluster = start(1, &[]).await;
    let client = cluster.client(1);
    for key in ["failed/a", "failed/b", "running"] {
        let upload = client.create_multipart_upload(STATE_BUCKET, key, http::HeaderMap::new()).await.unwrap();
        client.upload_part(&upload, 1, vec![0; 1000].into()).await.unwrap();
    }
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    cluster.await_ready(1).await.unwrap();
    let await_counted = async |len: u64| {
        eventually(async || {
            let listed = json(&cluster, "bucket list");
            ensure(listed["upload_bytes"][STATE_BUCKET] == len, listed)
        })
        .await;
    };
    await_counted(3000).await;
    let uploads = |flags: &str| json(&cluster, &format!("bucket uploads {STATE_BUCKET}{flags}"));
    assert_eq!(uploads("")["bytes"], 3000);
    assert!(cluster.run(1, &["bucket", "uploads", STATE_BUCKET, "--abort"]).is_err());
    assert_eq!(uploads(" --idle 1h --abort")["count"], 0);
    assert_eq!(uploads(" --idle 0s --abort --prefix failed/")["count"], 2);
    assert_eq!(uploads("")["uploads"][0]["key"], "running");
    await_counted(1000).await;
}
