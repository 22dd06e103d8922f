//! The map: which groups a cluster has, and which of them hold a bucket.

use minicbor::{Decode, Encode};

use super::GROUPS_MAX;
use crate::command::PutNode;
use crate::limits::NARROW_SLOTS;
use crate::{GroupId, OrderKey, Slot};

/// What a node or a gateway needs to route requests. A cached map is only a hint: the owner checks every request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Map {
    /// The root's last command that changed the map. It rises, except possibly when the root is restored.
    #[n(0)]
    pub version: OrderKey,
    /// The groups that were not removed, by number. The root is the first.
    #[n(1)]
    pub groups: Vec<GroupInfo>,
    /// The locations, by name.
    #[n(2)]
    pub locations: Vec<Location>,
    /// The location of buckets that are created without one; `None` for the root.
    #[n(3)]
    pub default_location: Option<String>,
    /// The buckets that have a location, by name. All others are in the root.
    #[n(4)]
    pub buckets: Vec<(String, Route)>,
    /// The groups that have begun or completed to hand over their ledgers, by number.
    #[cbor(n(5), skip_if = "Vec::is_empty")]
    pub inheritances: Vec<Inheritance>,
}

/// A ledger of which another group has a copy.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Inheritance {
    /// The group that wrote it.
    #[n(0)]
    pub group: GroupId,
    /// Its name.
    #[n(1)]
    pub name: String,
    /// The group with the copy.
    #[n(2)]
    pub heir: GroupId,
    /// Whether the copy is complete and the group is removed, so that the heir serves the ledger.
    #[n(3)]
    pub is_retired: bool,
}

impl Map {
    /// The route of a bucket; `None` if it is in the root or does not exist.
    #[must_use]
    pub fn route(&self, bucket: &str) -> Option<&Route> {
        let found = self.buckets.binary_search_by(|(name, _)| name.as_str().cmp(bucket));
        found.ok().map(|index| &self.buckets[index].1)
    }

    /// The group that holds a key.
    #[must_use]
    pub fn owner(&self, bucket: &str, key: &str) -> GroupId {
        self.route(bucket).map_or(GroupId::ROOT, |route| route.owner(key))
    }

    /// The group with this number.
    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&GroupInfo> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// The removed groups whose ledgers are still served.
    pub fn retired(&self) -> impl Iterator<Item = &Inheritance> {
        self.inheritances.iter().filter(|ledger| ledger.is_retired)
    }

    /// The newest of those with this name or number, unless a present group has that name.
    #[must_use]
    pub fn find_retired(&self, text: &str) -> Option<&Inheritance> {
        let named = self.retired().filter(|ledger| ledger.name == text || text.parse() == Ok(ledger.group.0));
        named.max_by_key(|ledger| ledger.group).filter(|_| self.find_group(text).is_none())
    }

    /// The group that serves the ledger of a present or removed group.
    #[must_use]
    pub fn ledger_keeper(&self, id: GroupId) -> Option<GroupId> {
        self.group(id).map(|_| id).or_else(|| Some(self.retired().find(|ledger| ledger.group == id)?.heir))
    }

    /// The group with this name, or with this number in decimal.
    #[must_use]
    pub fn find_group(&self, text: &str) -> Option<&GroupInfo> {
        self.groups.iter().find(|group| group.name == text || text.parse() == Ok(group.id.0))
    }
}

/// A group in the [`Map`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct GroupInfo {
    /// Its number.
    #[n(0)]
    pub id: GroupId,
    /// Its name.
    #[n(1)]
    pub name: String,
    /// The regions that it is limited to; empty for any.
    #[n(2)]
    pub regions: Vec<String>,
    /// Its state.
    #[n(3)]
    pub state: GroupState,
    /// Its members as last reported, with their signing keys, regions and mesh addresses.
    #[n(4)]
    pub members: Vec<PutNode>,
}

/// The stages of a group's life, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum GroupState {
    /// It has no node yet.
    #[default]
    #[n(0)]
    Waiting,
    /// It has a node, but too few members or no complete copy of the root's rows.
    #[n(1)]
    Forming,
    /// It can get buckets.
    #[n(2)]
    Complete,
    /// It was removed.
    #[n(3)]
    Removed,
}

/// A set of groups that a `LocationConstraint` selects.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Location {
    /// See [`is_name`](super::is_name).
    #[n(0)]
    pub name: String,
    /// Strictly rising.
    #[n(1)]
    pub groups: Vec<GroupId>,
    /// The number of groups that each new bucket is spread over, from 1 to all of them.
    #[n(2)]
    pub shards: u16,
    /// Whether nodes outside the regions of the owning group must not forward requests. Every group then needs regions.
    #[n(3)]
    pub strict: bool,
}

/// Where the keys of a bucket are.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Route {
    /// The location in which the bucket was created, or to which it last moved. Empty for the root without a location.
    #[n(0)]
    pub location: String,
    /// See [`Location::strict`].
    #[n(1)]
    pub strict: bool,
    /// At least one, by rising [`Shard::first`], which starts at 0.
    #[n(2)]
    pub shards: Vec<Shard>,
}

/// The keys whose hash is at least `first`, and below that of the next shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Shard {
    /// Its lowest hash: see [`Route::hash`].
    #[n(0)]
    pub first: u16,
    /// The group that holds it.
    #[n(1)]
    pub group: GroupId,
    /// `None` unless it has moved. From cluster version 7 on.
    #[n(2)]
    pub since: Option<Tenure>,
}

impl Shard {
    /// Whether the group got it as of this freeze.
    #[must_use]
    pub fn is_since(&self, freeze: OrderKey) -> bool {
        self.since.is_some_and(|since| since.id == freeze)
    }

    /// Its group and that group's tenure.
    #[must_use]
    pub fn owner(self) -> (GroupId, Option<Tenure>) {
        (self.group, self.since)
    }
}

/// One group's time as the owner of some hashes. A later tenure compares greater, whatever was restored in between.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Tenure {
    /// How often the hashes have changed hands.
    #[n(0)]
    pub count: u32,
    /// The freeze in the group before.
    #[n(1)]
    pub id: OrderKey,
}

impl Tenure {
    /// The tenure that follows this one.
    #[must_use]
    pub fn next(self, id: OrderKey) -> Self {
        Self { count: self.count.saturating_add(1), id }
    }
}

/// An interval of hashes: see [`Route::hash`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Span {
    /// The lowest.
    #[n(0)]
    pub first: u16,
    /// One more than the highest.
    #[n(1)]
    pub end: u16,
}

impl Span {
    /// A whole bucket.
    pub const ALL: Self = Self { first: 0, end: NARROW_SLOTS };

    /// The longest spans whose hashes all match, in order.
    pub fn matching(matches: impl Fn(u16) -> bool) -> Vec<Self> {
        let mut spans: Vec<Self> = Vec::new();
        for hash in Self::ALL.hashes().filter(|hash| matches(*hash)) {
            match spans.last_mut().filter(|last| last.end == hash) {
                Some(last) => last.end += 1,
                None => spans.push(Self { first: hash, end: hash + 1 }),
            }
        }
        spans
    }

    /// Its hashes.
    #[must_use]
    pub fn hashes(self) -> core::ops::Range<u16> {
        self.first..self.end
    }

    /// Whether it has a hash.
    #[must_use]
    pub fn contains(self, hash: u16) -> bool {
        self.hashes().contains(&hash)
    }

    /// Whether it has the hash of a key.
    #[must_use]
    pub fn holds(self, key: &str) -> bool {
        self == Self::ALL || self.contains(Route::hash(key))
    }
}

impl Route {
    /// The route of a bucket without a location.
    #[must_use]
    pub fn in_root() -> Self {
        Self { shards: vec![Shard { first: 0, group: GroupId::ROOT, since: None }], ..Self::default() }
    }

    /// Its location, if it has one.
    #[must_use]
    pub fn location(&self) -> Option<&str> {
        Some(self.location.as_str()).filter(|name| !name.is_empty())
    }

    /// The shard that has a hash.
    #[must_use]
    pub fn at(&self, hash: u16) -> Option<Shard> {
        self.shards.iter().rfind(|shard| shard.first <= hash).copied()
    }

    /// The route in which each hash has the group and the tenure that `owner` returns for its present shard.
    #[must_use]
    pub fn rebuilt(&self, owner: impl Fn(u16, Shard) -> Shard) -> Self {
        let each = |hash| self.at(hash).map(|shard| Shard { first: hash, ..owner(hash, shard) });
        let mut shards: Vec<Shard> = Span::ALL.hashes().filter_map(each).collect();
        shards.dedup_by_key(|shard| shard.owner());
        shards.shrink_to_fit();
        Self { location: self.location.clone(), strict: self.strict, shards }
    }

    /// Whether some of its keys have changed groups.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.shards.iter().any(|shard| shard.since.is_some())
    }

    /// The same groups for a new bucket, which has never moved.
    #[must_use]
    pub fn fresh(&self) -> Self {
        if self.has_moved() { self.rebuilt(|_, shard| Shard { since: None, ..shard }) } else { self.clone() }
    }

    /// A route with one shard of equal size in each of these groups.
    #[must_use]
    pub fn over(location: &Location, groups: &[GroupId]) -> Self {
        let first =
            |index: usize| u16::try_from(index * usize::from(NARROW_SLOTS) / groups.len()).unwrap_or(NARROW_SLOTS);
        let shards =
            groups.iter().enumerate().map(|(index, group)| Shard { first: first(index), group: *group, since: None });
        Self { location: location.name.clone(), strict: location.strict, shards: shards.collect() }
    }

    /// The hash that selects a key's shard, below [`NARROW_SLOTS`].
    #[must_use]
    pub fn hash(key: &str) -> u16 {
        Slot::of("", key).narrow().0
    }

    /// The group that holds a key.
    #[must_use]
    pub fn owner(&self, key: &str) -> GroupId {
        let hash = if self.shards.len() > 1 { Self::hash(key) } else { 0 };
        self.at(hash).map_or(GroupId::ROOT, |shard| shard.group)
    }

    /// Whether the bucket has several shards. Those that a move has brought together in one group count as one.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.shards.len() > 1
            && (!self.has_moved() || self.shards.iter().any(|shard| shard.group != self.shards[0].group))
    }

    /// Whether a group holds a shard.
    #[must_use]
    pub fn has(&self, group: GroupId) -> bool {
        self.shards.iter().any(|shard| shard.group == group)
    }

    /// The groups that hold a shard, strictly rising.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = self.shards.iter().map(|shard| shard.group).collect();
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Whether every hash belongs to exactly one shard.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.shards.len() <= GROUPS_MAX
            && self.shards.first().is_some_and(|shard| shard.first == 0)
            && self.shards.is_sorted_by(|a, b| a.first < b.first && b.first < NARROW_SLOTS)
    }
}
