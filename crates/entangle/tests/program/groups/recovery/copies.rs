//! The scrub repairs the bodies of a moved bucket from what its former group has.

use testkit::wait::blocking;

use super::{back_up, body, check, done, filled, words};
use crate::groups::Groups;
use crate::support::Ended;

/// Backs the cluster up, and moves `plain` from the root to `eu`.
async fn moved() -> Groups {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    cluster
}

async fn lose_bodies_of_plain(cluster: &mut Groups, node: &str) {
    cluster.stop(node);
    let text = String::from_utf8(body("plain", 3)[..9].repeat(4)).unwrap();
    let found = testkit::disk::find(&cluster.place.path(&format!("{node}/vault")), &[&text]);
    assert!(!found.is_empty());
    found.into_iter().for_each(|(path, _)| std::fs::remove_file(path).unwrap());
    cluster.restart(node, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_finds_a_moved_body_in_the_backup_of_its_former_group() {
    let mut cluster = moved().await;
    lose_bodies_of_plain(&mut cluster, "eu-1").await;
    let line = words("--json scrub --group eu --from repository --key-file backup.key");
    let scrubbed = blocking(|| cluster.run("root-1", &line).provided(|ended| ended.code != 5));
    assert_eq!(done(&scrubbed)["from_backups"], 1, "{scrubbed:?}");
    check(&cluster.client("root-1"), "plain", "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_finds_a_moved_body_in_the_spare_copy_and_advises_no_deletion_without_it() {
    let mut cluster = moved().await;
    lose_bodies_of_plain(&mut cluster, "eu-1").await;
    cluster.stop("root-1");
    let cut_off = cluster.run("eu-1", &words("scrub --group 2"));
    assert!(cut_off.code != 0 && !cut_off.out.contains("delete-object"), "{cut_off:?}");

    cluster.restart("root-1", &[]).await;
    let is_offered = |ended: &Ended| ended.code == 3 && ended.out.contains("in a spare copy");
    let offered = blocking(|| cluster.run("root-1", &words("scrub --group eu")).provided(is_offered));
    assert!(!offered.out.contains("delete-object"), "{offered:?}");
    let scrubbed = blocking(|| cluster.run("root-1", &words("--json scrub --group eu --accept-loss")).succeeded());
    assert_eq!(scrubbed.json()["from_groups"], 1, "{scrubbed:?}");
    check(&cluster.client("root-1"), "plain", "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_scrub_searches_the_spare_copy_too() {
    let mut cluster = moved().await;
    lose_bodies_of_plain(&mut cluster, "eu-1").await;
    let scrubbed = blocking(|| {
        // What a scrub of everything leaves when it is interrupted at its start.
        std::fs::write(cluster.place.path("eu-1/scrub-position"), [2, 0x83, 0xf6, 1, 0]).unwrap();
        cluster.run("root-1", &words("scrub --group eu --resume")).provided(|ended| ended.code != 5)
    });
    assert!(scrubbed.code == 3 && scrubbed.out.contains("in a spare copy"), "{scrubbed:?}");
    assert!(!scrubbed.out.contains("from the beginning") && !scrubbed.out.contains("delete-object"), "{scrubbed:?}");
}
