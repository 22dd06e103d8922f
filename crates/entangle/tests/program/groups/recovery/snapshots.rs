//! Backups while groups are added and buckets move.

use std::sync::mpsc;

use super::{KEYS, done, drilled_objects, filled, run_drill, words};
use crate::groups::Groups;
use crate::relay::{Fault, Relay};
use crate::support::Ended;

/// Starts a backup, and holds back its request to the backup route that follows `passed` others. The result lets it finish.
fn suspended_backup(cluster: &Groups, passed: usize) -> impl FnOnce() -> Ended + use<> {
    let relay = Relay::to(&cluster.endpoint("root-1"));
    let ((arrive, arrived), (resume, resumed), mut seen) = (mpsc::channel(), mpsc::channel(), 0);
    relay.plan(move |line, _| {
        if line.starts_with("POST /_entangle/v1/backup ") {
            if seen == passed {
                arrive.send(()).unwrap();
                resumed.recv().unwrap();
            }
            seen += 1;
        }
        Fault::None
    });
    let backup = "--json backup --to repository --key-file backup.key --keep 1 --verify --keys root-1-keys";
    let command = cluster.place.command(&words(&format!("{backup} --endpoint {}", relay.endpoint)));
    let running = std::thread::spawn(move || Ended::of(command));
    arrived.recv_timeout(std::time::Duration::from_secs(300)).unwrap();
    move || {
        resume.send(()).unwrap();
        running.join().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_gets_a_bucket_between_two_snapshots_is_in_the_backup() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let finish = suspended_backup(&cluster, 1);
    cluster.add_group("us", 1).await;
    cluster.location("america", &["us"], 1);
    cluster.json("root-1", &words("bucket move plain --location america"));
    assert_eq!(done(&finish())["groups"][2]["name"], "us");
    let drilled = done(&run_drill(&cluster, ""));
    assert_eq!(drilled["groups"][2]["buckets"]["plain"]["objects"], KEYS, "{drilled}");
    assert_eq!(drilled_objects(&drilled, "plain"), KEYS as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_during_the_copy_does_not_start_a_backup_again() {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let finish = suspended_backup(&cluster, 2);
    cluster.json("root-1", &words("bucket move plain --location europe"));
    done(&finish());
    let drilled = done(&run_drill(&cluster, ""));
    assert_eq!(drilled["groups"][0]["buckets"]["plain"]["objects"], KEYS, "{drilled}");
    assert_eq!(drilled_objects(&drilled, "plain"), KEYS as u64);
}
