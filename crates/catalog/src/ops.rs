//! What each operation does. All of them decide first and change rows afterwards: whoever is refused has
//! changed nothing.

mod bucket;
pub(crate) mod cluster;
mod complete;
mod configure;
mod copy;
mod erase;
pub(crate) mod groups;
pub(crate) mod history;
mod identity;
pub(crate) mod object;
mod operate;
mod retained;
pub(crate) mod storage;
mod transaction;
mod upload;

use types::attributes::Attributes;
use types::command::Op;
use types::fact::Fact;
use types::object::Body;
use types::state::Table;
use types::{OrderKey, Outcome, Refusal, Timestamp};

use types::limits::PLACEMENT_AGE_NS_MAX;

pub(crate) use self::object::marker;
use crate::draft::Draft;
use crate::execute::{Run, Stop};
use crate::groups::subject;
use crate::lock;
use crate::rows::{BodyAt, BucketRow, body_key, key};

/// Applies a checked command. `fact` describes it; the operation adds what it finds.
pub(crate) fn apply(run: &mut Run<'_>, fact: &mut Fact) -> Result<Outcome, Stop> {
    let Some(subject) = subject::changed_by(&run.command.op) else { return dispatch(run, fact) };
    groups::ensure_root(run)?;
    let outcome = dispatch(run, fact)?;
    groups::publish(run, &subject)?;
    Ok(outcome)
}

fn dispatch(run: &mut Run<'_>, fact: &mut Fact) -> Result<Outcome, Stop> {
    let command = run.command;
    match &command.op {
        Op::Genesis(op) => cluster::genesis(run, op),
        Op::CreateBucket(op) => bucket::create(run, op, fact),
        Op::DeleteBucket(op) => bucket::delete(run, op, fact),
        Op::SetVersioning(op) => bucket::set_versioning(run, op),
        Op::PutObject(op) => object::put(run, op, fact).map(Outcome::Written),
        Op::DeleteObjects(op) => object::delete(run, op, fact),
        Op::CopyObject(op) => copy::copy(run, op, fact).map(Outcome::Written),
        Op::CreateUpload(op) => upload::create(run, op),
        Op::UploadPart(op) => upload::part(run, op, fact),
        Op::CompleteUpload(op) => complete::complete(run, op, fact),
        Op::AbortUpload(op) => upload::abort(run, op, fact),
        Op::Autopilot(op) => crate::autopilot::apply(run, op),
        Op::History(op) => history::apply(run, op, fact),
        Op::Group(op) => groups::apply(run, op, fact),
        Op::Notify(op) => crate::notify::apply(run, op),
        Op::PutAccessKey(op) => cluster::put_access_key(run, op),
        Op::DeleteAccessKey(op) => cluster::delete_access_key(run, op),
        Op::ChangeIdentity(op) => identity::change(run, op),
        Op::PutNode(op) => cluster::put_node(run, op),
        Op::AdmitNode(op) => cluster::admit_node(run, op, fact),
        Op::BeginEpoch(op) => cluster::begin_epoch(run, op),
        Op::Operate(op) => operate::operate(run, *op),
        Op::Barrier => Ok(Outcome::Done),
        Op::Batch(_) => unreachable!("`execute` takes a batch apart, and batches do not nest"),
        Op::PutZone(op) => cluster::put_zone(run, op),
        Op::ConfigureStorage(op) => storage::configure(run, op),
        Op::ConfigureBucket(op) => configure::bucket(run, op),
        Op::ChangeObject(op) => configure::object(run, op, fact),
        Op::Transact(op) => transaction::transact(run, op, fact),
        Op::Erase(op) => erase::erase(run, op, fact),
    }
}

/// The bucket, or the refusal that there is none.
fn bucket_row(draft: &Draft<'_>, name: &str) -> Result<BucketRow, Stop> {
    Ok(draft.row(&key::bucket(name))?.ok_or(Refusal::NoSuchBucket)?)
}

/// The bucket, if this group serves the key.
fn serving_row(draft: &Draft<'_>, bucket: &str, object: &str) -> Result<BucketRow, Stop> {
    let row = bucket_row(draft, bucket)?;
    row.admits(Some(object))?;
    Ok(row)
}

/// The attributes that a new version gets, of those that a client names now.
fn named_attributes(bucket: &BucketRow, given: &Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
    // An import keeps a retention that has ended.
    if given.imported.is_none() {
        lock::is_ahead(given.retention, now)?;
    }
    attributes(bucket, given, now)
}

/// The attributes that a new version gets. What a client named when it started an upload may be over by now.
fn attributes(bucket: &BucketRow, given: &Attributes, now: Timestamp) -> Result<Attributes, Refusal> {
    let acl = configure::object_acl(given.acl);
    lock::of_new(bucket.lock, Attributes { acl, ..given.clone() }, now)
}

/// A body must have been placed so recently that collection cannot have taken it: it takes nothing younger
/// than twice that age. A placing clock far ahead would void that bound, so it is refused alike.
fn check_age(body: &Body, now: Timestamp) -> Result<(), Refusal> {
    let Body::Placed(placement) = body else { return Ok(()) };
    let fresh = placement.placed_at >= now.minus_ns(PLACEMENT_AGE_NS_MAX)
        && placement.placed_at <= now.plus_ns(PLACEMENT_AGE_NS_MAX);
    if fresh { Ok(()) } else { Err(Refusal::PlacementTooOld) }
}

/// Keeps the bytes of a body, or a reference to them, for what `order` writes.
fn attach(draft: &mut Draft<'_>, body: &Body, order: OrderKey, number: u16) -> BodyAt {
    match body {
        Body::Inline(bytes) if bytes.is_empty() => BodyAt::Nothing,
        Body::Inline(bytes) => {
            draft.put(Table::Bodies, body_key(order, number).to_vec(), bytes.clone());
            BodyAt::Inline
        }
        Body::Placed(placement) => {
            draft.put(Table::Catalog, key::reference(placement.id, order, number), bytes::Bytes::new());
            BodyAt::Placed(placement.clone())
        }
    }
}
