//! Transactions: every compare is judged on the state before; then all operations are done, or none.

use types::fact::Fact;
use types::limits::COMMAND_ROWS_MAX;
use types::outcome::{Aborted, Changed, Part};
use types::transaction::{Compare, Operation, Transact};
use types::{Outcome, Refusal};

use super::{copy, object};
use crate::condition;
use crate::context::{Run, Stop, fact, serving_row, versions};
use crate::query::Name;

/// Does all operations of a transaction, each with a fact of its own; or says what stands against it.
pub(crate) fn transact(run: &mut Run<'_>, op: &Transact, whole: &mut Fact) -> Result<Outcome, Stop> {
    for (index, compare) in (0..).zip(&op.compares) {
        judge(run, compare, whole).map_err(|stop| aborted(stop, Part::Compare(index)))?;
    }
    let mut changes = Vec::with_capacity(op.operations.len());
    for (index, operation) in (0..).zip(&op.operations) {
        let mut told = fact::of_operation(whole, run.order(changes.len()), operation);
        match operate(run, operation, &mut told) {
            Ok(change) => changes.push(change),
            Err(stop) => {
                (whole.bucket, whole.key, whole.detail.condition) = (told.bucket, told.key, None);
                return Err(aborted(stop, Part::Operation(index)));
            }
        }
        run.facts.push(told);
    }
    Ok(Outcome::Transacted(changes))
}

/// Whether a compare holds. Nothing of the transaction is done yet. `whole` tells of the last one that was judged.
fn judge(run: &Run<'_>, compare: &Compare, whole: &mut Fact) -> Result<(), Stop> {
    fact::compare(whole, compare);
    let bucket = serving_row(&run.draft, &compare.bucket, &compare.key)?;
    let current = versions::current(&run.draft, Name::of(&bucket, &compare.bucket, &compare.key, whole.order))?;
    condition::judge(&compare.condition, current.as_ref()).map_err(Stop::Condition)
}

fn operate(run: &mut Run<'_>, operation: &Operation, told: &mut Fact) -> Result<Changed, Stop> {
    if run.draft.changed() >= COMMAND_ROWS_MAX {
        return Err(Refusal::TooManyRows.into());
    }
    match operation {
        Operation::Put(put) => object::put(run, put, told).map(Changed::Written),
        Operation::Copy(copy) => copy::copy(run, copy, told).map(Changed::Written),
        Operation::Delete { bucket, item } => {
            let row = serving_row(&run.draft, bucket, &item.key)?;
            object::delete_one(run, &row, bucket, item, told).map(Changed::Deleted)
        }
    }
}

fn aborted(stop: Stop, part: Part) -> Stop {
    match stop {
        // These refuse the request for the group that it reached, not for one of its parts.
        Stop::Refused(Refusal::WrongGroup | Refusal::Group(_)) => stop,
        Stop::Refused(refusal) => Stop::Aborted(Aborted { part, refusal }, false),
        Stop::Condition(refusal) => Stop::Aborted(Aborted { part, refusal }, true),
        stop @ (Stop::Read(_) | Stop::Unsettled | Stop::Replay(_) | Stop::Aborted(..)) => stop,
    }
}
