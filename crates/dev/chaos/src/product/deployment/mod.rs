//! A cluster of real processes, with the ways to reach it (`s3`, `sts`, `cli`, `console`) and to break it (`faults`, `key_service`).
//!
//! Calls block. The runtime only carries the relays and the connections.

pub(super) mod cli;
pub(super) mod console;
pub(super) mod faults;
mod growth;
pub(super) mod key_service;
pub(super) mod s3;
mod sts;

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use testkit::relay::Network;
use tokio::runtime::Handle;

use super::model::access::ADMIN;
use super::model::sites::{DEFAULT_REGION, Site, Sites};
use super::model::verdict::{Check, Checked};
use crate::rig::balancer::Balancer;
use crate::rig::node::{Make, Node, free_udp_port};
use faults::Fault;

/// Repair, scrubs and lifecycle passes overlap with the steps, and no cache hides a body that cannot be read.
const FLAGS: [&str; 7] = [
    "--repair-interval=5s",
    "--repair-after=5s",
    "--repair-grace=2s",
    "--scrub-period=1m",
    "--disk-cache=0",
    "--disk-timeout=10s",
    "--memory=256MiB",
];
/// The smallest segment of the ledger's archive, so that most runs archive some entries.
pub(super) const SEGMENT_ENTRIES: u64 = 256;
pub(super) const TRUSTED_PROXIES: &str = "ENTANGLE_S3_TRUSTED_PROXIES";
pub(super) const ROOT: &str = "root";

pub(super) struct Deployment {
    pub(super) make: Make,
    pub(super) members: Vec<Member>,
    pub(super) gateway: Option<Node>,
    /// The group and the name of each vault.
    pub(super) vaults: Vec<(String, String)>,
    pub(super) faults: Vec<Fault>,
    /// The `--min-copies` of every placement on the members.
    pub(super) min_copies: usize,
    /// The public recovery key, while the keys directories are sealed.
    pub(super) seal: Option<String>,
    pub(super) clients: s3::Clients,
    pub(super) host: Rc<Host>,
    /// If present, commands go through the balancer of their group.
    pub(super) balancers: Option<BTreeMap<String, Balancer>>,
    network: Network,
    /// Rotates requests over the nodes.
    turn: usize,
}

pub(super) struct Member {
    pub(super) node: Node,
    pub(super) group: String,
    pub(super) site: Site,
}

/// What the clusters of one run share.
pub(super) struct Host {
    pub(super) runtime: Handle,
    pub(super) timeout: Duration,
    trace: File,
    began: Instant,
    nodes: Cell<u32>,
    key_service: OnceCell<key_service::KeyService>,
}

impl Deployment {
    /// A cluster without nodes.
    pub(super) fn new(
        binary: &Path,
        directory: &Path,
        runtime: Handle,
        timeout: Duration,
        trace: File,
    ) -> Result<Self> {
        let host =
            Host { runtime, timeout, trace, began: Instant::now(), nodes: Cell::new(0), key_service: OnceCell::new() };
        Self::on(Rc::new(host), binary, directory)
    }

    /// Another cluster without nodes, for the source of an import or a restored copy.
    pub(super) fn beside(&self, name: &str) -> Result<Self> {
        let mut other = Self::on(self.host.clone(), &self.make.binary, &self.make.folder.with_file_name(name))?;
        other.make.environment.clone_from(&self.make.environment);
        Ok(other)
    }

    /// Sets the one-way delay between all nodes. Call it before the first node starts.
    pub(super) fn set_distance(&mut self, way: Duration) {
        self.network = Network::new(0, way, None);
    }

    /// Starts the first node.
    pub(super) fn bootstrap(&mut self, site: Site) -> Result<()> {
        let mut node = self.new_node(site)?;
        node.found()?;
        node.start(None)?;
        self.admit(node, ROOT, site)
    }

    /// A node that does not run yet.
    pub(super) fn new_node(&self, site: Site) -> Result<Node> {
        let number = self.host.nodes.get() + 1;
        self.host.nodes.set(number);
        let port = free_udp_port(number.into());
        let relay = self.host.runtime.block_on(self.network.relay(number, port))?;
        let mut node = Node::new(self.make.clone(), number, (port, relay));
        if site.region != DEFAULT_REGION {
            node.environment().insert("ENTANGLE_REGION", site.region.to_owned());
        }
        node.disks().try_for_each(fs::create_dir_all)?;
        Ok(node)
    }

    /// Starts a node that has joined a group but is not a member.
    pub(super) fn spare(&mut self, group: &str, site: Site) -> Result<Node> {
        self.allow_join();
        let (mut node, sponsor) = (self.new_node(site)?, &self.members[self.serving_in(group)?].node);
        let mut token = sponsor.command();
        token.args(["--json", "cluster", "token", "--data", &sponsor.name(), "--address", &sponsor.relay_address()]);
        node.start(self.complete(token)?.required()?["token"].as_str())?;
        self.wait(|this| {
            node.is_alive()?;
            let has_joined = this.membership(group, &node.name())?.is_some();
            Ok(Check::Recovery.that(has_joined, "a node does not join", node.last_words()))
        })??;
        Ok(node)
    }

    pub(super) fn add_member(&mut self, group: &str, site: Site) -> Result<()> {
        let node = self.spare(group, site)?;
        self.wait(|this| {
            let ran =
                this.cli(this.serving_in(group)?, &format!("cluster add {} {}", node.name(), site.role_flag()))?;
            let is_member = this.membership(group, &node.name())? == Some(true);
            Ok(Check::Recovery.that(is_member, "a node does not become a member", ran))
        })??;
        self.admit(node, group, site)
    }

    /// Adds the other members to a group that has only the first of `sites`.
    pub(super) fn grow(&mut self, group: &str, sites: &Sites) -> Result<()> {
        sites.0[1..].iter().try_for_each(|site| self.add_member(group, *site))
    }

    /// Whether a node is a member; `None` if the group does not know it.
    pub(super) fn membership(&mut self, group: &str, name: &str) -> Result<Option<bool>> {
        let members = self.document_at(self.serving_in(group)?, "maintenance")?;
        Ok(cli::items(&members["nodes"]).iter().find(|node| node["name"] == name).map(|node| node["member"] == true))
    }

    /// Sends requests to a new member, once it is ready.
    pub(super) fn admit(&mut self, node: Node, group: &str, site: Site) -> Result<()> {
        self.members.push(Member { node, group: group.to_owned(), site });
        if let Some(balancers) = self.balancers.as_mut().filter(|balancers| !balancers.contains_key(group)) {
            balancers.insert(group.to_owned(), self.host.runtime.block_on(Balancer::start())?);
        }
        self.await_ready()
    }

    /// Starts a gateway with a new token, in place of the present one.
    pub(super) fn start_gateway(&mut self) -> Result<()> {
        self.gateway = None;
        self.gateway = Some(self.members[self.serving_in(ROOT)?].node.gateway()?);
        self.await_ready()
    }

    /// The names of the groups, the root first.
    pub(super) fn groups(&self) -> Vec<String> {
        let mut groups: Vec<String> = self.members.iter().map(|member| member.group.clone()).collect();
        groups.sort_by_key(|group| (group != ROOT, group.len(), group.clone()));
        groups.dedup();
        groups
    }

    pub(super) fn size(&self, group: &str) -> usize {
        self.members.iter().filter(|member| member.group == group).count()
    }

    /// The full members come first, so that a group can be built in this order.
    pub(super) fn sites(&self, group: &str) -> Sites {
        let members = self.members.iter().filter(|member| member.group == group);
        let mut sites: Vec<Site> = members.map(|member| member.site).collect();
        sites.sort_by_key(|site| site.is_arbiter);
        Sites(sites)
    }

    pub(super) fn arbiter_in(&self, group: &str) -> Option<usize> {
        self.members.iter().position(|member| member.group == group && member.site.is_arbiter)
    }

    pub(super) fn vaults_of(&self, group: &str) -> Vec<String> {
        self.vaults.iter().filter(|vault| vault.0 == group).map(|vault| vault.1.clone()).collect()
    }

    pub(super) fn vault_path(&self, name: &str) -> PathBuf {
        self.make.folder.join(name)
    }

    /// The members that no fault keeps from serving.
    pub(super) fn serving(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|index| !self.faults.iter().any(|fault| fault.stops(*index))).collect()
    }

    pub(super) fn serving_in(&self, group: &str) -> Result<usize> {
        let found = self.serving().into_iter().find(|index| self.members[*index].group == group);
        found.with_context(|| format!("no member of {group} serves"))
    }

    pub(super) fn any_member(&mut self) -> usize {
        let serving = self.serving();
        self.turn += 1;
        serving[self.turn % serving.len()]
    }

    pub(super) fn await_ready(&mut self) -> Result<()> {
        Ok(self.wait(|this| {
            let unready = this.endpoints().into_iter().find(|endpoint| !this.is_ready(endpoint));
            Ok(Check::Recovery.that(unready.is_none(), "a node does not become ready", unready))
        })??)
    }

    /// Repeats a check until it holds, and returns its last violation after the timeout.
    pub(super) fn wait(&mut self, check: impl FnMut(&mut Self) -> Result<Checked>) -> Result<Checked> {
        self.wait_for(self.host.timeout, check)
    }

    pub(super) fn wait_for(
        &mut self,
        limit: Duration,
        mut check: impl FnMut(&mut Self) -> Result<Checked>,
    ) -> Result<Checked> {
        let began = Instant::now();
        loop {
            let checked = check(self)?;
            if checked.is_ok() || began.elapsed() > limit {
                return Ok(checked);
            }
            self.pause(began)?;
        }
    }

    /// Adds a line to the file `trace`.
    pub(super) fn trace(&self, line: &str) {
        // The trace only explains a result, so a failed write must not change it.
        let _ = (&self.host.trace)
            .write_all(format!("{:7.2} {line}\n", self.host.began.elapsed().as_secs_f64()).as_bytes());
    }

    pub(super) fn check_alive(&mut self) -> Result<()> {
        let mut nodes = self.members.iter_mut().map(|member| &mut member.node).chain(&mut self.gateway);
        let exited = nodes.find_map(|node| node.is_alive().err()).map(|error| error.to_string());
        Ok(Check::Recovery.that(exited.is_none(), "a node exits by itself", exited)?)
    }

    fn on(host: Rc<Host>, binary: &Path, directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let environment = [
            ("ENTANGLE_ACCESS_KEY", ADMIN),
            ("ENTANGLE_SECRET_KEY", s3::FIRST_SECRET),
            ("ENTANGLE_SOURCE_ACCESS_KEY", ADMIN),
            ("ENTANGLE_SOURCE_SECRET_KEY", s3::FIRST_SECRET),
            ("ENTANGLE_LEDGER_SEGMENT", &SEGMENT_ENTRIES.to_string()),
            ("NO_PROXY", "127.0.0.1"),
        ];
        let environment = environment.map(|(name, value)| (name, value.to_owned())).into();
        Ok(Self {
            make: Make {
                binary: binary.into(),
                folder: directory.into(),
                flags: &FLAGS,
                environment,
                ..Make::default()
            },
            members: Vec::new(),
            gateway: None,
            vaults: Vec::new(),
            faults: Vec::new(),
            min_copies: 2,
            seal: None,
            clients: s3::Clients::default(),
            host,
            balancers: None,
            network: Network::new(0, Duration::ZERO, None),
            turn: 0,
        })
    }

    fn endpoints(&self) -> Vec<String> {
        self.serving()
            .into_iter()
            .map(|index| &self.members[index].node)
            .chain(&self.gateway)
            .map(Node::endpoint)
            .collect()
    }

    /// The pause between two attempts, which grows so that a long wait costs little.
    fn pause(&mut self, began: Instant) -> Result<()> {
        std::thread::sleep((began.elapsed() / 5).clamp(Duration::from_millis(15), Duration::from_secs(1)));
        self.check_alive()
    }
}
