//! The S3 requests that create, recognise and delete a tenant's bucket.

use client::{Client, Request};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use kube::ResourceExt as _;

use super::crd::EntangleBucket;
use crate::error::Error;

/// The bucket tag with the UID of the resource that created the bucket.
const OWNER_TAG: &str = "entangle.io/owner";
/// A page of 1,000 encoded keys of the greatest length fits.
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
            let is_owner = |tag: &str| element(tag, "Key") == Some(OWNER_TAG) && element(tag, "Value") == Some(&uid);
            Ok(if elements(&tags, "Tag").any(is_owner) { Ownership::Own } else { Ownership::Foreign })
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
    let listings: [(&str, &[&str], &str, &str); 2] = [
        ("versions", &["Version", "DeleteMarker"], "VersionId", "versionId"),
        ("uploads", &["Upload"], "UploadId", "uploadId"),
    ];
    for (listing, kinds, id_element, id_parameter) in listings {
        let request = Request::new(Method::GET, format!("/{bucket}")).query(listing, "").query("encoding-type", "url");
        let page = read(client, request).await?;
        let mut requests = Vec::new();
        for kind in kinds {
            for (key, id) in entries(&page, kind, id_element) {
                requests.push(Request::new(Method::DELETE, format!("/{bucket}/{key}")).query(id_parameter, id));
            }
        }
        if !requests.is_empty() {
            let requests = stream::iter(requests).map(Ok);
            requests.try_for_each_concurrent(CONCURRENT_DELETES, |request| send(client, request)).await?;
            return Ok(false);
        }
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

/// The decoded key and the ID of each entry of a listing.
fn entries(page: &str, kind: &str, id_element: &str) -> Vec<(String, String)> {
    let entry = |entry: &str| {
        let (key, _) = form_urlencoded::parse(element(entry, "Key")?.as_bytes()).next()?;
        Some((key.into_owned(), element(entry, id_element)?.to_owned()))
    };
    elements(page, kind).filter_map(entry).collect()
}

/// The contents of each element `name`. The store writes these without attributes, and escapes `<` in all text.
fn elements<'a>(document: &'a str, name: &str) -> std::vec::IntoIter<&'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let contents = document.split(open.as_str()).skip(1).filter_map(|rest| Some(rest.split_once(close.as_str())?.0));
    contents.collect::<Vec<_>>().into_iter()
}

fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    elements(document, name).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_a_listing_are_decoded() {
        let page = "<KeyMarker></KeyMarker><Version><Key>a+b/%2B%26%3D%3C</Key><VersionId>null</VersionId></Version>\
                    <DeleteMarker><VersionId>7</VersionId><Key>c</Key></DeleteMarker>";
        assert_eq!(entries(page, "Version", "VersionId"), [("a b/+&=<".to_owned(), "null".to_owned())]);
        assert_eq!(entries(page, "DeleteMarker", "VersionId"), [("c".to_owned(), "7".to_owned())]);
    }
}
