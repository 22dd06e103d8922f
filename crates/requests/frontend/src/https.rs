//! Where a node's ports get their certificates, and the route from which clients fetch the private CA.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use node::Node;
use s3s::{Body, S3Result, s3_error};
use s3wire::request::Address;
use serving::{BindError, CA_FILE, PrivateCa, Tls, TlsConfig};

use crate::config::PortsConfig;

/// The path on the S3 port of the certificate of the CA in use.
pub const CA_PATH: &str = "/_entangle/ca.pem";
/// The path of the certificate of the CA that the newest cluster key gives.
pub const NEWEST_CA_PATH: &str = "/_entangle/ca-newest.pem";
const FINGERPRINT_HEADER: &str = "x-entangle-ca-fingerprint";

/// The private CA of a node, if it uses one, and the names for its certificates.
pub(crate) struct Https {
    pub(crate) ca: Option<Arc<PrivateCa>>,
    names: Vec<String>,
}

impl Https {
    /// Derives the CA, and stores its certificate for the commands on this host.
    pub(crate) fn open(config: &PortsConfig, node: &Node) -> Result<Self, BindError> {
        let mut ca = None;
        if let Some(settings) = &config.private_ca {
            let secrets = node.https_ca_secrets();
            let selected = PrivateCa::select(secrets.iter().map(|secret| &**secret), settings.fingerprint)?;
            tracing::info!(fingerprint = %selected.fingerprint(), "using the private CA");
            ca = Some(selected);
        }
        let path = node.config().keys.join(CA_FILE);
        match ca.as_mut().filter(|_| config.tls.is_none()) {
            Some(ca) => ca.store(&path)?,
            // Commands would otherwise go on expecting this CA at the S3 port.
            None if path.exists() => {
                if let Err(error) = std::fs::remove_file(&path) {
                    tracing::warn!(path = %path.display(), %error, "the S3 port no longer uses this CA; delete the file");
                }
            }
            None => {}
        }
        Ok(Self { ca: ca.map(Arc::new), names: names(config) })
    }

    /// For a node that waits for its key service. A liveness probe needs the port to speak HTTPS, but verifies nothing.
    pub(crate) fn without_keys(config: &PortsConfig) -> Result<Self, BindError> {
        let ca = config.private_ca.as_ref().map(|_| PrivateCa::throwaway()).transpose()?;
        Ok(Self { ca: ca.map(Arc::new), names: names(config) })
    }

    /// The certificate of a port: that of its files, or else one from the private CA.
    pub(crate) fn tls(&self, files: Option<&TlsConfig>) -> Result<Option<Tls>, BindError> {
        match (files, &self.ca) {
            (Some(files), _) => Tls::load(files).map(Some),
            (None, Some(ca)) => Tls::issue(Arc::clone(ca), self.names.clone()).map(Some),
            (None, None) => Ok(None),
        }
    }
}

/// Whether a request is for a CA's certificate, which anybody may have.
pub(crate) fn asks_for_ca(head: &Parts, address: &Address) -> bool {
    matches!(head.uri.path(), CA_PATH | NEWEST_CA_PATH)
        && matches!(head.method, Method::GET | Method::HEAD)
        && address.host_bucket.is_none()
}

/// The response to a request that [`asks_for_ca`].
pub(crate) fn respond_with_ca(in_use: Option<&PrivateCa>, node: &Node, head: &Parts) -> S3Result<Response<Body>> {
    let in_use = in_use.ok_or_else(|| s3_error!(NoSuchKey, "This node does not use the private CA."))?;
    let newest = (head.uri.path() == NEWEST_CA_PATH).then(|| node.https_ca_secrets().pop()).flatten();
    let newest = newest.map(|secret| PrivateCa::derive(&secret)).transpose();
    let newest = newest.map_err(|_| s3_error!(InternalError, "The newest CA cannot be derived."))?;
    let ca = newest.as_ref().filter(|newest| newest.fingerprint() != in_use.fingerprint()).unwrap_or(in_use);
    let mut response = Response::new(Body::from(ca.pem()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-pem-file"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(fingerprint) = HeaderValue::try_from(ca.fingerprint().to_string()) {
        headers.insert(FINGERPRINT_HEADER, fingerprint);
    }
    Ok(response)
}

fn names(config: &PortsConfig) -> Vec<String> {
    let listening = [Some(config.s3), config.admin].into_iter().flatten().map(|address| address.ip());
    let addresses = listening.chain([IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)]);
    let mut names: Vec<_> = addresses.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()).collect();
    names.push("localhost".to_owned());
    names.extend(config.private_ca.iter().flat_map(|settings| settings.names.iter().cloned()));
    for domain in &config.domains {
        names.push(domain.clone());
        // Verifiers refuse a wildcard before a single label.
        if domain.contains('.') && domain.parse::<IpAddr>().is_err() {
            names.push(format!("*.{domain}"));
        }
    }
    names.sort_unstable();
    names.dedup();
    names
}
