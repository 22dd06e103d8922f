//! Bucket settings that change between runs, cannot be read, or would affect objects that were not imported.

use client::Credentials;
use http::Method;
use serde_json::{Value, json};

use super::{Setup, Store, send, tagging};
use crate::relay::Fault;
use crate::support::client;

const PUBLIC: &str =
    r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::data/*"}]}"#;
const EXPIRY: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>\
    <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

async fn is_public(setup: &Setup, path: &str) -> bool {
    send(&client(setup.target.node.endpoint(), None), Method::GET, path, &[], b"").await.is_ok()
}

/// The counts of the findings, which a dry run must predict.
fn as_planned(setup: &Setup, code: i32, flag: &str) -> Value {
    let (planned, report) = (setup.import(code, &["--dry-run", flag]), setup.import(code, &[flag]));
    assert_eq!(planned["findings"], report["findings"]);
    report["counts"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_is_removed_only_on_request_and_if_the_source_confirms_its_absence() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    source.put("/data/page", &[], "x").await;
    source.put("/data?policy", &[], PUBLIC).await;
    source.put("/data?tagging", &[], &tagging("kept")).await;
    as_planned(&setup, 0, "--delete");
    assert!(is_public(&setup, "/data/page").await);

    source.delete("/data?policy").await;
    source.put("/data/payroll", &[], "x").await;
    assert_eq!(as_planned(&setup, 1, "--delete")["setting_differs"], 1);
    assert_eq!(target.keys("/data").await, ["page"]);
    assert_eq!(as_planned(&setup, 0, "--replace-settings")["setting_replaced"], 1);
    assert!(!is_public(&setup, "/data/payroll").await);

    for (setting, code) in [("/data?tagging", "setting_refused"), ("/data?versioning", "bucket_failed")] {
        setup.relay.plan(move |line, _| if line.contains(setting) { Fault::Status(404) } else { Fault::None });
        assert_eq!(setup.import(1, &["--replace-settings"])["counts"][code], 1);
    }
    assert!(target.text("/data?tagging").await.contains("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn local_objects_are_neither_published_nor_expired() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    source.put("/data/a b+c", &[], "x").await;
    source.put("/data?policy", &[], PUBLIC).await;
    source.put("/data?lifecycle", &[], EXPIRY).await;
    target.put("/data", &[], "").await;
    target.put("/data/local +%", &[], "x").await;
    assert_eq!(as_planned(&setup, 1, "--switch-over")["local_objects"], 2);
    assert!(!is_public(&setup, "/data/local +%").await);
    assert!(!target.text("/data?lifecycle").await.contains("Enabled"));

    target.delete("/data/local +%").await;
    as_planned(&setup, 0, "--switch-over");
    assert!(is_public(&setup, "/data/a b+c").await);
    assert!(target.text("/data?lifecycle").await.contains("Enabled"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_policy_implies_neither_history_nor_attributes_nor_bucket_names() {
    let store = Store::new();
    store.put("/data", &[], "").await;
    store.put("/data/key", &[], "x").await;
    store.send(Method::POST, "/_entangle/v1/snapshots/data", &[], br#"{"create":{"name":"v1"}}"#).await;
    for (id, is_strict) in [("usual", false), ("strict", true)] {
        let reads = json!({ "Effect": "Allow", "Action": ["s3:GetObject", "s3:GetObjectVersion"], "Resource": "*" });
        let policy = json!({ "Strict": is_strict, "Statement": [reads] }).to_string();
        let key = json!({ "access_key": id, "secret_key": "reader-secret", "rights": { "policy": policy } });
        store.send(Method::POST, "/_entangle/v1/keys", &[], key.to_string().as_bytes()).await;
        let reader = client(store.node.endpoint(), Some(Credentials::new(id, "reader-secret")));
        for (path, is_allowed) in
            [("/data/key", true), ("/data--v1-s3alias/key", !is_strict), ("/data/key?attributes", !is_strict)]
        {
            let response = send(&reader, Method::GET, path, &[("x-amz-object-attributes", "ETag")], b"").await;
            assert_eq!(response.is_ok(), is_allowed, "{id} {path}");
        }
        let buckets = send(&reader, Method::GET, "/", &[], b"").await.unwrap().1;
        assert_eq!(String::from_utf8_lossy(&buckets).contains("<Name>data<"), !is_strict);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_empty_bucket_is_published_only_on_request() {
    let setup = Setup::new();
    let (source, target) = (&setup.source, &setup.target);
    source.put("/data", &[], "").await;
    source.put("/data/page", &[], "x").await;
    source.put("/data?policy", &[], PUBLIC).await;
    target.put("/data", &[], "").await;
    for flag in ["--delete", "--switch-over"] {
        assert_eq!(as_planned(&setup, 1, flag)["bucket_failed"], 1);
    }
    assert!(!is_public(&setup, "/data/page").await);
    setup.import(0, &["--replace-settings"]);
    assert!(is_public(&setup, "/data/page").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_a_client_has_published_is_a_finding() {
    let setup = Setup::new();
    setup.source.put("/data", &[], "").await;
    setup.source.put("/data/payroll", &[], "x").await;
    setup.import(0, &[]);
    for (acl, code) in [("public-read", 1), ("private", 0)] {
        setup.target.put("/data/payroll?acl", &[("x-amz-acl", acl)], "").await;
        as_planned(&setup, code, "--delete");
    }
}
