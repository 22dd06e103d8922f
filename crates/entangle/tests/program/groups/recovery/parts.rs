//! Which part of which backup a group gets, and which parts stay.

use std::fs;

use serde_json::Value;
use testkit::wait::{blocking, eventually};

use super::{back_up, check, client_of, done, filled, restore, save_token, try_restore, words};

fn part_of(taken: &Value) -> String {
    taken["report"]["other_groups"][0]["backup"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_its_part_of_the_backup_from_which_the_root_was_restored() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let complete = done(&back_up(&cluster, ""));
    // A run that was interrupted before it wrote the root's manifest.
    let interrupted = done(&back_up(&cluster, ""));
    let manifest = format!("repository/backups/{}", interrupted["report"]["id"].as_str().unwrap());
    fs::remove_file(cluster.place.path(&manifest)).unwrap();
    cluster.kill("root-1");
    cluster.kill("eu-1");

    let (root, flags) = (restore(&cluster, "new-root", ""), "--group eu --region eu-region --join @token");
    save_token(&cluster, "new-root");
    let chosen = done(&try_restore(&cluster, "unused", &format!("{flags} --backup {}", part_of(&interrupted))));
    assert_eq!(chosen["report"]["id"], part_of(&interrupted));
    assert_eq!(chosen["report"]["part_of_root"], part_of(&complete));
    save_token(&cluster, "new-root");
    let eu = restore(&cluster, "new-eu", flags);
    check(&client_of(&root, &cluster.credentials()), "placed", "placed").await;
    let status = client_of(&eu, &cluster.credentials()).api().status().await.unwrap().into_json();
    assert_eq!(status["takeover"]["backup"], part_of(&complete));

    // Once the group has run, its newest backup is the best one again.
    let line = format!("keys add later --keys new-root-keys --endpoint {}", root.endpoint());
    done(&cluster.place.run(&words(&format!("--json {line}"))));
    eu.kill();
    let again = blocking(|| {
        save_token(&cluster, "new-root");
        try_restore(&cluster, "third-eu", flags).succeeded()
    });
    assert_eq!(again.json()["report"]["id"], part_of(&interrupted));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_part_of_a_group_stays_after_a_restore_of_an_older_one() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let older = part_of(&done(&back_up(&cluster, "")));
    cluster.client("root-1").put_object("placed", "later", "only in the newer part").await.unwrap();
    let newer = part_of(&done(&back_up(&cluster, "")));
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", &format!("--group eu --region eu-region --join @token --backup {older}"));
    check(&cluster.client("root-1"), "placed", "placed").await;

    eventually(async || back_up(&cluster, "--keep 1").succeeded()).await;
    let newest = part_of(&done(&back_up(&cluster, "--keep 1")));
    let parts = fs::read_dir(cluster.place.path(&format!("repository/groups/{}/backups", cluster.id("eu")))).unwrap();
    let mut parts: Vec<String> = parts.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    parts.sort();
    assert_eq!(parts, [newer, newest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_scheduled_backup_goes_to_a_bucket_that_another_group_may_hold() {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let store = format!("--store-endpoint {} --store-credentials root-1-keys/credentials", cluster.endpoint("root-1"));
    cluster
        .json("root-1", &words(&format!("backup schedule set --to s3://placed/main --every 1d --skip-check {store}")));
    let refused = cluster.run("root-1", &words("backup schedule run --wait"));
    assert!(refused.code == 1 && format!("{refused:?}").contains("a bucket with the repository's name"), "{refused:?}");
}
