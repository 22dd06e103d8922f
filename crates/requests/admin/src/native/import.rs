//! The routes of `entangle import`: what a bucket has of an import, and the changes that have no body.

mod shards;

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext, reads};
use api::import::{
    Attributes, Change, Changed, KEY_VERSIONS_MAX, KeyState, LOOKUP_KEYS_MAX, Lookup, NewVersion, Retention, Upload,
    Version,
};
use api::revivals::{RevivableKey, RevivablePage, RevivingChange, RevivingVersion, StartedUpload, StartedUploads};
use catalog::import::{LOGIC_WITH_IMPORTS, LOGIC_WITH_REVIVALS, LOGIC_WITH_SOURCES};
use catalog::query::{self, ListUploads, ListVersions};
use catalog::rows::{BucketRow, ObjectRow};
use http::{Method, StatusCode, Uri};
use node::{Wait, WriteError, WriteRequest};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::groups::GROUP_HEADER;
use s3wire::limits::DOCUMENT_LEN_MAX;
use s3wire::request::Query;
use s3wire::{error, import};
use types::attributes::{ChangeObject, ObjectChange, RetentionMode};
use types::import::ImportChange;
use types::limits::LIST_PAGE_MAX;
use types::state::{ReadError, StateRead};
use types::{Op, Outcome, Refusal};

use super::{NativeRoutes, document, json, no_such_route};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;
use shards::Shards;

/// A page ends after the key that brings it to this many versions.
const PAGE_VERSIONS: usize = 4000;

impl NativeRoutes {
    /// `path` is what follows `imports/`.
    pub(super) async fn import(
        &self,
        context: &RequestContext,
        request: S3Request<Body>,
        path: &str,
    ) -> S3Result<S3Response<Body>> {
        let (bucket, part) = path.split_once('/').unwrap_or((path, ""));
        let is_read = request.method == Method::GET || part == "lookup";
        let may_merge = is_read && context.groups.is_some() && !request.headers.contains_key(GROUP_HEADER);
        let row = if may_merge { Some(reads::read_bucket(&self.node, bucket).await?) } else { None };
        let route = row.as_ref().and_then(|row| row.route()).filter(|route| route.is_sharded());
        let shards = route.map(|route| Shards { context, route, uri: &request.uri });
        match (request.method, part) {
            (Method::POST, "") => self.change_import(context, bucket).await,
            (Method::GET, "") => {
                if let Some(shards) = shards {
                    return json(StatusCode::OK, &shards.list().await?);
                }
                let (prefix, after) = listing_parameters(&request.uri)?;
                let records_sources = Some(self.node.cluster_version() >= LOGIC_WITH_SOURCES);
                let allows_revivals = Some(self.node.cluster_version() >= LOGIC_WITH_REVIVALS);
                self.read_import(bucket, move |state, bucket| {
                    let mut page = list(state, bucket, &prefix, after.as_deref())?;
                    (page.records_sources, page.allows_revivals) = (records_sources, allows_revivals);
                    Ok(page)
                })
                .await
            }
            (Method::POST, "lookup") => {
                let Lookup { keys } = document(context, ("lookup", DOCUMENT_LEN_MAX))?;
                if keys.len() > LOOKUP_KEYS_MAX {
                    return Err(s3_error!(InvalidArgument, "A lookup has at most {LOOKUP_KEYS_MAX} keys."));
                }
                if let Some(shards) = shards {
                    return json(StatusCode::OK, &shards.look_up(keys).await?);
                }
                self.read_import(bucket, |state, bucket| Ok(RevivablePage::new(look_up(state, bucket, keys)?, None)))
                    .await
            }
            (Method::GET, "uploads") => match shards {
                Some(shards) => json(StatusCode::OK, &shards.uploads().await?),
                None => self.read_import(bucket, |state, (name, _)| uploads(state, name)).await,
            },
            (_, "" | "lookup" | "uploads") => Err(s3_error!(MethodNotAllowed)),
            _ => Err(no_such_route()),
        }
    }

    async fn read_import<T: serde::Serialize + Send + 'static>(
        &self,
        bucket: &str,
        read: impl FnOnce(&dyn StateRead, (&str, &BucketRow)) -> Result<T, ReadError> + Send + 'static,
    ) -> S3Result<S3Response<Body>> {
        // An import reads before it writes, so it stops here once, and not at every object.
        let membership = self.node.membership();
        if membership.logic < LOGIC_WITH_IMPORTS && membership.members.len() > 1 {
            return Err(error::write(&WriteError::Outdated { has: membership.logic, needed: LOGIC_WITH_IMPORTS }));
        }
        let (name, row) = (bucket.to_owned(), reads::read_bucket(&self.node, bucket).await?);
        let view = self.node.read_prefix(bucket, "").await.map_err(|error| error::write(&error))?;
        let found = tokio::task::spawn_blocking(move || read(&view, (name.as_str(), &*row))).await;
        json(StatusCode::OK, &found.map_err(S3Error::internal_error)?.map_err(|error| error::read(&error))?)
    }

    async fn change_import(&self, context: &RequestContext, bucket: &str) -> S3Result<S3Response<Body>> {
        let kind = ("change", SMALL_DOCUMENT_LEN_MAX);
        let (change, revives) = match document(context, kind) {
            Ok(RevivingChange::Marker { key, version }) => {
                (Change::Marker { key, version: version.version }, version.revives)
            }
            Err(_) => (document(context, kind)?, false),
        };
        let (key, action, change) = match change {
            Change::Marker { key, version } => {
                (key, Action::DeleteObject, ImportChange::Marker(import::imported(version, revives)?))
            }
            Change::Update { key, order, attributes } => {
                let types::attributes::Attributes { tags, retention, legal_hold, .. } = import::attributes(attributes);
                let version = import::order(&order)?;
                (key, Action::PutObject, ImportChange::Update { version, tags, retention, legal_hold })
            }
            Change::Remove { key, order } => {
                (key, Action::DeleteObjectVersion, ImportChange::Remove(import::order(&order)?))
            }
        };
        let permission = context.native_permission().to(action, bucket, &key);
        let addressed = match &change {
            ImportChange::Marker(_) => None,
            ImportChange::Update { version, .. } | ImportChange::Remove(version) => Some(*version),
        };
        let change = ObjectChange::Import(Box::new(change));
        let op = Op::ChangeObject(ChangeObject { bucket: bucket.to_owned(), key, version: None, change });
        let mut deadline = Some(self.node.accept_write(&op, context.delay()));
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let mut judged = self.administrator_versions(context)?;
            judged.push(match addressed {
                None => self.authorizer.authorize(&permission).await?,
                Some(order) => self.authorizer.authorize_version(&permission, order).await?,
            });
            let principal = context.caller.name().to_owned();
            let request = WriteRequest { principal, request: None, op: op.clone(), wait: Wait::Commit, judged };
            let written = self.node.write_until(request, deadline).await.map_err(|error| error::write(&error))?;
            deadline = written.deadline;
            match written.outcome {
                Outcome::Refused(Refusal::AccessChanged) => reads::catch_up_shared(&self.node).await?,
                Outcome::Refused(Refusal::Locked) => {
                    return Err(error::custom("ObjectLocked", StatusCode::CONFLICT, "The version is locked."));
                }
                Outcome::Refused(refusal) => return Err(error::refusal(&refusal)),
                _ => return json(StatusCode::OK, &Changed { order: written.order.to_hex() }),
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }
}

fn listing_parameters(uri: &Uri) -> S3Result<(String, Option<String>)> {
    let (mut prefix, mut after) = (String::new(), None);
    for (name, value) in Query::of(uri).pairs() {
        match name {
            "prefix" => value.clone_into(&mut prefix),
            "after" => after = Some(value.to_owned()),
            _ => return Err(s3_error!(InvalidArgument, "There is no parameter {name:?} on this route.")),
        }
    }
    Ok((prefix, after))
}

/// The keys that have imported versions. A page may be empty and still have a successor.
fn list(
    state: &dyn StateRead,
    bucket: (&str, &BucketRow),
    prefix: &str,
    key_after: Option<&str>,
) -> Result<RevivablePage, ReadError> {
    let list = ListVersions { bucket: bucket.0, prefix, key_after, max: LIST_PAGE_MAX, ..ListVersions::default() };
    let page = query::list_versions(state, &list)?;
    let names: Vec<String> = page.versions.into_iter().filter(|entry| entry.is_latest).map(|entry| entry.key).collect();
    let listed = names.len();
    let mut keys = look_up(state, bucket, names)?;
    let cut_after = keys.last().filter(|_| keys.len() < listed).map(|last| last.key.clone());
    let next = cut_after.or(page.next.map(|next| next.key));
    keys.retain(|key| key.versions.iter().any(|version| version.source_version_id.is_some()));
    Ok(RevivablePage::new(keys, next))
}

fn look_up(
    state: &dyn StateRead,
    bucket: (&str, &BucketRow),
    keys: Vec<String>,
) -> Result<Vec<RevivableKey>, ReadError> {
    let (mut states, mut versions) = (Vec::new(), 0);
    for key in keys {
        let found = catalog::import::key_state(state, bucket, &key, KEY_VERSIONS_MAX)?;
        versions += found.versions.len();
        let described = KeyState {
            key,
            versions: found.versions.iter().map(describe).collect(),
            truncated: found.is_truncated,
            removed_until_ms: found.removed_until_ms,
        };
        states.push(RevivableKey::new(described, found.is_revived));
        if versions >= PAGE_VERSIONS {
            break;
        }
    }
    Ok(states)
}

fn describe(row: &ObjectRow) -> Version {
    let imported = row.attributes.imported.as_deref();
    Version {
        order: row.order.to_hex(),
        version_id: row.version_text(),
        source_version_id: row.source_version().map(str::to_owned),
        source: imported.and_then(|imported| imported.source.clone()),
        marker: row.marker,
        modified_ms: row.modified_ms(),
        size: row.len,
        etag: if row.marker { String::new() } else { row.etag() },
        etag_unverified: imported.is_some_and(|imported| imported.etag.is_some()),
        changed: imported.is_some_and(|imported| imported.changed),
        attributes: tags_and_locks(&row.attributes),
    }
}

fn tags_and_locks(stored: &types::attributes::Attributes) -> Attributes {
    let retention = stored.retention.map(|retention| Retention {
        compliance: retention.mode == RetentionMode::Compliance,
        until_ms: retention.until_ms,
    });
    Attributes { tags: stored.tags.iter().cloned().collect(), retention, legal_hold: stored.legal_hold }
}

/// What the import header said when an upload with these attributes was started. `None` for a client's upload.
fn requested_version(stored: &types::attributes::Attributes) -> Option<RevivingVersion> {
    let imported = stored.imported.as_deref()?;
    let version = NewVersion {
        source_version_id: imported.origin.version.clone(),
        modified_ms: imported.origin.modified_ms,
        etag: imported.etag.clone(),
        verify_etag: imported.verify_etag,
        follows: imported.follows.map(|order| order.to_hex()),
        source: imported.source.clone(),
        attributes: tags_and_locks(stored),
    };
    Some(RevivingVersion::new(version, imported.revives))
}

fn uploads(state: &dyn StateRead, bucket: &str) -> Result<StartedUploads, ReadError> {
    let (mut uploads, mut after) = (Vec::new(), None::<(String, _)>);
    loop {
        let (key_after, upload_after) = after.as_ref().map_or((None, None), |(key, id)| (Some(key.as_str()), *id));
        let list = ListUploads { bucket, prefix: "", delimiter: "", key_after, upload_after, max: LIST_PAGE_MAX };
        let page = query::list_uploads(state, &list)?;
        uploads.extend(page.uploads.into_iter().filter_map(|entry| {
            let version = requested_version(&entry.row.attributes)?;
            Some(StartedUpload::new(Upload { key: entry.key, upload_id: entry.upload.to_hex() }, version))
        }));
        after = page.next;
        if after.is_none() || uploads.len() >= LIST_PAGE_MAX {
            return Ok(uploads.into());
        }
    }
}
