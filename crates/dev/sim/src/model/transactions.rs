//! Transactions: a model that can be put back as it was.

use types::outcome::{Aborted, Changed, Part};
use types::transaction::{Operation, Transact};
use types::{Outcome, Refusal};

use super::objects::delete_one;
use super::{Model, Place};

impl Model {
    pub(super) fn transact(&mut self, place: Place<'_>, op: &Transact) -> Outcome {
        let before = self.buckets.clone();
        self.operate(place, op).unwrap_or_else(|aborted| {
            self.buckets = before;
            Outcome::Aborted(aborted)
        })
    }

    fn operate(&mut self, place: Place<'_>, op: &Transact) -> Result<Outcome, Aborted> {
        for (index, compare) in (0..).zip(&op.compares) {
            let judged = self.bucket(&compare.bucket).and_then(|bucket| bucket.judge(&compare.key, &compare.condition));
            judged.map_err(|refusal| Aborted { part: Part::Compare(index), refusal })?;
        }
        let mut changes = Vec::new();
        for (index, operation) in (0..).zip(&op.operations) {
            let place = Place { operation: changes.len(), ..place };
            let changed = self.change(place, operation);
            changes.push(changed.map_err(|refusal| Aborted { part: Part::Operation(index), refusal })?);
        }
        self.facts += changes.len() as u64 - 1;
        Ok(Outcome::Transacted(changes))
    }

    fn change(&mut self, place: Place<'_>, operation: &Operation) -> Result<Changed, Refusal> {
        let written = match operation {
            Operation::Put(op) => self.put(place, op)?,
            Operation::Copy(op) => self.copy(place, op)?,
            Operation::Delete { bucket, item } => {
                let deleted = delete_one(self.bucket(bucket)?, place.order(0), item);
                return deleted.refused.clone().map_or(Ok(Changed::Deleted(deleted)), Err);
            }
        };
        match written {
            Outcome::Written(written) => Ok(Changed::Written(written)),
            other => unreachable!("a write gives {other:?}"),
        }
    }
}
