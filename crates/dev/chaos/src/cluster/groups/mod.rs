//! Faults in a cluster of three groups, the root included.
//!
//! Every node has clients for four buckets: one in each group, and one that is sharded over all of them. Their histories must be
//! linearizable, as in a single group. Beside them, `revocations` takes rights away and `incarnations` deletes and creates buckets.

mod incarnations;
mod plan;
mod probe;
mod report;
mod revocations;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use client::Client;
use client::api::groups::{GroupState, NewLocation};
use tokio::task::JoinSet;

use super::history::{Action, Key, Outcome};
use super::settle::{self, Roots};
use super::worker::{BUCKET, Shared};
use super::world::World;
use super::{
    BACK_WITHIN, CALM, Options, UNEXPLAINED, Unfounded, all_serve, check_all, foremost, seconds, spawn_workers,
};
use incarnations::Incarnations;
use plan::Plan;
use probe::Probe;
pub use report::GroupsReport;
use revocations::Revocations;

/// The groups, by number from 1. Each but the root has a location of its name.
const GROUPS: [&str; 3] = ["root", "east", "west"];
/// The location that shards its buckets over all groups.
const EVERYWHERE: &str = "everywhere";
/// The bucket of each group, and then the sharded one.
const BUCKETS: [&str; 4] = [BUCKET, "in-east", "in-west", "sharded"];
/// A listing of the sharded bucket asks for so few keys that it has to merge and continue.
const SHARDED_PAGE_KEYS: u32 = 3;
/// At the end, each key is read at one place in so many.
const READ_STRIDE: usize = 5;

/// A defect that the run imitates, to show that its checks notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Defect {
    /// An object of the sharded bucket is deleted without a record in the history.
    LostWrite,
    /// A revocation counts as acknowledged after half a second, whether or not all groups have it.
    EarlyAcknowledgement,
    /// An object of a deleted bucket is copied into the next bucket of that name.
    OldObject,
}

impl Defect {
    /// Words of the violation by which it must be found.
    #[must_use]
    pub fn shows_as(self) -> &'static str {
        match self {
            Self::LostWrite => UNEXPLAINED,
            Self::EarlyAcknowledgement => revocations::IGNORED,
            Self::OldObject => incarnations::OLD,
        }
    }
}

/// Runs three groups of `options.nodes` members each. The error is [`Unfounded`]; all else is in the report.
pub async fn three_groups(
    options: &Options,
    defect: Option<Defect>,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<GroupsReport> {
    let mut world = found(options).await.context(Unfounded)?;
    say(&format!("groups {} with the members {}", GROUPS.join(", "), world.names().join(", ")));
    let mut run = Run::start(options, &world, defect)?;
    let mut outcome = run.suffer_all(options, &mut world, say).await;
    run.stop_clients().await?;
    if outcome.is_ok() && defect == Some(Defect::LostWrite) {
        outcome = lose_write(&run.buckets[GROUPS.len()]).await;
    }
    if outcome.is_ok() {
        outcome = run.settle(&mut world).await.context("at the end");
    }
    let mut report = run.check(say);
    if let Err(error) = outcome {
        report.violations.push(format!("{error:#}\n{}", world.last_words()));
    }
    Ok(report)
}

struct Run {
    /// The history of each of [`BUCKETS`].
    buckets: Vec<Arc<Shared>>,
    /// For each group, clients of its members and the ledger roots that they have signed.
    ledgers: Vec<(Arc<Shared>, Arc<Roots>)>,
    /// Clients of all places for the probes, and the violations that those have found.
    probes: Arc<Shared>,
    workers: JoinSet<()>,
    revocations: JoinSet<revocations::Counts>,
    incarnations: JoinSet<incarnations::Counts>,
    report: GroupsReport,
}

impl Run {
    fn start(options: &Options, world: &World, defect: Option<Defect>) -> anyhow::Result<Self> {
        let mut run = Self {
            buckets: Vec::new(),
            ledgers: Vec::new(),
            probes: Arc::new(Shared::new(world.clients()?)),
            workers: JoinSet::new(),
            revocations: JoinSet::new(),
            incarnations: JoinSet::new(),
            report: GroupsReport::default(),
        };
        for (index, name) in BUCKETS.into_iter().enumerate() {
            let page_keys = (index == GROUPS.len()).then_some(SHARDED_PAGE_KEYS);
            let shared = Arc::new(Shared::new(world.clients()?).in_bucket(name, page_keys));
            let own = Options { seed: options.seed.wrapping_add(index as u64 * 7919), ..options.clone() };
            spawn_workers(&own, &shared, &mut run.workers)?;
            run.buckets.push(shared);
        }
        for members in world.clients()?.chunks_exact(options.nodes).take(GROUPS.len()) {
            let (shared, roots) = (Arc::new(Shared::new(members.to_vec())), Arc::new(Roots::default()));
            tokio::spawn(roots.clone().follow(shared.clone()));
            run.ledgers.push((shared, roots));
        }
        let probe = |number: u64| Probe::new(run.probes.clone(), options, number, defect);
        run.revocations.spawn(Revocations::new(probe(1)).of_keys());
        run.revocations.spawn(Revocations::new(probe(2)).of_policies());
        run.incarnations.spawn(Incarnations::new(probe(3), "again-one").run());
        run.incarnations.spawn(Incarnations::new(probe(4), "again-two").run());
        Ok(run)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Shared>> {
        self.buckets.iter().chain(self.ledgers.iter().map(|(shared, _)| shared)).chain([&self.probes])
    }

    async fn suffer_all(
        &mut self,
        options: &Options,
        world: &mut World,
        say: &mut (dyn FnMut(&str) + Send),
    ) -> anyhow::Result<()> {
        let (mut plan, began) = (Plan::new(options.seed, options.nodes), Instant::now());
        self.all_serve(world).await.context("before the first fault")?;
        while began.elapsed() < options.duration && self.all().all(|shared| shared.violations.lock().is_empty()) {
            let planned = plan.next(options.only.as_deref())?;
            tokio::time::sleep(CALM).await;
            world.check_alive()?;
            let begin = self.probes.now();
            world.suffer(&planned.fault, planned.lasts, &self.probes).await.with_context(|| planned.to_string())?;
            self.follow_replacements(options.nodes);
            let healed = self.probes.now();
            self.all_serve(world).await.with_context(|| planned.to_string())?;
            let (lasted, back) = (seconds(healed - begin), seconds(self.probes.now() - healed));
            say(&format!("{:7.1} s  {planned}, for {lasted:.1} s; all served again after {back:.1} s", seconds(begin)));
            self.report.count_fault(&planned);
        }
        Ok(())
    }

    /// A replacement tells only the probes of its new node.
    fn follow_replacements(&self, members: usize) {
        for place in 0..self.probes.places() {
            self.buckets.iter().for_each(|shared| shared.move_in(place, self.probes.client(place)));
            if let Some((shared, _)) = self.ledgers.get(place / members) {
                shared.move_in(place % members, self.probes.client(place));
            }
        }
    }

    /// Waits until every place has acknowledged a new write to every bucket.
    async fn all_serve(&self, world: &mut World) -> anyhow::Result<()> {
        let since: Vec<_> = self.buckets.iter().map(|shared| shared.now()).collect();
        for (shared, since) in self.buckets.iter().zip(since) {
            all_serve(world, shared, since).await.with_context(|| format!("the bucket {}", shared.bucket))?;
        }
        Ok(())
    }

    async fn stop_clients(&mut self) -> anyhow::Result<()> {
        self.all().for_each(|shared| shared.ending.store(true, Ordering::Relaxed));
        while let Some(ended) = self.workers.join_next().await {
            ended.context("a client panicked")?;
        }
        while let Some(counts) = self.revocations.join_next().await {
            self.report.revocations.push(counts.context("a probe panicked")?);
        }
        while let Some(counts) = self.incarnations.join_next().await {
            self.report.incarnations.push(counts.context("a probe panicked")?);
        }
        Ok(())
    }

    /// Checks what must hold once all faults are repaired, and stops the nodes.
    async fn settle(&self, world: &mut World) -> anyhow::Result<()> {
        for shared in &self.buckets {
            let keys: Vec<Key> = shared.history.by_key().into_keys().collect();
            settle::read_all(shared, keys, READ_STRIDE)
                .await
                .with_context(|| format!("the bucket {}", shared.bucket))?;
        }
        exchange_ends(&self.probes.client(0)).await?;
        for ((number, name), (ledger, roots)) in (1..).zip(GROUPS).zip(&self.ledgers) {
            self.buckets.iter().for_each(|shared| ledger.promises.take_group(&shared.promises, number));
            roots.agree(ledger).await.with_context(|| format!("the group {name}"))?;
            ledger.promises.check(&ledger.client(0)).await.with_context(|| format!("the group {name}"))?;
        }
        ensure!(self.buckets.iter().all(|shared| shared.promises.is_empty()), "a receipt names an unknown group");
        self.report.ensure_exercised()?;
        world.check_alive()?;
        world.stop().await
    }

    /// Searches the histories, and collects all violations.
    fn check(mut self, say: &mut (dyn FnMut(&str) + Send)) -> GroupsReport {
        let mut report = std::mem::take(&mut self.report);
        report.seconds = seconds(self.probes.now());
        for shared in &self.buckets {
            report.buckets.push((shared.bucket, shared.history.tally(), check_all(shared, say)));
        }
        let buckets = self.buckets.iter().map(|shared| (format!("bucket {}: ", shared.bucket), shared));
        let ledgers = GROUPS.iter().zip(&self.ledgers).map(|(name, (shared, _))| (format!("group {name}: "), shared));
        for (source, shared) in buckets.chain(ledgers).chain([(String::new(), &self.probes)]) {
            let found = foremost(std::mem::take(&mut *shared.violations.lock()));
            report.violations.extend(found.into_iter().map(|violation| format!("{source}{violation}")));
        }
        report
    }
}

/// Starts the groups, and creates the locations and the buckets.
async fn found(options: &Options) -> anyhow::Result<World> {
    let mut world = World::found(options).await?;
    let root = world.clients()?.swap_remove(0);
    for name in &GROUPS[1..] {
        world.add_group(name).await.with_context(|| format!("the group {name}"))?;
        await_active(&root, &mut world).await?;
    }
    let locations = [(GROUPS[1], &GROUPS[1..2]), (GROUPS[2], &GROUPS[2..]), (EVERYWHERE, &GROUPS[..])];
    for ((name, groups), bucket) in locations.into_iter().zip(&BUCKETS[1..]) {
        let (shards, groups) = (Some(u16::try_from(groups.len())?), groups.iter().map(ToString::to_string).collect());
        let location = NewLocation { name: name.to_owned(), groups, shards, ..NewLocation::default() };
        root.api().add_location(&location).await.with_context(|| format!("the location {name}"))?;
        root.create_bucket_in(bucket, name).await.with_context(|| format!("the bucket {bucket}"))?;
    }
    Ok(world)
}

async fn await_active(root: &Client, world: &mut World) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let listed = root.api().groups().await;
        if listed.as_ref().is_ok_and(|listed| listed.groups.iter().all(|group| group.state == GroupState::Active)) {
            return Ok(());
        }
        world.check_alive()?;
        ensure!(began.elapsed() < 2 * BACK_WITHIN, "a group is not active: {listed:?}\n{}", world.last_words());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until all groups have confirmed everything. Nothing was restored, so an orphan is a write to a deleted bucket.
async fn exchange_ends(root: &Client) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let listed = root.api().groups().await;
        if let Ok(listed) = &listed {
            if let Some(group) = listed.groups.iter().find(|group| !group.orphans.is_empty()) {
                bail!("the group {} holds objects of the deleted buckets {:?}", group.name, group.orphans);
            }
            if listed.groups.iter().skip(1).all(|group| group.pending_changes == Some(0)) {
                return Ok(());
            }
        }
        ensure!(began.elapsed() < BACK_WITHIN, "a group has not confirmed the root's changes: {listed:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// See [`Defect::LostWrite`]. Runs after the clients have stopped, because their writes could hide the loss.
async fn lose_write(shared: &Shared) -> anyhow::Result<()> {
    for (key, calls) in shared.history.by_key() {
        // A delete with an unknown outcome may take effect at any time, and would explain the loss.
        let may_vanish = calls.iter().any(|call| call.action == Action::Delete && call.outcome == Outcome::Unknown);
        if !may_vanish
            && matches!(shared.get(0, key).await, Outcome::Saw(Some(_)))
            && shared.client(0).delete_object(shared.bucket, &key.to_string()).await.is_ok()
        {
            return Ok(());
        }
    }
    bail!("no object could be deleted to imitate a lost write")
}
