//! Notes the rows of a leaving span that a command has changed. It looks at the changes themselves, so no operation can forget it.
//!
//! An entry is named by its command, and so belongs to that command's slots.

use bytes::Bytes;
use types::groups::Value;
use types::state::{ReadError, StateRead, Table};
use types::{Op, Outcome};

use crate::context::Run;
use crate::groups::moves::kinds::{self, CURRENT};
use crate::query;
use crate::rows::key::{self, moves as place};
use crate::rows::{LeavingRow, QueuedRow};

/// Only commands for groups change this row.
pub(crate) fn leaving(state: &dyn StateRead) -> Result<LeavingRow, ReadError> {
    Ok(query::row(state, place::LEAVING)?.unwrap_or_default())
}

pub(crate) fn note(run: &mut Run<'_>, op: &Op, outcome: &Outcome, leaving: &LeavingRow) -> Result<(), ReadError> {
    for (bucket, created, span) in &leaving.0 {
        let mut changed = Vec::new();
        for table in [Table::Catalog, Table::Retry] {
            for (row, exists) in run.draft.changes(table) {
                let tag = row.first().copied().unwrap_or_default();
                if kinds::table(tag) == table && kinds::belongs(row, (bucket, *created), *span)? {
                    // A version reaches its new row before its old one goes, so that the target keeps its bytes.
                    let rank = (!exists, tag == CURRENT);
                    changed.push((rank, QueuedRow { key: Value(Bytes::copy_from_slice(row)), part: None }));
                }
            }
        }
        // Any other change of parts also changes the row that holds them.
        if let Op::UploadPart(part) = op
            && part.bucket == *bucket
            && !matches!(outcome, Outcome::Refused(_))
            && span.holds(&part.key)
        {
            let key = Value(key::upload(bucket, &part.key, part.upload).into());
            changed.push(((false, false), QueuedRow { key, part: Some(part.number) }));
        }
        changed.sort_by_key(|(rank, _)| *rank);
        let prefix = place::queued_by(bucket, run.order(0));
        for (number, (_, row)) in (0_u32..).zip(changed) {
            run.draft.put_row([&prefix[..], &number.to_be_bytes()].concat(), &row);
        }
    }
    Ok(())
}
