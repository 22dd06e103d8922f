//! What an operator does to a cluster that is in use: every node is stopped and started again, brought from an older build to
//! the present one, and replaced by a fresh node, one after the other. Clients at every node, which ask once more at
//! another node when theirs does not answer, notice nothing.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::history::Micros;
use super::worker::Shared;
use super::world::World;
use super::{Crew, Options, Summary, Unfounded, all_serve, seconds};

/// What is done to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// SIGTERM, and a start.
    Restart,
    /// SIGTERM, and a start of the present build.
    Upgrade,
    /// Another node takes its place; it ends by itself.
    Replace,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Restart => "restarted",
            Self::Upgrade => "upgraded",
            Self::Replace => "replaced",
        })
    }
}

/// How it goes on.
#[derive(Clone, Debug)]
pub struct Rolling {
    /// The build that the cluster begins with, if it is not the present one.
    pub old: Option<PathBuf>,
    /// How long the cluster is left alone between two nodes; while it is upgraded, it is mixed meanwhile.
    pub between: Duration,
    /// How often all nodes are restarted.
    pub rounds: usize,
    /// The first place whose node is replaced.
    pub replace_from: usize,
}

/// Runs it all, and then checks what the clients were told.
pub async fn roll(options: &Options, rolling: &Rolling, say: &mut (dyn FnMut(&str) + Send)) -> anyhow::Result<Summary> {
    ensure!(options.nodes >= 3, "with fewer than three nodes none can be missed");
    let begins_with =
        Options { binary: rolling.old.clone().unwrap_or_else(|| options.binary.clone()), ..options.clone() };
    let mut world = World::found(&begins_with).await.context(Unfounded)?;
    say(&format!("{} members: {}, {}", options.nodes, world.names().join(", "), begins_with.binary.display()));
    let crew = Crew::start(options, Shared::new(world.clients()?).asking_twice())?;
    let outcome = roll_all(options, rolling, &mut world, &crew.shared, say).await;
    crew.end(outcome, &mut world, &[], say).await
}

async fn roll_all(
    options: &Options,
    rolling: &Rolling,
    world: &mut World,
    shared: &Arc<Shared>,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<()> {
    all_serve(world, shared, shared.now()).await.context("before anything is done")?;
    tokio::time::sleep(rolling.between).await;
    say("| node | | took | asked twice | longest request |\n| --- | --- | ---: | ---: | ---: |");
    let all = 0..options.nodes;
    let upgrades = all.clone().filter(|_| rolling.old.is_some()).map(|place| (place, Step::Upgrade));
    let restarts = (0..rolling.rounds).flat_map(|_| all.clone()).map(|place| (place, Step::Restart));
    let replacements = (rolling.replace_from..options.nodes).map(|place| (place, Step::Replace));
    for (place, step) in upgrades.chain(restarts).chain(replacements) {
        let (name, began) = (world.names().swap_remove(place), shared.now());
        world.check_alive()?;
        match step {
            Step::Restart => world.restart(place, None).await,
            Step::Upgrade => world.restart(place, Some(&options.binary)).await,
            Step::Replace => world.replace(place, false, Duration::ZERO, shared).await,
        }
        .with_context(|| format!("{name} is being {step}"))?;
        all_serve(world, shared, shared.now()).await.with_context(|| format!("after {name} was {step}"))?;
        let took = shared.now() - began;
        tokio::time::sleep(rolling.between).await;
        let again = shared.second.take();
        say(&format!(
            "| {name} | {step} | {:.2} s | {} | {:.2} s |",
            seconds(took),
            again.count,
            seconds(again.longest)
        ));
        ensure!(shared.violations.lock().is_empty(), "something was violated when {name} was {step}");
        if step == Step::Upgrade && place + 1 == options.nodes {
            // As `entangle cluster upgrade` does: what the new build brought is turned on, newcomers among it.
            match shared.client(0).change_members(&json!({ "upgrade": true })).await {
                // Not every build brings something.
                Err(refused) if refused.to_string().contains("cluster version is already") => {}
                other => drop(other.context("what is new is turned on")?),
            }
        }
    }
    Ok(())
}

/// The requests since it was looked at last: how many were asked a second time, and how long the longest took with that.
#[derive(Default)]
pub(super) struct Second(parking_lot::Mutex<Since>);

/// See [`Second`].
#[derive(Clone, Copy, Default)]
pub(super) struct Since {
    pub(super) count: u64,
    pub(super) longest: Micros,
}

impl Second {
    /// A request ended.
    pub(super) fn note(&self, was_asked_twice: bool, took: Micros) {
        let mut since = self.0.lock();
        since.count += u64::from(was_asked_twice);
        since.longest = since.longest.max(took);
    }

    fn take(&self) -> Since {
        std::mem::take(&mut self.0.lock())
    }
}
