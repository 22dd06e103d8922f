//! Takes as many members or disks away as an erasure code has parity shards, while the usual clients work.
//!
//! During each fault, every running node must return every object of a checked set and take a new one. Afterwards all
//! shards must return, and take no more space than the code says.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bench::random::{self, Random};
use client::Client;
use client::api::disks::{DiskChange, DiskPath, DiskState};
use client::api::storage::RepairReport;

use super::worker::{BUCKET, Shared};
use super::world::World;
use super::{Code, Crew, Options, Summary, Unfounded, all_serve};
use crate::rig::disks::{Disk, Hung};

/// The lengths of the first checked objects: one short chunk, a full one, and two.
const LENS: [usize; 6] = [140_000, 300_001, 700_000, 1 << 20, 4 << 20, (5 << 20) + 17];
/// Of the objects that are written during faults.
const LEN: usize = 400_000;
/// Checksums, block hashes and padding may add this much to what the code itself takes.
const OVERHEAD_MAX: f64 = 1.05;
/// Ends a request or a repair that hangs.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    CorruptDisks,
    EmptyDisks,
    HangDisks,
    KillMembers,
    ReplaceMembers,
}

struct Run<'a> {
    world: &'a mut World,
    shared: Arc<Shared>,
    code: Code,
    random: Random,
    /// The length of each checked object. Its number is its key and the seed of its contents.
    objects: Vec<usize>,
}

/// Runs each kind of fault at least once, and more rounds until the time is over.
pub async fn lose_shards(options: &Options, say: &mut (dyn FnMut(&str) + Send)) -> anyhow::Result<Summary> {
    let code = options.code.context("faults of disks need a code")?;
    let mut world = World::found(options).await.context(Unfounded)?;
    let crew = Crew::start(options, Shared::new(world.clients()?))?;
    let (shared, random) = (crew.shared.clone(), Random::new(options.seed));
    let outcome = Run { world: &mut world, shared, code, random, objects: Vec::new() }.all(options, say).await;
    crew.end(outcome, &mut world, &[], say).await
}

impl Run<'_> {
    async fn all(mut self, options: &Options, say: &mut (dyn FnMut(&str) + Send)) -> anyhow::Result<()> {
        all_serve(self.world, &self.shared, self.shared.now()).await.context("before the first fault")?;
        for (number, len) in LENS.into_iter().enumerate() {
            self.put(number % options.nodes, len).await?;
        }
        say(&format!("at the start: {}", self.await_repair().await?));
        let mut faults = vec![Fault::CorruptDisks, Fault::EmptyDisks, Fault::HangDisks];
        if options.nodes > 1 {
            faults.extend([Fault::KillMembers, Fault::ReplaceMembers]);
        }
        let began = Instant::now();
        loop {
            for fault in &faults {
                let struck = self.suffer(*fault).await.with_context(|| format!("{fault:?}"))?;
                all_serve(self.world, &self.shared, self.shared.now()).await?;
                let repaired = self.await_repair().await.with_context(|| format!("after {fault:?} of {struck}"))?;
                say(&format!("{:5.0} s  {fault:?}: {struck}; then {repaired}", began.elapsed().as_secs_f64()));
            }
            if began.elapsed() >= options.duration || !self.shared.violations.lock().is_empty() {
                return self.check(&[]).await;
            }
        }
    }

    /// Causes a fault, checks the objects, and heals it. Returns what it struck.
    async fn suffer(&mut self, fault: Fault) -> anyhow::Result<String> {
        let places = self.shared.places();
        if matches!(fault, Fault::KillMembers | Fault::ReplaceMembers) {
            // The founder issues the tokens of new members, so it is never replaced.
            let candidates = usize::from(fault == Fault::ReplaceMembers)..places;
            let dead = self.draw(candidates.collect(), usize::from(self.code.parity).min((places - 1) / 2));
            let struck = dead.iter().map(|place| self.world.names()[*place].clone()).collect::<Vec<_>>().join(", ");
            self.world.lose(&dead).await?;
            self.check(&dead).await?;
            for place in dead {
                match fault {
                    Fault::KillMembers => self.world.start(place)?,
                    _ => self.world.replace(place, true, Duration::ZERO, &self.shared).await?,
                }
            }
            return Ok(struck);
        }
        let disks = self.draw(self.world.disks(), self.code.parity.into());
        let struck = disks.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let mut hung: Vec<Hung> = Vec::new();
        for disk in &disks {
            match fault {
                Fault::CorruptDisks => disk.corrupt()?,
                Fault::EmptyDisks => disk.empty()?,
                _ => hung.push(disk.hang()?),
            }
        }
        self.check(&[]).await.with_context(|| struck.clone())?;
        if fault != Fault::CorruptDisks {
            for disk in &disks {
                self.await_disk(disk, false).await?;
            }
            self.check(&[]).await.with_context(|| struck.clone())?;
        }
        hung.into_iter().try_for_each(Hung::release)?;
        for disk in &disks {
            if fault == Fault::EmptyDisks {
                let replace = DiskChange::Replace(DiskPath { path: disk.path.display().to_string() });
                self.shared.client(disk.place).api().change_disk(&replace).await.with_context(|| disk.to_string())?;
            }
            self.await_disk(disk, true).await?;
        }
        Ok(struck)
    }

    fn draw<T>(&mut self, mut from: Vec<T>, count: usize) -> Vec<T> {
        (0..count.min(from.len())).map(|_| from.swap_remove(self.random.below(from.len() as u64) as usize)).collect()
    }

    /// Writes an object at each running node, and reads all of them at each.
    async fn check(&mut self, dead: &[usize]) -> anyhow::Result<()> {
        let running: Vec<usize> = (0..self.shared.places()).filter(|place| !dead.contains(place)).collect();
        // The others must first notice the dead, and take over their commands.
        let since = self.shared.now();
        let is_serving = async || Ok(running.iter().all(|place| self.shared.served(*place) >= since).then_some(()));
        poll("the running nodes take no write", is_serving).await?;
        for place in &running {
            self.put(*place, LEN).await?;
        }
        for place in running {
            let client = self.shared.client(place);
            for (number, len) in self.objects.iter().enumerate() {
                let key = key(number);
                let read = request(async || client.read_object(BUCKET, &key, *len).await).await;
                let read = read.with_context(|| format!("GET of {key} at place {}", place + 1))?;
                ensure!(read == random::bytes(number as u64, *len), "{key} has other bytes at place {}", place + 1);
            }
        }
        Ok(())
    }

    async fn put(&mut self, place: usize, len: usize) -> anyhow::Result<()> {
        let (client, number) = (self.shared.client(place), self.objects.len());
        let put = request(async || client.put_object(BUCKET, &key(number), random::bytes(number as u64, len)).await);
        put.await.with_context(|| format!("PUT at place {}", place + 1))?;
        self.objects.push(len);
        Ok(())
    }

    async fn await_disk(&self, disk: &Disk, is_online: bool) -> anyhow::Result<()> {
        let (client, path) = (self.shared.client(disk.place), disk.path.display().to_string());
        poll(&format!("{disk} did not change its state"), async || {
            let Ok(listed) = client.api().disks().await else { return Ok(None) };
            let state = &listed.disks.iter().find(|listed| listed.path == path).context("no such disk")?.state;
            Ok(((*state == DiskState::Online) == is_online).then_some(()))
        })
        .await
    }

    /// Scrubs until every object has all its shards and nothing else. Describes the space that they take.
    async fn await_repair(&self) -> anyhow::Result<String> {
        let (client, last) = (self.shared.client(0), parking_lot::Mutex::new(None));
        let report = poll("redundancy did not return", async || {
            let Some(report) = scrub(&client).await? else { return Ok(None) };
            ensure!(report.lost == 0, "objects are lost: {report:?}");
            let flaws = report.unavailable + report.under_replicated + report.moving + report.surplus + report.damaged;
            *last.lock() = Some(report.clone());
            Ok((flaws == 0 && report.member_bytes.len() == self.shared.places()).then_some(report))
        });
        let report = report.await.with_context(|| format!("{:?}", last.lock()))?;
        let ratio = report.member_bytes.values().sum::<u64>() as f64 / report.bytes as f64;
        let ideal = f64::from(self.code.data + self.code.parity) / f64::from(self.code.data);
        ensure!(
            (ideal..=ideal * OVERHEAD_MAX).contains(&ratio),
            "objects take {ratio:.3} times their size: {report:?}"
        );
        Ok(format!("{} bodies have all their shards, in {ratio:.3} times their size", report.bodies))
    }
}

fn key(number: usize) -> String {
    format!("checked/{number}")
}

/// Makes up to three attempts after a 503, as the AWS SDKs do. A loaded machine can lose its quorum for a moment.
async fn request<T>(send: impl AsyncFn() -> Result<T, client::Error>) -> anyhow::Result<T> {
    for _ in 0..2 {
        match tokio::time::timeout(TIMEOUT, send()).await? {
            Err(client::Error::Refused(refused)) if refused.status == 503 => tokio::time::sleep(POLL_INTERVAL).await,
            response => return Ok(response?),
        }
    }
    Ok(tokio::time::timeout(TIMEOUT, send()).await??)
}

/// `None` if the scrub could not run.
async fn scrub(client: &Client) -> anyhow::Result<Option<RepairReport>> {
    let Ok(mut scrub) = client.api().start_scrub(None).await else { return Ok(None) };
    while !scrub.done {
        tokio::time::sleep(POLL_INTERVAL).await;
        scrub = client.api().scrub().await?;
    }
    Ok(scrub.error.is_none().then(|| scrub.report.clone()))
}

async fn poll<T>(failure: &str, ask: impl AsyncFn() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    let asked = async {
        loop {
            if let Some(found) = ask().await? {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    match tokio::time::timeout(TIMEOUT, asked).await {
        Ok(found) => found,
        Err(_) => bail!("{failure} within {} s", TIMEOUT.as_secs()),
    }
}
