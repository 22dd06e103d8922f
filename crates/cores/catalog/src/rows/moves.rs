//! The rows of a group that takes part in moves (`docs/internals/formats/moves.md`).

use minicbor::{Decode, Encode};
use types::groups::{Bookmark, FrozenBucket, GroupRefusal, Plan, Route, Shard, Span, Tenure, Transfer, Value};
use types::object::PlacementId;
use types::{GroupId, OrderKey, Refusal, ReplicaId, Timestamp};

use super::codec::{Row, is_default};
use super::history::History;

/// What one group holds of a bucket that is moving or has moved (`Xh`). It is never sent to another group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Holding {
    /// The command that created the bucket.
    #[n(0)]
    pub created: OrderKey,
    /// The group that stores this row.
    #[n(1)]
    pub here: GroupId,
    /// For each hash, the newest tenure that the root has ever delivered.
    #[n(2)]
    pub route: Route,
    /// Whether the root's last delivery had an older route, or none.
    #[n(3)]
    pub is_ahead: bool,
    /// The hashes that the route gives to this group, and whose rows it does not have or may not serve yet.
    #[n(4)]
    pub missing: Vec<Span>,
    /// The root's plan.
    #[n(5)]
    pub plan: Option<Plan>,
    /// Present in a source.
    #[n(6)]
    pub outgoing: Option<Outgoing>,
    /// Present in a target.
    #[n(7)]
    pub incoming: Option<Incoming>,
    /// The last source and its freeze, until that group has sent its events.
    #[n(8)]
    pub awaits_events: Option<(GroupId, OrderKey)>,
    /// Whether a transfer that has ended has left its queue or its pins.
    #[n(9)]
    pub has_traces: bool,
    /// While rows of keys that the group does not serve may be left: where their deletion continues.
    #[n(10)]
    pub leftovers: Option<Bookmark>,
    /// When the route last changed here.
    #[n(11)]
    pub changed: Timestamp,
    /// Hidden rows that must not be deleted yet.
    #[n(12)]
    pub kept: Option<KeptCopy>,
    /// From a restore until the root sends the bucket. The route may be that of a move which other restores have undone.
    #[cbor(n(13), skip_if = "is_default")]
    pub is_restored: bool,
    /// During that time, the tenure that the group had given away before its backup.
    #[n(14)]
    pub withdrawn: Option<Tenure>,
    /// The versions and the bytes of the kept copy, as the last complete search for leftovers has counted them.
    #[cbor(n(15), skip_if = "is_default")]
    pub kept_size: (u64, u64),
    /// The same for the present search, up to its bookmark.
    #[cbor(n(16), skip_if = "is_default")]
    pub counted: (u64, u64),
}

/// The rows of keys that a group does not serve, as they were when it last had them whole.
///
/// A *spare* copy follows the group's own handover, and lasts until the next backup. Any other copy is an *orphan*, and lasts until
/// an administrator adopts or purges it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct KeptCopy {
    /// Their hashes.
    #[n(0)]
    pub spans: Vec<Span>,
    /// The time of the handover, by the root's clock; `None` for an orphan.
    #[n(1)]
    pub spare_since: Option<Timestamp>,
    /// The history from the bucket's row, if all keys are in the copy.
    #[n(2)]
    pub history: Option<Box<History>>,
    /// If the rows came from another group, the time of its freeze. No write to these keys may precede it.
    #[n(3)]
    pub frozen_at: Option<Timestamp>,
}

/// See [`Holding::outgoing`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Outgoing {
    /// The transfer.
    #[n(0)]
    pub transfer: Transfer,
    /// The command that froze the span, and when the freeze should end.
    #[n(1)]
    pub frozen: Option<(OrderKey, Timestamp)>,
    /// The target's tenure, once the span is given away. Only the root's route or a restore ends this state.
    #[n(2)]
    pub given: Option<Tenure>,
}

impl Outgoing {
    /// The target's tenure, if the span was given away with its rows. A span that is ceded or yielded has no freeze of its own.
    pub(crate) fn given_with_rows(&self) -> Option<Tenure> {
        self.given.filter(|given| given.id != self.transfer.id)
    }
}

/// See [`Holding::incoming`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Incoming {
    /// The transfer.
    #[n(0)]
    pub transfer: Transfer,
    /// The node that started or last restored the source.
    #[n(1)]
    pub founder: ReplicaId,
    /// The last command that changed the bookmark.
    #[n(2)]
    pub step: OrderKey,
    /// Where the next page begins.
    #[n(3)]
    pub bookmark: Bookmark,
    /// Present while the group has every row as of a freeze.
    #[n(4)]
    pub complete: Option<FrozenBucket>,
    /// The versions that the first copy has stored, and their bytes.
    #[n(5)]
    pub copied: (u64, u64),
    /// Whether the root may have been restored since the transfer began. The source may then forget its handover.
    #[cbor(n(6), skip_if = "is_default")]
    pub is_in_doubt: bool,
}

/// What requests need to know of a [`Holding`]. Part of the bucket's row, which they read anyway.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Gate {
    /// The hashes that are being handed over.
    #[n(0)]
    pub closed: Option<Span>,
    /// The hashes whose rows a restore has lost.
    #[n(1)]
    pub missing: Vec<Span>,
    /// The hashes whose changes are queued.
    #[n(2)]
    pub leaving: Option<Span>,
    /// Whether the group may have rows of keys that it does not serve.
    #[n(3)]
    pub hides: bool,
    /// See [`Holding::is_busy`].
    #[n(4)]
    pub is_busy: bool,
    /// The time of the freeze after which the bucket's events must wait.
    #[n(5)]
    pub awaits_events: Option<Timestamp>,
    /// See [`Holding::changed`].
    #[n(6)]
    pub changed: Timestamp,
    /// Whether the group keeps a spare copy.
    #[cbor(n(7), skip_if = "is_default")]
    pub has_spare: bool,
    /// Whether it keeps an orphan.
    #[cbor(n(8), skip_if = "is_default")]
    pub has_orphan: bool,
    /// See [`Holding::kept_size`]. It does not count towards the bucket's usage.
    #[cbor(n(9), skip_if = "is_default")]
    pub kept_size: (u64, u64),
}

impl Gate {
    /// Whether the event of a write at this time must wait until the former group has sent its own.
    #[must_use]
    pub fn delays_event(&self, written: Timestamp) -> bool {
        self.awaits_events.is_some_and(|freeze| freeze < written)
    }
}

impl Holding {
    /// Whether a transfer runs here, or has left rows.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.outgoing.is_some() || self.incoming.is_some() || self.has_traces || self.leftovers.is_some()
    }

    /// Whether the route gives a hash to this group, and its rows are here.
    #[must_use]
    pub fn holds(&self, hash: u16) -> bool {
        self.route.at(hash).is_some_and(|shard| shard.group == self.here) && !self.lacks(hash)
    }

    /// Whether the kept copy has a hash.
    #[must_use]
    pub fn keeps(&self, hash: u16) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.spans.iter().any(|span| span.contains(hash)))
    }

    /// The time of the handover, if the group keeps a spare copy.
    #[must_use]
    pub fn spare_since(&self) -> Option<Timestamp> {
        self.kept.as_ref()?.spare_since
    }

    /// Whether the group keeps an orphan.
    #[must_use]
    pub fn has_orphan(&self) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.spare_since.is_none())
    }

    /// Whether the kept copy has keys that the group owns and cannot serve.
    #[must_use]
    pub fn can_adopt(&self) -> bool {
        self.missing.iter().flat_map(|span| span.hashes()).any(|hash| self.keeps(hash))
    }

    /// The spans of the kept copy that other groups own, each with its owner.
    #[must_use]
    pub fn kept_for_others(&self) -> Vec<(GroupId, Span)> {
        let mut found = Vec::new();
        for owner in self.route.groups().into_iter().filter(|owner| *owner != self.here) {
            let is_owned = |hash| self.keeps(hash) && self.route.at(hash).is_some_and(|shard| shard.group == owner);
            found.extend(Span::matching(is_owned).into_iter().map(|span| (owner, span)));
        }
        found
    }

    /// Whether the root's route has exactly the handovers that the kept copy follows. A restored root may not know them yet.
    #[must_use]
    pub fn is_copy_known_to(&self, created: OrderKey, route: &Route) -> bool {
        let owner = |route: &Route, hash| route.at(hash).map(Shard::owner);
        created == self.created
            && Span::ALL.hashes().all(|hash| !self.keeps(hash) || owner(route, hash) == owner(&self.route, hash))
    }

    /// Whether the kept copy prevents the transfer of a span into this group.
    pub(crate) fn blocks(&self, span: Span) -> bool {
        self.has_orphan() || span.hashes().any(|hash| self.keeps(hash))
    }

    pub(crate) fn hides_rows(&self) -> bool {
        self.incoming.is_some() || self.leftovers.is_some() || self.kept.is_some()
    }

    pub(crate) fn lacks(&self, hash: u16) -> bool {
        self.missing.iter().any(|span| span.contains(hash))
    }

    /// The freeze of a complete copy that the route has given to this group.
    #[must_use]
    pub fn arrived(&self) -> Option<OrderKey> {
        let freeze = self.incoming.as_ref()?.complete.as_ref()?.freeze;
        self.route.shards.iter().any(|shard| shard.group == self.here && shard.is_since(freeze)).then_some(freeze)
    }

    pub(crate) fn gate(&self) -> Gate {
        let frozen = self.outgoing.as_ref().filter(|outgoing| outgoing.frozen.is_some());
        let arriving = self.arrived().and(self.incoming.as_ref()).map(|incoming| incoming.transfer.span);
        let is_lost = |hash| self.lacks(hash) && arriving.is_none_or(|span| !span.contains(hash));
        Gate {
            closed: frozen.map(|outgoing| outgoing.transfer.span).or(arriving),
            missing: if self.missing.is_empty() { Vec::new() } else { Span::matching(is_lost) },
            leaving: self.outgoing.as_ref().map(|outgoing| outgoing.transfer.span),
            hides: self.hides_rows(),
            is_busy: self.is_busy(),
            awaits_events: self.awaits_events.map(|(_, freeze)| freeze.timestamp),
            changed: self.changed,
            has_spare: self.spare_since().is_some(),
            has_orphan: self.has_orphan(),
            kept_size: self.kept_size,
        }
    }
}

impl Gate {
    /// For a key that the route gives to this group, or with `None` for all of them.
    pub(super) fn admits(&self, key: Option<&str>) -> Result<(), Refusal> {
        let concerns = |span: &Span| key.is_none_or(|key| span.holds(key));
        if self.missing.iter().any(concerns) {
            return Err(GroupRefusal::Missing.into());
        }
        if self.closed.as_ref().is_some_and(concerns) { Err(GroupRefusal::Closing.into()) } else { Ok(()) }
    }
}

/// The buckets whose changes this group queues (`Xm`), each with its creation and the span that leaves.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct LeavingRow(#[n(0)] pub(crate) Vec<(String, OrderKey, Span)>);

/// A row that a command has changed (`Yq`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct QueuedRow {
    /// The key of that row.
    #[n(0)]
    pub(crate) key: Value,
    /// For an upload, the only part that has changed.
    #[n(1)]
    pub(crate) part: Option<u16>,
}

/// The name that a body of the source has in the target (`Yp`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct PinRow {
    #[n(0)]
    pub(crate) id: PlacementId,
    #[n(1)]
    pub(crate) placed_at: Timestamp,
}

row!(Holding, "holding");
row!(LeavingRow, "leaving buckets");
row!(QueuedRow, "queued change");
row!(PinRow, "pin");
