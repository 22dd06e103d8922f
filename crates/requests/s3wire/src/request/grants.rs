//! `x-amz-grant-*` headers that amount to a canned ACL.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The group of everyone, with or without an access key.
pub const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

const PREFIX: &str = "x-amz-grant-";

/// Replaces the grant headers with the `x-amz-acl` that says the same, and returns them, each as one line, for policy conditions.
/// Other grants stay, and the operation refuses them.
pub fn grants_to_canned(headers: &mut HeaderMap, owner: &str) -> Vec<(HeaderName, HeaderValue)> {
    let names: Vec<_> = headers.keys().filter(|name| name.as_str().starts_with(PREFIX)).cloned().collect();
    if names.is_empty() || headers.contains_key("x-amz-acl") {
        return Vec::new();
    }
    let (mut read, mut write) = (false, false);
    for name in &names {
        let lines = headers.get_all(name).iter().map(|line| line.to_str().unwrap_or_default());
        for grantee in lines.flat_map(|line| line.split(',')) {
            let grantee = grantee.trim().split_once('=').map(|(kind, value)| (kind, value.trim_matches('"')));
            match (&name.as_str()[PREFIX.len()..], grantee) {
                // The owner has every permission anyway.
                (_, Some(("id", id))) if id == owner => {}
                ("read", Some(("uri", ALL_USERS))) => read = true,
                ("write", Some(("uri", ALL_USERS))) => write = true,
                _ => return Vec::new(),
            }
        }
    }
    let acl = match (read, write) {
        (false, false) => "private",
        (true, false) => "public-read",
        (true, true) => "public-read-write",
        (false, true) => return Vec::new(),
    };
    headers.insert("x-amz-acl", HeaderValue::from_static(acl));
    let take = |name: HeaderName| {
        let line = headers.get_all(&name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b',');
        headers.remove(&name);
        Some((name, HeaderValue::try_from(line).ok()?))
    };
    names.into_iter().filter_map(take).collect()
}
