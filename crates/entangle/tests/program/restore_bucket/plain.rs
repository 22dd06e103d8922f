//! Restores that may not import: with an ordinary key, through a gateway, and at an older cluster version.

use std::collections::HashSet;
use std::fs;

use api::import::IMPORT_HEADER;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Credentials, Request};
use http::{HeaderName, HeaderValue, Method};
use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::eventually;

use super::{ENCRYPTED, PART_LEN, Setup, body, elements};
use crate::gateways::{code, gateway, token};
use crate::relay::{Fault, Relay};
use crate::support::{Ended, client};

/// The secret of the access key `app`.
struct App(String);

impl App {
    /// Adds a key that may use one bucket, except for the `denied` actions.
    fn add(setup: &Setup, bucket: &str, denied: &[&str]) -> Self {
        let resources = [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")];
        // Release 0.5.0 did not need this action either.
        let denied = [denied, &["s3:GetLifecycleConfiguration"]].concat();
        let statements = json!([
            { "Effect": "Allow", "Action": "s3:*", "Resource": resources },
            { "Effect": "Deny", "Action": denied, "Resource": resources },
        ]);
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        fs::write(setup.place.path("policy.json"), policy.to_string()).unwrap();
        let mut command = setup.place.command(&["--json", "keys", "add", "app", "--policy", "policy.json"]);
        command.args(["--keys", "data-keys", "--endpoint", setup.node.endpoint()]);
        let added = Ended::of(command);
        assert_eq!(added.code, 0, "{added:?}");
        Self(added.json()["secret_key"].as_str().unwrap().to_owned())
    }

    /// Runs a restore that must end with this exit code.
    fn restore(&self, setup: &Setup, endpoint: &str, code: i32, arguments: &[&str]) -> Value {
        let mut command = setup.place.command(&["--json", "bucket", "restore", "--from", "repository"]);
        command.args(["--key-file", "backup.key", "--endpoint", endpoint]).args(arguments);
        command.env("ENTANGLE_ACCESS_KEY", "app").env("ENTANGLE_SECRET_KEY", &self.0);
        let ended = Ended::of(command);
        assert_eq!(ended.code, code, "{ended:?}");
        ended.json()
    }
}

async fn undated_contents(setup: &Setup, bucket: &str) -> Vec<String> {
    let undated = |line: String| match line.split_once("\"last-modified\"") {
        Some((before, rest)) => format!("{before}{}", rest.split_once(')').unwrap().1),
        None => line,
    };
    setup.contents(bucket, "").await.into_iter().map(undated).collect()
}

/// Backs up the bucket `docs`, with five versions and a delete marker.
async fn back_up_docs(setup: &Setup) -> Vec<String> {
    setup.create_versioned("/docs").await;
    setup.put("/docs/a", &[("x-amz-tagging", "a%20b=c%2Bd")], b"first").await;
    setup.delete("/docs/a").await;
    setup.put("/docs/a", &[ENCRYPTED], b"second").await;
    setup.put_parts("/docs/a", &[], &[(1, &body(1, PART_LEN)[..]), (2, &b"tail"[..])]).await;
    setup.put("/docs/a", &[], b"last").await;
    setup.put("/docs/b", &[], b"b").await;
    setup.back_up();
    undated_contents(setup, "/docs").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_key_restores_and_merges_with_todays_dates() {
    let setup = Setup::new();
    let expected = back_up_docs(&setup).await;
    let (app, endpoint) = (App::add(&setup, "copy", &["s3:GetBucketObjectLockConfiguration"]), setup.node.endpoint());
    let restored = app.restore(&setup, endpoint, 0, &["s3://docs", "--into", "copy"]);
    assert!(restored["warnings"].to_string().contains("today's dates"), "{restored}");
    assert_eq!(undated_contents(&setup, "/copy").await, expected);
    assert_eq!(app.restore(&setup, endpoint, 0, &["s3://docs", "--into", "copy"])["report"]["present"], 6);

    setup.delete("/copy/a").await;
    setup.put("/copy/b", &[], b"newer").await;
    for written in [1, 0] {
        let merged = app.restore(&setup, endpoint, 0, &["s3://docs", "--into", "copy", "--merge"]);
        assert!(merged["report"]["versions"] == written && merged["report"]["skipped_existing"] == 1, "{merged}");
        assert_eq!([setup.text("/copy/a").await, setup.text("/copy/b").await], ["last", "newer"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_key_restores_imported_versions_but_cannot_backdate_them() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    let origin = BASE64.encode(json!({ "source_version_id": "v1", "modified_ms": 1000, "etag": "other" }).to_string());
    setup.put("/docs/key", &[(IMPORT_HEADER, &origin)], b"draft").await;
    setup.put("/docs/key", &[], b"final").await;
    setup.delete("/docs/marker").await;
    setup.back_up();
    let (app, endpoint) = (App::add(&setup, "copy", &[]), setup.node.endpoint());
    for written in [2, 0] {
        let report = app.restore(&setup, endpoint, 0, &["s3://docs", "--into", "copy"])["report"].clone();
        assert!(report["versions"] == written && report["skipped"] == 1 && report["skipped_markers"] == 1, "{report}");
    }
    assert_eq!(setup.text("/copy/key").await, "final");
    let listing = setup.text("/copy?versions").await;
    assert!(elements(&listing, "LastModified").iter().all(|date| !date.starts_with("1970")), "{listing}");

    let import = Request::new(Method::PUT, "/copy/old")
        .header(HeaderName::from_static(IMPORT_HEADER), HeaderValue::try_from(origin).unwrap());
    let ordinary = client(endpoint, Some(Credentials::new("app", app.0.as_str())));
    assert_eq!(code(ordinary.send_ok(import).await.map(drop)), "AccessDenied");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_without_permission_on_the_bucket_is_refused() {
    let setup = Setup::new();
    back_up_docs(&setup).await;
    setup.create_versioned("/foreign").await;
    setup.create_versioned("/own").await;
    let app = App::add(&setup, "own", &["s3:PutObject"]);
    for into in ["new", "foreign", "own"] {
        let refused = app.restore(&setup, setup.node.endpoint(), 1, &["s3://docs", "--into", into, "--merge"]);
        assert!(refused["error"].to_string().contains("may lack the right"), "{refused}");
    }
    assert!(!setup.client.has_bucket("new").await.unwrap());
    assert!(setup.contents("/foreign", "").await.is_empty() && setup.contents("/own", "").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn any_key_restores_through_a_gateway_that_forwards_no_administration() {
    let setup = Setup::serving(&["--bootstrap", "--name", "n1", "--mesh", &free_address()]);
    let expected = back_up_docs(&setup).await;
    let app = App::add(&setup, "ordinary", &[]);
    token(&setup.place, "--gateway", "pass");
    let (running, through) = gateway(&setup.place, &[]);
    eventually(async || through.has_bucket("docs").await).await;
    app.restore(&setup, running.endpoint(), 0, &["s3://docs", "--into", "ordinary"]);
    let administered = setup.restore_at(running.endpoint(), &["s3://docs", "--into", "administered"]);
    assert!(administered.code == 0 && administered.err.contains("--allow-admin"), "{administered:?}");
    for bucket in ["/ordinary", "/administered"] {
        assert_eq!(undated_contents(&setup, bucket).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_imports_takes_a_restore() {
    let setup = Setup::new();
    let expected = back_up_docs(&setup).await;
    let relay = Relay::to(setup.node.endpoint());
    relay.plan(|line, _| if line.contains("/imports/") { Fault::Status(404) } else { Fault::None });
    let restored = setup.restore_at(&relay.endpoint, &["s3://docs"]);
    assert!(restored.code == 0 && restored.err.contains("cluster upgrade"), "{restored:?}");
    assert_eq!(undated_contents(&setup, "/docs-restored").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_writes_cover_neither_a_clients_object_nor_one_that_they_find() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    for (key, text) in [("/docs/begun", "old"), ("/docs/begun", "new"), ("/docs/raced", "old")] {
        setup.put(key, &[], text.as_bytes()).await;
    }
    setup.delete("/docs/raced").await;
    setup.back_up();
    setup.create_versioned("/copy").await;
    setup.put("/copy/begun", &[], b"old").await;
    let (app, relay) = (App::add(&setup, "copy", &[]), Relay::to(setup.node.endpoint()));
    let (writer, runtime) = (setup.client.clone(), tokio::runtime::Handle::current());
    relay.plan(move |line, _| {
        if line.starts_with("DELETE /copy/raced") {
            runtime.block_on(writer.put_object("copy", "raced", "client")).unwrap();
        }
        Fault::None
    });
    let merge = ["s3://docs", "--into", "copy", "--merge"];
    let report = app.restore(&setup, &relay.endpoint, 3, &merge)["report"].clone();
    assert!(report["skipped_existing"] == 1 && report.to_string().contains("unfinished"), "{report}");
    assert_eq!([setup.text("/copy/begun").await, setup.text("/copy/raced").await], ["old", "client"]);

    setup.delete("/copy/begun").await;
    app.restore(&setup, setup.node.endpoint(), 0, &merge);
    assert_eq!([setup.text("/copy/begun").await, setup.text("/copy/raced").await], ["new", "client"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrators_merge_reports_every_key_that_plain_writes_have_left_unfinished() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    setup.delete("/docs/marked").await;
    let origin = BASE64.encode(json!({ "source_version_id": "v1", "modified_ms": 1000, "etag": "other" }).to_string());
    setup.put("/docs/imported", &[(IMPORT_HEADER, &origin)], b"old").await;
    for (key, text) in [("marked", "old"), ("marked", "new"), ("imported", "new"), ("merged", "old"), ("merged", "new")]
    {
        setup.put(&format!("/docs/{key}"), &[], text.as_bytes()).await;
    }
    setup.back_up();
    setup.create_versioned("/copy").await;
    setup.put("/copy/merged", &[], b"client").await;
    setup.delete("/copy/merged").await;

    // Each key gets its first object, and no second one.
    let (app, relay) = (App::add(&setup, "copy", &[]), Relay::to(setup.node.endpoint()));
    let mut seen = HashSet::new();
    relay.plan(move |line, _| {
        if line.starts_with("PUT /copy/") && !seen.insert(line.to_owned()) { Fault::Status(403) } else { Fault::None }
    });
    let (merge, keys) = (["s3://docs", "--into", "copy", "--merge"], ["imported", "marked", "merged"]);
    for key in keys {
        app.restore(&setup, &relay.endpoint, 1, &[&format!("s3://docs/{key}"), "--into", "copy", "--merge"]);
    }
    let report = setup.restore(3, &merge)["report"].clone();
    assert!(report["versions"] == 0 && report["skipped_existing"] == 0, "{report}");
    for key in keys {
        assert_eq!(setup.text(&format!("/copy/{key}")).await, "old");
        setup.delete(&format!("/copy/{key}")).await;
    }
    assert_eq!(setup.restore(0, &merge)["report"]["versions"], 3);
    for key in keys {
        assert_eq!(setup.text(&format!("/copy/{key}")).await, "new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_one_plain_write_leaves_no_other_key_unfinished() {
    let setup = Setup::new();
    setup.create_versioned("/docs").await;
    for number in 0..20 {
        setup.put("/docs/long", &[], number.to_string().as_bytes()).await;
    }
    setup.put("/docs/refused", &[], b"text").await;
    setup.back_up();
    let (app, relay) = (App::add(&setup, "copy", &[]), Relay::to(setup.node.endpoint()));
    relay.plan(|line, _| if line.starts_with("PUT /copy/refused") { Fault::Status(403) } else { Fault::None });
    let arguments = ["s3://docs", "--into", "copy"];
    app.restore(&setup, &relay.endpoint, 1, &arguments);
    assert_eq!(setup.text("/copy/long").await, "19");
    assert_eq!(app.restore(&setup, setup.node.endpoint(), 0, &arguments)["report"]["versions"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_key_restores_locks_and_finds_them_again() {
    let setup = Setup::new();
    setup.put("/vault", &[("x-amz-bucket-object-lock-enabled", "true")], b"").await;
    let locked = [
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-object-lock-retain-until-date", "2099-01-02T03:04:05.678Z"),
        ("x-amz-object-lock-legal-hold", "ON"),
        ("x-amz-checksum-crc32", "NSRBwg=="),
    ];
    setup.put("/vault/locked", &locked, b"abc").await;
    setup.back_up();
    let app = App::add(&setup, "copy", &[]);
    for present in [0, 1] {
        let restored = app.restore(&setup, setup.node.endpoint(), 0, &["s3://vault", "--into", "copy", "--with-locks"]);
        assert_eq!(restored["report"]["present"], present);
    }
    assert_eq!(undated_contents(&setup, "/copy").await, undated_contents(&setup, "/vault").await);
}
