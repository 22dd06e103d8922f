//! `x-amz-grant-*` headers that amount to a canned ACL.

use http::{HeaderMap, HeaderValue};

/// The group of everyone, with or without an access key.
pub const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

const PREFIX: &str = "x-amz-grant-";

/// Replaces the grant headers with the `x-amz-acl` that says the same. Other grants stay, and the operation refuses them.
pub(super) fn to_canned(headers: &mut HeaderMap, owner: &str) {
    let names: Vec<_> = headers.keys().filter(|name| name.as_str().starts_with(PREFIX)).cloned().collect();
    if names.is_empty() || headers.contains_key("x-amz-acl") {
        return;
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
                _ => return,
            }
        }
    }
    let acl = match (read, write) {
        (false, false) => "private",
        (true, false) => "public-read",
        (true, true) => "public-read-write",
        (false, true) => return,
    };
    for name in names {
        headers.remove(name);
    }
    headers.insert("x-amz-acl", HeaderValue::from_static(acl));
}
