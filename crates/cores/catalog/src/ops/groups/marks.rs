//! `*` Marks: the stamps of the subjects that are newer than the floor of a group or a restored root.

use types::GroupId;
use types::groups::{Stamp, Subject};
use types::state::{ReadError, Table};

use crate::context::Run;
use crate::groups::recovery::{mark_key, marks};
use crate::rows::StampRow;

pub(super) fn get(run: &Run<'_>, subject: &Subject) -> Result<Option<StampRow>, ReadError> {
    run.draft.row(&mark_key(subject))
}

pub(super) fn set(run: &mut Run<'_>, subject: &Subject, stamp: Stamp, groups: Vec<GroupId>) {
    run.draft.put_row(mark_key(subject), &StampRow { subject: subject.clone(), stamp, groups });
}

pub(super) fn clear(run: &mut Run<'_>) -> Result<(), ReadError> {
    for row in marks(&run.draft)? {
        run.draft.delete(Table::Catalog, mark_key(&row.subject));
    }
    Ok(())
}
