//! A program that is not `entangle` builds and runs a cluster through this library.
#![allow(clippy::unwrap_used)]

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use client::{Client, Credentials, Options};
use mesh::links::identity::JoinError;
use mesh::links::{Refusal, RefusalKind};
use node::Change;
use server::cluster::{self, Bootstrap, ClusterError};
use server::{RootKey, Server, ServerConfig, ServerError};
use testkit::wait::eventually;

const FREE_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

fn config(directory: &Path, name: &str) -> ServerConfig {
    let mut config = ServerConfig::new(directory.join(name), FREE_PORT);
    config.node.reserve_len = 0;
    config.ports.admin = None;
    config.mesh.listen = Some(FREE_PORT);
    config
}

fn bootstrap(config: &ServerConfig) -> Result<(), ClusterError> {
    let (data, keys) = (&config.node.data, &config.node.keys);
    // The node replaces this address with the one that it binds.
    let first = Bootstrap { data, keys, name: Some("first"), region: "us-east-1", mesh: "127.0.0.1:1" };
    cluster::bootstrap(&first).map(drop)
}

fn client(server: &Server, credentials: &Credentials) -> Client {
    let mut options = Options::new(format!("http://{}", server.s3()).parse().unwrap());
    options.credentials = Some(credentials.clone());
    Client::new(options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_form_a_cluster_and_one_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let [one, two, three] = ["one", "two", "three"].map(|name| config(directory.path(), name));
    bootstrap(&one).unwrap();
    let (first, root_key) = Server::start(one.clone()).await.unwrap();
    let RootKey::Made(credentials, _) = root_key else { panic!("{root_key:?}") };
    let writer = client(&first, &credentials);
    eventually(async || writer.create_bucket("photos").await).await;
    eventually(async || writer.put_object("photos", "before", "one member").await).await;

    let token = cluster::issue_token(&one.node.keys, None, 3600).unwrap();
    eventually(async || cluster::join(&two, Some("second"), &token).await).await;
    let reused = cluster::join(&three, Some("third"), &token).await;
    let is_used =
        matches!(reused, Err(ClusterError::Join(JoinError::Refused(Refusal { kind: RefusalKind::TokenUsed, .. }))));
    assert!(is_used, "{reused:?}");

    let (second, _) = Server::start(two.clone()).await.unwrap();
    assert!(first.is_member() && !second.is_member());
    eventually(async || first.node().change(Change::Add(second.node().replica())).await).await;
    let reader = client(&second, &credentials);
    assert_eq!(eventually(async || reader.read_object("photos", "before", 100).await).await, "one member");
    eventually(async || writer.put_object("photos", "after", "two members").await).await;

    // A stopped server releases its directories, so the same process can start it again.
    second.stop().await.unwrap();
    let (second, _) = eventually(async || Server::start(two.clone()).await).await;
    let reader = client(&second, &credentials);
    assert_eq!(eventually(async || reader.read_object("photos", "after", 100).await).await, "two members");
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_reported_as_typed_errors() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "node");
    let (data, keys) = (&config.node.data, &config.node.keys);
    Server::start(config.clone()).await.unwrap().0.stop().await.unwrap();
    assert!(matches!(cluster::issue_token(keys, None, 60), Err(ClusterError::NotInCluster(_))));

    std::fs::remove_dir_all(data).unwrap();
    assert!(matches!(Server::start(config.clone()).await, Err(ServerError::DataMissing { .. })));

    bootstrap(&config).unwrap();
    assert!(matches!(bootstrap(&config), Err(ClusterError::AlreadyInCluster { .. })));
    std::fs::remove_file(keys.join("mesh.key")).unwrap();
    let started = Server::start(config.clone()).await;
    assert!(matches!(started, Err(ServerError::Cluster(ClusterError::IdentityMissing(_)))));
}

#[test]
fn a_bootstrap_that_was_interrupted_before_its_certificate_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "one");
    bootstrap(&config).unwrap();
    for name in ["cluster.toml", "mesh.crt"] {
        std::fs::remove_file(config.node.keys.join(name)).unwrap();
    }
    bootstrap(&config).unwrap();
    assert!(cluster::is_in_cluster(&config.node.keys).unwrap());
}
