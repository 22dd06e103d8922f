//! The cluster's routes for imports.

use std::time::UNIX_EPOCH;

use api::import::{Attributes, Change, Changed, KeyState, Lookup, Page, Version};
use api::kms::{KmsKey, KmsKeys};
use api::revivals::{RevivableKey, RevivablePage, StartedUpload, StartedUploads};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Error, MultipartUpload, Request};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::job::Job;
use crate::store::{Fault, get};
use crate::{Target, plan};

const ROUTE: &str = "/_entangle/v1/imports";

/// Fails unless the key is an administrator's and the cluster can import.
pub(crate) async fn probe(target: &Target) -> Result<(), Error> {
    // No bucket can have this name.
    match target.document(&format!("{ROUTE}/-"), &[]).await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => Ok(()),
        result => result.map(drop),
    }
}

/// The keys that are registered for SSE-KMS. A release before 0.5.0 does not know the route.
pub(crate) async fn kms_keys(target: &Target) -> Result<Vec<KmsKey>, Error> {
    match call::<KmsKeys>(target, get("/_entangle/v1/kms-keys", &[])).await {
        Err(Error::Refused(refused)) if refused.status == 404 => Ok(Vec::new()),
        result => result.map(|listed| listed.keys),
    }
}

/// The states of the first of `keys`: at least one, in their order.
pub(crate) async fn look_up(job: &Job, keys: Vec<String>) -> Result<Vec<KeyState>, Fault> {
    if !job.prepared.exists {
        return Ok(keys.into_iter().map(|key| KeyState { key, ..KeyState::default() }).collect());
    }
    let found = states(&job.import.target, &job.bucket, keys).await.map_err(Fault::Target)?;
    Ok(found.into_iter().map(|key| key.state).collect())
}

/// [`look_up`] in a bucket that exists.
pub(crate) async fn states(target: &Target, bucket: &str, keys: Vec<String>) -> Result<Vec<RevivableKey>, Error> {
    let lookup = Lookup { keys };
    let page: RevivablePage = call(target, post(bucket, "/lookup", &lookup)?).await?;
    let matches = page.keys.iter().zip(&lookup.keys).all(|(state, key)| state.key == *key);
    if !matches || !(1..=lookup.keys.len()).contains(&page.keys.len()) {
        return Err(Error::Unexpected("a lookup returned other keys".to_owned()));
    }
    Ok(page.keys)
}

/// The state of one key.
pub(crate) async fn state(job: &Job, key: &str) -> Result<KeyState, Fault> {
    Ok(look_up(job, vec![key.to_owned()]).await?.swap_remove(0))
}

/// A page of the keys that have imported versions.
pub(crate) async fn imported(target: &Target, bucket: &str, after: &str) -> Result<Page, Fault> {
    call(target, get(&format!("{ROUTE}/{bucket}"), &[("after", after)])).await.map_err(Fault::Target)
}

/// The first keys that have imported versions, if there are any within so many pages.
pub(crate) async fn first_imported(target: &Target, bucket: &str, pages_max: usize) -> Result<Vec<KeyState>, Fault> {
    let mut after = String::new();
    for _ in 0..pages_max {
        let page = imported(target, bucket, &after).await?;
        match page.next {
            Some(next) if page.keys.is_empty() => after = next,
            _ => return Ok(page.keys),
        }
    }
    Ok(Vec::new())
}

/// Whether the bucket's versions can record their source.
pub(crate) async fn records_sources(target: &Target, bucket: &str) -> Result<bool, Fault> {
    Ok(features(target, bucket).await.map_err(Fault::Target)?.records_sources == Some(true))
}

/// A page without keys, which says what the bucket's groups accept.
pub(crate) async fn features(target: &Target, bucket: &str) -> Result<RevivablePage, Error> {
    // The page after the last character is empty, and so costs nothing.
    call(target, get(&format!("{ROUTE}/{bucket}"), &[("after", "\u{10ffff}")])).await
}

/// The value of the header that makes a write an import.
pub(crate) fn import_header(version: &impl Serialize) -> Result<HeaderValue, Error> {
    let json = serde_json::to_vec(version).map_err(|error| Error::Malformed(error.to_string()))?;
    HeaderValue::try_from(BASE64.encode(json)).map_err(|error| Error::Malformed(error.to_string()))
}

/// The order key in the response to a write.
pub(crate) fn order_in(headers: &HeaderMap) -> Option<String> {
    headers.get("x-entangle-order")?.to_str().ok().map(str::to_owned)
}

/// Gives a version other tags and locks, or removes it if there are none. A dry run fails where the cluster would refuse.
pub(crate) async fn amend(job: &Job, key: &str, version: &Version, new: Option<Attributes>) -> Result<(), Fault> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * 1000;
    if job.import.options.dry_run && plan::is_locked(&version.attributes, new.as_ref(), now_ms) {
        return Err(Fault::locked());
    }
    let (key, order) = (key.to_owned(), version.order.clone());
    let amendment = match new {
        Some(attributes) => Change::Update { key, order, attributes },
        None => Change::Remove { key, order },
    };
    change(job, &amendment).await.map(drop)
}

/// Makes a change, and returns its order key. A dry run sends nothing.
pub(crate) async fn change(job: &Job, change: &Change) -> Result<String, Fault> {
    if job.import.options.dry_run {
        return Ok(String::new());
    }
    apply(&job.import.target, &job.bucket, change).await.map_err(Fault::of_write)
}

/// Sends a change, and returns its order key.
pub(crate) async fn apply(target: &Target, bucket: &str, change: &impl Serialize) -> Result<String, Error> {
    call::<Changed>(target, post(bucket, "", change)?).await.map(|changed| changed.order)
}

/// The first multipart uploads that imports have begun and not finished.
pub(crate) async fn uploads(target: &Target, bucket: &str) -> Result<Vec<StartedUpload>, Error> {
    call::<StartedUploads>(target, get(&format!("{ROUTE}/{bucket}/uploads"), &[])).await.map(|listed| listed.uploads)
}

/// Aborts the multipart uploads that an interrupted run has left.
pub(crate) async fn abort_leftovers(job: &Job) -> Result<(), Fault> {
    let target = &job.import.target;
    loop {
        let uploads = uploads(target, &job.bucket).await.map_err(Fault::Target)?;
        if uploads.is_empty() {
            return Ok(());
        }
        for StartedUpload { upload, .. } in uploads {
            let upload = MultipartUpload::new(&job.bucket, &upload.key, &upload.upload_id);
            abort(target, &upload).await.map_err(Fault::Target)?;
        }
    }
}

/// Aborts a multipart upload, unless it is gone already.
pub(crate) async fn abort(target: &Target, upload: &MultipartUpload) -> Result<(), Error> {
    match target.send(upload.abort_request()).await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchUpload" => Ok(()),
        result => result.map(drop),
    }
}

fn post(bucket: &str, route: &str, body: &impl Serialize) -> Result<Request, Error> {
    let body = serde_json::to_vec(body).map_err(|error| Error::Malformed(error.to_string()))?;
    let request = Request::new(Method::POST, format!("{ROUTE}/{bucket}{route}"));
    Ok(request.header(CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body))
}

async fn call<T: DeserializeOwned>(target: &Target, request: Request) -> Result<T, Error> {
    let body = target.send(request).await?;
    serde_json::from_slice(&body).map_err(|error| Error::Unexpected(error.to_string()))
}
