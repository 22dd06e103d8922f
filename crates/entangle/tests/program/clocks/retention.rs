//! The retention of the ledger's details.

use testkit::wait::eventually;

use super::{Cluster, HOUR};
use crate::support::Ended;

impl Cluster {
    fn run(&self, arguments: &[&str]) -> Ended {
        let mut command = self.command(0, arguments);
        command.args(["--endpoint", self.nodes[0].endpoint(), "--keys", "data-keys"]);
        Ended::of(command)
    }

    async fn awaits_entries(&self, field: &str) {
        let has_some = |ended: &Ended| ended.code == 0 && ended.json()[field].as_u64() > Some(0);
        eventually(async || self.run(&["--json", "ledger", "retention"]).provided(has_some)).await;
    }
}

#[tokio::test]
async fn only_a_retention_forgets_old_writes_and_only_those_whose_versions_are_gone() {
    let mut cluster = Cluster::start(1).await;
    cluster.nodes.remove(0).stop();
    cluster.nodes.push(cluster.serve(0, &["--ledger-segment", "256"]));
    let client = cluster.anonymous(0);
    for key in ["deleted-one", "kept-one"] {
        eventually(async || client.put_object("open", key, "x").await).await;
    }
    let receipt = ["receipt", "get", "s3://open/deleted-one", "--out", "receipt"];
    eventually(async || cluster.run(&receipt).succeeded()).await;
    eventually(async || client.delete_object("open", "deleted-one").await).await;
    for _ in 0..260 {
        eventually(async || client.put_object("open", "padding", "x").await).await;
    }
    cluster.awaits_entries("entries").await;
    cluster.set_clock(0, 2 * HOUR);
    cluster.serves_at(2 * HOUR).await;
    let log = cluster.run(&["ledger", "log"]);
    assert!(log.out.contains("deleted-one") && log.out.contains("kept-one"), "{log:?}");

    assert_eq!(cluster.run(&["ledger", "retention", "--keep", "59m"]).code, 2);
    let set = async |flag: &str| {
        eventually(async || cluster.run(&["--json", "ledger", "retention", flag]).succeeded()).await.json()
    };
    assert!(set("--keep=84m").await["former_retention"].is_object());
    assert!(set("--off").await["former_retention"].is_null());
    let former = set("--keep=1h").await["former_retention"].clone();
    cluster.set_clock(0, 25 * HOUR);
    cluster.serves_at(25 * HOUR).await;
    let repeated = set("--keep=1h").await;
    assert_eq!((&repeated["former_retention"], &repeated["expired_entries"]), (&former, &0.into()));
    cluster.set_clock(0, 27 * HOUR);
    cluster.serves_at(27 * HOUR).await;
    cluster.awaits_entries("expired_entries").await;
    let has_forgotten = |log: &Ended| log.out.contains("ledger/retention") && !log.out.contains("deleted-one");
    let log = eventually(async || cluster.run(&["ledger", "log"]).provided(has_forgotten)).await;
    assert!(log.out.contains("kept-one"), "{log:?}");
    for command in [&["ledger", "verify"][..], &["receipt", "get", "s3://open/kept-one", "--out", "new-receipt"]] {
        let ended = cluster.run(command);
        assert_eq!(ended.code, 0, "{ended:?}");
    }
    let verified = cluster.place.run(&["receipt", "verify", "receipt", "--policy", "data-keys/policy"]);
    assert_eq!(verified.code, 0, "{verified:?}");
}
