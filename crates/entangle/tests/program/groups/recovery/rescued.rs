//! A rescued node replaces its group only if that has lost its quorum.

use testkit::ports::free_address;
use testkit::wait::{eventually, until};

use super::rejoin::run_at;
use super::{check, client_of, done, fill, filled, is_refused, words};
use crate::groups::Groups;
use crate::support::Serving;

/// Rescues the stopped third member of a group as the node `name`, and starts that. The node cannot ask the old members
/// itself, as in a partition, so the other groups decide.
fn rescue(cluster: &Groups, group: &str, name: &str) -> Serving {
    let mesh = free_address();
    let node = format!("--data {name} --name {name} --region {group}-region --mesh {mesh}");
    done(&cluster.place.run(&words(&format!("--json cluster rescue --from {group}-3 --without-bodies {node}"))));
    std::fs::write(cluster.place.path(name).join("rescued"), "").unwrap();
    cluster.place.serve(&["--data", name, "--mesh", &mesh])
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_follow_a_rescued_root_only_once_their_own_has_no_quorum() {
    let mut cluster = filled(&[("root", 3), ("eu", 1)]).await;
    let leaver = cluster.client_with("eu-1", cluster.add_key("leaver"));
    check(&cluster.client("root-3"), "plain", "plain").await;
    cluster.stop("root-3");
    eventually(async || cluster.run("root-1", &words("keys remove leaver")).provided(|it| matches!(it.code, 0 | 4)))
        .await;

    let copy = rescue(&cluster, "root", "copy");
    until(async || cluster.place.path("copy/cut-off").exists()).await;
    assert_eq!(done(&run_at(&cluster, &copy, "status"))["status"]["quarantined"], true);
    let at_copy = client_of(&copy, &cluster.credentials());
    assert_eq!(eventually(async || at_copy.read_object("plain", "key-0", 100).await).await, "plain0000");
    cluster.bucket("later", "europe").await;
    is_refused(&leaver, "placed", "InvalidAccessKeyId").await;

    // The first copy still runs, and must not take the group from the second.
    cluster.kill("root-1");
    cluster.kill("root-2");
    let root = rescue(&cluster, "root", "new-root");
    let added = eventually(async || run_at(&cluster, &root, "keys add newcomer").succeeded()).await.json();
    let newcomer = client::Credentials::new("newcomer", added["secret_key"].as_str().unwrap());
    check(&cluster.client_with("eu-1", newcomer), "placed", "placed").await;
    let status = eventually(async || run_at(&cluster, &root, "status").succeeded()).await.json();
    assert!(status["status"]["quarantined"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescued_root_waits_for_a_group_that_its_survivor_did_not_know() {
    let mut cluster = filled(&[("root", 3), ("eu", 1)]).await;
    check(&cluster.client("root-3"), "plain", "plain").await;
    cluster.stop("root-3");
    cluster.add_group("us", 1).await;
    cluster.location("america", &["us"], 1);
    cluster.bucket("later", "america").await;
    fill(&cluster.client("root-1"), "later").await;
    for name in ["root-1", "root-2", "us-1"] {
        cluster.kill(name);
    }

    let root = rescue(&cluster, "root", "new-root");
    eventually(async || run_at(&cluster, &root, "status").provided(|it| it.out.contains("entangle group skip us")))
        .await;
    cluster.spawn("us-1", &[]);
    check(&client_of(&root, &cluster.credentials()), "later", "later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescued_copy_does_not_replace_a_group_that_has_a_quorum() {
    let mut cluster = filled(&[("root", 1), ("eu", 3)]).await;
    cluster.stop("eu-3");
    let admin = cluster.client("root-1");
    eventually(async || admin.put_object("placed", "later", "kept").await).await;
    let _copy = rescue(&cluster, "eu", "copy");
    until(async || cluster.place.path("copy/cut-off").exists()).await;
    cluster.bucket("later", "europe").await;
    assert_eq!(eventually(async || admin.read_object("placed", "later", 100).await).await, "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_at_the_address_of_a_member_takes_no_write() {
    let mut cluster = Groups::start(&[("root", 3)]).await;
    let (admin, gateway) = (cluster.client("root-1"), cluster.gateway("root-1"));
    cluster.client("root-3").create_bucket("plain").await.unwrap();
    cluster.stop("root-3");
    let (mesh, through_gateway) = (&cluster.nodes["root-3"].mesh, client_of(&gateway, &cluster.credentials()));
    for (name, reaches_source) in [("copy", true), ("partitioned", false)] {
        let rescue = format!("--json cluster rescue --from root-3 --data {name} --name {name} --mesh {mesh}");
        done(&cluster.place.run(&words(&rescue)));
        if !reaches_source {
            std::fs::write(cluster.place.path(name).join("rescued"), "").unwrap();
        }
        let copy = cluster.place.serve(&["--data", name, "--mesh", mesh]);
        let at_copy = client_of(&copy, &cluster.credentials());
        // A gateway dials each address once a second.
        for number in 0..30 {
            let key = format!("{name}-{number}");
            eventually(async || through_gateway.put_object("plain", &key, "kept").await).await;
            assert_eq!(eventually(async || admin.read_object("plain", &key, 100).await).await, "kept");
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        if reaches_source {
            let refused = crate::groups::refusal(at_copy.put_object("plain", "direct", "x").await);
            assert!(refused.message.contains("read-only copy"), "{refused:?}");
            done(&run_at(&cluster, &copy, "cluster release"));
        }
        eventually(async || at_copy.put_object("plain", "direct", "x").await).await;
        copy.kill();
    }
}
