//! What the target bucket already holds. A restore keeps no other record of its progress.

use std::collections::{HashMap, VecDeque};

use client::{Cursor, List, ListedObject, MultipartUpload};

use super::target::Target;
use crate::exit::Failure;

/// A version or delete marker in the target.
#[derive(Clone, Debug)]
pub(super) struct Present {
    /// In quotes; `None` for a delete marker.
    pub(super) etag: Option<String>,
    /// `None` for the `null` version.
    pub(super) id: Option<String>,
}

/// A cursor over the versions in the target.
pub(super) struct Listing<'a> {
    target: &'a Target<'a>,
    prefix: &'a str,
    /// In key order.
    page: VecDeque<ListedObject>,
    /// `None` after the last page.
    next: Option<Cursor>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(target: &'a Target<'a>, prefix: &'a str) -> Self {
        Self { target, prefix, page: VecDeque::new(), next: Some(Cursor::default()) }
    }

    /// The versions of a key, oldest first. Keys must be asked for in rising order.
    pub(super) async fn versions_of(&mut self, key: &str) -> Result<Vec<Present>, Failure> {
        let mut versions = Vec::new();
        loop {
            while let Some(version) = self.page.pop_front_if(|version| version.key.as_str() <= key) {
                let ListedObject { is_latest, last_modified, version_id: id, etag, .. } = version;
                // Servers up to release 0.4.0 list versions and markers apart. IDs rise with time, and `null` precedes them
                // unless versioning was suspended.
                let order = (is_latest, last_modified, id.filter(|id| id != "null"));
                versions.extend((version.key == key).then_some((order, etag)));
            }
            let Some(after) = self.next.take_if(|_| self.page.is_empty()) else { break };
            let list = List::versions(self.target.bucket).prefix(self.prefix).after(after);
            let mut page = self.target.list(&list).await?;
            page.entries.sort_by(|a, b| a.key.cmp(&b.key));
            (self.page, self.next) = (page.entries.into(), page.next);
        }
        versions.sort();
        Ok(versions.into_iter().map(|((_, _, id), etag)| Present { etag, id }).collect())
    }
}

/// The multipart upload that an interrupted run has left for a key, and the ETags of its parts.
pub(super) async fn unfinished_upload(
    target: &Target<'_>,
    key: &str,
) -> Result<Option<(MultipartUpload, HashMap<u16, String>)>, Failure> {
    // The key itself is the first one with this prefix.
    let uploads = target.list(&List::uploads(target.bucket).prefix(key).page_len(1)).await?.entries;
    let Some(listed) = uploads.into_iter().find(|listed| listed.upload.key == key) else { return Ok(None) };
    let (mut parts, mut next) = (HashMap::new(), Some(Cursor::default()));
    while let Some(after) = next {
        let page = target.list(&List::parts(&listed.upload).after(after)).await?;
        parts.extend(page.entries.into_iter().map(|listed| (listed.part.number, listed.part.etag)));
        next = page.next;
    }
    Ok(Some((listed.upload, parts)))
}
