//! The cluster's routes for imports.

use std::time::UNIX_EPOCH;

use api::import::{Attributes, Change, Changed, KeyState, Lookup, Page, Uploads, Version};
use api::kms::{KmsKey, KmsKeys};
use client::{Error, MultipartUpload, Request};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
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
    let lookup = Lookup { keys };
    let page: Page = call(&job.import.target, post(job, "/lookup", &lookup)?).await.map_err(Fault::Target)?;
    let matches = page.keys.iter().zip(&lookup.keys).all(|(state, key)| state.key == *key);
    if !matches || !(1..=lookup.keys.len()).contains(&page.keys.len()) {
        return Err(Fault::Target(Error::Unexpected("a lookup returned other keys".to_owned())));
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
    // The page after the last character is empty, and so costs nothing.
    Ok(imported(target, bucket, "\u{10ffff}").await?.records_sources == Some(true))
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
    let changed: Changed = call(&job.import.target, post(job, "", change)?).await.map_err(Fault::of_write)?;
    Ok(changed.order)
}

/// Aborts the multipart uploads that an interrupted run has left.
pub(crate) async fn abort_leftovers(job: &Job) -> Result<(), Fault> {
    loop {
        let request = get(&format!("{ROUTE}/{}/uploads", job.bucket), &[]);
        let Uploads { uploads } = call(&job.import.target, request).await.map_err(Fault::Target)?;
        if uploads.is_empty() {
            return Ok(());
        }
        for upload in uploads {
            abort(job, &MultipartUpload::new(&job.bucket, &upload.key, &upload.upload_id))
                .await
                .map_err(Fault::Target)?;
        }
    }
}

/// Aborts a multipart upload, unless it is gone already.
pub(crate) async fn abort(job: &Job, upload: &MultipartUpload) -> Result<(), Error> {
    match job.import.target.send(upload.abort_request()).await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchUpload" => Ok(()),
        result => result.map(drop),
    }
}

fn post(job: &Job, route: &str, body: &impl Serialize) -> Result<Request, Fault> {
    let body = serde_json::to_vec(body).map_err(|error| Fault::Target(Error::Malformed(error.to_string())))?;
    let request = Request::new(Method::POST, format!("{ROUTE}/{}{route}", job.bucket));
    Ok(request.header(CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body))
}

async fn call<T: DeserializeOwned>(target: &Target, request: Request) -> Result<T, Error> {
    let body = target.send(request).await?;
    serde_json::from_slice(&body).map_err(|error| Error::Unexpected(error.to_string()))
}
