//! `*` The root's outboxes. An entry only names a subject, because a delivery carries the rows as they are by then.

use types::groups::{ITEM_LEN_MAX, Stamp, Subject, Term};
use types::state::{ReadError, Table};
use types::{GroupId, Timestamp};

use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups::{self, subject};
use crate::logic::{LOGIC_WITH_KEPT_COPIES, LOGIC_WITH_ROOT_RECOVERY};
use crate::rows::key::groups as place;
use crate::rows::{GroupRow, OutboxRow};

/// Tells the groups that copy a subject that a client has changed it.
pub(crate) fn publish(run: &mut Run<'_>, subject: &Subject) -> Result<(), Stop> {
    let recipients = groups::recipients(&run.draft, subject)?;
    if let (Subject::Bucket(_), Some(first)) = (subject, recipients.first()) {
        // An item that fits no command would block the outbox for good.
        let len = subject::read(&run.draft, subject.clone(), first.profile.group)?.rows_len();
        ensure(len <= ITEM_LEN_MAX, "the settings of a bucket with a location are limited to 3 MiB together")?;
    }
    send(run, recipients, subject);
    Ok(())
}

/// The same for a bucket whose task has ended, or that is being deleted. The bucket must still have its row.
pub(super) fn publish_bucket(run: &mut Run<'_>, bucket: &str) -> Result<(), ReadError> {
    let subject = Subject::Bucket(bucket.to_owned());
    let recipients = groups::recipients(&run.draft, &subject)?;
    send(run, recipients, &subject);
    Ok(())
}

/// Causes a delivery to all other groups once a restored root no longer waits for this one. Restored groups are read-only until then.
pub(super) fn publish_heard(run: &mut Run<'_>, heard: GroupId) -> Result<(), ReadError> {
    if run.command.logic >= LOGIC_WITH_KEPT_COPIES {
        let mut recipients = groups::recipients(&run.draft, &Subject::Rotation)?;
        recipients.retain(|row| row.profile.group != heard);
        send(run, recipients, &Subject::Rotation);
    }
    Ok(())
}

/// Begins a term of the root's generation after the current one and `above`, and stores the row. The group must then copy everything again.
pub(super) fn begin_term(run: &mut Run<'_>, mut row: GroupRow, above: Term) -> Result<(), ReadError> {
    let generation = groups::generation(&run.draft)?;
    let since = run.timestamp.max(Timestamp(row.outbox.term.since.max(above.since).0.saturating_add(1)));
    let salt = run.command.salt.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    (row.outbox.term, row.outbox.is_term_confirmed) = (Term { generation, since, salt }, false);
    // With an entry of its own, the term counts as a pending change. Any subject will do.
    send(run, vec![row], &Subject::Rotation);
    Ok(())
}

/// Deletes the entries of a group that is removed.
pub(super) fn clear(run: &mut Run<'_>, group: GroupId, row: &mut GroupRow) {
    for sequence in row.outbox.floor() + 1..=row.outbox.head {
        run.draft.delete(Table::Catalog, place::outbox_entry(group, sequence));
    }
    row.outbox.confirmed = row.outbox.head;
}

fn send(run: &mut Run<'_>, recipients: Vec<GroupRow>, subject: &Subject) {
    let entry = OutboxRow { subject: subject.clone(), at: run.timestamp };
    for mut row in recipients {
        row.outbox.head += 1;
        let stamp = Stamp { generation: row.outbox.term.generation, change: run.order(0) };
        row.outbox.stamp = (run.command.logic >= LOGIC_WITH_ROOT_RECOVERY).then_some(stamp);
        run.draft.put_row(place::outbox_entry(row.profile.group, row.outbox.head), &entry);
        run.draft.put_row(place::group(row.profile.group), &row);
    }
}
