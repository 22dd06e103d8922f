//! Watchers of a cluster whose nodes are killed and replaced: each must be told every change once and in order, wherever it connects.
//!
//! Clients at every node write and delete objects, and keep the order key of everything that was acknowledged. Meanwhile nodes are killed with
//! `kill -9` and started again, and one is replaced by a fresh one. Watchers go from one node to another at random moments, often in the middle
//! of what they were sent, with nothing but the position of the last change that they took (`follow`). In the end all have to have the same
//! changes, everything that was acknowledged among them (`judge`).

mod follow;
mod judge;
mod write;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bench::random::Random;
use tokio::task::JoinSet;

use super::worker::Shared;
use super::world::World;
use super::{Options, Unfounded};
use follow::Follower;
use write::{Writer, Written};

/// Everything that was written is told within this, when nothing is wrong any more.
const TOLD_WITHIN: Duration = Duration::from_secs(120);
/// A node that was started again is ready within this.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// What to do.
#[derive(Clone, Copy, Debug)]
pub struct Watching {
    /// Changes that have to be acknowledged.
    pub changes: u64,
    /// Watchers.
    pub watchers: usize,
}

/// What happened.
#[derive(Clone, Debug, Default)]
pub struct Watched {
    /// Changes that were acknowledged.
    pub acknowledged: usize,
    /// Writes of which nobody knows whether they took place.
    pub unknown: u64,
    /// Changes that every watcher of the whole bucket was told.
    pub changes: usize,
    /// Changes that all watchers together were told.
    pub told: usize,
    /// Watchers.
    pub watchers: usize,
    /// Connections that they had.
    pub connections: u64,
    /// Nodes that were killed.
    pub kills: u64,
    /// How long the writes took.
    pub writing: Duration,
    /// How long the last watcher took after that.
    pub lag: Duration,
}

impl fmt::Display for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, unknown, changes, told, watchers, connections, kills, writing, lag } = self;
        writeln!(
            f,
            "{acknowledged} changes acknowledged in {:.1} s, and {unknown} writes of unknown outcome",
            writing.as_secs_f64()
        )?;
        writeln!(f, "{kills} nodes killed and started again, one replaced by a fresh one")?;
        writeln!(f, "{watchers} watchers, {connections} connections, {told} changes told")?;
        write!(
            f,
            "{changes} changes in all, each told once and in order; the last watcher had them {:.2} s after the last write",
            lag.as_secs_f64()
        )
    }
}

/// Runs it all. The error says what was violated.
pub async fn watch(options: &Options, wanted: Watching, say: &mut (dyn FnMut(&str) + Send)) -> anyhow::Result<Watched> {
    ensure!(options.nodes >= 3, "fewer than three nodes bear no fault");
    let mut world = World::found(options).await.context(Unfounded)?;
    say(&format!("{} members: {}", options.nodes, world.names().join(", ")));
    let shared = Arc::new(Shared::new(world.clients()?));
    let ran = run(options, wanted, &mut world, &shared, say).await;
    shared.ending.store(true, Ordering::Relaxed);
    let watched = ran.with_context(|| format!("the last words of the nodes:\n{}", world.last_words()))?;
    world.stop().await?;
    Ok(watched)
}

async fn run(
    options: &Options,
    wanted: Watching,
    world: &mut World,
    shared: &Arc<Shared>,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<Watched> {
    let mut followers = JoinSet::new();
    let (ready, mut begun) = tokio::sync::mpsc::channel(wanted.watchers.max(1));
    for number in 0..wanted.watchers {
        let random = Random::new(options.seed.wrapping_mul(77_777_777) + number as u64);
        let follower = Follower::new(shared.clone(), number, random, ready.clone());
        followers.spawn(follower.follow());
    }
    drop(ready);
    // Some hear of what is written from now on alone: nothing may be written before.
    for _ in 0..wanted.watchers {
        begun.recv().await.context("a watcher could not begin")?;
    }
    let began = Instant::now();
    let written = Arc::new(Written::new(wanted.changes));
    let mut writers = JoinSet::new();
    for number in 0..options.clients * options.nodes as u64 {
        let place = usize::try_from(number % options.nodes as u64)?;
        let random = Random::new(options.seed.wrapping_mul(1_000_003) + number);
        writers.spawn(Writer::new(shared.clone(), written.clone(), place, number, random).run());
    }
    let mut random = Random::new(options.seed);
    let kills = harm(&written, world, shared, &mut random, say).await?;
    while let Some(ended) = writers.join_next().await {
        ended.context("a writer panicked")?;
    }
    let writing = began.elapsed();
    write::last(shared).await?;
    let ended = Instant::now();
    let mut all = Vec::new();
    let collected = async {
        while let Some(followed) = followers.join_next().await {
            all.push(followed.context("a watcher panicked")??);
        }
        anyhow::Ok(())
    };
    if let Ok(collected) = tokio::time::timeout(TOLD_WITHIN, collected).await {
        collected?;
    } else {
        bail!("{} watchers of {} were not told everything in time", wanted.watchers - all.len(), wanted.watchers);
    }
    let watched = judge::judge(&all, &written)?;
    Ok(Watched { kills, writing, lag: ended.elapsed(), ..watched })
}

/// Kills one node after the other until everything is written; in the middle one is replaced.
async fn harm(
    written: &Written,
    world: &mut World,
    shared: &Arc<Shared>,
    random: &mut Random,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<u64> {
    let (mut kills, mut is_replaced) = (0, false);
    while !written.is_done() {
        tokio::time::sleep(Duration::from_millis(300 + random.below(1_500))).await;
        world.check_alive()?;
        let place = usize::try_from(random.below(shared.places() as u64))?;
        let name = world.names().swap_remove(place);
        if written.is_half_done() && !is_replaced {
            world.replace(place, false, Duration::ZERO, shared).await.with_context(|| format!("{name} is replaced"))?;
            is_replaced = true;
            say(&format!("{:7} changes  {name} replaced by {}", written.count(), world.names()[place]));
        } else {
            world.kill(&[place]).await?;
            tokio::time::sleep(Duration::from_millis(random.below(1_500))).await;
            world.start(place)?;
            kills += 1;
            say(&format!("{:7} changes  {name} killed and started again", written.count()));
        }
        is_ready(shared, place).await?;
    }
    Ok(kills)
}

async fn is_ready(shared: &Shared, place: usize) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        match shared.client(place).status().await {
            Ok(status) if status["ready"] == true => return Ok(()),
            answer if began.elapsed() > READY_WITHIN => bail!("place {} is not ready in time: {answer:?}", place + 1),
            _ => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}
