//! What a website configuration means: which object a path names, and which requests are redirected.

use std::sync::Arc;

use http::StatusCode;
use http::uri::Authority;
use node::Kept;
use percent_encoding::{AsciiSet, utf8_percent_encode};
use s3s::dto::{Protocol, RoutingRule, WebsiteConfiguration};
use s3wire::request::PATH_ESCAPES;
use types::limits::KEY_LEN_MAX;

use crate::limits::ROUTING_RULES_MAX;

/// What is escaped in the replacement of a rule. Single-page applications put a fragment or a query there, such as `#!/`.
const REPLACEMENT_ESCAPES: &AsciiSet =
    &PATH_ESCAPES.remove(b'#').remove(b'!').remove(b'?').remove(b'=').remove(b'&').remove(b'%');

/// The website configuration of a bucket.
#[derive(Debug, PartialEq)]
pub struct Site(pub(crate) WebsiteConfiguration);

/// The cached website of a bucket, and the length of its document; `None` if it has none.
pub(crate) struct CachedSite(pub(crate) Option<(Arc<Site>, usize)>);

impl Kept for CachedSite {
    fn held_len(&self) -> usize {
        size_of::<Self>() + self.0.as_ref().map_or(0, |(_, len)| size_of::<Site>() + 3 * len)
    }
}

/// The scheme and the host that a request came to.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// `http` or `https`.
    pub scheme: &'a str,
    /// The host, with its port.
    pub host: &'a str,
}

/// A response that sends the client elsewhere.
#[derive(Debug, PartialEq, Eq)]
pub struct Redirect {
    /// A status of the class 3xx.
    pub status: StatusCode,
    /// The value of `Location`.
    pub location: String,
}

impl Site {
    /// The object that a request for `key` reads: the index document if the key names a directory.
    #[must_use]
    pub fn object(&self, key: &str) -> String {
        match &self.0.index_document {
            Some(index) if key.is_empty() || key.ends_with('/') => format!("{key}{}", index.suffix),
            _ => key.to_owned(),
        }
    }

    /// The key of the page for errors of the class 4xx.
    #[must_use]
    pub fn error_document(&self) -> Option<&str> {
        self.0.error_document.as_ref().map(|document| document.key.as_str())
    }

    /// The redirect for a request: before the object is read, or after the read has failed with `error`.
    #[must_use]
    pub fn redirect(&self, origin: Origin<'_>, key: &str, error: Option<StatusCode>) -> Option<Redirect> {
        if let Some(all) = &self.0.redirect_all_requests_to {
            let location = location(origin, all.protocol.as_ref(), Some(&all.host_name), &escape(key));
            return Some(Redirect { status: StatusCode::MOVED_PERMANENTLY, location });
        }
        self.0.routing_rules.iter().flatten().find_map(|RoutingRule { condition, redirect }| {
            let condition = condition.as_ref();
            let code = condition.and_then(|condition| condition.http_error_code_returned_equals.as_deref());
            let prefix = condition.and_then(|condition| condition.key_prefix_equals.as_deref()).unwrap_or_default();
            let rest = key.strip_prefix(prefix).filter(|_| code == error.as_ref().map(StatusCode::as_str))?;
            let replacement =
                |text: &str| utf8_percent_encode(text.trim_start_matches('/'), REPLACEMENT_ESCAPES).to_string();
            let path = match (&redirect.replace_key_with, &redirect.replace_key_prefix_with) {
                (Some(whole), _) => replacement(whole),
                (None, Some(start)) => replacement(start) + &escape(rest),
                (None, None) => escape(key),
            };
            let status = redirect.http_redirect_code.as_ref().and_then(|code| code.parse().ok());
            Some(Redirect {
                status: status.unwrap_or(StatusCode::MOVED_PERMANENTLY),
                location: location(origin, redirect.protocol.as_ref(), redirect.host_name.as_deref(), &path),
            })
        })
    }
}

impl Redirect {
    /// The redirect from the name of a directory to the same with a slash, so that relative links in its index document work.
    #[must_use]
    pub fn to_directory(key: &str) -> Self {
        Self { status: StatusCode::FOUND, location: format!("{}/", local(&escape(key))) }
    }
}

/// Refuses a configuration that S3 refuses, with the reason.
pub(crate) fn check(configuration: &WebsiteConfiguration) -> Result<(), &'static str> {
    let WebsiteConfiguration { error_document, index_document, redirect_all_requests_to, routing_rules } =
        configuration;
    if let Some(all) = redirect_all_requests_to {
        let is_alone = error_document.is_none() && index_document.is_none() && routing_rules.is_none();
        ensure(is_alone, "RedirectAllRequestsTo cannot be combined with other elements.")?;
        return check_destination(all.protocol.as_ref(), Some(&all.host_name));
    }
    let is_key = |key: &str| (1..=KEY_LEN_MAX).contains(&key.len());
    let index = index_document.as_ref().ok_or("A website needs an IndexDocument or RedirectAllRequestsTo.")?;
    ensure(is_key(&index.suffix) && !index.suffix.contains('/'), "The index suffix must be a name without a slash.")?;
    ensure(error_document.as_ref().is_none_or(|document| is_key(&document.key)), "The error document needs a key.")?;
    let rules = routing_rules.as_deref().unwrap_or_default();
    ensure(rules.len() <= ROUTING_RULES_MAX, "A website has at most 50 routing rules.")?;
    for RoutingRule { condition, redirect } in rules {
        let status = |code: &String| code.parse::<StatusCode>().ok();
        let error = condition.as_ref().and_then(|condition| condition.http_error_code_returned_equals.as_ref());
        let is_error = |code| status(code).is_some_and(|code| code.is_client_error() || code.is_server_error());
        ensure(error.is_none_or(is_error), "HttpErrorCodeReturnedEquals must be a status from 400 to 599.")?;
        let is_redirect = |code| status(code).is_some_and(|code| matches!(code.as_u16(), 301..=303 | 307 | 308));
        let code = redirect.http_redirect_code.as_ref();
        ensure(code.is_none_or(is_redirect), "HttpRedirectCode must be 301, 302, 303, 307 or 308.")?;
        let replacements =
            [&redirect.replace_key_with, &redirect.replace_key_prefix_with].into_iter().flatten().count();
        ensure(replacements < 2, "A redirect cannot have both ReplaceKeyWith and ReplaceKeyPrefixWith.")?;
        let leads_elsewhere = replacements > 0 || redirect.host_name.is_some() || redirect.protocol.is_some();
        ensure(leads_elsewhere, "A redirect must change the protocol, the host or the key.")?;
        check_destination(redirect.protocol.as_ref(), redirect.host_name.as_deref())?;
    }
    Ok(())
}

/// As in S3, a host name may be followed by a path.
fn check_destination(protocol: Option<&Protocol>, host: Option<&str>) -> Result<(), &'static str> {
    let is_known = |protocol: &Protocol| matches!(protocol.as_str(), "http" | "https");
    ensure(protocol.is_none_or(is_known), "The protocol must be http or https.")?;
    let is_host = |host: &str| {
        let authority = host.split('/').next().unwrap_or_default();
        host.bytes().all(|byte| byte.is_ascii_graphic())
            && !host.contains("://")
            && authority.parse::<Authority>().is_ok()
    };
    ensure(host.is_none_or(is_host), "HostName must be a host name, without a protocol.")
}

fn ensure(holds: bool, reason: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(reason) }
}

/// A redirect within the site is relative, so that it also works behind a proxy that ends TLS.
fn location(origin: Origin<'_>, protocol: Option<&Protocol>, host: Option<&str>, path: &str) -> String {
    if protocol.is_none() && host.is_none() {
        return local(path);
    }
    format!("{}://{}/{path}", protocol.map_or(origin.scheme, Protocol::as_str), host.unwrap_or(origin.host))
}

/// Browsers would read a location that begins with two slashes as another host.
fn local(path: &str) -> String {
    path.strip_prefix('/').map_or_else(|| format!("/{path}"), |rest| format!("/%2F{rest}"))
}

fn escape(key: &str) -> String {
    utf8_percent_encode(key, PATH_ESCAPES).to_string()
}
