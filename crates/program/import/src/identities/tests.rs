//! The keys that an export leads to. `tests/import` uses the export of a real MinIO.

#![allow(clippy::unwrap_used)]

use std::io::{Cursor, Write as _};

use api::identity::NewRights;
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::*;

fn files() -> Value {
    let all = json!({ "Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"] });
    let odd = json!({ "Effect": "Deny", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::${ldap:user}"] });
    let user = |status| json!({ "secretKey": "do-not-show", "status": status });
    let account = |parent, status| json!({ "parent": parent, "secretKey": "do-not-show", "status": status });
    let mut files = json!({
        "policies": {
            "all": { "Statement": [all] },
            "odd": { "Statement": [odd] },
            "admin": { "Statement": [{ "Effect": "Allow", "Action": ["admin:*"] }] },
        },
        "users": { "off": user("disabled") },
        "groups": { "staff": { "status": "enabled", "members": ["member"] }, "old": { "status": "disabled", "members": ["former"] } },
        "svcaccts": {
            "of-off": account("off", "on"), "paused": account("member", "off"), "of-root": account("root", "on"),
            "of-stranger": account("uid=ada", "on"), "of-orphan": account("orphan", "on"), "brief": account("member", "on"),
        },
        "user_mappings": {
            "off": { "policy": "all" }, "orphan": { "policy": "all,gone" }, "odd": { "policy": "all,odd" },
            "former": { "policy": "all" }, "boss": { "policy": "admin" },
        },
        "group_mappings": { "staff": { "policy": "all" } },
        "stsuser_mappings": {},
    });
    for name in ["member", "orphan", "odd", "former", "boss", "bare"] {
        files["users"][name] = user("enabled");
    }
    files["svcaccts"]["brief"]["expiration"] = json!("1970-01-02T00:00:00Z");
    files
}

fn parse(files: &Value, source_key: Option<&str>) -> Result<Export, ExportError> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files.as_object().unwrap() {
        archive.start_file(format!("iam-assets/{name}.json"), SimpleFileOptions::default()).unwrap();
        archive.write_all(content.to_string().as_bytes()).unwrap();
    }
    Export::parse(archive.finish().unwrap().get_ref(), source_key)
}

fn key(id: &str, source_key: Option<&str>) -> Planned {
    let export = parse(&files(), source_key).unwrap();
    let mut key = keys::plan(&export).find(|key| key.id == id).unwrap();
    key.write_policy(&[]);
    key
}

#[test]
fn a_key_whose_rights_are_unknown_gets_none_and_is_no_administrator() {
    for (id, code) in [
        ("orphan", Some("no_rights")),
        ("of-orphan", Some("no_rights")),
        ("odd", Some("no_rights")),
        ("former", Some("no_rights")),
        ("of-stranger", Some("no_rights")),
        ("of-root", Some("no_rights")),
        ("boss", Some("admin_rights")),
        ("bare", None),
    ] {
        let key = key(id, Some("member"));
        assert_eq!(key.request().rights, Some(NewRights::default()), "{id}");
        assert_eq!(key.losses.first().map(|(code, _)| *code), code, "{id}");
    }
    assert!(key("member", None).policy.is_some());
    assert!(key("of-root", Some("root")).policy.is_some());
}

#[test]
fn keys_keep_their_status_and_expiry_and_replace_nothing() {
    for (id, disabled) in [("off", true), ("of-off", true), ("paused", true), ("member", false)] {
        let request = key(id, None).request();
        assert_eq!((request.disabled, request.if_absent, request.expires_ms), (disabled, true, None), "{id}");
    }
    assert_eq!(key("brief", None).request().expires_ms, Some(86_400_000));
}

#[test]
fn an_incomplete_export_is_refused_without_showing_secrets() {
    assert!(matches!(Export::parse(b"not an archive", None), Err(ExportError::Archive(_))));
    let mut incomplete = files();
    incomplete.as_object_mut().unwrap().remove("groups");
    assert!(parse(&incomplete, None).err().unwrap().to_string().contains("groups.json"));
    let mut malformed = files();
    malformed["users"]["off"] = json!("do-not-show");
    let message = parse(&malformed, None).err().unwrap().to_string();
    assert!(message.contains("users.json") && !message.contains("do-not-show"), "{message}");
}

#[test]
fn an_export_that_would_fill_the_memory_is_refused() {
    let mut wide = files();
    wide["policies"]["wide"] = json!(vec![json!({}); 600_000]);
    assert!(parse(&wide, None).err().unwrap().to_string().contains("too many entries"));
}

#[test]
fn the_report_names_the_requests_that_will_fail_and_their_keys() {
    let mut files = files();
    let statement =
        json!({ "Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": ["arn:aws:s3:::*"] });
    files["policies"]["copy"] = json!({ "Statement": [statement] });
    files["users"]["ada@example.org"] = json!({ "secretKey": "several plain words", "status": "enabled" });
    files["user_mappings"]["ada@example.org"] = json!({ "policy": "copy" });
    let findings = crate::Findings::default();
    differences::report(&parse(&files, None).unwrap(), &findings);
    let summary = findings.summary();
    assert_eq!((summary.worst, summary.counts["root_not_imported"]), (Some(Severity::Note), 1));
    for end in ["s3:GetObjectTagging; it is missing for ada@example.org", "If-Match is denied without s3:GetObject"] {
        assert!(summary.findings.iter().any(|finding| finding.message.ends_with(end)), "{end}: {summary:?}");
    }
}
