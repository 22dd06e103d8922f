//! A restored root recovers the keys, the buckets and their settings from the running groups.

use client::Request;
use http::Method;
use testkit::ports::free_address;
use testkit::wait::{eventually, until};

use super::rejoin::run_at;
use super::{back_up, check, client_of, done, fill, filled, is_refused, restore, save_token, try_restore, words};
use crate::groups::refusal;
use crate::support::Serving;

const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_root_keeps_a_revocation_a_newer_bucket_and_a_newer_setting() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let (leaver, admin) = (cluster.add_key("leaver"), cluster.client("root-1"));
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("keys remove leaver"));
    cluster.bucket("later", "europe").await;
    fill(&admin, "later").await;
    let encryption = |method| Request::new(method, "/placed").query("encryption", "");
    admin.send_ok(encryption(Method::PUT).body(ENCRYPTION)).await.unwrap();
    cluster.kill("root-1");

    save_token(&cluster, "eu-1");
    let root = restore(&cluster, "new-root", "--join @token");
    let admin = client_of(&root, &cluster.credentials());
    is_refused(&client_of(&root, &leaver), "plain", "InvalidAccessKeyId").await;
    check(&admin, "later", "later").await;
    // The root acknowledges this once the group has copied all its rows again.
    eventually(async || admin.create_bucket_in("newest", "europe").await).await;
    is_refused(&cluster.client_with("eu-1", leaver), "placed", "InvalidAccessKeyId").await;
    for client in [admin, cluster.client("eu-1")] {
        client.send_ok(encryption(Method::GET)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_root_waits_for_a_silent_group_until_it_is_skipped() {
    let mut cluster = filled(&[("root", 1), ("eu", 1), ("us", 1)]).await;
    done(&back_up(&cluster, ""));
    cluster.bucket("later", "europe").await;
    fill(&cluster.client("root-1"), "later").await;
    cluster.kill("root-1");
    cluster.stop("eu-1");

    save_token(&cluster, "us-1");
    let root = restore(&cluster, "new-root", "--join @token");
    let admin = client_of(&root, &cluster.credentials());
    eventually(async || {
        let refused = refusal(admin.read_object("plain", "key-0", 100).await);
        let is_explained = refused.status == 503 && refused.message.contains("entangle group skip eu");
        if is_explained { Ok(()) } else { Err(refused) }
    })
    .await;
    eventually(async || {
        let status = run_at(&cluster, &root, "status");
        assert!(!status.out.contains("cluster replace"), "a new node would wait for the group too: {status:?}");
        if status.out.contains("entangle group skip eu") { Ok(()) } else { Err(status) }
    })
    .await;

    // An operator who has no key of the backup can still skip the group.
    done(&cluster.place.run(&words("--json keys recover --keys new-root-keys")));
    let skip = format!("--json group skip eu --keys new-root-keys --endpoint {}", root.endpoint());
    eventually(async || cluster.place.run(&words(&skip)).succeeded()).await;
    eventually(async || admin.put_object("plain", "after", "kept").await).await;
    // The bucket may have moved to the skipped group.
    for command in ["erase s3://plain/key-1", "backup --group root --to skipped --key-file backup.key"] {
        let ended = run_at(&cluster, &root, command);
        assert!(ended.code != 0 && ended.out.contains("the group eu"), "{ended:?}");
    }
    cluster.spawn("eu-1", &[]);
    check(&admin, "later", "later").await;
    assert_eq!(admin.read_object("plain", "after", 100).await.unwrap(), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_environment_does_not_bring_back_a_key_that_was_added_and_removed_since_the_backup() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    let leaked = cluster.add_key("leaked");
    cluster.json("root-1", &words("keys remove leaked"));
    cluster.kill("root-1");
    save_token(&cluster, "eu-1");
    let mesh = free_address();
    done(&try_restore(&cluster, "new-root", &format!("--mesh {mesh} --join @token")));
    cluster.stop("eu-1");

    let variables = [("ENTANGLE_ACCESS_KEY", "leaked"), ("ENTANGLE_SECRET_KEY", leaked.secret_key())];
    let root = Serving::start(&cluster.place, &["--data", "new-root", "--mesh", &mesh], &variables);
    cluster.spawn("eu-1", &[]);
    check(&client_of(&root, &cluster.credentials()), "plain", "plain").await;
    until(async || root.log().contains("this secret has been replaced, or its key removed")).await;
    is_refused(&client_of(&root, &leaked), "plain", "InvalidAccessKeyId").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_the_backup_cannot_manage_a_root_that_no_group_has_reported_to() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    let leaver = cluster.add_key("leaver");
    done(&back_up(&cluster, ""));
    cluster.json("root-1", &words("keys remove leaver"));
    cluster.kill("root-1");
    save_token(&cluster, "eu-1");
    let mesh = free_address();
    done(&try_restore(&cluster, "new-root", &format!("--mesh {mesh} --join @token")));
    cluster.stop("eu-1");

    let root = cluster.place.serve(&["--data", "new-root", "--mesh", &mesh]);
    eventually(async || run_at(&cluster, &root, "status").provided(|it| it.out.contains("entangle group skip eu")))
        .await;
    let leaver = client_of(&root, &leaver);
    for (method, route) in
        [(Method::POST, "groups/eu/skip"), (Method::POST, "backup"), (Method::POST, "tokens"), (Method::GET, "log")]
    {
        eventually(async || {
            let request = Request::new(method.clone(), format!("/_entangle/v1/{route}"));
            let refused = refusal(leaver.send_ok(request).await.map(drop));
            let is_explained = refused.status == 503 && refused.message.contains("entangle keys recover");
            if is_explained { Ok(()) } else { Err(refused) }
        })
        .await;
    }

    done(&cluster.place.run(&words("--json keys recover --keys new-root-keys")));
    let skip = format!("--json group skip eu --keys new-root-keys --endpoint {}", root.endpoint());
    eventually(async || cluster.place.run(&words(&skip)).succeeded()).await;
    check(&client_of(&root, &cluster.credentials()), "plain", "plain").await;
}
