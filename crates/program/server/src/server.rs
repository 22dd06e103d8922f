//! A node with its HTTP ports and its mesh endpoint: start, supervision and stop.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use frontend::Ports;
use node::error::StartError;
use node::{Node, NodeConfig, Rebuild, StopReason};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

use crate::cluster::{self, Links};
use crate::config::ServerConfig;
use crate::error::{ServerError, Stopped};
use crate::root_key::{self, RootKey};
use crate::{backups, buckets, key_recovery, policy, witness};

/// A running node and its HTTP ports. Call [`Server::stop`] to shut it down in order.
pub struct Server {
    node: Node,
    s3: SocketAddr,
    admin: Option<SocketAddr>,
    website: Option<SocketAddr>,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
    /// `None` for a single node.
    links: Option<Links>,
    /// Stores the root key, updates the policy file, delivers events, asks witnesses and runs scheduled backups.
    tasks: JoinSet<()>,
}

impl Server {
    /// Starts the node, provides the root access key, and opens the ports. A cluster node returns before it has
    /// reached its peers; [`Node::ready`] tells when it serves requests.
    #[boxed]
    pub async fn start(config: ServerConfig) -> Result<(Self, RootKey), ServerError> {
        if config.node.keys.starts_with(&config.node.data) {
            tracing::warn!(
                keys = %config.node.keys.display(),
                "the keys are inside the data directory, so a copy of that directory can decrypt secrets; move them to another volume and name it with --keys"
            );
        }
        Box::pin(crate::rescued::check_source(&config.node)).await?;
        let is_isolated = node::is_isolated(&config.node.data);
        let mut links = if is_isolated { None } else { Links::open(&config)? };
        if is_isolated {
            tracing::warn!(
                "this copy has the certificate of its source, and opens no mesh port until it is released and restarted"
            );
        } else if links.is_none() {
            check_data_present(&config.node)?;
            if config.mesh.listen.is_some() {
                tracing::warn!("the mesh address is ignored, because this node belongs to no cluster");
            }
        }
        let (data, in_cluster) = (config.node.data.clone(), links.is_some());
        let refused = |source| ServerError::Node { source, data: data.clone(), in_cluster };
        let node_config = NodeConfig { group: links.as_ref().map(Links::group), ..config.node.clone() };
        let mut started = blocking(Node::start, &node_config).await?;
        if let (Err(StartError::Damaged(reason)), Some(mut old)) = (&started, links.take_if(|_| started.is_err())) {
            tracing::warn!(reason, "fetching the state and the ledger from another member");
            let rebuild = blocking(Rebuild::new, &node_config).await?.map_err(refused)?;
            old.carry_to(rebuild.peers());
            rebuild.run().await.map_err(refused)?;
            links = old.reopen(&config).await?;
            started = blocking(Node::start, &node_config).await?;
        }
        let node = started.map_err(refused)?;
        match Self::open(config, &node, links.as_mut()).await {
            Ok((server, root_key)) => Ok((Self { links, ..server }, root_key)),
            Err(error) => {
                node.shutdown().await;
                if let Some(links) = links {
                    links.close().await;
                }
                Err(error)
            }
        }
    }

    async fn open(
        mut config: ServerConfig,
        node: &Node,
        mut links: Option<&mut Links>,
    ) -> Result<(Self, RootKey), ServerError> {
        if let Some(links) = &mut links {
            links.carry(node)?;
            links.conflicts.check_before_serving(node).await.map_err(ServerError::Conflict)?;
            config.ports.tokens = Some(cluster::issuer(config.node.keys.clone()));
            config.ports.groups = links.other_groups();
            config.ports.links = Some(links.report());
        }
        let (s3, website, keys) = (config.ports.s3, config.ports.website, config.node.keys);
        let bound = Ports::bind(config.ports, node.clone()).await;
        let ports = bound.map_err(|source| ServerError::Ports { source, s3, website })?;
        let mut tasks = JoinSet::new();
        if let Some(links) = links {
            links.serve_gateways(node.clone(), ports.forwarded());
            if config.mesh.requests_membership {
                let role = config.mesh.role;
                tasks.spawn(node.run_job("first-membership", move |node| cluster::request_membership(node, role)));
            }
        }
        let root_key = root_key::provide(node, &keys, config.root_key, &mut tasks).await?;
        let directory = keys.clone();
        tasks.spawn(node.run_job("key-recovery", move |node| key_recovery::serve(node, directory.clone())));
        // A single node has its buckets before it accepts the first request.
        let is_alone = node.membership().members == [node.replica()] && !node.has_groups();
        if !config.buckets.is_empty() && (!is_alone || !buckets::create_all(node, &config.buckets).await) {
            tasks.spawn(
                node.run_job("first-buckets", move |node| buckets::create_when_ready(node, config.buckets.clone())),
            );
        }
        policy::write(&keys, &node.policy())?;
        tasks.spawn(node.run_job("trust-file", move |node| policy::follow(keys.clone(), node)));
        tasks.spawn(events::dispatch(node.clone()));
        tasks.spawn(replication::dispatch(node.clone()));
        if let Some(worker) = &config.backup_worker {
            backups::start(node, worker, &ports.forwarded(), &mut tasks);
        }
        witness::ask(node, &mut tasks);
        Ok((Self { tasks, ..Self::run(node.clone(), ports) }, root_key))
    }

    /// Serves a node that the caller has started and linked, on ports that the caller has bound.
    #[must_use]
    pub fn run(node: Node, ports: Ports) -> Self {
        let (s3, admin, website) = (ports.s3_address(), ports.admin_address(), ports.website_address());
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(ports.run(Box::pin(async move {
            // A dropped sender also means stop.
            let _ = stopped.await;
        })));
        Self { node, s3, admin, website, stop, serving, links: None, tasks: JoinSet::new() }
    }

    /// The node, for membership changes and direct reads and writes.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The address of S3 and the native API.
    #[must_use]
    pub fn s3(&self) -> SocketAddr {
        self.s3
    }

    /// The address of health, metrics and status.
    #[must_use]
    pub fn admin(&self) -> Option<SocketAddr> {
        self.admin
    }

    /// The address of the websites of buckets.
    #[must_use]
    pub fn website(&self) -> Option<SocketAddr> {
        self.website
    }

    /// The bound and the advertised mesh address of a cluster node.
    #[must_use]
    pub fn mesh(&self) -> Option<(SocketAddr, Option<String>)> {
        self.links.as_ref().map(Links::addresses)
    }

    /// Whether the node is a member. A node that has joined is not one until it is added.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.node.membership().has(self.node.replica())
    }

    /// Waits until the node or its HTTP server stops by itself.
    pub async fn failed(&mut self) -> Stopped {
        let conflict = async {
            match &mut self.links {
                Some(links) => links.conflicts.fatal(&self.node).await,
                None => std::future::pending().await,
            }
        };
        let reason = tokio::select! {
            reason = self.node.failed() => Stopped::Node(reason),
            reason = conflict => reason,
            ended = &mut self.serving => match ended {
                Ok(()) => Stopped::PortsExited,
                Err(_) => Stopped::PortsPanicked,
            },
        };
        if let (Stopped::Node(StopReason::Diverged { .. }), Some(links)) = (&reason, &self.links) {
            links.conflicts.record_divergence();
        }
        reason
    }

    /// Stops accepting requests, finishes those in flight, and makes everything durable.
    #[boxed]
    pub async fn stop(self) -> Result<(), ServerError> {
        let Self { node, stop, serving, links, mut tasks, .. } = self;
        // Nobody listens if the HTTP server has exited by itself.
        let _ = stop.send(());
        let drained = if serving.is_finished() { Ok(()) } else { serving.await };
        node.shutdown().await;
        tasks.shutdown().await;
        if let Some(links) = links {
            links.close().await;
        }
        drained.map_err(|_| ServerError::PortsPanicked)
    }
}

async fn blocking<T: Send + 'static>(open: fn(NodeConfig) -> T, config: &NodeConfig) -> Result<T, ServerError> {
    let config = config.clone();
    tokio::task::spawn_blocking(move || open(config)).await.map_err(|_| ServerError::NodePanicked)
}

/// A policy file shows that these keys have served data. With an empty data directory, such as a missing mount, a
/// single node would silently start a new store.
fn check_data_present(config: &NodeConfig) -> Result<(), ServerError> {
    let is_empty = files::is_empty(&config.data, &[node::config::KEYS_INSIDE]).unwrap_or(false);
    if is_empty && config.keys.join(policy::POLICY_FILE).exists() {
        return Err(ServerError::DataMissing { data: config.data.clone(), keys: config.keys.clone() });
    }
    Ok(())
}
