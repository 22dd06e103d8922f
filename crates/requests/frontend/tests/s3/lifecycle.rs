//! Bucket lifecycle: storing and returning rules, and expiring objects.

use testkit::wait::{ensure, eventually};

use crate::client::Client;
use crate::server::Server;

/// A date in the past, so that a rule with it is due.
const PAST: &str = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";

fn document(rules: &[&str]) -> String {
    let rules: String = rules.iter().map(|rule| format!("<Rule>{rule}</Rule>")).collect();
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

fn enabled(filter: &str, action: &str) -> String {
    format!("<ID>one</ID><Filter>{filter}</Filter><Status>Enabled</Status>{action}")
}

async fn put(client: &Client, rules: &[&str]) -> crate::client::Answer {
    client.put("/bkt?lifecycle").body(document(rules)).send().await
}

/// Waits until a listing shows these keys and no others.
async fn wait_for_keys(client: &Client, list: &str, wanted: &[&str]) {
    eventually(async || {
        let keys = client.get(list).send().await.expect_status(200).elements("Key");
        ensure(keys == wanted, keys)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_come_back_as_they_were_put() {
    let (server, client) = Server::with_bucket().await;
    let all = "<ID>all &amp; sundry</ID><Filter><And><Prefix>logs/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag>\
        <ObjectSizeGreaterThan>10</ObjectSizeGreaterThan></And></Filter><Status>Enabled</Status>\
        <Expiration><Days>30</Days></Expiration><NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
        <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
    let old = "<Prefix>tmp/</Prefix><Status>Disabled</Status>\
        <AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let answer = put(&client, &[all, old]).await.expect_status(200);
    assert!(!answer.header("x-entangle-receipt").is_empty());
    let got = client.get("/bkt?lifecycle").send().await.expect_status(200);
    for (name, value) in [
        ("Prefix", &["logs/", "tmp/"][..]),
        ("Status", &["Enabled", "Disabled"]),
        ("Key", &["a"]),
        ("Days", &["30"]),
        ("ObjectSizeGreaterThan", &["10"]),
        ("NoncurrentDays", &["7"]),
        ("NewerNoncurrentVersions", &["3"]),
        ("DaysAfterInitiation", &["2"]),
    ] {
        assert_eq!(got.elements(name), value, "{name}");
    }
    let ids = got.elements("ID");
    assert_eq!((ids[0].as_str(), ids[1].len()), ("all & sundry", 32), "who gives no name gets one");
    client.delete("/bkt?lifecycle").send().await.expect_status(204);
    client.get("/bkt?lifecycle").send().await.expect_error(404, "NoSuchLifecycleConfiguration");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_not_built_or_makes_no_sense_is_refused() {
    let (server, client) = Server::with_bucket().await;
    let days = "<Expiration><Days>1</Days></Expiration>";
    let transition = "<Transition><Days>30</Days><StorageClass>GLACIER</StorageClass></Transition>";
    for (rule, status, code) in [
        (enabled("", &format!("{days}{transition}")), 501, "NotImplemented"),
        (enabled("", ""), 400, "InvalidRequest"),
        (enabled("", "<Expiration><Days>0</Days></Expiration>"), 400, "InvalidArgument"),
        (enabled("", "<Expiration><Date>2020-01-01T01:00:00Z</Date></Expiration>"), 400, "InvalidArgument"),
        (enabled("", "<Expiration><Days>1</Days><Date>2020-01-01T00:00:00Z</Date></Expiration>"), 400, "MalformedXML"),
        (enabled("<Prefix>a</Prefix><ObjectSizeLessThan>5</ObjectSizeLessThan>", days), 400, "MalformedXML"),
        (enabled("<And></And>", days), 400, "MalformedXML"),
        (format!("<Status>Enabled</Status>{days}"), 400, "MalformedXML"),
        (format!("<Prefix/><Status>On</Status>{days}"), 400, "MalformedXML"),
        (
            enabled(
                "<Tag><Key>a</Key><Value>1</Value></Tag>",
                "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
                 </AbortIncompleteMultipartUpload>",
            ),
            400,
            "InvalidRequest",
        ),
    ] {
        put(&client, &[&rule]).await.expect_error(status, code);
    }
    let rule = enabled("", days);
    put(&client, &[&rule, &rule]).await.expect_error(400, "InvalidArgument");
    put(&client, &[]).await.expect_error(400, "MalformedXML");
    client.get("/bkt?lifecycle").send().await.expect_error(404, "NoSuchLifecycleConfiguration");
    client.put("/none?lifecycle").body(document(&[&rule])).send().await.expect_error(404, "NoSuchBucket");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_go_when_they_are_due_and_answers_say_when() {
    let (server, client) = Server::with_bucket().await;
    let before = client.put("/bkt/old/a").body("x").send().await.expect_status(200);
    assert_eq!(before.header("x-amz-expiration"), "");
    for key in ["old/b", "old/kept", "new"] {
        client.put(&format!("/bkt/{key}")).body("x").send().await.expect_status(200);
    }
    client.put("/bkt/old/kept").header("x-amz-tagging", "keep=1").body("longer").send().await.expect_status(200);
    let due = enabled("<And><Prefix>old/</Prefix><ObjectSizeLessThan>3</ObjectSizeLessThan></And>", PAST);
    let later =
        "<ID>in a month</ID><Prefix>new</Prefix><Status>Enabled</Status><Expiration><Days>30</Days></Expiration>";
    put(&client, &[&due, later]).await.expect_status(200);
    wait_for_keys(&client, "/bkt?list-type=2", &["new", "old/kept"]).await;
    let put = client.put("/bkt/new").body("y").send().await.expect_status(200);
    let expiration = put.header("x-amz-expiration").to_owned();
    assert!(expiration.starts_with("expiry-date=\"") && expiration.contains(" 00:00:00 GMT\""), "{expiration}");
    assert!(expiration.ends_with("rule-id=\"in%20a%20month\""), "{expiration}");
    for answer in [client.get("/bkt/new").send().await, client.head("/bkt/new").send().await] {
        assert_eq!(answer.expect_status(200).header("x-amz-expiration"), expiration);
    }
    assert_eq!(client.head("/bkt/old/kept").send().await.header("x-amz-expiration"), "");
    let never = enabled("", "<Expiration><Days>2147483647</Days></Expiration>");
    self::put(&client, &[&never]).await.expect_status(200);
    assert_eq!(client.get("/bkt/new").send().await.expect_status(200).header("x-amz-expiration"), "");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn where_versions_are_kept_a_marker_is_laid_and_goes_when_it_is_alone() {
    let (server, client) = Server::with_bucket().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(versioning).send().await.expect_status(200);
    let written = client.put("/bkt/k").body("x").send().await.expect_status(200);
    put(&client, &[&enabled("", PAST)]).await.expect_status(200);
    wait_for_keys(&client, "/bkt?list-type=2", &[]).await;
    wait_for_keys(&client, "/bkt?versions", &["k", "k"]).await;
    let version = format!("/bkt/k?versionId={}", written.header("x-amz-version-id"));
    assert_eq!(client.get(&version).send().await.expect_status(200).text(), "x");
    client.delete(&version).send().await.expect_status(204);
    let markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    put(&client, &[&enabled("", markers)]).await.expect_status(200);
    wait_for_keys(&client, "/bkt?versions", &[]).await;
    client.delete("/bkt").send().await.expect_status(204);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_for_an_action_of_minio_names_it() {
    let (server, client) = Server::with_bucket().await;
    for (name, action) in [
        ("DelMarkerExpiration", "<DelMarkerExpiration><Days>7</Days></DelMarkerExpiration>"),
        (
            "ExpiredObjectAllVersions",
            "<Expiration><Days>7</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
        ),
    ] {
        let rules = format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>{action}</Rule></LifecycleConfiguration>"
        );
        let refused = client.put("/bkt?lifecycle").body(rules).send().await.expect_error(400, "MalformedXML");
        assert!(refused.element("Message").contains(name), "{}", refused.text());
    }
    server.stop().await;
}
