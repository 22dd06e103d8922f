//! Clusters of several groups, made of real processes.

mod admin;
mod erasure;
mod evidence;
mod exchange;
mod health;
mod interrupted;
mod joining;
mod lost;
mod memory;
mod recovery;
mod retention;
mod rollback;
pub(crate) mod routing;
mod tokens;

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use client::{Client, Credentials, Refused};
use serde_json::Value;
use testkit::ports::free_address;
use testkit::wait::eventually;

use crate::gateways::raw;
use crate::support::{Ended, Place, Serving, client};

/// The error response of a request that must fail.
#[track_caller]
fn refusal<T>(result: Result<T, client::Error>) -> Refused {
    match result {
        Err(client::Error::Refused(refused)) => refused,
        Err(error) => panic!("no response: {error}"),
        Ok(_) => panic!("the request succeeded"),
    }
}

/// A cluster whose nodes are called `GROUP-1`, `GROUP-2` and so on. A node's data directory has its name, and its region is
/// `GROUP-region`. Every group but the root is held to that region.
struct Groups {
    nodes: BTreeMap<String, Process>,
    ids: BTreeMap<String, u32>,
    credentials: Option<Credentials>,
    /// Last, so that the nodes are killed before their directories are removed.
    place: Place,
}

/// A node, which keeps its addresses when it restarts.
struct Process {
    group: String,
    mesh: String,
    s3: String,
    serving: Option<Serving>,
}

impl Groups {
    /// Starts groups with these names and numbers of members, the root first, and waits until all serve.
    async fn start(groups: &[(&str, usize)]) -> Self {
        let ids = BTreeMap::from([("root".to_owned(), 1)]);
        let mut cluster = Self { nodes: BTreeMap::new(), ids, credentials: None, place: Place::new() };
        let [("root", members), others @ ..] = groups else { panic!("the first group is the root") };
        cluster.add_node("root", &["--bootstrap"]);
        cluster.credentials = Some(cluster.node("root-1").credentials());
        cluster.ready("root-1").await;
        for _ in 1..*members {
            let issued = cluster.json("root-1", &["group", "token", "root"]);
            let name = cluster.join("root", issued["token"].as_str().unwrap());
            cluster.ready(&name).await;
        }
        for (name, members) in others {
            cluster.add_group(name, *members).await;
        }
        cluster
    }

    /// Adds a group, and waits until it serves and every running node knows that.
    async fn add_group(&mut self, group: &str, members: usize) {
        for token in self.declare_group(group, members) {
            self.join(group, &token);
        }
        self.active(group).await;
    }

    /// Runs `group add`, and returns the tokens.
    fn declare_group(&mut self, group: &str, members: usize) -> Vec<String> {
        let (region, members) = (format!("{group}-region"), members.to_string());
        let added = self.json("root-1", &["group", "add", group, "--regions", &region, "--members", &members]);
        self.ids.insert(group.to_owned(), u32::try_from(added["group"]["id"].as_u64().unwrap()).unwrap());
        added["tokens"].as_array().unwrap().iter().map(|token| token["token"].as_str().unwrap().to_owned()).collect()
    }

    /// Starts the next node of a group with a token, and returns its name.
    fn join(&mut self, group: &str, token: &str) -> String {
        fs::write(self.place.path("join-token"), token).unwrap();
        self.add_node(group, &["--join", "@join-token"])
    }

    async fn active(&self, group: &str) {
        for name in self.names(group) {
            self.ready(&name).await;
        }
        for name in self.nodes.iter().filter(|(_, node)| node.serving.is_some()).map(|(name, _)| name) {
            let client = self.client(name);
            eventually(async || {
                let listed = client.api().groups().await.map_err(|error| error.to_string())?.into_json();
                let mut groups = listed["groups"].as_array().unwrap().iter();
                let is_active = groups.any(|known| known["name"] == group && known["state"] == "active");
                if is_active { Ok(()) } else { Err(listed.to_string()) }
            })
            .await;
        }
    }

    fn add_node(&mut self, group: &str, flags: &[&str]) -> String {
        let name = format!("{group}-{}", self.names(group).len() + 1);
        let node = Process { group: group.to_owned(), mesh: free_address(), s3: free_address(), serving: None };
        self.nodes.insert(name.clone(), node);
        self.spawn(&name, flags);
        name
    }

    /// Starts a node that is not running, and waits only until it listens.
    fn spawn(&mut self, name: &str, flags: &[&str]) {
        let node = self.nodes.get_mut(name).unwrap();
        assert!(node.serving.is_none(), "{name} is running");
        let mut command = serve(&self.place, name, &format!("{}-region", node.group), &node.mesh);
        command.args(["--s3", &node.s3]).args(flags);
        node.serving = Some(Serving::spawn(command, self.place.path(&format!("{name}.log"))));
    }

    /// Starts a node that is not running, and waits until it is ready.
    async fn restart(&mut self, name: &str, flags: &[&str]) {
        self.spawn(name, flags);
        self.ready(name).await;
    }

    async fn ready(&self, name: &str) {
        eventually(async || self.readiness(name)).await;
    }

    /// The response of the readiness probe, if it is negative.
    fn readiness(&self, name: &str) -> Result<(), String> {
        let response = raw(self.node(name).text("admin"), "GET /readyz HTTP/1.0\r\n\r\n");
        if response.split(' ').nth(1) == Some("200") { Ok(()) } else { Err(response) }
    }

    fn stop(&mut self, name: &str) {
        self.nodes.get_mut(name).unwrap().serving.take().unwrap().stop();
    }

    fn kill(&mut self, name: &str) {
        self.nodes.get_mut(name).unwrap().serving.take().unwrap().kill();
    }

    fn node(&self, name: &str) -> &Serving {
        self.nodes[name].serving.as_ref().unwrap_or_else(|| panic!("{name} is not running"))
    }

    fn id(&self, group: &str) -> u32 {
        self.ids[group]
    }

    /// The nodes of a group, running or not.
    fn names(&self, group: &str) -> Vec<String> {
        self.nodes.iter().filter(|(_, node)| node.group == group).map(|(name, _)| name.clone()).collect()
    }

    /// The administrator's.
    fn credentials(&self) -> Credentials {
        self.credentials.clone().unwrap()
    }

    fn client(&self, node: &str) -> Client {
        self.client_with(node, self.credentials())
    }

    fn client_with(&self, node: &str, credentials: Credentials) -> Client {
        client(&self.endpoint(node), Some(credentials))
    }

    fn endpoint(&self, node: &str) -> String {
        format!("http://{}", self.nodes[node].s3)
    }

    /// Runs a command against a node, as the administrator.
    fn run(&self, node: &str, arguments: &[&str]) -> Ended {
        self.place.run(&[arguments, &["--endpoint", &self.endpoint(node), "--keys", "root-1-keys"]].concat())
    }

    /// The JSON report of a command that must succeed.
    #[track_caller]
    fn json(&self, node: &str, arguments: &[&str]) -> Value {
        let ended = self.run(node, &[&["--json"], arguments].concat());
        assert_eq!(ended.code, 0, "{arguments:?}: {ended:?}");
        ended.json()
    }

    #[track_caller]
    fn location(&self, name: &str, groups: &[&str], shards: usize) {
        self.json("root-1", &["location", "add", name, "--groups", &groups.join(","), "--shards", &shards.to_string()]);
    }

    async fn bucket(&self, name: &str, location: &str) {
        self.client("root-1").create_bucket_in(name, location).await.unwrap();
    }

    /// Adds an access key that may use every bucket.
    #[track_caller]
    fn add_key(&self, id: &str) -> Credentials {
        Credentials::new(id, self.json("root-1", &["keys", "add", id])["secret_key"].as_str().unwrap())
    }

    /// Starts a gateway with a token of this node. The token's ID is in the gateway's document.
    fn gateway(&self, node: &str) -> Serving {
        self.gateway_with(node, &[])
    }

    fn gateway_with(&self, node: &str, flags: &[&str]) -> Serving {
        let issued = self.place.run(&["--json", "cluster", "token", "--data", node, "--gateway"]).json();
        fs::write(self.place.path("gateway-token"), issued["token"].as_str().unwrap()).unwrap();
        let mut command = self.place.command(&["--json", "gateway", "--join", "@gateway-token"]);
        command.args(["--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).args(flags);
        Serving::spawn(command, self.place.path("gateway.log"))
    }
}

/// The command that starts a node, without its S3 address.
fn serve(place: &Place, name: &str, region: &str, mesh: &str) -> Command {
    let mut command = place.command(&["--json", "serve", "--data", name, "--name", name, "--region", region]);
    command.args(["--mesh", mesh, "--admin", "127.0.0.1:0"]).env("AWS_EC2_METADATA_DISABLED", "true");
    command
}
