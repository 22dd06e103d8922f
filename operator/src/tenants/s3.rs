//! The S3 requests that create, recognise and delete a tenant's bucket.

use client::xml::Element;
use client::{Client, List, Request};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use kube::ResourceExt as _;

use super::crd::EntangleBucket;
use crate::error::Error;

/// The bucket tag with the UID of the resource that created the bucket.
const OWNER_TAG: &str = "entangle.io/owner";
const DOCUMENT_LEN_MAX: usize = 8 << 20;
const CONCURRENT_DELETES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    Missing,
    Own,
    Foreign,
}

pub async fn ownership(client: &Client, bucket: &EntangleBucket) -> Result<Ownership, Error> {
    let uid = bucket.uid().unwrap_or_default();
    match read(client, Request::new(Method::GET, format!("/{}", bucket.bucket_name())).query("tagging", "")).await {
        Ok(tags) => {
            let is_owner =
                |tag: &Element| tag.value("Key") == Some(OWNER_TAG) && tag.value("Value").unwrap_or_default() == uid;
            let tags = Element::parse(tags.as_bytes())?;
            Ok(if tags.items("TagSet").iter().any(is_owner) { Ownership::Own } else { Ownership::Foreign })
        }
        Err(error) if error.is_refusal("NoSuchTagSet") => Ok(Ownership::Foreign),
        Err(error) if error.is_refusal("NoSuchBucket") || error.is_refusal("InvalidBucketName") => {
            Ok(Ownership::Missing)
        }
        Err(error) => Err(error),
    }
}

/// With tags in the request, the store refuses an existing bucket instead of reporting success.
pub async fn create(client: &Client, bucket: &EntangleBucket) -> Result<(), Error> {
    let tag = format!("<Tag><Key>{OWNER_TAG}</Key><Value>{}</Value></Tag>", bucket.uid().unwrap_or_default());
    let mut location = String::new();
    if let Some(name) = &bucket.spec.location {
        // A store without locations would ignore the constraint.
        if !client.api().group_names().await?.locations.contains(name) {
            return Err(Error::NoLocation(name.clone()));
        }
        location = format!("<LocationConstraint>{name}</LocationConstraint>");
    }
    let body = format!("<CreateBucketConfiguration>{location}<Tags>{tag}</Tags></CreateBucketConfiguration>");
    read(client, Request::new(Method::PUT, format!("/{}", bucket.bucket_name())).body(body)).await.map(drop)
}

/// Deletes one page of versions or uploads, or else the bucket. Returns whether the bucket is gone.
pub async fn delete_some(client: &Client, bucket: &str) -> Result<bool, Error> {
    let mut requests = Vec::new();
    for version in client.list(&List::versions(bucket)).await?.entries {
        let request = Request::new(Method::DELETE, format!("/{bucket}/{}", version.key));
        requests.extend(version.version_id.map(|id| request.query("versionId", id)));
    }
    if requests.is_empty() {
        let uploads = client.list(&List::uploads(bucket)).await?.entries;
        requests.extend(uploads.iter().map(|listed| listed.upload.abort_request()));
    }
    if !requests.is_empty() {
        let requests = stream::iter(requests).map(Ok);
        requests.try_for_each_concurrent(CONCURRENT_DELETES, |request| send(client, request)).await?;
        return Ok(false);
    }
    send(client, Request::new(Method::DELETE, format!("/{bucket}"))).await.map(|()| true)
}

async fn send(client: &Client, request: Request) -> Result<(), Error> {
    read(client, request).await.map(drop)
}

async fn read(client: &Client, request: Request) -> Result<String, Error> {
    let body = client.send_ok(request).await?.bytes(DOCUMENT_LEN_MAX).await?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}
