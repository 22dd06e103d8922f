//! The console's pages, styles and scripts, embedded in the binary.

use std::io::Read as _;
use std::sync::{LazyLock, OnceLock};

use aws_lc_rs::digest;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use s3s::Body;

use super::ROOT;

/// Nothing is inline and nothing comes from another host. Trusted Types make the browser refuse `innerHTML` and its relatives.
/// Previews are `data:` images. A `blob:` URL would have the console's origin if somebody opened it in a tab.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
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
    "manual.css",
    "objects.css",
    "tables.css",
    "api.js",
    "charts.js",
    "cluster.js",
    "copies.js",
    "dialogs.js",
    "dom.js",
    "exposure.js",
    "format.js",
    "icons.js",
    "lifecycle-xml.js",
    "main.js",
    "manual.js",
    "markdown.js",
    "navigation.js",
    "notification-xml.js",
    "progress.js",
    "public-policy.js",
    "replication-rules.js",
    "router.js",
    "rule-store.js",
    "s3.js",
    "sign-on.js",
    "snippets.js",
    "sorting.js",
    "time-chart.js",
    "timeline.js",
    "ui.js",
    "uploads.js",
    "pages/access.js",
    "pages/audit.js",
    "pages/autopilot.js",
    "pages/backups.js",
    "pages/bucket-deletion.js",
    "pages/bucket.js",
    "pages/buckets.js",
    "pages/changes.js",
    "pages/connect.js",
    "pages/cors.js",
    "pages/disks.js",
    "pages/graphs.js",
    "pages/groups.js",
    "pages/jobs.js",
    "pages/kms-keys.js",
    "pages/lifecycle-form.js",
    "pages/lifecycle.js",
    "pages/members.js",
    "pages/moves.js",
    "pages/notification-form.js",
    "pages/notifications.js",
    "pages/object-lock.js",
    "pages/object-preview.js",
    "pages/object-tags.js",
    "pages/object.js",
    "pages/objects.js",
    "pages/operations.js",
    "pages/overview.js",
    "pages/proofs.js",
    "pages/public-access.js",
    "pages/regions.js",
    "pages/replication-form.js",
    "pages/replication.js",
    "pages/rollback-preview.js",
    "pages/rollback.js",
    "pages/rules.js",
    "pages/runbooks.js",
    "pages/seal.js",
    "pages/settings.js",
    "pages/sign-in.js",
    "pages/snapshot.js",
    "pages/snapshots.js",
    "pages/storage.js",
    "pages/targets.js",
    "pages/unfinished.js",
    "pages/website.js",
];

/// Each of [`FILES`] in gzip, from its first request on.
static COMPRESSED: [OnceLock<Vec<u8>>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

/// One tag for all files: they change together, with the binary. It is weak, because it covers both encodings.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut hash = digest::Context::new(&digest::SHA256);
    FILES.iter().for_each(|(_, text)| hash.update(text.as_bytes()));
    format!("W/\"{}\"", hex::encode(&hash.finish().as_ref()[..12]))
});

/// Responds if the request is for one of the files.
pub(super) fn respond(head: &Parts) -> Option<Response<Body>> {
    let wanted = match head.uri.path().strip_prefix(ROOT)? {
        "" | "/" => "index.html",
        path => path.strip_prefix("/assets/")?,
    };
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    let index = FILES.iter().position(|(name, _)| is_read && *name == wanted)?;
    let (name, text) = FILES[index];
    let mut response = Response::new(Body::from(Bytes::from_static(text.as_bytes())));
    if head.headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == ETAG.as_str()) {
        (*response.status_mut(), *response.body_mut()) = (StatusCode::NOT_MODIFIED, Body::empty());
    } else if accepts_gzip(&head.headers) {
        *response.body_mut() = Body::from(Bytes::from_static(COMPRESSED[index].get_or_init(|| gzip(text))));
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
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
        ("vary", "accept-encoding"),
        ("etag", ETAG.as_str()),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

/// Browsers send no weights. A client that does gets plain text, because `gzip;q=0` is a refusal.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("gzip"))
}

fn gzip(text: &str) -> Vec<u8> {
    let (mut encoder, mut compressed) = (GzEncoder::new(text.as_bytes(), Compression::default()), Vec::new());
    encoder.read_to_end(&mut compressed).expect("reading from memory cannot fail");
    compressed
}

#[cfg(test)]
mod tests {
    use flate2::bufread::GzDecoder;

    use super::*;

    fn get(name: &str, codings: &str) -> Response<Body> {
        let request = http::Request::get(format!("{ROOT}/assets/{name}")).header(header::ACCEPT_ENCODING, codings);
        respond(&request.body(()).expect("a valid request").into_parts().0).expect("an embedded file")
    }

    #[test]
    fn a_browser_gets_all_files_in_less_than_200_kb() {
        let mut total_len = 0;
        for (name, text) in FILES {
            let response = get(name, "deflate, gzip, br");
            assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
            let body = response.body().bytes().expect("a whole body");
            assert_eq!(std::io::read_to_string(GzDecoder::new(&body[..])).expect("valid gzip"), *text);
            total_len += body.len();
        }
        assert!(total_len < 200_000, "{total_len}");
    }

    #[test]
    fn other_clients_get_plain_text() {
        for codings in ["", "identity", "br", "gzip;q=0"] {
            let response = get(FILES[0].0, codings);
            assert_eq!(response.headers().get(header::CONTENT_ENCODING), None);
            assert_eq!(response.body().bytes().expect("a whole body"), FILES[0].1);
        }
    }
}
