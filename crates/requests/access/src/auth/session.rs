//! Session tokens (`docs/internals/formats/identities.md`). A token describes its session and is authenticated under the cluster key, so every
//! node accepts it and none has to store it.

use std::fmt;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use catalog::rows::AccessKeyRow;
use minicbor::{Decode, Encode};
use node::{Node, Secret};
use s3s::auth::Credentials;
use s3wire::request::dates;
use types::OrderKey;
use types::identity::{ROLE_PREFIX, WebIdentity};

use crate::limits::SESSION_TOKEN_LEN_MAX;

const VERSION: u8 = 1;
/// How the access key ID of a scheduled backup begins. STS chooses the IDs of all other sessions, and begins them with `ASIA`.
const BACKUP_KEY_PREFIX: &str = "BACKUP";
/// As long as the longest interval of a schedule. A verification does not resume, so one that outlasts its credentials never ends.
const BACKUP_SESSION_MS: u64 = types::backups::INTERVAL_S_MAX * 1000;

/// The access key ID, the secret key and the session token of one scheduled backup. They depend on no access key or role, and
/// give no right except to the native routes that a backup reads.
#[must_use]
pub fn backup_credentials(node: &Node) -> (String, Secret, String) {
    let session = Session {
        access_key: format!("{BACKUP_KEY_PREFIX}{}", hex::encode_upper(node::keys::random::<7>())),
        role: String::new(),
        role_created: OrderKey::default(),
        name: String::new(),
        subject: String::new(),
        expires_ms: dates::now_ms() + BACKUP_SESSION_MS,
        policy: None,
        source: None,
        provider: None,
        claims: None,
    };
    let (token, secret) = session.issue(node);
    (session.access_key, secret, token)
}

/// An assumed role, or a session with the rights of its access key.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Session {
    /// The temporary access key ID.
    #[n(0)]
    pub(crate) access_key: String,
    /// Empty for a session without a role. Older builds find no such role, and refuse the token.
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
    /// The [`provider_fingerprint`] of an OIDC session. Tokens of release 0.2 lack it.
    #[cbor(n(8), with = "minicbor::bytes")]
    pub(crate) provider: Option<Vec<u8>>,
    /// For each claim that the role required, its name and the value that was accepted.
    #[n(9)]
    pub(crate) claims: Option<Vec<(String, String)>>,
}

/// Identifies the issuer and the audience that a role trusts. The CA is left out, so that renewing it ends no session.
pub(super) fn provider_fingerprint(trust: &WebIdentity) -> Vec<u8> {
    let text = format!("entangle/session-provider/v1\n{}\n{}{}", trust.issuer.len(), trust.issuer, trust.audience);
    digest::digest(&digest::SHA256, text.as_bytes()).as_ref()[..16].to_vec()
}

/// The access key that asked for a session. The session ends with the secret that was used, or a leaked key would outlive its revocation.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SourceKey {
    #[n(0)]
    pub(crate) access_key: String,
    #[cbor(n(1), with = "minicbor::bytes")]
    fingerprint: Vec<u8>,
    /// The key's [`Lifetime::start`]. Tokens of release 0.2 lack it.
    #[n(2)]
    since: Option<OrderKey>,
}

/// Tells apart the periods in which a key of one name and secret was usable. A session belongs to one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lifetime {
    pub(crate) created: OrderKey,
    last_disabled: Option<OrderKey>,
}

impl Lifetime {
    pub(crate) fn of(row: &AccessKeyRow) -> Self {
        Self { created: row.created(), last_disabled: row.last_disabled }
    }

    fn start(self) -> OrderKey {
        self.last_disabled.unwrap_or(self.created)
    }
}

impl SourceKey {
    pub(crate) fn new(session_key: &str, source: &Credentials, lifetime: Lifetime) -> Self {
        let fingerprint = fingerprint(session_key, source);
        Self { access_key: source.access_key.clone(), fingerprint, since: Some(lifetime.start()) }
    }

    pub(super) fn is_of(&self, session_key: &str, source: &Credentials, lifetime: Lifetime) -> bool {
        let is_same_period = self.since.map_or(lifetime.last_disabled.is_none(), |since| since == lifetime.start());
        is_same_period && self.fingerprint == fingerprint(session_key, source)
    }
}

fn fingerprint(session_key: &str, source: &Credentials) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, source.secret_key.expose().as_bytes());
    hmac::sign(&key, format!("entangle/session-source/v1\n{session_key}").as_bytes()).as_ref()[..16].to_vec()
}

impl Session {
    /// The role, unless the session has the rights of its key.
    pub(crate) fn role(&self) -> Option<&str> {
        Some(self.role.as_str()).filter(|role| !role.is_empty())
    }

    /// Whether it comes from [`backup_credentials`].
    pub(super) fn is_of_backup(&self) -> bool {
        self.role.is_empty() && self.source.is_none() && self.access_key.starts_with(BACKUP_KEY_PREFIX)
    }

    /// What the ledger and the access log call it. No role name contains a colon, so the sessions of a key named `role` cannot pass
    /// for those of a role.
    pub(super) fn principal_name(&self) -> String {
        match (self.role(), &self.source) {
            _ if self.is_of_backup() => types::backups::PRINCIPAL.to_owned(),
            (None, Some(source)) => format!("{}/session:{}", source.access_key, self.name),
            _ => format!("{ROLE_PREFIX}{}/{}", self.role, self.subject),
        }
    }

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

    /// The inverse of [`Token::parse`].
    pub(super) fn to_text(&self) -> String {
        BASE64.encode([&self.signed[..], &self.tag].concat())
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Timestamp;

    use super::*;

    fn order(number: u64) -> OrderKey {
        OrderKey { timestamp: Timestamp(number), ..OrderKey::default() }
    }

    #[test]
    fn a_source_key_of_release_0_2_is_valid_until_the_key_is_first_disabled() {
        let credentials = Credentials { access_key: "app".to_owned(), secret_key: "the-secret".into() };
        let old = ("app", minicbor::bytes::ByteVec::from(fingerprint("ASIA1", &credentials)));
        let old: SourceKey = minicbor::decode(&minicbor::to_vec(old).unwrap()).unwrap();
        let fresh = Lifetime { created: order(1), last_disabled: None };
        assert!(old.is_of("ASIA1", &credentials, fresh));
        assert!(!old.is_of("ASIA1", &credentials, Lifetime { last_disabled: Some(order(2)), ..fresh }));
    }

    #[test]
    fn a_session_of_release_0_2_is_read() {
        let absent = None::<u8>;
        let old = minicbor::to_vec(("ASIA1", "reader", order(1), "job", "alice", 5_u64, absent, absent)).unwrap();
        let session: Session = minicbor::decode(&old).unwrap();
        assert_eq!((session.principal_name().as_str(), session.provider), ("role/reader/alice", None));
    }
}
