//! Passes a checked command to its operation.

use types::Outcome;
use types::command::Op;
use types::fact::Fact;

use crate::context::{Run, Stop};
use crate::groups::subject;
use crate::ops::{
    autopilot, bucket, cluster, complete, configure, copy, erase, groups, history, identity, new_bucket, notify,
    object, operate, standing, storage, transaction, upload,
};

/// Applies a checked command. `fact` describes it; the operation adds what it finds.
pub(super) fn apply(run: &mut Run<'_>, fact: &mut Fact) -> Result<Outcome, Stop> {
    let Some(subject) = subject::changed_by(&run.command.op) else { return dispatch(run, fact) };
    standing::ensure_root(run)?;
    groups::before_change(run, &subject)?;
    let outcome = dispatch(run, fact)?;
    groups::publish(run, &subject)?;
    Ok(outcome)
}

fn dispatch(run: &mut Run<'_>, fact: &mut Fact) -> Result<Outcome, Stop> {
    let command = run.command;
    match &command.op {
        Op::Genesis(op) => cluster::genesis(run, op),
        Op::CreateBucket(op) => new_bucket::create(run, op, fact),
        Op::DeleteBucket(op) => bucket::delete(run, op, fact),
        Op::SetVersioning(op) => bucket::set_versioning(run, op),
        Op::PutObject(op) => object::put(run, op, fact).map(Outcome::Written),
        Op::DeleteObjects(op) => object::delete(run, op, fact),
        Op::CopyObject(op) => copy::copy(run, op, fact).map(Outcome::Written),
        Op::CreateUpload(op) => upload::create(run, op),
        Op::UploadPart(op) => upload::part(run, op, fact),
        Op::CompleteUpload(op) => complete::complete(run, op, fact),
        Op::AbortUpload(op) => upload::abort(run, op, fact),
        Op::Autopilot(op) => autopilot::apply(run, op),
        Op::History(op) => history::apply(run, op, fact),
        Op::Group(op) => groups::apply(run, op, fact),
        Op::Notify(op) => notify::apply(run, op),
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
