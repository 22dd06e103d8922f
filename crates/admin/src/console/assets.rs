//! The console's pages, styles and scripts, embedded in the binary.

use std::sync::LazyLock;

use aws_lc_rs::digest;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use s3s::Body;

use super::ROOT;

/// Nothing is inline and nothing comes from another host. Trusted Types make the browser refuse `innerHTML` and its relatives.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'none'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types s3-xml";

macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../console/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "index.html",
    "icon.svg",
    "base.css",
    "charts.css",
    "components.css",
    "tables.css",
    "api.js",
    "charts.js",
    "cluster.js",
    "dialogs.js",
    "dom.js",
    "exposure.js",
    "format.js",
    "icons.js",
    "lifecycle-xml.js",
    "main.js",
    "notification-xml.js",
    "router.js",
    "rule-store.js",
    "s3.js",
    "sign-on.js",
    "ui.js",
    "uploads.js",
    "pages/access.js",
    "pages/autopilot.js",
    "pages/bucket.js",
    "pages/buckets.js",
    "pages/changes.js",
    "pages/disks.js",
    "pages/groups.js",
    "pages/moves.js",
    "pages/lifecycle-form.js",
    "pages/lifecycle.js",
    "pages/members.js",
    "pages/notification-form.js",
    "pages/notifications.js",
    "pages/object.js",
    "pages/objects.js",
    "pages/overview.js",
    "pages/proofs.js",
    "pages/rollback-preview.js",
    "pages/rollback.js",
    "pages/rules.js",
    "pages/settings.js",
    "pages/sign-in.js",
    "pages/snapshot.js",
    "pages/snapshots.js",
    "pages/storage.js",
    "pages/targets.js",
];

/// One tag for all files: they change together, with the binary.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut hash = digest::Context::new(&digest::SHA256);
    FILES.iter().for_each(|(_, text)| hash.update(text.as_bytes()));
    format!("\"{}\"", hex::encode(&hash.finish().as_ref()[..12]))
});

/// Responds if the request is for one of the files.
pub(super) fn respond(head: &Parts) -> Option<Response<Body>> {
    let wanted = match head.uri.path().strip_prefix(ROOT)? {
        "" | "/" => "index.html",
        path => path.strip_prefix("/assets/")?,
    };
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    let (name, text) = FILES.iter().find(|(name, _)| is_read && *name == wanted)?;
    let mut response = Response::new(Body::from(Bytes::from_static(text.as_bytes())));
    if head.headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == ETAG.as_str()) {
        (*response.status_mut(), *response.body_mut()) = (StatusCode::NOT_MODIFIED, Body::empty());
    }
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    for (name, value) in [
        ("content-type", content_type),
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-cache"),
        ("etag", ETAG.as_str()),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}
