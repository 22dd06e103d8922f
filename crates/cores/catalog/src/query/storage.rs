//! Vaults, placement rules, and the large bodies that the rules apply to.

use core::ops::ControlFlow;
use std::collections::BTreeSet;

use types::OrderKey;
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use super::walk::{self, ObjectPlace};
use super::{archive, scan};
use crate::rows::{
    BODY_KEY_LEN, BodyAt, HoldRow, LostChunksRow, ObjectRow, PartRow, Row, RuleRow, SegmentRow, StorageRow,
    TakeoverRow, body_key, key,
};

/// The external vaults and the default rule; empty if none was ever configured.
pub fn storage(state: &dyn StateRead) -> Result<StorageRow, ReadError> {
    Ok(scan::row(state, &key::storage())?.unwrap_or_default())
}

/// The last restore or rescue of this group, if it was recorded.
pub fn takeover(state: &dyn StateRead) -> Result<Option<TakeoverRow>, ReadError> {
    scan::row(state, key::TAKEOVER)
}

/// The lost chunks of undeletable versions that an operator has accepted.
pub fn accepted_losses(state: &dyn StateRead) -> Result<BTreeSet<(PlacementId, u32)>, ReadError> {
    Ok(scan::row::<LostChunksRow>(state, key::LOST_CHUNKS)?.into_iter().flat_map(|row| row.0).collect())
}

/// The rule of a bucket, unless it follows the default.
pub fn rule(state: &dyn StateRead, bucket: &str) -> Result<Option<Rule>, ReadError> {
    Ok(scan::row::<RuleRow>(state, &key::rule(bucket))?.map(|row| row.rule))
}

/// The buckets that have a rule of their own, in byte order.
pub fn rules(state: &dyn StateRead) -> Result<Vec<(String, Rule)>, ReadError> {
    Ok(scan::all::<RuleRow>(state, &key::all_rules())?.into_iter().map(|(bucket, row)| (bucket, row.rule)).collect())
}

/// The newest write that refers to a placement; `None` if nothing does.
pub fn newest_reference(state: &dyn StateRead, placement: PlacementId) -> Result<Option<OrderKey>, ReadError> {
    let mut newest = None;
    scan::visit_prefix(state, &key::references(placement), |place, _| {
        newest = Some(key::read_reference(place)?.1);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(newest)
}

/// The body that a row of the catalog refers to, if it is a reference.
#[must_use]
pub fn body_of_reference(place: &[u8]) -> Option<PlacementId> {
    place.strip_prefix(&key::all_references())?.first_chunk().copied().map(PlacementId)
}

/// The large body that the row of the catalog with this key holds. Reads only rows of the kinds that can hold one.
pub fn body_in_row(state: &dyn StateRead, place: &[u8]) -> Result<Option<Placement>, ReadError> {
    let body = if place.starts_with(&key::all_objects()) || place.starts_with(&key::all_versions()) {
        scan::row::<ObjectRow>(state, place)?.map(|row| row.body)
    } else if place.starts_with(&key::all_parts()) {
        scan::row::<PartRow>(state, place)?.map(|row| row.body)
    } else if place.starts_with(key::history::ALL_HOLDS) {
        scan::row::<HoldRow>(state, place)?.and_then(|row| row.retired).map(|row| row.body)
    } else if place.starts_with(key::ALL_SEGMENTS) {
        scan::row::<SegmentRow>(state, place)?.map(|row| BodyAt::Placed(row.segment.placement))
    } else {
        None
    };
    Ok(if let Some(BodyAt::Placed(placement)) = body { Some(placement) } else { None })
}

/// An object version, a multipart upload in progress, or a segment of the ledger's archive, that refers to a body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BodyOwner {
    /// The bucket; empty for the archive, whose bodies follow the default rule.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The write that made the version, or began the upload.
    pub order: OrderKey,
    /// It is the version `null`.
    pub is_null: bool,
    /// It is an upload in progress.
    pub is_upload: bool,
    /// Only the history of the bucket holds it.
    pub is_history: bool,
}

impl BodyOwner {
    /// The version ID, or the upload ID. A version in the history is never called `null`, because that ID now names its successor.
    #[must_use]
    pub fn version(&self) -> String {
        if self.is_null && !self.is_history { "null".to_owned() } else { self.order.to_hex() }
    }
}

/// Visits every reference to a large body, with its owner. A body that copies share is visited once for each.
pub fn each_body(
    state: &dyn StateRead,
    mut visit: impl FnMut(&BodyOwner, Placement) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let flow = each_stored(state, &mut |owner, _, body| match body {
        BodyAt::Placed(placement) => visit(owner, placement),
        _ => ControlFlow::Continue(()),
    })?;
    if flow.is_break() {
        return Ok(());
    }
    archive::each_segment(state, 0, |SegmentRow { order, segment }| {
        let (bucket, key) = (String::new(), segment.name());
        visit(&BodyOwner { bucket, key, order, is_null: false, is_upload: false, is_history: false }, segment.placement)
    })
}

/// The row of [`types::state::Table::Bodies`] that an object or a part refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InlineBody {
    /// Its key.
    pub key: [u8; BODY_KEY_LEN],
    /// The digest of its value.
    pub digest: [u8; 32],
    /// The length of its value.
    pub len: u64,
}

/// Visits every inline body that the catalog refers to, with its owner. Reads no body.
pub fn each_inline_body(
    state: &dyn StateRead,
    mut visit: impl FnMut(&BodyOwner, InlineBody) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let flow = each_stored(state, &mut |owner, inline, body| match body {
        BodyAt::Inline => visit(owner, inline),
        _ => ControlFlow::Continue(()),
    });
    flow.map(drop)
}

/// Receives the body of a version or a part, and the row that it has if it is inline.
type VisitStored<'a> = dyn FnMut(&BodyOwner, InlineBody, BodyAt) -> ControlFlow<()> + 'a;

fn each_stored(state: &dyn StateRead, visit: &mut VisitStored<'_>) -> Result<ControlFlow<()>, ReadError> {
    let mut flow = Ok(ControlFlow::Continue(()));
    walk::each_object(state, |place, row| {
        let ObjectPlace { bucket, key, is_history, .. } = place;
        let owner = BodyOwner { bucket, key, order: row.order, is_null: row.null, is_upload: false, is_history };
        flow = match row.body {
            BodyAt::Parts(holder) => parts(state, holder, &owner, visit),
            body => {
                Ok(visit(&owner, InlineBody { key: body_key(row.order, 0), digest: row.digest, len: row.len }, body))
            }
        };
        *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
    })?;
    let mut flow = flow?;
    if flow.is_continue() {
        scan::visit_prefix(state, &key::all_uploads(), |place, _| {
            let (bucket, key, order) = key::read_upload(place)?;
            let owner = BodyOwner { bucket, key, order, is_null: false, is_upload: true, is_history: false };
            flow = parts(state, order, &owner, visit)?;
            Ok(flow)
        })?;
    }
    Ok(flow)
}

fn parts(
    state: &dyn StateRead,
    holder: OrderKey,
    owner: &BodyOwner,
    visit: &mut VisitStored<'_>,
) -> Result<ControlFlow<()>, ReadError> {
    let mut flow = ControlFlow::Continue(());
    scan::visit_prefix(state, &key::parts(holder), |place, value| {
        let row = PartRow::from_value(value)?;
        flow = visit(
            owner,
            InlineBody { key: body_key(row.order, key::read_part(place)?.1), digest: row.digest, len: row.len },
            row.body,
        );
        Ok(flow)
    })?;
    Ok(flow)
}
