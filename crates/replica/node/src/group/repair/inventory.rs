//! Joins the bodies in the catalog with the listings of members and vaults, for a range of placement IDs that fits in memory.
//! All inventories of a pass come from one scan of the catalog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use bodies::shards;
use catalog::query::{self, BodyOwner};
use dace::Membership;
use futures::future::join_all;
use parking_lot::Mutex;
use placement::space::Class;
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::Rule;
use types::{ReplicaId, Timestamp};

use super::pieces::Search;
use super::spool::{BUFFERED_LEN_MAX, Spool};
use super::{Findings, PassError, Purpose, peers};
use crate::blobs::backup::Backup;
use crate::blobs::shards::Shard;
use crate::blobs::topology::{Piece, Stripe, has, tolerance};
use crate::blobs::vaults::Vaults;
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::host::{Host, progress};
use crate::net::requests::{AskError, Request};
use placement::layout::{Layout, Roster, are_enough};
use placement::sites::Sites;

/// Chunks and owners in one inventory, about 40 MiB. The range shrinks to fit, down to one first byte.
const ENTRIES_MAX: usize = 200_000;

/// A body, where it belongs, and where it is.
pub(super) struct Tracked {
    pub(super) placement: Placement,
    pub(super) owners: Vec<BodyOwner>,
    /// Copies in different buckets share a body, which then follows the rules of all of them.
    pub(super) stripes: Vec<Arc<Stripe>>,
    /// The codes in which the members store it.
    pub(super) layouts: Vec<Arc<Layout>>,
    /// Whether the members store full copies.
    pub(super) is_for_members: bool,
    /// The most full copies that one of its rules wants on the members, if any wants some.
    pub(super) copies: Option<usize>,
    /// It belongs in vaults, which a restored copy may not write before its release. Until then it stays in the repository.
    pub(super) awaits_release: bool,
    /// One for each chunk.
    pub(super) found: Vec<Found>,
}

/// The copies and pieces of a chunk that are listed, or that background repair takes to be there.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) members: Vec<ReplicaId>,
    pub(super) pieces: Vec<Piece>,
    /// Listed pieces that were read and are damaged.
    pub(super) damaged: Vec<Piece>,
    /// The shards on members, and those of them that were read and are damaged.
    pub(super) shards: Vec<Shard>,
    pub(super) damaged_shards: Vec<Shard>,
}

impl Found {
    pub(super) fn is_readable(&self) -> bool {
        self.is_readable_on_members() || tolerance(&self.pieces).is_some()
    }

    pub(super) fn is_readable_on_members(&self) -> bool {
        !self.members.is_empty() || are_enough(&self.shards)
    }

    /// Whether `other` has each of these copies, pieces and shards.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.members.iter().all(|member| other.members.contains(member))
            && self.pieces.iter().all(|piece| has(&other.pieces, piece))
            && self.shards.iter().all(|shard| other.shards.contains(shard))
    }

    pub(super) fn count(&self) -> usize {
        self.members.len() + self.pieces.len() + self.shards.len()
    }
}

impl Tracked {
    /// Whether it was placed before the restore.
    fn is_before(&self, backup: &Backup) -> bool {
        self.placement.placed_at < backup.source.restored_at
    }

    /// The shards that each chunk should have on the members.
    pub(super) fn wanted_shards(&self) -> Vec<Shard> {
        self.layouts.iter().flat_map(|layout| layout.assign(self.placement.id)).collect()
    }

    /// The pieces that each chunk should have.
    pub(super) fn wanted(&self) -> Vec<Piece> {
        let mut wanted = Vec::new();
        for piece in self.stripes.iter().flat_map(|stripe| stripe.assign(self.placement.id).0) {
            if !has(&wanted, &piece) {
                wanted.push(piece);
            }
        }
        wanted
    }

    pub(super) fn chunk(&self, index: u32) -> Option<WireChunk> {
        let Placement { id, placed_at, chunks } = &self.placement;
        Some(WireChunk::new(*id, *placed_at, index, *chunks.get(index as usize)?))
    }
}

pub(super) struct Inventory {
    pub(super) bodies: BTreeMap<PlacementId, Tracked>,
    /// The last first byte of the IDs that it covers.
    pub(super) last: u8,
    pub(super) membership: Arc<Membership>,
    pub(super) vaults: Arc<Vaults>,
    /// The references were read after this instant. The rules were read no earlier, and had been known for `rules_age`.
    pub(super) taken_at: Timestamp,
    pub(super) rules_age: Duration,
    /// The members that should hold shards, and whether they have been the same for the grace period.
    pub(super) roster: Roster,
    pub(super) is_roster_settled: bool,
    /// The members of the present epoch. Before a change of members, the roster has those of the next one.
    pub(super) present: Sites,
    pub(super) listed_members: BTreeSet<ReplicaId>,
    /// A listed member has a disk out of service.
    pub(super) has_outage: bool,
    pub(super) listed_vaults: BTreeSet<String>,
    pub(super) suspects: BTreeSet<(PlacementId, u32)>,
}

pub(super) type Bodies = BTreeMap<PlacementId, Tracked>;

/// A scan of the catalog, which began after `taken_at`.
#[derive(Clone)]
pub(super) struct Scan {
    spool: Arc<Spool>,
    taken_at: Timestamp,
}

impl Inventory {
    /// Whether every member, disk and vault was listed.
    pub(super) fn is_complete(&self) -> bool {
        self.membership.members.iter().all(|member| self.listed_members.contains(member))
            && self.listed_vaults.len() == self.vaults.handles.len()
            && !self.has_outage
    }

    /// Covers the beginning of `range`. `scanned` is the scan of the pass, and is replaced if it does not reach that far.
    pub(super) async fn take(
        group: &Group,
        purpose: &Purpose,
        range: RangeInclusive<u8>,
        scanned: &mut Option<Scan>,
        findings: &Mutex<Findings>,
    ) -> Result<Self, PassError> {
        let now = group.host.cluster_clock.now();
        group.reads.catch_up_everywhere().await?;
        let (membership, view) = (group.members.current(), group.state.view());
        let vaults = group.blobs.vaults_in(&view)?;
        let rules_age = group.blobs.health.age_of(vaults.row.generation);
        let roster = match purpose {
            Purpose::Members(next, f, _) => group.blobs.roster(
                &view,
                &Membership { members: next.clone(), f: *f, arbiters: Vec::new(), ..(*membership).clone() },
            )?,
            _ => group.blobs.roster(&view, &membership)?,
        };
        let present = crate::blobs::roster::read_sites(&view, &membership)?;
        let grace_ns = u64::try_from(group.host.config.storage.grace.as_nanos()).unwrap_or(u64::MAX);
        let is_roster_settled = roster.since.plus_ns(grace_ns) < now;
        let (host, first, is_change) = (group.host.clone(), *range.start(), matches!(purpose, Purpose::Members(..)));
        let targets = Targets { vaults: vaults.clone(), roster: roster.clone(), is_change };
        let earlier = scanned.take().filter(|scan| scan.spool.covers(first));
        let read = move || {
            let is_earlier = earlier.is_some();
            let scan = match earlier {
                Some(scan) => scan,
                None => Scan { spool: Arc::new(scan_catalog(&host, &view, range)?), taken_at: now },
            };
            let (mut bodies, last) = load(&scan.spool, &view, &targets, first)?;
            if is_earlier {
                // Repair would write pieces of a body that was deleted since the scan, and nothing would collect them.
                bodies.retain(|body, _| query::body_referenced(&view, *body).unwrap_or(true));
            }
            Ok::<_, PassError>((scan, bodies, last))
        };
        let (scan, mut bodies, last) = blocking(read).await??;
        let taken_at = scanned.insert(scan).taken_at;
        if let Purpose::Scrub(Some((bucket, prefix))) = purpose {
            bodies.retain(|_, body| {
                body.owners.retain(|owner| owner.bucket == *bucket && owner.key.starts_with(prefix));
                !body.owners.is_empty()
            });
        }
        let mut members: BTreeSet<ReplicaId> = membership.members.iter().copied().collect();
        if let Purpose::Members(next, _, ignored) = purpose {
            members.extend(next);
            members.retain(|member| !ignored.contains(member));
        } else if let Purpose::Assess(Some(ignored)) = purpose {
            members.remove(ignored);
        }
        let shared = Mutex::new((bodies, BTreeSet::new()));
        let of_members: Vec<_> =
            members.iter().map(|member| list_member(group, *member, first..=last, &shared)).collect();
        let (of_members, mut listed_members, mut has_outage) = (join_all(of_members).await, BTreeSet::new(), false);
        findings.lock().report.generation = vaults.row.generation;
        for (member, listed) in members.into_iter().zip(of_members) {
            match listed {
                Ok(Listed { copies_len, shards_len, outage }) => {
                    listed_members.insert(member);
                    has_outage |= outage.is_some();
                    outage.inspect(|outage| findings.lock().problem(&format_args!("member {member}: {outage}")));
                    let report = &mut findings.lock().report;
                    *report.member_bytes.entry(member.0).or_default() += copies_len;
                    if shards_len > 0 {
                        report.add_shard(member, shards_len);
                    }
                }
                // Its copies cannot be counted, and treating them as missing would copy everything.
                Err(AskError::Failed(_))
                    if membership.logic < catalog::LOGIC_WITH_VAULTS
                        && group.links.is_up(member)
                        && !matches!(purpose, Purpose::Members(..)) =>
                {
                    return Err(PassError::Outdated(member));
                }
                Err(error) => findings.lock().problem(&format_args!("member {member}: {error}")),
            }
        }
        let (mut bodies, mut suspects) = shared.into_inner();
        // A body that is newer than the scan is not checked, so it must stay suspect for the next pass.
        suspects.retain(|(body, _)| bodies.contains_key(body) || !is_referenced(group, *body));
        let search = Search { group, purpose, vaults: &vaults, range: first..=last, findings };
        let listed_vaults = Box::pin(search.run(&mut bodies, &suspects)).await;
        Ok(Self {
            bodies,
            last,
            membership,
            vaults,
            taken_at,
            rules_age,
            roster,
            is_roster_settled,
            present,
            listed_members,
            has_outage,
            listed_vaults,
            suspects,
        })
    }
}

/// Whether the catalog refers to a body now, or cannot tell.
pub(super) fn is_referenced(group: &Group, body: PlacementId) -> bool {
    group.state.read(|rows| query::body_referenced(rows, body)).unwrap_or(true)
}

/// What the rules of buckets are applied to.
struct Targets {
    vaults: Arc<Vaults>,
    roster: Roster,
    is_change: bool,
}

enum Target {
    Copies(usize),
    Shards(Arc<Layout>),
    Vaults(Arc<Stripe>),
    AwaitsRelease,
}

impl Targets {
    fn of(&self, view: &dyn StateRead, bucket: &str) -> Result<Target, ReadError> {
        if let Some(stripe) = self.vaults.stripe_of(view, bucket)? {
            return Ok(Target::Vaults(stripe));
        }
        let rule = query::rule(view, bucket)?.or_else(|| self.vaults.row.default.clone());
        if self.vaults.backup.is_some() && rule.as_ref().is_some_and(|rule| !rule.vaults.is_empty()) {
            return Ok(Target::AwaitsRelease);
        }
        let rule = rule.unwrap_or(Rule::MEMBERS);
        let Some(layout) = self.roster.layout(&rule) else {
            return Ok(Target::Copies(self.roster.sites.copies(&rule)));
        };
        Ok(Target::Shards(Arc::new(if self.is_change { layout.for_change() } else { layout })))
    }
}

fn scan_catalog(host: &Host, view: &dyn StateRead, range: RangeInclusive<u8>) -> Result<Spool, PassError> {
    let mut spool = Spool::new(range, BUFFERED_LEN_MAX);
    query::each_body(view, |owner, placement| {
        if host.advance().is_err() {
            return ControlFlow::Break(());
        }
        spool.push(owner, &placement, || host.admit(Class::Client, 0).is_ok().then_some(host.config.data.as_path()));
        ControlFlow::Continue(())
    })?;
    host.running()?;
    Ok(spool)
}

/// The bodies from the first byte `first` on that fit in memory, and the last first byte among them. A body that the scan has
/// visited several times is tracked once.
fn load(spool: &Spool, view: &dyn StateRead, targets: &Targets, first: u8) -> Result<(Bodies, u8), ReadError> {
    let (mut bodies, mut of_buckets) = (Bodies::new(), HashMap::<String, Target>::new());
    let range = spool.range_from(first, ENTRIES_MAX);
    for prefix in range.clone() {
        spool.read(prefix, |owner, placement| {
            if !of_buckets.contains_key(&owner.bucket) {
                of_buckets.insert(owner.bucket.clone(), targets.of(view, &owner.bucket)?);
            }
            let body = bodies.entry(placement.id).or_insert_with(|| {
                let found = vec![Found::default(); placement.chunks.len()];
                Tracked {
                    placement,
                    owners: Vec::new(),
                    stripes: Vec::new(),
                    layouts: Vec::new(),
                    is_for_members: false,
                    copies: None,
                    awaits_release: false,
                    found,
                }
            });
            match &of_buckets[&owner.bucket] {
                Target::AwaitsRelease
                    if targets.vaults.backup.as_ref().is_some_and(|backup| body.is_before(backup)) =>
                {
                    body.awaits_release = true;
                }
                Target::Copies(count) => (body.is_for_members, body.copies) = (true, body.copies.max(Some(*count))),
                Target::AwaitsRelease => body.is_for_members = true,
                Target::Shards(layout) if !body.layouts.contains(layout) => body.layouts.push(layout.clone()),
                Target::Vaults(stripe) if body.stripes.iter().all(|known| known.rule != stripe.rule) => {
                    body.stripes.push(stripe.clone());
                }
                Target::Shards(_) | Target::Vaults(_) => {}
            }
            body.owners.push(owner);
            Ok(())
        })?;
    }
    Ok((bodies, *range.end()))
}

type Shared = Mutex<(Bodies, BTreeSet<(PlacementId, u32)>)>;

/// The referenced bytes on a member, and why it may have more.
#[derive(Default)]
struct Listed {
    copies_len: u64,
    shards_len: u64,
    outage: Option<String>,
}

/// A file of the wrong length counts as missing.
async fn list_member(
    group: &Group,
    member: ReplicaId,
    range: RangeInclusive<u8>,
    shared: &Shared,
) -> Result<Listed, AskError> {
    let ((mut first, last), mut listed) = (range.into_inner(), Listed::default());
    loop {
        let page = peers::ask(group, member, &Request::list_chunks(first, last)).await?;
        let (bodies, suspects) = &mut *shared.lock();
        progress::advance();
        suspects.extend(page.suspects);
        listed.outage = listed.outage.or(page.outage);
        for (id, index, len) in page.chunks {
            if let Some(body) = bodies.get_mut(&id)
                && body.chunk(index).is_some_and(|chunk| u64::from(chunk.chunk.len) == len)
                && !body.found[index as usize].members.contains(&member)
            {
                body.found[index as usize].members.push(member);
                listed.copies_len += len;
            }
        }
        for (id, index, shape, len) in page.shards.unwrap_or_default() {
            if let Some((body, shape)) = bodies.get_mut(&id).zip(shape.shard())
                && body.chunk(index).is_some_and(|chunk| shards::stored_len(chunk.chunk, shape) as u64 == len)
                && !body.found[index as usize].shards.contains(&(member, shape))
            {
                body.found[index as usize].shards.push((member, shape));
                listed.shards_len += len;
            }
        }
        if page.last >= last {
            return Ok(listed);
        }
        first = page.last.max(first) + 1;
    }
}
