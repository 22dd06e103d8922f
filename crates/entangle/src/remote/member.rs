//! Keeps the requests of a command at one node, although a load balancer may give each of them to another.

use api::cluster::Node;
use api::status::Status;
use client::Client;
use types::versions::LOGIC_WITH_NAMED_MEMBERS;
use types::{GroupId, ReplicaId};

use super::Remote;
use crate::cli::NodeArgs;
use crate::console::escaped;
use crate::exit::{Exit, Failure};

/// Connections that must all reach one node before an endpoint counts as that node's own.
const BALANCER_PROBES: usize = 12;
const STATUS_ATTEMPTS: usize = 5;
const STATUS_PAUSE: std::time::Duration = std::time::Duration::from_millis(300);

impl Remote {
    /// The same connection, for requests that depend on each other. They all go to the member that responds first.
    pub(crate) async fn at_one_member(&self) -> Result<Self, Failure> {
        Ok(self.at_named_member().await?.0)
    }

    /// Like [`Remote::at_one_member`], with the member's name if it is known.
    pub(crate) async fn at_named_member(&self) -> Result<(Self, Option<String>), Failure> {
        let mut attempts = 1;
        loop {
            match self.client.api().status().await {
                Ok(status) => return Ok((self.at_replica(status.replica), Some(node_name(&status)))),
                // A key or a gateway that is refused the status may still be allowed the requests themselves.
                Err(client::Error::Refused(refused)) if refused.status < 500 => {
                    return Ok((Self { client: self.client.clone(), connection: self.connection.clone() }, None));
                }
                // A balancer may have another member that is ready.
                Err(client::Error::Refused(_)) if attempts < STATUS_ATTEMPTS => tokio::time::sleep(STATUS_PAUSE).await,
                Err(error) => return Err(self.failure(&error)),
            }
            attempts += 1;
        }
    }

    /// The same connection, with native requests going to the node with this number.
    pub(crate) fn at_replica(&self, replica: u32) -> Self {
        let client = self.client.for_member(GroupId::of(ReplicaId(replica)).0, replica);
        Self { client, connection: self.connection.clone() }
    }

    /// Sends native requests to the node in `--node`, if that flag is given.
    pub(crate) async fn at_node(self, args: &NodeArgs) -> Result<Self, Failure> {
        let Some(name) = &args.node else { return Ok(self) };
        let replica = Box::pin(self.find_node(name)).await?;
        let remote = self.at_replica(replica);
        let may_be_ignored = remote.request(|api| api.members()).await?.logic < LOGIC_WITH_NAMED_MEMBERS;
        if may_be_ignored && !Box::pin(self.reaches_only(replica, true)).await? {
            return Err(Failure::failed(format!(
                "a node at {} runs a release that ignores --node; give the address of {name:?} in --endpoint",
                self.client.endpoint()
            )));
        }
        Ok(remote)
    }

    /// Whether new connections all lead to one node; with `is_named`, if their requests name it. A balancer that keeps a
    /// client at one node is not noticed.
    pub(crate) async fn reaches_only(&self, replica: u32, is_named: bool) -> Result<bool, Failure> {
        for _ in 0..BALANCER_PROBES {
            let client = Client::new(self.connection.options.clone()).map_err(|error| self.failure(&error))?;
            let probe = Self { client, connection: self.connection.clone() };
            let probe = if is_named { probe.at_replica(replica) } else { probe };
            if probe.request(|api| api.status()).await?.replica != replica {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Searches the group in `--group`, or else all groups, because each may have a node of this name.
    async fn find_node(&self, name: &str) -> Result<u32, Failure> {
        let status = self.request(|api| api.status()).await?;
        let has_choice = status.groups.is_some() && self.client.group().is_none();
        let groups = match number(name) {
            Some(number) if number == status.replica => return Ok(number),
            Some(number) if has_choice => vec![GroupId::of(ReplicaId(number)).0],
            None if has_choice => self.groups().await?.iter().map(|group| group.id).collect(),
            _ => vec![status.group],
        };
        let mut found = Vec::new();
        for group in groups {
            let listed = self.for_group(group)?.request(|api| api.members()).await.map_err(|failure| {
                let advice = if has_choice { "; to search only one group for the node, add --group" } else { "" };
                Failure::new(failure.exit, format!("{failure}{advice}"))
            })?;
            found.extend(matching(&listed.nodes, name));
        }
        let is_own =
            status.mesh.as_ref().is_some_and(|mesh| mesh.name == name) || name == format!("r{}", status.replica);
        match found[..] {
            [replica] => Ok(replica),
            // The list lacks a node outside a cluster, and one that has just founded its cluster.
            [] if is_own => Ok(status.replica),
            [] => Err(Failure::new(
                Exit::NotFound,
                format!("there is no node {name:?}; `entangle cluster nodes` lists them"),
            )),
            _ => Err(Failure::usage(format!(
                "the nodes {found:?} are all called {name:?}; give one of these numbers in --node"
            ))),
        }
    }
}

/// How reports name a node: `NAME (rNUMBER)`. A node outside a cluster has only a number.
pub(crate) fn node_name(status: &Status) -> String {
    match &status.mesh {
        Some(mesh) => format!("{} (r{})", escaped(&mesh.name), status.replica),
        None => format!("r{}", status.replica),
    }
}

fn number(name: &str) -> Option<u32> {
    name.parse().ok()
}

/// A name that was used again means the member, or else the newest node. `r3` is a number unless a node has that name.
fn matching(nodes: &[Node], name: &str) -> Vec<u32> {
    let named = || nodes.iter().filter(|node| number(name).is_none() && node.name == name);
    let members: Vec<u32> = named().filter(|node| node.member).map(|node| node.replica).collect();
    if !members.is_empty() {
        return members;
    }
    let numbered = number(name.strip_prefix('r').unwrap_or(name));
    let numbered = numbered.filter(|number| nodes.iter().any(|node| node.replica == *number));
    named().map(|node| node.replica).max().or(numbered).into_iter().collect()
}
