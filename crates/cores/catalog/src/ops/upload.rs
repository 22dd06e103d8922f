//! Multipart uploads: starting one, storing parts, dropping one. An upload and its parts live in the slot of
//! their key: parts are found only through the upload's row.

use types::command::{AbortUpload, CreateUpload, UploadPart};
use types::fact::Fact;
use types::state::Table;
use types::{OrderKey, Outcome, Refusal};

use super::attributes::named_attributes;
use super::{lifecycle, object};
use crate::context::{Run, Stop, bodies, serving_row};
use crate::draft::Draft;
use crate::rows::{PartRow, UploadRow, hex, key};
use crate::{check, query};

/// Starts an upload. Its id is the order key of the command.
pub(crate) fn create(run: &mut Run<'_>, op: &CreateUpload) -> Result<Outcome, Stop> {
    let bucket = serving_row(&run.draft, &op.bucket, &op.key)?;
    // Refused now rather than when all is uploaded.
    named_attributes(run, &bucket, &op.attributes)?;
    let upload = run.order(0);
    let row = UploadRow {
        principal: run.command.principal.clone(),
        metadata: op.metadata.clone(),
        checksum: op.checksum,
        attributes: op.attributes.clone(),
        encrypted: op.encrypted || bucket.encrypted,
    };
    run.draft.put_row(key::upload(&op.bucket, &op.key, upload), &row);
    Ok(Outcome::UploadCreated(upload))
}

/// The upload of this key, or the refusal that there is none.
pub(super) fn row(draft: &Draft<'_>, bucket: &str, object: &str, upload: OrderKey) -> Result<UploadRow, Stop> {
    Ok(draft.row(&key::upload(bucket, object, upload))?.ok_or(Refusal::NoSuchUpload)?)
}

/// Adds or replaces a part.
pub(crate) fn part(run: &mut Run<'_>, op: &UploadPart, fact: &mut Fact) -> Result<Outcome, Stop> {
    serving_row(&run.draft, &op.bucket, &op.key)?;
    bodies::check_age(&op.body, run.timestamp)?;
    let upload = row(&run.draft, &op.bucket, &op.key, op.upload)?;
    object::encrypted(upload.encrypted, op.sealed_key.as_ref())?;
    check::locked_key(upload.attributes.kms.as_deref(), op.sealed_key.as_ref())?;
    let matches = op.salt.is_some() == upload.attributes.customer_key.is_some();
    check::ensure(matches, "a part is encrypted with a customer's key if and only if its upload is")?;
    let place = key::part(op.upload, op.number);
    if let Some(replaced) = run.draft.row::<PartRow>(&place)? {
        fact.detail.predecessor = Some(replaced.order);
        bodies::remove_part(&mut run.draft, op.upload, op.number, &replaced);
    }
    let order = run.order(0);
    let part = PartRow {
        order,
        len: op.len,
        digest: op.digest,
        md5: op.md5,
        checksum: op.checksum.clone(),
        body: bodies::attach(&mut run.draft, &op.body, order, op.number),
        sealed_key: op.sealed_key.clone(),
        salt: op.salt,
    };
    run.draft.put_row(place, &part);
    Ok(Outcome::PartStored(hex(&op.md5)))
}

/// Drops an upload and its parts.
pub(crate) fn abort(run: &mut Run<'_>, op: &AbortUpload, fact: &mut Fact) -> Result<Outcome, Stop> {
    serving_row(&run.draft, &op.bucket, &op.key)?;
    row(&run.draft, &op.bucket, &op.key, op.upload)?;
    if op.expired {
        let rules = lifecycle::of_bucket(&run.draft, &op.bucket)?;
        lifecycle::judge_upload(rules.as_ref(), op, run.timestamp, fact)?;
    }
    for (number, part) in query::part_rows(&run.draft, op.upload)? {
        bodies::remove_part(&mut run.draft, op.upload, number, &part);
    }
    run.draft.delete(Table::Catalog, key::upload(&op.bucket, &op.key, op.upload));
    Ok(Outcome::Done)
}
