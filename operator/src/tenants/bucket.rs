//! The controller of EntangleBuckets.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::runtime::controller::Action;

use super::crd::{BucketStatus, DeletionPolicy, EntangleBucket};
use super::s3::{self, Ownership};
use super::{conclude, find_cluster, is_allowed, not_allowed, stored};
use crate::cluster::site::{SHORT, Site};
use crate::error::Error;
use crate::finalizer::set_finalizer;
use crate::kubernetes::Context;

pub async fn reconcile(bucket: Arc<EntangleBucket>, context: Arc<Context>) -> Result<Action, Error> {
    let namespace = context.namespace(&*bucket);
    // The cached resource may have an older deletion policy.
    let Some(bucket) = namespace.get::<EntangleBucket>(&bucket.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let deletes_data = bucket.spec.deletion_policy == DeletionPolicy::Delete;
    let outcome = if bucket.metadata.deletion_timestamp.is_none() {
        set_finalizer(&context, &bucket, deletes_data).await?;
        create(&context, &bucket).await
    } else {
        match if deletes_data { delete(&context, &bucket).await } else { Ok(true) } {
            Ok(true) => return set_finalizer(&context, &bucket, false).await.map(|()| Action::await_change()),
            Ok(false) => return Ok(Action::requeue(Duration::ZERO)),
            Err(error) => Err(error),
        }
    };
    let before = bucket.status.clone().unwrap_or_default();
    let (conditions, action) = conclude(&context, &bucket, &before.conditions, outcome.as_ref().err()).await;
    let status = BucketStatus { bucket_name: bucket.bucket_name(), conditions };
    if status != before {
        namespace.set_status::<EntangleBucket>(&bucket.name_any(), &status).await?;
    }
    Ok(action)
}

async fn create(context: &Context, bucket: &EntangleBucket) -> Result<(), Error> {
    let cluster = match find_cluster(context, bucket, &bucket.spec.cluster).await? {
        Some(cluster) if is_allowed(context, bucket, &cluster).await? => cluster,
        _ => return Err(not_allowed(bucket, &bucket.spec.cluster)),
    };
    let client = Site::open_available(context, &cluster).await?.connect_any(None, SHORT).await?;
    match s3::ownership(&client, bucket).await? {
        Ownership::Own => Ok(()),
        Ownership::Missing => {
            let _grants = context.grants.lock().await;
            // Another resource may have created the bucket meanwhile. Its keys keep their grants, and the creation fails.
            if s3::ownership(&client, bucket).await? == Ownership::Missing {
                stored::withdraw_grants(&client, &bucket.bucket_name()).await?;
            }
            s3::create(&client, bucket).await
        }
        Ownership::Foreign => Err(Error::ForeignBucket(bucket.bucket_name())),
    }
}

/// Deletes some of the bucket's contents, or the empty bucket. Returns whether nothing is left to do.
async fn delete(context: &Context, bucket: &EntangleBucket) -> Result<bool, Error> {
    let cluster = match find_cluster(context, bucket, &bucket.spec.cluster).await? {
        Some(cluster) if is_allowed(context, bucket, &cluster).await? => cluster,
        // The data stays, and the namespace can still be deleted.
        _ => return Ok(true),
    };
    let client = Site::open_available(context, &cluster).await?.connect_any(None, SHORT).await?;
    if s3::ownership(&client, bucket).await? != Ownership::Own {
        return Ok(true);
    }
    let grants = context.grants.lock().await;
    stored::withdraw_grants(&client, &bucket.bucket_name()).await?;
    drop(grants);
    s3::delete_some(&client, &bucket.bucket_name()).await
}
