//! The runbooks, embedded in the binary as Markdown. They need no sign-in, because one of them is for a lost key.

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, header};
use s3s::Body;

use super::{ROOT, guard};

macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../../../docs/", $name)))),*]
    };
}

/// Not the whole manual: an edit of any page here compiles this crate again.
const PAGES: &[(&str, &str)] = embed![
    "troubleshooting.md",
    "runbooks/damaged-data.md",
    "runbooks/deleted-data.md",
    "runbooks/failed-upgrade.md",
    "runbooks/full-cluster.md",
    "runbooks/keys.md",
    "runbooks/lost-cluster.md",
    "runbooks/lost-disk.md",
    "runbooks/lost-group.md",
    "runbooks/lost-host.md",
    "runbooks/lost-key-service.md",
    "runbooks/lost-quorum.md",
    "runbooks/slow-disk.md",
];

/// Responds if the request is for one of the pages.
pub(super) fn respond(head: &Parts) -> Option<Response<Body>> {
    let wanted = head.uri.path().strip_prefix(ROOT)?.strip_prefix("/docs/")?;
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    let &(_, text) = PAGES.iter().find(|(name, _)| is_read && *name == wanted)?;
    let mut response = Response::new(Body::from(Bytes::from_static(text.as_bytes())));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    guard::make_inert(response.headers_mut());
    Some(response)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn get(page: &str) -> Option<Response<Body>> {
        let request = http::Request::get(format!("{ROOT}/docs/{page}")).body(()).expect("a valid request");
        respond(&request.into_parts().0)
    }

    #[test]
    fn every_runbook_is_served() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/runbooks");
        for entry in fs::read_dir(directory).expect("the runbooks") {
            let entry = entry.expect("a runbook");
            let page = format!("runbooks/{}", entry.file_name().to_string_lossy());
            let response = get(&page).unwrap_or_else(|| panic!("add {page} to PAGES"));
            let stored = fs::read(entry.path()).expect("a readable runbook");
            assert_eq!(response.body().bytes().expect("a whole body"), stored);
        }
    }

    #[test]
    fn no_other_file_is_served() {
        for page in ["", "runbooks", "cli.md", "../Cargo.toml", "runbooks/../troubleshooting.md"] {
            assert!(get(page).is_none(), "{page}");
        }
    }
}
