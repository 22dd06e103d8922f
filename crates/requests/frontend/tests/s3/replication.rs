//! Copies of a bucket in a second node. `tests/replication` has those in other stores, and the product test those under faults.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::wait::{ensure, eventually, until};
use tokio_util::task::AbortOnDropHandle;

use crate::client::{Answer, Client};
use crate::customer_keys::{OBJECT, keyed};
use crate::principals::{add_key, native, parse};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};
use crate::snapshots;

const STATUS: &str = "x-amz-replication-status";
const ALL: &str = "<Filter/><DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>";

fn send(server: &Server) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(replication::dispatch(server.node.clone())))
}

async fn change(client: &Client, change: Value) -> Answer {
    native(client, "POST", "replication", &change).send().await
}

async fn add_store(client: &Client, store: &Server, more: Value) -> Answer {
    let settings = json!({ "access_key": ACCESS_KEY, "secret_key": SECRET_KEY });
    let url = format!("http://{}/bkt", store.address);
    let mut new = json!({ "name": "copy", "url": url, "buckets": ["bkt"], "settings": settings, "replace": true });
    new.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    change(client, json!({ "add_target": new })).await
}

async fn set_rules(client: &Client, rules: &[&str]) -> Answer {
    let destination = "<Destination><Bucket>arn:aws:s3:::copy</Bucket></Destination>";
    let rules: String =
        rules.iter().map(|rule| format!("<Rule><Status>Enabled</Status>{rule}{destination}</Rule>")).collect();
    let document = format!("<ReplicationConfiguration><Role></Role>{rules}</ReplicationConfiguration>");
    client.put("/bkt?replication").body(document).send().await
}

async fn await_copy(client: &Client, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(async || {
        let copy = parse(&client.get("/_entangle/v1/replication").send().await)["copies"][0].clone();
        ensure(holds(&copy), copy.clone()).map(|()| copy)
    })
    .await
}

/// Waits until all earlier changes are done. Keys that begin with `z` are left out of [`keys`].
async fn drain(client: &Client) {
    client.put("/bkt/z").header("x-amz-tagging", "copy=yes").send().await.expect_status(200);
    until(async || client.head("/bkt/z").send().await.header(STATUS) == "COMPLETED").await;
    await_copy(client, |copy| copy["compared"].is_null()).await;
}

async fn keys(client: &Client) -> Vec<String> {
    client
        .get("/bkt?list-type=2")
        .send()
        .await
        .elements("Key")
        .into_iter()
        .filter(|key| !key.starts_with('z'))
        .collect()
}

/// The keys that differ, each with the reason.
async fn check(client: &Client) -> Vec<String> {
    let (mut request, mut found) = (json!({ "bucket": "bkt", "target": "copy" }), Vec::new());
    loop {
        let page = parse(&native(client, "POST", "replication/check", &request).send().await.expect_status(200));
        assert_eq!(page["error"], Value::Null);
        let line = |it: &Value| format!("{}: {}", it["key"].as_str().unwrap(), it["reason"].as_str().unwrap());
        found.extend(page["differences"].as_array().unwrap().iter().map(line));
        request["after"] = page["next"].clone();
        if page["next"].is_null() {
            return found;
        }
    }
}

async fn put(client: &Client, key: &str, body: &str) -> Answer {
    client.put(&format!("/bkt/{key}")).body(body).send().await.expect_status(200)
}

async fn text(client: &Client, key: &str) -> String {
    client.get(&format!("/bkt/{key}")).send().await.expect_status(200).text()
}

async fn set_tag(client: &Client, key: &str, value: &str) {
    let tags = format!("<Tagging><TagSet><Tag><Key>copy</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
    client.put(&format!("/bkt/{key}?tagging")).body(tags).send().await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_follows_old_and_new_objects_and_a_check_finds_every_difference() {
    let ((server, client), (store, theirs)) = (Server::with_bucket().await, Server::with_bucket().await);
    put(&theirs, "early", "first").await;
    for key in ["early", "gone", "old", "tagged", "a//../b c+ü"] {
        put(&client, key, "first").await;
    }
    add_store(&client, &store, json!({ "deletions": true, "test_prefix": "" })).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    assert_eq!(client.head("/bkt/old").send().await.header(STATUS), "PENDING");
    assert!(await_copy(&client, |_| true).await["lag_ms"].as_u64() > Some(0));
    // A deletion between the rule and the start of its sender is passed on too.
    client.delete("/bkt/early").send().await.expect_status(204);
    let _sending = send(&server);
    drain(&client).await;
    assert_eq!(client.get("/bkt/old").send().await.header(STATUS), "COMPLETED");

    let described =
        client.put("/bkt/old").header("content-type", "text/x-a").header("x-amz-meta-name", "=?UTF-8?B?w7w=?=");
    described.body("later").send().await.expect_status(200);
    client.put("/bkt/large").body(vec![7; 5_000_000]).send().await.expect_status(200);
    client.delete("/bkt/gone").send().await.expect_status(204);
    set_tag(&client, "tagged", "a b").await;
    drain(&client).await;
    assert_eq!(keys(&theirs).await, ["a//../b c+ü", "large", "old", "tagged"]);
    let copy = theirs.get("/bkt/old").send().await;
    assert_eq!(
        [&copy.text(), copy.header("content-type"), copy.header("x-amz-meta-name")],
        ["later", "text/x-a", "=?UTF-8?B?w7w=?="]
    );
    assert_eq!(theirs.get("/bkt/tagged?tagging").send().await.elements("Value"), ["a b"]);
    assert_eq!(check(&client).await, [""; 0]);

    theirs.delete("/bkt/large").send().await.expect_status(204);
    set_tag(&theirs, "tagged", "other").await;
    for (key, body) in [("a//../b c+ü", "newer"), ("extra", ""), ("old", "later")] {
        put(&theirs, key, body).await;
    }
    let expected = [
        "a//../b c+ü: its bytes differ",
        "large: the copy lacks it",
        "old: its header content-type differs",
        "tagged: its tags differ",
        "extra: only the copy has it",
    ];
    assert_eq!(check(&client).await, expected);

    // A comparison repairs what it can without destroying anything.
    change(&client, json!({ "resync": { "bucket": "bkt" } })).await.expect_status(200);
    await_copy(&client, |copy| copy["compared"].is_null() && copy["held"] == 4 && copy["lag_ms"] == 0).await;
    assert_eq!(check(&client).await, [expected[0], expected[2], expected[3], expected[4]]);
    assert_eq!(client.head("/bkt/a//../b c+ü").send().await.header(STATUS), "FAILED");
    change(&client, json!({ "resync": { "bucket": "bkt", "overwrite": true } })).await.expect_status(200);
    await_copy(&client, |copy| copy["compared"].is_null() && copy["held"] == 0).await;
    assert_eq!(check(&client).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_the_rules_select_leaves_and_no_permanent_deletion() {
    let (store, theirs) = Server::with_bucket().await;
    let server = Server::start_secure().await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    add_store(&client, &store, json!({})).await.expect_status(200);
    let by_prefix = ALL.replace("<Filter/>", "<Filter><Prefix>in/</Prefix></Filter>");
    let by_tag = "<Filter><Tag><Key>copy</Key><Value>yes</Value></Tag></Filter>";
    set_rules(&client, &[&by_prefix, by_tag]).await.expect_status(200);
    let _sending = send(&server);

    keyed(client.put("/bkt/in/sse-c"), OBJECT, 1).body("x").send().await.expect_status(200);
    let mut versions = Vec::new();
    for (key, body) in [("in/a", "1"), ("in/a", "2"), ("in/marked", ""), ("in/purged", ""), ("late", ""), ("out", "")] {
        versions.push(format!("/bkt/{key}?versionId={}", put(&client, key, body).await.header("x-amz-version-id")));
    }
    drain(&client).await;
    assert_eq!(keys(&theirs).await, ["in/a", "in/marked", "in/purged"]);
    for (path, has_status) in [(&*versions[0], false), (&versions[1], true), ("/bkt/out", false)] {
        assert_eq!(client.head(path).send().await.headers.contains_key(STATUS), has_status, "{path}");
    }

    set_tag(&client, "late", "yes").await;
    for path in ["/bkt/in/marked", &versions[1], &versions[3]] {
        client.delete(path).send().await.expect_status(204);
    }
    drain(&client).await;
    assert_eq!(keys(&theirs).await, ["in/a", "in/purged", "late"]);
    assert_eq!(text(&theirs, "in/a").await, "2");
    assert_eq!(await_copy(&client, |_| true).await["problems"][0]["key"], "in/a");
    // A change of tags gives no authority to send the uncovered version.
    set_tag(&client, "in/a", "yes").await;
    drain(&client).await;
    assert_eq!(text(&theirs, "in/a").await, "2");
    let erasure = native(&client, "POST", "erasures", &json!({ "bucket": "bkt", "key": "in/a" })).send().await;
    assert_eq!(
        parse(&erasure)["targets"],
        json!([{ "name": "copy", "destination": format!("http://{}/bkt", store.address) }])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_with_sse_kms_leaves_only_on_request() {
    let ((_service, server, client), (store, theirs)) = (crate::kms::start(60).await, Server::with_bucket().await);
    crate::kms::with_key(client.put("/bkt/secret"), "red").body("plain").send().await.expect_status(200);
    add_store(&client, &store, json!({})).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    let _sending = send(&server);
    drain(&client).await;
    assert_eq!(keys(&theirs).await, [""; 0]);
    let kms = "<SourceSelectionCriteria><SseKmsEncryptedObjects><Status>Enabled</Status></SseKmsEncryptedObjects></SourceSelectionCriteria>";
    set_rules(&client, &[&format!("{ALL}{kms}")]).await.expect_status(200);
    drain(&client).await;
    assert_eq!(text(&theirs, "secret").await, "plain");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_cannot_be_downloaded_is_replaced() {
    let ((server, client), (service, store, theirs)) = (Server::with_bucket().await, crate::kms::start(1).await);
    add_store(&client, &store, json!({})).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    let _sending = send(&server);
    client.put("/bkt/disk").body(vec![1; 2 << 20]).send().await.expect_status(200);
    drain(&client).await;
    // With a disabled key, the store serves a HEAD and refuses a GET, as for an archived object.
    crate::kms::with_key(theirs.put("/bkt/disk"), "red").body(vec![1; 2 << 20]).send().await.expect_status(200);
    service.disable("red");
    until(async || theirs.get("/bkt/disk").send().await.body.len() < 2 << 20).await;
    client.put("/bkt/disk").body(vec![2; 2 << 20]).send().await.expect_status(200);
    drain(&client).await;
    assert_eq!(theirs.get("/bkt/disk").send().await.expect_status(200).body[0], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_object_that_is_copied_back_is_not_sent_again() {
    let ((server, client), (store, theirs)) = (Server::with_bucket().await, Server::with_bucket().await);
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    theirs.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    add_store(&client, &store, json!({})).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    let _sending = send(&server);
    for key in ["k", "saved"] {
        put(&client, key, "x").await;
    }
    drain(&client).await;
    client.delete("/bkt/k").send().await.expect_status(204);
    drain(&client).await;
    // A rollback makes the same entry in the ledger.
    client.put("/bkt/k").header("x-amz-copy-source", "bkt/saved").send().await.expect_status(200);
    drain(&client).await;
    assert_eq!(theirs.get("/bkt?versions&prefix=k").send().await.elements("Key"), ["k"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_replaces_in_the_copy_only_what_its_undo_snapshot_has() {
    let ((server, client), (store, theirs)) = (Server::with_bucket().await, Server::with_bucket().await);
    add_store(&client, &store, json!({})).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    let _sending = send(&server);
    for key in ["changed", "deleted", "same"] {
        put(&client, key, "first").await;
    }
    snapshots::snapshot(&client, "v1").await;
    put(&client, "deleted", "between").await;
    snapshots::snapshot(&client, "v2").await;
    for key in ["changed", "deleted"] {
        put(&client, key, "later").await;
    }
    drain(&client).await;
    for path in ["/bkt/deleted", "/bkt/same"] {
        client.delete(path).send().await.expect_status(204);
    }
    // A comparison replaces only an object that is a second older than its source.
    tokio::time::sleep(Duration::from_millis(1100)).await;

    // The second rollback finds an object under the held key.
    for name in ["v1", "v2"] {
        let rollback = json!({ "rollback": { "at": { "snapshot": name } } });
        snapshots::change(&client, "bkt", rollback).await.expect_status(200);
        await_copy(&client, |copy| copy["lag_ms"] == 0).await;
        drain(&client).await;
        assert_eq!([text(&theirs, "changed").await, text(&theirs, "deleted").await], ["first", "later"]);
    }
    change(&client, json!({ "resync": { "bucket": "bkt" } })).await.expect_status(200);
    let copy = await_copy(&client, |copy| copy["compared"].is_null() && copy["lag_ms"] == 0).await;
    assert_eq!((&copy["held"], &copy["problems"][0]["key"]), (&json!(1), &json!("deleted")));
    assert_eq!(text(&theirs, "deleted").await, "later");

    change(&client, json!({ "resync": { "bucket": "bkt", "overwrite": true } })).await.expect_status(200);
    await_copy(&client, |copy| copy["compared"].is_null() && copy["held"] == 0).await;
    assert_eq!(text(&theirs, "deleted").await, "between");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_object_is_named_to_administrators_and_holds_up_no_other() {
    let ((server, client), (store, theirs)) = (Server::with_bucket().await, Server::with_bucket().await);
    let deny =
        json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/no" });
    theirs.put("/bkt?policy").body(json!({ "Statement": [deny] }).to_string()).send().await.expect_status(204);
    add_store(&client, &store, json!({})).await.expect_status(200);
    set_rules(&client, &[ALL]).await.expect_status(200);
    let _sending = send(&server);
    for key in ["no", "yes"] {
        put(&client, key, "x").await;
    }
    drain(&client).await;
    let copy = await_copy(&client, |copy| copy["refused"] == 1).await;
    assert_eq!((keys(&theirs).await, &copy["problems"][0]["key"]), (vec!["yes".to_owned()], &json!("no")));
    assert!(
        copy["lag_ms"].as_u64() > Some(0) && copy["problems"][0]["reason"].to_string().contains("AccessDenied"),
        "{copy}"
    );
    assert_eq!(client.head("/bkt/no").send().await.header(STATUS), "FAILED");
    let monitor = add_key(&client, "AKMONITOR", json!({ "monitor": true })).await;
    assert_eq!(await_copy(&monitor, |copy| copy["refused"] == 1).await["problems"], json!([]));

    theirs.delete("/bkt?policy").send().await.expect_status(204);
    await_copy(&client, |copy| copy["lag_ms"] == 0).await;
    assert_eq!(keys(&theirs).await, ["no", "yes"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cycle_is_refused() {
    let ((first, ours), (second, theirs)) = (Server::with_bucket().await, Server::with_bucket().await);
    let tested = || json!({ "test_prefix": "" });
    let refusal =
        async |answer: Answer| assert!(answer.expect_error(409, "TargetUnusable").text().contains("ReplicationCycle"));
    refusal(add_store(&ours, &first, tested()).await).await;
    add_store(&ours, &second, tested()).await.expect_status(200);
    set_rules(&ours, &[ALL]).await.expect_status(200);
    refusal(add_store(&theirs, &first, tested()).await).await;

    add_store(&theirs, &first, json!({})).await.expect_status(200);
    set_rules(&theirs, &[ALL]).await.expect_status(200);
    let _sending = [send(&first), send(&second)];
    put(&ours, "k", "x").await;
    await_copy(&ours, |copy| copy["problems"].to_string().contains("ReplicationCycle")).await;
    assert_eq!(keys(&theirs).await, [""; 0]);
    theirs.delete("/bkt?replication").send().await.expect_status(204);
    await_copy(&ours, |copy| copy["lag_ms"] == 0).await;
    assert_eq!(text(&theirs, "k").await, "x");
}

#[tokio::test]
async fn rules_read_back_and_what_would_be_ignored_is_refused() {
    let (server, client) = Server::with_bucket().await;
    set_rules(&client, &[ALL]).await.expect_error(400, "InvalidArgument");
    add_store(&client, &server, json!({})).await.expect_status(200);
    let tag = "<Tag><Key>a</Key><Value>b</Value></Tag>";
    let both =
        format!("<ID>both</ID><Priority>2</Priority><Filter><And><Prefix> a&amp;&#13;</Prefix>{tag}</And></Filter>");
    set_rules(&client, &["<Prefix>old/</Prefix>", &both]).await.expect_status(200);
    let stored = client.get("/bkt?replication").send().await.expect_status(200);
    assert_eq!(
        (stored.elements("ID"), stored.elements("Key")),
        (vec!["rule-1".to_owned(), "both".to_owned()], vec!["a".to_owned()])
    );
    client.put("/bkt?replication").body(stored.text()).send().await.expect_status(200);
    assert_eq!(client.get("/bkt?replication").send().await.text(), stored.text());

    let markers_by_tag = ALL.replace("<Filter/>", &format!("<Filter>{tag}</Filter>"));
    for (rule, status) in [
        (&*markers_by_tag, 400),
        ("<Prefix>a</Prefix><Filter/>", 400),
        ("<Filter><Not><Prefix>private/</Prefix></Not></Filter>", 400),
        ("<Filter><And><Prefix>a</Prefix><Not><Prefix>ab</Prefix></Not></And></Filter>", 400),
        ("<Filter/><ExistingObjectReplication><Status>Disabled</Status></ExistingObjectReplication>", 501),
    ] {
        set_rules(&client, &[rule]).await.expect_status(status);
    }
    let removal = json!({ "remove": { "name": "copy" } });
    native(&client, "POST", "targets", &removal).send().await.expect_error(409, "TargetInUse");
    client.delete("/bkt?replication").send().await.expect_status(204);
    client.get("/bkt?replication").send().await.expect_error(404, "ReplicationConfigurationNotFoundError");
    native(&client, "POST", "targets", &removal).send().await.expect_status(200);
}
