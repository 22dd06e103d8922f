//! Shares the node directory with a node that has joined but is not a member. That node has no state that lists later
//! nodes, and it must accept their links when one of them adds it to the group.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use types::command::PutNode;
use types::state::ReadError;

use super::Node;
use crate::group::members::Members;
use crate::net::requests::{Request, decode, encode};

/// Nodes in one answer: members, and the newest of those that wait.
const NODES_MAX: usize = 256;
/// Bytes of an answer.
const ANSWER_LEN_MAX: usize = 1 << 20;
/// How long an answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Encode, Decode)]
struct Directory(#[n(0)] Vec<PutNode>);

/// The directory without those that have left.
pub(crate) fn answer(members: &Members) -> Result<Bytes, ReadError> {
    let membership = members.current();
    let departed = members.departed()?;
    let rows = members.nodes()?;
    let is_there = |node: &PutNode| !departed.contains(&node.member.replica);
    let mut nodes: Vec<PutNode> = rows.into_iter().map(|row| row.node).filter(is_there).collect();
    nodes.sort_by_key(|node| (!membership.has(node.member.replica), core::cmp::Reverse(node.member.replica)));
    nodes.truncate(NODES_MAX);
    Ok(encode(&Directory(nodes)))
}

impl Node {
    /// The nodes that another one knows of, as far as one can be asked: for a node that is no member.
    #[boxed]
    pub async fn ask_for_nodes(&self) -> Vec<PutNode> {
        for link in self.group().links.nearest_first() {
            let asked = tokio::time::timeout(REQUEST_TIMEOUT, link.request(Request::Nodes.to_bytes(), ANSWER_LEN_MAX));
            // Older builds do not know the question, and who is no member has nothing to tell.
            let told = asked.await.ok().and_then(Result::ok).and_then(|answer| decode::<Directory>(&answer).ok());
            if let Some(Directory(nodes)) = told.filter(|told| !told.0.is_empty()) {
                return nodes;
            }
        }
        Vec::new()
    }
}
