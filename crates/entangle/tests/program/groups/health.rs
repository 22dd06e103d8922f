//! The health of one group, and the last backup, as the nodes of another group show them.

use testkit::wait::eventually;

use super::Groups;
use crate::gateways::raw;

async fn has_metric(cluster: &Groups, node: &str, line: &str) {
    let metrics = || raw(cluster.node(node).text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
    eventually(async || metrics().lines().any(|known| known == line).then_some(()).ok_or("no such line")).await;
}

#[tokio::test]
async fn a_dead_group_and_the_last_backup_show_in_the_other_group() {
    let mut cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    has_metric(&cluster, "eu-1", "entangle_backup_recorded 0").await;
    std::fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    cluster.json("root-1", &["backup", "--to", "repository", "--key-file", "backup.key"]);
    has_metric(&cluster, "eu-1", "entangle_backup_recorded 1").await;
    has_metric(&cluster, "root-1", "entangle_healthy 1").await;

    cluster.kill("eu-1");
    has_metric(&cluster, "root-1", "entangle_group_health{group=\"eu\",state=\"unavailable\"} 1").await;
    has_metric(&cluster, "root-1", "entangle_healthy 0").await;
    let status = cluster.run("root-1", &["status"]);
    assert!(status.out.contains("; see docs/runbooks/lost-group.md\n"), "{status:?}");
    let shows =
        |label: &str, text: &str| status.out.lines().any(|line| line.trim().starts_with(label) && line.contains(text));
    assert!(
        shows("health", "unavailable") && shows("group eu", "unavailable") && shows("last backup", "ago"),
        "{status:?}"
    );
}

#[tokio::test]
async fn a_group_is_degraded_while_it_is_forming() {
    let mut cluster = Groups::start(&[("root", 1)]).await;
    let tokens = cluster.declare_group("eu", 2);
    cluster.join("eu", &tokens[0]);
    has_metric(&cluster, "root-1", "entangle_group_health{group=\"eu\",state=\"degraded\"} 1").await;
    let status = cluster.run("root-1", &["status"]);
    assert!(status.out.contains("the group is forming"), "{status:?}");
}
