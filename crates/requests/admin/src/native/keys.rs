//! Access keys: list, show, add, update, rotate, remove. And the rotation of the cluster's own keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext, reads};
use api::cluster::Rotation;
use api::identity::{
    ACCESS_KEY_EXISTS, Key, KeySummary, KeyUpdate, KeyWithSecret, Keys, NewKey, NewSecret, SecretCheck, SecretChecked,
};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use catalog::rows::AccessKeyRow;
use http::StatusCode;
use node::{KeyUses, RotationError, Secret, Wait, WriteRequest};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::request::dates;
use types::command::{AccessVersion, DeleteAccessKey};
use types::identity::{IdentityChange, KEY_ID_RULE, PreviousSecret, PutKey, Rights, SECRET_RULE, is_key_id, is_secret};
use types::limits::TEXT_LEN_MAX;
use types::versions::LOGIC_WITH_STRICT_EXECUTION;
use types::{Op, Outcome, Refusal};

use super::others::{Others, trouble};
use super::rights::{describe_rights, describe_with_warnings, parse_rights};
use super::{NativeRoutes, document, json};
use crate::limits::{IDENTITY_REQUEST_LEN_MAX, SMALL_DOCUMENT_LEN_MAX};

/// Lengths of a generated access key ID and a generated secret.
const ACCESS_KEY_LEN: usize = 20;
const SECRET_LEN: usize = 40;
/// The end of the year 9999, in Unix milliseconds.
const EXPIRES_MS_MAX: u64 = 253_402_300_799_999;

impl NativeRoutes {
    pub(super) async fn list_keys(&self, others: Option<&Others<'_>>) -> S3Result<S3Response<Body>> {
        let uses = self.node.key_uses(None).await;
        let rows = self.node.access_keys().map_err(|error| error::read(&error))?;
        let mut keys: Vec<KeySummary> = rows.iter().map(|(id, row)| summary(id, row, &uses)).collect();
        let mut missing = missing_members(&uses);
        missing.extend(
            add_uses(others, "keys", &mut keys, |part: Keys| (part.keys, part.last_used_missing_members)).await,
        );
        json(StatusCode::OK, &Keys { keys, last_used_missing_members: Some(missing) })
    }

    pub(super) async fn show_key(&self, others: Option<&Others<'_>>, id: &str) -> S3Result<S3Response<Body>> {
        reads::catch_up_shared(&self.node).await?;
        let mut key = self.describe_key(id, false).await?;
        // The key exists, so its ID has no character that a path must escape.
        let (route, keys) = (format!("keys/{id}"), std::slice::from_mut(&mut key.summary));
        let missing =
            add_uses(others, &route, keys, |part: Key| (vec![part.summary], part.last_used_missing_members)).await;
        key.last_used_missing_members.get_or_insert_default().extend(missing);
        json(StatusCode::OK, &key)
    }

    pub(super) async fn add_key(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let new: Option<NewKey> = document(context, ("access key", IDENTITY_REQUEST_LEN_MAX))?;
        let new = new.unwrap_or_default();
        let id = match new.access_key {
            Some(access_key) => checked_access_key(access_key)?,
            None => random_text(ACCESS_KEY_LEN, b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")?,
        };
        let is_generated = new.secret_key.is_none();
        let secret = secret(new.secret_key)?;
        let rights = new.rights.map(|rights| parse_rights(rights, &self.node)).transpose()?;
        check_attributes(&new.description, new.expires_ms)?;
        if is_generated && !new.if_absent {
            self.expect_groups_for_secret(context, &id).await?;
        }
        if rights.is_none() {
            // Another member may have acknowledged a change of strict mode a moment ago.
            reads::catch_up_shared(&self.node).await?;
        }
        let sealed = self.node.seal_secret(&id, &secret);
        let change = |before: Option<PutKey>| {
            if new.if_absent && before.is_some() {
                let message = format!("The access key {id} exists already.");
                return Err(error::custom(ACCESS_KEY_EXISTS, StatusCode::CONFLICT, message));
            }
            // If the mode is turned on after this check, the root refuses the command, and the next attempt ends here.
            let implies_rights = rights.is_none() && before.is_none();
            if implies_rights && self.node.is_strict().map_err(|error| error::read(&error))? {
                return Err(super::strict::rights_required());
            }
            let mut key = before.unwrap_or_else(|| PutKey {
                access_key: id.clone(),
                replaces: None,
                sealed: sealed.clone(),
                description: String::new(),
                rights: Rights::administrator(),
                expires_ms: None,
                previous: None,
                disabled: false,
                implies_rights: implies_rights && self.node.cluster_version() >= LOGIC_WITH_STRICT_EXECUTION,
            });
            (key.sealed, key.previous, key.expires_ms) = (sealed.clone(), None, new.expires_ms.or(key.expires_ms));
            key.rights = rights.clone().unwrap_or(key.rights);
            key.disabled |= new.disabled;
            if !new.description.is_empty() {
                key.description.clone_from(&new.description);
            }
            Ok(key)
        };
        let replaced = self.change_key(context, &id, new.if_absent, change).await?;
        json(StatusCode::CREATED, &self.describe_with_secret(&id, &secret, Some(replaced)).await?)
    }

    pub(super) async fn update_key(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        id: &str,
    ) -> S3Result<S3Response<Body>> {
        let update: KeyUpdate = document(context, ("change of an access key", IDENTITY_REQUEST_LEN_MAX))?;
        let rights = update.rights.map(|rights| parse_rights(rights, &self.node)).transpose()?;
        check_attributes(update.description.as_deref().unwrap_or_default(), update.expires_ms.flatten())?;
        let change = |key: PutKey| PutKey {
            description: update.description.clone().unwrap_or(key.description),
            rights: rights.clone().unwrap_or(key.rights),
            expires_ms: update.expires_ms.unwrap_or(key.expires_ms),
            disabled: update.disabled.unwrap_or(key.disabled),
            ..key
        };
        self.change_key(context, id, false, |before| before.map(change).ok_or_else(no_such_key)).await?;
        if others.is_some() {
            return self.show_key(others, id).await;
        }
        json(StatusCode::OK, &self.describe_key(id, false).await?)
    }

    pub(super) async fn rotate_secret(&self, context: &RequestContext, id: &str) -> S3Result<S3Response<Body>> {
        let NewSecret { secret_key, grace_s } = document(context, ("new secret", SMALL_DOCUMENT_LEN_MAX))?;
        if secret_key.is_none() {
            self.expect_groups_for_secret(context, id).await?;
        }
        let secret = secret(secret_key)?;
        let (sealed, until_ms) = (self.node.seal_secret(id, &secret), dates::now_ms() + u64::from(grace_s) * 1000);
        let change = |key: PutKey| {
            // A repeated request must not end the grace period of the secret that the first one replaced.
            let is_repeated = self.node.open_secret(id, &key.sealed).is_ok_and(|old| old.expose() == secret.expose());
            let previous = match key.previous {
                Some(old) if is_repeated => PreviousSecret { until_ms: until_ms.min(old.until_ms), ..old },
                _ => PreviousSecret { sealed: key.sealed, until_ms },
            };
            PutKey { previous: (grace_s > 0).then_some(previous), sealed: sealed.clone(), ..key }
        };
        self.change_key(context, id, false, |before| before.map(change).ok_or_else(no_such_key)).await?;
        json(StatusCode::OK, &self.describe_with_secret(id, &secret, None).await?)
    }

    /// Unlike a signed request, this works for a disabled key and does not count as a use.
    pub(super) fn check_secret(&self, context: &RequestContext, id: &str) -> S3Result<S3Response<Body>> {
        let SecretCheck { secret_key } = document(context, ("secret", SMALL_DOCUMENT_LEN_MAX))?;
        let row = self.node.access_key(id).map_err(|error| error::read(&error))?.ok_or_else(no_such_key)?;
        let secret = self.node.open_secret(id, &row.sealed).map_err(|error| error::read(&error))?;
        let matches = verify_slices_are_equal(secret.expose().as_bytes(), secret_key.0.as_bytes()).is_ok();
        json(StatusCode::OK, &SecretChecked { matches })
    }

    /// Refuses to generate a secret for an existing key while a group is away. The change would take effect, but its response
    /// would be a 503 without the secret.
    async fn expect_groups_for_secret(&self, context: &RequestContext, id: &str) -> S3Result<()> {
        let Some(others) = Others::all(&self.node, context) else { return Ok(()) };
        if self.node.access_key(id).map_err(|error| error::read(&error))?.is_none() {
            return Ok(());
        }
        for (group, report) in others.read::<serde_json::Value>("members").await {
            if let Err(error) = report {
                let (name, reason) = (&group.name, trouble(&error));
                return Err(s3_error!(
                    ServiceUnavailable,
                    "The key is unchanged: the group {name} cannot confirm a new secret ({reason}). \
                     To change it now, choose the secret yourself (--secret-file), or disable the key."
                ));
            }
        }
        Ok(())
    }

    pub(super) async fn remove_key(&self, context: &RequestContext, id: &str) -> S3Result<S3Response<Body>> {
        let request = WriteRequest {
            principal: context.caller.name().to_owned(),
            request: None,
            op: Op::DeleteAccessKey(DeleteAccessKey { access_key: id.to_owned() }),
            wait: Wait::Commit,
            judged: self.administrator_versions(context)?,
        };
        accept(&self.node.write(request).await.map_err(|error| error::write(&error))?.outcome)?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    /// Responds with the members that have the new keys, and the access keys whose secrets former members may know.
    pub(super) async fn rotate_cluster_keys(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let members = node.rotate_keys(context.caller.name()).await.map_err(|reason| match reason {
            RotationError::Write(error) => error::write(&error),
            reason => error::custom("KeysNotRotated", StatusCode::CONFLICT, error::sentence(&reason.to_string())),
        })?;
        let members: Vec<u32> = members.iter().map(|member| member.0).collect();
        let rows = node.access_keys().map_err(|error| error::read(&error))?;
        json(StatusCode::OK, &Rotation { members, exposed_access_keys: rows.into_iter().map(|(id, _)| id).collect() })
    }

    /// The versions of the caller's key and role, as long as they make it an administrator.
    pub(super) fn administrator_versions(&self, context: &RequestContext) -> S3Result<Vec<AccessVersion>> {
        let versions = self.authorizer.identities.versions(&context.caller)?;
        self.authorizer.expect_cluster_right(context, Action::Administer)?;
        Ok(versions)
    }

    pub(super) async fn change_identity(&self, context: &RequestContext, change: IdentityChange) -> S3Result<Outcome> {
        let (principal, judged) = (context.caller.name(), self.administrator_versions(context)?);
        self.node.change_identity(principal, judged, change).await.map_err(|error| error::write(&error))
    }

    /// Reads a key, changes it and writes it back, again if it was changed meanwhile. Returns whether the key existed.
    /// `must_be_atomic` rules out the command of cluster versions before 5, which does not notice a concurrent change.
    async fn change_key(
        &self,
        context: &RequestContext,
        id: &str,
        must_be_atomic: bool,
        change: impl Fn(Option<PutKey>) -> S3Result<PutKey>,
    ) -> S3Result<bool> {
        let node = &self.node;
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let before = node.access_key(id).map_err(|error| error::read(&error))?.map(|row| PutKey {
                access_key: id.to_owned(),
                replaces: Some(row.order),
                rights: row.rights(),
                sealed: row.sealed,
                description: row.description,
                expires_ms: row.expires_ms,
                previous: row.previous,
                disabled: row.disabled,
                implies_rights: false,
            });
            let key = change(before)?;
            let existed = key.replaces.is_some();
            let is_plain = key.rights == Rights::administrator() && key.expires_ms.is_none() && key.previous.is_none();
            let outcome = if is_plain && !key.disabled && !must_be_atomic && !node.has_identities() {
                let secret = node.open_secret(id, &key.sealed).map_err(|error| error::read(&error))?;
                let put = node.put_access_key(context.caller.name(), id, &secret, &key.description).await;
                put.map_err(|error| error::write(&error))?
            } else {
                self.change_identity(context, IdentityChange::PutKey(key)).await?
            };
            if outcome != Outcome::Refused(Refusal::AccessChanged) {
                return accept(&outcome).map(|()| existed);
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }

    /// `is_new` saves asking the members about a key that nobody can have used.
    async fn describe_key(&self, id: &str, is_new: bool) -> S3Result<Key> {
        let row = self.node.access_key(id).map_err(|error| error::read(&error))?;
        let row = row.ok_or_else(no_such_key)?;
        let uses = if is_new { KeyUses::default() } else { self.node.key_uses(Some(&row)).await };
        let until_ms = row.previous.as_ref().map(|previous| previous.until_ms).filter(|until| *until > dates::now_ms());
        Ok(Key {
            summary: summary(id, &row, &uses),
            previous_secret_until_ms: until_ms,
            rights: Some(describe_with_warnings(row.rights())),
            last_used_missing_members: Some(missing_members(&uses)),
        })
    }

    async fn describe_with_secret(&self, id: &str, secret: &Secret, replaced: Option<bool>) -> S3Result<KeyWithSecret> {
        Ok(KeyWithSecret {
            key: self.describe_key(id, replaced == Some(false)).await?,
            secret_key: api::Secret(secret.expose().to_owned()),
            replaced,
        })
    }
}

/// The name of the caller in the ledger.
pub(super) fn principal(request: &S3Request<Body>) -> &str {
    request.extensions.get::<Arc<RequestContext>>().map_or("", |context| context.caller.name())
}

pub(super) fn accept(outcome: &Outcome) -> S3Result<()> {
    match outcome {
        Outcome::Refused(refusal) => Err(error::refusal(refusal)),
        _ => Ok(()),
    }
}

fn no_such_key() -> S3Error {
    error::refusal(&Refusal::NoSuchAccessKey)
}

/// The keys in a group's report, and its members that did not respond.
type Reported = (Vec<KeySummary>, Option<Vec<u32>>);

/// Takes the later uses that the other groups report at `route`. Returns their members that did not report.
async fn add_uses<T: serde::de::DeserializeOwned>(
    others: Option<&Others<'_>>,
    route: &str,
    keys: &mut [KeySummary],
    parts_of: fn(T) -> Reported,
) -> Vec<u32> {
    let Some(others) = others else { return Vec::new() };
    let (mut missing, mut last_ms) = (Vec::new(), BTreeMap::<_, Option<u64>>::new());
    for (group, report) in others.read(route).await {
        let Ok((reported, absent)) = report.map(parts_of) else {
            missing.extend(group.members.iter().map(|node| node.member.replica.0));
            continue;
        };
        missing.extend(absent.into_iter().flatten());
        for key in reported {
            let last = last_ms.entry((key.access_key, key.created_ms)).or_default();
            *last = key.last_used_ms.max(*last);
        }
    }
    for key in keys {
        key.last_used_ms = key.last_used_ms.max(last_ms.remove(&(key.access_key.clone(), key.created_ms)).flatten());
    }
    missing
}

fn missing_members(uses: &KeyUses) -> Vec<u32> {
    uses.missing_members.iter().map(|member| member.0).collect()
}

fn summary(id: &str, row: &AccessKeyRow, uses: &KeyUses) -> KeySummary {
    let rights = describe_rights(row.rights());
    KeySummary {
        access_key: id.to_owned(),
        description: row.description.clone(),
        created_ms: Some(row.created().timestamp.unix_ms()),
        kind: Some(rights.kind()),
        expires_ms: row.expires_ms,
        disabled: Some(row.disabled),
        last_used_ms: uses.last_ms(row),
        has_policy: Some(rights.policy.is_some()),
        allow: Some(rights.allow),
    }
}

fn check_attributes(description: &str, expires_ms: Option<u64>) -> S3Result<()> {
    if description.len() > TEXT_LEN_MAX {
        return Err(s3_error!(InvalidArgument, "The description is longer than {TEXT_LEN_MAX} bytes."));
    }
    if expires_ms.is_some_and(|ms| ms > EXPIRES_MS_MAX) {
        return Err(s3_error!(InvalidArgument, "The expiry is after the year 9999."));
    }
    Ok(())
}

fn secret(chosen: Option<api::Secret>) -> S3Result<Secret> {
    let generate = || random_text(SECRET_LEN, b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_");
    chosen.map_or_else(generate, |chosen| checked_secret(chosen.0)).map(Secret::new)
}

fn checked_access_key(text: String) -> S3Result<String> {
    is_key_id(&text).then_some(text).ok_or_else(|| s3_error!(InvalidArgument, "An access key id has {KEY_ID_RULE}."))
}

fn checked_secret(text: String) -> S3Result<String> {
    is_secret(&text).then_some(text).ok_or_else(|| s3_error!(InvalidArgument, "A secret has {SECRET_RULE}."))
}

/// The length of `alphabet` must be a power of two, or some characters would be more likely than others.
fn random_text(len: usize, alphabet: &[u8]) -> S3Result<String> {
    let mut bytes = vec![0; len];
    SystemRandom::new().fill(&mut bytes).map_err(|_| s3_error!(InternalError))?;
    Ok(bytes.iter().map(|byte| char::from(alphabet[usize::from(*byte) % alphabet.len()])).collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_checked() {
        assert!(checked_access_key("AKID.test_1-x".to_owned()).is_ok());
        for bad in ["ab", "with space", "slash/", "ümlaut", &"a".repeat(129)] {
            assert!(checked_access_key(bad.to_owned()).is_err(), "{bad}");
        }
        assert!(checked_secret("pa$$w0rd/+=".to_owned()).is_ok());
        assert!(checked_secret("with space".to_owned()).is_ok());
        for bad in ["short", " leading space", "trailing space ", "tab\tttttt", &"a".repeat(129)] {
            assert!(checked_secret(bad.to_owned()).is_err(), "{bad}");
        }
        let made = random_text(40, b"abcdefgh").unwrap();
        assert_eq!(made.len(), 40);
        assert_ne!(made, random_text(40, b"abcdefgh").unwrap());
    }
}
