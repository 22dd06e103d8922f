//! A backup of several groups is kept, verified and deleted as a whole.

use std::fs;

use serde_json::{Value, json};
use testkit::disk::files;

use super::Groups;

const ROOT: &str = "repository";
const EU: &str = "repository/groups/2";

async fn start() -> Groups {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    fs::write(cluster.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    cluster
}

#[track_caller]
fn back_up(cluster: &Groups, to: &str, flags: &str, code: i32) -> Value {
    let command = format!("--json backup --to {to} --key-file backup.key {flags}");
    let ended = cluster.run("root-1", &command.split_whitespace().collect::<Vec<_>>());
    assert_eq!(ended.code, code, "{ended:?}");
    ended.json()
}

/// The IDs of a new backup in the repositories of the root and of `eu`.
fn ids(report: &Value) -> [String; 2] {
    [0, 1].map(|group| report["groups"][group]["report"]["id"].as_str().unwrap().to_owned())
}

fn stored(cluster: &Groups, repository: &str) -> Vec<String> {
    let mut paths = files(&cluster.place.path(repository).join("backups"));
    paths.sort();
    paths.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect()
}

fn remove(cluster: &Groups, repository: &str, id: &str) {
    fs::remove_file(cluster.place.path(&format!("{repository}/backups/{id}"))).unwrap();
}

#[tokio::test]
async fn neither_an_interrupted_run_nor_a_run_for_one_group_displaces_a_part() {
    let cluster = start().await;
    let first = ids(&back_up(&cluster, ROOT, "", 0));
    // An interrupted run leaves a part without the root's manifest.
    let interrupted = ids(&back_up(&cluster, ROOT, "", 0));
    remove(&cluster, ROOT, &interrupted[0]);
    back_up(&cluster, EU, "--group eu --keep 1", 0);
    back_up(&cluster, ROOT, "--group root --keep 1", 0);
    let report = back_up(&cluster, ROOT, "--keep 2 --verify", 0);
    let second = ids(&report);
    assert_eq!(report["report"]["verified"]["intact"], json!([first[0], second[0]]));
    assert!(stored(&cluster, ROOT).contains(&first[0]) && stored(&cluster, EU).contains(&first[1]));

    let third = ids(&back_up(&cluster, ROOT, "--keep 2", 0));
    assert_eq!(stored(&cluster, ROOT), [second[0].as_str(), third[0].as_str()]);
    assert_eq!(stored(&cluster, EU), [second[1].as_str(), third[1].as_str()]);

    back_up(&cluster, ROOT, "--keep 2 --verify --group-repository eu=moved", 0);
    assert_eq!(stored(&cluster, EU), [third[1].as_str()], "parts in a group's former repository expire too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_a_failed_missing_or_damaged_part_does_not_count() {
    let cluster = start().await;
    cluster.location("europe", &["eu"], 1);
    cluster.bucket("placed", "europe").await;
    let first = ids(&back_up(&cluster, ROOT, "", 0));
    // A file cannot be a repository, so this group fails.
    let failed = back_up(&cluster, ROOT, "--keep 1 --group-repository eu=backup.key", 1);
    let id = failed["report"]["id"].as_str().unwrap();
    let restore = format!("bucket restore s3://placed --from {ROOT} --key-file backup.key --backup {id}");
    let refused = cluster.run("root-1", &restore.split_whitespace().collect::<Vec<_>>());
    assert!(refused.code == 4 && refused.err.contains("the group eu failed"), "{refused:?}");
    let broken = ids(&back_up(&cluster, ROOT, "", 0));
    remove(&cluster, EU, &broken[1]);
    let list = ["--json", "restore", "--from", ROOT, "--key-file", "backup.key", "--list"];
    let listed = cluster.place.run(&list).json();
    let incomplete: Vec<&String> = listed["incomplete"].as_object().unwrap().keys().collect();
    assert_eq!(json!(incomplete), json!([failed["report"]["id"], broken[0]]));
    let second = ids(&back_up(&cluster, ROOT, "--keep 2", 0));
    assert!(stored(&cluster, ROOT).contains(&first[0]) && stored(&cluster, EU).contains(&first[1]));

    fs::remove_dir_all(cluster.place.path(EU).join("blobs")).unwrap();
    let report = back_up(&cluster, ROOT, "--keep 3 --verify", 3);
    let verified = &report["report"]["verified"];
    assert_eq!(verified["intact"], json!([ids(&report)[0]]));
    let damaged: Vec<&Value> = verified["damaged"].as_array().unwrap().iter().map(|backup| &backup["id"]).collect();
    assert_eq!(json!(damaged), json!([first[0], broken[0], second[0]]));
}
