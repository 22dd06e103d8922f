//! The scene about groups: a bucket that stays in one region, commits there, and outlasts the root group.
//!
//! Groups are added with tokens, which the hand-linked nodes of the other scenes cannot issue. This scene therefore starts a small
//! cluster of its own, in the way that `entangle serve` does.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::cluster::{TokenRequest, TokenRole};
use api::groups::{NewGroup, NewLocation};
use client::{Client, Options};
use server::cluster::{self, Bootstrap};
use server::{Server, ServerConfig};
use types::groups::GroupState;

use super::failed;
use super::story::{Story, ms};
use super::world::{PATIENCE, RESERVE_LEN, World, patiently, until};

const GROUP: &str = "local";
const MEMBERS: u32 = 3;
const BUCKET: &str = "patients";
const RECORD: &str = "This record stays in its region.\n";
const WRITES: usize = 15;
/// Attempts to find a port that is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 16;

pub(super) async fn tell(story: &mut Story, world: &World) -> anyhow::Result<()> {
    let mut servers = Vec::new();
    let mut told = Box::pin(play(story, world, &mut servers)).await;
    for server in servers {
        told = told.and(server.stop().await.map_err(Into::into));
    }
    told
}

/// Every server that it starts is in `servers` until it is stopped.
async fn play(story: &mut Story, world: &World, servers: &mut Vec<Server>) -> anyhow::Result<()> {
    let (far, near) = (world.places.names[0], world.places.names[1]);
    servers.push(start_root(world, far).await?);
    let at_root = client(world, &servers[0])?;
    let new = NewGroup { name: GROUP.to_owned(), regions: vec![near.to_owned()], members: Some(MEMBERS) };
    let id = patiently(|| at_root.api().add_group(&new)).await?.id;
    let request = TokenRequest { role: TokenRole::Member, group: Some(id), ..TokenRequest::default() };
    for number in 1..=MEMBERS {
        let token = at_root.api().issue_token(&request).await?.into_inner().token;
        servers.push(start_member(world, &format!("{GROUP}-{number}"), near, &token.0.parse()?).await?);
        let node = servers[servers.len() - 1].node().clone();
        until("a node of the new group is a member", || node.ready().ok()).await?;
    }
    let is_complete =
        || servers[0].node().map().find_group(GROUP).is_some_and(|group| group.state == GroupState::Complete);
    until("the new group can get buckets", || is_complete().then_some(())).await?;
    let location = NewLocation { name: GROUP.to_owned(), groups: vec![GROUP.to_owned()], ..NewLocation::default() };
    at_root.api().add_location(&location).await?;
    patiently(|| at_root.create_bucket_in(BUCKET, GROUP)).await?;

    let in_region = client(world, &servers[1])?;
    let (median, limit_ms) = (ms(median_write(&in_region).await?), world.places.limit_ms(1));
    story.step(
        "group",
        format!(
            "a second cluster, rooted in {far}, gains a group of three that is held to {near}: a write to \
             s3://{BUCKET} takes {median} there, and one across regions at least {limit_ms:.0} ms"
        ),
    );
    if patiently(|| at_root.read_object(BUCKET, "0", RECORD.len())).await? != RECORD.as_bytes() {
        return Err(failed(format!("{far} read different bytes than the group holds")));
    }
    servers.remove(0).stop().await?;
    patiently(|| in_region.put_object(BUCKET, "meanwhile", RECORD)).await?;
    story.step("residency", format!("{far} passes a read on to that group; with {far} stopped, {near} still writes"));
    Ok(())
}

async fn median_write(client: &Client) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for number in 0..WRITES {
        let (key, began) = (number.to_string(), Instant::now());
        patiently(|| client.put_object(BUCKET, &key, RECORD)).await?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[WRITES / 2])
}

async fn start_root(world: &World, region: &str) -> anyhow::Result<Server> {
    let (mut config, mesh) = config(world, "root", region)?;
    config.root_key = Some(world.credentials.clone());
    let (data, keys) = (&config.node.data, &config.node.keys);
    cluster::bootstrap(&Bootstrap { data, keys, name: Some("root"), region, mesh: &mesh.to_string() })?;
    Ok(Box::pin(Server::start(config)).await?.0)
}

async fn start_member(world: &World, name: &str, region: &str, token: &cluster::Token) -> anyhow::Result<Server> {
    let (mut config, _) = config(world, name, region)?;
    Box::pin(cluster::join(&config, Some(name), token)).await?;
    config.mesh.requests_membership = cluster::requests_membership(&config.node.keys)?;
    Ok(Box::pin(Server::start(config)).await?.0)
}

/// The configuration of a node, and its mesh address.
fn config(world: &World, name: &str, region: &str) -> anyhow::Result<(ServerConfig, SocketAddr)> {
    let mut config = ServerConfig::new(world.path(&format!("group-{name}")), (Ipv4Addr::LOCALHOST, 0).into());
    region.clone_into(&mut config.node.region);
    config.node.reserve_len = RESERVE_LEN;
    config.node.write_timeout = PATIENCE;
    config.ports.admin = None;
    let free = |_| {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        TcpListener::bind(socket.local_addr().ok()?).ok()?.local_addr().ok()
    };
    let mesh = (0..PORT_ATTEMPTS).find_map(free).context("no port is free on the loopback interface")?;
    config.mesh.listen = Some(mesh);
    Ok((config, mesh))
}

fn client(world: &World, server: &Server) -> anyhow::Result<Client> {
    let options = Options::new(format!("http://{}", server.s3()).parse()?);
    Ok(Client::new(Options { credentials: Some(world.credentials.clone()), timeout: PATIENCE, ..options })?)
}
