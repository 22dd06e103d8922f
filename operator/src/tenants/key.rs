//! The controller of EntangleAccessKeys.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::identity::{Key, NewKey, NewRights};
use client::Client;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::crd::{Access, AccessKeyStatus, EntangleAccessKey, EntangleBucket, Grant};
use super::s3::{self, Ownership};
use super::stored::{description, find, id, set_grants};
use super::{conclude, find_cluster, is_allowed, not_allowed};
use crate::cluster::site::{ACCESS_KEY, SECRET_KEY, SHORT, Site};
use crate::crd::{EntangleCluster, EntangleGatewayPool};
use crate::error::Error;
use crate::finalizer::set_finalizer;
use crate::kubernetes::{Context, secret_text};
use crate::pods::{self, S3_PORT};
use crate::pool;

/// The component label of the keys' Secrets.
pub const COMPONENT: &str = "access-key";

pub async fn reconcile(key: Arc<EntangleAccessKey>, context: Arc<Context>) -> Result<Action, Error> {
    let namespace = context.namespace(&*key);
    let Some(key) = namespace.get::<EntangleAccessKey>(&key.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let outcome = if key.metadata.deletion_timestamp.is_none() {
        set_finalizer(&context, &key, true).await?;
        provide(&context, &key).await
    } else {
        match remove(&context, &key).await {
            Ok(()) => return set_finalizer(&context, &key, false).await.map(|()| Action::await_change()),
            failed => failed,
        }
    };
    let before = key.status.clone().unwrap_or_default();
    let (conditions, action) = conclude(&context, &key, &before.conditions, outcome.as_ref().err()).await;
    let status = AccessKeyStatus { access_key_id: id(&key), conditions };
    if status != before {
        namespace.set_status::<EntangleAccessKey>(&key.name_any(), &status).await?;
    }
    Ok(action)
}

async fn provide(context: &Context, key: &EntangleAccessKey) -> Result<(), Error> {
    let refusal = || not_allowed(key, &key.spec.cluster);
    let cluster = find_cluster(context, key, &key.spec.cluster).await?.ok_or_else(refusal)?;
    if !is_allowed(context, key, &cluster).await? {
        // The key itself stays, so that its Secret works again once a mistake in `tenants` is corrected.
        if let Err(error) = revoke_grants(context, key, &cluster).await {
            tracing::warn!(key = id(key), %error, "the grants of a key were not revoked");
        }
        return Err(refusal());
    }
    let site = Site::open_available(context, &cluster).await?;
    let client = site.connect_any(None, SHORT).await?;
    let _grants = context.grants.lock().await;
    let (mut allow, mut buckets, mut waiting) = (Vec::new(), Vec::new(), None);
    for grant in &key.spec.buckets {
        match own_bucket(context, &client, key, &grant.name).await? {
            Some(bucket) => {
                allow.push(grant_text(grant, &bucket));
                buckets.push(bucket);
            }
            None => waiting = waiting.or(Some(Error::BucketNotReady(grant.name.clone()))),
        }
    }
    let stored = find(&client, &id(key)).await?;
    if let Some(stored) = &stored {
        if stored.summary.description != description(&site, key) {
            return Err(Error::ForeignKey(id(key)));
        }
        set_grants(&client, stored, allow.clone()).await?;
    }
    // Pods wait for the Secret, so it appears only when it works.
    if let Some(waiting) = waiting {
        return Err(waiting);
    }
    let mut settings = endpoint_settings(&site).await?;
    settings.extend(buckets.into_iter().next().map(|bucket| ("BUCKET_NAME", bucket)));
    write_secret(&site, &client, key, (stored.is_some(), allow), settings).await
}

async fn write_secret(
    site: &Site<'_>,
    client: &Client,
    key: &EntangleAccessKey,
    (is_stored, allow): (bool, Vec<String>),
    settings: BTreeMap<&'static str, String>,
) -> Result<(), Error> {
    let context = site.context;
    let (namespace, name) = (context.namespace(key), key.spec.secret_name.clone().unwrap_or_else(|| key.name_any()));
    match namespace.get::<Secret>(&name).await? {
        Some(secret)
            if !secret.owner_references().iter().any(|owner| Some(&owner.uid) == key.metadata.uid.as_ref()) =>
        {
            return Err(Error::ForeignSecret(name));
        }
        Some(secret) if is_stored => {
            let is_current =
                settings.iter().all(|(name, value)| secret_text(&secret, name).is_ok_and(|text| text == *value));
            return if is_current {
                Ok(())
            } else {
                namespace.merge::<Secret>(&name, json!({ "stringData": settings })).await
            };
        }
        // An administrator has removed the key, perhaps because it leaked, so its secret is not used again.
        Some(secret) => namespace.delete(&secret).await?,
        None => {}
    }
    // If the key exists, its Secret was deleted, and this gives it a new secret.
    let rights = Some(NewRights { allow, ..NewRights::default() });
    let request =
        NewKey { access_key: Some(id(key)), description: description(site, key), rights, ..NewKey::default() };
    let added = client.api().add_key(&request).await?;
    let mut data = json!(settings);
    (data[ACCESS_KEY], data[SECRET_KEY]) = (json!(id(key)), json!(added.secret_key));
    let labels = pods::labels(COMPONENT, &key.spec.cluster.name);
    let metadata = json!({ "name": name, "labels": labels, "ownerReferences": [key.controller_owner_ref(&())] });
    namespace.create::<Secret>(json!({ "metadata": metadata, "stringData": data })).await?;
    context.event(key, EventType::Normal, "Issued", &format!("Write new credentials to the Secret {name}")).await;
    Ok(())
}

/// The entries of the Secret that tell a client where the store is.
async fn endpoint_settings(site: &Site<'_>) -> Result<BTreeMap<&'static str, String>, Error> {
    let spec = &site.cluster.spec;
    let (host, tls_secret) = match spec.tenants.as_ref().and_then(|tenants| tenants.gateway_pool.as_ref()) {
        Some(name) => {
            let pool = site.namespace.get::<EntangleGatewayPool>(name).await?;
            let pool = pool.filter(|pool| pool.spec.cluster == site.cluster.name_any());
            let pool = pool.ok_or_else(|| Error::NoPool(name.clone()))?;
            (format!("{name}{}.{}.svc", pool::SUFFIX, site.namespace.name), pool.spec.tls_secret)
        }
        None => (site.service_host(), spec.tls_secret.clone()),
    };
    let scheme = if tls_secret.is_some() { "https" } else { "http" };
    let mut settings = BTreeMap::from([
        ("AWS_ENDPOINT_URL", format!("{scheme}://{host}:{S3_PORT}")),
        ("AWS_REGION", spec.region.clone()),
    ]);
    if let Some(name) = tls_secret {
        settings.extend(secret_text(&site.namespace.secret(&name).await?, "ca.crt").ok().map(|ca| ("ca.crt", ca)));
    }
    Ok(settings)
}

/// The name in the store of the bucket that the EntangleBucket `name` has created there.
async fn own_bucket(
    context: &Context,
    client: &Client,
    key: &EntangleAccessKey,
    name: &str,
) -> Result<Option<String>, Error> {
    let bucket = context.namespace(key).get::<EntangleBucket>(name).await?;
    let Some(bucket) = bucket.filter(|bucket| bucket.metadata.deletion_timestamp.is_none()) else { return Ok(None) };
    Ok((s3::ownership(client, &bucket).await? == Ownership::Own).then(|| bucket.bucket_name()))
}

async fn revoke_grants(context: &Context, key: &EntangleAccessKey, cluster: &EntangleCluster) -> Result<(), Error> {
    match find_own(context, key, cluster).await? {
        Some((client, stored)) => set_grants(&client, &stored, Vec::new()).await,
        None => Ok(()),
    }
}

async fn remove(context: &Context, key: &EntangleAccessKey) -> Result<(), Error> {
    // Waiting for a deleted cluster would block the deletion of the namespace for ever.
    let Some(cluster) = find_cluster(context, key, &key.spec.cluster).await? else { return Ok(()) };
    if let Some((client, _)) = find_own(context, key, &cluster).await? {
        client.api().remove_key(&id(key)).await?;
    }
    Ok(())
}

/// The key that this resource has created in the store, and the connection that found it.
async fn find_own(
    context: &Context,
    key: &EntangleAccessKey,
    cluster: &EntangleCluster,
) -> Result<Option<(Client, Key)>, Error> {
    let site = Site::open_available(context, cluster).await?;
    let client = site.connect_any(None, SHORT).await?;
    let stored = find(&client, &id(key)).await?.filter(|stored| stored.summary.description == description(&site, key));
    Ok(stored.map(|stored| (client, stored)))
}

fn grant_text(grant: &Grant, bucket: &str) -> String {
    let level = match grant.access {
        Access::Read => "read",
        Access::Write => "write",
    };
    format!("{level}:s3://{bucket}{}{}", if grant.prefix.is_empty() { "" } else { "/" }, grant.prefix)
}
