//! The cluster under test, and what is done to it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bench::random::Random;
use client::Credentials;
use client::api::cluster::{TokenRequest, TokenRole};
use client::api::groups::NewGroup;
use client::api::storage::{PlacementChange, StorageChange};
use rustix::process::Signal;
use serde_json::{Value as Json, json};
use testkit::relay::{Network, Rule};

use super::Options;
use super::plan::{Fault, Point, Way};
use super::worker::{BUCKET, Shared, client};
use crate::rig::disks::Disk;
use crate::rig::node::{Make, Node, free_udp_port};

/// What is asked for again and again is there within this.
const PATIENCE: Duration = Duration::from_secs(60);
/// So long may a change of members take: the newcomer fetches the whole state first, while the machine may be busy with other things.
const CHANGED_WITHIN: Duration = Duration::from_secs(300);
/// A node has seen what is asked of it.
const HEARD_WITHIN: Duration = Duration::from_millis(200);
/// How long a change of members has to do without a node that ended in it.
const DEAD_FOR: Duration = Duration::from_secs(2);

/// With a code, repair runs often enough to overlap with the faults, and no cache hides a shard that cannot be read.
const CODED_FLAGS: [&str; 5] =
    ["--repair-interval=5s", "--repair-after=10s", "--repair-grace=10s", "--disk-cache=0", "--disk-timeout=5s"];

/// The nodes by place, and the network between them.
pub(super) struct World {
    make: Make,
    network: Network,
    nodes: Vec<Node>,
    /// The members of each group. The places of a group follow each other.
    members: usize,
    /// Its place follows those of the nodes. No fault is aimed at it.
    gateway: Option<Node>,
    credentials: Credentials,
    random: Random,
    /// The number of the next node.
    next: u32,
    /// Where the next node is to end that comes in the place of another.
    doomed_arrival: Option<&'static str>,
}

impl World {
    /// Founds a cluster, and lets nodes join until it is complete.
    pub(super) async fn found(options: &Options) -> anyhow::Result<Self> {
        Self::found_with(options, BTreeMap::new()).await
    }

    /// Like [`Self::found`], with variables for every node.
    pub(super) async fn found_with(
        options: &Options,
        environment: BTreeMap<&'static str, String>,
    ) -> anyhow::Result<Self> {
        let network = Network::new(options.seed, options.way, options.blocks_udp);
        let mut random = Random::new(options.seed ^ 0x776f_726c_6400);
        let make = Make {
            binary: options.binary.clone(),
            folder: std::path::absolute(&options.folder)?,
            hooks: options.hooks.clone(),
            raft: options.raft,
            clock_offset_s: 0,
            flags: if options.code.is_some() { &CODED_FLAGS } else { &[] },
            disks: options.disks,
            environment,
            ..Make::default()
        };
        let mut first = new_node(&make, &network, 1, &mut random).await?;
        first.found().context("cluster init")?;
        first.start(None)?;
        let began = Instant::now();
        let credentials = loop {
            match first.credentials() {
                Ok(credentials) => break credentials,
                Err(error) if began.elapsed() > PATIENCE => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };
        let mut world = Self {
            make,
            network,
            nodes: vec![first],
            members: options.nodes,
            gateway: None,
            credentials,
            random,
            next: 2,
            doomed_arrival: None,
        };
        world.make_bucket().await?;
        while world.nodes.len() < options.nodes {
            let node = world.newcomer(0).await?;
            let name = node.name();
            world.nodes.push(node);
            world.change(0, &json!({ "add": name }), &name, None).await?;
        }
        if options.leases {
            let zone = json!({ "zone": format!("{BUCKET}/"), "leases": "everyone", "home": null });
            let client = client(&world.nodes[0].endpoint(), &world.credentials)?;
            client.put_zone(&zone).await.context("the zone")?;
        }
        if let Some(code) = options.code {
            let (data, parity) = (Some(code.data), Some(code.parity));
            let change = PlacementChange { vaults: Some(Vec::new()), data, parity, ..PlacementChange::default() };
            let client = client(&world.nodes[0].endpoint(), &world.credentials)?;
            client.api().change_storage(&StorageChange::Placement(change)).await.context("the code")?;
        }
        world.gateway = options.has_gateway.then(|| world.nodes[0].gateway()).transpose()?;
        Ok(world)
    }

    /// Adds a group, and starts all its members at once.
    pub(super) async fn add_group(&mut self, name: &str) -> anyhow::Result<()> {
        let root = client(&self.nodes[0].endpoint(), &self.credentials)?;
        let members = Some(u32::try_from(self.members)?);
        let group = root.api().add_group(&NewGroup { name: name.to_owned(), regions: Vec::new(), members }).await?;
        for _ in 0..self.members {
            let request = TokenRequest { role: TokenRole::Member, days: None, address: None, group: Some(group.id) };
            let issued = root.api().issue_token(&request).await?;
            let node = self.join(&issued.token.0).await?;
            self.nodes.push(node);
        }
        Ok(())
    }

    /// Adds a place with a node that does not run yet.
    pub(super) async fn add_place(&mut self) -> anyhow::Result<usize> {
        self.nodes.push(new_node(&self.make, &self.network, self.next, &mut self.random).await?);
        self.next += 1;
        Ok(self.nodes.len() - 1)
    }

    pub(super) fn node(&mut self, place: usize) -> &mut Node {
        &mut self.nodes[place]
    }

    /// Clients of all places.
    pub(super) fn clients(&self) -> anyhow::Result<Vec<client::Client>> {
        self.nodes.iter().chain(&self.gateway).map(|node| client(&node.endpoint(), &self.credentials)).collect()
    }

    /// Variables that let another program use the cluster.
    pub(super) fn environment(&self) -> [(&'static str, String); 4] {
        let pids = self.nodes.iter().filter_map(Node::pid).map(|pid| pid.to_string());
        [
            ("CLUSTER_ENDPOINTS", self.nodes.iter().map(Node::endpoint).collect::<Vec<_>>().join(" ")),
            ("CLUSTER_PIDS", pids.collect::<Vec<_>>().join(" ")),
            ("ENTANGLE_ACCESS_KEY", self.credentials.access_key().to_owned()),
            ("ENTANGLE_SECRET_KEY", self.credentials.secret_key().to_owned()),
        ]
    }

    /// The names of the nodes by place.
    pub(super) fn names(&self) -> Vec<String> {
        self.nodes.iter().chain(&self.gateway).map(Node::name).collect()
    }

    pub(super) fn disks(&self) -> Vec<Disk> {
        let of_nodes = self.nodes.iter().enumerate();
        of_nodes.flat_map(|(place, node)| node.disks().map(move |path| Disk { place, path })).collect()
    }

    /// The last lines of every node's log.
    pub(super) fn last_words(&self) -> String {
        let words = |node: &Node| format!("--- {}\n{}", node.name(), node.last_words());
        self.nodes.iter().chain(&self.gateway).map(words).collect::<Vec<_>>().join("\n")
    }

    /// Whether all that should run do.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().chain(&mut self.gateway).try_for_each(Node::is_alive)
    }

    /// Does a fault, lets it last, and undoes it.
    pub(super) async fn suffer(&mut self, fault: &Fault, lasts: Duration, shared: &Arc<Shared>) -> anyhow::Result<()> {
        match fault {
            Fault::Kill(places) => self.kill(places).await?,
            Fault::KillAtStart(place) => self.kill_at_start(*place).await?,
            Fault::Pause(places) => self.signal(places, Signal::STOP)?,
            Fault::CutPair(one, other) => self.cut(&[(*one, *other), (*other, *one)]),
            Fault::CutOneWay(from, to) => self.cut(&[(*from, *to)]),
            Fault::DyingRelay(place, relay) => {
                let cut_off = self.others(*place).filter(|other| other != relay);
                let pairs: Vec<_> = cut_off.flat_map(|other| [(*place, other), (other, *place)]).collect();
                self.cut(&pairs);
                tokio::time::sleep(lasts).await;
                self.kill(&[*relay]).await?;
            }
            Fault::Isolate(place) => self.part(std::slice::from_ref(place)),
            Fault::Mute(place) => {
                let pairs: Vec<_> = self.others(*place).map(|other| (*place, other)).collect();
                self.cut(&pairs);
            }
            Fault::Partition(minority) => self.part(minority),
            Fault::Apart(one, other) => {
                let pairs = one.iter().flat_map(|one| other.iter().flat_map(|other| [(*one, *other), (*other, *one)]));
                self.cut(&pairs.collect::<Vec<_>>());
            }
            Fault::Shatter => (0..self.nodes.len()).for_each(|place| self.part(&[place])),
            Fault::Slow(place, delay_ms, loss_percent) => {
                let rule = Rule { cut: false, delay_ms: *delay_ms, loss_percent: *loss_percent };
                let pairs: Vec<_> = self.others(*place).flat_map(|other| [(*place, other), (other, *place)]).collect();
                self.rule(&pairs, rule);
            }
            Fault::KillAll => self.kill(&(0..self.nodes.len()).collect::<Vec<_>>()).await?,
            Fault::Besiege(place) => {
                let others: Vec<usize> = self.others(*place).collect();
                self.kill(&others).await?;
                others.iter().try_for_each(|other| self.start(*other))?;
                tokio::time::sleep(Duration::from_millis(100 + self.random.below(600))).await;
                self.part(std::slice::from_ref(place));
            }
            Fault::Clone(place, is_down) => {
                // Raft has no rollback check, so only a running original keeps a clone out.
                let (is_down, port) = (*is_down && !self.make.raft, free_udp_port(self.random.word()));
                super::clone::start_clone(&mut self.nodes[*place], is_down, lasts, port).await?;
            }
            Fault::SlowFlush(place, ms) => self.nodes[*place].ask(&format!("flush_delay_ms = {ms}"))?,
            Fault::ClockJump(place, seconds) => {
                self.nodes[*place].ask(&format!("clock_offset_s = {}", self.make.clock_offset_s + seconds))?;
            }
            Fault::ClockStep(seconds, gap_ms) => {
                self.make.clock_offset_s += seconds;
                for node in &mut self.nodes {
                    node.step_clock(*seconds)?;
                    tokio::time::sleep(Duration::from_millis(*gap_ms)).await;
                }
            }
            Fault::DieAt(place, point) => return self.die_at(*place, *point, lasts, shared).await,
            Fault::Replace(place, is_dead) => return self.replace(*place, *is_dead, lasts, shared).await,
        }
        tokio::time::sleep(lasts).await;
        if let Fault::Pause(places) = fault {
            self.signal(places, Signal::CONT)?;
        }
        if let Fault::SlowFlush(place, _) | Fault::ClockJump(place, _) = fault {
            self.nodes[*place].ask("")?;
        }
        self.network.heal();
        for node in self.nodes.iter_mut().filter(|node| !node.is_running()) {
            node.start(None)?;
        }
        Ok(())
    }

    /// Has a node end where it comes to a point, and brings it there.
    async fn die_at(
        &mut self,
        place: usize,
        point: Point,
        lasts: Duration,
        shared: &Arc<Shared>,
    ) -> anyhow::Result<()> {
        if point.way == Way::Arrival {
            self.doomed_arrival = Some(point.name);
            // The founder stays: it lets newcomers in.
            self.replace(place.max(1), false, lasts, shared).await?;
            return self.resurrect(place, point.way, lasts).await;
        }
        self.nodes[place].doom(point.name)?;
        tokio::time::sleep(HEARD_WITHIN).await;
        match point.way {
            Way::Stop if self.nodes[place].is_running() => self.signal(&[place], Signal::TERM)?,
            Way::Change => {
                let other = self.others(place).find(|other| *other != 0).context("nobody else")?;
                self.replace(other, false, lasts, shared).await?;
            }
            _ => {}
        }
        self.resurrect(place, point.way, lasts).await
    }

    /// Waits until a doomed node has ended, has it end once more while it starts if it comes to the same point then, and starts it for good.
    async fn resurrect(&mut self, place: usize, way: Way, lasts: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        // Who died in a change was started again by that.
        while matches!(way, Way::Writes | Way::Stop) && self.nodes[place].is_running() {
            self.check_alive()?;
            if began.elapsed() > PATIENCE {
                bail!("{} did not come to where it was to end", self.nodes[place].name());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(lasts / 2).await;
        if !self.nodes[place].is_running() {
            self.nodes[place].start(None)?;
            tokio::time::sleep(lasts / 2).await;
        }
        self.revive().await
    }

    /// Starts those again that have ended where they were asked to; nobody is asked to any more.
    async fn revive(&mut self) -> anyhow::Result<()> {
        self.nodes.iter().try_for_each(|node| node.ask(""))?;
        tokio::time::sleep(HEARD_WITHIN).await;
        self.check_alive()?;
        for node in &mut self.nodes {
            node.spare();
            if !node.is_running() && !node.is_lost {
                node.start(None)?;
            }
        }
        Ok(())
    }

    /// SIGTERM to all.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for node in self.gateway.iter_mut().chain(&mut self.nodes) {
            node.stop().await?;
        }
        Ok(())
    }

    fn others(&self, place: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.nodes.len()).filter(move |other| *other != place)
    }

    fn cut(&self, pairs: &[(usize, usize)]) {
        self.rule(pairs, Rule::CUT);
    }

    fn rule(&self, pairs: &[(usize, usize)], rule: Rule) {
        for (from, to) in pairs {
            self.network.set(self.nodes[*from].number, self.nodes[*to].number, rule);
        }
    }

    /// Restores all links.
    pub(super) fn heal(&self) {
        self.network.heal();
    }

    /// Cuts these places from all others.
    pub(super) fn part(&self, side: &[usize]) {
        for place in side {
            for other in self.others(*place).filter(|other| !side.contains(other)) {
                self.cut(&[(*place, other), (other, *place)]);
            }
        }
    }

    /// Starts the process of a place again.
    pub(super) fn start(&mut self, place: usize) -> anyhow::Result<()> {
        self.nodes[place].start(None)
    }

    pub(super) async fn kill(&mut self, places: &[usize]) -> anyhow::Result<()> {
        for place in places {
            self.nodes[*place].kill().await?;
        }
        Ok(())
    }

    /// Kills nodes that stay dead until they are started or replaced.
    pub(super) async fn lose(&mut self, places: &[usize]) -> anyhow::Result<()> {
        places.iter().for_each(|place| self.nodes[*place].is_lost = true);
        self.kill(places).await
    }

    async fn kill_at_start(&mut self, place: usize) -> anyhow::Result<()> {
        self.nodes[place].kill().await?;
        for _ in 0..1 + self.random.below(3) {
            self.nodes[place].start(None)?;
            tokio::time::sleep(Duration::from_millis(self.random.below(400))).await;
            self.nodes[place].kill().await?;
        }
        Ok(())
    }

    fn signal(&self, places: &[usize], signal: Signal) -> anyhow::Result<()> {
        places.iter().try_for_each(|place| self.nodes[*place].signal(signal))
    }

    /// SIGTERM, and a start, of another build if one is given.
    pub(super) async fn restart(&mut self, place: usize, build: Option<&Path>) -> anyhow::Result<()> {
        self.nodes[place].stop().await?;
        if let Some(build) = build {
            self.nodes[place].build(build);
            // Those that come later are of it, too.
            build.clone_into(&mut self.make.binary);
        }
        self.nodes[place].start(None)
    }

    /// A fresh node comes in the place of one, which leaves alive, or is dead and does not come back.
    pub(super) async fn replace(
        &mut self,
        place: usize,
        is_dead: bool,
        lasts: Duration,
        shared: &Arc<Shared>,
    ) -> anyhow::Result<()> {
        let old = self.nodes[place].name();
        if is_dead && !self.nodes[place].is_lost {
            self.nodes[place].kill().await?;
            tokio::time::sleep(lasts).await;
        }
        let first = place - place % self.members;
        let mut node = self.newcomer(first).await?;
        if let Some(point) = self.doomed_arrival.take() {
            node.doom(point)?;
        }
        let new = node.name();
        let at = self.others(place).find(|other| *other >= first).context("nobody stays")?;
        // Whatever happens now, both are ended with the run.
        let mut leaving = std::mem::replace(&mut self.nodes[place], node);
        self.change(at, &json!({ "replace": [&old, &new] }), &new, Some(&old)).await?;
        shared.move_in(place, client(&self.nodes[place].endpoint(), &self.credentials)?);
        if !is_dead {
            leaving.left().await?;
        }
        Ok(())
    }

    /// A node that has begun to join the group of a place.
    async fn newcomer(&mut self, place: usize) -> anyhow::Result<Node> {
        let token = self.nodes[place].token().context("cluster token")?;
        self.join(&token).await
    }

    async fn join(&mut self, token: &str) -> anyhow::Result<Node> {
        let mut node = new_node(&self.make, &self.network, self.next, &mut self.random).await?;
        self.next += 1;
        node.start(Some(token))?;
        Ok(node)
    }

    /// Asks for a change of members at a place until `new` is one, and `old` is none.
    async fn change(&mut self, at: usize, wanted: &Json, new: &str, old: Option<&str>) -> anyhow::Result<()> {
        let client = client(&self.nodes[at].endpoint(), &self.credentials)?;
        let began = Instant::now();
        loop {
            let answer = match client.change_members(wanted).await {
                Ok(members) => members,
                // It may have been done all the same, but for the bodies that the others have to have before a node is switched off.
                Err(error) => {
                    self.check_alive()?;
                    if self.nodes.iter().any(|node| !node.is_running()) && began.elapsed() > DEAD_FOR {
                        self.revive().await?;
                    }
                    if began.elapsed() > CHANGED_WITHIN {
                        bail!("{wanted} was not done within {} s: {error}", CHANGED_WITHIN.as_secs());
                    }
                    tokio::time::sleep(Duration::from_millis(200)).await;
                    if error.to_string().contains("bodies of large objects") {
                        continue;
                    }
                    client.members().await.unwrap_or_default()
                }
            };
            let is_member = |name: &str| {
                let nodes = answer["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
                nodes.iter().any(|node| node["name"] == name && node["member"] == true)
            };
            if is_member(new) && !old.is_some_and(is_member) {
                return Ok(());
            }
        }
    }

    async fn make_bucket(&self) -> anyhow::Result<()> {
        let client = client(&self.nodes[0].endpoint(), &self.credentials)?;
        let began = Instant::now();
        while let Err(error) = client.create_bucket(BUCKET).await {
            if began.elapsed() > PATIENCE {
                return Err(error).context("the bucket");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

async fn new_node(make: &Make, network: &Network, number: u32, random: &mut Random) -> anyhow::Result<Node> {
    let port = free_udp_port(random.word());
    let relay = network.relay(number, port).await?;
    let node = Node::new(make.clone(), number, (port, relay));
    node.ask("")?;
    Ok(node)
}
