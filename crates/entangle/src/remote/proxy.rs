//! Explains the errors that come from a proxy or another service, and not from a node.

use client::{Endpoint, Refused};

use crate::exit::{Exit, Failure};

/// `None` for the error of a node or a gateway, which give every response a request ID.
pub(super) fn failure(refused: &Refused, endpoint: &Endpoint) -> Option<Failure> {
    if !refused.request_id.is_empty() {
        return None;
    }
    let message = crate::console::escaped(refused.message.trim_end_matches('.'));
    let (exit, advice) = match (refused.status, refused.code.as_str()) {
        (404, "NotFound") | (405, "MethodNotAllowed") => {
            return Some(Failure::new(
                if refused.status == 404 { Exit::NotFound } else { Exit::Failed },
                format!(
                    "{endpoint} is not the S3 port of an Entangle node ({message}); name the S3 port (9000 by default) \
                     with --endpoint, not the console's (9600), and let a proxy pass on every path"
                ),
            ));
        }
        (408 | 429, _) => (Exit::Unavailable, "try again in a moment"),
        (500 | 502.., _) => (
            Exit::Unavailable,
            "check the nodes behind it and its timeouts; a change may still take effect, so look before you try again",
        ),
        (300..=399, _) => (Exit::Failed, "signed requests cannot follow a redirect, so give its target in --endpoint"),
        (413, _) => (Exit::Failed, "raise its limit on request bodies"),
        (401 | 407, _) | (403, "Forbidden") => (Exit::Failed, "check its access rules"),
        _ => return None,
    };
    Some(Failure::new(exit, format!("a proxy at {endpoint} responded in place of a node ({message}); {advice}")))
}
