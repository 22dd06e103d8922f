//! The identity methods of [`Node`]: access keys with rights, roles, sessions and key rotation.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use catalog::groups::recovery::{self, RetiredSecrets};
use catalog::query;
use catalog::rows::{AccessKeyRow, RoleRow};
use types::Op;
use types::identity::IdentityChange;
use types::state::ReadError;
use types::{OrderKey, Outcome, ReplicaId};
use zeroize::Zeroizing;

use super::Node;
use crate::error::WriteError;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::key_usage::LastUse;
use crate::host::keys::{AuthorityHook, Secret};
use crate::jobs::key_usage;
use crate::jobs::rotation::{self, RotationError};

/// When access keys were last used, at any member.
#[derive(Clone, Debug, Default)]
pub struct KeyUses {
    unix_s: BTreeMap<OrderKey, u64>,
    /// The members that could not be asked, and may know of later uses.
    pub missing_members: Vec<ReplicaId>,
}

impl KeyUses {
    /// The last use of a key in Unix milliseconds, to the second; `None` if none is known.
    #[must_use]
    pub fn last_ms(&self, key: &AccessKeyRow) -> Option<u64> {
        self.unix_s.get(&key.created()).map(|unix_s| unix_s.saturating_mul(1000))
    }
}

impl Node {
    /// An access key, with its secret sealed.
    pub fn access_key(&self, access_key: &str) -> Result<Option<AccessKeyRow>, ReadError> {
        self.group().state.read(|rows| query::access_key(rows, access_key))
    }

    /// The sealed secrets that the access keys with this ID no longer have. Other groups than the root may lack some.
    pub fn retired_secrets(&self, access_key: &str) -> Result<Vec<Bytes>, ReadError> {
        self.group().state.read(|rows| query::retired_secrets(rows, access_key))
    }

    /// In the root: whether [`Node::retired_secrets`] has those since the backup from which the root was restored.
    pub fn retired_secrets_state(&self) -> Result<RetiredSecrets, ReadError> {
        self.group().state.read_shared(|rows| recovery::retired_secrets(rows))
    }

    /// The handle with which requests record the use of a key. Takes a lock, so keep the handle.
    #[must_use]
    pub fn last_use(&self, key: &AccessKeyRow) -> LastUse {
        self.group().host.key_usage.of(key.created())
    }

    /// Asks all members when the keys, or only one, were last used. Needs no quorum.
    #[boxed]
    pub async fn key_uses(&self, only: Option<&AccessKeyRow>) -> KeyUses {
        let only = only.map(AccessKeyRow::created);
        let missing_members = key_usage::collect(self.group(), only).await;
        KeyUses { unix_s: self.group().host.key_usage.entries(only).into_iter().collect(), missing_members }
    }

    /// Fails unless every member accepts sessions without a role.
    pub fn expect_key_sessions(&self) -> Result<(), WriteError> {
        let (membership, needed) = (self.membership(), catalog::LOGIC_WITH_KEY_STATE);
        let is_known = membership.logic >= needed || membership.members == [self.replica()];
        if is_known { Ok(()) } else { Err(WriteError::Outdated { has: membership.logic, needed }) }
    }

    /// A role.
    pub fn role(&self, name: &str) -> Result<Option<RoleRow>, ReadError> {
        self.group().state.read(|rows| query::role(rows, name))
    }

    /// All roles, by name.
    pub fn roles(&self) -> Result<Vec<RoleRow>, ReadError> {
        self.group().state.read(|rows| query::roles(rows))
    }

    /// Whether every member knows limited keys, roles and quotas.
    #[must_use]
    pub fn has_identities(&self) -> bool {
        let membership = self.membership();
        membership.logic >= catalog::LOGIC_WITH_IDENTITIES || membership.members == [self.replica()]
    }

    /// Changes an access key or a role; durable when it returns. `judged` has the versions of the principal's identity.
    #[boxed]
    pub async fn change_identity(
        &self,
        principal: &str,
        judged: Vec<types::command::AccessVersion>,
        change: IdentityChange,
    ) -> Result<Outcome, WriteError> {
        let (principal, op) = (principal.to_owned(), Op::ChangeIdentity(Box::new(change)));
        Ok(self.write(WriteRequest { principal, request: None, op, wait: Wait::Commit, judged }).await?.outcome)
    }

    /// Seals the secret of an access key under the cluster key.
    #[must_use]
    pub fn seal_secret(&self, access_key: &str, secret: &Secret) -> Bytes {
        self.group().host.keys.cluster.seal(access_key, secret).into()
    }

    /// The inverse of [`Node::seal_secret`].
    pub fn open_secret(&self, access_key: &str, sealed: &[u8]) -> Result<Secret, ReadError> {
        let opened = self.group().host.keys.cluster.open(access_key, sealed);
        opened.map_err(|error| ReadError(format!("access key {access_key}: {error}")))
    }

    /// The tag that authenticates the description of a session, and the session's secret key. Every member derives the same.
    #[must_use]
    pub fn sign_session(&self, session: &[u8]) -> ([u8; 32], Secret) {
        self.group().host.keys.cluster.sign_session(session)
    }

    /// The secret key of a session, if the tag is right under a cluster key that has not been rotated out.
    #[must_use]
    pub fn verify_session(&self, session: &[u8], tag: &[u8; 32]) -> Option<Secret> {
        self.group().host.keys.cluster.verify_session(session, tag)
    }

    /// The secret of a private CA for HTTPS from each cluster key that has been in use, oldest first. Every member derives the same.
    #[must_use]
    pub fn https_ca_secrets(&self) -> Vec<Zeroizing<[u8; 32]>> {
        self.group().host.keys.cluster.https_ca_secrets()
    }

    /// Replaces the cluster key and the CA key at all members, and returns those members.
    #[boxed]
    pub async fn rotate_keys(&self, principal: &str) -> Result<Vec<ReplicaId>, RotationError> {
        rotation::rotate(self.group(), principal).await
    }

    /// Sets what applies each stage of a key rotation to the node's mesh endpoint. Call it before links are carried.
    pub fn on_authority_change(&self, hook: AuthorityHook) {
        self.group().host.keys.rotation.set_hook(hook);
    }
}
