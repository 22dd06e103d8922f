//! A second process with a node's identity, and an address that another cluster still dials.

use std::net::UdpSocket;
use std::time::Duration;

use bytes::Bytes;
use mesh::links::{Config, Conflict, listen_for_members};
use tokio::sync::mpsc;
use types::{ClusterId, ReplicaId};

use crate::support::{Cluster, LIMIT, Node, pair, within};

fn watched(cluster: &Cluster, replica: u32) -> (Node, mpsc::Receiver<Conflict>) {
    let (sender, conflicts) = mpsc::channel(8);
    (Node::bind(Config { conflicts: Some(sender), ..cluster.config() }, cluster.identity(replica)), conflicts)
}

#[tokio::test]
async fn a_second_process_is_refused_while_the_first_keeps_its_link() {
    let cluster = Cluster::new(1);
    let ((one, link), (mut two, _)) = pair(&cluster).await;
    let (clone, mut conflicts) = watched(&cluster, 2);
    clone.dial(&[(1, one.address())]);
    assert_eq!(within(conflicts.recv()).await, Some(Conflict::AlreadyRunning(ReplicaId(1))));
    assert!(clone.endpoint.link(ReplicaId(1)).is_none());
    link.send_urgent(Bytes::from_static(b"still here")).unwrap();
    assert_eq!(two.urgent().await, "still here");
}

#[tokio::test]
async fn an_endpoint_learns_which_other_cluster_dials_it() {
    let (new, mut conflicts) = watched(&Cluster::new(1), 1);
    let old = Cluster::new(2);
    let member = old.node(3);
    member.dial(&[(7, new.address())]);
    let Some(Conflict::OtherCluster(call)) = within(conflicts.recv()).await else { panic!("another conflict") };
    assert_eq!((call.from, call.cluster, call.replica), (member.address(), ClusterId([2; 16]), ReplicaId(7)));
}

#[tokio::test]
async fn a_node_without_an_identity_hears_members_and_otherwise_frees_the_address() {
    let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    assert_eq!(listen_for_members(address, Duration::from_millis(50)).await.unwrap(), None);
    drop(UdpSocket::bind(address).unwrap());
    let old = Cluster::new(2);
    let member = old.node(3);
    member.dial(&[(1, address)]);
    let call = listen_for_members(address, LIMIT).await.unwrap().unwrap();
    assert_eq!((call.cluster, call.replica), (ClusterId([2; 16]), ReplicaId(1)));
}
