//! `entangle ca`

use client::{Endpoint, Error, Options, Request};
use frontend::{CA_PATH, Fingerprint, NEWEST_CA_PATH};
use http::Method;
use serde_json::json;

use crate::cli::RemoteArgs;
use crate::cli::ca::CaArgs;
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::remote::{Connection, Remote, trust};
use crate::settings::Environment;

/// A CA's certificate has under 1 KiB.
const RESPONSE_LEN_MAX: usize = 16 * 1024;

pub(super) async fn run(args: &CaArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let flags = RemoteArgs {
        endpoint: args.endpoint.clone(),
        keys: args.keys.clone(),
        ca: args.ca.clone(),
        ..RemoteArgs::default()
    };
    let connection = Connection::without_key(&flags, environment)?;
    let endpoint = connection.options.endpoint.clone();
    if !endpoint.is_https() && (args.fingerprint.is_some() || !endpoint.is_loopback()) {
        return Err(Failure::usage(format!(
            "a CA that comes from {endpoint} cannot be verified; give a URL that begins with https:// in --endpoint"
        ))
        .into());
    }
    let pinned = Box::pin(trust::pin(&connection, args.fingerprint, &flags, console, environment)).await?;
    let remote = Remote::of(match &pinned {
        Some(pinned) => {
            Connection::given(Options { ca: Some(pinned.path().to_owned()), ..Options::new(endpoint.clone()) }, None)
        }
        None => connection,
    })?;
    let (certificate, fingerprint) =
        Box::pin(fetch(&remote, if args.newest { NEWEST_CA_PATH } else { CA_PATH })).await?;
    console.remark(&format!("the CA of {endpoint} has the fingerprint {fingerprint}"));
    let (endpoint, fingerprint) = (endpoint.to_string(), fingerprint.to_string());
    let document = json!({ "endpoint": endpoint, "fingerprint": fingerprint, "certificate": certificate });
    Ok(Report::done(document, certificate))
}

/// Whether the node is known to use the private CA.
pub(super) async fn is_in_use(remote: &Remote) -> bool {
    fetch(remote, CA_PATH).await.is_ok()
}

/// The certificate in PEM, and its fingerprint.
async fn fetch(remote: &Remote, path: &str) -> Result<(String, Fingerprint), Failure> {
    let endpoint = remote.client.endpoint();
    let response = match remote.client.send_ok(Request::new(Method::GET, path)).await {
        Ok(response) => response,
        // An older release asks for an access key before it looks for the route.
        Err(Error::Refused(refused)) if matches!(refused.status, 403 | 404) => return Err(no_private_ca(endpoint)),
        Err(error) => return Err(remote.failure(&error)),
    };
    let body = response.bytes(RESPONSE_LEN_MAX).await.map_err(|error| remote.failure(&error))?;
    let certificates = files::pem::certificates(&String::from_utf8_lossy(&body)).unwrap_or_default();
    let fingerprint = match certificates.as_slice() {
        [certificate] => Fingerprint::of(certificate),
        _ => None,
    };
    let unexpected = || Failure::failed(format!("{endpoint} returned no certificate; check that it is an S3 port"));
    Ok((files::pem::to_text(&certificates), fingerprint.ok_or_else(unexpected)?))
}

fn no_private_ca(endpoint: &Endpoint) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!(
            "the node at {endpoint} does not use the private CA; turn it on with tls = \"private-ca\" in the cluster \
             file, or with `entangle serve --private-ca`"
        ),
    )
}
