//! The rows that say how new a copy of the root's rows is (`docs/internals/formats/groups-recovery.md`).

use minicbor::{Decode, Encode};
use types::groups::{Generation, Stamp, Subject};
use types::{GroupId, Timestamp};

use super::codec::Row;

/// How new the copied rows of a group are. Part of its standing from its first stamped delivery or its first pledge on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Freshness {
    /// The last point at which the group had all of the root's changes. Subjects that have arrived since have a mark.
    #[n(0)]
    pub floor: Option<Stamp>,
    /// Whether the group has since asked for a full copy, and so may lack a bucket that the root had sent.
    #[n(1)]
    pub may_lack_buckets: bool,
    /// Present if the root may not know all settings of the group's buckets, because the group was restored or has followed a
    /// root below cluster version 9. It is the time of that root's last restore, or 0.
    #[n(2)]
    pub guarded_since: Option<Timestamp>,
}

/// A subject that is newer than the floor (`Xa`). It may be absent.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct StampRow {
    #[n(0)]
    pub(crate) subject: Subject,
    #[n(1)]
    pub(crate) stamp: Stamp,
    /// In the root, for a recovered bucket: the groups that copied it at that point.
    #[n(2)]
    pub(crate) groups: Vec<GroupId>,
}

/// Exists in a restored root until every group has offered its rows, and stays in one that knew no group (`Xr`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct RecoveryRow {
    /// How new the rows of the backup are.
    #[n(0)]
    pub(crate) floor: Stamp,
    /// The groups without whose rows the root neither sends nor changes anything.
    #[n(1)]
    pub(crate) awaited: Vec<GroupId>,
    /// At most one for each group.
    #[n(2)]
    pub(crate) heard: Vec<Heard>,
    /// Whether the root has continued without a group.
    #[n(3)]
    pub(crate) has_continued: bool,
    /// The marks that clients' changes have added since.
    #[n(4)]
    pub(crate) marks: u32,
    /// Whether a group that was not restored has offered all its rows. The root then has every acknowledged revocation.
    #[n(5)]
    pub(crate) has_revocations: bool,
    /// The generation of a root that knew no group to wait for. It marks every change, in case a newer group reports.
    #[n(6)]
    pub(crate) alone: Option<Generation>,
}

/// What the pages of one group say of the subjects that were not in them.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Heard {
    #[n(0)]
    pub(crate) group: GroupId,
    /// They did not exist at this point.
    #[n(1)]
    pub(crate) floor: Stamp,
    /// The end of the last page; `None` once all have arrived.
    #[n(2)]
    pub(crate) until: Option<Subject>,
    /// Whether that also holds for the group's buckets.
    #[n(3)]
    pub(crate) has_all_buckets: bool,
}

impl Heard {
    pub(crate) fn covers(&self, subject: &Subject) -> bool {
        self.until.as_ref().is_none_or(|until| subject <= until)
    }
}

row!(StampRow, "stamp of a subject");
row!(RecoveryRow, "recovery");
