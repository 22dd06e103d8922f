//! Transfers of bodies are limited by their bytes, and hold up nothing else.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::links::{Allocator, Config, Event, Link, RequestError, Responder, Response, Versions};
use types::limits::{CHUNK_LEN, MESH_PUSH_LEN_MAX, MESH_REQUESTS_MAX, MESH_TRANSFERS_LEN_MAX, MESH_TRANSFERS_MAX};

use crate::support::{Cluster, Node, pair, within};

/// How long a transfer must stand still to be taken for blocked.
const STILL: Duration = Duration::from_millis(200);

async fn next_request(node: &mut Node) -> (Bytes, Responder) {
    let Event::Request { bytes, responder, .. } = node.next().await else { panic!("a request comes") };
    (bytes, responder)
}

/// Opens exactly as many transfers as the link allows, and sees them arrive.
async fn fill(link: &Link, peer: &mut Node, count: usize, lens: (usize, usize)) -> Vec<(Response, Responder)> {
    let (request, mut open) = (Bytes::from(vec![0; lens.0]), Vec::new());
    for _ in 0..count {
        let response = within(link.transfer(vec![request.clone()], lens.1)).await.unwrap();
        open.push((response, next_request(peer).await.1));
    }
    assert!(tokio::time::timeout(STILL, link.transfer(vec![request], lens.1)).await.is_err(), "one more waits");
    open
}

#[tokio::test]
async fn hundreds_of_short_transfers_are_open_in_each_direction_beside_other_requests() {
    let ((_one, link), (mut two, _to_one)) = pair(&Cluster::new(1)).await;
    let _pushes = fill(&link, &mut two, MESH_TRANSFERS_MAX as usize, (100, 0)).await;
    let _fetches = fill(&link, &mut two, MESH_TRANSFERS_MAX as usize, (100, 129 << 10)).await;
    let _response = within(link.request("other".into())).await.unwrap();
    assert_eq!(next_request(&mut two).await.0, "other");
}

#[tokio::test]
async fn long_transfers_are_limited_by_their_bytes() {
    let ((_one, link), (mut two, _to_one)) = pair(&Cluster::new(1)).await;
    let mut open = fill(&link, &mut two, MESH_TRANSFERS_LEN_MAX / CHUNK_LEN, (100, CHUNK_LEN)).await;
    open.pop();
    within(link.transfer(vec!["again".into()], CHUNK_LEN)).await.unwrap();
}

#[tokio::test]
async fn an_older_peer_gets_no_more_transfers_than_requests() {
    let cluster = Cluster::new(1);
    let older = Config { versions: Versions { min: 1, max: 3 }, ..cluster.config() };
    let (mut one, mut two) = (cluster.node(1), Node::bind(older, cluster.identity(2)));
    two.expect(&[1]);
    one.dial(&[(2, two.address())]);
    let (link, _to_one) = (one.up(2).await, two.up(1).await);
    fill(&link, &mut two, MESH_REQUESTS_MAX as usize, (100, 0)).await;
}

#[tokio::test]
async fn a_peer_that_still_holds_many_cancelled_pushes_refuses_more_until_it_lets_go() {
    let ((_one, link), (mut two, _to_one)) = pair(&Cluster::new(1)).await;
    let (request, mut held) = (Bytes::from(vec![0; MESH_PUSH_LEN_MAX]), Vec::new());
    let push = async || within(link.transfer(vec![request.clone()], 0)).await;
    for _ in 0..2 * MESH_TRANSFERS_LEN_MAX / MESH_PUSH_LEN_MAX {
        let _cancelled = push().await.unwrap();
        held.push(next_request(&mut two).await.1);
    }
    // The refusal may stop the request while it is being written.
    if let Ok(response) = push().await {
        assert!(matches!(within(response.collect(0)).await, Err(RequestError::Failed(_))));
    }
    held.pop();
    let _response = push().await.unwrap();
    assert_eq!(next_request(&mut two).await.0.len(), MESH_PUSH_LEN_MAX);
}

#[tokio::test]
async fn parts_arrive_as_one_request_in_the_buffer_of_the_allocator() {
    struct Padded;
    impl Allocator for Padded {
        fn take(&self, head: &[u8], len: usize) -> Vec<u8> {
            assert!(head.starts_with(b"head"));
            let mut buffer: Vec<u8> = Vec::with_capacity(len + 4096);
            buffer.resize(buffer.as_ptr().addr().wrapping_add(4).wrapping_neg() % 4096, 0xff);
            buffer
        }

        fn freeze(&self, buffer: Vec<u8>) -> Bytes {
            buffer.into()
        }
    }
    let ((_one, link), (mut two, to_one)) = pair(&Cluster::new(1)).await;
    to_one.set_allocator(Arc::new(Padded));
    let parts: Vec<Bytes> = vec!["head".into(), (0..600_000).map(|at| (at % 251) as u8).collect(), "tail".into()];
    let whole = parts.concat();
    let response = within(link.transfer(parts, whole.len())).await.unwrap();
    let (bytes, mut responder) = next_request(&mut two).await;
    assert!(bytes == whole && bytes[4..].as_ptr().addr().is_multiple_of(4096));
    responder.send(bytes).await.unwrap();
    within(responder.finish()).await.unwrap();
    assert!(within(response.collect(whole.len())).await.unwrap() == whole);
}
