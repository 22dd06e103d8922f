//! Finds objects in the cluster's bucket that are not copies from this source.

use api::import::{KeyState, LOOKUP_KEYS_MAX, Lookup, Page};
use client::{Cursor, Error, List, Request};
use http::Method;

use super::bucket::Bucket;
use crate::provenance;

/// The first key with such a version. Reads the whole listing if there is none.
pub(super) async fn find(bucket: &Bucket<'_>) -> Result<Option<String>, Error> {
    let (import, name) = (bucket.import, bucket.name);
    let invalid = |error: serde_json::Error| Error::Unexpected(error.to_string());
    let mut after = String::new();
    loop {
        let list = List::versions(name).page_len(LOOKUP_KEYS_MAX).after(Cursor { marker: after.clone(), id: None });
        let listing = match import.target.send(list.request()).await {
            Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => return Ok(None),
            body => list.parse(&body?)?,
        };
        let mut keys: Vec<String> = listing.entries.into_iter().map(|entry| entry.key).collect();
        if keys.is_empty() {
            match listing.next.map(|next| next.marker).filter(|next| *next > after) {
                Some(next) => after = next,
                None => return Ok(None),
            }
            continue;
        }
        keys.sort_unstable();
        keys.dedup();
        let request = Request::new(Method::POST, format!("/_entangle/v1/imports/{name}/lookup"));
        let request = request.body(serde_json::to_vec(&Lookup { keys }).map_err(invalid)?);
        let page: Page = serde_json::from_slice(&import.target.send(request).await?).map_err(invalid)?;
        if page.keys.last().is_none_or(|last| last.key <= after) {
            return Err(Error::Unexpected("a lookup returned other keys".to_owned()));
        }
        for state in page.keys {
            if is_local(bucket, &state).await? {
                return Ok(Some(state.key));
            }
            after = state.key;
        }
    }
}

async fn is_local(bucket: &Bucket<'_>, state: &KeyState) -> Result<bool, Error> {
    let versions: Vec<_> = state.versions.iter().filter(|version| !version.marker).collect();
    if state.truncated || versions.iter().any(|version| version.source_version_id.is_none()) {
        return Ok(true);
    }
    let Some(job) = &bucket.job else {
        let mut sources = versions.iter().filter_map(|version| version.source.as_deref());
        return Ok(!sources.all(|theirs| provenance::is_known_as(bucket.import, &bucket.source_name, theirs)));
    };
    let foreign = provenance::foreign(job, &versions).await;
    foreign.map(|reason| reason.is_some()).map_err(|fault| Error::Unexpected(fault.to_string()))
}
