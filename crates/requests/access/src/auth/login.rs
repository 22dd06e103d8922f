//! Credentials that a person types into the console. They are checked against the same keys and sessions as signatures are.

use std::sync::Arc;

use aws_lc_rs::digest;
use node::Node;
use percent_encoding::utf8_percent_encode;
use s3s::auth::Credentials;
use s3s::{S3Result, s3_error};
use s3wire::request::{QUERY_ESCAPES, dates};
use serde::Deserialize;
use zeroize::ZeroizeOnDrop;

use super::{Authenticator, Caller, Location, Session, Signer, Version, signatures_match, v4};

/// An access key with its secret, or temporary credentials.
#[derive(Clone, Deserialize, ZeroizeOnDrop)]
#[serde(deny_unknown_fields)]
pub struct Login {
    access_key: String,
    secret_key: String,
    session_token: Option<String>,
}

impl Login {
    /// Issues the credentials of a session.
    pub(crate) fn of_session(session: &Session, node: &Node) -> Self {
        let (token, secret) = session.issue(node);
        let (access_key, secret_key) = (session.access_key.clone(), secret.expose().to_owned());
        Self { access_key, secret_key, session_token: Some(token) }
    }
}

/// A verified [`Login`]. Among the extensions of a request, it takes the place of a signature.
#[derive(Clone)]
pub struct SignedIn {
    /// The credentials, as if they had signed the request.
    pub signer: Signer,
    /// The caller that they identify.
    pub caller: Caller,
}

impl Authenticator {
    /// Checks a secret that was typed in against the access key or the session.
    pub async fn verify_login(&self, login: &Login) -> S3Result<SignedIn> {
        let verify = |credentials: Arc<Credentials>| {
            // Hashes have one length, so the comparison does not reveal that of the secret.
            if !signatures_match(&sha256(credentials.secret_key.expose()), &sha256(&login.secret_key)) {
                return Err(s3_error!(SignatureDoesNotMatch));
            }
            Ok(Signer {
                credentials,
                version: Version::V4,
                location: Location::Header,
                scope: None,
                plus_is_space: false,
            })
        };
        let (signer, caller) =
            self.identities.authenticate(&login.access_key, login.session_token.as_deref(), verify).await?;
        Ok(SignedIn { signer, caller })
    }
}

/// The query of a presigned GET. `path` is already percent-encoded.
pub fn presign_get(
    login: &Login,
    region: &str,
    (host, path): (&str, &str),
    version_id: Option<&str>,
    expires_s: u64,
) -> String {
    let date = dates::format_basic(dates::now_secs());
    let scope = format!("{}/{region}/s3/aws4_request", date.get(..8).unwrap_or_default());
    let (credential, expires) = (format!("{}/{scope}", login.access_key), expires_s.to_string());
    // In byte order, as the canonical request needs them.
    let parameters = [
        ("X-Amz-Algorithm", Some(v4::ALGORITHM)),
        ("X-Amz-Credential", Some(credential.as_str())),
        ("X-Amz-Date", Some(date.as_str())),
        ("X-Amz-Expires", Some(expires.as_str())),
        ("X-Amz-Security-Token", login.session_token.as_deref()),
        ("X-Amz-SignedHeaders", Some("host")),
        ("versionId", version_id),
    ];
    let pairs = parameters
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", utf8_percent_encode(value?, QUERY_ESCAPES))));
    let query = pairs.collect::<Vec<_>>().join("&");
    let request = sha256(&format!("GET\n{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD"));
    let signature = v4::sign(&login.secret_key, &scope, &format!("{}\n{date}\n{scope}\n{request}", v4::ALGORITHM));
    format!("{query}&X-Amz-Signature={signature}")
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}
