//! Bucket settings that change between runs, cannot be read, or would affect objects that were not imported.

use http::Method;
use serde_json::Value;

use super::{Setup, send, tagging};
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
