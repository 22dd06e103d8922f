//! Keys of the rows for several groups (`docs/internals/formats/groups.md`).

use types::groups::OUTBOX_MAX;
use types::{GroupId, OrderKey};

pub(crate) const BACKUPS: &[u8] = b"Xb";
pub(crate) const SCHEDULE: &[u8] = b"Xc";
pub(crate) const DIRECTORY: &[u8] = b"Xd";
pub(crate) const RECOVERY: &[u8] = b"Xr";
pub(crate) const ALL_MARKS: &[u8] = b"Xa";
pub(crate) const STANDING: &[u8] = b"Xs";
pub(crate) const ALL_GROUPS: &[u8] = b"Xg";
pub(crate) const ALL_LOCATIONS: &[u8] = b"Xl";
pub(crate) const ALL_RETAINED_ROUTES: &[u8] = b"Xk";
pub(crate) const ALL_TASKS: &[u8] = b"Xt";
pub(crate) const ALL_VERDICTS: &[u8] = b"Xv";
pub(crate) const ALL_ORPHANS: &[u8] = b"Xx";

pub(crate) fn group(group: GroupId) -> Vec<u8> {
    [ALL_GROUPS, &group.0.to_be_bytes()].concat()
}

pub(crate) fn location(name: &str) -> Vec<u8> {
    [ALL_LOCATIONS, name.as_bytes()].concat()
}

/// An outbox is a ring: an entry overwrites the one [`OUTBOX_MAX`] before it.
pub(crate) fn outbox_entry(group: GroupId, sequence: u64) -> Vec<u8> {
    [b"Xo", &group.0.to_be_bytes()[..], &(sequence % OUTBOX_MAX).to_be_bytes()[6..]].concat()
}

pub(crate) fn task(task: OrderKey) -> Vec<u8> {
    [ALL_TASKS, &task.to_bytes()].concat()
}

/// The groups that held deleted buckets of this name.
pub(crate) fn former_owners(bucket: &str) -> Vec<u8> {
    [b"Xf", bucket.as_bytes()].concat()
}

pub(crate) fn retained_route(bucket: &str) -> Vec<u8> {
    [ALL_RETAINED_ROUTES, bucket.as_bytes()].concat()
}

pub(crate) fn verdict(bucket: &str) -> Vec<u8> {
    [ALL_VERDICTS, bucket.as_bytes()].concat()
}

pub(crate) fn orphan(bucket: &str) -> Vec<u8> {
    [ALL_ORPHANS, bucket.as_bytes()].concat()
}
