//! Restores from backups that predate a move.

use client::Request;
use http::{HeaderName, HeaderValue, Method};
use testkit::wait::{ensure, eventually};

use super::{KEYS, back_up, check, client_of, despite_stalls, done, filled, restore, save_token, words};
use crate::groups::{Groups, refusal};
use crate::support::{Ended, Serving};

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_root_learns_where_its_bucket_has_gone() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.client("root-1").put_object("plain", "changed", "old").await.unwrap();
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    despite_stalls(async || cluster.client("root-1").put_object("plain", "changed", "new").await).await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let enable = Request::new(Method::PUT, "/placed").query("versioning", "").body(enabled);
    cluster.client("root-1").send_ok(enable).await.unwrap();
    cluster.kill("root-1");
    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    let client = client_of(&root, &cluster.credentials());
    assert_eq!(eventually(async || client.read_object("plain", "changed", 10).await).await, "new");
    check(&client, "plain", "plain").await;

    // The root has not given its restored objects away, so it keeps them.
    let run = |line: &str| {
        let line = format!("--json {line} --keys new-root-keys --endpoint {}", root.endpoint());
        done(&cluster.place.run(&words(&line)))
    };
    // It passes requests on to the group before it is ready itself.
    let status = format!("--json status --keys new-root-keys --endpoint {}", root.endpoint());
    let status = eventually(async || cluster.place.run(&words(&status)).succeeded()).await;
    assert!(status.json().to_string().contains("entangle group purge root plain"), "{status:?}");
    let backup = format!("backup --to later --key-file backup.key --keys new-root-keys --endpoint {}", root.endpoint());
    eventually(async || cluster.place.run(&words(&backup)).succeeded()).await;
    run("bucket restore s3://plain --orphan --location europe --from later --key-file backup.key");
    assert_eq!(eventually(async || client.read_object("plain-restored", "changed", 10).await).await, "old");
    // Versioning was enabled after the root's backup.
    run("bucket restore s3://placed --from later --key-file backup.key");
    let versioning = client.send_ok(Request::new(Method::GET, "/placed-restored").query("versioning", "")).await;
    assert!(String::from_utf8_lossy(&versioning.unwrap().bytes(1000).await.unwrap()).contains("Enabled"));
    run("group purge root plain");
    assert_eq!(run("group list")["groups"][0]["orphans"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_copy_stands_in_for_the_backup_until_there_is_a_new_one() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.json("root-1", &words("snapshot create s3://plain v1"));
    done(&back_up(&cluster, ""));
    let line = words("bucket move plain --location europe");
    assert!(cluster.json("root-1", &line)["warnings"].to_string().contains("take a backup"));
    assert_eq!(cluster.run("root-1", &words("group adopt root plain")).code, 1, "the bucket lacks nothing");
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    let client = cluster.client("root-1");
    check(&client, "placed", "placed").await;
    assert_eq!(back_up(&cluster, "").code, 3, "a backup that lacks the bucket must not end the copy");
    assert!(format!("{:?}", cluster.run("root-1", &words("group purge root plain"))).contains("their only copy"));
    cluster.json("root-1", &words("group adopt root plain"));
    check(&client, "plain", "plain").await;
    check(&client, "plain--v1-s3alias", "plain").await;

    eventually(async || {
        let ended = cluster.run("root-1", &line);
        ensure(ended.code == 0, format!("{ended:?}"))
    })
    .await;
    assert_eq!(cluster.json("root-1", &words("group list"))["copies"][0]["bucket"], "plain");
    done(&back_up(&cluster, ""));
    eventually(async || {
        let listed = cluster.json("root-1", &words("group list"));
        ensure(listed["loads"][0]["objects"] == 0, listed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_adoption_of_an_older_copy_keeps_the_newer_one() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.location("first", &["root"], 1);
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move placed --location first"));
    cluster.client("root-1").put_object("placed", "later", "new").await.unwrap();
    cluster.json("root-1", &words("bucket move placed --location europe"));
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    let client = cluster.client("root-1");
    eventually(async || {
        let listed = cluster.json("root-1", &words("group list"));
        ensure(listed["loads"][1]["missing"][0] == "placed", listed)
    })
    .await;

    // The restored group's own rows predate the round trip.
    eventually(async || cluster.run("root-1", &words("group adopt eu placed")).succeeded()).await;
    check(&client, "placed", "placed").await;
    assert_eq!(cluster.json("root-1", &words("group list"))["groups"][0]["orphans"][0], "placed");
    cluster.json("root-1", &words("group adopt root placed --replace"));
    assert_eq!(eventually(async || client.read_object("placed", "later", 10).await).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_ends_a_spare_copy_whose_locked_versions_the_bucket_has() {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let put = |path: &str, headers: &[(&'static str, &'static str)]| {
        headers.iter().fold(Request::new(Method::PUT, path), |request, (name, value)| {
            request.header(HeaderName::from_static(name), HeaderValue::from_static(value))
        })
    };
    let client = cluster.client("root-1");
    client.send_ok(put("/locked", &[("x-amz-bucket-object-lock-enabled", "true")])).await.unwrap();
    let retained = [
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z"),
        ("x-amz-checksum-crc32", "NSRBwg=="),
    ];
    client.send_ok(put("/locked/key", &retained).body("abc")).await.unwrap();
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move locked --location europe"));
    done(&back_up(&cluster, ""));
    eventually(async || {
        let listed = cluster.json("root-1", &words("group list"));
        ensure(listed["loads"][0]["objects"] == KEYS, listed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_group_leaves_its_bucket_to_the_group_with_a_spare_copy() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    // The copy must not depend on what the nodes have heard of the backup.
    for node in ["eu-1", "root-1"] {
        cluster.stop(node);
        let _ = std::fs::remove_file(cluster.place.path(node).join("last-backup"));
    }
    for node in ["root-1", "eu-1"] {
        cluster.restart(node, &[]).await;
    }
    let line = words("bucket move plain --location europe");
    eventually(async || cluster.run("root-1", &line).provided(|ended| ended.code == 0)).await;
    cluster.kill("eu-1");
    let removed = eventually(async || {
        let ended = cluster.run("root-1", &words("--json group remove eu --lost --silent-for 1 --yes"));
        if ended.code == 0 { Ok(ended.json()) } else { Err(format!("{ended:?}")) }
    })
    .await;
    assert_eq!(removed["losses"]["buckets"], serde_json::json!(["placed", "plain"]));
    cluster.json("root-1", &words("group adopt root plain"));
    check(&cluster.client("root-1"), "plain", "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_target_does_not_pass_for_an_empty_bucket() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    let client = cluster.client("root-1");
    check(&client, "placed", "placed").await;
    let missing = refusal(client.read_object("plain", "key-0", 100).await);
    assert!(missing.status == 503 && missing.message.contains("predates the move"), "{missing:?}");
    assert_eq!(cluster.json("root-1", &words("group list"))["loads"][1]["missing"][0], "plain");
    let lacking = back_up(&cluster, "--keep 1");
    assert!(lacking.code == 3 && lacking.json().to_string().contains("objects of plain"), "{lacking:?}");
    let restored = done(&cluster.place.run(&words("--json restore --list --from repository --key-file backup.key")));
    assert_eq!(restored["backups"].as_array().unwrap().len(), 2, "the only backup with the bucket must stay");
    let status = cluster.run("root-1", &words("--json status --group eu")).json();
    assert!(status["status"]["health"].to_string().contains("objects of plain"), "{status}");
    save_token(&cluster, "root-1");
    let line =
        "restore --from repository --key-file backup.key --data unused --group eu --region eu-region --join @token";
    let unused = cluster.place.run(&words(line));
    assert!(unused.code == 0 && unused.out.contains("was incomplete"), "{unused:?}");
    assert_eq!(refusal(client.send_ok(Request::new(Method::DELETE, "/plain")).await.map(drop)).status, 503);
    eventually(async || cluster.run("root-1", &words("group purge eu plain")).succeeded()).await;
    assert_eq!(refusal(client.read_object("plain", "key-0", 100).await).code, "NoSuchKey");

    let report = done(&back_up(&cluster, "--keep 2 --verify"))["groups"][0]["report"].take();
    assert_eq!(report["incomplete"].as_object().unwrap().len(), 1, "an incomplete backup is not damaged: {report}");
    assert_eq!(report["verified"]["intact"].as_array().unwrap().len(), 2, "{report}");
    let restored = done(&cluster.place.run(&words("--json restore --list --from repository --key-file backup.key")));
    assert_eq!(restored["backups"].as_array().unwrap().len(), 3, "the backup without the keys does not count");
    let listed = cluster.json("root-1", &words("group list"));
    assert_eq!(listed["groups"][0]["orphans"][0], "plain", "no backup may end the only copy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_root_serves_nothing_while_the_bucket_may_be_in_a_silent_group() {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    despite_stalls(async || cluster.client("root-1").put_object("plain", "changed", "new").await).await;
    cluster.kill("root-1");
    cluster.kill("eu-1");
    save_token(&cluster, "us-1");
    let root = restore(&cluster, "new-root", "--join @token");
    let client = client_of(&root, &cluster.credentials());
    eventually(async || {
        let refused = refusal(client.put_object("plain", "changed", "lost").await);
        ensure(refused.status == 503 && refused.message.contains("group skip eu"), refused)
    })
    .await;
    assert_eq!(refusal(client.read_object("plain", "key-0", 100).await).status, 503);
    let line = "--json backup --group root --to later --key-file backup.key --keys new-root-keys --endpoint";
    // The key of the backup counts once `us` has reported.
    eventually(async || {
        let lacking = cluster.place.run(&words(&format!("{line} {}", root.endpoint())));
        lacking.provided(|it| it.code == 3 && it.out.contains("the report of the group eu"))
    })
    .await;

    cluster.restart("eu-1", &[]).await;
    assert_eq!(eventually(async || client.read_object("plain", "changed", 10).await).await, "new");
    eventually(async || client.put_object("plain", "changed", "newer").await).await;
}

/// Leaves `locked/meanwhile` in an orphan of a restored root, and `locked/moved` in `eu`, both with a legal hold.
async fn with_a_locked_orphan() -> (Groups, Serving) {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    let put = |path: &str, name: &'static str, value: &'static str| {
        Request::new(Method::PUT, path).header(HeaderName::from_static(name), HeaderValue::from_static(value))
    };
    let held = |path: &str| put(path, "x-amz-object-lock-legal-hold", "ON").body("held");
    let admin = cluster.client("root-1");
    admin.send_ok(put("/locked", "x-amz-bucket-object-lock-enabled", "true")).await.unwrap();
    admin.send_ok(held("/locked/earlier")).await.unwrap();
    cluster.json("root-1", &words("snapshot create s3://locked shared --retain 1d"));
    let before = done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move locked --location europe"));
    admin.send_ok(held("/locked/moved")).await.unwrap();
    // The new group has the spare copy's locked version and its retained snapshot.
    cluster.json("root-1", &words("group purge root locked"));
    cluster.kill("root-1");
    cluster.stop("eu-1");
    save_token(&cluster, "us-1");
    let backup = before["report"]["id"].as_str().unwrap();
    let root = restore(&cluster, "new-root", &format!("--backup {backup} --join @token"));
    let client = client_of(&root, &cluster.credentials());
    let skip = format!("--json group skip eu --keys new-root-keys --endpoint {}", root.endpoint());
    eventually(async || cluster.place.run(&words(&skip)).succeeded()).await;
    eventually(async || client.send_ok(held("/locked/meanwhile")).await).await;
    cluster.spawn("eu-1", &[]);
    assert_eq!(eventually(async || client.read_object("locked", "moved", 10).await).await, "held");
    await_refusal(&cluster, &root, "group purge root locked", "meanwhile").await;
    (cluster, root)
}

fn at_new_root(cluster: &Groups, root: &Serving, line: &str) -> Ended {
    cluster.place.run(&words(&format!("--json {line} --keys new-root-keys --endpoint {}", root.endpoint())))
}

async fn await_refusal(cluster: &Groups, root: &Serving, line: &str, reason: &str) {
    eventually(async || {
        let ended = at_new_root(cluster, root, line);
        ensure(ended.code != 0 && format!("{ended:?}").contains(reason), ended)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_write_during_a_skip_becomes_an_orphan_that_resists_a_purge() {
    let (cluster, root) = Box::pin(with_a_locked_orphan()).await;
    done(&at_new_root(&cluster, &root, "group purge root locked --bypass-locks"));
    assert_eq!(done(&at_new_root(&cluster, &root, "group list"))["groups"][0]["orphans"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_orphan_replaces_the_bucket_whose_locked_versions_then_resist_a_purge() {
    let (cluster, root) = Box::pin(with_a_locked_orphan()).await;
    await_refusal(&cluster, &root, "group adopt root locked", "--replace").await;
    eventually(async || at_new_root(&cluster, &root, "group adopt root locked --replace").succeeded()).await;
    let client = client_of(&root, &cluster.credentials());
    for key in ["earlier", "meanwhile"] {
        assert_eq!(eventually(async || client.read_object("locked", key, 10).await).await, "held");
    }
    await_refusal(&cluster, &root, "group purge eu locked", "moved").await;
    done(&at_new_root(&cluster, &root, "group purge eu locked --bypass-locks"));
    assert_eq!(client.read_object("locked", "meanwhile", 10).await.unwrap(), "held");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spare_copy_of_a_split_counts_for_nothing_and_makes_the_bucket_whole() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.location("both", &["root", "eu"], 2);
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket split plain --location both --yes"));
    eventually(async || {
        let listed = cluster.json("root-1", &words("bucket list"));
        ensure(listed["buckets"].as_array().unwrap().iter().all(|bucket| bucket["objects"] == KEYS), listed)
    })
    .await;
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    let client = cluster.client("root-1");
    eventually(async || client.put_object("placed", "ready", "").await).await;
    cluster.json("root-1", &words("group adopt root plain"));
    check(&client, "plain", "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes more objects than one command deletes; .ci/long runs it"]
async fn a_bucket_with_a_large_spare_copy_in_the_root_is_deleted_by_one_request() {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let (at_root, at_eu) = (cluster.client("root-1"), cluster.client("eu-1"));
    let keys: Vec<String> = (0..2100).map(|number| format!("key-{number}")).collect();
    for keys in keys.chunks(50) {
        futures::future::try_join_all(keys.iter().map(|key| at_root.put_object("plain", key, ""))).await.unwrap();
    }
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    for keys in keys.chunks(50) {
        futures::future::try_join_all(keys.iter().map(|key| at_eu.delete_object("plain", key))).await.unwrap();
    }
    at_root.send_ok(Request::new(Method::DELETE, "/plain")).await.unwrap();
    assert!(!at_root.has_bucket("plain").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_of_a_retained_snapshot_is_not_purged() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.json("root-1", &words("snapshot create s3://plain audit --retain 1d"));
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket move plain --location europe"));
    cluster.kill("eu-1");
    save_token(&cluster, "root-1");
    let _eu = restore(&cluster, "new-eu", "--group eu --region eu-region --join @token");
    eventually(async || cluster.run("root-1", &words("group purge eu plain")).succeeded()).await;
    let ended = cluster.run("root-1", &words("group purge root plain --bypass-locks"));
    assert!(ended.code != 0 && format!("{ended:?}").contains("the snapshot audit"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_tells_a_lost_object_from_a_loss_in_the_spare_copy_of_a_split() {
    let cluster = filled(&[("root", 1), ("eu", 1)]).await;
    cluster.location("both", &["root", "eu"], 2);
    let (client, keys) = (cluster.client("root-1"), (0..8).map(|number| format!("large-{number}")));
    for key in keys.clone() {
        client.put_object("plain", &key, key.repeat(30_000)).await.unwrap();
    }
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("bucket split plain --location both --yes"));
    keys.clone().for_each(|key| crate::scrub::flip_text(&cluster.place.path("root-1/vault"), &key));

    let scrub = cluster.run("root-1", &words("scrub --group root"));
    let (hidden, lost): (Vec<_>, Vec<_>) = keys.partition(|key| scrub.out.contains(&format!("{key} in a hidden copy")));
    assert!(!hidden.is_empty() && !lost.is_empty(), "{scrub:?}");
    for key in hidden {
        assert_eq!(eventually(async || client.read_object("plain", &key, 1 << 20).await).await, key.repeat(30_000));
    }
    for key in lost {
        assert!(scrub.out.contains(&format!("lost s3://plain/{key}")), "{scrub:?}");
        assert_eq!(client.api().group_of_key("plain", &key).await.unwrap().groups[0].name, "root");
    }
}
