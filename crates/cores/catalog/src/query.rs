//! Reading the state: what the gateway answers with, and what collection and verification ask. Everything
//! here takes a consistent view and changes nothing.

mod archive;
mod body;
mod buckets;
pub(crate) mod cursor;
mod list;
pub(crate) mod objects;
mod past;
mod rewrite;
mod scan;
mod served;
mod storage;
mod versions;
pub(crate) mod view;
mod walk;

pub use crate::retry::{Recollection, StoredOutcome, stored_outcomes};
pub use archive::{Forgotten, archive, each_segment, forgotten, is_write_kept, ledger_gaps, segment_of};
pub use archive::{inherited_gaps, inherited_ledger, inherited_ledgers};
pub use body::{Segment, SegmentAt, inline_body, layout, part_rows, parts};
pub use buckets::{bucket, buckets, document, lifecycle, lifecycles, retained_quota, retained_quotas};
pub(crate) use list::visit_stored_objects;
pub use list::{
    ListObjects, ListUploads, Listed, ObjectsPage, UploadEntry, UploadsPage, list_objects, list_uploads, visit_objects,
};
pub(crate) use objects::{Name, named_version, possible};
pub use objects::{has_version_before, object, stored_object, visit_versions};
pub(crate) use past::{first_after, inherited, is_marked, row_at};
pub(crate) use rewrite::{Rewrite, is_same};
pub(crate) use scan::{row, visit_prefix, visit_range};
pub use storage::{
    BodyOwner, InlineBody, body_in_row, body_of_reference, each_body, each_inline_body, newest_reference, rule, rules,
    storage,
};
pub use storage::{accepted_losses, takeover};
pub(crate) use versions::list_stored_versions;
pub use versions::{
    ListVersions, VersionEntry, VersionMarker, VersionsPage, list_routed_versions, list_settled_versions, list_versions,
};
pub use walk::{ObjectPlace, body_referenced, each_object, each_part, each_placement, each_retry_row};

use core::ops::ControlFlow;

use types::identity::{Rotation, RotationStage};
use types::kms::{KmsKey, is_key_name};
use types::limits::{KEY_LEN_MAX, LIST_PAGE_MAX, ROLE_NAME_LEN_MAX};
use types::state::{ReadError, StateRead, Table};
use types::{OrderKey, Timestamp};

use crate::rows::{
    AccessKeyRow, EpochRow, ErasureRow, GenesisRow, KmsKeyRow, MaintenanceRow, NodeRow, PartRow, QkdRow,
    RetiredSecretRow, RevokedTokenRow, RoleRow, RotationRow, Row, StrictRow, TokenRow, UploadRow, ZoneRow, key,
};
use crate::{check, retry};
use scan::all;

/// The first configuration, if the group has one.
pub fn genesis(state: &dyn StateRead) -> Result<Option<GenesisRow>, ReadError> {
    row(state, &key::genesis())
}

/// The epoch that the state is of, as the consensus core encodes it; `None` in the first.
pub fn epoch(state: &dyn StateRead) -> Result<Option<EpochRow>, ReadError> {
    row(state, &key::epoch())
}

/// The directory of nodes, by number. There are at most [`types::limits::NODES_MAX`].
pub fn nodes(state: &dyn StateRead) -> Result<Vec<NodeRow>, ReadError> {
    let mut found = Vec::new();
    visit_prefix(state, &key::all_nodes(), |_, value| {
        found.push(NodeRow::from_value(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// What is said of zones, in byte order. There are at most [`types::limits::ZONES_MAX`].
pub fn zones(state: &dyn StateRead) -> Result<Vec<ZoneRow>, ReadError> {
    Ok(all::<ZoneRow>(state, &key::all_zones())?.into_iter().map(|(_, row)| row).collect())
}

/// Whether a new access key must state its rights. Only the root group knows.
pub fn is_strict(state: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(row::<StrictRow>(state, key::STRICT)?.is_some_and(|row| row.is_on))
}

/// The QKD policies, if any was ever set.
pub fn qkd(state: &dyn StateRead) -> Result<Option<QkdRow>, ReadError> {
    row(state, &key::qkd())
}

/// The maintenance permit. Its holder may have left the cluster since.
pub fn maintenance(state: &dyn StateRead) -> Result<Option<MaintenanceRow>, ReadError> {
    row(state, &key::maintenance())
}

/// The use of the join token with this name. The row may be gone once the token has expired.
pub fn token(state: &dyn StateRead, name: &[u8; 32]) -> Result<Option<TokenRow>, ReadError> {
    row(state, &key::token(name))
}

/// Whether the gateway token with this ID is revoked.
pub fn is_token_revoked(state: &dyn StateRead, id: u64) -> Result<bool, ReadError> {
    Ok(row::<RevokedTokenRow>(state, &key::revoked_token(id))?.is_some())
}

/// An object that is being erased.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Erasing {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The command that began it.
    pub erasure: OrderKey,
}

/// The objects for which the ledger is still looked through, by name; at most `max`.
pub fn erasing(state: &dyn StateRead, max: usize) -> Result<Vec<Erasing>, ReadError> {
    let mut found = Vec::new();
    visit_prefix(state, &key::all_erasing(), |place, _| {
        if found.len() == max {
            return Ok(ControlFlow::Break(()));
        }
        let (bucket, key, erasure) = key::read_erasing(place)?;
        found.push(Erasing { bucket, key, erasure });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// What is to be forgotten and was ordered behind `after`, oldest first, until `visit` breaks.
pub fn erasures(
    state: &dyn StateRead,
    after: OrderKey,
    mut visit: impl FnMut(ErasureRow) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let all = key::all_erasures();
    visit_range(state, (&key::erasure(after), &key::successor(&all)), |_, value| {
        let row = ErasureRow::from_value(value)?;
        Ok(if row.order > after { visit(row) } else { ControlFlow::Continue(()) })
    })
}

/// An access key.
pub fn access_key(state: &dyn StateRead, id: &str) -> Result<Option<AccessKeyRow>, ReadError> {
    if !check::is_access_key(id) {
        return Ok(None);
    }
    for place in [key::access_key, key::limited_key, key::disabled_key] {
        if let Some(found) = row(state, &place(id))? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// All access keys by id, in byte order. There are at most [`types::limits::ACCESS_KEYS_MAX`].
pub fn access_keys(state: &dyn StateRead) -> Result<Vec<(String, AccessKeyRow)>, ReadError> {
    let mut keys = all(state, &key::all_access_keys())?;
    keys.extend(all(state, &key::all_limited_keys())?);
    keys.extend(all(state, &key::all_disabled_keys())?);
    keys.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(keys)
}

/// The sealed secrets that the access keys with this ID have lost since cluster version 8, oldest first.
pub fn retired_secrets(state: &dyn StateRead, id: &str) -> Result<Vec<bytes::Bytes>, ReadError> {
    let mut secrets = Vec::new();
    visit_prefix(state, &key::retired_secrets(id), |_, value| {
        secrets.push(RetiredSecretRow::from_value(value)?.sealed);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(secrets)
}

/// A role.
pub fn role(state: &dyn StateRead, name: &str) -> Result<Option<RoleRow>, ReadError> {
    if name.len() <= ROLE_NAME_LEN_MAX { row(state, &key::role(name)) } else { Ok(None) }
}

/// All roles, in byte order of their names. There are at most [`types::limits::ROLES_MAX`].
pub fn roles(state: &dyn StateRead) -> Result<Vec<RoleRow>, ReadError> {
    Ok(all(state, &key::all_roles())?.into_iter().map(|(_, row)| row).collect())
}

/// A registered KMS key.
pub fn kms_key(state: &dyn StateRead, name: &str) -> Result<Option<KmsKey>, ReadError> {
    if is_key_name(name) { Ok(row::<KmsKeyRow>(state, &key::kms_key(name))?.map(|row| row.key)) } else { Ok(None) }
}

/// All registered KMS keys, in byte order of their names. There are at most [`types::kms::KEYS_MAX`].
pub fn kms_keys(state: &dyn StateRead) -> Result<Vec<KmsKey>, ReadError> {
    Ok(all::<KmsKeyRow>(state, &key::kms_key(""))?.into_iter().map(|(_, row)| row.key).collect())
}

/// The newest rotation of the cluster key and the CA key.
pub fn rotation(state: &dyn StateRead) -> Result<Option<Rotation>, ReadError> {
    Ok(row::<RotationRow>(state, &key::rotation())?.map(|row| row.rotation))
}

/// The command that began the present stage of [`rotation`].
pub fn rotation_order(state: &dyn StateRead) -> Result<Option<OrderKey>, ReadError> {
    Ok(row::<RotationRow>(state, &key::rotation())?.map(|row| row.order))
}

/// When the newest rotation began, if it is complete and has recorded that. Nodes that joined later may have its keys.
pub fn complete_rotation_start(state: &dyn StateRead) -> Result<Option<OrderKey>, ReadError> {
    let newest = row::<RotationRow>(state, &key::rotation())?;
    Ok(newest.filter(|row| row.rotation.stage == RotationStage::Done).and_then(|row| row.began))
}

/// What became of a request, as the retry window has it: see [`Recollection`]. An empty key asks for what was done with the bucket
/// itself.
pub fn recollect(
    state: &dyn StateRead,
    (bucket, key): (&str, &str),
    (principal, id): (&str, &str),
    now: Timestamp,
) -> Result<Recollection, ReadError> {
    if !check::is_bucket_name(bucket) || key.len() > KEY_LEN_MAX {
        return Ok(Recollection::NotSince(Timestamp::ZERO));
    }
    retry::recollect(state, (bucket, key), (principal, id), now)
}

/// An upload in progress.
pub fn upload(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    upload: OrderKey,
) -> Result<Option<UploadRow>, ReadError> {
    if possible(bucket, key) { row(state, &key::upload(bucket, key, upload)) } else { Ok(None) }
}

/// Parts of an upload in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartsPage {
    /// The upload.
    pub upload: UploadRow,
    /// In rising order of number.
    pub parts: Vec<(u16, PartRow)>,
    /// When there are more: the last number here, to go on after.
    pub next: Option<u16>,
}

/// Lists the parts of an upload with a number above `after`, at most `max` (and [`LIST_PAGE_MAX`]); `None` when
/// there is no such upload.
pub fn list_parts(
    state: &dyn StateRead,
    bucket: &str,
    key: &str,
    upload: OrderKey,
    after: u16,
    max: usize,
) -> Result<Option<PartsPage>, ReadError> {
    let Some(row) = self::upload(state, bucket, key, upload)? else { return Ok(None) };
    let max = max.min(LIST_PAGE_MAX);
    let mut page = PartsPage { upload: row, parts: Vec::new(), next: None };
    let Some(first) = after.checked_add(1).filter(|_| max > 0) else { return Ok(Some(page)) };
    let mut failed = None;
    let mut more = false;
    let end = key::successor(&key::parts(upload));
    state.scan(Table::Catalog, &key::part(upload, first), &end, &mut |place, value| {
        if page.parts.len() == max {
            more = true;
            return ControlFlow::Break(());
        }
        match key::read_part(place).and_then(|(_, number)| Ok((number, PartRow::from_value(value)?))) {
            Ok(part) => page.parts.push(part),
            Err(error) => {
                failed = Some(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    if let Some(error) = failed {
        return Err(error);
    }
    page.next = page.parts.last().filter(|_| more).map(|(number, _)| *number);
    Ok(Some(page))
}
