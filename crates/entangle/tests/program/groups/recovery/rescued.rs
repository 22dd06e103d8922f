//! A rescued node replaces its group only if that has lost its quorum.

use testkit::ports::free_address;
use testkit::wait::{eventually, until};

use super::rejoin::run_at;
use super::{check, client_of, done, filled, is_refused, words};
use crate::groups::Groups;
use crate::support::Serving;

/// Rescues the stopped third member of a group as the node `name`, and starts that.
fn rescue(cluster: &Groups, group: &str, name: &str) -> Serving {
    let mesh = free_address();
    let node = format!("--data {name} --name {name} --region {group}-region --mesh {mesh}");
    done(&cluster.place.run(&words(&format!("--json cluster rescue --from {group}-3 --without-bodies {node}"))));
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
    assert!(done(&run_at(&cluster, &root, "status"))["status"]["quarantined"].is_null());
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
