//! What the target bucket already holds. A restore keeps no other record of its progress.

use std::collections::{HashMap, VecDeque};

use http::Method;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::target::{Target, parse};
use crate::exit::Failure;

/// A version or delete marker in the target.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Present {
    key: String,
    version_id: String,
    last_modified: String,
    is_latest: bool,
    /// In quotes; `None` for a delete marker.
    #[serde(rename = "ETag")]
    pub(super) etag: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VersionsPage {
    version: Vec<Present>,
    delete_marker: Vec<Present>,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    is_truncated: bool,
}

/// A cursor over the versions in the target.
pub(super) struct Listing<'a> {
    target: &'a Target<'a>,
    prefix: &'a str,
    /// In key order.
    page: VecDeque<Present>,
    /// The key and version after which the next page begins; `None` after the last page.
    next: Option<(String, String)>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(target: &'a Target<'a>, prefix: &'a str) -> Self {
        Self { target, prefix, page: VecDeque::new(), next: Some(Default::default()) }
    }

    /// The versions of a key, oldest first. Keys must be asked for in rising order.
    pub(super) async fn versions_of(&mut self, key: &str) -> Result<Vec<Present>, Failure> {
        let mut versions = Vec::new();
        loop {
            while let Some(version) = self.page.pop_front_if(|version| version.key.as_str() <= key) {
                versions.extend((version.key == key).then_some(version));
            }
            let Some(after) = self.next.take_if(|_| self.page.is_empty()) else { break };
            self.fetch(after).await?;
        }
        // A page lists versions and markers apart. IDs rise with time, and `null` precedes them unless versioning was suspended.
        versions.sort_by_cached_key(|version| {
            (version.is_latest, version.last_modified.clone(), version.version_id != "null", version.version_id.clone())
        });
        Ok(versions)
    }

    async fn fetch(&mut self, (key, version): (String, String)) -> Result<(), Failure> {
        let request = self.target.request(Method::GET, "").query("versions", "").query("encoding-type", "url");
        let request = request.query("prefix", self.prefix).query("key-marker", key).query("version-id-marker", version);
        let page: VersionsPage = parse(&self.target.call(request).await?)?;
        let listed = page.version.into_iter().chain(page.delete_marker);
        let mut listed: Vec<_> = listed.map(|version| Present { key: decode(&version.key), ..version }).collect();
        listed.sort_by(|a, b| a.key.cmp(&b.key));
        self.page = listed.into();
        let next_key = page.next_key_marker.filter(|_| page.is_truncated);
        self.next = next_key.map(|key| (decode(&key), page.next_version_id_marker.unwrap_or_default()));
        Ok(())
    }
}

/// The multipart upload that an interrupted run has left for a key, and the ETags of its parts.
pub(super) async fn unfinished_upload(
    target: &Target<'_>,
    key: &str,
) -> Result<Option<(String, HashMap<u16, String>)>, Failure> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Page {
        upload: Vec<Entry>,
        part: Vec<Entry>,
        is_truncated: bool,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Entry {
        key: String,
        upload_id: String,
        part_number: u16,
        #[serde(rename = "ETag")]
        etag: String,
    }
    // The key itself is the first one with this prefix.
    let request = target.request(Method::GET, "").query("uploads", "").query("encoding-type", "url");
    let uploads: Page = parse(&target.call(request.query("prefix", key).query("max-uploads", "1")).await?)?;
    let Some(upload) = uploads.upload.into_iter().find(|upload| decode(&upload.key) == key) else { return Ok(None) };
    let (mut parts, mut after) = (HashMap::new(), Some(0));
    while let Some(number) = after {
        let request = target.request(Method::GET, key).query("uploadId", &upload.upload_id);
        let page: Page = parse(&target.call(request.query("part-number-marker", number.to_string())).await?)?;
        after = page.part.last().map(|part| part.part_number).filter(|_| page.is_truncated);
        parts.extend(page.part.into_iter().map(|part| (part.part_number, part.etag)));
    }
    Ok(Some((upload.upload_id, parts)))
}

/// Reads a name that was listed with `encoding-type=url`.
fn decode(name: &str) -> String {
    percent_decode_str(&name.replace('+', " ")).decode_utf8_lossy().into_owned()
}
