//! Garbage collection on a node that is full, and therefore idle.

use testkit::disk::files;
use testkit::wait::eventually;

use super::{Cluster, HOUR, LARGE_LEN};

#[tokio::test]
async fn a_full_node_frees_the_space_of_deleted_bodies() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.anonymous(0);
    eventually(async || client.put_object("open", "large", vec![7; LARGE_LEN]).await).await;
    cluster.nodes.remove(0).stop();
    cluster.nodes.push(cluster.serve(0, &["--disk-reserve", "1000000GiB"]));
    let (client, vault) = (cluster.anonymous(0), cluster.place.path("data/vault"));
    let bodies = || files(&vault).iter().filter(|file| !file.ends_with("version")).count();
    assert!(bodies() > 0);
    eventually(async || client.delete_object("open", "large").await).await;
    cluster.nodes.remove(0).stop();
    cluster.set_clock(0, 3 * HOUR);
    cluster.nodes.push(cluster.serve(0, &["--disk-reserve", "1000000GiB"]));
    eventually(async || if bodies() == 0 { Ok(()) } else { Err("the body is still stored") }).await;
}
