//! The operator's part of the drill: the commands of `docs/sites.md#two-data-centres`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value as Json;

use crate::cluster::Options;
use crate::cluster::world::World;

/// Ends a command or a wait that hangs.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Each member's view of health follows a scrub within a poll or two.
const HEALTH_DELAY: Duration = Duration::from_secs(8);

/// A region and its members.
pub(super) struct Site {
    pub(super) region: &'static str,
    pub(super) places: Vec<usize>,
    pub(super) is_arbiter: bool,
}

/// Creates a healthy cluster. The places of the sites must count up from 0.
pub(super) async fn set_up(options: &Options, sites: &[Site; 3]) -> anyhow::Result<World> {
    // A cached chunk would hide that all its copies are lost.
    let environment =
        BTreeMap::from([("ENTANGLE_REGION", sites[0].region.to_owned()), ("ENTANGLE_DISK_CACHE", "0".to_owned())]);
    let mut world = World::found_with(&Options { nodes: 1, ..options.clone() }, environment).await?;
    for site in sites.iter().flat_map(|site| std::iter::repeat_n(site, site.places.len())).skip(1) {
        let place = world.add_place().await?;
        let environment = world.node(place).environment();
        environment.insert("ENTANGLE_REGION", site.region.to_owned());
        if site.is_arbiter {
            environment.insert("ENTANGLE_ROLE", "arbiter".to_owned());
        }
        join(&mut world, place, 0).await?;
    }
    if sites[0].places.len() == 1 {
        entangle(&mut world, 0, "bucket placement s3:// --members --min-copies 1").await?;
    }
    await_health(&mut world, 0).await?;
    Ok(world)
}

/// Deletes the data and keys directories of a site whose processes have been killed.
pub(super) fn erase(world: &mut World, site: &Site) -> anyhow::Result<()> {
    for place in &site.places {
        let node = world.node(*place);
        for directory in [node.folder().join(node.name()), node.keys()] {
            std::fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
        }
    }
    Ok(())
}

/// Joins empty nodes under the names of a destroyed site's members, one at a time.
pub(super) async fn rebuild(world: &mut World, site: &Site, survivor: usize) -> anyhow::Result<()> {
    for place in &site.places {
        join(world, *place, survivor).await?;
    }
    Ok(())
}

/// Scrubs until the cluster is healthy and can lose any region.
pub(super) async fn await_health(world: &mut World, place: usize) -> anyhow::Result<()> {
    let began = Instant::now();
    while let Err(error) = scrub_and_check(world, place).await {
        world.check_alive()?;
        ensure!(began.elapsed() < TIMEOUT, "health did not return within {} s: {error:#}", TIMEOUT.as_secs());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The output of `entangle status` at a place, also if the command fails.
pub(super) async fn describe(world: &mut World, place: usize) -> String {
    let status = entangle(world, place, "status").await.unwrap_or_else(|error| format!("{error:#}"));
    format!("--- status of {}\n{status}", world.node(place).name())
}

async fn join(world: &mut World, place: usize, member: usize) -> anyhow::Result<()> {
    let issue = format!("cluster token --member --data {}", world.node(member).name());
    let token = entangle(world, member, &issue).await?;
    world.node(place).start(Some(token.trim()))?;
    let began = Instant::now();
    while let Err(error) = entangle(world, place, "status").await {
        world.check_alive()?;
        ensure!(began.elapsed() < TIMEOUT, "the new node did not become ready: {error:#}\n{}", world.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn scrub_and_check(world: &mut World, place: usize) -> anyhow::Result<()> {
    entangle(world, place, "scrub").await?;
    let began = Instant::now();
    loop {
        let checked = check(world, place).await;
        if checked.is_ok() || began.elapsed() > HEALTH_DELAY {
            return checked;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check(world: &mut World, place: usize) -> anyhow::Result<()> {
    let printed: Json = serde_json::from_str(&entangle(world, place, "--json status").await?)?;
    let status = &printed["status"];
    let (health, losses, arbiters) = (&status["health"]["cluster"], &status["region_losses"], &status["arbiters"]);
    let survives = |loss: &Json| loss["serves"] == true && loss["keeps_writes"] == true;
    let survives_each = losses.as_array().is_some_and(|losses| losses.len() == 3 && losses.iter().all(survives));
    ensure!(health["state"] == "healthy" && survives_each, "health is {health}, and the regions are {losses}");
    ensure!(arbiters.as_array().is_some_and(|arbiters| arbiters.len() == 1), "the arbiters are {arbiters}");
    Ok(())
}

/// Runs a command with the endpoint and the keys of a place, and returns its output.
async fn entangle(world: &mut World, place: usize, arguments: &str) -> anyhow::Result<String> {
    let node = world.node(place);
    let what = format!("`entangle {arguments}` at {}", node.name());
    let mut command = node.command();
    command.args(arguments.split(' ')).arg("--keys").arg(node.keys()).env("ENTANGLE_ENDPOINT", node.endpoint());
    let running = tokio::task::spawn_blocking(move || command.output());
    let output = tokio::time::timeout(TIMEOUT, running).await.with_context(|| format!("{what} hangs"))???;
    let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{what} ended with {}:\n{printed}{errors}", output.status);
    Ok(printed.into_owned())
}
