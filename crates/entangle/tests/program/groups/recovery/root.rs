//! A restored root recovers the keys, the buckets and their settings from the running groups.

use client::Request;
use http::Method;
use testkit::wait::eventually;

use super::rejoin::run_at;
use super::{back_up, check, client_of, done, fill, filled, is_refused, restore, save_token, words};
use crate::groups::refusal;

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
