//! The messages between a group and the root: the group sends a [`Report`], and the root returns a [`Reply`].

use minicbor::{Decode, Encode};

use super::moves::{Claim, Value};
use super::recovery::{Offer, Pledge, Stamp};
use crate::command::PutNode;
use crate::identity::Rotation;
use crate::{Epoch, GroupId, OrderKey, Outcome, ReplicaId, Timestamp};

/// Rows of the root that are copied together. A full copy sends subjects in this order, so identities precede buckets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub enum Subject {
    /// The rotation of the cluster key.
    #[n(0)]
    Rotation,
    /// An access key.
    #[n(1)]
    Key(#[n(0)] String),
    /// A role.
    #[n(2)]
    Role(#[n(0)] String),
    /// A revoked gateway token.
    #[n(3)]
    Token(#[n(0)] u64),
    /// A notification target.
    #[n(4)]
    Target(#[n(0)] String),
    /// A registered KMS key. From cluster version 8 on.
    #[n(10)]
    KmsKey(#[n(0)] String),
    /// The secret that a command took from an access key. It never changes. From cluster version 9 on.
    #[n(11)]
    RetiredSecret(#[n(0)] String, #[n(1)] OrderKey),
    /// A bucket with its documents, lifecycle and notification rules.
    #[n(5)]
    Bucket(#[n(0)] String),
}

/// A root between two restores. A group that has followed one generation refuses all earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Generation {
    /// The root's only member after the restore. Its number is above those of the members that it replaces, whatever its clock says.
    #[n(0)]
    pub founder: ReplicaId,
    /// When it began. Two restores of one backup can have the same founder.
    #[n(1)]
    pub since: Timestamp,
}

/// A period in which the sequence numbers of an outbox only rise. A group never returns to an earlier term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Term {
    /// `None` until the root is restored with cluster version 7. It is the first field because it decides the order of terms.
    #[n(2)]
    pub generation: Option<Generation>,
    /// When it began, or just after the term before it.
    #[n(0)]
    pub since: Timestamp,
    /// From the salt of the command that began it. Two restores of one backup can have the same timestamp.
    #[n(1)]
    pub salt: u64,
}

/// How much of the root's state a group has copied.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Position {
    /// The term of `sequence`.
    #[n(0)]
    pub term: Term,
    /// The last outbox entry that the group needs no more, once its full copy is complete.
    #[n(1)]
    pub sequence: u64,
    /// The progress of the full copy.
    #[n(2)]
    pub phase: Phase,
}

/// The progress of a full copy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum Phase {
    /// It has not begun.
    #[default]
    #[n(0)]
    Start,
    /// It has reached this subject.
    #[n(1)]
    After(#[n(0)] Subject),
    /// It is complete, and the group follows its outbox.
    #[n(2)]
    Complete,
}

/// What a member tells the root about its group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Report {
    /// The group.
    #[n(0)]
    pub group: GroupId,
    /// [`Profile::added`], once the group knows it.
    #[n(1)]
    pub added: Option<OrderKey>,
    /// The node that started the group or last restored it.
    #[n(2)]
    pub founder: ReplicaId,
    /// The group's last command that changed its position.
    #[n(3)]
    pub step: OrderKey,
    /// Its position.
    #[n(4)]
    pub position: Position,
    /// Its results of the root's tasks.
    #[n(5)]
    pub verdicts: Vec<Verdict>,
    /// Buckets with contents that the root does not know in this group; at most [`ORPHANS_MAX`](super::ORPHANS_MAX).
    #[n(6)]
    pub orphans: Vec<String>,
    /// Its epoch.
    #[n(7)]
    pub epoch: Epoch,
    /// The members of that epoch.
    #[n(8)]
    pub members: Vec<PutNode>,
    /// The highest replica number that it has given out.
    #[n(9)]
    pub highest: ReplicaId,
    /// Its cluster version.
    #[n(10)]
    pub logic: u32,
    /// The stage of a key rotation that all its members have applied, if the sender knows one.
    #[n(11)]
    pub rotation: Option<Rotation>,
    /// Routes that the root must record; at most [`CLAIMS_MAX`](super::CLAIMS_MAX). From cluster version 7 on.
    #[cbor(n(12), skip_if = "Vec::is_empty")]
    pub claims: Vec<Claim>,
}

/// A group's result of a task: closing a bucket, forking one, or changing its versioning.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Verdict {
    /// The root's command that began the task.
    #[n(0)]
    pub task: OrderKey,
    /// `Done`, `Snapshot` or `Refused`.
    #[n(1)]
    pub outcome: Outcome,
}

/// The root's response to a [`Report`]. Its items have at most [`super::DELIVERY_LEN_MAX`] bytes, or it has a single item, which
/// [`super::ITEM_LEN_MAX`] limits. The transport between groups refuses any response over 16 MiB.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Reply {
    /// The group has everything.
    #[n(0)]
    Current,
    /// The next changes.
    #[n(1)]
    Deliver(#[n(0)] Box<Delivery>),
    /// The group was removed or replaced by a restore, or its number belongs to another group. It must stop serving.
    #[n(2)]
    Dismissed,
    /// The group is ahead of this root, which a restored root has probably replaced. This is no contact with the root.
    #[n(3)]
    Superseded,
    /// The group must first be upgraded to this cluster version. This is no contact with the root either.
    #[n(4)]
    Outdated(#[n(0)] u32),
    /// The root's backup predates the group, which must send its [`Adoption`]. From cluster version 7 on.
    #[n(5)]
    Unknown,
    /// The root was restored. The group must execute the pledge, and then send its rows as pages with an [`Offer`]. This and
    /// the next reply exist from cluster version 9 on.
    #[n(6)]
    Recover(#[n(0)] Pledge),
    /// The restored root waits for the rows of other groups. This is no contact with the root.
    #[n(7)]
    Waiting,
}

/// One page of what a group tells a restored root.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Adoption {
    /// The group's report.
    #[n(0)]
    pub report: Report,
    /// `None` if the group has never had a delivery.
    #[n(1)]
    pub profile: Option<Profile>,
    /// The rows that the group has copied, by strictly rising subject.
    #[n(2)]
    pub items: Vec<Item>,
    /// `None` below cluster version 9. The items are then only buckets, and a page without any is the last.
    #[n(3)]
    pub offer: Option<Offer>,
}

/// Rows of the root, as they were when it responded.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Delivery {
    /// [`Report::step`]. The delivery applies only if the group's position has not changed since.
    #[n(0)]
    pub follows: OrderKey,
    /// The recipient.
    #[n(1)]
    pub profile: Profile,
    /// The current term.
    #[n(2)]
    pub term: Term,
    /// The last outbox entry that this covers; for a page, the newest entry when the full copy began.
    #[n(3)]
    pub sequence: u64,
    /// Present in a full copy. Subjects in the page's interval that are not among the items do not exist.
    #[n(4)]
    pub page: Option<Page>,
    /// In a page, by strictly rising subject; otherwise in the order of the outbox.
    #[n(5)]
    pub items: Vec<Item>,
    /// Whether the routes may be out of date even after this delivery: more changes follow, or a restored root has not heard from
    /// another group. From cluster version 8 on.
    #[cbor(n(6), skip_if = "core::ops::Not::not")]
    pub is_provisional: bool,
    /// The root's default inline limit, in the first delivery to a new group. From cluster version 8 on.
    #[n(7)]
    pub inline_limit: Option<u32>,
    /// The point at which the root had these rows. From cluster version 9 on.
    #[n(8)]
    pub stamp: Option<Stamp>,
    /// With a stamp: whether `sequence` is the newest entry of the outbox.
    #[cbor(n(9), skip_if = "core::ops::Not::not")]
    pub is_latest: bool,
}

/// The interval of subjects that a page of a full copy replaces.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Page {
    /// It starts after this subject; `None` for the first page.
    #[n(0)]
    pub after: Option<Subject>,
    /// Whether it has no upper end. Otherwise it ends with the last item.
    #[n(1)]
    pub is_last: bool,
}

/// What a group knows about itself from the root.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Profile {
    /// Its number.
    #[n(0)]
    pub group: GroupId,
    /// The command that added it. A restored root could give the number to another group.
    #[n(1)]
    pub added: OrderKey,
    /// Its name.
    #[n(2)]
    pub name: String,
    /// The regions that it is limited to; empty for any.
    #[n(3)]
    pub regions: Vec<String>,
}

/// All rows of one subject.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Item {
    /// The subject.
    #[n(0)]
    pub subject: Subject,
    /// The value of each row that the subject can have, in the order of the format; empty where there is no such row.
    #[n(1)]
    pub rows: Vec<Value>,
}

impl Item {
    /// Bytes of its rows.
    #[must_use]
    pub fn rows_len(&self) -> usize {
        self.rows.iter().map(|value| value.0.len()).sum()
    }
}

/// Rows hold sealed secrets, which must not reach a log.
impl core::fmt::Debug for Item {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:?} ({} bytes)", self.subject, self.rows_len())
    }
}
