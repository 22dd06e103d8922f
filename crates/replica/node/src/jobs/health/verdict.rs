//! The state and the figures of this node's group, from what the node has observed. Sends no message.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::rows::NodeRow;
use dace::Membership;
use placement::holders::{Holders, State};
use placement::regions::Stored;
use placement::tolerance::{self, tolerates};
use store::vault::DiskCondition;
use types::ReplicaId;
use types::command::PutNode;
use types::state::ReadError;

use super::promise::Promise;

use super::runbooks::{self, Problem};
use super::{lag, model, relays, space};

use crate::blobs::vaults::Vaults;
use crate::group::handle::Group;
use crate::group::repair::census::degraded_writers;
use crate::group::repair::pulse::{self, Pulses};
use crate::host::key_seal::SealState;
use crate::net::health::HealthState::{Degraded, Healthy, Unavailable, Unknown};
use crate::net::health::{Census, GroupVerdict, Margins, RegionCensus, RegionLoss, Tolerance};
use crate::net::repair::Report;

/// Problems that a verdict names.
pub(super) const PROBLEMS_MAX: usize = 20;
const UNCHECKED: &str =
    "no repair pass has checked the objects since the last restart or change (`entangle scrub` checks them now)";

pub(super) fn of_own_group(group: &Group, name: String) -> GroupVerdict {
    evaluate(group, name, Facts::kms_problems)
}

/// The verdict for a move or the handover of a ledger, which need no KMS key.
pub(super) fn without_kms_keys(group: &Group, name: String) -> GroupVerdict {
    evaluate(group, name, |_| Vec::new())
}

fn evaluate(group: &Group, name: String, kms_problems: fn(&Facts) -> Vec<Problem>) -> GroupVerdict {
    let report = group.blobs.health.report.lock().clone();
    let pulses = pulse::recent(group);
    let sealed = pulses.values().any(|pulse| pulse.seal != SealState::Plain).then_some(true);
    let facts = Facts::read(group, pulses, report);
    let regions = facts.as_ref().ok().and_then(|facts| facts.region_losses(&group.host.config.region));
    let (mut problems, tolerates) = match &facts {
        Ok(facts) => (
            [
                facts.problems(group),
                facts.job_problems(),
                kms_problems(facts),
                facts.seal_problems(),
                relays::problems(facts),
                facts.region_problems(),
            ]
            .concat(),
            facts.tolerance(regions.as_deref()),
        ),
        Err(error) => {
            (vec![runbooks::DAMAGED_DATA.problem(Unknown, format!("this node cannot read its state: {error}"))], None)
        }
    };
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.state));
    let state = problems.first().map_or(Healthy, |problem| problem.state);
    GroupVerdict {
        id: group.identity.group.0,
        name,
        state,
        tolerates: if state == Unavailable { Some(Tolerance::NOTHING) } else { tolerates },
        problems: problems.into_iter().take(PROBLEMS_MAX).map(Problem::into_text).collect(),
        sealed,
        regions,
        space: facts.ok().map(|facts| space::of_group(&facts, &facts.report, tolerates)),
    }
}

/// The flag that sends a command to this group from any endpoint; empty in a cluster of one group.
fn group_flag(group: &Group) -> String {
    let map = group.cluster.map();
    let own = map.group(group.identity.group).filter(|_| map.groups.len() > 1);
    own.map(|own| format!(" --group {}", own.name)).unwrap_or_default()
}

/// Everything that the health of a group follows from.
pub(super) struct Facts {
    pub(super) membership: Arc<Membership>,
    pub(super) holders: Holders,
    pub(super) pulses: Pulses,
    pub(super) promise: Promise,
    nodes: Vec<NodeRow>,
    vaults: Arc<Vaults>,
    report: Report,
    move_problems: Vec<Problem>,
    /// Only in the root, which has the settings of all buckets.
    default_key_problem: Option<Problem>,
}

impl Facts {
    pub(super) fn read(group: &Group, pulses: Pulses, report: Option<Report>) -> Result<Self, ReadError> {
        let membership = group.members.current();
        let holders = model::reported(group, &membership, &pulses)?;
        Ok(Self {
            promise: Promise::of(group, &holders)?,
            holders,
            membership,
            pulses,
            nodes: group.members.nodes()?,
            vaults: group.blobs.vaults()?,
            report: report.unwrap_or_default(),
            move_problems: group.state.read_shared(super::moves::problems)?,
            default_key_problem: if group.cluster.is_root() {
                group.state.read_shared(super::default_keys::problem)?
            } else {
                None
            },
        })
    }

    /// The members that are unreachable, stalled or not ready.
    pub(super) fn down(&self) -> Vec<ReplicaId> {
        self.membership.members.iter().copied().filter(|member| self.holders.state(*member) == State::Down).collect()
    }

    /// What each placement in use tolerates now.
    pub(super) fn tolerances(&self) -> impl Iterator<Item = tolerance::Tolerance<'_>> {
        self.promise.rules.iter().map(|rule| tolerates(&self.holders, rule))
    }

    /// The census, if no member, disk, vault or placement has changed since its pass began.
    pub(super) fn exact_census(&self) -> Option<&Census> {
        // A later write may have its only copy on any member. If only one takes writes, the permit keeps that member anyway.
        if self.margins_of_degraded_writes().holders == Some(0) && self.holders.full_members(State::Up).len() > 1 {
            return None;
        }
        self.census().filter(|census| {
            census.counted_members == pulse::marks(&self.pulses)
                && self.report.generation == self.vaults.row.generation
                && self.lost_vaults(census) == 0
        })
    }

    pub(super) fn label(&self, member: ReplicaId) -> String {
        self.node(member).map_or_else(|| format!("member {member}"), |node| node.label.clone())
    }

    /// Whether objects are unavailable while this member cannot be listed.
    pub(super) fn may_hold_unavailable(&self, member: ReplicaId) -> bool {
        self.report.unavailable > 0 && !self.pulses.contains_key(&member)
    }

    /// Whether a member knows of damage. Its extent is unknown until a pass has read the other copies.
    pub(super) fn has_suspects(&self) -> bool {
        self.pulses.values().any(|pulse| pulse.suspect_chunks > 0)
    }

    pub(super) fn node(&self, member: ReplicaId) -> Option<&PutNode> {
        self.nodes.iter().map(|row| &row.node).find(|node| node.member.replica == member)
    }

    /// A connected node that has joined under the name of this member.
    fn successor(&self, group: &Group, member: ReplicaId) -> Option<ReplicaId> {
        let label = &self.node(member)?.label;
        let namesakes = self.nodes.iter().filter(|row| row.node.label == *label).map(|row| row.node.member.replica);
        namesakes.filter(|id| *id > member && !self.membership.has(*id) && group.links.link_to(*id).is_some()).max()
    }

    fn census(&self) -> Option<&Census> {
        let census = self.report.census.as_ref().filter(|census| census.members == self.membership.members)?;
        (census.arbiters.as_deref().unwrap_or_default() == self.membership.arbiters).then_some(census)
    }

    fn region_census(&self) -> Option<&RegionCensus> {
        let counted = self.census()?.regions.as_ref()?;
        self.holders
            .sites
            .members
            .iter()
            .all(|member| counted.members.get(&member.id) == Some(&member.region))
            .then_some(counted)
    }

    /// `None` if the region of a member is unknown.
    fn region_losses(&self, own_region: &str) -> Option<Vec<RegionLoss>> {
        let mut holders = self.holders.clone();
        // A node that has never had peers is not in the directory of nodes.
        if let [only] = &mut holders.sites.members[..]
            && only.region.is_empty()
        {
            own_region.clone_into(&mut only.region);
        }
        let mut regions = holders.sites.regions();
        if regions.contains("") {
            return None;
        }
        regions.extend(self.vaults.handles.iter().map(|vault| vault.region()));
        let without = |region| {
            let mut loss = RegionLoss::of(&holders, &self.promise.rules, region, self.stored_without(region));
            relays::lower(self, &mut loss);
            if let Some((member, given)) = self.region_conflicts().next() {
                loss.lower([None; 3], [format!("unknown: {} may be in {given}", self.label(member))]);
            }
            loss
        };
        Some(regions.into_iter().map(without).collect())
    }

    /// The members whose settings name another region than the recorded one, which placement uses.
    fn region_conflicts(&self) -> impl Iterator<Item = (ReplicaId, &str)> {
        self.pulses.iter().filter_map(|(member, pulse)| Some((*member, pulse.conflicting_region.as_deref()?)))
    }

    fn region_problems(&self) -> Vec<Problem> {
        let problem = |(member, given): (ReplicaId, &str)| {
            let (name, recorded) = (self.label(member), self.holders.sites.region(member));
            let text = format!(
                "{name} runs with the region {given}, but is recorded in {recorded} (if it is in {given}, join a new node \
                 there and run `entangle cluster replace {name} NEW`; otherwise restart it with `--region {recorded}`)"
            );
            runbooks::OTHER_REGION.problem(Degraded, text)
        };
        self.region_conflicts().map(problem).collect()
    }

    fn stored_without(&self, region: &str) -> Stored {
        let (Some(census), Some(counted), Some(margins)) = (self.census(), self.region_census(), self.margins()) else {
            return Stored::Unknown(UNCHECKED);
        };
        if let Some(count) = counted.lost_chunks.get(region) {
            // A member that has returned since the pass may have these chunks.
            let has_returned = self.pulses.keys().any(|member| !census.counted_members.contains_key(member));
            return if has_returned { Stored::Unknown(UNCHECKED) } else { Stored::Lost(*count) };
        }
        // The census leaves out the chunks that it could not read.
        if self.has_suspects() || self.report.lost + self.report.unavailable + self.report.restoring.unwrap_or(0) > 0 {
            return Stored::Unknown("some data is damaged, unavailable or not restored yet");
        }
        // A new arbiter may still have copies. A member that has failed since the pass no longer reports its degraded writes.
        let may_hold = |id: ReplicaId| self.pulses.contains_key(&id) || census.counted_members.contains_key(&id);
        let inside =
            self.holders.sites.members.iter().filter(|member| member.region == region && may_hold(member.id)).count()
                as u32;
        let has_vault = self.vaults.handles.iter().any(|vault| vault.region() == region);
        if margins.holders.is_none_or(|spare| spare >= inside) && (!has_vault || margins.vault_regions != Some(0)) {
            Stored::Survive
        } else if !self.degraded_writers().is_empty() {
            Stored::Unknown("some writes got too few copies or regions, and no repair pass has checked them yet")
        } else if self.lost_holders(census) > 0
            || self.lost_vaults(census) > 0
            || self.report.generation != self.vaults.row.generation
        {
            Stored::Unknown(UNCHECKED)
        } else {
            Stored::Survive
        }
    }

    fn degraded_writers(&self) -> Vec<ReplicaId> {
        degraded_writers(self.report.census.as_ref(), &self.pulses)
    }

    /// What the writes survive at least that got too few copies after the last pass began.
    fn margins_of_degraded_writes(&self) -> Margins {
        // An earlier rule may have allowed a single copy.
        let is_current = self.report.generation == self.vaults.row.generation;
        let least = if is_current { self.tolerances().filter_map(|rule| rule.degraded()).min() } else { Some(0) };
        let least = least.filter(|_| !self.degraded_writers().is_empty());
        Margins { holders: least.map(|margin| margin as u32), ..Margins::default() }
    }

    fn tolerance(&self, losses: Option<&[RegionLoss]>) -> Option<Tolerance> {
        let margins = self.margins().filter(|_| !self.has_suspects())?;
        let for_writes = self.tolerances().map(|rule| rule.serving() as u32);
        let for_relays = relays::lasting(self).next().map(|_| 0);
        let members = for_writes.chain(margins.holders).chain(for_relays).min()?;
        // A member that is not ready still serves its files, so the loss of its region counts.
        let regions = self.holders.sites.regions_within(members as usize, |member| self.pulses.contains_key(&member));
        let regions = (regions as u32).min(margins.vault_regions.unwrap_or(u32::MAX));
        let regions = if self.region_conflicts().next().is_some() { 0 } else { regions };
        // Copies that span regions survive a region with more members than they survive elsewhere.
        let survives_each = losses.is_some_and(|losses| losses.iter().all(|loss| loss.answers() == [Some(true); 3]));
        let has_disks =
            self.pulses.iter().any(|(member, pulse)| self.membership.is_holder(*member) && pulse.disks != Some(0));
        Some(Tolerance {
            members,
            regions: regions.max(u32::from(survives_each && self.holders.sites.regions_matter())),
            disks: margins.holders.filter(|_| has_disks),
            vaults: margins.vaults,
        })
    }

    fn margins(&self) -> Option<Margins> {
        let census = self.census()?;
        let stored = census.margins.least(self.promise.intact).least(self.margins_of_degraded_writes());
        Some(stored.after(self.lost_holders(census), self.lost_vaults(census)).least(self.promise.present))
    }

    /// The members, or the disks of a single node, that the census has counted and that may have lost files since.
    fn lost_holders(&self, census: &Census) -> u32 {
        let most_per_member = if census.members.len() == 1 { u32::MAX } else { 1 };
        let losses = census.counted_members.iter().map(|(member, counted)| {
            let mark = self.pulses.get(member).map(|pulse| pulse.mark());
            let same_process = mark.filter(|mark| mark.started_ms == counted.started_ms);
            same_process.map_or(u32::MAX, |mark| mark.losses.saturating_sub(counted.losses)).min(most_per_member)
        });
        losses.fold(0, u32::saturating_add)
    }

    fn lost_vaults(&self, census: &Census) -> u32 {
        let is_lost = |name: &&String| self.vaults.named(name).is_none_or(|vault| vault.trouble().is_some());
        census.counted_vaults.iter().filter(is_lost).count() as u32
    }

    fn problems(&self, group: &Group) -> Vec<Problem> {
        let (mut problems, scope) = (self.member_problems(group), group_flag(group));
        for vault in self.vaults.handles.iter().filter(|vault| vault.trouble().is_some()) {
            problems.push(runbooks::FAILING_VAULT.problem(Degraded, format!("the vault {0} is failing (`entangle vault list{scope}` shows why; if it is gone, run `entangle vault remove {0}{scope}`)", vault.name())));
        }
        problems.extend(self.vaults.handles.iter().filter_map(|vault| space::of_vault(vault, &scope)));
        let segments = self.report.segments.unwrap_or_default();
        for (state, (all, segments), condition, runbook) in [
            (
                Unavailable,
                (self.report.lost, segments.lost),
                "lost (this does not affect other objects; `entangle scrub` lists the losses, and the commands that repair or accept them)",
                runbooks::DAMAGED_DATA,
            ),
            (
                Unavailable,
                (self.report.unavailable, segments.unavailable),
                "unavailable (`entangle scrub` names the members and vaults that are needed)",
                runbooks::DAMAGED_DATA,
            ),
            (
                Degraded,
                (self.report.under_replicated, segments.under_replicated),
                "under-replicated (`entangle scrub` repairs now, or says why it cannot)",
                runbooks::DAMAGED_DATA,
            ),
            (
                Degraded,
                (self.report.restoring.unwrap_or(0), segments.restoring),
                "not restored from the backup repository yet (the line `restore` of `entangle status` says what the restore waits for)",
                runbooks::LOST_CLUSTER,
            ),
        ] {
            for (count, noun) in [(all.saturating_sub(segments), "object"), (segments, "ledger segment")] {
                let verb = if count == 1 { " is" } else { "s are" };
                problems
                    .extend((count > 0).then(|| runbook.problem(state, format!("{count} {noun}{verb} {condition}"))));
            }
        }
        if self.report.under_replicated > 0 {
            let holders = self.pulses.iter().filter(|(member, _)| self.membership.is_holder(**member));
            problems.extend(space::of_repair(holders.map(|(member, pulse)| (self.label(*member), pulse))));
        }
        problems.extend(space::of_settling(group, self));
        problems.extend(self.move_problems.iter().cloned());
        problems.extend(self.spread_problems());
        let Promise { intact, present, unapplied, .. } = self.promise;
        problems.extend(unapplied.map(|(runbook, text)| runbook.problem(Degraded, text)));
        let problem = match (self.margins(), self.exact_census()) {
            (Some(margins), _) if !margins.is_below(intact) || !problems.is_empty() => return problems,
            (Some(_), _) if present.is_below(intact) => runbooks::LOST_DISK
                .problem(Degraded, "too few disks take writes for the erasure code (run `entangle disk add PATH`)"),
            (Some(_), Some(_)) => runbooks::DAMAGED_DATA.problem(
                Degraded,
                "some objects survive fewer failures than their placement should give (run `entangle scrub`)",
            ),
            _ => runbooks::UNKNOWN_HEALTH.problem(Unknown, UNCHECKED),
        };
        problems.push(problem);
        problems
    }

    /// A layout that cannot survive a region is the operator's choice. Data that falls short of its layout is a fault.
    fn spread_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let writers: Vec<String> = self.degraded_writers().into_iter().map(|member| self.label(member)).collect();
        if !writers.is_empty() {
            let text = format!(
                "writes at {} got fewer copies or regions than their placement asks for (repair adds the others)",
                writers.join(", ")
            );
            problems.push(runbooks::REGION_LOSS.problem(Degraded, text));
        }
        // Otherwise the number of copies says it all.
        if !self.holders.sites.regions_matter() {
            return problems;
        }
        let intact = self.holders.intact();
        let is_by_choice =
            |region: &str| self.promise.rules.iter().any(|rule| tolerates(&intact, rule).depends_on(region));
        let Some(counted) = self.region_census() else {
            problems.extend(self.census().map(|_| runbooks::UNKNOWN_HEALTH.problem(Unknown, UNCHECKED)));
            return problems;
        };
        for region in counted.lost_chunks.keys().filter(|region| !is_by_choice(region)) {
            let text = format!(
                "some data would be lost with the region {region} (repair copies it to another region; `entangle scrub` does so now)"
            );
            problems.push(runbooks::REGION_LOSS.problem(Degraded, text));
        }
        problems
    }

    fn seal_problems(&self) -> Vec<Problem> {
        let is_any_sealed = self.pulses.values().any(|pulse| pulse.seal != SealState::Plain);
        let mut problems = Vec::new();
        for (member, pulse) in self.pulses.iter().filter(|_| is_any_sealed) {
            let name = self.label(*member);
            let text = match pulse.seal {
                SealState::Sealed => continue,
                SealState::Plain => format!("the keys of {name} are not sealed, unlike those of other members"),
                SealState::Incomplete => format!("the seal of {name} is incomplete (`entangle seal status` shows why)"),
                SealState::Recovery => format!("{name} has the private recovery key in seal.recovery_file"),
                SealState::Blocked => {
                    format!("{name} could not open its sealed keys at its next start, so do not restart it")
                }
            };
            let runbook =
                if pulse.seal == SealState::Blocked { runbooks::LOST_KEY_SERVICE } else { runbooks::SEALED_KEYS };
            problems.push(runbook.problem(Degraded, text));
        }
        problems
    }

    /// An unusable key lowers no figure: the stored bytes of its objects are whole.
    fn kms_problems(&self) -> Vec<Problem> {
        let mut members = BTreeMap::<_, Vec<String>>::new();
        for (member, pulse) in &self.pulses {
            for fault in &pulse.kms_faults {
                members.entry(fault).or_default().push(self.label(*member));
            }
        }
        let texts = members.iter().map(|((key, state), names)| {
            let (all, first) = (names.join(", "), &names[0]);
            format!("the KMS key {key} is {state} at {all} (`entangle kms list --node {first}` shows why)")
        });
        texts
            .map(|text| runbooks::UNUSABLE_KMS_KEY.problem(Degraded, text))
            .chain(super::needed_keys::problems(&self.pulses, &|member| self.label(member)))
            .chain(self.default_key_problem.clone())
            .collect()
    }

    /// The errors stay out of these texts, because they may name buckets and files.
    fn job_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (member, pulse) in &self.pulses {
            for (job, state) in &pulse.job_faults {
                let name = self.label(*member);
                let command = format!("`entangle jobs --node {name}`");
                let problem = match state.as_str() {
                    "stalled" => "makes no progress (check that member's disks and mounts, then restart it)".to_owned(),
                    "panicked" => format!(
                        "has panicked (report the error that {command} shows; if it repeats, restart that member)"
                    ),
                    _ => format!("keeps failing (correct the error that {command} shows)"),
                };
                problems.push(runbooks::FAULTY_JOB.problem(Degraded, format!("the job {job} of {name} {problem}")));
            }
        }
        problems
    }

    fn member_problems(&self, group: &Group) -> Vec<Problem> {
        let (mut problems, members) = (Vec::new(), &self.membership.members);
        let scope = group_flag(group);
        let is_absent = |member: &&ReplicaId| !self.pulses.contains_key(*member) && !group.links.is_up(**member);
        let absent = members.iter().filter(is_absent).count();
        let has_quorum = absent <= self.membership.f as usize;
        let disabled = self.pulses.values().filter(|pulse| pulse.is_disabled() || pulse.behind.cannot_vote()).count();
        // Members that are only far behind may each lack another journal, and a majority has read every one.
        let is_any_out =
            absent > 0 || self.pulses.values().any(|pulse| pulse.is_disabled() || pulse.behind.needs_state);
        let is_stopped = is_any_out && absent + disabled > self.membership.f as usize;
        let severity = if has_quorum && is_stopped { Unavailable } else { Degraded };
        for member in members {
            let name = self.label(*member);
            let Some(pulse) = self.pulses.get(member) else {
                problems.push(if group.links.is_up(*member) {
                    runbooks::UNKNOWN_HEALTH.problem(Unknown, format!("{name} has not reported its health (restart it if this lasts)"))
                } else if !has_quorum {
                    runbooks::LOST_QUORUM.problem(Degraded, format!("{name} is unreachable"))
                } else if let Some(new) = self.successor(group, *member) {
                    runbooks::LOST_HOST.problem(Degraded, format!("{name} is unreachable, and r{new} has joined under its name (that node takes its place after copying the state; its log says what it waits for)"))
                } else {
                    runbooks::LOST_HOST.problem(Degraded, format!("{name} is unreachable (start it, or join a new node with `entangle serve --join TOKEN --name NEW` and run `entangle cluster replace {name} NEW{scope}`)"))
                });
                continue;
            };
            // These go first, because the Kubernetes operator shows one problem of each group.
            if let Some(path) = &pulse.stalled_disk {
                let text = format!(
                    "the data disk {path} of {name} has stalled (check the device; the member returns by itself)"
                );
                problems.insert(0, runbooks::SLOW_DISK.problem(severity, text));
            } else if pulse.is_disabled() {
                let text =
                    format!("{name} is not ready, and its data disk has almost no space left (enlarge its volume)");
                problems.insert(0, runbooks::FULL_CLUSTER.problem(severity, text));
            }
            let lag = lag::describe(&name, pulse).filter(|_| !pulse.is_disabled());
            if let Some(text) = lag {
                let state = if pulse.behind.cannot_vote() { severity } else { Degraded };
                problems.push(runbooks::LAGGING_MEMBER.problem(state, text));
            } else if let Some(reason) = pulse.reason.as_ref().filter(|_| !pulse.is_disabled()) {
                let advice = has_quorum.then(|| {
                    format!(
                        "; if this lasts, run `entangle scrub`, and then `entangle cluster replace {name} NEW{scope}`"
                    )
                });
                let text = format!("{name} is not ready ({reason}{})", advice.unwrap_or_default());
                problems.push(runbooks::NOT_READY.problem(Degraded, text));
            }
            for peer in &pulse.unreadable_journals {
                let peer = self.label(ReplicaId(*peer));
                let text = format!(
                    "{name} cannot read the journal of {peer} (restart {name}; if this lasts, stop, salvage and replace the one member that all such problems name)"
                );
                problems.push(runbooks::DIFFERENT_HISTORIES.problem(Degraded, text));
            }
            problems.extend(space::of_member(&name, pulse, self.membership.is_arbiter(*member)));
            if pulse.suspect_chunks > 0 {
                let mut problem = format!(
                    "{name} has found damaged or unreadable data that is not repaired yet (run `entangle scrub`)"
                );
                if self.vaults.backup.is_some() {
                    problem += ", or cannot read the backup repository; that member's own status names the cause";
                }
                problems.push(runbooks::DAMAGED_DATA.problem(Degraded, problem));
            }
            for (path, state) in &pulse.disk_states {
                let node = format!("--node {name}{scope}");
                let is_full = state == DiskCondition::Full.name();
                if is_full && self.membership.is_arbiter(*member) {
                    continue;
                }
                let runbook = if is_full { runbooks::FULL_CLUSTER } else { runbooks::LOST_DISK };
                let advice = if is_full {
                    format!("delete objects, or run `entangle disk add PATH {node}`")
                } else {
                    format!(
                        "mount or repair it; if it is lost, put an empty disk there and run `entangle disk replace {path} {node}`"
                    )
                };
                problems.push(runbook.problem(Degraded, format!("the disk {path} of {name} is {state} ({advice})")));
            }
        }
        if !has_quorum {
            problems.push(runbooks::LOST_QUORUM.problem(Unavailable, "too few members are reachable for a quorum (start them; if they are lost for good, stop a survivor and run `entangle cluster rescue --from DIR --data NEW`)"));
        }
        problems
    }
}
