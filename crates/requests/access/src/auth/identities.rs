//! Looks up access keys and roles, and tells whether the credentials of a request are still valid.
//!
//! The caches are dropped whenever a command changes what keys share, so a change takes effect at this node as soon as it is executed.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::query;
use catalog::rows::RoleRow;
use node::{BucketCache, Kept, LastUse, Node};
use parking_lot::RwLock;
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use s3wire::error;
use s3wire::request::dates;
use types::OrderKey;
use types::command::AccessVersion;
use types::identity::{ROLE_PREFIX, Rights};
use types::state::StateRead;

use super::session::{Lifetime, Session, SourceKey, Token};
use super::trust::Trust;
use crate::limits::{IDENTITY_CACHE_LEN_MAX, SESSION_POLICY_CACHE_MAX};
use crate::policy::Policy;
use crate::principal::{Identity, Principal, SessionFacts};

/// What commands and the ledger call a client without credentials. No access key ID contains a space.
const ANONYMOUS: &str = "anonymous client";

/// Who signed a request; the default is an anonymous client. Rights can change during a request, so they are not part of it: see
/// [`Identities::principal`].
#[derive(Clone, Debug, Default)]
pub struct Caller(Option<Arc<Credential>>);

#[derive(Debug)]
struct Credential {
    name: String,
    credentials: Arc<Credentials>,
    session: Option<(Token, Arc<SessionFacts>)>,
}

impl Caller {
    /// The access key ID, `role/NAME/SUBJECT`, or `KEY/session:NAME`.
    pub fn name(&self) -> &str {
        self.0.as_ref().map_or(ANONYMOUS, |credential| &credential.name)
    }

    /// Whether the request carried no credentials.
    pub fn is_anonymous(&self) -> bool {
        self.0.is_none()
    }

    /// Whether a member has signed the request for a scheduled backup. Its [`Principal`] is that of an anonymous client.
    pub fn is_scheduled_backup(&self) -> bool {
        self.session().is_some_and(Session::is_of_backup)
    }

    /// The credentials that signed the request.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.0.as_ref().map(|credential| &*credential.credentials)
    }

    pub(super) fn session_token(&self) -> Option<String> {
        self.0.as_ref()?.session.as_ref().map(|(token, _)| token.to_text())
    }

    /// The session, if the credentials are temporary.
    pub(crate) fn session(&self) -> Option<&Session> {
        self.0.as_ref()?.session.as_ref().map(|(token, _)| &token.session)
    }
}

struct Key {
    order: OrderKey,
    lifetime: Lifetime,
    last_use: LastUse,
    identity: Arc<Identity>,
    /// The current secret and the one before a rotation, each with the end of its validity in Unix milliseconds. A disabled key has
    /// none.
    secrets: Vec<(Arc<Credential>, Option<u64>)>,
    len: usize,
}

struct Role {
    /// Without the rights and the web identity, which the other fields hold in parsed form.
    row: RoleRow,
    identity: Arc<Identity>,
    web_identity: Option<Trust>,
    len: usize,
}

impl Kept for Key {
    fn held_len(&self) -> usize {
        self.len
    }
}

impl Kept for Role {
    fn held_len(&self) -> usize {
        self.len
    }
}

/// An estimate of the memory of a cached key or role.
fn held_len(rights: &Rights) -> usize {
    let grants: usize = rights.grants.iter().map(|grant| 128 + grant.prefix.len()).sum();
    768 + grants + 2 * rights.policy.as_ref().map_or(0, String::len)
}

impl Key {
    fn valid(&self) -> impl Iterator<Item = &Arc<Credential>> {
        let valid = self.secrets.iter().filter(|(_, until_ms)| until_ms.is_none_or(|until| dates::now_ms() < until));
        valid.map(|(credential, _)| credential)
    }

    fn record_use(&self) {
        self.last_use.record(dates::now_ms() / 1000);
    }

    /// The error for a secret that is not [`Key::valid`]. AWS uses this code for inactive keys too.
    fn refusal(&self) -> S3Error {
        if self.secrets.is_empty() {
            s3_error!(InvalidAccessKeyId, "The access key is disabled.")
        } else {
            s3_error!(InvalidAccessKeyId, "The access key has expired, or its secret was replaced.")
        }
    }
}

impl Role {
    fn new(mut row: RoleRow) -> Self {
        let (rights, trust) = (std::mem::take(&mut row.role.rights), row.role.web_identity.take());
        let claims = trust.iter().flat_map(|trust| trust.claims.iter().flatten()).flat_map(|claim| &claim.values);
        let names = row.role.trusted_keys.iter().chain(trust.iter().flat_map(|trust| &trust.subjects)).chain(claims);
        let len = held_len(&rights) + names.map(|name| 64 + name.len()).sum::<usize>();
        let identity =
            Arc::new(Identity::new(format!("{ROLE_PREFIX}{}", row.role.name), rights).created_by(row.created));
        Self { row, identity, web_identity: trust.as_ref().map(Trust::new), len }
    }

    /// Checked for every request of a session. Otherwise a demoted administrator could restore its rights through one.
    fn trusts_key(&self, key: &Key) -> bool {
        let own = Principal::of(key.identity.clone());
        (own.is_administrator() || self.row.trusts(&key.identity.name, key.lifetime.created))
            && !own.always_denies_assume_role(Some(&self.row.role.name))
    }

    fn trusts_web_identity(&self, session: &Session) -> bool {
        self.web_identity.as_ref().is_some_and(|trust| trust.covers(session))
    }
}

/// The access keys and roles of the cluster, as this node knows them.
#[derive(Clone)]
pub struct Identities(Arc<Caches>);

struct Caches {
    node: Node,
    keys: BucketCache<Key>,
    roles: BucketCache<Role>,
    session_policies: RwLock<HashMap<String, Arc<Policy>>>,
}

/// The rows that make a caller valid.
#[derive(Default)]
struct CallerRows {
    key: Option<Arc<Key>>,
    role: Option<Arc<Role>>,
}

impl Identities {
    /// Starts with empty caches.
    pub fn new(node: Node) -> Self {
        let (keys, roles) = (BucketCache::new(IDENTITY_CACHE_LEN_MAX), BucketCache::new(IDENTITY_CACHE_LEN_MAX));
        Self(Arc::new(Caches { node, keys, roles, session_policies: RwLock::default() }))
    }

    pub(super) fn node(&self) -> &Node {
        &self.0.node
    }

    /// Finds the secret with which `verify` succeeds.
    pub(super) async fn authenticate<T>(
        &self,
        access_key: &str,
        token: Option<&str>,
        verify: impl Fn(Arc<Credentials>) -> S3Result<T>,
    ) -> S3Result<(T, Caller)> {
        let attempt = || match token {
            None => self.with_key(access_key, &verify),
            Some(token) => self.with_session(access_key, token, &verify),
        };
        let refusal = match attempt() {
            Ok(found) => return Ok(found),
            Err(refusal) => refusal,
        };
        // The key or the role may have been added or changed at another node a moment ago.
        match Box::pin(self.0.node.catch_up_shared()).await {
            Ok(()) => attempt(),
            Err(error) if matches!(refusal.code(), S3ErrorCode::InvalidAccessKeyId | S3ErrorCode::InvalidToken) => {
                Err(error::write(&error))
            }
            Err(_) => Err(refusal),
        }
    }

    /// The current rights of a caller. Fails if its credentials have been revoked or have expired.
    pub fn principal(&self, caller: &Caller) -> S3Result<Principal> {
        let CallerRows { key, role } = self.valid_rows(caller)?;
        let identity = role.map(|role| role.identity.clone()).or_else(|| key.map(|key| key.identity.clone()));
        Ok(match (identity, caller.0.as_ref().and_then(|credential| credential.session.as_ref())) {
            (None, _) => Principal::default(),
            (Some(identity), None) => Principal::of(identity),
            (Some(identity), Some((_, facts))) => Principal::in_session(identity, facts.clone()),
        })
    }

    /// The versions of the caller's key and role. A write carries them, and is refused if they have changed when it executes. Call this
    /// before authorizing the write, so that a change in between is noticed too.
    pub fn versions(&self, caller: &Caller) -> S3Result<Vec<AccessVersion>> {
        let CallerRows { key, role } = self.valid_rows(caller)?;
        let key = key.map(|key| AccessVersion::key(&key.identity.name, key.order));
        let role = role.map(|role| AccessVersion::role(&role.row.role.name, role.row.order));
        // The write adds the version of its bucket.
        let mut versions = Vec::with_capacity(3);
        versions.extend(key.into_iter().chain(role));
        Ok(versions)
    }

    /// The lifetime of the caller's key, if the key itself signed the request.
    pub fn own_lifetime(&self, caller: &Caller) -> S3Result<Option<Lifetime>> {
        Ok(self.valid_rows(caller)?.key.filter(|_| caller.session().is_none()).map(|key| key.lifetime))
    }

    fn valid_rows(&self, caller: &Caller) -> S3Result<CallerRows> {
        let Some(credential) = &caller.0 else { return Ok(CallerRows::default()) };
        let Some((token, _)) = &credential.session else {
            let key = self.key(&credential.name)?.ok_or_else(|| s3_error!(InvalidAccessKeyId))?;
            let secret = credential.credentials.secret_key.expose();
            let is_valid = key.valid().any(|valid| valid.credentials.secret_key.expose() == secret);
            return if is_valid { Ok(CallerRows { key: Some(key), role: None }) } else { Err(key.refusal()) };
        };
        let session = &token.session;
        token.secret(&self.0.node).ok_or_else(invalid_token)?;
        if dates::now_ms() >= session.expires_ms {
            return Err(s3_error!(ExpiredToken, "The provided token has expired."));
        }
        let role = session.role().map(|name| self.role_of(session, name)).transpose()?;
        let key = session.source.as_ref().map(|source| self.key_of(session, source)).transpose()?;
        match (&key, &role) {
            (Some(key), Some(role)) if !role.trusts_key(key) => {
                Err(s3_error!(InvalidToken, "The access key that assumed the role may no longer assume it."))
            }
            (Some(key), None) if Principal::of(key.identity.clone()).always_denies_assume_role(None) => {
                Err(s3_error!(InvalidToken, "The access key of the session may no longer have sessions."))
            }
            (None, Some(role)) if !role.trusts_web_identity(session) => {
                Err(s3_error!(InvalidToken, "The role no longer trusts the web identity that assumed it."))
            }
            (None, None) if !session.is_of_backup() => Err(invalid_token()),
            _ => Ok(CallerRows { key, role }),
        }
    }

    fn role_of(&self, session: &Session, name: &str) -> S3Result<Arc<Role>> {
        let role = self.role(name)?.filter(|role| role.row.created == session.role_created);
        role.ok_or_else(|| s3_error!(InvalidToken, "The role of the provided token was removed."))
    }

    fn key_of(&self, session: &Session, source: &SourceKey) -> S3Result<Arc<Key>> {
        let is_source = |key: &Arc<Key>| {
            key.valid().any(|valid| source.is_of(&session.access_key, &valid.credentials, key.lifetime))
        };
        let key = self.key(&source.access_key)?.filter(is_source);
        key.ok_or_else(|| s3_error!(InvalidToken, "The access key that started the session is no longer valid."))
    }

    fn with_key<T>(&self, id: &str, verify: &impl Fn(Arc<Credentials>) -> S3Result<T>) -> S3Result<(T, Caller)> {
        let key = self.key(id)?.ok_or_else(|| s3_error!(InvalidAccessKeyId))?;
        let mut refusal = None;
        for credential in key.valid() {
            match verify(Arc::clone(&credential.credentials)) {
                Ok(verified) => {
                    key.record_use();
                    return Ok((verified, Caller(Some(credential.clone()))));
                }
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| key.refusal()))
    }

    fn with_session<T>(
        &self,
        id: &str,
        token: &str,
        verify: &impl Fn(Arc<Credentials>) -> S3Result<T>,
    ) -> S3Result<(T, Caller)> {
        let token = Token::parse(token).filter(|token| token.session.access_key == id).ok_or_else(invalid_token)?;
        let secret = token.secret(&self.0.node).ok_or_else(invalid_token)?;
        let credentials =
            Arc::new(Credentials { access_key: id.to_owned(), secret_key: SecretKey::from(secret.expose()) });
        let verified = verify(Arc::clone(&credentials))?;
        let session = &token.session;
        let facts = Arc::new(SessionFacts {
            name: session.name.clone(),
            subject: session.source.is_none().then(|| session.subject.clone()),
            policy: session.policy.as_deref().map(|text| self.session_policy(text)),
        });
        let name = session.principal_name();
        let caller = Caller(Some(Arc::new(Credential { name, credentials, session: Some((token, facts)) })));
        // Disabling the key would end the session, so the key counts as in use.
        if let Some(key) = self.valid_rows(&caller)?.key {
            key.record_use();
        }
        Ok((verified, caller))
    }

    fn key(&self, id: &str) -> S3Result<Option<Arc<Key>>> {
        let read = |rows: &dyn StateRead| {
            let Some(row) = query::access_key(rows, id)? else { return Ok(None) };
            let previous = row
                .previous
                .iter()
                .map(|previous| (&previous.sealed, Some(previous.until_ms.min(row.expires_ms.unwrap_or(u64::MAX)))));
            let mut secrets = Vec::new();
            for (sealed, until_ms) in
                [(&row.sealed, row.expires_ms)].into_iter().chain(previous).filter(|_| !row.disabled)
            {
                let secret_key = SecretKey::from(self.0.node.open_secret(id, sealed)?.expose());
                let credentials = Arc::new(Credentials { access_key: id.to_owned(), secret_key });
                secrets.push((Arc::new(Credential { name: id.to_owned(), credentials, session: None }), until_ms));
            }
            let rights = row.rights();
            let (len, identity) = (held_len(&rights), Identity::new(id.to_owned(), rights).created_by(row.created()));
            let (lifetime, last_use) = (Lifetime::of(&row), self.0.node.last_use(&row));
            Ok(Some(Key { order: row.order, lifetime, last_use, identity: Arc::new(identity), secrets, len }))
        };
        self.0.node.of_bucket(&self.0.keys, id, read).map_err(|error| error::read(&error))
    }

    fn role(&self, name: &str) -> S3Result<Option<Arc<Role>>> {
        let read = |rows: &dyn StateRead| Ok(query::role(rows, name)?.map(Role::new));
        self.0.node.of_bucket(&self.0.roles, name, read).map_err(|error| error::read(&error))
    }

    fn session_policy(&self, text: &str) -> Arc<Policy> {
        if let Some(policy) = self.0.session_policies.read().get(text) {
            return policy.clone();
        }
        let policy = Arc::new(Policy::read_identity(text).unwrap_or_else(|_| Policy::closed()));
        let mut kept = self.0.session_policies.write();
        if kept.len() >= SESSION_POLICY_CACHE_MAX {
            kept.clear();
        }
        kept.insert(text.to_owned(), policy.clone());
        policy
    }
}

fn invalid_token() -> S3Error {
    s3_error!(InvalidToken, "The provided token is malformed or otherwise invalid.")
}

/// s3s checks access only if it has an authentication provider. It never needs a secret: signatures are removed before it sees them.
pub struct Unsigned;

#[async_trait::async_trait]
impl S3Auth for Unsigned {
    async fn get_secret_key(&self, _: &str) -> S3Result<SecretKey> {
        Err(s3_error!(AccessDenied))
    }
}
