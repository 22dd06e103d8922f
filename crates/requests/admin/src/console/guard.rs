//! Keeps other origins and stored objects out of the console: the origin check, the cookie, the CSRF token and response headers.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use s3s::S3Result;
use s3wire::error;
use s3wire::request::host;

use super::ROOT;

const TOKEN_HEADER: &str = "x-csrf-token";

/// Shows that a request comes from a page that knows the session's CSRF token.
#[derive(Clone, Copy)]
pub(super) enum Proof<'a> {
    Token(&'a str),
    /// The HMAC-SHA256 of a target under the token, in hex, and that target. It stays in the browser's download history, so it is good
    /// for nothing but this download.
    Ticket(&'a str, &'a str),
}

impl<'a> Proof<'a> {
    pub(super) fn of(head: &'a Parts) -> Self {
        Self::Token(text(head, TOKEN_HEADER).unwrap_or_default())
    }

    pub(super) fn confirms(self, token: &str) -> bool {
        match self {
            Self::Token(given) => verify_slices_are_equal(given.as_bytes(), token.as_bytes()).is_ok(),
            Self::Ticket(ticket, target) => {
                let key = hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes());
                hex::decode(ticket).is_ok_and(|tag| hmac::verify(&key, target.as_bytes(), &tag).is_ok())
            }
        }
    }
}

/// Refuses requests from other origins. Browsers omit `Origin` on reads of their own origin, and send it with every change.
pub(super) fn check_origin(head: &Parts, has_tls: bool) -> S3Result<()> {
    let is_own = match text(head, "origin") {
        None => head.method.is_safe(),
        Some(origin) => match origin.split_once("://").filter(|(_, authority)| Some(*authority) == host(head)) {
            // Without TLS here, a proxy on this machine has terminated it.
            Some(("https", _)) => true,
            // Any other name could have been rebound to the loopback address by a hostile site.
            Some(("http", authority)) => !has_tls && is_loopback_name(authority),
            _ => false,
        },
    };
    if is_own && text(head, "sec-fetch-site").is_none_or(|site| matches!(site, "same-origin" | "none")) {
        return Ok(());
    }
    let message = "The console accepts requests only from its own pages, over HTTPS or at localhost. A proxy must pass on the Host header.";
    Err(error::custom("WrongOrigin", StatusCode::FORBIDDEN, message))
}

/// The console's URL as the browser knows it, for a request that changes something and has passed [`check_origin`].
pub(super) fn console_url(head: &Parts) -> String {
    format!("{}{ROOT}", text(head, "origin").unwrap_or_default())
}

/// The values of all session cookies.
pub(super) fn cookies(head: &Parts) -> impl Iterator<Item = &str> {
    let name = cookie_name(head);
    // Cookies of other programs on this host need not be text.
    let pairs =
        head.headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| str::from_utf8(pair).ok()?.trim().strip_prefix(name.as_str())?.strip_prefix('='))
}

/// The `Set-Cookie` value that stores a session ID, or removes it.
pub(super) fn cookie(head: &Parts, id: Option<&str>) -> String {
    let secure = if is_https(head) { "; Secure" } else { "" };
    let expiry = if id.is_none() { "; Max-Age=0" } else { "" };
    format!("{}={}; Path={ROOT}; HttpOnly; SameSite=Strict{secure}{expiry}", cookie_name(head), id.unwrap_or_default())
}

/// Headers for everything but the console's own pages. A browser neither renders nor runs nor caches such a response.
pub(super) fn make_inert(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
}

fn is_https(head: &Parts) -> bool {
    text(head, "origin").is_some_and(|origin| origin.starts_with("https://"))
}

/// The name includes the port, so that the consoles of several nodes on one host keep their own sessions.
fn cookie_name(head: &Parts) -> String {
    let port = host(head).and_then(|host| host.rsplit_once(':')?.1.parse::<u16>().ok());
    format!("entangle_console_{}", port.unwrap_or_default())
}

fn is_loopback_name(authority: &str) -> bool {
    authority.parse::<http::uri::Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name == "localhost" || name.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
    })
}

fn text<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap_or_default())
}
