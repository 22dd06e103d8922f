//! Faults that last over several steps, and their repair.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;
use testkit::flushes::HUNG;
use testkit::relay::Rule;

use super::Deployment;
use super::cli::items;
use crate::product::model::verdict::Check;
use crate::rig::clock;
use crate::rig::disks::Disk;

const RESERVE: &str = "ENTANGLE_DISK_RESERVE";
/// How long writes are tried before full or lost storage is repaired.
const WRITES_BLOCKED_FOR: Duration = Duration::from_millis(500);
/// A clock that is ahead may have moved the cluster time by this much.
const SKEW_MAX: Duration = Duration::from_millis(600);
/// Health reports a broken path between two members after this long, if their route has just changed.
const CUT_REPORTED_WITHIN: Duration = Duration::from_secs(45);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fault {
    /// An index of [`Deployment::members`].
    pub(crate) member: usize,
    pub(crate) damage: Damage,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Damage {
    Killed,
    Partitioned,
    /// The link into the member carries so many bits a second.
    Narrowed(u64),
    /// By so many seconds.
    WrongClock(i64),
    /// The node's reserve exceeds the size of its disks. Unless it is alone, it may be unable to store the state that it needs to catch up.
    Full {
        is_alone: bool,
    },
    /// The disk with this directory name is emptied.
    LostDisk(String),
    /// This vault of the member's group is emptied.
    LostVault(String),
    /// Each flush takes this long.
    Slow(Storage, Duration),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Storage {
    /// Everything that the member writes.
    All,
    /// A disk of the member or a vault of its group, by its directory name.
    Directory(String),
}

impl Fault {
    pub(super) fn stops(&self, member: usize) -> bool {
        let is_stopping = match &self.damage {
            Damage::Killed | Damage::Partitioned | Damage::Narrowed(_) | Damage::WrongClock(_) => true,
            Damage::Full { is_alone } => !is_alone,
            Damage::Slow(storage, delay) => *storage == Storage::All && *delay == HUNG,
            Damage::LostDisk(_) | Damage::LostVault(_) => false,
        };
        self.member == member && is_stopping
    }

    /// The name of the disk or vault that hangs.
    pub(crate) fn hung_directory(&self) -> Option<&str> {
        match &self.damage {
            Damage::Slow(Storage::Directory(name), delay) if *delay == HUNG => Some(name.as_str()),
            _ => None,
        }
    }

    fn is_of_storage(&self) -> bool {
        self.hung_directory().is_some()
            || matches!(self.damage, Damage::Full { .. } | Damage::LostDisk(_) | Damage::LostVault(_))
    }
}

impl Deployment {
    pub(crate) fn inject(&mut self, fault: Fault) -> Result<()> {
        self.trace(&format!("  {}: {:?}", self.members[fault.member].node.name(), fault.damage));
        let number = self.members[fault.member].node.number;
        match &fault.damage {
            Damage::Killed => self.kill(fault.member)?,
            Damage::Partitioned => self.cut_off(number, &[]),
            Damage::Narrowed(rate) => self.network.narrow(number, *rate),
            Damage::WrongClock(seconds) => clock::shift(number, *seconds)?,
            Damage::Full { .. } => self.restart_with_reserve(fault.member, "1000000GiB")?,
            Damage::LostDisk(name) | Damage::LostVault(name) => self.empty(name)?,
            Damage::Slow(Storage::All, delay) => self.members[fault.member].node.flushes().delay(*delay),
            Damage::Slow(Storage::Directory(name), delay) => {
                // Every member of the group writes to a vault. A member with an earlier fault keeps that one.
                for (index, member) in self.members.iter().enumerate() {
                    let is_free = self.faults.iter().all(|other| other.member != index);
                    if is_free && member.group == self.members[fault.member].group {
                        member.node.flushes().delay_under(&self.make.folder.join(name), *delay);
                    }
                }
            }
        }
        self.faults.push(fault);
        self.await_ready()
    }

    /// The bytes that the link into a member has carried so far.
    pub(crate) fn received_len(&self, member: usize) -> u64 {
        self.network.received_len(self.members[member].node.number)
    }

    /// Ends the only fault, a kill or a partition, without waiting for its member. Its link stays narrow until [`Self::heal`].
    pub(crate) fn release_behind(&mut self, member: usize, bits_per_second: u64) -> Result<()> {
        self.network.heal();
        self.faults.clear();
        if !self.members[member].node.is_running() {
            self.members[member].node.start(None)?;
        }
        self.inject(Fault { member, damage: Damage::Narrowed(bits_per_second) })
    }

    /// Kills the members of a region, or else cuts their links to all other regions.
    pub(crate) fn fail_region(&mut self, region: &str, is_killed: bool) -> Result<()> {
        let damage = if is_killed { Damage::Killed } else { Damage::Partitioned };
        let inside: Vec<usize> = (0..self.members.len()).filter(|at| self.members[*at].site.region == region).collect();
        let numbers: Vec<u32> = inside.iter().map(|member| self.members[*member].node.number).collect();
        self.trace(&format!("  {region} with the nodes {numbers:?}: {damage:?}"));
        for (member, number) in inside.into_iter().zip(&numbers) {
            if is_killed {
                self.kill(member)?;
            } else {
                self.cut_off(*number, &numbers);
            }
            self.faults.push(Fault { member, damage: damage.clone() });
        }
        self.await_ready()
    }

    /// Whether a group with an arbiter has too few full members left for a large write.
    pub(crate) fn lacks_holders(&self) -> bool {
        self.members.iter().filter(|member| member.site.is_arbiter).any(|arbiter| {
            let serving = self.serving().into_iter().map(|index| &self.members[index]);
            serving.filter(|other| other.group == arbiter.group && !other.site.is_arbiter).count() < self.min_copies
        })
    }

    /// Ends all faults, as an operator would.
    pub(crate) fn heal(&mut self) -> Result<()> {
        let faults = std::mem::take(&mut self.faults);
        if faults.is_empty() {
            return Ok(());
        }
        self.trace("  the faults end");
        self.network.heal();
        if self.make.can_delay_flushes {
            self.members.iter().for_each(|member| member.node.flushes().heal());
        }
        for Fault { member, damage } in &faults {
            match damage {
                Damage::Killed => self.members[*member].node.start(None)?,
                Damage::WrongClock(seconds) => {
                    clock::shift(self.members[*member].node.number, -seconds)?;
                    std::thread::sleep(SKEW_MAX);
                }
                Damage::Full { .. } => {
                    let usual = self.make.environment.get(RESERVE).cloned().unwrap_or_default();
                    self.restart_with_reserve(*member, &usual)?;
                }
                _ => {}
            }
        }
        self.await_ready()?;
        for Fault { member, damage } in &faults {
            let line = match damage {
                Damage::LostDisk(name) => format!("disk replace ~/{name}"),
                Damage::LostVault(name) => format!("vault adopt {name}"),
                _ => continue,
            };
            self.cli(*member, &line)?.required()?;
        }
        faults.iter().filter_map(Fault::hung_directory).try_for_each(|name| self.await_in_service(name))
    }

    /// A disk or vault that has hung returns with its next probe. Until then, commands that need it may be refused.
    fn await_in_service(&mut self, name: &str) -> Result<()> {
        for member in 0..self.members.len() {
            self.wait(|this| {
                let (disks, storage) = (this.document_at(member, "disks")?, this.document_at(member, "storage")?);
                let trouble = items(&disks["disks"])
                    .iter()
                    .chain(items(&storage["health"]["vaults"]))
                    .find(|found| {
                        found["name"] == name || found["path"].as_str().is_some_and(|path| path.ends_with(name))
                    })
                    .and_then(|found| found["trouble"].as_str());
                Ok(Check::Recovery.that(trouble.is_none(), "a disk or vault stays out after a hang", (name, trouble)))
            })??;
        }
        Ok(())
    }

    /// The health figures promise reads. Writes and jobs may have to wait until full, lost or hung storage is back.
    pub(crate) fn unblock_writes(&mut self, waiting_since: Instant) -> Result<()> {
        let lacks_storage = self.faults.iter().any(Fault::is_of_storage) || self.lacks_holders();
        if lacks_storage && waiting_since.elapsed() > WRITES_BLOCKED_FOR { self.heal() } else { Ok(()) }
    }

    /// Stops all members, and starts them again later.
    pub(crate) fn stop_for(&mut self, time: Duration) -> Result<()> {
        let stop = |this: &mut Self| {
            this.members.iter().try_for_each(|member| member.node.signal(Signal::TERM))?;
            this.members.iter_mut().try_for_each(|member| this.host.runtime.block_on(member.node.stopped()))?;
            clock::advance(time)
        };
        self.restart_all(stop)
    }

    /// Kills all members, calls `meanwhile`, and starts them again.
    pub(crate) fn reboot(&mut self, meanwhile: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        self.restart_all(|this| {
            (0..this.members.len()).try_for_each(|member| this.kill(member))?;
            meanwhile(this)
        })
    }

    fn restart_all(&mut self, stop: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.heal()?;
        let had_gateway = self.gateway.take().is_some();
        stop(self)?;
        self.members.iter_mut().try_for_each(|member| member.node.start(None))?;
        self.await_ready()?;
        if had_gateway { self.start_gateway() } else { Ok(()) }
    }

    /// Kills a member and starts it again.
    pub(crate) fn restart(&mut self, member: usize) -> Result<()> {
        self.trace(&format!("  {} is killed and started", self.members[member].node.name()));
        self.kill(member)?;
        self.members[member].node.start(None)
    }

    /// The directory name of one of a member's disks.
    pub(crate) fn disk(&self, member: usize, choice: usize) -> Option<String> {
        let path = self.members[member].node.disks().nth(choice.checked_rem(self.make.disks)?)?;
        Some(path.file_name()?.to_str()?.to_owned())
    }

    /// Empties a disk or a vault.
    pub(crate) fn empty(&self, name: &str) -> Result<()> {
        let path = self.make.folder.join(name);
        fs::create_dir_all(&path)?;
        Ok(Disk { place: 0, path }.empty()?)
    }

    pub(crate) fn kill(&mut self, member: usize) -> Result<()> {
        self.check_alive()?;
        self.host.runtime.block_on(self.members[member].node.kill())
    }

    /// Runs a member in another region and without relaying, while the other two of its group have no link. Its health must
    /// name both faults.
    pub(crate) fn misconfigure(&mut self, member: usize) -> Result<()> {
        let others = self.members.iter().enumerate();
        let others = others.filter(|(at, other)| *at != member && other.group == self.members[member].group);
        let [one, other] = others.map(|(_, other)| other.node.number).collect::<Vec<_>>()[..] else { return Ok(()) };
        let settings = self.members[member].node.environment().clone();
        let changed = [("ENTANGLE_REGION", "elsewhere"), ("ENTANGLE_MESH_RELAY_LIMIT", "0")];
        self.members[member].node.environment().extend(changed.map(|(name, value)| (name, value.to_owned())));
        self.restart(member)?;
        self.await_ready()?;
        self.network.set(one, other, Rule::CUT);
        self.network.set(other, one, Rule::CUT);
        let checked = self.wait_for(self.host.timeout + CUT_REPORTED_WITHIN, |this| {
            let health = this.document_at(member, "status")?["health"]["cluster"].to_string();
            let is_named = health.contains("the region elsewhere") && health.contains("restore the direct path");
            Ok(Check::Outcome.that(is_named, "health misses a changed region or a broken link", health))
        })?;
        self.network.heal();
        *self.members[member].node.environment() = settings;
        self.restart(member)?;
        self.await_ready()?;
        Ok(checked?)
    }

    fn cut_off(&self, number: u32, except_from: &[u32]) {
        // The relays know the gateway as 0.
        for other in (0..=self.host.nodes.get()).filter(|other| !except_from.contains(other)) {
            self.network.set(number, other, Rule::CUT);
            self.network.set(other, number, Rule::CUT);
        }
    }

    fn restart_with_reserve(&mut self, member: usize, reserve: &str) -> Result<()> {
        self.members[member].node.environment().insert(RESERVE, reserve.to_owned());
        self.restart(member)
    }
}
