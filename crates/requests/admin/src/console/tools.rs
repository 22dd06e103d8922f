//! What the pages cannot do themselves: presign a URL, which needs the secret, and verify a receipt.

use access::auth::{Login, presign_get};
use access::limits::PRESIGNED_SECONDS_MAX;
use ledger::policy::{WITNESSED, asking};
use ledger::receipt::{Level, receipt_in};
use ledger::{Policy, origin};
use percent_encoding::utf8_percent_encode;
use s3s::{S3Result, s3_error};
use s3wire::names::is_readable_name;
use s3wire::request::PATH_ESCAPES;
use serde::Deserialize;
use serde_json::{Value, json};
use types::GroupId;
use types::fact::FactOutcome;

use crate::native::kind_name;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Share {
    /// The S3 port as the recipient reaches it.
    endpoint: String,
    bucket: String,
    key: String,
    version_id: Option<String>,
    expires_s: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Verify {
    receipt: String,
    /// Replaces the node's own policy.
    policy: Option<String>,
}

/// Like every presigned URL, the result works only while the key may read the object.
pub(super) fn share(wanted: &Share, login: &Login, region: &str) -> S3Result<Value> {
    let endpoint = reqwest::Url::parse(&wanted.endpoint).ok();
    let endpoint = endpoint.filter(|url| matches!(url.scheme(), "http" | "https") && url.path() == "/");
    let origin = endpoint.map(|url| url.origin().ascii_serialization()).unwrap_or_default();
    let (_, host) = origin
        .split_once("://")
        .ok_or_else(|| s3_error!(InvalidArgument, "Write the endpoint as https://HOST or http://HOST:PORT."))?;
    if !is_readable_name(&wanted.bucket) || wanted.key.is_empty() {
        return Err(s3_error!(InvalidArgument, "Only objects can be shared."));
    }
    if wanted.key.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(s3_error!(InvalidArgument, "Browsers cannot open a link to a key with a `.` or `..` segment."));
    }
    if !(1..=PRESIGNED_SECONDS_MAX).contains(&wanted.expires_s) {
        return Err(s3_error!(InvalidArgument, "A link is valid for one second to seven days."));
    }
    let path = format!("/{}/{}", wanted.bucket, utf8_percent_encode(&wanted.key, PATH_ESCAPES));
    let query = presign_get(login, region, (host, &path), wanted.version_id.as_deref(), wanted.expires_s);
    Ok(json!({ "url": format!("{origin}{path}?{query}") }))
}

/// The check of `entangle receipt verify`. A policy inside the receipt is never used.
pub(super) fn verify(wanted: &Verify, own_policy: &str) -> S3Result<Value> {
    let policy = Policy::from_bytes(as_issued(wanted.policy.as_deref().unwrap_or(own_policy)).as_bytes())
        .map_err(|error| s3_error!(InvalidArgument, "The policy is not valid: {error}."))?;
    let refused = |reason: &dyn std::fmt::Display| Ok(json!({ "verified": false, "reason": reason.to_string() }));
    let receipt = match receipt_in(as_issued(&wanted.receipt).as_bytes()) {
        Ok(receipt) => receipt,
        Err(error) => return refused(&error),
    };
    // The page then fetches the policy of that group, and asks again.
    let own_log = origin::of_policy(&policy).next().filter(|_| wanted.policy.is_none());
    if let Some((own, claimed)) = own_log.zip(origin::claimed_by(as_issued(&wanted.receipt).as_bytes()))
        && let Some(group) = origin::group_of(&claimed)
        && claimed != own
        && origin::of_sibling(own, GroupId(group)) == Some(claimed)
    {
        let reason = format!("it belongs to group {group}, whose policy this node does not have");
        return Ok(json!({ "verified": false, "reason": reason, "group": group }));
    }
    let verified = match receipt.verify(&policy) {
        Ok(verified) => verified,
        Err(error) => return refused(&error),
    };
    let (level, index, signers) = match &verified.level {
        Level::Commit { has_quorum: false, .. } => return refused(&"fewer members than the quorum have signed it"),
        Level::Commit { vouched_by, .. } => ("committed", None, vouched_by.len()),
        Level::Included { index, cosigned, .. } => {
            let is_witnessed = asking(&policy, WITNESSED).is_some_and(|strict| receipt.verify(&strict).is_ok());
            (if is_witnessed { "witnessed" } else { "included" }, Some(*index), cosigned.len())
        }
    };
    let detail = verified.readable.as_ref().map(|readable| &readable.detail);
    Ok(json!({
        "verified": true,
        "sentence": verified.sentence(),
        "level": level,
        "index": index,
        "signers": signers,
        "kind": kind_name(verified.entry.kind),
        "applied": verified.entry.outcome == FactOutcome::Applied,
        "order": verified.entry.order.to_hex(),
        "time_ms": verified.entry.order.timestamp.unix_ms(),
        "name": verified.name,
        "principal": detail.map(|detail| &detail.principal),
        "length": detail.and_then(|detail| detail.len),
        "predecessor": verified.predecessor.flatten().map(|order| order.to_hex()),
    }))
}

/// Undoes what editors and the clipboard do to a text: a BOM, CR LF, and spaces around it.
fn as_issued(text: &str) -> String {
    text.trim_start_matches('\u{feff}').trim().lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}
