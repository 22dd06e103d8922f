//! The keys that are registered for SSE-KMS: list, check, put, remove.

use access::{RequestContext, reads};
use api::kms::{KmsKeys, NewKmsKey};
use http::StatusCode;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error::{self, custom, sentence};
use types::identity::IdentityChange;
use types::kms::{CACHE_S_DEFAULT, KEY_NAME_RULE, KeyError, KmsKey, is_key_name};

use super::keys::accept;
use super::{NativeRoutes, document, json};
use crate::limits::IDENTITY_REQUEST_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn list_kms_keys(&self) -> S3Result<S3Response<Body>> {
        reads::catch_up_shared(&self.node).await?;
        let (mut listed, states) = (KmsKeys::default(), self.node.kms_key_states());
        let keys = self.node.kms_keys().map_err(|error| error::read(&error))?;
        // The totals follow the stored state, and a caller may be about to retire a key that it has just used.
        self.node.catch_up_ledger().await;
        let (needed, group) = (self.node.needed_kms_keys(), self.node.group_id().0);
        listed.needed = needed.map(|needed| needed.into_iter().map(|key| describe_needed(group, key, &keys)).collect());
        listed.keys = keys.into_iter().map(|key| describe(states.get(&key.name), key)).collect();
        json(StatusCode::OK, &listed)
    }

    pub(super) async fn check_kms_key(&self, name: &str) -> S3Result<S3Response<Body>> {
        let key = self.current_kms_key(name).await?.ok_or_else(|| no_such_key(name))?;
        let state = self.node.check_kms_key(&key).await;
        json(StatusCode::OK, &describe(Some(&state), key))
    }

    pub(super) async fn put_kms_key(&self, context: &RequestContext, name: &str) -> S3Result<S3Response<Body>> {
        let request: NewKmsKey = document(context, ("KMS key", IDENTITY_REQUEST_LEN_MAX))?;
        let before = self.current_kms_key(name).await?.filter(|_| !request.replace);
        let mut key = KmsKey {
            name: name.to_owned(),
            service_key: request.service_key.unwrap_or_else(|| name.to_owned()),
            buckets: request.buckets,
            cache_s: request.cache_s.unwrap_or(CACHE_S_DEFAULT),
            probe: before.as_ref().map(|before| before.probe.clone()).unwrap_or_default(),
        };
        self.check_service_key(&key)?;
        match before {
            None => key = self.node.probe_kms_key(key).await.map_err(|error| explained(&error))?,
            // A repeated request is written again, so that it waits for all groups too.
            Some(before) if before == key => {}
            Some(_) => {
                let message = format!("The KMS key {name} is registered with other settings; use --replace.");
                return Err(custom("KmsKeyExists", StatusCode::CONFLICT, message));
            }
        }
        accept(&self.change_identity(context, IdentityChange::PutKmsKey(key.clone())).await?)?;
        self.node.check_kms_key(&key).await.map_err(|error| explained(&error))?;
        json(StatusCode::OK, &describe(Some(&Ok(())), key))
    }

    pub(super) async fn remove_kms_key(&self, context: &RequestContext, name: &str) -> S3Result<S3Response<Body>> {
        let before = self.current_kms_key(name).await?;
        // Also for an absent key, because an earlier removal may not have reached all groups yet.
        accept(&self.change_identity(context, IdentityChange::DeleteKmsKey(name.to_owned())).await?)?;
        before.ok_or_else(|| no_such_key(name))?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    async fn current_kms_key(&self, name: &str) -> S3Result<Option<KmsKey>> {
        reads::catch_up_shared(&self.node).await?;
        self.node.kms_key(name).map_err(|error| error::read(&error))
    }

    fn check_service_key(&self, KmsKey { name, service_key, .. }: &KmsKey) -> S3Result<()> {
        let reason = match self.node.key_service_kind() {
            _ if !is_key_name(name) || !is_key_name(service_key) => KEY_NAME_RULE,
            None => "this node has no key service; set kms.service on every member",
            Some("aws") if service_key.contains("alias/") => {
                "objects would become unreadable when the alias is pointed at another key; give the key's ID or ARN in --service-key"
            }
            Some(_) => return Ok(()),
        };
        Err(s3_error!(InvalidArgument, "{}", sentence(reason)))
    }
}

fn no_such_key(name: &str) -> S3Error {
    custom("NoSuchKmsKey", StatusCode::NOT_FOUND, format!("The KMS key {name} is not registered."))
}

/// An administrator also gets what the key service said.
fn explained(cause: &KeyError) -> S3Error {
    custom("KmsKeyUnusable", StatusCode::FAILED_DEPENDENCY, sentence(cause.to_string().trim_end_matches('.')))
}

fn describe(state: Option<&Result<(), KeyError>>, key: KmsKey) -> api::kms::KmsKey {
    let mut shown = api::kms::KmsKey::default();
    (shown.name, shown.service_key, shown.buckets, shown.cache_s) =
        (key.name, key.service_key, key.buckets, key.cache_s);
    (shown.state, shown.error) = describe_state(state);
    shown
}

fn describe_needed(group: u32, needed: node::NeededKey, registered: &[KmsKey]) -> api::kms::NeededKey {
    let (mut shown, key) = (api::kms::NeededKey::default(), needed.key);
    (shown.group, shown.former) = (group, !registered.iter().any(|registered| key.is_registered_as(registered)));
    (shown.name, shown.service_key, shown.key_version) = (key.name, key.service_key, key.version);
    (shown.versions, shown.buckets) = (needed.need.versions, needed.buckets.into_iter().collect());
    (shown.state, shown.error) = describe_state(needed.state.as_ref());
    shown
}

fn describe_state(state: Option<&Result<(), KeyError>>) -> (String, Option<String>) {
    match state {
        None => ("unknown".to_owned(), None),
        Some(Ok(())) => ("usable".to_owned(), None),
        Some(Err(error)) => (error.fault.name().to_owned(), Some(error.detail.clone())),
    }
}
