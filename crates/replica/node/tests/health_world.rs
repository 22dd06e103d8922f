//! A cluster that goes through a history of changes and faults, and checks its figures of health after each.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use node::{
    Change, ChangeError, DiskAction, HealthState, MemberRole, Node, OperateError, RegionLoss, StopRefusal,
    StorageConfig, Tolerance,
};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::{ensure, eventually, within};
use types::command::PutNode;
use types::storage::{Rule, VaultSpec};
use types::{Op, ReplicaId};

use crate::health::{disk, has_problem, lose, start_with_disks};
use crate::storage::{LEN, TIMEOUT, range, rule, scrub, spec, stored};

const VAULTS: [&str; 4] = ["a", "b", "c", "d"];

/// Directories that fail together.
type Domain = Vec<PathBuf>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Grow,
    Shrink,
    Recode,
    Demote,
    Promote,
    AddDisks,
    LoseDisk,
    LoseVault,
    StopMember,
}

pub(crate) struct World {
    seed: u64,
    draws: u64,
    pub(crate) group: Group,
    regions: u32,
    /// The next node that can become a member.
    spare: u32,
    /// Disks of node 1, which stays a member.
    first_disks: usize,
    has_vaults: bool,
    objects: Vec<(&'static str, u64)>,
    history: Vec<String>,
    /// Sets of failures that were tried.
    trials: usize,
}

impl World {
    pub(crate) async fn start(
        seed: u64,
        (members, spares): (u32, u32),
        disks: usize,
        code: (u8, u8),
        has_vaults: bool,
    ) -> Self {
        // Without a cache every read needs the files, and with a short grace old copies do not hide a weak layout.
        let (repair_every, grace) = (Duration::from_secs(3600), Duration::from_secs(1));
        let storage = StorageConfig { cache_len: 0, repair_every, grace, ..StorageConfig::default() };
        let mut world = Self {
            seed,
            draws: 0,
            group: start_with_disks(members, members + spares, disks, storage).await,
            regions: 2 + (seed % 4) as u32,
            spare: members + 1,
            first_disks: disks,
            has_vaults,
            objects: Vec::new(),
            history: vec![format!("{members} members with {disks} disks")],
            trials: 0,
        };
        for node in 1..=members + spares {
            requests::write(
                world.node(),
                Op::PutNode(PutNode { region: world.region(node), ..world.group.entry_of(node) }),
            )
            .await;
        }
        world.place("photos", &[], code).await;
        if has_vaults {
            create_bucket(world.node(), "archive").await;
            for (number, name) in (0..).zip(VAULTS) {
                let vault = VaultSpec { region: world.region(number), ..spec(world.group.folder(), name) };
                within(TIMEOUT, async || world.node().add_vault("", vault.clone()).await.ok()).await;
            }
            world.place("archive", &VAULTS, [(1, 1), (2, 2), (2, 1)][(seed % 3) as usize]).await;
        }
        world.write().await;
        world
    }

    pub(crate) async fn run(&mut self, steps: &[Step]) {
        self.check().await;
        for step in steps {
            let figures = self.figures().await;
            if Box::pin(self.apply(*step, figures)).await.is_none() {
                continue;
            }
            self.history.push(format!("{step:?}"));
            // First the figures from before a pass has seen the step, and then the measured ones.
            self.check().await;
            scrub(self.node()).await;
            if matches!(step, Step::Grow | Step::Shrink | Step::Recode | Step::Demote | Step::Promote) {
                self.write().await;
            }
            self.check().await;
        }
    }

    /// Stops as many members as may fail, which also tests the quorum. Returns the number of trials.
    pub(crate) async fn finish(mut self) -> usize {
        for _ in 0..self.figures().await.members {
            self.group.stop_node(self.running().pop().unwrap()).await;
        }
        assert_eq!(self.unreadable().await, 0, "seed {}: {:?}", self.seed, self.history);
        let everything =
            [self.running().into_iter().flat_map(|node| self.member(node)).collect(), self.vaults().concat()];
        assert!(self.unreadable_without(&everything.concat()).await > 0, "reads do not depend on the files");
        self.group.stop().await;
        self.trials
    }

    /// `None` if the step does not apply to this layout.
    pub(crate) async fn apply(&mut self, step: Step, figures: Tolerance) -> Option<()> {
        let others = self.running().split_off(1);
        let other = others.get(self.draw(others.len().max(1))).copied();
        match step {
            Step::Grow => {
                self.group.nodes.get(self.spare as usize - 1)?;
                self.change(Change::Add(ReplicaId(self.spare))).await;
                self.group.is_ready(self.spare).await;
                self.spare += 1;
            }
            Step::Shrink => {
                self.change(Change::Remove(ReplicaId(other?))).await;
                self.group.stop_node(other?).await;
            }
            Step::Recode => {
                let code = code(self.draw(6));
                self.place("photos", &[], code).await;
            }
            Step::Demote => self.set_role(other?, MemberRole::Arbiter).await?,
            Step::Promote => {
                let arbiter = *self.node().membership().arbiters.first()?;
                self.set_role(arbiter.0, MemberRole::Full).await?;
            }
            Step::AddDisks => {
                // Without a disk so far, the files would be moving while they are taken away.
                (1..4).contains(&self.first_disks).then_some(())?;
                for path in (self.first_disks..4).map(|index| disk(&self.group, 1, index)) {
                    fs::create_dir(&path).unwrap();
                    self.node().change_disk("", path, DiskAction::Add).await.unwrap();
                }
                self.first_disks = 4;
            }
            Step::LoseDisk => {
                figures.disks.filter(|disks| *disks > 0)?;
                let path = self.disks().swap_remove(self.draw(self.disks().len())).remove(0);
                lose(&path);
                has_problem(self.node(), path.to_str()?).await;
            }
            Step::LoseVault => {
                figures.vaults.filter(|vaults| *vaults > 0)?;
                let path = self.vaults().swap_remove(self.draw(self.vaults().len())).remove(0);
                lose(&path);
                // An idle node learns of that only from its next request.
                scrub(self.node()).await;
            }
            Step::StopMember => self.group.stop_node(other.filter(|_| figures.members > 0)?).await,
        }
        Some(())
    }

    pub(crate) async fn check(&mut self) {
        let figures = self.figures().await;
        let claims = self.node().health().cluster.region_losses();
        self.check_regions(&claims).await;
        let members: Vec<Domain> = self.running().into_iter().map(|node| self.member(node)).collect();
        let of_vaults = subsets(&self.vaults(), figures.vaults);
        let on_members = [subsets(&members, Some(figures.members)), subsets(&self.disks(), figures.disks)].concat();
        // Failures of vaults combine with those of members or disks.
        let combined =
            on_members.iter().cycle().zip(of_vaults.iter().cycle()).take(on_members.len().max(of_vaults.len()));
        let mut sets: BTreeSet<Domain> = combined.map(|(one, other)| [&one[..], &other[..]].concat()).collect();
        sets.extend(subsets(&self.by_region(), Some(figures.regions)));
        let membership = self.node().membership();
        for set in sets {
            let context = format!("seed {}: {:?} claims {figures:?}, without {set:?}", self.seed, self.history);
            let left = members.iter().filter(|member| !set.contains(&member[0])).count();
            assert!(membership.members.len() - left <= membership.f as usize, "no quorum; {context}");
            assert_eq!(self.unreadable_without(&set).await, 0, "{context}");
            self.trials += usize::from(!set.is_empty());
        }
    }

    pub(crate) async fn check_regions(&self, claims: &[RegionLoss]) {
        for (number, directories) in (0..).zip(self.by_region()) {
            let Some(claim) = claims.iter().find(|claim| claim.region == self.region(number)) else { continue };
            let context = format!("seed {}: {:?} claims {claim:?}", self.seed, self.history);
            if claim.serves == Some(true) || claim.keeps_writes == Some(true) {
                let left = self.running().into_iter().filter(|node| self.region(*node) != claim.region).count();
                assert!(left >= self.node().membership().recovery_size(), "no quorum; {context}");
            }
            if claim.answers().contains(&Some(true)) {
                assert_eq!(self.unreadable_without(&directories).await, 0, "{context}");
            }
        }
    }

    /// Takes away for good the members and vaults of a region whose loss all writes should survive.
    pub(crate) async fn destroy(&mut self, claim: &RegionLoss) {
        let context = format!("seed {}: {:?} claims {claim:?}", self.seed, self.history);
        let (inside, outside): (Vec<u32>, Vec<u32>) =
            self.running().into_iter().partition(|node| self.region(*node) == claim.region);
        put(self.group.node(*inside.first().unwrap_or(&outside[0])), "photos", "newest", b"small").await;
        for node in inside {
            self.group.stop_node(node).await;
        }
        for (number, name) in (0..).zip(VAULTS) {
            if self.region(number) == claim.region && self.vault(name).exists() {
                lose(&self.vault(name));
            }
        }
        assert_eq!(range(self.node(), "photos", "newest", 0..5).await.unwrap(), b"small", "{context}");
        if claim.serves == Some(true) {
            Box::pin(self.write()).await;
        }
        assert_eq!(self.unreadable().await, 0, "{context}");
    }

    pub(crate) fn claim(&self, region: u32) -> RegionLoss {
        let claims = self.node().health().cluster.region_losses();
        claims.into_iter().find(|claim| claim.region == self.region(region)).unwrap()
    }

    /// The answer may be unknown for a moment, but never yes.
    pub(crate) async fn expect_loss(&self, region: u32) {
        assert!(!within(TIMEOUT, async || self.claim(region).keeps_older_writes).await, "{:?}", self.history);
    }

    /// Waits until the cluster is healthy, with these answers for its regions.
    pub(crate) async fn expect_regions(&self, answers: &[[Option<bool>; 3]]) -> Vec<RegionLoss> {
        eventually(async || {
            scrub(self.node()).await;
            let health = self.node().health().cluster;
            let claims = health.region_losses();
            let is_expected = claims.iter().map(RegionLoss::answers).eq(answers.iter().copied());
            ensure(is_expected && health.state == HealthState::Healthy, health).map(|()| claims)
        })
        .await
    }

    /// The figures must not be safe merely by being low.
    pub(crate) async fn expect(&self, figures: Tolerance) {
        within(TIMEOUT, async || {
            scrub(self.node()).await;
            (self.node().health().cluster.tolerates == Some(figures)).then_some(())
        })
        .await;
    }

    pub(crate) async fn figures(&self) -> Tolerance {
        within(TIMEOUT, async || {
            let health = self.node().health().cluster;
            let figures = health.tolerates.filter(|_| health.state != HealthState::Unavailable);
            if figures.is_none() {
                scrub(self.node()).await;
            }
            figures
        })
        .await
    }

    pub(crate) async fn unreadable_without(&self, directories: &[PathBuf]) -> usize {
        let aside = |number: usize| self.group.folder().join(format!("aside-{number}"));
        let mut files: Vec<(usize, PathBuf)> =
            directories.iter().flat_map(|directory| stored(directory)).enumerate().collect();
        files.retain(|(number, file)| !file.ends_with("probe") && fs::rename(file, aside(*number)).is_ok());
        let unreadable = self.unreadable().await;
        files.iter().for_each(|(number, file)| fs::rename(aside(*number), file).unwrap());
        unreadable
    }

    async fn unreadable(&self) -> usize {
        let mut count = 0;
        for (bucket, number) in &self.objects {
            let read = range(self.node(), bucket, &number.to_string(), 0..LEN as u64).await;
            count += usize::from(!read.is_ok_and(|read| read == bytes(*number, LEN)));
        }
        count
    }

    pub(crate) async fn write(&mut self) {
        for bucket in ["photos", "photos", if self.has_vaults { "archive" } else { "photos" }] {
            let (running, number) = (self.running(), self.objects.len() as u64);
            let writer = running[self.draw(running.len())];
            within(TIMEOUT, async || self.group.node(writer).placements().await.ok()).await;
            put(self.group.node(writer), bucket, &number.to_string(), &bytes(number, LEN)).await;
            self.objects.push((bucket, number));
        }
    }

    pub(crate) async fn place(&mut self, bucket: &str, vaults: &[&str], (data, parity): (u8, u8)) {
        let rule = rule(vaults, data, parity);
        within(TIMEOUT, async || self.node().set_placement("", Some(bucket.to_owned()), rule.clone(), true).await.ok())
            .await;
        self.history.push(format!("{bucket} {data}+{parity}"));
    }

    pub(crate) async fn change(&self, change: Change) {
        // The figures must also be true of the layouts that need `--force`.
        let attempt = async || match self.node().change(change).await {
            Err(ChangeError::Redundancy(_)) => self.node().force_change(change).await,
            result => result,
        };
        within(2 * TIMEOUT, async || match attempt().await {
            Ok(_) | Err(ChangeError::Member(_) | ChangeError::NoMember(_)) => Some(()),
            Err(ChangeError::Refused(_) | ChangeError::Absent(_) | ChangeError::Consensus(_)) => None,
            Err(error) => panic!("seed {}: {:?}, {change:?}: {error}", self.seed, self.history),
        })
        .await;
    }

    /// `None` if too few full members would be left.
    pub(crate) async fn set_role(&self, node: u32, role: MemberRole) -> Option<()> {
        within(2 * TIMEOUT, async || match self.node().change(Change::SetRole(ReplicaId(node), role)).await {
            Ok(_) => Some(Some(())),
            Err(ChangeError::OneHolder | ChangeError::Redundancy(_)) => Some(None),
            Err(ChangeError::Refused(_) | ChangeError::Absent(_) | ChangeError::Consensus(_)) => None,
            Err(error) => panic!("seed {}: {:?}, {role:?} for {node}: {error}", self.seed, self.history),
        })
        .await
    }

    pub(crate) async fn set_min_copies(&self, count: u8) {
        let rule = Some(Rule { min_copies: Some(count), ..Rule::MEMBERS });
        for bucket in [None, Some("photos".to_owned())] {
            eventually(async || self.node().set_placement("", bucket.clone(), rule.clone(), true).await).await;
        }
    }

    /// A loaded machine may refuse the permit for other reasons first.
    pub(crate) async fn expect_refusal(&self, node: u32, is_expected: fn(&StopRefusal) -> bool) {
        eventually(async || match self.node().begin_maintenance("", ReplicaId(node), false).await.unwrap_err() {
            OperateError::Degraded(refusal) if is_expected(&refusal) => Ok(()),
            other => Err(other),
        })
        .await;
    }

    /// `None` if a large body is refused.
    pub(crate) async fn store_body(&self, bucket: &str) -> Option<()> {
        let mut writer = within(TIMEOUT, async || self.node().place().ok()).await;
        writer.set_bucket(bucket);
        writer.write(bytes(u64::MAX, LEN).into()).await.ok()?;
        writer.finish().await.ok().map(drop)
    }

    /// Node 1, until its region is destroyed.
    pub(crate) fn node(&self) -> &Node {
        self.group.nodes.iter().flatten().next().unwrap()
    }

    fn running(&self) -> Vec<u32> {
        let members = self.node().membership().members.clone().into_iter().map(|member| member.0);
        members.filter(|node| self.group.nodes[*node as usize - 1].is_some()).collect()
    }

    fn region(&self, number: u32) -> String {
        format!("region-{}", number % self.regions)
    }

    /// The chunk store in its data directory, and then its disks.
    fn member(&self, node: u32) -> Domain {
        let disks = (0..if node == 1 { self.first_disks } else { self.group.disks })
            .map(|index| disk(&self.group, node, index));
        [self.group.folder().join(format!("{node}/vault"))]
            .into_iter()
            .chain(disks.filter(|path| path.exists()))
            .collect()
    }

    fn disks(&self) -> Vec<Domain> {
        self.running().into_iter().flat_map(|node| self.member(node).split_off(1)).map(|disk| vec![disk]).collect()
    }

    fn vault(&self, name: &str) -> PathBuf {
        self.group.folder().join(format!("cloud-{name}"))
    }

    fn vaults(&self) -> Vec<Domain> {
        VAULTS.iter().map(|name| vec![self.vault(name)]).filter(|vault| vault[0].exists()).collect()
    }

    pub(crate) fn by_region(&self) -> Vec<Domain> {
        let mut regions = vec![Domain::new(); self.regions as usize];
        let members = self.running().into_iter().map(|node| (node, self.member(node)));
        for (number, directories) in members.chain((0..).zip(VAULTS.map(|name| vec![self.vault(name)]))) {
            regions[(number % self.regions) as usize].extend(directories);
        }
        regions
    }

    pub(crate) fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        draw(self.seed, self.draws, below)
    }
}

pub(crate) fn draw(seed: u64, number: u64, below: usize) -> usize {
    usize::from(blake3::hash(&[seed.to_be_bytes(), number.to_be_bytes()].concat()).as_bytes()[0]) % below
}

/// Full copies, or a code on the members.
pub(crate) fn code(number: usize) -> (u8, u8) {
    [(1, 0), (2, 1), (2, 2), (3, 1), (3, 2), (4, 2)][number]
}

/// The directories of every set of `count` domains. Without a count, all may fail.
fn subsets(domains: &[Domain], count: Option<u32>) -> Vec<Domain> {
    let count = count.unwrap_or(u32::MAX).min(domains.len() as u32);
    let chosen =
        |mask: u32| (0..domains.len()).filter(|at| mask >> *at & 1 == 1).flat_map(|at| domains[at].clone()).collect();
    (0..1_u32 << domains.len()).filter(|mask| mask.count_ones() == count).map(chosen).collect()
}
