//! The cluster backs itself up: `entangle backup schedule`.

use std::fs;
use std::path::PathBuf;

use api::backups::{Backups, WrittenKit};
use api::health::HealthState;
use client::{Client, Credentials, Request};
use http::Method;
use serde_json::{Value, json};
use testkit::disk::files;
use testkit::ports::free_address;
use testkit::wait::{ensure, eventually};

use crate::cluster::{change, founded, join};
use crate::gateways::raw;
use crate::scrub::{flip, run, succeeds};
use crate::support::{Place, Serving, client};

const KEY: &str = "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a";

fn with_key() -> Place {
    let place = Place::new();
    fs::write(place.path("key"), format!("\u{feff}{KEY}\r\n")).unwrap();
    place
}

/// The command that schedules daily backups into the directory `repository`.
fn setting(place: &Place, flags: &str) -> String {
    let to = place.path("repository");
    format!("backup schedule set --to {} --every 1d --key-file key {flags}", to.display()).trim_end().to_owned()
}

async fn awaited(client: &Client, is_reached: impl Fn(&Backups) -> bool) -> Backups {
    eventually(async || {
        let backups = client.api().backup_schedule().await.map_err(|error| error.to_string())?.into_inner();
        if is_reached(&backups) { Ok(backups) } else { Err(format!("{backups:?}")) }
    })
    .await
}

async fn backed_up(client: &Client) -> Backups {
    awaited(client, |backups| backups.backup.last_success.is_some() && backups.backup.running.is_none()).await
}

async fn reaches(client: &Client, state: HealthState) -> String {
    eventually(async || {
        let status = client.status().await.map_err(|error| error.to_string())?.to_string();
        let health = client.api().status().await.map_err(|error| error.to_string())?.into_inner().health;
        if health.and_then(|health| health.cluster).is_some_and(|cluster| cluster.state == state) {
            Ok(status)
        } else {
            Err(status)
        }
    })
    .await
}

fn manifests(place: &Place) -> Vec<PathBuf> {
    files(&place.path("repository/backups"))
}

/// Leaves the lock of a process that deletes old backups, for which every run waits.
fn hold_up(place: &Place) -> PathBuf {
    let lock = place.path("repository/locks/prune-test");
    fs::create_dir_all(lock.parent().unwrap()).unwrap();
    fs::write(&lock, "\n").unwrap();
    lock
}

fn refusal(place: &Place, node: &Serving, command: &str) -> String {
    let ended = run(place, node, command);
    assert_eq!(ended.code, 1, "{command}: {ended:?}");
    format!("{}{}", ended.out, ended.err)
}

#[tokio::test]
async fn a_bucket_gets_backups_and_drills_and_only_an_administrator_sees_its_secrets() {
    let place = with_key();
    let (node, store) = (place.serve(&[]), place.serve(&["--data", "store"]));
    let (admin, pair) = (node.client(), store.credentials());
    store.client().create_bucket("backups").await.unwrap();
    admin.create_bucket("photos").await.unwrap();
    admin.put_object("photos", "cat", vec![7; 300_000]).await.unwrap();
    for (file, secret) in [("right", pair.secret_key()), ("wrong", "not-the-secret")] {
        fs::write(place.path(file), json!({ "AccessKeyId": pair.access_key(), "SecretAccessKey": secret }).to_string())
            .unwrap();
    }
    let set = format!(
        "backup schedule set --to s3://backups/main --store-endpoint {} --store-region us-east-1 --every 1d --keep 1 \
         --drill-every 7d --drill-on only --store-credentials",
        store.endpoint()
    );
    assert!(refusal(&place, &node, &format!("{set} wrong")).contains("RepositoryUnusable"));
    succeeds(&place, &node, &format!("{set} right"));
    let first = awaited(&admin, |backups| backups.drill.last.is_some()).await;
    assert_eq!(first.drill.last_success.map(|run| run.backup), first.backup.last_success.map(|run| run.backup));
    assert!(!place.path("data/drill").exists());
    assert!(succeeds(&place, &node, "status").out.contains("last backup"));

    let secrets = admin.api().backup_secrets().await.unwrap().into_inner();
    let kit = WrittenKit { digest: secrets.digest.clone(), inputs: [].into() };
    assert!(admin.api().record_kit(&kit).await.unwrap().into_inner().kit.unwrap().current);
    let added = succeeds(&place, &node, "--json keys add watcher --monitor").json();
    let monitor = client(node.endpoint(), Some(Credentials::new("watcher", added["secret_key"].as_str().unwrap())));
    assert!(monitor.api().backup_secrets().await.is_err());
    let shown = monitor.api().backup_schedule().await.unwrap().into_json().to_string();
    let logged = succeeds(&place, &node, "--json ledger log").out + &node.log();
    for secret in [secrets.key.as_str(), pair.secret_key()] {
        assert!(!shown.contains(secret) && !logged.contains(secret));
    }

    // The sealed secrets outlive a rotation, and the key opens the repository without the cluster.
    let rotated = succeeds(&place, &node, "cluster rotate-keys");
    assert!(rotated.out.contains("Scheduled backups are suspended"), "{rotated:?}");
    assert!(!rotated.out.contains("is not suspended"), "{rotated:?}");
    succeeds(&place, &node, "backup schedule keep-key");
    let newest = succeeds(&place, &node, "--json backup schedule run --wait").json()["run"]["backup"].take();
    fs::write(place.path("generated"), &secrets.key).unwrap();
    let list = format!(
        "--json backup list --from s3://backups/main --key-file generated --store-credentials right --store-endpoint {}",
        store.endpoint()
    );
    let listed = place.run(&list.split(' ').collect::<Vec<_>>()).succeeded().unwrap().json();
    let ids: Vec<&Value> = listed["backups"].as_array().unwrap().iter().map(|backup| &backup["id"]).collect();
    assert_eq!(ids, [&newest]);

    assert!(refusal(&place, &node, &format!("{set} right --key-file key")).contains("another key"));
    succeeds(&place, &node, &format!("{set} wrong --skip-check"));
    assert!(!admin.api().backup_schedule().await.unwrap().into_inner().kit.unwrap().current);
    assert!(refusal(&place, &node, "backup schedule run --wait").contains("The backup has failed"));
    assert!(reaches(&admin, HealthState::Degraded).await.contains("the scheduled backup has failed"));
    let metrics = raw(node.text("admin"), "GET /metrics HTTP/1.0\r\n\r\n");
    assert!(metrics.contains("entangle_backup_task_overdue{task=\"backup\"} 0"), "{metrics}");
    assert!(!metrics.contains("entangle_backup_task_failures{task=\"backup\"} 0"), "{metrics}");
    succeeds(&place, &node, &format!("{set} right"));
    reaches(&admin, HealthState::Healthy).await;
}

#[tokio::test]
async fn a_backup_reads_back_only_what_it_adds_and_a_verification_repairs_the_rest() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    admin.create_bucket("photos").await.unwrap();
    admin.put_object("photos", "cat", vec![7; 300_000]).await.unwrap();
    succeeds(&place, &node, "backup --to repository --key-file key");
    let blobs = files(&place.path("repository/blobs"));
    let body = blobs.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();

    // The first scheduled backup has no verified one before it, so it finds the damage that it inherits.
    flip(body, 1000);
    succeeds(&place, &node, &setting(&place, "--keep 2"));
    let repaired = backed_up(&admin).await;
    assert!(repaired.history[1].error.as_ref().unwrap().contains("damaged"), "{repaired:?}");
    assert_eq!(repaired.verification.last_success, repaired.backup.last_success);

    let intact = fs::read(body).unwrap();
    flip(body, 1000);
    let damaged = fs::read(body).unwrap();
    admin.put_object("photos", "dog", vec![8; 200_000]).await.unwrap();
    succeeds(&place, &node, "backup schedule run --wait");
    assert!(fs::read(body).unwrap() == damaged && damaged != intact);
    succeeds(&place, &node, "backup schedule run --verify --wait");
    place.run(&["drill", "--from", "repository", "--key-file", "key"]).succeeded().unwrap();
    assert_eq!(manifests(&place).len(), 5, "extra runs must not displace the backups of the last day");

    fs::rename(place.path("repository"), place.path("unmounted")).unwrap();
    fs::create_dir(place.path("repository")).unwrap();
    assert!(refusal(&place, &node, "backup schedule run --wait").contains("may not be mounted"));
}

#[tokio::test]
async fn a_run_does_not_delete_what_the_schedule_has_been_changed_to_keep() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    succeeds(&place, &node, "backup --to repository --key-file key");
    let lock = hold_up(&place);
    succeeds(&place, &node, &setting(&place, "--keep 1"));
    awaited(&admin, |backups| backups.backup.running.is_some()).await;
    succeeds(&place, &node, &setting(&place, "--keep 30"));
    awaited(&admin, |backups| !backups.history.is_empty()).await;
    fs::remove_file(lock).unwrap();
    backed_up(&admin).await;
    assert_eq!(manifests(&place).len(), 2);
}

#[tokio::test]
async fn after_a_rotation_no_backup_is_taken_under_the_key_that_former_members_know() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    succeeds(&place, &node, &setting(&place, ""));
    backed_up(&admin).await;
    let lock = hold_up(&place);
    succeeds(&place, &node, "backup schedule run");
    awaited(&admin, |backups| backups.backup.running.is_some()).await;
    assert_eq!(succeeds(&place, &node, "--json cluster rotate-keys").json()["backups_suspended"], true);
    fs::remove_file(lock).unwrap();
    assert!(reaches(&admin, HealthState::Degraded).await.contains("has suspended the scheduled backups"));

    // Neither the same key, nor a new schedule or repository with the stored key, ends the suspension.
    let elsewhere = format!("backup schedule set --to {} --every 1d", place.path("second").display());
    for command in [setting(&place, "--keep 9").as_str(), "backup schedule remove", elsewhere.as_str()] {
        succeeds(&place, &node, command);
        let refused = run(&place, &node, "backup schedule run --wait");
        assert!(refused.code != 0, "{command}: {refused:?}");
    }
    assert!(refusal(&place, &node, "backup schedule run").contains("keep-key"));

    fs::write(place.path("new-key"), "7".repeat(64)).unwrap();
    succeeds(&place, &node, &format!("{elsewhere} --key-file new-key"));
    backed_up(&admin).await;
    reaches(&admin, HealthState::Healthy).await;
    assert_eq!(manifests(&place).len(), 1);

    // A key that was kept is kept only until the next rotation.
    for _ in 0..2 {
        succeeds(&place, &node, "cluster rotate-keys");
        assert!(refusal(&place, &node, "backup schedule run").contains("keep-key"));
        succeeds(&place, &node, "backup schedule keep-key");
        succeeds(&place, &node, "backup schedule run --wait");
    }
}

#[tokio::test]
async fn a_backup_into_a_bucket_of_the_same_cluster_fails() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    admin.create_bucket("backups").await.unwrap();
    let store = format!("--store-endpoint {} --store-credentials data-keys/credentials", node.endpoint());
    succeeds(&place, &node, &format!("backup schedule set --to s3://backups/main/ --every 1d {store}"));
    let failed = awaited(&admin, |backups| backups.backup.last.is_some()).await.backup;
    assert!(failed.last_success.is_none());
    let first = failed.last.unwrap();
    assert!(first.error.unwrap().contains("a bucket of this cluster"));
    reaches(&admin, HealthState::Degraded).await;

    assert!(refusal(&place, &node, "backup schedule run --wait").contains("a bucket of this cluster"));
    let retry = admin.api().backup_schedule().await.unwrap().into_inner().backup.last.unwrap();
    assert_eq!(retry.backup, first.backup, "a retry must not write another backup");
}

#[tokio::test]
async fn writing_a_kit_does_not_replace_the_only_backup() {
    let place = with_key();
    let node = place.serve(&[]);
    succeeds(&place, &node, &setting(&place, "--keep 1"));
    backed_up(&node.client()).await;
    assert!(succeeds(&place, &node, "kit write kit").err.contains("it would delete the only backup"));
}

#[tokio::test]
async fn a_drill_that_finds_damage_starts_a_verification() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    admin.create_bucket("photos").await.unwrap();
    admin.put_object("photos", "cat", vec![7; 300_000]).await.unwrap();
    succeeds(&place, &node, &setting(&place, ""));
    backed_up(&admin).await;
    let blobs = files(&place.path("repository/blobs"));
    flip(blobs.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap(), 1000);
    succeeds(&place, &node, &setting(&place, "--drill-every 7d --drill-on only"));
    let backups = awaited(&admin, |backups| backups.verification.last_success.is_some()).await;
    assert!(backups.drill.last.unwrap().error.unwrap().contains("missing or damaged"));
    succeeds(&place, &node, "backup schedule run --drill --wait");
}

#[tokio::test]
async fn a_reported_drill_that_has_failed_starts_a_verification() {
    let place = with_key();
    let node = place.serve(&[]);
    let admin = node.client();
    admin.create_bucket("photos").await.unwrap();
    admin.put_object("photos", "cat", vec![7; 300_000]).await.unwrap();
    succeeds(&place, &node, &setting(&place, ""));
    backed_up(&admin).await;
    let blobs = files(&place.path("repository/blobs"));
    flip(blobs.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap(), 1000);
    let drill = "drill --from repository --key-file key --report";
    assert_eq!(run(&place, &node, drill).code, 3);
    awaited(&admin, |backups| backups.verification.last_success.is_some()).await;
    let is_shown = || succeeds(&place, &node, "status").out.contains("the last drill has failed");
    assert!(is_shown());
    succeeds(&place, &node, drill);
    assert!(!is_shown());
}

#[tokio::test]
async fn another_member_takes_over_the_backup_of_one_that_dies() {
    let place = with_key();
    let first = founded(&place);
    let (second, _third) = (join(&place, "second", "data"), join(&place, "third", "data"));
    for name in ["second", "third"] {
        change(&place, &first, &["add", name]);
    }
    let admin = second.client_with(&place, "data-keys");
    eventually(async || admin.create_bucket("photos").await).await;
    eventually(async || admin.put_object("photos", "cat", "a cat").await).await;
    assert!(refusal(&place, &second, &setting(&place, "")).contains("--shared-directory"));

    let lock = hold_up(&place);
    succeeds(&place, &second, &setting(&place, "--shared-directory --drill-every 7d --drill-on third"));
    let member = |run: &Option<api::backups::Run>| run.as_ref().and_then(|run| run.member.clone());
    awaited(&admin, |backups| member(&backups.backup.running).as_deref() == Some("first")).await;
    let worker = eventually(async || children(first.pid()).pop().ok_or("no worker")).await;
    first.kill();
    eventually(async || ensure(!is_running(worker), "the worker outlives its node")).await;
    fs::remove_file(lock).unwrap();

    let backups = awaited(&admin, |backups| backups.drill.last_success.is_some()).await;
    assert_ne!(member(&backups.backup.last_success).unwrap(), "first");
    assert_eq!(member(&backups.drill.last_success).unwrap(), "third");
    assert!(backups.history.last().unwrap().error.as_ref().unwrap().contains("interrupted"), "{backups:?}");
    assert_eq!((backups.backup.failures, backups.problems), (0, Vec::new()));
}

#[tokio::test]
async fn a_quarantined_copy_leaves_the_repository_alone_until_it_is_released() {
    let place = with_key();
    let source = place.serve(&[]);
    source.client().create_bucket("photos").await.unwrap();
    succeeds(&place, &source, &setting(&place, "--keep 1"));
    backed_up(&source.client()).await;
    source.stop();
    let (mesh, before) = (free_address(), files(&place.path("repository")));
    let restore = format!("restore --from repository --key-file key --data copy --name copy --mesh {mesh}");
    place.run(&restore.split(' ').collect::<Vec<_>>()).succeeded().unwrap();

    let copy = place.serve(&["--data", "copy", "--mesh", &mesh]);
    let admin = copy.client_with(&place, "data-keys");
    assert!(refusal(&place, &copy, "backup schedule run").contains("quarantine"));
    assert!(refusal(&place, &copy, &setting(&place, "--keep 2")).contains("quarantine"));
    // The job has had two more turns once it has reported progress twice.
    let mut turns = Vec::new();
    eventually(async || {
        let jobs = admin.api().jobs().await.unwrap().into_inner().jobs;
        turns.extend(jobs.iter().find(|job| job.name == "scheduled-backup").and_then(|job| job.last_success_ms));
        turns.dedup();
        ensure(turns.len() > 2, "the job has not run")
    })
    .await;
    let suspended = admin.api().backup_schedule().await.unwrap().into_inner();
    assert!(suspended.suspended.is_some() && suspended.history.is_empty() && suspended.problems.is_empty());
    assert_eq!(files(&place.path("repository")), before);

    let of_source = manifests(&place);
    succeeds(&place, &copy, "cluster release");
    assert!(backed_up(&admin).await.problems.is_empty());
    assert_ne!(manifests(&place), of_source);

    let source = place.serve(&[]);
    assert!(refusal(&place, &source, "backup schedule run --wait").contains("a second cluster with this ID"));
}

#[tokio::test]
async fn a_restored_schedule_deletes_nothing_beside_another_history_until_it_is_set_again() {
    let place = with_key();
    let source = place.serve(&[]);
    succeeds(&place, &source, &setting(&place, "--keep 1"));
    let first = backed_up(&source.client()).await.backup.last_success.unwrap().backup.unwrap();
    succeeds(&place, &source, &setting(&place, "--keep 30"));
    for _ in 0..2 {
        succeeds(&place, &source, "backup schedule run --wait");
    }
    source.stop();
    let mesh = free_address();
    let restore =
        format!("restore --from repository --key-file key --backup {first} --data copy --name copy --mesh {mesh}");
    place.run(&restore.split(' ').collect::<Vec<_>>()).succeeded().unwrap();

    let copy = place.serve(&["--data", "copy", "--mesh", &mesh]);
    succeeds(&place, &copy, "cluster release");
    let warning = backed_up(&copy.client_with(&place, "data-keys")).await.backup.last_success.unwrap().warning.unwrap();
    assert!(warning.contains("other history") && warning.contains("backup schedule set"), "{warning}");
    assert_eq!(manifests(&place).len(), 4);

    succeeds(&place, &copy, &setting(&place, "--keep 1"));
    succeeds(&place, &copy, "backup schedule run --wait");
    assert_eq!(manifests(&place).len(), 2, "the newest backup stays, and the last of the source");
}

#[tokio::test]
async fn a_drill_that_would_fill_the_disk_fails_and_degrades_the_cluster() {
    let place = with_key();
    let volume = rustix::fs::statvfs(place.path("")).unwrap();
    // The node still accepts writes, and a drill needs twice the reserve.
    let reserve = (volume.f_bavail * volume.f_frsize / 5 * 3).to_string();
    let node = place.serve(&["--disk-reserve", &reserve]);
    let admin = node.client();
    succeeds(&place, &node, &setting(&place, "--drill-every 7d --drill-on only"));
    let backups = awaited(&admin, |backups| backups.drill.failures > 0).await;
    assert!(backups.drill.last.unwrap().error.unwrap().contains("larger scratch directory"));
    assert!(reaches(&admin, HealthState::Degraded).await.contains("the scheduled drill has failed"));
    assert!(!place.path("data/drill").exists());
    succeeds(&place, &node, "backup schedule remove");
    reaches(&admin, HealthState::Healthy).await;
    assert_eq!(manifests(&place).len(), 1);
}

#[tokio::test]
async fn the_root_backs_up_every_group() {
    let place = with_key();
    let root = founded(&place);
    let admin = root.client();
    let post = async |route: &str, body: Value| {
        let request = Request::new(Method::POST, format!("/_entangle/v1/{route}")).body(body.to_string());
        let response = eventually(async || admin.send_ok(request.clone()).await).await;
        serde_json::from_slice::<Value>(&response.bytes(1 << 20).await.unwrap()).unwrap()
    };
    let id = post("groups", json!({ "name": "east", "regions": ["east"], "members": 1 })).await["id"].take();
    let token = post("tokens", json!({ "role": "member", "group": id, "days": 1 })).await["token"].take();
    let arguments = ["--data", "east", "--name", "east-1", "--region", "east", "--mesh", &free_address()];
    let east = Serving::start(&place, &arguments, &[("ENTANGLE_JOIN", token.as_str().unwrap())]);
    reaches(&east.client_with(&place, "data-keys"), HealthState::Healthy).await;

    let elsewhere = place.path("of-east").display().to_string();
    assert!(refusal(&place, &east, &setting(&place, &format!("--group-repository eats={elsewhere}"))).contains("eats"));
    let flags = format!("--group-repository east={elsewhere} --keep 1 --drill-every 7d --drill-on first");
    succeeds(&place, &east, &setting(&place, &flags));
    awaited(&admin, |backups| backups.drill.last_success.is_some()).await;
    succeeds(&place, &east, "backup schedule run --wait");
    assert_eq!((manifests(&place).len(), files(&place.path("of-east/backups")).len()), (1, 1));
}

/// The processes that a process has started.
fn children(parent: u32) -> Vec<u32> {
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let line = format!("\nPPid:\t{parent}\n");
    pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains(&line)))
        .collect()
}

/// An orphan that has exited stays a zombie in a container without an init process.
fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| !status.contains("zombie"))
}
