//! Computes which member holds which shard of a body, and how many failures some copies and shards survive.

use std::collections::BTreeSet;

use types::object::PlacementId;
use types::storage::{MemberPolicy, MemberShare, PIECES_MAX, Rule, Shape};
use types::{ReplicaId, Timestamp};

use crate::policy::faults_for;
use crate::ranking::{Dealer, by_weight, most_in_region};
use crate::sites::{Sites, copies};
use crate::survival;

/// A shard of a chunk on one member.
pub type Shard = (ReplicaId, Shape);

/// Everything besides the rule that decides where shards belong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Roster {
    /// The members.
    pub sites: Sites,
    /// The member failures that full copies survive.
    tolerated: usize,
    /// The disks of this node. They matter only if it is the one member.
    disks: usize,
    /// When the members, their regions or their shares last changed.
    pub since: Timestamp,
}

/// A code, applied to a roster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layout {
    members: Vec<(MemberShare, String)>,
    /// Data and parity shards.
    pub code: (u8, u8),
    /// The failures that a chunk must survive before a write is acknowledged or a member leaves.
    pub required: usize,
    /// The failures that a chunk survives with all its shards.
    pub promised: usize,
}

/// Why a code gives less than it should.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Shortfall {
    #[error(
        "the code {}+{} survives the loss of {survived} of {members} members, and full copies survive {tolerated}",
        code.0, code.1
    )]
    Members { code: (u8, u8), members: usize, survived: usize, tolerated: usize },
    #[error("the code {}+{} needs a disk for each shard on a single node, and this node has {disks}", code.0, code.1)]
    Disks { code: (u8, u8), disks: usize },
    #[error("the code {}+{} does not survive the loss of every region, and full copies do", code.0, code.1)]
    Regions { code: (u8, u8) },
}

impl Roster {
    /// `disks` counts only for a single member.
    pub fn new(sites: Sites, disks: usize) -> Self {
        Self { tolerated: sites.copies(&Rule::MEMBERS).saturating_sub(1), sites, disks, since: Timestamp::ZERO }
    }

    /// `None` if the rule has no code, or if full copies are stored instead.
    pub fn layout(&self, rule: &Rule) -> Option<Layout> {
        let (code, members) = (rule.member_code()?, self.holders());
        if members.len() == 1 {
            return (self.disks > 1).then_some(Layout { members, code, required: 1, promised: code.1.into() });
        }
        let promised = survived(code, members.len());
        let required = required(rule, promised, self.tolerated, self.sites.policy.as_ref())?;
        Some(Layout { members, code, required, promised })
    }

    /// Why a code survives less than full copies would, if it does.
    pub fn shortfall(&self, code: (u8, u8)) -> Option<Shortfall> {
        let (members, tolerated, disks) = (self.sites.holders().len(), self.tolerated, self.disks);
        if members == 1 {
            return (disks < width(code)).then_some(Shortfall::Disks { code, disks });
        }
        let survived = survived(code, members);
        if survived < tolerated {
            return Some(Shortfall::Members { code, members, survived, tolerated });
        }
        self.region_shortfall(code)
    }

    /// The same for regions alone.
    pub(crate) fn region_shortfall(&self, code: (u8, u8)) -> Option<Shortfall> {
        let is_fatal = |region: &str| self.depends_on(code, region);
        (self.sites.regions_matter() && self.sites.regions().into_iter().any(is_fatal))
            .then_some(Shortfall::Regions { code })
    }

    /// Whether some body has more shards of this code in the region than it can do without.
    pub(crate) fn depends_on(&self, code: (u8, u8), region: &str) -> bool {
        let regions: Vec<&str> = self.sites.holders().into_iter().map(|id| self.sites.region(id)).collect();
        most_in_region(&regions, width(code), region) > code.1.into()
    }

    fn holders(&self) -> Vec<(MemberShare, String)> {
        self.sites.holders().into_iter().map(|id| (self.sites.share(id), self.sites.region(id).to_owned())).collect()
    }
}

impl Layout {
    /// Whether the shards go to the disks of one member.
    pub fn is_single_node(&self) -> bool {
        self.members.len() == 1
    }

    /// A change of members asks only that the last member can read the chunk, as it does of full copies.
    pub fn for_change(self) -> Self {
        Self { required: if self.is_single_node() { 0 } else { self.required }, ..self }
    }

    /// The number of shards.
    pub fn width(&self) -> usize {
        width(self.code)
    }

    /// The shards that each chunk of a body should have, in their order.
    pub fn assign(&self, body: PlacementId) -> Vec<Shard> {
        self.plan(body, |_| true)
    }

    /// The assigned shards of the usable members. Members without a shard stand in for the others.
    pub fn plan(&self, body: PlacementId, is_usable: impl Fn(ReplicaId) -> bool) -> Vec<Shard> {
        let scores: Vec<Scores> = self.members.iter().map(|(share, _)| scores(body, share.identity)).collect();
        let draws = self.members.iter().zip(&scores).map(|((share, _), scores)| (share.weight, scores[PIECES_MAX]));
        // Every member gets the same number of shards, and the ranks decide who gets the rest.
        let rest = self.width().checked_rem(self.members.len()).unwrap_or(0);
        let ranks = by_weight(&draws.collect::<Vec<_>>(), rest);
        let mut dealer = Dealer::new(self.members.iter().map(|(_, region)| region.as_str()).zip(ranks));
        dealer.deal(self.width());
        let holders = match_shards(self.width(), dealer.loads.clone(), &scores);
        let ((data, parity), member) = (self.code, |at: usize| self.members[at].0.member);
        (0..self.members.len()).filter(|at| !is_usable(member(*at))).for_each(|at| dealer.give_up(at));
        let mut shards = Vec::new();
        for (shard, at) in (0..).zip(holders) {
            let spare = || dealer.deal_among(|spare, load| load == 0 && is_usable(member(spare)));
            let holder = is_usable(member(at)).then_some(at).or_else(spare);
            shards.extend(holder.map(|at| (member(at), Shape { data, parity, shard })));
        }
        shards
    }

    /// Whether these copies and shards survive as many failures as a write must.
    pub fn is_safe(&self, copies: &[ReplicaId], shards: &[Shard]) -> bool {
        let members: Vec<ReplicaId> = self.members.iter().map(|(share, _)| share.member).collect();
        tolerance(&members, copies, shards) >= Some(self.required)
    }

    /// The failures of regions that these copies and shards survive.
    pub fn regions_survived(&self, held: impl Iterator<Item = Shard>) -> Option<usize> {
        let region =
            |member: ReplicaId| self.members.iter().find(|(share, _)| share.member == member).map(|(_, name)| name);
        survival::survived(held.map(|(member, shape)| (region(member), shape)))
    }
}

/// How many of `members` may fail before these copies and shards no longer give the chunk; `None` if they do not give it
/// now. For a single node, how many disks may fail.
pub fn tolerance(members: &[ReplicaId], copies: &[ReplicaId], shards: &[Shard]) -> Option<usize> {
    let copies = copies.iter().map(|member| (*member, Shape::COPY));
    let held = copies.chain(shards.iter().copied()).filter(|(member, _)| members.contains(member));
    if members.len() > 1 {
        return survival::survived(held);
    }
    // A single node writes each shard to a disk of its own, and a full copy may share a disk with any of them.
    let (copies, shards): (Vec<Shard>, Vec<Shard>) = held.partition(|(_, shape)| *shape == Shape::COPY);
    survival::survived(shards.into_iter().map(|(_, shape)| (shape.shard, shape))).max(survival::survived(copies))
}

/// Whether these shards give the chunk.
pub fn are_enough(shards: &[Shard]) -> bool {
    let shapes: BTreeSet<Shape> = shards.iter().map(|(_, shape)| *shape).collect();
    shapes.iter().any(|one| shapes.iter().filter(|other| other.code() == one.code()).count() >= one.data.into())
}

fn width((data, parity): (u8, u8)) -> usize {
    usize::from(data) + usize::from(parity)
}

/// The member failures that a code survives when its shards are spread evenly.
fn survived(code: (u8, u8), members: usize) -> usize {
    let in_fullest = |lost: usize| lost * (width(code) / members) + lost.min(width(code) % members);
    (1..=members).take_while(|lost| in_fullest(*lost) <= code.1.into()).count()
}

/// The failures that a write under a code must survive, if the code survives `promised` and full copies `tolerated`. `None`
/// if full copies are stored instead.
fn required(rule: &Rule, promised: usize, tolerated: usize, policy: Option<&MemberPolicy>) -> Option<usize> {
    let wanted = rule.accepted.map_or(tolerated, |accepted| tolerated.min(accepted.into()));
    // Recoding would multiply the size of the bucket, which a change of members must not cause.
    let stays = promised > 0 && policy.is_some_and(|policy| !policy.replaced_codes.contains(&(rule.data, rule.parity)));
    (promised >= wanted || stays).then_some(wanted.min(promised))
}

/// The bytes that a body takes on the disks of all members together, in a group with this policy.
#[must_use]
pub fn stored_len(len: u64, rule: &Rule, members: usize, policy: &MemberPolicy) -> u64 {
    let default = copies(faults_for(members, policy.faults), members).min(policy.copies_max.into());
    let copies = rule.member_copies().map_or(default, |count| count.min(members));
    let applies = |code| required(rule, survived(code, members), copies.saturating_sub(1), Some(policy)).is_some();
    match rule.member_code() {
        _ if !rule.vaults.is_empty() => 0,
        Some(code) if members > 1 && applies(code) => len.div_ceil(code.0.into()) * width(code) as u64,
        _ => len * copies as u64,
    }
}

/// A member's score for each shard of a body, and then its score for holding any. The lowest wins.
type Scores = [u32; PIECES_MAX + 1];

fn scores(body: PlacementId, member: ReplicaId) -> Scores {
    let mut bytes = [[0; 4]; PIECES_MAX + 1];
    blake3::Hasher::new().update(&body.0).update(&member.0.to_be_bytes()).finalize_xof().fill(bytes.as_flattened_mut());
    bytes.map(u32::from_be_bytes)
}

/// The holder of each shard. Pairs are matched by their scores, so that a change of members leaves most shards in place.
fn match_shards(width: usize, mut free: Vec<usize>, scores: &[Scores]) -> Vec<usize> {
    let pairs = |at: usize| (0..width).map(move |shard| (scores[at][shard], at, shard));
    let mut pairs: Vec<_> = (0..free.len()).filter(|at| free[*at] > 0).flat_map(pairs).collect();
    pairs.sort_unstable();
    let mut holders = vec![None; width];
    for (_, at, shard) in pairs {
        if free[at] > 0 && holders[shard].is_none() {
            free[at] -= 1;
            holders[shard] = Some(at);
        }
    }
    holders.into_iter().flatten().collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// One member for each letter, which is its region.
    fn roster(regions: &str, tolerated: usize) -> Roster {
        Roster { tolerated, ..Roster::new(Sites::of_letters(regions, 1), 1) }
    }

    fn rule(data: u8, parity: u8) -> Rule {
        Rule { data, parity, ..Rule::MEMBERS }
    }

    fn bodies() -> impl Iterator<Item = PlacementId> {
        (0..100).map(|byte| PlacementId([byte; 16]))
    }

    fn ids(count: u32) -> Vec<ReplicaId> {
        (1..=count).map(ReplicaId).collect()
    }

    /// Tries every set of lost members.
    fn by_trial(members: u32, copies: &[ReplicaId], shards: &[Shard]) -> Option<usize> {
        let is_fatal = |lost: &u32| {
            let is_left = |member: &ReplicaId| lost >> (member.0 - 1) & 1 == 0;
            let left: Vec<Shard> = shards.iter().filter(|(member, _)| is_left(member)).copied().collect();
            !copies.iter().any(is_left) && !are_enough(&left)
        };
        (0..1 << members).filter(is_fatal).map(|lost| lost.count_ones() as usize).min().unwrap().checked_sub(1)
    }

    #[test]
    fn an_assignment_survives_what_its_layout_promises() {
        for (members, data, parity, promised) in
            [(5, 3, 2, 2), (4, 3, 2, 1), (3, 3, 2, 1), (3, 4, 2, 1), (3, 3, 1, 0), (7, 3, 2, 2), (4, 12, 4, 1)]
        {
            let layout = roster(&"a".repeat(members), 0).layout(&rule(data, parity)).unwrap();
            assert_eq!(layout.promised, promised);
            for shards in bodies().take(10).map(|body| layout.assign(body)) {
                assert_eq!(shards.len(), layout.width());
                assert_eq!(by_trial(members as u32, &[], &shards), Some(promised), "{shards:?}");
            }
        }
    }

    #[test]
    fn tolerance_is_exact_for_mixed_copies_and_duplicate_shards() {
        for seed in 0..2000_u32 {
            let random = *blake3::hash(&seed.to_be_bytes()).as_bytes();
            let member = |byte: &u8| ReplicaId(u32::from(byte % 5) + 1);
            let shard = |pair: &[u8]| (member(&pair[0]), Shape { data: 3, parity: 2, shard: pair[1] % 5 });
            let copies: Vec<ReplicaId> = random[2..].iter().take(usize::from(random[0] % 3)).map(member).collect();
            let shards: Vec<Shard> = random[8..].chunks(2).take(usize::from(random[1] % 12)).map(shard).collect();
            assert_eq!(tolerance(&ids(5), &copies, &shards), by_trial(5, &copies, &shards), "{copies:?} {shards:?}");
        }
    }

    #[test]
    fn a_stand_in_keeps_the_shards_spread_over_regions() {
        let layout = roster("aabbcc", 1).layout(&rule(2, 1)).unwrap();
        for body in bodies() {
            let shards = layout.plan(body, |member| member != ReplicaId(1));
            assert_eq!(layout.regions_survived(shards.iter().copied()), Some(1), "{shards:?}");
        }
    }

    #[test]
    fn shards_are_spread_over_regions() {
        for (regions, data, parity, most) in [("aaabc", 2, 1, 1), ("aaaabbcc", 4, 2, 2), ("aabc", 4, 2, 2)] {
            let layout = roster(regions, 1).layout(&rule(data, parity)).unwrap();
            for shards in bodies().map(|body| layout.assign(body)) {
                let region = |(member, _): &Shard| regions.as_bytes()[member.0 as usize - 1];
                let count = |name: u8| shards.iter().filter(|shard| region(shard) == name).count();
                assert_eq!(regions.bytes().map(count).max(), Some(most), "{regions}: {shards:?}");
            }
        }
    }

    #[test]
    fn arbiters_get_no_shards_and_a_code_must_survive_a_region_if_copies_do() {
        let layout = roster("aabbC", 2).layout(&rule(2, 2)).unwrap();
        assert!(bodies().flat_map(|body| layout.assign(body)).all(|(member, _)| member != ReplicaId(5)));
        assert_eq!(roster("aabbC", 2).shortfall((2, 2)), None);
        assert_eq!(roster("aaa", 1).shortfall((2, 1)), None);
        assert_eq!(roster("aab", 1).shortfall((2, 1)), Some(Shortfall::Regions { code: (2, 1) }));
    }

    #[test]
    fn a_spare_member_stands_in_and_without_one_a_write_is_not_safe() {
        let is_safe = |regions: &str, body| {
            let layout = roster(regions, 2).layout(&rule(3, 2)).unwrap();
            layout.is_safe(&[], &layout.plan(body, |member| member != ReplicaId(2)))
        };
        assert!(bodies().all(|body| is_safe("aaaaaa", body) && !is_safe("aaaaa", body)));
    }

    #[test]
    fn a_forced_code_applies_only_while_it_survives_what_was_accepted() {
        assert_eq!(roster("aaaaa", 2).layout(&rule(4, 1)), None);
        let forced = Rule { accepted: Some(1), ..rule(4, 1) };
        assert!(roster("aaaaa", 2).layout(&forced).is_some());
        assert_eq!(roster("aaaa", 1).layout(&forced), None);
    }

    /// The vector of `docs/internals/formats/vault.md`. Members that disagree on it would remove each other's shards.
    #[test]
    fn the_assignment_is_the_documented_one() {
        let layout = roster("aabbcc", 2).layout(&rule(3, 2)).unwrap();
        let shards = layout.assign(PlacementId(std::array::from_fn(|at| at as u8)));
        let holders: Vec<String> = shards.iter().map(|(member, _)| member.0.to_string()).collect();
        let sentence = format!("go to the replicas {}.", holders.join(", "));
        assert!(include_str!("../../../../docs/internals/formats/vault.md").contains(&sentence), "{sentence}");
    }

    #[test]
    fn the_weighted_assignment_is_the_documented_one() {
        let share =
            |member, identity, weight| MemberShare { member: ReplicaId(member), identity: ReplicaId(identity), weight };
        let policy = MemberPolicy { shares: vec![share(2, 2, 100), share(6, 9, 500)], ..MemberPolicy::default() };
        let sites = Sites { policy: Some(policy), ..Sites::of_letters("aaaaaa", 2) };
        let shards =
            Roster::new(sites, 1).layout(&rule(2, 2)).unwrap().assign(PlacementId(std::array::from_fn(|at| at as u8)));
        let holders: Vec<String> = shards.iter().map(|(member, _)| member.0.to_string()).collect();
        let sentence = format!("are on the replicas {}.", holders.join(", "));
        assert!(include_str!("../../../../docs/internals/formats/vault.md").contains(&sentence), "{sentence}");
    }
}
