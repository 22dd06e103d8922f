//! Counts the changed references to large bodies, by the first byte of the body's ID. Repair measures again where enough
//! has changed.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use types::state::{Table, Write};
use types::transaction::Operation;
use types::{Command, Op};

/// The changes since they were last taken.
#[derive(Default)]
pub struct Churn(Mutex<Changes>);

/// See [`Churn`].
#[derive(Default)]
pub struct Changes {
    /// The added and removed references under each first byte. Empty if there were none.
    pub counts: Vec<u64>,
    /// The first bytes of stored bodies that may have got a reference in another bucket, and so another placement.
    pub shared: BTreeSet<u8>,
}

impl Churn {
    /// Takes the changes since the last call.
    pub fn take(&self) -> Changes {
        std::mem::take(&mut self.0.lock())
    }

    /// Records the writes of a command, once readers can see them. `may_share` is the result of [`may_share`].
    pub(super) fn record(&self, writes: &[Write], may_share: bool) {
        for write in writes.iter().filter(|write| write.table == Table::Catalog) {
            let Some(body) = catalog::query::body_of_reference(&write.key) else { continue };
            let mut changes = self.0.lock();
            changes.counts.resize(256, 0);
            changes.counts[usize::from(body.0[0])] += 1;
            if may_share && write.value.is_some() {
                changes.shared.insert(body.0[0]);
            }
        }
    }
}

/// Whether a command may refer to a body that was stored for another bucket.
pub(super) fn may_share(command: &Command) -> bool {
    let crosses = |copy: &types::command::CopyObject| copy.anew.is_none() && copy.source.bucket != copy.bucket;
    command.parts().iter().any(|part| match &part.op {
        Op::CopyObject(copy) => crosses(copy),
        Op::Transact(all) => all.operations.iter().any(|one| matches!(one, Operation::Copy(copy) if crosses(copy))),
        Op::History(_) | Op::Group(_) => true,
        _ => false,
    })
}
