//! Joins the bodies in the catalog with the listings of members and vaults, for a range of placement IDs that fits in memory.
//! All inventories of a pass come from one scan of the catalog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bodies::shards;
use catalog::query::{self, BodyOwner};
use dace::Membership;
use futures::future::join_all;
use parking_lot::Mutex;
use placement::balance::Balance;
use placement::layout::{Layout, Roster};
use placement::piece::{Piece, Pieces};
use placement::repair::{Goal, Options, VaultGoal, VaultView, View};
use placement::space::Class;
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::Rule;
use types::{ReplicaId, Timestamp};

use super::pieces::Search;
use super::reach::Reach;
use super::reports::Reports;
use super::spool::{BUFFERED_LEN_MAX, Spool};
use super::{Findings, PassError, Purpose, holdings, peers};
use crate::blobs::roster::read_sites;
use crate::blobs::topology::Stripe;
use crate::blobs::vaults::{Handle, Vaults};
use crate::group::handle::Group;
use crate::host::lifetime::blocking;
use crate::host::{Host, progress};
use crate::net::requests::{AskError, Request};

/// A body, where it belongs, and where it is.
pub(super) struct Tracked {
    pub(super) placement: Placement,
    pub(super) owners: Vec<BodyOwner>,
    pub(super) goal: Goal,
    /// For each chunk, the pieces that are listed, or that background repair takes to be in the vaults.
    pub(super) listed: Vec<Pieces>,
}

pub(super) type Bodies = BTreeMap<PlacementId, Tracked>;

pub(super) type Chunks = BTreeSet<(PlacementId, u32)>;

pub(super) struct Inventory {
    pub(super) bodies: Bodies,
    /// The first bytes of the IDs that it covers.
    pub(super) range: RangeInclusive<u8>,
    pub(super) context: Arc<Context>,
}

/// What all repairs of an inventory share.
pub(super) struct Context {
    pub(super) purpose: Purpose,
    pub(super) options: Options,
    pub(super) membership: Arc<Membership>,
    pub(super) vaults: Arc<Vaults>,
    pub(super) roster: Roster,
    pub(super) view: View,
    /// The references were read after this instant, and the rules no earlier.
    pub(super) taken_at: Timestamp,
    /// Whether a write that began under earlier members or rules may still take effect.
    pub(super) is_recent_change: bool,
    pub(super) suspects: Chunks,
    /// The chunks whose loss is accepted.
    pub(super) accepted: Chunks,
    pub(super) reports: Arc<Reports>,
    /// The members that the census counts.
    pub(super) counted: BTreeSet<ReplicaId>,
}

/// Takes the inventories of some first bytes, in their order.
pub(super) struct Inventories<'a> {
    pub(super) group: &'a Group,
    pub(super) purpose: &'a Purpose,
    pub(super) findings: &'a Mutex<Findings>,
    pub(super) reports: Arc<Reports>,
    pub(super) counted: BTreeSet<ReplicaId>,
    /// The first bytes that are left.
    pub(super) prefixes: BTreeSet<u8>,
    /// Set if full copies are to move to emptier members.
    pub(super) balance: Option<Balance>,
    pub(super) scan: Option<Scan>,
}

/// A scan of the catalog, which began after `taken_at`.
#[derive(Clone)]
pub(super) struct Scan {
    spool: Arc<Spool>,
    taken_at: Timestamp,
    pub(super) took: Duration,
}

impl Tracked {
    pub(super) fn chunk(&self, index: u32) -> Option<WireChunk> {
        let Placement { id, placed_at, chunks } = &self.placement;
        Some(WireChunk::new(*id, *placed_at, index, *chunks.get(index as usize)?))
    }
}

impl Context {
    /// The vault at a position of the view.
    pub(super) fn vault(&self, position: u16) -> &Arc<Handle> {
        &self.vaults.handles[usize::from(position)]
    }

    /// The view, with the present states of the vaults and of this node's disks.
    pub(super) fn present_view(&self, group: &Group) -> View {
        let mut view = self.view.clone();
        let patience =
            if self.purpose.is_background() { group.host.config.storage.repair_after } else { Duration::ZERO };
        for (seen, vault) in view.vaults.iter_mut().zip(&self.vaults.handles) {
            seen.is_writable = vault.takes_writes();
            seen.is_given_up = vault.trouble().is_some_and(|(lasted, _)| lasted >= patience);
        }
        View { disks: group.blobs.vault.healthy_disks(), ..view }
    }
}

impl Inventories<'_> {
    /// The next run of consecutive first bytes, or as much of it as fits in memory.
    pub(super) async fn next(&mut self) -> Result<Option<Inventory>, PassError> {
        let Some(first) = self.prefixes.first().copied() else { return Ok(None) };
        let (group, purpose, storage) = (self.group, self.purpose, &self.group.host.config.storage);
        let now = group.host.cluster_clock.now();
        group.reads.catch_up_everywhere().await?;
        let (membership, rows) = (group.members.current(), group.state.view());
        let vaults = group.blobs.vaults_in(&rows)?;
        let rules_age = group.blobs.health.age_of(vaults.row.generation);
        let roster = match purpose {
            Purpose::Members(next, f, _) => group.blobs.roster(
                &rows,
                &Membership { members: next.clone(), f: *f, arbiters: Vec::new(), ..(*membership).clone() },
            )?,
            _ => group.blobs.roster(&rows, &membership)?,
        };
        let (present, accepted) = (read_sites(&rows, &membership)?, query::accepted_losses(&rows)?);
        let options = purpose.options(&vaults);
        let epoch_began = membership.entry.map(|entry| entry.at);
        let settled_before =
            Timestamp(now.0.saturating_sub(u64::try_from(storage.grace.as_nanos()).unwrap_or(u64::MAX)));
        let targets = Targets {
            vaults: vaults.clone(),
            roster: roster.clone(),
            is_change: options.is_change,
            epoch_began,
            settled_before,
        };
        let (mut bodies, last, taken_at) = self.load(rows, targets, first, now).await?;
        self.prefixes.retain(|prefix| *prefix > last);

        let (listed, has_outage, mut suspects) = self.list_members(&membership, first..=last, &mut bodies).await?;
        // A body that is newer than the scan is not checked, so it must stay suspect for the next pass.
        suspects.retain(|(body, _)| bodies.contains_key(body) || !is_referenced(group, *body));
        let search = Search { group, purpose, vaults: &vaults, range: first..=last, findings: self.findings };
        let listed_vaults = Box::pin(search.run(&mut bodies, &suspects)).await;

        let has_lasted =
            |time: Duration| roster.since.plus_ns(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)) < now;
        let awaited = if purpose.is_background() {
            holdings::awaited(group, &membership, first..=last, &listed)
        } else {
            Vec::new()
        };
        let view = View {
            balance: self.balance.clone().unwrap_or_else(|| holdings::balance(group, &roster.sites, &listed)),
            is_complete: membership.members.iter().all(|member| listed.contains(member))
                && listed_vaults.len() == vaults.handles.len()
                && !has_outage,
            vaults: vaults.handles.iter().map(|vault| view_of(vault, listed_vaults.contains(vault.name()))).collect(),
            sites: roster.sites.clone(),
            present,
            listed,
            awaited,
            is_roster_settled: has_lasted(storage.grace),
            are_rules_settled: rules_age >= storage.grace,
            disks: group.blobs.vault.healthy_disks(),
            is_restoring: vaults.backup.is_some(),
        };
        let write_time = group.host.config.write_timeout;
        let context = Context {
            is_recent_change: rules_age < write_time || !has_lasted(write_time),
            purpose: purpose.clone(),
            options,
            membership,
            vaults,
            roster,
            view,
            taken_at,
            suspects,
            accepted,
            reports: self.reports.clone(),
            counted: self.counted.clone(),
        };
        Ok(Some(Inventory { bodies, range: first..=last, context: Arc::new(context) }))
    }

    /// The bodies from `first` on, the last first byte among them, and the time of their scan. The catalog is scanned again
    /// only if the last scan does not reach that far.
    async fn load(
        &mut self,
        rows: impl StateRead + Send + 'static,
        targets: Targets,
        first: u8,
        now: Timestamp,
    ) -> Result<(Bodies, u8, Timestamp), PassError> {
        let (host, prefixes) = (self.group.host.clone(), self.prefixes.clone());
        let earlier = self.scan.take().filter(|scan| scan.spool.covers(first));
        let read = move || {
            let (is_earlier, began) = (earlier.is_some(), Instant::now());
            let scan = match earlier {
                Some(scan) => scan,
                None => Scan {
                    spool: Arc::new(scan_catalog(&host, &rows, &prefixes)?),
                    taken_at: now,
                    took: began.elapsed(),
                },
            };
            // The range shrinks to fit, down to one first byte.
            let range = scan.spool.range_from(first, host.memory.plan().tracked_bodies);
            let last = range.take_while(|prefix| prefixes.contains(prefix)).last().unwrap_or(first);
            let mut bodies = load(&scan.spool, &rows, &targets, first..=last)?;
            if is_earlier {
                // Repair would write pieces of a body that was deleted since the scan, and nothing would collect them.
                bodies.retain(|body, _| query::body_referenced(&rows, *body).unwrap_or(true));
            }
            Ok::<_, PassError>((scan, bodies, last))
        };
        let (scan, mut bodies, last) = blocking(read).await??;
        if let Purpose::Scrub(Some(scope)) = self.purpose {
            let reach = self.group.state.read(|rows| Reach::of(rows, scope))?;
            bodies.retain(|_, body| {
                body.owners.retain(|owner| reach.covers(owner));
                !body.owners.is_empty()
            });
        }
        Ok((bodies, last, self.scan.insert(scan).taken_at))
    }

    /// Adds the members' files to the bodies. Returns the members that were listed, whether one of them has a disk out of
    /// service, and their suspects.
    async fn list_members(
        &self,
        membership: &Membership,
        range: RangeInclusive<u8>,
        bodies: &mut Bodies,
    ) -> Result<(BTreeSet<ReplicaId>, bool, Chunks), PassError> {
        let mut members: BTreeSet<ReplicaId> = membership.members.iter().copied().collect();
        if let Purpose::Members(next, _, ignored) = self.purpose {
            members.extend(next);
            members.retain(|member| !ignored.contains(member));
        } else if let Purpose::Assess(Some(ignored)) = self.purpose {
            members.remove(ignored);
        }
        let shared = Mutex::new((bodies, Chunks::new()));
        let lists: Vec<_> =
            members.iter().map(|member| list_member(self.group, *member, range.clone(), &shared)).collect();
        let (outages, mut listed, mut has_outage) = (join_all(lists).await, BTreeSet::new(), false);
        for (member, outage) in members.into_iter().zip(outages) {
            match outage {
                Ok(outage) => {
                    listed.insert(member);
                    has_outage |= outage.is_some();
                    outage.inspect(|outage| self.findings.lock().problem(&format_args!("member {member}: {outage}")));
                }
                // Its copies cannot be counted, and treating them as missing would copy everything.
                Err(AskError::Failed(_))
                    if membership.logic < catalog::LOGIC_WITH_VAULTS
                        && self.group.links.is_up(member)
                        && !matches!(self.purpose, Purpose::Members(..)) =>
                {
                    return Err(PassError::Outdated(member));
                }
                Err(error) => self.findings.lock().problem(&format_args!("member {member}: {error}")),
            }
        }
        Ok((listed, has_outage, shared.into_inner().1))
    }
}

/// The position of a vault in a view.
pub(super) fn position(vaults: &Vaults, name: &str) -> Option<u16> {
    u16::try_from(vaults.handles.iter().position(|vault| vault.name() == name)?).ok()
}

fn view_of(vault: &Handle, is_listed: bool) -> VaultView {
    let spec = &vault.row.spec;
    VaultView {
        name: vault.name().to_owned(),
        region: vault.region().to_owned(),
        location: format!("{} {:?}", spec.url, spec.endpoint),
        is_own: vault.is_own(),
        is_listed,
        is_writable: false,
        is_given_up: false,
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
    epoch_began: Option<Timestamp>,
    /// The start of the grace period that ends now.
    settled_before: Timestamp,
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

    /// Adds the rule of one more bucket to the goal of a body.
    fn apply(&self, target: &Target, body: &mut Tracked) {
        let restored_at = self.vaults.backup.as_ref().map(|backup| backup.source.restored_at);
        match target {
            Target::AwaitsRelease if Some(body.placement.placed_at) < restored_at => body.goal.awaits_release = true,
            Target::AwaitsRelease => body.goal.add_copies(self.roster.sites.copies(&Rule::MEMBERS)),
            Target::Copies(count) => body.goal.add_copies(*count),
            Target::Shards(layout) => body.goal.add_layout(layout),
            Target::Vaults(stripe) => {
                let (pieces, spares) = stripe.assign(body.placement.id);
                let at = |vault: &Arc<Handle>| position(&self.vaults, vault.name());
                body.goal.add_stripe(VaultGoal {
                    pieces: pieces
                        .iter()
                        .filter_map(|(vault, shape)| Some(Piece::in_vault(at(vault)?, *shape)))
                        .collect(),
                    spares: spares.iter().filter_map(at).collect(),
                    parity: stripe.rule.parity.into(),
                });
            }
        }
    }
}

fn scan_catalog(host: &Host, rows: &dyn StateRead, prefixes: &BTreeSet<u8>) -> Result<Spool, PassError> {
    let (first, last) = (prefixes.first().copied().unwrap_or(0), prefixes.last().copied().unwrap_or(0));
    let mut spool = Spool::new(first..=last, BUFFERED_LEN_MAX);
    query::each_body(rows, |owner, placement| {
        if host.advance().is_err() {
            return ControlFlow::Break(());
        }
        if prefixes.contains(&placement.id.0[0]) {
            spool
                .push(owner, &placement, || host.admit(Class::Client, 0).is_ok().then_some(host.config.data.as_path()));
        }
        ControlFlow::Continue(())
    })?;
    host.running()?;
    Ok(spool)
}

/// A body that the scan has visited several times is tracked once.
fn load(
    spool: &Spool,
    rows: &dyn StateRead,
    targets: &Targets,
    range: RangeInclusive<u8>,
) -> Result<Bodies, ReadError> {
    let (mut bodies, mut of_buckets) = (Bodies::new(), HashMap::<String, Target>::new());
    for prefix in range {
        spool.read(prefix, |owner, placement| {
            if !of_buckets.contains_key(&owner.bucket) {
                of_buckets.insert(owner.bucket.clone(), targets.of(rows, &owner.bucket)?);
            }
            let body = bodies.entry(placement.id).or_insert_with(|| {
                let goal =
                    Goal { predates_epoch: Some(placement.placed_at) < targets.epoch_began, ..Goal::new(placement.id) };
                Tracked { listed: vec![Pieces::default(); placement.chunks.len()], placement, owners: Vec::new(), goal }
            });
            targets.apply(&of_buckets[&owner.bucket], body);
            body.goal.has_new_reference |= owner.order.timestamp >= targets.settled_before;
            body.owners.push(owner);
            Ok(())
        })?;
    }
    Ok(bodies)
}

/// Returns why the member may have more files than it lists. A file of the wrong length counts as missing.
async fn list_member(
    group: &Group,
    member: ReplicaId,
    range: RangeInclusive<u8>,
    shared: &Mutex<(&mut Bodies, Chunks)>,
) -> Result<Option<String>, AskError> {
    let ((mut first, last), mut outage) = (range.into_inner(), None);
    loop {
        let page = peers::ask(group, member, &Request::list_chunks(first, last)).await?;
        let (bodies, suspects) = &mut *shared.lock();
        progress::advance();
        suspects.extend(page.suspects);
        outage = outage.or(page.outage);
        for (id, index, len) in page.chunks {
            if let Some(body) = bodies.get_mut(&id)
                && body.chunk(index).is_some_and(|chunk| u64::from(chunk.chunk.len) == len)
            {
                body.listed[index as usize].add(Piece::copy(member));
            }
        }
        for (id, index, shape, len) in page.shards.unwrap_or_default() {
            if let Some((body, shape)) = bodies.get_mut(&id).zip(shape.shard())
                && body.chunk(index).is_some_and(|chunk| shards::stored_len(chunk.chunk, shape) as u64 == len)
            {
                body.listed[index as usize].add(Piece::on((member, shape)));
            }
        }
        if page.last >= last {
            return Ok(outage);
        }
        first = page.last.max(first) + 1;
    }
}
