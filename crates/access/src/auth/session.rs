//! Session tokens (`docs/formats/identities.md`). A token describes its session and is authenticated under the cluster key, so every
//! node accepts it and none has to store it.

use std::fmt;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use minicbor::{Decode, Encode};
use node::{Node, Secret};
use s3s::auth::Credentials;
use types::OrderKey;

use crate::limits::SESSION_TOKEN_LEN_MAX;

const VERSION: u8 = 1;

/// An assumed role.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Session {
    /// The temporary access key ID.
    #[n(0)]
    pub(crate) access_key: String,
    #[n(1)]
    pub(crate) role: String,
    /// The command that added the role.
    #[n(2)]
    pub(crate) role_created: OrderKey,
    /// The `RoleSessionName`, which the client chose.
    #[n(3)]
    pub(crate) name: String,
    /// Who assumed the role: the subject of the OIDC token, or `KEY/SESSION`.
    #[n(4)]
    pub(crate) subject: String,
    #[n(5)]
    pub(crate) expires_ms: u64,
    #[n(6)]
    pub(crate) policy: Option<String>,
    #[n(7)]
    pub(crate) source: Option<SourceKey>,
}

/// The access key that assumed a role. The session ends with the secret that was used, or a leaked key would outlive its revocation.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SourceKey {
    #[n(0)]
    pub(crate) access_key: String,
    #[cbor(n(1), with = "minicbor::bytes")]
    fingerprint: Vec<u8>,
}

impl SourceKey {
    pub(crate) fn new(session_key: &str, source: &Credentials) -> Self {
        Self { access_key: source.access_key.clone(), fingerprint: fingerprint(session_key, source) }
    }

    pub(super) fn is_of(&self, session_key: &str, source: &Credentials) -> bool {
        self.fingerprint == fingerprint(session_key, source)
    }
}

fn fingerprint(session_key: &str, source: &Credentials) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, source.secret_key.expose().as_bytes());
    hmac::sign(&key, format!("entangle/session-source/v1\n{session_key}").as_bytes()).as_ref()[..16].to_vec()
}

impl Session {
    /// The token and the secret key of the session.
    pub(crate) fn issue(&self, node: &Node) -> (String, Secret) {
        let mut bytes = vec![VERSION];
        minicbor::encode(self, &mut bytes).expect("encoding into a vector cannot fail");
        let (tag, secret) = node.sign_session(&bytes);
        bytes.extend(tag);
        (BASE64.encode(bytes), secret)
    }
}

/// A well-formed token, which is genuine if [`Token::secret`] returns a secret.
pub(super) struct Token {
    pub(super) session: Session,
    signed: Vec<u8>,
    tag: [u8; 32],
}

impl Token {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64.decode(Some(text).filter(|text| text.len() <= SESSION_TOKEN_LEN_MAX)?).ok()?;
        let (signed, tag) = bytes.split_last_chunk()?;
        let session = minicbor::decode(signed.strip_prefix(&[VERSION])?).ok()?;
        Some(Self { session, signed: signed.to_vec(), tag: *tag })
    }

    pub(super) fn secret(&self, node: &Node) -> Option<Secret> {
        node.verify_session(&self.signed, &self.tag)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.session.access_key)
    }
}
