//! Copying objects. The chunks of a body are never copied: the new version refers to the same placement, and
//! has a reference row of its own. Inline bytes are shared or copied. Only a copy that has to be encrypted, of a source that is
//! not or that has another KMS key, brings a body of its own.

use types::command::{CopyObject, Source};
use types::fact::Fact;
use types::limits::PUT_LEN_MAX;
use types::object::EncryptedBody;
use types::outcome::Written;
use types::state::{ReadError, Table};
use types::{OrderKey, Refusal};

use super::attributes::named_attributes;
use super::object;
use crate::context::{Run, Stop, bodies, fact, serving_row, versions};
use crate::draft::Draft;
use crate::query::{self, Name};
use crate::rows::key::{self, body_key};
use crate::rows::{BodyAt, ObjectRow, PartIndexRow};
use crate::{check, condition};

/// Writes an object from another one, at the place of its fact.
pub(crate) fn copy(run: &mut Run<'_>, op: &CopyObject, fact: &mut Fact) -> Result<Written, Stop> {
    let from = serving_row(&run.draft, &op.source.bucket, &op.source.key)?;
    let bucket = serving_row(&run.draft, &op.bucket, &op.key)?;
    let source = source(&run.draft, Name::of(&from, &op.source.bucket, &op.source.key, fact.order), &op.source)?;
    fact.detail.version = Some(source.order);
    fact::of_content(fact, &source);
    condition::judge_source(&op.source.condition, &source).map_err(Stop::Condition)?;
    check::ensure(source.len <= PUT_LEN_MAX, "the source of a copy is over 5 GiB: copy it in parts")?;
    // Only the gateway can decrypt such a source, and it writes the copy as a new object.
    check::ensure(
        source.attributes.customer_key.is_none(),
        "the source of the copy is encrypted with a customer's key",
    )?;
    if op.expect.is_some_and(|digest| digest != source.digest) {
        return Err(Refusal::SourceChanged.into());
    }

    let name = Name::of(&bucket, &op.bucket, &op.key, fact.order);
    let current = versions::current(&run.draft, name)?;
    fact.detail.predecessor = current.as_ref().map(|row| row.order);
    let same_key = op.source.bucket == op.bucket && op.source.key == op.key;
    let onto_itself = same_key && current.as_ref().is_some_and(|row| row.order == source.order);
    let changes_key = op.attributes.kms_scope() != source.attributes.kms_scope();
    let has_to_change = (changes_key && op.attributes.kms.is_some())
        || (bucket.encrypted && !source.encrypted)
        || op.attributes.storage_class != source.attributes.storage_class;
    let changes = op.metadata.is_some() || op.checksum.is_some() || op.replaces_tags || op.encrypted || has_to_change;
    if onto_itself && !changes {
        return Err(Refusal::CopyOntoItself.into());
    }
    condition::judge(&op.condition, current.as_ref()).map_err(Stop::Condition)?;

    let mut attributes = named_attributes(run, &bucket, &op.attributes)?;
    if !op.replaces_tags {
        attributes.tags.clone_from(&source.attributes.tags);
    }
    let order = fact.order;
    let content = match &op.anew {
        // The gateway that took the copy knows whether it has to be encrypted, unless that was said a moment ago.
        None if (op.encrypted || bucket.encrypted) && !source.encrypted => return Err(Refusal::NotEncrypted.into()),
        None if changes_key => return Err(Refusal::SourceChanged.into()),
        None => {
            // The shared body keys are locked with the source's data key.
            if let Some((new, old)) = attributes.kms.as_mut().zip(source.attributes.kms.as_ref()) {
                new.wrapped.clone_from(&old.wrapped);
            }
            shared(run, order, op, &source)?
        }
        Some(anew) => written_anew(run, order, op, anew, &source)?,
    };
    let row = ObjectRow {
        order,
        null: false,
        marker: false,
        metadata: op.metadata.clone().unwrap_or_else(|| source.metadata.clone()),
        null_below: None,
        attributes,
        restored: None,
        ..content
    };
    fact::of_content(fact, &row);
    let mut written = object::written(&bucket, &row);
    written.source_version = source.version_id();
    fact::tell(fact, run.command, fact::written(bucket.versioning, current.as_ref()));
    versions::write(&mut run.draft, name, bucket.versioning, current, row)?;
    Ok(written)
}

/// The source with its own body.
fn shared(run: &mut Run<'_>, order: OrderKey, op: &CopyObject, source: &ObjectRow) -> Result<ObjectRow, ReadError> {
    Ok(ObjectRow {
        checksum: op.checksum.clone().or_else(|| source.checksum.clone()),
        body: share(&mut run.draft, source, order)?,
        ..source.clone()
    })
}

/// The source with a body in one piece that the copy brings. That it is of the source's bytes is the word of the gateway that
/// read them; `expect` has held.
fn written_anew(
    run: &mut Run<'_>,
    order: OrderKey,
    op: &CopyObject,
    anew: &EncryptedBody,
    source: &ObjectRow,
) -> Result<ObjectRow, Refusal> {
    bodies::check_age(&anew.body, run.timestamp)?;
    check::ensure(anew.body.len() == source.len, "the body of a copy is not as long as its source")?;
    Ok(ObjectRow {
        digest: anew.digest,
        md5: anew.md5,
        parts: 0,
        checksum: op.checksum.clone(),
        body: bodies::attach(&mut run.draft, &anew.body, order, 0),
        encrypted: true,
        sealed_key: Some(anew.sealed_key.clone()),
        ..source.clone()
    })
}

fn source(draft: &Draft<'_>, name: Name<'_>, source: &Source) -> Result<ObjectRow, Stop> {
    let current = versions::current(draft, name)?;
    let row = match source.version {
        None => current.filter(|row| !row.marker).ok_or(Refusal::NoSuchKey)?,
        Some(version) => query::named_version(draft, name, current.as_ref(), version)?.ok_or(Refusal::NoSuchVersion)?,
    };
    if row.marker { Err(Refusal::DeleteMarker.into()) } else { Ok(row) }
}

/// Gives `order` a body of its own with the bytes of `source`.
pub(super) fn share(draft: &mut Draft<'_>, source: &ObjectRow, order: OrderKey) -> Result<BodyAt, ReadError> {
    let BodyAt::Parts(holder) = source.body else {
        return share_one(draft, &source.body, (source.order, 0), (order, 0));
    };
    for (number, mut part) in query::part_rows(draft, holder)? {
        part.body = share_one(draft, &part.body, (part.order, number), (order, number))?;
        part.order = order;
        draft.put_row(key::part(order, number), &part);
    }
    let index: PartIndexRow = draft.row(&key::part_index(holder))?.ok_or_else(|| lost("part index"))?;
    draft.put_row(key::part_index(order), &index);
    Ok(BodyAt::Parts(order))
}

fn share_one(
    draft: &mut Draft<'_>,
    body: &BodyAt,
    from: (OrderKey, u16),
    to: (OrderKey, u16),
) -> Result<BodyAt, ReadError> {
    match body {
        BodyAt::Inline => draft.share_body(&body_key(from.0, from.1), &body_key(to.0, to.1))?,
        BodyAt::Placed(placement) => {
            draft.put(Table::Catalog, key::reference(placement.id, to.0, to.1), bytes::Bytes::new());
        }
        BodyAt::Nothing | BodyAt::Parts(_) => {}
    }
    Ok(body.clone())
}

/// A row refers to another one that is not there: the state is broken.
fn lost(what: &str) -> ReadError {
    ReadError(format!("the {what} of an object is missing"))
}
