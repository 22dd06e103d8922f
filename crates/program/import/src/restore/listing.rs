//! Reads the target's keys with S3 requests, for a restore that may not use the lookup of imports.
//!
//! The states have no source names, dates or tombstones, and their order keys are version IDs.

use std::collections::{HashMap, VecDeque};

use api::import::{KEY_VERSIONS_MAX, KeyState, Retention, Version};
use api::revivals::RevivableKey;
use client::{Cursor, Error, List, ListedObject};
use http::Method;
use recovery::repository::History;
use serde::Deserialize;

use super::headers::{active_retention, unix_ms};
use super::plan::{Held, Plan, Revive};
use super::target::{Target, parse};
use crate::listing::NULL;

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

    /// Keys must be asked for in rising order.
    pub(super) async fn state(&mut self, key: &str) -> Result<KeyState, Error> {
        let (mut listed, mut truncated) = (Vec::new(), false);
        loop {
            while let Some(entry) = self.page.pop_front_if(|entry| entry.key.as_str() <= key) {
                if entry.key == key && listed.len() < KEY_VERSIONS_MAX {
                    listed.push((entry.is_latest, describe(entry)));
                } else {
                    truncated |= entry.key == key;
                }
            }
            let Some(after) = self.next.take_if(|_| self.page.is_empty()) else { break };
            let list = List::versions(self.target.bucket).prefix(self.prefix).after(after);
            let mut page = list.parse(&self.target.send(list.request()).await?)?;
            page.entries.sort_by(|a, b| a.key.cmp(&b.key));
            (self.page, self.next) = (page.entries.into(), page.next);
        }
        // Servers up to release 0.4.0 list versions and markers apart. IDs rise with time, and `null` has no place among them.
        listed.sort_by_cached_key(|(is_latest, version)| {
            (*is_latest, version.version_id != NULL, version.version_id.clone())
        });
        let versions = listed.into_iter().rev().map(|(_, version)| version).collect();
        Ok(KeyState { key: key.to_owned(), versions, truncated, ..KeyState::default() })
    }
}

/// Adds their locks to the versions whose rows in the backup are locked.
pub(super) async fn read_locks(target: &Target<'_>, history: &History, state: &mut RevivableKey) -> Result<(), Error> {
    let mut rows = HashMap::new();
    for (row, held) in history.versions.iter().zip(Plan::of_listing(&history.versions, state, Revive::Nothing).held) {
        if let Held::Version(version) = held {
            rows.insert(version.version_id.clone(), row);
        }
    }
    for Version { version_id, attributes, .. } in &mut state.versions {
        let Some(row) = rows.get(version_id.as_str()) else { continue };
        if row.attributes.legal_hold == Some(true) {
            let lock = read_lock(target, &history.key, version_id, "legal-hold").await?;
            attributes.legal_hold = lock.status.map(|status| status == "ON");
        }
        if active_retention(row).is_some() {
            let lock = read_lock(target, &history.key, version_id, "retention").await?;
            let until = lock.retain_until_date.as_deref().map(humantime::parse_rfc3339).transpose();
            let until = until.map_err(|error| Error::Unexpected(error.to_string()))?;
            let compliance = lock.mode.as_deref() == Some("COMPLIANCE");
            attributes.retention = until.map(|until| Retention { compliance, until_ms: unix_ms(until) });
        }
    }
    Ok(())
}

fn describe(entry: ListedObject) -> Version {
    let version_id = entry.version_id.unwrap_or_else(|| NULL.to_owned());
    Version {
        order: version_id.clone(),
        version_id,
        marker: entry.is_delete_marker,
        size: entry.size,
        etag: entry.etag.unwrap_or_default().trim_matches('"').to_owned(),
        ..Version::default()
    }
}

/// A `Retention` or `LegalHold` document.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Lock {
    mode: Option<String>,
    retain_until_date: Option<String>,
    status: Option<String>,
}

async fn read_lock(target: &Target<'_>, key: &str, version_id: &str, resource: &str) -> Result<Lock, Error> {
    match target.send(target.request(Method::GET, key).query(resource, "").query("versionId", version_id)).await {
        Err(Error::Refused(refused)) if refused.status == 404 => Ok(Lock::default()),
        read => parse(&read?),
    }
}
