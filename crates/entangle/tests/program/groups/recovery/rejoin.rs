//! Roots and groups that must find each other again, and a group that no root accepts.

use std::fs;

use testkit::ports::free_address;
use testkit::wait::eventually;

use super::{back_up, check, client_of, done, fill, filled, restore, save_token, words};
use crate::groups::{Groups, refusal};
use crate::support::{Ended, Serving};

pub(super) fn run_at(cluster: &Groups, node: &Serving, command: &str) -> Ended {
    cluster.place.run(&words(&format!("--json {command} --keys root-1-keys --endpoint {}", node.endpoint())))
}

/// Restarts a stopped node at another mesh address.
async fn relocate(cluster: &mut Groups, name: &str) {
    cluster.nodes.get_mut(name).unwrap().mesh = free_address();
    let mesh = cluster.nodes[name].mesh.clone();
    cluster.restart(name, &["--mesh-advertise", &mesh]).await;
    eventually(async || {
        let nodes = cluster.json(name, &["cluster", "nodes"]).to_string();
        if nodes.contains(&mesh) { Ok(()) } else { Err(nodes) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_adopts_a_group_that_its_backup_predates_and_the_old_root_is_refused() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let leaver = cluster.add_key("leaver");
    done(&back_up(&cluster, ""));
    cluster.add_group("eu", 1).await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("placed", "europe").await;
    fill(&cluster.client("eu-1"), "placed").await;

    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    // The first attempt comes before the two have been in contact. A repetition finds no key.
    eventually(async || {
        let removed = run_at(&cluster, &root, "keys remove leaver");
        if matches!(removed.code, 0 | 4) { Ok(()) } else { Err(removed) }
    })
    .await;
    let leaver = cluster.client_with("eu-1", leaver);
    assert_eq!(refusal(leaver.read_object("placed", "key-0", 100).await).code, "InvalidAccessKeyId");
    check(&client_of(&root, &cluster.credentials()), "placed", "placed").await;
    let status = eventually(async || run_at(&cluster, &root, "status").succeeded()).await.json();
    assert!(status["status"]["quarantined"].is_null());
    let verified = done(&run_at(&cluster, &root, "ledger verify --policy new-root-keys/policy"));
    assert_eq!(verified["groups"][1]["policy_trusted"], true, "{verified}");

    // The restored root has no locations, and must not take the objects itself.
    done(&run_at(&cluster, &root, "backup --group eu --to saved --key-file backup.key"));
    let read_out = "bucket restore s3://placed/key-0 --from saved --key-file backup.key";
    assert_eq!(run_at(&cluster, &root, read_out).code, 2);
    done(&run_at(&cluster, &root, "location add europe --groups eu"));
    done(&run_at(&cluster, &root, read_out));

    cluster.json("root-1", &["group", "resync", "eu"]);
    eventually(async || {
        let listed = cluster.client("root-1").api().groups().await.unwrap().into_json();
        if listed["groups"][1]["trouble"].is_string() { Ok(()) } else { Err(listed) }
    })
    .await;
    assert_eq!(refusal(leaver.read_object("placed", "key-0", 100).await).code, "InvalidAccessKeyId");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_root_finds_a_group_that_has_only_just_started_at_another_address() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    cluster.kill("root-1");
    cluster.stop("eu-1");
    let mesh = free_address();
    cluster.nodes.get_mut("eu-1").unwrap().mesh.clone_from(&mesh);
    cluster.spawn("eu-1", &["--mesh-advertise", &mesh]);
    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    check(&client_of(&root, &cluster.credentials()), "placed", "placed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn the_root_and_a_group_find_each_other_after_both_have_moved() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    let (file, before) = (cluster.place.path("eu-1-keys/cluster.toml"), cluster.nodes["root-1"].mesh.clone());
    cluster.stop("eu-1");
    cluster.stop("root-1");
    relocate(&mut cluster, "root-1").await;
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&before, &cluster.nodes["root-1"].mesh)).unwrap();
    relocate(&mut cluster, "eu-1").await;
    check(&cluster.client("root-1"), "placed", "placed").await;

    // Neither the backup nor any map has the group's third address.
    cluster.kill("root-1");
    cluster.stop("eu-1");
    relocate(&mut cluster, "eu-1").await;
    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    check(&client_of(&root, &cluster.credentials()), "placed", "placed").await;
    check(&cluster.client("eu-1"), "plain", "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts several groups and waits for timeouts; .ci/long runs it"]
async fn the_objects_of_a_dismissed_group_are_read_out() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.stop("eu-1");
    eventually(async || {
        let ended = cluster.run("root-1", &words("group remove eu --lost --silent-for 1 --yes"));
        if ended.code == 0 { Ok(()) } else { Err(ended) }
    })
    .await;
    cluster.spawn("eu-1", &[]);
    let dismissed = cluster.client("eu-1");
    eventually(async || dismissed.api().group_names().await.err().ok_or("served")).await;

    fs::write(cluster.place.path("eu-1/allow-admin"), "").unwrap();
    cluster.json("eu-1", &words("backup --group 2 --to saved --key-file backup.key"));
    assert_eq!(refusal(dismissed.read_object("placed", "key-0", 100).await).status, 503);
    cluster.location("home", &["root"], 1);
    cluster.json("root-1", &words("bucket restore s3://placed --location home --from saved --key-file backup.key"));
    check(&cluster.client("root-1"), "placed-restored", "placed").await;
}
