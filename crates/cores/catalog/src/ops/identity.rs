//! `*` Access keys with rights, roles, KMS keys, and the stages of a key rotation.
//!
//! Administrator keys without an expiry are stored under one prefix, and all other keys under another. A build that
//! predates rights reads only the first, so it can never take a limited key for an administrator. Disabled keys have a
//! third prefix, for the same reason.

use types::groups::Subject;
use types::identity::{ClusterRight, IdentityChange, PutKey, Rights, Role, Rotation, RotationStage};
use types::kms::{self, KmsKey};
use types::limits::{
    ACCESS_KEYS_MAX, IDENTITY_DOCUMENT_LEN_MAX, IDENTITY_GRANTS_MAX, ISSUER_LEN_MAX, KEY_LEN_MAX, ROLE_NAME_LEN_MAX,
    ROLES_MAX, SEALED_LEN_MAX, SESSION_S_MAX, SESSION_S_MIN, TEXT_LEN_MAX, TRUSTED_CLAIMS_MAX, TRUSTED_MAX,
};
use types::state::{ReadError, Table};
use types::{OrderKey, Outcome, Refusal};

use super::outbox;
use crate::check::{ensure, is_access_key, is_bucket_name};
use crate::context::{Run, Stop};
use crate::draft::Draft;
use crate::logic::{LOGIC_WITH_RETIRED_SECRETS, LOGIC_WITH_ROOT_RECOVERY, LOGIC_WITH_SEALED_KEYS};
use crate::query;
use crate::rows::{AccessKeyRow, KmsKeyRow, RetiredSecretRow, RoleRow, RotationRow, key};

/// Checks and applies a change.
pub(crate) fn change(run: &mut Run<'_>, change: &IdentityChange) -> Result<Outcome, Stop> {
    match change {
        IdentityChange::PutKey(put) => put_key(run, put)?,
        IdentityChange::PutRole(role) => put_role(run, role)?,
        IdentityChange::DeleteRole(name) => {
            query::role(&run.draft, name)?.ok_or(Refusal::NoSuchRole)?;
            run.draft.delete(Table::Catalog, key::role(name));
        }
        IdentityChange::PutKmsKey(put) => put_kms_key(run, put)?,
        IdentityChange::DeleteKmsKey(name) => {
            ensure(kms::is_key_name(name), kms::KEY_NAME_RULE)?;
            run.draft.delete(Table::Catalog, key::kms_key(name));
        }
        IdentityChange::Rotate(rotation) => rotate(run, *rotation)?,
    }
    Ok(Outcome::Done)
}

/// Whether there are as many access keys, of all kinds, as a cluster may have.
pub(super) fn is_full(draft: &Draft<'_>) -> Result<bool, ReadError> {
    let administrators = draft.count(&key::all_access_keys(), ACCESS_KEYS_MAX)?;
    let limited = draft.count(&key::all_limited_keys(), ACCESS_KEYS_MAX)?;
    Ok(administrators + limited + draft.count(&key::all_disabled_keys(), ACCESS_KEYS_MAX)? >= ACCESS_KEYS_MAX)
}

/// Removes an access key of any kind, but never the last administrator without an expiry.
pub(super) fn remove_key(draft: &mut Draft<'_>, id: &str) -> Result<(), Stop> {
    let row = query::access_key(draft, id)?.ok_or(Refusal::NoSuchAccessKey)?;
    if row.is_permanent_administrator() && draft.count(&key::all_access_keys(), 2)? < 2 {
        return Err(Refusal::LastAccessKey.into());
    }
    draft.delete(Table::Catalog, row_key(id, &row));
    Ok(())
}

/// Keeps the secret that a key is about to lose, so that a node's environment cannot bring it back. `next` is its new secret.
pub(super) fn retire_secret(run: &mut Run<'_>, id: &str, next: Option<&[u8]>) -> Result<(), Stop> {
    if run.command.logic < LOGIC_WITH_RETIRED_SECRETS {
        return Ok(());
    }
    let Some(AccessKeyRow { order, sealed, previous, .. }) = query::access_key(&run.draft, id)? else { return Ok(()) };
    // A rotation before cluster version 8 has left the old secret only in the key's row.
    if let Some(previous) = previous
        && !query::retired_secrets(&run.draft, id)?.contains(&previous.sealed)
    {
        put_retired(run, id, order, &RetiredSecretRow { sealed: previous.sealed })?;
    }
    if next != Some(&sealed[..]) {
        put_retired(run, id, run.order(0), &RetiredSecretRow { sealed })?;
    }
    Ok(())
}

/// The groups get the row before the change of its key, so that a restored root recovers it with every acknowledged revocation.
fn put_retired(run: &mut Run<'_>, id: &str, order: OrderKey, row: &RetiredSecretRow) -> Result<(), Stop> {
    run.draft.put_row(key::retired_secret(id, order), row);
    if run.command.logic >= LOGIC_WITH_ROOT_RECOVERY {
        outbox::publish(run, &Subject::RetiredSecret(id.to_owned(), order))?;
    }
    Ok(())
}

fn row_key(id: &str, row: &AccessKeyRow) -> Vec<u8> {
    if row.disabled {
        key::disabled_key(id)
    } else if row.is_permanent_administrator() {
        key::access_key(id)
    } else {
        key::limited_key(id)
    }
}

fn put_key(run: &mut Run<'_>, put: &PutKey) -> Result<(), Stop> {
    ensure(is_access_key(&put.access_key), "an access key ID has 1 to 128 visible characters")?;
    let mut secrets = put.previous.iter().map(|previous| &previous.sealed).chain([&put.sealed]);
    ensure(secrets.all(|sealed| (1..=SEALED_LEN_MAX).contains(&sealed.len())), "a sealed secret is empty or too long")?;
    ensure(put.description.len() <= TEXT_LEN_MAX, "the description is too long")?;
    check_rights(&put.rights)?;
    let before = query::access_key(&run.draft, &put.access_key)?;
    if before.as_ref().map(|row| row.order) != put.replaces || (put.implies_rights && query::is_strict(&run.draft)?) {
        return Err(Refusal::AccessChanged.into());
    }
    retire_secret(run, &put.access_key, Some(&put.sealed))?;
    let row = AccessKeyRow {
        order: run.order(0),
        sealed: put.sealed.clone(),
        description: put.description.clone(),
        limits: (put.rights.cluster != ClusterRight::Administer).then(|| put.rights.clone()),
        expires_ms: put.expires_ms,
        previous: put.previous.clone(),
        created: before.as_ref().map(AccessKeyRow::created),
        disabled: put.disabled,
        last_disabled: if put.disabled {
            Some(run.order(0))
        } else {
            before.as_ref().and_then(|row| row.last_disabled)
        },
    };
    let place = row_key(&put.access_key, &row);
    match before {
        None if is_full(&run.draft)? => return Err(Refusal::TooManyAccessKeys.into()),
        Some(before) if row_key(&put.access_key, &before) != place => {
            remove_key(&mut run.draft, &put.access_key)?;
        }
        _ => {}
    }
    run.draft.put_row(place, &row);
    Ok(())
}

fn put_role(run: &mut Run<'_>, role: &Role) -> Result<(), Stop> {
    check_role(role)?;
    let (order, before) = (run.order(0), query::role(&run.draft, &role.name)?);
    ensure(
        before.is_some() || run.draft.count(&key::all_roles(), ROLES_MAX)? < ROLES_MAX,
        "a cluster has at most 1,000 roles",
    )?;
    let created = before.map_or(order, |before| before.created);
    run.draft.put_row(key::role(&role.name), &RoleRow { order, created, role: role.clone() });
    Ok(())
}

fn put_kms_key(run: &mut Run<'_>, put: &KmsKey) -> Result<(), Stop> {
    ensure(kms::is_key_name(&put.name) && kms::is_key_name(&put.service_key), kms::KEY_NAME_RULE)?;
    let is_pattern = |pattern: &String| match pattern.strip_suffix('*') {
        Some(start) => is_bucket_name(&format!("{start}aaa")),
        None => is_bucket_name(pattern),
    };
    ensure(
        put.buckets.len() <= kms::PATTERNS_MAX && put.buckets.iter().all(is_pattern),
        "a KMS key lists at most 100 buckets, each by its name, or by a prefix and *",
    )?;
    ensure((1..=kms::CACHE_S_MAX).contains(&put.cache_s), "the cache time is between 1 second and 1 hour")?;
    ensure((1..=kms::WRAPPED_LEN_MAX).contains(&put.probe.len()), "the wrapped key is empty or too long")?;
    let exists = query::kms_key(&run.draft, &put.name)?.is_some();
    ensure(
        exists || run.draft.count(&key::kms_key(""), kms::KEYS_MAX)? < kms::KEYS_MAX,
        "a cluster has at most 1,000 KMS keys",
    )?;
    let row = KmsKeyRow { order: run.order(0), key: put.clone() };
    run.draft.put_row(key::kms_key(&put.name), &row);
    Ok(())
}

/// A new rotation may replace one whose keys no member uses yet, because the only copy of those keys may be lost.
fn rotate(run: &mut Run<'_>, next: Rotation) -> Result<(), Stop> {
    use RotationStage::{Active, Done, Prepared};
    let last = run.draft.row::<RotationRow>(&key::rotation())?;
    let may_follow = match last.as_ref().map(|row| row.rotation) {
        None => next.stage == Prepared,
        Some(before) if before.commitment != next.commitment => next.stage == Prepared && before.stage != Active,
        Some(before) => before == next || matches!((before.stage, next.stage), (Prepared, Active) | (Active, Done)),
    };
    ensure(may_follow, "another key rotation is in progress")?;
    let order = run.order(0);
    let began = if next.stage == Prepared { Some(order) } else { last.and_then(|row| row.began) };
    let began = began.filter(|_| run.command.logic >= LOGIC_WITH_SEALED_KEYS);
    run.draft.put_row(key::rotation(), &RotationRow { order, rotation: next, began });
    Ok(())
}

fn check_rights(rights: &Rights) -> Result<(), Refusal> {
    ensure(rights.grants.len() <= IDENTITY_GRANTS_MAX, "a key or role has at most 100 grants")?;
    let fit = rights.grants.iter().all(|grant| is_bucket_name(&grant.bucket) && grant.prefix.len() <= KEY_LEN_MAX);
    ensure(fit, "a grant names a bucket, and a prefix of at most 1,024 bytes")?;
    let policy_len = rights.policy.as_ref().map_or(0, String::len);
    ensure(policy_len <= IDENTITY_DOCUMENT_LEN_MAX, "a policy has at most 20 KiB")?;
    ensure(
        rights.cluster != ClusterRight::Administer || *rights == Rights::administrator(),
        "an administrator has all rights, and takes no grants and no policy",
    )
}

fn check_role(role: &Role) -> Result<(), Refusal> {
    let is_plain = role.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte));
    ensure(
        is_plain && (1..=ROLE_NAME_LEN_MAX).contains(&role.name.len()),
        "a role name has 1 to 64 letters, digits and characters of +=,.@_-",
    )?;
    ensure(role.description.len() <= TEXT_LEN_MAX, "the description is too long")?;
    check_rights(&role.rights)?;
    ensure(
        (SESSION_S_MIN..=SESSION_S_MAX).contains(&role.session_s_max),
        "the longest session lasts between 15 minutes and 12 hours",
    )?;
    let are_keys = role.trusted_keys.iter().all(|id| is_access_key(id));
    ensure(are_keys && role.trusted_keys.len() <= TRUSTED_MAX, "a role trusts at most 100 access key IDs")?;
    let Some(web) = &role.web_identity else { return Ok(()) };
    let is_text = |text: &String| (1..=TEXT_LEN_MAX).contains(&text.len());
    ensure((1..=ISSUER_LEN_MAX).contains(&web.issuer.len()), "an issuer has 1 to 1,024 bytes")?;
    ensure(is_text(&web.audience), "an audience has 1 to 255 bytes")?;
    let are_patterns =
        |patterns: &[String]| (1..=TRUSTED_MAX).contains(&patterns.len()) && patterns.iter().all(is_text);
    match &web.claims {
        None => ensure(are_patterns(&web.subjects), "a role trusts 1 to 100 subjects of 1 to 255 bytes")?,
        Some(claims) => {
            ensure(web.subjects.is_empty(), "a role trusts either subjects or claims; `sub` can be one of the claims")?;
            ensure((1..=TRUSTED_CLAIMS_MAX).contains(&claims.len()), "a role requires 1 to 4 claims")?;
            ensure(
                claims.iter().all(|claim| is_text(&claim.name) && are_patterns(&claim.values)),
                "a claim has a name and 1 to 100 values, each of 1 to 255 bytes",
            )?;
        }
    }
    let ca_len = web.ca.as_ref().map_or(0, String::len);
    ensure(ca_len <= IDENTITY_DOCUMENT_LEN_MAX, "the certificates of an issuer have at most 20 KiB")
}
