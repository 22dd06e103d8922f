//! Reports the requests that work in MinIO and fail after the import. No export shows whether an application sends them.

use super::export::Export;
use super::keys;
use crate::{Findings, Severity};

/// The keys that one note names.
const NAMES_MAX: usize = 20;

/// The actions that MinIO checks for a request, the action that Entangle needs too, and what happens without it.
const EXTRA_ACTIONS: [(&[&str], &str, &str); 5] = [
    (&["GetObject", "PutObject"], "GetObjectTagging", "a copy of a tagged object is denied"),
    (&["PutObject"], "GetObject", "a write with If-Match is denied"),
    (&["GetObject"], "ListBucket", "a read of a missing key returns 403 instead of 404"),
    (&["ListenBucketNotification"], "ListBucket", "a listener gets no events"),
    (&["ListenBucketNotification"], "GetObject", "a listener misses events"),
];

const OTHERS: [&str; 3] = [
    "AssumeRole with a made-up RoleArn is denied; send no ARN, or arn:xxx:xxx:xxx:xxxx",
    "a public ACL is ignored for keys that may upload, as in MinIO, and denied to anonymous clients and other keys",
    "policies on versions, tags and client addresses differ in rare cases; see docs/migrate.md#remaining-differences",
];

pub(super) fn report(export: &Export, findings: &Findings) {
    let message = "MinIO does not export its root user; if applications use that key, add it with `entangle keys add NAME --secret-file FILE`";
    findings.add(Severity::Note, "root_not_imported", "users", message);
    let mut affected = EXTRA_ACTIONS.map(|_| Vec::new());
    for key in keys::plan(export).filter(|key| key.is_valid() && !key.disabled) {
        for ((checked, extra, _), names) in EXTRA_ACTIONS.iter().zip(&mut affected) {
            if checked.iter().all(|action| key.allows(action)) && !key.allows(extra) {
                names.push(key.id.clone());
            }
        }
    }
    for ((_, extra, effect), names) in EXTRA_ACTIONS.iter().zip(affected) {
        // A key that has the action only for some resources is affected too, so the note appears without names as well.
        let who = match names.len() {
            0 => String::new(),
            1..=NAMES_MAX => format!("; it is missing for {}", names.join(", ")),
            count => format!("; it is missing for {} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX),
        };
        findings.add(Severity::Note, "request_differs", "users", format!("{effect} without s3:{extra}{who}"));
    }
    for message in OTHERS {
        findings.add(Severity::Note, "request_differs", "users", message);
    }
}
