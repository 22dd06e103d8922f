//! `*` The target of a transfer. After every page, each version has one row that owns its bytes, as scrubs and backups expect.

use core::ops::ControlFlow;

use bytes::Bytes;
use types::groups::{GroupRefusal, MovedRow, RowPage, Value};
use types::limits::PARTS_MAX;
use types::object::{Body, PlacementId};
use types::state::{ReadError, StateRead, Table};
use types::storage::Rule;
use types::{OrderKey, Refusal, ReplicaId, Timestamp};

use super::clear;
use crate::check::{self, ensure};
use crate::context::{Run, Stop, bodies};
use crate::groups::moves::is_following;
use crate::groups::moves::kinds::{
    self, COMPLETION, CURRENT, HOLD, PAST, SETTINGS, SNAPSHOT, TOMBSTONE, UPLOAD, VERSION, WINDOW,
};
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::groups::{holding, kept};
use crate::ops::storage;
use crate::query;
use crate::retry::WindowRow;
use crate::rows::import::TombstoneRow;
use crate::rows::key::{self, moves as place};
use crate::rows::{
    BodyAt, BucketRow, HoldRow, Holding, Incoming, ObjectRow, PartIndexRow, PartRow, PinRow, Row, SettingsRow,
    SnapshotRow, UploadRow,
};

/// A row that cannot be decoded would stop every replica that reads it later, and damaged bytes would spread.
pub(super) fn check(page: &RowPage) -> Result<(), Refusal> {
    let has_end = page.end.as_ref().is_none_or(|end| BucketRow::from_value(&end.row.0).is_ok());
    let is_sound = has_end && page.rows.iter().all(|row| is_sound(row).unwrap_or(false));
    ensure(is_sound, "the source has sent a damaged row; run `entangle scrub` there")
}

fn is_sound(row: &MovedRow) -> Result<bool, ReadError> {
    let (tag, value) = (row.key.0.first().copied().unwrap_or_default(), &row.value.0);
    let is_whole = |body: &BodyAt, inline: &Value, len, digest| {
        *body != BodyAt::Inline || check::body(&Body::Inline(inline.0.clone()), len, &digest).is_ok()
    };
    kinds::object_of(&row.key.0)?;
    match tag {
        _ if value.is_empty() => Ok(()),
        PAST => ObjectRow::from_value(value).map(drop),
        UPLOAD => UploadRow::from_value(value).map(drop),
        SNAPSHOT => SnapshotRow::from_value(value).map(drop),
        SETTINGS => SettingsRow::from_value(value).map(drop),
        TOMBSTONE => TombstoneRow::from_value(value).map(drop),
        WINDOW | COMPLETION => WindowRow::from_value(value).map(drop),
        _ => Ok(()),
    }?;
    let mut is_sound = row.numbers.is_none_or(|(first, last)| first <= last && last <= PARTS_MAX);
    if let Some(version) = kinds::owned_version(tag, value)? {
        is_sound &= is_whole(&version.body, &row.attached, version.len, version.digest);
        if matches!(version.body, BodyAt::Parts(_)) {
            PartIndexRow::from_value(&row.attached.0)?;
        }
    }
    for (_, part, inline) in &row.parts {
        let part = PartRow::from_value(&part.0)?;
        is_sound &= is_whole(&part.body, inline, part.len, part.digest);
    }
    Ok(is_sound)
}

pub(super) fn open(
    run: &mut Run<'_>,
    bucket: &str,
    held: &mut Holding,
    (id, founder): (OrderKey, ReplicaId),
    rule: Option<&Rule>,
) -> Result<(), Stop> {
    let plan = held.plan.as_ref().filter(|plan| plan.transfer.id == id && plan.transfer.to == held.here);
    let is_free = !held.is_busy() && held.awaits_events.is_none();
    let plan = plan.filter(|plan| {
        is_free && !held.blocks(plan.transfer.span) && !plan.transfer.span.hashes().any(|hash| held.holds(hash))
    });
    let plan = plan.ok_or(GroupRefusal::OutOfOrder)?;
    if let Some(rule) = rule.filter(|_| !plan.terms.default_placement) {
        storage::inherit_rule(run, bucket, rule)?;
    }
    held.incoming = Some(Incoming { transfer: plan.transfer, founder, step: run.order(0), ..Incoming::default() });
    Ok(())
}

pub(super) fn abandon(
    run: &Run<'_>,
    bucket: &str,
    held: &mut Holding,
    id: OrderKey,
    is_source_restored: bool,
) -> Result<(), Stop> {
    let has_id = |incoming: &Incoming| {
        incoming.transfer.id == id || incoming.complete.as_ref().is_some_and(|end| end.freeze == id)
    };
    let incoming = held.incoming.clone().filter(|incoming| has_id(incoming) && held.arrived().is_none());
    let Incoming { transfer, complete, is_in_doubt, .. } = incoming.ok_or(GroupRefusal::OutOfOrder)?;
    holding::drop_incoming(held);
    // A complete copy may be the only one if the source was removed, or a restore has made it forget its handover.
    let keeps = transfer.id == id || is_source_restored || is_in_doubt;
    if let Some(end) = complete.filter(|_| keeps && run.command.logic >= LOGIC_WITH_KEPT_COPIES)
        && kept::set_aside(run, bucket, held, &[transfer.span], None)?
        && let Some(copy) = &mut held.kept
    {
        copy.history = BucketRow::from_value(&end.row.0)?.history;
        (copy.frozen_at, held.changed) = (Some(end.freeze.timestamp), run.timestamp);
    }
    Ok(())
}

pub(super) fn pin_all(
    run: &mut Run<'_>,
    bucket: &str,
    held: &Holding,
    id: OrderKey,
    bodies: &[PlacementId],
) -> Result<(), Stop> {
    held.incoming.as_ref().filter(|incoming| incoming.transfer.id == id).ok_or(GroupRefusal::OutOfOrder)?;
    let mut writer = Writer { run, bucket, id };
    Ok(bodies.iter().try_for_each(|body| writer.pin(*body).map(drop))?)
}

pub(super) fn store(run: &mut Run<'_>, bucket: &str, held: &mut Holding, page: &RowPage) -> Result<(), Stop> {
    let has_arrived = held.arrived().is_some();
    let incoming = held.incoming.as_mut().filter(|incoming| incoming.step == page.follows && !has_arrived);
    let incoming = incoming.ok_or(GroupRefusal::OutOfOrder)?;
    let mut writer = Writer { run, bucket, id: incoming.transfer.id };
    for row in &page.rows {
        let belongs = kinds::belongs(&row.key.0, (bucket, held.created), incoming.transfer.span)?;
        ensure(belongs, "a page has a row of another bucket or span")?;
        let added = writer.row(row)?;
        if let Some(len) = added.filter(|_| !is_following(&incoming.bookmark)) {
            incoming.copied = (incoming.copied.0 + 1, incoming.copied.1.saturating_add(len));
        }
    }
    (incoming.step, incoming.bookmark, incoming.complete) = (run.order(0), page.next.clone(), page.end.clone());
    // The root may have ended the transfer while the copy was complete as of an earlier freeze.
    let id = incoming.transfer.id;
    if page.end.is_none() && held.plan.as_ref().is_none_or(|plan| plan.transfer.id != id) {
        holding::drop_incoming(held);
    }
    Ok(())
}

struct Writer<'r, 'a> {
    run: &'r mut Run<'a>,
    bucket: &'r str,
    /// The transfer.
    id: OrderKey,
}

impl Writer<'_, '_> {
    /// Replaces a row. Returns the length of an object that was not in this row before.
    fn row(&mut self, row: &MovedRow) -> Result<Option<u64>, ReadError> {
        let (place, mut value) = (&row.key.0[..], row.value.0.clone());
        let (tag, mut added) = (place[0], None);
        match tag {
            CURRENT | VERSION | HOLD => (value, added) = self.version(row)?,
            UPLOAD if value.is_empty() => clear::remove_upload(&mut self.run.draft, place)?,
            UPLOAD => self.parts(key::read_upload(place)?.2, row)?,
            PAST if !value.is_empty() => {
                let mut past = ObjectRow::from_value(&value)?;
                self.rename(&mut past.body)?;
                value = past.to_value();
            }
            // The group may have a newer tombstone for a key of its own.
            TOMBSTONE => {
                let own = self.run.draft.row::<TombstoneRow>(place)?;
                let sent = Some(&value).filter(|value| !value.is_empty()).map(|value| TombstoneRow::from_value(value));
                let newest = own.into_iter().chain(sent.transpose()?).max_by_key(|row| row.modified_ms);
                value = newest.map(|row| row.to_value()).unwrap_or_default();
            }
            _ => {}
        }
        // The mark of an unfinished seal has no value, so its snapshot tells whether it exists.
        if tag == SNAPSHOT {
            let (bucket, name) = key::history::read_named(place)?;
            let seal = Some(&value).filter(|value| !value.is_empty()).map(|value| SnapshotRow::from_value(value));
            if seal.transpose()?.and_then(|row| row.seal).is_some_and(|seal| seal.proof.is_none()) {
                self.run.draft.put(Table::Catalog, key::history::sealing(&bucket, &name), Bytes::new());
            } else {
                self.run.draft.delete(Table::Catalog, key::history::sealing(&bucket, &name));
            }
        }
        if value.is_empty() {
            self.run.draft.delete(kinds::table(tag), place);
        } else {
            self.run.draft.put(kinds::table(tag), place, value);
        }
        Ok(added)
    }

    /// Exchanges the bytes that a row owns. Returns its new value.
    fn version(&mut self, row: &MovedRow) -> Result<(Bytes, Option<u64>), ReadError> {
        let (place, tag) = (&row.key.0[..], row.key.0[0]);
        let old = kinds::owned_version(tag, &self.run.draft.get(Table::Catalog, place)?.unwrap_or_default())?;
        let new = kinds::owned_version(tag, &row.value.0)?;
        let is_same = old.as_ref().map(|old| old.order) == new.as_ref().map(|new| new.order);
        if let Some(old) = old.filter(|_| !is_same) {
            bodies::remove_bytes(&mut self.run.draft, &old)?;
        }
        let Some(mut new) = new else { return Ok((row.value.0.clone(), None)) };
        if !is_same {
            self.evict(place, new.order)?;
        }
        self.attach(&mut new.body, (new.order, 0), &row.attached)?;
        if let BodyAt::Parts(holder) = new.body {
            self.run.draft.put(Table::Catalog, key::part_index(holder), row.attached.0.clone());
            self.parts(holder, row)?;
        }
        let added = (!is_same && !new.marker).then_some(new.len);
        if tag == HOLD {
            return Ok((HoldRow { retired: Some(new), ..HoldRow::from_value(&row.value.0)? }.to_value(), added));
        }
        Ok((new.to_value(), added))
    }

    /// Takes a version out of the row in which it was before. The queue still has the change of that row.
    fn evict(&mut self, place: &[u8], order: OrderKey) -> Result<(), ReadError> {
        let (bucket, object) = (self.bucket, &kinds::object_of(place)?.unwrap_or_default());
        let places = [
            key::object(bucket, object),
            key::version(bucket, object, order),
            key::history::hold(bucket, object, order),
        ];
        for other in places.into_iter().filter(|other| other != place) {
            let value = self.run.draft.get(Table::Catalog, &other)?.unwrap_or_default();
            if kinds::owned_version(other[0], &value)?.is_some_and(|version| version.order == order) {
                self.run.draft.delete(Table::Catalog, other);
            }
        }
        Ok(())
    }

    fn parts(&mut self, holder: OrderKey, row: &MovedRow) -> Result<(), ReadError> {
        let Some((first, last)) = row.numbers else { return Ok(()) };
        let mut old = Vec::new();
        query::visit_range(
            &self.run.draft,
            (&key::part(holder, first), &key::part(holder, last + 1)),
            |place, value| {
                old.push((key::read_part(place)?.1, PartRow::from_value(value)?));
                Ok(ControlFlow::Continue(()))
            },
        )?;
        old.iter().for_each(|(number, part)| bodies::remove_part(&mut self.run.draft, holder, *number, part));
        for (number, value, inline) in &row.parts {
            let mut part = PartRow::from_value(&value.0)?;
            self.attach(&mut part.body, (part.order, *number), inline)?;
            self.run.draft.put_row(key::part(holder, *number), &part);
        }
        Ok(())
    }

    fn attach(&mut self, body: &mut BodyAt, (order, number): (OrderKey, u16), inline: &Value) -> Result<(), ReadError> {
        self.rename(body)?;
        let stored = match body {
            BodyAt::Inline => Body::Inline(inline.0.clone()),
            BodyAt::Placed(placement) => Body::Placed(placement.clone()),
            BodyAt::Nothing | BodyAt::Parts(_) => return Ok(()),
        };
        bodies::attach(&mut self.run.draft, &stored, order, number);
        Ok(())
    }

    fn rename(&mut self, body: &mut BodyAt) -> Result<(), ReadError> {
        if let BodyAt::Placed(placement) = body {
            (placement.id, placement.placed_at) = self.pin(placement.id)?;
        }
        Ok(())
    }

    /// The name of a body here. Each transfer has names of its own, because an earlier one may have left garbage that is being
    /// collected. The time is that of the pin, so a member that is old enough to collect the body has executed the pin.
    fn pin(&mut self, body: PlacementId) -> Result<(PlacementId, Timestamp), ReadError> {
        let place = place::pin(self.bucket, body);
        if let Some(PinRow { id, placed_at }) = self.run.draft.row(&place)? {
            return Ok((id, placed_at));
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"entangle/moved-body/v1\n").update(&self.id.to_bytes()).update(&place);
        let (mut id, placed_at) = (PlacementId([0; 16]), self.run.timestamp);
        hasher.finalize_xof().fill(&mut id.0);
        self.run.draft.put_row(place, &PinRow { id, placed_at });
        self.run.draft.put(Table::Catalog, kinds::pin_reference(id), Bytes::new());
        Ok((id, placed_at))
    }
}
