//! The messages with which a restored root recovers its rows from the other groups. From cluster version 9 on.

use minicbor::{Decode, Encode};

use super::exchange::{Generation, Page, Term};
use crate::OrderKey;
use crate::notify::Cursor;

/// A point in the history of the root's rows. Unlike outbox positions, the stamps of different groups can be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Stamp {
    /// The root's generation. It comes first, because the clock of a restored root may be behind.
    #[n(0)]
    pub generation: Option<Generation>,
    /// The root's command.
    #[n(1)]
    pub change: OrderKey,
}

/// What a restored root asks of a group before the group's [`Offer`]: to take no further rows from the root that it replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Pledge {
    /// The restored root's generation.
    #[n(0)]
    pub generation: Option<Generation>,
    /// The term and the newest entry of the group's outbox in the root's backup.
    #[n(1)]
    pub backed_up: (Term, u64),
    /// Just after the backup. A group without a stamp takes this one if its position is beyond `backed_up`.
    #[n(2)]
    pub stamp: Stamp,
}

/// Says how new the items of an [`Adoption`](super::Adoption) are, and which subjects the group lacks.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Offer {
    /// The interval. The group has no subject in it that is not among the items.
    #[n(0)]
    pub page: Page,
    /// The last point at which the group had all of the root's changes; `None` if there is none.
    #[n(1)]
    pub floor: Option<Stamp>,
    /// For each item, the point at which the root had these rows.
    #[n(2)]
    pub stamps: Vec<Option<Stamp>>,
    /// Whether the group has every bucket that the root had sent to it at `floor`. An orphan can keep one out.
    #[n(3)]
    pub has_all_buckets: bool,
    /// The end of the root's ledger, where events for a recovered notification target start. The root's member sets it.
    #[n(4)]
    pub ledger_end: Cursor,
}
